//! What a source file of core defines and uses, outside its tests.

use proc_macro2::{Delimiter, Ident, TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, ImplItem, Item, Member, Type, UseTree, Visibility};

/// The sources of the protocol crate.
pub(super) const PROTOCOL: &str = "core/crates/protocol/src/";

#[derive(Default)]
pub(super) struct Source {
    pub(super) name: String,
    /// The file's module, as a path from the crate root.
    pub(super) module: Vec<String>,
    pub(super) uses: Vec<Use>,
    pub(super) calls: Vec<Call>,
    /// The structs and enums that it defines.
    pub(super) types: Vec<String>,
    /// Each named field, once with every identifier in its type.
    pub(super) fields: Vec<(String, String)>,
    /// The type and name of each inherent function or constant that other modules can see.
    pub(super) methods: Vec<(String, String)>,
    /// The field whose type is being visited.
    field: Option<String>,
}

pub(super) struct Use {
    /// From the crate root. A name without `crate` or `super` counts as an item of the current module.
    pub(super) path: Vec<String>,
    pub(super) line: usize,
    /// For an import, the name that it binds, or `*`.
    pub(super) binds: Option<String>,
    /// Whether it is a `#[doc(hidden)]` re-export.
    pub(super) is_hidden: bool,
}

pub(super) struct Call {
    pub(super) receiver: Receiver,
    pub(super) method: String,
    pub(super) line: usize,
}

pub(super) enum Receiver {
    /// `a.field.method()`
    Field(String),
    /// `Type::method`
    Type(String),
    Unknown,
}

impl Source {
    /// Returns `None` for tests, the crate root and files outside core and protocol.
    pub(super) fn parse(name: &str, text: &str) -> syn::Result<Option<Self>> {
        let in_crate = name.strip_prefix("core/src/").or_else(|| name.strip_prefix(PROTOCOL));
        let Some(path) = in_crate.and_then(|path| path.strip_suffix(".rs")) else {
            return Ok(None);
        };
        if path == "lib" || path.split('/').any(|module| module == "tests") {
            return Ok(None);
        }
        let module = path.split('/').filter(|module| *module != "mod").map(str::to_owned).collect();
        let mut source = Self { name: name.to_owned(), module, ..Self::default() };
        source.visit_file(&syn::parse_file(text)?);
        Ok(Some(source))
    }

    fn note(&mut self, segments: &[Ident], binds: Option<String>) {
        let Some(first) = segments.first() else { return };
        let mut path = self.module.clone();
        for segment in segments.iter().map(Ident::to_string) {
            match segment.as_str() {
                "crate" => path.clear(),
                "super" => drop(path.pop()),
                "self" => {}
                _ => path.push(segment),
            }
        }
        self.uses.push(Use { path, line: first.span().start().line, binds, is_hidden: false });
    }

    fn note_path(&mut self, path: &[Ident]) {
        match path {
            // Part of a visibility in a macro's input.
            [only] if only == "super" || only == "crate" => return,
            [.., owner, method] if owner == "Self" => self.note_call(Receiver::Unknown, method),
            [.., owner, method] => self.note_call(Receiver::Type(owner.to_string()), method),
            _ => {}
        }
        self.note(path, None);
    }

    fn note_call(&mut self, receiver: Receiver, method: &Ident) {
        self.calls.push(Call { receiver, method: method.to_string(), line: method.span().start().line });
    }

    fn note_tree(&mut self, prefix: &[Ident], tree: &UseTree) {
        let with = |ident: &Ident| [prefix, std::slice::from_ref(ident)].concat();
        match tree {
            UseTree::Path(path) => self.note_tree(&with(&path.ident), &path.tree),
            UseTree::Name(name) if name.ident == "self" => {
                self.note(prefix, prefix.last().map(Ident::to_string));
            }
            UseTree::Name(name) => self.note(&with(&name.ident), Some(name.ident.to_string())),
            UseTree::Rename(rename) => self.note(&with(&rename.ident), Some(rename.rename.to_string())),
            UseTree::Glob(_) => self.note(prefix, Some("*".to_owned())),
            UseTree::Group(group) => group.items.iter().for_each(|item| self.note_tree(prefix, item)),
        }
    }

