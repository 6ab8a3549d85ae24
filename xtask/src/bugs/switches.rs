//! The merge of many patches into one source file. Each patched function gets all its bodies and a run-time
//! switch between them.
//!
//! Invariant: with no bug selected the file behaves like the original, and with one selected like that bug's
//! patched file. A patch that changes more than function bodies is rejected.

use std::ops::Range;

use proc_macro2::TokenStream;
use syn::visit::{self, Visit};
use syn::{Block, Signature, TypeImplTrait};

use crate::repository::Outcome;

/// A source file and the alternative bodies of its functions.
#[derive(Debug)]
pub(super) struct Source {
    text: String,
    functions: Vec<Function>,
}

/// A function with a body. Nested functions count as part of that body.
#[derive(Debug)]
struct Function {
    body: Range<usize>,
    /// The reason why the body cannot be selected at run time, if there is one.
    fixed: Option<&'static str>,
    /// The alternative bodies, by bug number.
    others: Vec<(u32, String)>,
}

/// A merged file, and the bugs that each byte range belongs to.
#[derive(Debug)]
pub(super) struct Combined {
    pub(super) text: String,
    parts: Vec<(Range<usize>, Vec<u32>)>,
}

impl Source {
    pub(super) fn parse(text: String) -> Outcome<Self> {
        let functions = functions(&text)?;
        Ok(Self { text, functions })
    }

    /// Adds a bug's patched version of the file. Fails if that cannot be a switch.
    pub(super) fn add(&mut self, bug: u32, patched: &str) -> Outcome<()> {
        let others = functions(patched)?;
        if frame(&self.text, &self.functions)? != frame(patched, &others)? {
            return Err("it changes more than the bodies of functions".into());
        }
        let mut changed = Vec::new();
        for (index, (function, other)) in self.functions.iter().zip(&others).enumerate() {
            let other = &patched[other.body.clone()];
            if tokens(&self.text[function.body.clone()])? != tokens(other)? {
                if let Some(why) = function.fixed {
                    return Err(why.into());
                }
                changed.push((index, other.to_owned()));
            }
        }
        if changed.is_empty() {
            return Err("it changes nothing but comments or whitespace".into());
        }
        for (index, body) in changed {
            self.functions[index].others.push((bug, body));
        }
        Ok(())
    }

    /// Whether two bugs change the same function, and so cannot be active together.
    pub(super) fn excludes(&self, one: u32, other: u32) -> bool {
        let changes = |function: &Function, bug| function.others.iter().any(|(of, _)| *of == bug);
        self.functions.iter().any(|function| changes(function, one) && changes(function, other))
    }

    pub(super) fn forget(&mut self, bug: u32) {
        self.functions.iter_mut().for_each(|function| function.others.retain(|(of, _)| *of != bug));
    }

    /// The file with its switches.
    pub(super) fn combined(&self) -> Combined {
        let mut out = Combined { text: String::new(), parts: Vec::new() };
        let mut copied = 0;
        for function in self.functions.iter().filter(|function| !function.others.is_empty()) {
            out.text.push_str(&self.text[copied..function.body.start]);
            copied = function.body.end;
            let begins = out.text.len();
            let all: Vec<u32> = function.others.iter().map(|(bug, _)| *bug).collect();
            out.text += &format!("{{ match crate::planted::one_of(&{all:?}) {{ ");
            for (bug, body) in &function.others {
                let arm = out.text.len();
                out.text += &format!("{bug} => {body}\n");
                out.parts.push((arm..out.text.len(), vec![*bug]));
            }
            out.text += &format!("_ => {} }} }}", &self.text[function.body.clone()]);
            out.parts.push((begins..out.text.len(), all));
        }
        out.text.push_str(&self.text[copied..]);
        out
    }
}

impl Combined {
    /// The bugs that a byte belongs to. A byte outside any one bug's body belongs to all bugs of its
    /// function.
    pub(super) fn bugs_at(&self, byte: usize) -> &[u32] {
        let part = self.parts.iter().find(|(bytes, _)| bytes.contains(&byte));
        part.map_or(&[], |(_, bugs)| bugs)
    }
}

