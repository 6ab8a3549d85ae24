//! The mutation sites of a source file, and the rewrite that makes them all switchable in one build.
//!
//! Invariant: with no mutant selected, the rewritten file behaves like the original. Text is only inserted
//! around existing code (an operator becomes a comma), nothing is evaluated twice, and lazy evaluation stays
//! lazy.

use std::ops::Range;

use proc_macro2::Span;
use sha2::{Digest as _, Sha256};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{BinOp, Block, Expr, Lit, Pat, ReturnType, Signature, Stmt, Type, UnOp};

use crate::repository::Outcome;

/// One change at one site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mutation {
    pub(crate) line: usize,
    /// The enclosing function.
    pub(crate) function: String,
    /// A description of the change. It is part of the mutant's name.
    pub(crate) what: String,
    /// Whether it is excluded by rule, because it affects no guaranteed behavior.
    pub(crate) idle: bool,
}

/// A location with its mutations and the form of the switch between them.
#[derive(Debug)]
struct Site {
    mutations: Vec<Mutation>,
    form: Form,
}

/// How a switch is written. Ranges are byte offsets in the original text.
#[derive(Debug)]
enum Form {
    /// `left OP right` with operands taken by reference, and several replacement operators.
    Compared { left: Range<usize>, right: Range<usize>, was: &'static str, becomes: Vec<&'static str> },
    /// The same with operands taken by value, and one replacement.
    Computed { left: Range<usize>, right: Range<usize>, was: &'static str, becomes: &'static str },
    /// `left && right` or `left || right`; each becomes the other.
    Joined { left: Range<usize>, right: Range<usize>, and: bool },
    /// `left.max(right)` (or `min`).
    Bounded { left: Range<usize>, right: Range<usize>, whole: Range<usize>, max: bool },
    /// Text around an expression. `#` stands for the mutant's number.
    Wrapped { whole: Range<usize>, before: &'static str, after: &'static str },
    /// Text inserted at one offset. `#` stands for the mutant's number.
    Inserted { at: usize, text: String },
}

/// A file with its sites.
#[derive(Debug)]
pub(crate) struct Source {
    text: String,
    sites: Vec<Site>,
}

/// A rewritten file, and the site that each byte range belongs to.
#[derive(Debug)]
pub(crate) struct Rewritten {
    pub(crate) text: String,
    wrappers: Vec<(Range<usize>, usize)>,
}

impl Source {
    pub(crate) fn parse(text: String) -> Outcome<Self> {
        let file = syn::parse_file(&text)?;
        let mut finder = Finder { text: &text, function: String::new(), idle: false, sites: Vec::new() };
        finder.visit_file(&file);
        let sites = finder.sites;
        Ok(Self { text, sites })
    }