    /// The input of a macro is not parsed. Every run of identifiers and colons is taken for a path, and every
    /// `.name(` for a method call.
    fn note_tokens(&mut self, tokens: TokenStream) {
        let is =
            |token: &TokenTree, char| matches!(token, TokenTree::Punct(punct) if punct.as_char() == char);
        let (tokens, mut path, mut colons) = (Vec::from_iter(tokens), Vec::new(), 0);
        for (at, token) in tokens.iter().enumerate() {
            if is(token, ':') {
                colons += 1;
                continue;
            }
            if std::mem::take(&mut colons) != 2 {
                self.note_path(&std::mem::take(&mut path));
            }
            match token {
                TokenTree::Ident(ident) => path.push(ident.clone()),
                TokenTree::Group(group) => self.note_tokens(group.stream()),
                TokenTree::Punct(_) | TokenTree::Literal(_) => {}
            }
            if let [before @ .., dot, TokenTree::Ident(method), TokenTree::Group(arguments)] = &tokens[..=at]
                && is(dot, '.')
                && arguments.delimiter() == Delimiter::Parenthesis
            {
                let receiver = match before {
                    [.., dot, TokenTree::Ident(field)] if is(dot, '.') => Receiver::Field(field.to_string()),
                    _ => Receiver::Unknown,
                };
                self.note_call(receiver, method);
            }
        }
        self.note_path(&path);
    }
}

impl<'ast> Visit<'ast> for Source {
    fn visit_item(&mut self, item: &'ast Item) {
        let (attributes, defines): (&[Attribute], _) = match item {
            Item::Fn(item) => (&item.attrs, None),
            Item::Impl(item) => (&item.attrs, None),
            Item::Mod(item) => (&item.attrs, None),
            Item::Use(item) => (&item.attrs, None),
            Item::Struct(item) => (&item.attrs, Some(&item.ident)),
            Item::Enum(item) => (&item.attrs, Some(&item.ident)),
            _ => (&[], None),
        };
        if !has(attributes, "cfg", "test") {
            self.types.extend(defines.map(Ident::to_string));
            visit::visit_item(self, item);
        }
    }

    fn visit_item_impl(&mut self, block: &'ast syn::ItemImpl) {
        if let Type::Path(owner) = &*block.self_ty
            && let Some(owner) = owner.path.segments.last()
        {
            for item in &block.items {
                let (visibility, name) = match item {
                    ImplItem::Fn(item) if !has(&item.attrs, "cfg", "test") => (&item.vis, &item.sig.ident),
                    ImplItem::Const(item) => (&item.vis, &item.ident),
                    _ => continue,
                };
                if !matches!(visibility, Visibility::Inherited) {
                    self.methods.push((owner.ident.to_string(), name.to_string()));
                }
            }
        }
        visit::visit_item_impl(self, block);
    }

    fn visit_impl_item_fn(&mut self, function: &'ast syn::ImplItemFn) {
        if !has(&function.attrs, "cfg", "test") {
            visit::visit_impl_item_fn(self, function);
        }
    }

    fn visit_item_mod(&mut self, module: &'ast syn::ItemMod) {
        self.module.push(module.ident.to_string());
        visit::visit_item_mod(self, module);
        self.module.pop();
    }

    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        let is_hidden = matches!(item.vis, Visibility::Public(_)) && has(&item.attrs, "doc", "hidden");
        let first = self.uses.len();
        self.note_tree(&[], &item.tree);
        self.uses[first..].iter_mut().for_each(|used| used.is_hidden = is_hidden);
    }

    /// `pub(super)` names a module without using it.
    fn visit_visibility(&mut self, _: &'ast Visibility) {}

    fn visit_field(&mut self, field: &'ast syn::Field) {
        self.field = field.ident.as_ref().map(Ident::to_string);
        self.visit_type(&field.ty);
        self.field = None;
    }

    fn visit_ident(&mut self, ident: &'ast Ident) {
        self.fields.extend(self.field.clone().map(|field| (field, ident.to_string())));
    }

    fn visit_expr_method_call(&mut self, call: &'ast syn::ExprMethodCall) {
        let receiver = match &*call.receiver {
            Expr::Field(syn::ExprField { member: Member::Named(field), .. }) => {
                Receiver::Field(field.to_string())
            }
            _ => Receiver::Unknown,
        };
        self.note_call(receiver, &call.method);
        visit::visit_expr_method_call(self, call);
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        self.note_path(&path.segments.iter().map(|segment| segment.ident.clone()).collect::<Vec<_>>());
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, invocation: &'ast syn::Macro) {
        self.note_tokens(invocation.tokens.clone());
        visit::visit_macro(self, invocation);
    }
}

/// Whether `#[name(argument)]` is among the attributes.
fn has(attributes: &[Attribute], name: &str, argument: &str) -> bool {
    let mut lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    lists.any(|list| list.path.is_ident(name) && list.tokens.to_string() == argument)
}