/// The functions of a file in source order, excluding nested ones.
fn functions(text: &str) -> Outcome<Vec<Function>> {
    let mut finder = Finder(Vec::new());
    finder.visit_file(&syn::parse_file(text)?);
    Ok(finder.0)
}

/// The tokens outside function bodies.
fn frame(text: &str, functions: &[Function]) -> Outcome<String> {
    let (mut outside, mut copied) = (String::new(), 0);
    for function in functions {
        outside += &text[copied..function.body.start];
        outside += "{}";
        copied = function.body.end;
    }
    tokens(&(outside + &text[copied..]))
}

/// The text without comments and with whitespace normalized.
fn tokens(text: &str) -> Outcome<String> {
    Ok(text.parse::<TokenStream>().map_err(|error| error.to_string())?.to_string())
}

struct Finder(Vec<Function>);

impl Finder {
    fn function(&mut self, signature: &Signature, block: &Block) {
        let mut opaque = Opaque(false);
        opaque.visit_return_type(&signature.output);
        let fixed = match (signature.constness.is_some(), opaque.0) {
            (true, _) => Some("it changes a constant function, which can't read a switch"),
            (_, true) => Some("it changes a function that returns `impl Trait`"),
            _ => None,
        };
        let body = block.brace_token.span.join().byte_range();
        self.0.push(Function { body, fixed, others: Vec::new() });
    }
}

impl<'a> Visit<'a> for Finder {
    fn visit_item_fn(&mut self, item: &'a syn::ItemFn) {
        self.function(&item.sig, &item.block);
    }

    fn visit_impl_item_fn(&mut self, item: &'a syn::ImplItemFn) {
        self.function(&item.sig, &item.block);
    }

    fn visit_trait_item_fn(&mut self, item: &'a syn::TraitItemFn) {
        if let Some(block) = &item.default {
            self.function(&item.sig, block);
        }
    }

    // Skip functions nested in constant expressions.
    fn visit_expr(&mut self, _: &'a syn::Expr) {}
}

/// Finds `impl Trait` anywhere in a type.
struct Opaque(bool);

impl<'a> Visit<'a> for Opaque {
    fn visit_type_impl_trait(&mut self, of: &'a TypeImplTrait) {
        self.0 = true;
        visit::visit_type_impl_trait(self, of);
    }
}

#[cfg(test)]
mod tests {
    use syn::spanned::Spanned as _;

    use super::*;

    const TEXT: &str = "//! Module.\nuse a::B;\nconst FEW: u8 = 3;\nfn free(a: u8) -> u8 { a + 1 }\n\
                        impl<T> C for D<T> { fn of(&self) -> bool { fn inner() {} self.e() } }\n\
                        trait F { fn none(); fn given() { g() } }\n\
                        const fn fixed() -> u8 { 1 }\nfn lazy() -> Option<impl Iterator<Item = u8>> { None }\n";

    fn source() -> Source {
        Source::parse(TEXT.to_owned()).unwrap()
    }

    fn add(source: &mut Source, bug: u32, was: &str, becomes: &str) -> Result<(), String> {
        assert!(TEXT.contains(was));
        source.add(bug, &TEXT.replace(was, becomes)).map_err(|error| error.to_string())
    }

    fn spaced(text: &str) -> String {
        tokens(text).unwrap()
    }

    /// The merged file with its switches resolved for `bug`.
    fn chosen(combined: &str, bug: Option<u32>) -> String {
        struct Switches(Vec<(Range<usize>, Range<usize>)>, String);
        impl<'a> Visit<'a> for Switches {
            fn visit_block(&mut self, block: &'a Block) {
                if let [syn::Stmt::Expr(syn::Expr::Match(of), None)] = &block.stmts[..]
                    && let syn::Expr::Call(call) = &*of.expr
                    && let syn::Expr::Path(path) = &*call.func
                    && path.path.segments.iter().any(|name| name.ident == "planted")
                {
                    let is_chosen = |arm: &&syn::Arm| match &arm.pat {
                        syn::Pat::Lit(number) => {
                            matches!(&number.lit, syn::Lit::Int(lit) if lit.to_string() == self.1)
                        }
                        _ => true,
                    };
                    let arm = of.arms.iter().find(is_chosen).unwrap();
                    self.0.push((block.span().byte_range(), arm.body.span().byte_range()));
                } else {
                    visit::visit_block(self, block);
                }
            }
        }
        let mut switches = Switches(Vec::new(), bug.map_or(String::new(), |bug| bug.to_string()));
        switches.visit_file(&syn::parse_file(combined).unwrap());
        let (mut text, mut copied) = (String::new(), 0);
        for (whole, arm) in switches.0 {
            text += &combined[copied..whole.start];
            text += &combined[arm];
            copied = whole.end;
        }
        spaced(&(text + &combined[copied..]))
    }