    /// The digest of the original text.
    pub(crate) fn digest(&self) -> String {
        Sha256::digest(&self.text).iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The mutations of each site.
    pub(crate) fn mutations(&self) -> impl Iterator<Item = &[Mutation]> {
        self.sites.iter().map(|site| site.mutations.as_slice())
    }

    /// Writes a switch for each site that has a number. A site's mutants are numbered consecutively from it.
    pub(crate) fn rewrite(&self, numbers: &[Option<u32>]) -> Rewritten {
        let mut edits = Vec::new();
        for (index, (site, number)) in self.sites.iter().zip(numbers).enumerate() {
            if let Some(number) = number {
                site.form.edit(index, *number, &mut edits);
            }
        }
        // Closing text comes first (the innermost before the others), then operators, then opening text.
        edits.sort_by_key(|edit| match edit.kind {
            Kind::Close => (edit.place.start, 0, usize::MAX - edit.site),
            Kind::Operator => (edit.place.start, 1, edit.site),
            Kind::Insert => (edit.place.start, 2, edit.site),
            Kind::Open => (edit.place.start, 3, edit.site),
        });
        let mut out = Rewritten { text: String::new(), wrappers: Vec::new() };
        let mut opened = vec![0; self.sites.len()];
        let mut copied = 0;
        for edit in &edits {
            out.text.push_str(&self.text[copied..edit.place.start]);
            copied = edit.place.end;
            if matches!(edit.kind, Kind::Open | Kind::Insert) {
                opened[edit.site] = out.text.len();
            }
            out.text.push_str(&edit.text);
            if matches!(edit.kind, Kind::Close | Kind::Insert) {
                out.wrappers.push((opened[edit.site]..out.text.len(), edit.site));
            }
        }
        out.text.push_str(&self.text[copied..]);
        out
    }
}

impl Rewritten {
    /// The innermost site around a byte.
    pub(crate) fn site_at(&self, byte: usize) -> Option<usize> {
        let around = self.wrappers.iter().filter(|(bytes, _)| bytes.contains(&byte));
        around.min_by_key(|(bytes, _)| bytes.len()).map(|(_, site)| *site)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Open,
    Operator,
    Insert,
    Close,
}

#[derive(Debug)]
struct Edit {
    site: usize,
    kind: Kind,
    place: Range<usize>,
    text: String,
}

impl Form {
    fn edit(&self, site: usize, number: u32, edits: &mut Vec<Edit>) {
        let mut around = |whole: Range<usize>, middle: Option<(Range<usize>, &str)>, before, after| {
            edits.push(Edit { site, kind: Kind::Open, place: whole.start..whole.start, text: before });
            if let Some((place, text)) = middle {
                edits.push(Edit { site, kind: Kind::Operator, place, text: text.to_owned() });
            }
            edits.push(Edit { site, kind: Kind::Close, place: whole.end..whole.end, text: after });
        };
        let is = |number: u32| format!("crate::mutant::is({number})");
        match self {
            Self::Compared { left, right, was, becomes } => {
                let arms = (number..).zip(becomes).map(|(number, op)| format!("{number} => l {op} r, "));
                let arms: String = arms.collect();
                let after = format!(
                    ")) {{ (l, r) => match crate::mutant::active({number}) {{ {arms}_ => l {was} r }} }})"
                );
                let middle = Some((left.end..right.start, "), &("));
                around(left.start..right.end, middle, "(match (&(".to_owned(), after);
            }
            Self::Computed { left, right, was, becomes } => {
                let after =
                    format!(")) {{ (l, r) => if {} {{ l {becomes} r }} else {{ l {was} r }} }})", is(number));
                let middle = Some((left.end..right.start, "), ("));
                around(left.start..right.end, middle, "(match ((".to_owned(), after);
            }
            Self::Joined { left, right, and } => {
                let (same, otherwise) = if *and { ("!=", "") } else { ("==", "!") };
                let middle = format!(") {same} {} {{ ", is(number));
                let after = format!(" }} else {{ {otherwise}{} }})", is(number));
                let middle = Some((left.end..right.start, middle.as_str()));
                around(left.start..right.end, middle, "(if (".to_owned(), after);
            }
            Self::Bounded { left, right, whole, max } => {
                let (was, becomes) = if *max { ("max", "min") } else { ("min", "max") };
                let close = format!("{} {{ l.{becomes}(r) }} else {{ l.{was}(r) }} }})", is(number));
                let middle = Some((left.end..right.start, "), ("));
                around(
                    left.start..right.end,
                    middle,
                    "(match ((".to_owned(),
                    format!(")) {{ (l, r) => if {close}"),
                );
                // Remove the call's closing parenthesis.
                let place = right.end..whole.end;
                edits.push(Edit { site, kind: Kind::Operator, place, text: String::new() });
            }
            Self::Wrapped { whole, before, after } => {
                let fill = |text: &str| text.replace('#', &number.to_string());
                around(whole.clone(), None, fill(before), fill(after));
            }
            Self::Inserted { at, text } => {
                let text = text.replace('#', &number.to_string());
                edits.push(Edit { site, kind: Kind::Insert, place: *at..*at, text });
            }
        }
    }
}

/// The visitor that collects mutation sites.
struct Finder<'a> {
    text: &'a str,
    function: String,
    /// Whether the current code is excluded by rule.
    idle: bool,
    sites: Vec<Site>,
}

impl Finder<'_> {
    fn add(&mut self, span: Span, whats: Vec<String>, form: Form) {
        let (line, idle) = (span.start().line, self.idle);
        let mutations =
            whats.into_iter().map(|what| Mutation { line, function: self.function.clone(), what, idle });
        self.sites.push(Site { mutations: mutations.collect(), form });
    }

    /// Source text on one line, truncated to 90 characters.
    fn quote(&self, bytes: Range<usize>) -> String {
        let text = self.text[bytes].split_whitespace().collect::<Vec<_>>().join(" ");
        if text.chars().count() <= 90 {
            return text;
        }
        text.chars().take(87).chain("...".chars()).collect()
    }

    /// Adds a negation for a condition that has no operator to mutate, such as a call or a field.
    fn condition(&mut self, expr: &Expr) {
        match expr {
            Expr::Let(_) | Expr::Binary(_) | Expr::Unary(_) | Expr::Macro(_) | Expr::Lit(_) => {}
            Expr::Paren(inner) => self.condition(&inner.expr),
            _ => {
                let whole = expr.span().byte_range();
                let what = format!("`{}` is negated", self.quote(whole.clone()));
                let form = Form::Wrapped { whole, before: "(crate::mutant::is(#) != (", after: "))" };
                self.add(expr.span(), vec![what], form);
            }
        }
    }

    fn binary(&mut self, whole: &syn::ExprBinary) {
        let (left, right) = (whole.left.span().byte_range(), whole.right.span().byte_range());
        let becomes: (&str, Vec<&str>) = match whole.op {
            BinOp::Eq(_) => ("==", vec!["!="]),
            BinOp::Ne(_) => ("!=", vec!["=="]),
            BinOp::Lt(_) => ("<", vec!["<=", ">"]),
            BinOp::Le(_) => ("<=", vec!["<", ">"]),
            BinOp::Gt(_) => (">", vec![">=", "<"]),
            BinOp::Ge(_) => (">=", vec![">", "<"]),
            BinOp::And(_) => ("&&", vec!["||"]),
            BinOp::Or(_) => ("||", vec!["&&"]),
            BinOp::Add(_) => ("+", vec!["-"]),
            BinOp::Sub(_) => ("-", vec!["+"]),
            BinOp::Mul(_) => ("*", vec!["/"]),
            BinOp::Div(_) => ("/", vec!["*"]),
            BinOp::Rem(_) => ("%", vec!["/"]),
            _ => return,
        };
        let (was, becomes) = becomes;
        let logical = matches!(whole.op, BinOp::And(_) | BinOp::Or(_));
        let chained = has_let(&whole.left) || has_let(&whole.right);
        let quoted = self.quote(left.start..right.end);
        let whats = becomes.iter().map(|op| format!("`{was}` becomes `{op}` in `{quoted}`")).collect();
        let form = match whole.op {
            BinOp::And(_) => Form::Joined { left, right, and: true },
            BinOp::Or(_) => Form::Joined { left, right, and: false },
            _ if is_comparison(&whole.op) => Form::Compared { left, right, was, becomes },
            _ => Form::Computed { left, right, was, becomes: becomes[0] },
        };
        if !chained {
            self.add(whole.op.span(), whats, form);
        }
        if logical {
            self.condition(&whole.left);
            self.condition(&whole.right);
        }
    }

    fn method(&mut self, call: &syn::ExprMethodCall) {
        let max = call.method == "max";
        let Some(argument) = call.args.first().filter(|_| call.args.len() == 1) else { return };
        if !max && call.method != "min" {
            return;
        }
        let (left, right) = (call.receiver.span().byte_range(), argument.span().byte_range());
        let whole = call.span().byte_range();
        let what = format!("`max` and `min` are swapped in `{}`", self.quote(whole.clone()));
        self.add(call.method.span(), vec![what], Form::Bounded { left, right, whole, max });
    }

    /// Adds mutants that make the function return a trivial value at once.
    fn body(&mut self, signature: &Signature, block: &Block) {
        let at = block.brace_token.span.open().byte_range().end;
        for value in least(&signature.output) {
            let (what, text) = match value {
                "" => ("does nothing".to_owned(), "return;".to_owned()),
                value => (format!("returns `{value}`"), format!("return {value};")),
            };
            let text = format!(" if crate::mutant::is(#) {{ {text} }}");
            self.add(
                signature.ident.span(),
                vec![format!("the function {what}")],
                Form::Inserted { at, text },
            );
        }
    }

    fn function(&mut self, signature: &Signature, block: &Block) {
        // A constant function can't read which mutant is chosen.
        if signature.constness.is_some() || counts(&signature.ident) {
            return;
        }
        let outer = std::mem::replace(&mut self.function, signature.ident.to_string());
        let idle = self.idle;
        self.idle |= returns_text(&signature.output);
        self.body(signature, block);
        self.visit_block(block);
        (self.function, self.idle) = (outer, idle);
    }
}