    #[test]
    fn each_switch_reproduces_its_patch() {
        let patched = [
            TEXT.replace("a + 1", "a + 2").replace("self.e()", "match self.e() { of => !of }"),
            TEXT.replace("a + 1", "return a;"),
            TEXT.replace("g()", "{ g() }"),
        ];
        let mut source = source();
        (0..).zip(&patched).for_each(|(bug, patched)| source.add(bug, patched).unwrap());
        let combined = source.combined().text;
        for (bug, patched) in (0..).zip(&patched) {
            assert_eq!(chosen(&combined, Some(bug)), spaced(patched));
        }
        assert_eq!(chosen(&combined, None), spaced(TEXT));
    }

    #[test]
    fn a_function_has_a_body_for_each_bug_and_the_rest_is_unchanged() {
        let mut source = source();
        assert_eq!(source.combined().text, TEXT);
        add(&mut source, 4, "a + 1", "a + 2").unwrap();
        add(&mut source, 7, "a + 1", "return a;").unwrap();
        add(&mut source, 9, "g()", "h(); g()").unwrap();
        let wanted = TEXT
            .replace(
                "{ a + 1 }",
                "{ match crate::planted::one_of(&[4, 7]) { 4 => { a + 2 } 7 => { return a; } _ => { a + 1 } } }",
            )
            .replace("{ g() }", "{ match crate::planted::one_of(&[9]) { 9 => { h(); g() } _ => { g() } } }");
        assert_eq!(spaced(&source.combined().text), spaced(&wanted));
        assert!(source.excludes(4, 7) && !source.excludes(4, 9));
        source.forget(4);
        source.forget(7);
        source.forget(9);
        assert_eq!(source.combined().text, TEXT);
    }

    #[test]
    fn one_bug_may_change_several_functions_and_comments_are_no_change() {
        let mut source = source();
        let patched =
            TEXT.replace("a + 1", "a").replace("self.e()", "!self.e()").replace("g()", "g() /* why */");
        source.add(0, &patched).unwrap();
        assert_eq!(source.combined().text.matches("crate::planted::one_of(").count(), 2);
        assert!(add(&mut source, 1, "{ g()", "{ /* why */ g()").unwrap_err().contains("nothing"));
    }

    #[test]
    fn a_patch_that_cannot_be_a_switch_is_rejected_entirely() {
        let mut source = source();
        for (was, becomes, why) in [
            ("= 3", "= 4", "more than the bodies"),
            ("use a::B;", "use a::{B, C};", "more than the bodies"),
            ("free(a: u8)", "free(a: u16)", "more than the bodies"),
            ("fn none();", "fn none(); fn new() {}", "more than the bodies"),
            ("{ 1 }", "{ 2 }", "constant function"),
            ("{ None }", "{ Some(x()) }", "impl Trait"),
        ] {
            let refused = add(&mut source, 1, was, becomes).unwrap_err();
            assert!(refused.contains(why), "{was}: {refused}");
        }
        source.add(1, &TEXT.replace("a + 1", "a").replace("{ 1 }", "{ 2 }")).unwrap_err();
        assert_eq!(source.combined().text, TEXT, "nor is a part of it kept");
    }

    #[test]
    fn a_compile_error_maps_to_its_bugs() {
        let mut source = source();
        add(&mut source, 4, "a + 1", "a + four()").unwrap();
        add(&mut source, 7, "a + 1", "a + seven()").unwrap();
        let combined = source.combined();
        let at = |what: &str| combined.bugs_at(combined.text.find(what).unwrap());
        assert_eq!(
            (at("four"), at("seven"), at("a + 1"), at("self.e")),
            (&[4][..], &[7][..], &[4, 7][..], &[][..])
        );
    }
}