/// An arm of a `match`, with its guard apart from its pattern.
struct Arm<'a> {
    pat: &'a Pat,
    guard: Option<&'a Expr>,
}

impl<'a> Arm<'a> {
    fn of(arm: &'a syn::Arm) -> Self {
        match &arm.pat {
            Pat::Guard(guarded) => Self { pat: &guarded.pat, guard: Some(&guarded.guard) },
            pat => Self { pat, guard: None },
        }
    }
}

impl<'a> Visit<'a> for Finder<'_> {
    fn visit_item_fn(&mut self, item: &'a syn::ItemFn) {
        self.function(&item.sig, &item.block);
    }

    fn visit_impl_item_fn(&mut self, item: &'a syn::ImplItemFn) {
        self.function(&item.sig, &item.block);
    }

    fn visit_item_impl(&mut self, item: &'a syn::ItemImpl) {
        let derived = item.trait_.as_ref().and_then(|(path, _)| path.segments.last());
        if !derived.is_some_and(|name| name.ident == "Debug" || name.ident == "Display") {
            visit::visit_item_impl(self, item);
        }
    }

    fn visit_item_mod(&mut self, item: &'a syn::ItemMod) {
        if !item.attrs.iter().any(|attribute| attribute.path().is_ident("cfg")) {
            visit::visit_item_mod(self, item);
        }
    }

    fn visit_stmt(&mut self, stmt: &'a Stmt) {
        if let Stmt::Expr(expr, Some(_)) = stmt {
            let deletable = match expr {
                Expr::MethodCall(call) => !counts(&call.method),
                Expr::Call(_) | Expr::Assign(_) => true,
                Expr::Binary(binary) => is_compound(&binary.op),
                _ => false,
            };
            if deletable {
                let whole = stmt.span().byte_range();
                let what = format!("`{}` is deleted", self.quote(whole.clone()));
                let form = Form::Wrapped { whole, before: "if !crate::mutant::is(#) { ", after: " }" };
                self.add(stmt.span(), vec![what], form);
            }
        }
        visit::visit_stmt(self, stmt);
    }

    fn visit_expr_if(&mut self, expr: &'a syn::ExprIf) {
        let idle = self.idle;
        self.idle |= expr.else_branch.is_none() && only_counts(&expr.then_branch);
        self.condition(&expr.cond);
        visit::visit_expr_if(self, expr);
        self.idle = idle;
    }

    fn visit_expr_while(&mut self, expr: &'a syn::ExprWhile) {
        self.condition(&expr.cond);
        visit::visit_expr_while(self, expr);
    }

    fn visit_expr_binary(&mut self, expr: &'a syn::ExprBinary) {
        self.binary(expr);
        visit::visit_expr_binary(self, expr);
    }

    fn visit_expr_unary(&mut self, expr: &'a syn::ExprUnary) {
        if matches!(expr.op, UnOp::Not(_)) {
            let whole = expr.span().byte_range();
            let what = format!("`!` is dropped from `{}`", self.quote(whole.clone()));
            let form = Form::Wrapped { whole, before: "(crate::mutant::is(#) != (", after: "))" };
            self.add(expr.span(), vec![what], form);
        }
        visit::visit_expr_unary(self, expr);
    }

    fn visit_expr_call(&mut self, call: &'a syn::ExprCall) {
        let idle = self.idle;
        self.idle |= is_hint(&call.func);
        visit::visit_expr_call(self, call);
        self.idle = idle;
    }

    fn visit_expr_method_call(&mut self, call: &'a syn::ExprMethodCall) {
        let idle = self.idle;
        self.idle |= counts(&call.method);
        self.method(call);
        visit::visit_expr_method_call(self, call);
        self.idle = idle;
    }

    fn visit_expr_lit(&mut self, expr: &'a syn::ExprLit) {
        if let Lit::Int(literal) = &expr.lit {
            let whole = expr.span().byte_range();
            let what =
                format!("`{literal}` becomes one more in `{}`", self.quote(line_of(self.text, &whole)));
            let form = Form::Wrapped { whole, before: "crate::mutant::literal(#, ", after: ")" };
            self.add(expr.span(), vec![what], form);
        }
    }

    fn visit_expr_match(&mut self, expr: &'a syn::ExprMatch) {
        let has_catch_all = expr.arms.iter().any(|arm| matches!(arm.pat, Pat::Wild(_)));
        let arms = || expr.arms.iter().map(Arm::of);

        for Arm { pat, guard } in arms().filter(|arm| has_catch_all && !matches!(arm.pat, Pat::Wild(_))) {
            let quoted = self.quote(pat.span().byte_range());
            let what = vec![format!("the arm `{quoted}` is deleted")];
            if let Some(guard) = guard {
                let whole = guard.span().byte_range();
                let form = Form::Wrapped { whole, before: "!crate::mutant::is(#) && (", after: ")" };
                self.add(pat.span(), what, form);
            } else {
                let text = " if !crate::mutant::is(#)".to_owned();
                self.add(pat.span(), what, Form::Inserted { at: pat.span().byte_range().end, text });
            }
        }

        for guard in arms().filter_map(|arm| arm.guard) {
            self.condition(guard);
        }
        visit::visit_expr_match(self, expr);
    }

    fn visit_expr_repeat(&mut self, expr: &'a syn::ExprRepeat) {
        // The length is a constant.
        self.visit_expr(&expr.expr);
    }

    fn visit_attribute(&mut self, _: &'a syn::Attribute) {}
    fn visit_generic_argument(&mut self, _: &'a syn::GenericArgument) {}
    fn visit_item_const(&mut self, _: &'a syn::ItemConst) {}
    fn visit_item_enum(&mut self, _: &'a syn::ItemEnum) {}
    fn visit_item_static(&mut self, _: &'a syn::ItemStatic) {}
    fn visit_pat(&mut self, pat: &'a Pat) {
        if let Pat::Guard(guarded) = pat {
            self.visit_expr(&guarded.guard);
        }
    }

    fn visit_type(&mut self, _: &'a Type) {}
}

/// The line that contains `bytes`, for the mutant's description.
fn line_of(text: &str, bytes: &Range<usize>) -> Range<usize> {
    let start = text[..bytes.start].rfind('\n').map_or(0, |at| at + 1);
    let end = text[bytes.end..].find('\n').map_or(text.len(), |at| bytes.end + at);
    start..end
}

/// Trivial values of a return type. The empty string stands for `()`.
fn least(output: &ReturnType) -> Vec<&'static str> {
    let ReturnType::Type(_, of) = output else { return vec![""] };
    let Type::Path(path) = of.as_ref() else { return Vec::new() };
    let Some(last) = path.path.segments.last() else { return Vec::new() };
    match last.ident.to_string().as_str() {
        "bool" => vec!["true", "false"],
        "Option" => vec!["None"],
        "Vec" => vec!["alloc::vec::Vec::new()"],
        "u8" | "u16" | "u32" | "u64" | "usize" => vec!["0", "1"],
        "Result" => vec!["Ok(Default::default())"],
        _ => Vec::new(),
    }
}

/// Whether this is a diagnostic counter, on which no replica behavior depends.
fn counts(name: &syn::Ident) -> bool {
    name == "ignore" || name == "mark" || name == "mark_rows"
}

/// Whether a block only updates diagnostic counters, so that its condition affects nothing else.
fn only_counts(block: &Block) -> bool {
    let counting =
        |stmt: &Stmt| matches!(stmt, Stmt::Expr(Expr::MethodCall(call), _) if counts(&call.method));
    !block.stmts.is_empty() && block.stmts.iter().all(counting)
}

/// Whether a function returns a `String`, which is text for people and guarantees nothing.
fn returns_text(output: &ReturnType) -> bool {
    let ReturnType::Type(_, of) = output else { return false };
    matches!(of.as_ref(), Type::Path(path) if path.path.is_ident("String"))
}

/// Whether this is `with_capacity` or `Duration::from_…`, whose argument has no single correct value.
fn is_hint(function: &Expr) -> bool {
    let Expr::Path(path) = function else { return false };
    let names: Vec<String> = path.path.segments.iter().map(|name| name.ident.to_string()).collect();
    let Some((last, before)) = names.split_last() else { return false };
    last == "with_capacity" || (last.starts_with("from_") && before.last().is_some_and(|of| of == "Duration"))
}

fn has_let(expr: &Expr) -> bool {
    match expr {
        Expr::Let(_) => true,
        Expr::Binary(binary) => has_let(&binary.left) || has_let(&binary.right),
        _ => false,
    }
}

fn is_comparison(op: &BinOp) -> bool {
    matches!(op, BinOp::Eq(_) | BinOp::Ne(_) | BinOp::Lt(_) | BinOp::Le(_) | BinOp::Gt(_) | BinOp::Ge(_))
}

fn is_compound(op: &BinOp) -> bool {
    use BinOp::*;
    matches!(op, AddAssign(_) | SubAssign(_) | MulAssign(_) | DivAssign(_) | BitAndAssign(_) | BitOrAssign(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(text: &str) -> String {
        let source = Source::parse(text.to_owned()).unwrap();
        let mut next = 0;
        let mut number = |mutations: &[Mutation]| {
            next += u32::try_from(mutations.len()).unwrap();
            Some(next - u32::try_from(mutations.len()).unwrap())
        };
        let numbers: Vec<_> = source.mutations().map(&mut number).collect();
        let text = source.rewrite(&numbers).text;
        syn::parse_file(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn operators_become_switches_and_nothing_is_evaluated_twice() {
        let text = rewritten("fn f(a: u8) -> Digest { g(a < h()) }");
        assert!(text.contains("(match (&(a), &(h())) { (l, r) => match crate::mutant::active(0) { 0 => l <= r, 1 => l > r, _ => l < r } })"), "{text}");
        let text = rewritten("fn f() -> Digest { g(x.a == 1 && b) }");
        assert!(
            text.contains(
                "!= crate::mutant::is(0) { (crate::mutant::is(1) != (b)) } else { crate::mutant::is(0) })"
            ),
            "{text}"
        );
        let text = rewritten("fn f() -> Digest { g(a.max(b)) }");
        assert!(
            text.contains(
                "(match ((a), (b)) { (l, r) => if crate::mutant::is(0) { l.min(r) } else { l.max(r) } })"
            ),
            "{text}"
        );
    }

    #[test]
    fn nested_sites_stay_well_formed() {
        rewritten(
            "fn f(&mut self) -> bool { if let Some(x) = y && !x.a() && x.b == 1 { self.c(x + 1 - 2); } a || b && c }",
        );
        rewritten(
            "fn f() { match x { A if g(1) > 2 => b(), C => d(), _ => {} } while e() { z += [1, 2][0]; } }",
        );
        rewritten("fn f() -> u64 { (1..=a.max(b + 1).min(3)).filter(|x| x % 2 == 0).count() as u64 - 1 }");
    }

    #[test]
    fn sites_that_affect_no_guarantee_are_idle() {
        let text = "fn f() -> String { g(1) } fn h() -> D { Vec::with_capacity(2 * n); Duration::from_millis(3); i(4) }";
        let source = Source::parse(text.to_owned()).unwrap();
        let all: Vec<&Mutation> = source.mutations().flatten().collect();
        let active: Vec<&str> =
            all.iter().filter(|mutation| !mutation.idle).map(|mutation| mutation.what.as_str()).collect();
        assert_eq!(all.len(), 7, "{all:?}");
        assert_eq!(active.len(), 3, "two calls that can be deleted, and a literal: {active:?}");
        assert!(active.iter().any(|what| what.starts_with("`4` becomes one more")));
        let text =
            "fn f(&self) -> D { if a < b { self.mark(X); } if c { self.mark(X); g(); } self.ignore(d < e); }";
        let source = Source::parse(text.to_owned()).unwrap();
        let idle: Vec<&str> = source
            .mutations()
            .flatten()
            .filter(|mutation| mutation.idle)
            .map(|mutation| mutation.what.as_str())
            .collect();
        let compared = |text: &str| ["<=", ">"].map(|op| format!("`<` becomes `{op}` in `{text}`"));
        assert_eq!(idle, [compared("a < b"), compared("d < e")].concat());
    }

    #[test]
    fn constants_types_and_patterns_are_left_alone() {
        let text =
            "const A: u8 = 1 + 2; const fn f() -> u8 { 3 } fn g(x: [u8; 4]) -> D { match x { 5 => [y; 6] } }";
        assert_eq!(rewritten(text), text);
    }
}
