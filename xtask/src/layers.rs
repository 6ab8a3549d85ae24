//! The layer order of `core/src`, checked by `cargo xtask tidy`.
//!
//! Invariant: a top-level module of core uses only modules in the rows below its own. Test code is exempt,
//! and so are the `#[doc(hidden)]` re-exports that keep released paths working. Links in doc comments do not
//! count as uses.

use proc_macro2::{Ident, TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, ImplItemFn, Item, ItemMod, ItemUse, Macro, Path, UseTree};

/// The top-level modules of core, highest layer first. Modules in one row do not use each other.
const LAYERS: &[&[&str]] = &[
    &["fork"],
    &["node", "offline", "restore"],
    &["edge", "client", "directory"],
    &["vsr", "chat"],
    &["machine"],
    &["store"],
    &["io"],
    &["link"],
    &["shard"],
    &["clock", "replay"],
    &["wire"],
    &["types", "errors", "pool", "sha256", "prefetch", "metrics"],
];

/// Uses that the rows would allow but the architecture does not. An edge knows replicas only by their frames.
const FORBIDDEN: &[(&str, &str)] = &[
    ("edge", "vsr"),
    ("edge", "machine"),
    ("edge", "store"),
    ("client", "vsr"),
    ("client", "machine"),
    ("client", "store"),
];

/// Returns the violations of the layer order in one file. `name` is relative to the repository root.
pub(crate) fn check(name: &str, text: &str) -> Vec<String> {
    let Some(path) = name.strip_prefix("core/src/").and_then(|path| path.strip_suffix(".rs")) else {
        return Vec::new();
    };
    let modules: Vec<&str> = path.split('/').filter(|module| *module != "mod").collect();
    if path == "lib" || modules.contains(&"tests") {
        return Vec::new();
    }
    let own = modules[0];
    let Some(own_row) = row_of(own) else {
        return vec![format!("{name}: module {own} has no layer; add it to LAYERS in xtask/src/layers.rs")];
    };
    let file = match syn::parse_file(text) {
        Ok(file) => file,
        Err(error) => return vec![format!("{name}: cannot parse: {error}")],
    };
    let mut uses = Uses { depth: modules.len(), found: Vec::new() };
    uses.visit_file(&file);
    let violation = |ident: &Ident| {
        let used = ident.to_string();
        let is_below = row_of(&used).is_some_and(|row| row > own_row);
        let is_allowed = used == own || (is_below && !FORBIDDEN.contains(&(own, &used)));
        let line = ident.span().start().line;
        (!is_allowed).then(|| format!("{name}:{line}: {own} must not use {used}; see xtask/src/layers.rs"))
    };
    let mut violations: Vec<String> = uses.found.iter().filter_map(violation).collect();
    // A grouped import names the same module once for each of its items.
    violations.dedup();
    violations
}

fn row_of(module: &str) -> Option<usize> {
    LAYERS.iter().position(|row| row.contains(&module))
}

/// Collects the top-level modules that a file reaches through the crate root.
struct Uses {
    /// How many `super`s lead from the module being visited to the crate root.
    depth: usize,
    found: Vec<Ident>,
}

impl Uses {
    /// Records the segment that follows `crate`, or that follows enough `super`s to reach the crate root.
    fn note(&mut self, path: &[Ident]) {
        let supers = path.iter().take_while(|segment| *segment == "super").count();
        if path.first().is_some_and(|first| first == "crate") {
            self.found.extend(path.get(1).cloned());
        } else if supers == self.depth {
            self.found.extend(path.get(supers).cloned());
        }
    }

    fn note_tree(&mut self, prefix: &[Ident], tree: &UseTree) {
        let with = |ident: &Ident| [prefix, std::slice::from_ref(ident)].concat();
        match tree {
            UseTree::Path(path) => self.note_tree(&with(&path.ident), &path.tree),
            UseTree::Name(name) => self.note(&with(&name.ident)),
            UseTree::Rename(rename) => self.note(&with(&rename.ident)),
            UseTree::Glob(_) => self.note(prefix),
            UseTree::Group(group) => group.items.iter().for_each(|item| self.note_tree(prefix, item)),
        }
    }

    /// The input of a macro is not parsed, so every run of identifiers and colons is taken for a path.
    fn note_tokens(&mut self, tokens: TokenStream) {
        let (mut path, mut colons) = (Vec::new(), 0);
        for token in tokens {
            if matches!(&token, TokenTree::Punct(punct) if punct.as_char() == ':') {
                colons += 1;
                continue;
            }
            if std::mem::take(&mut colons) != 2 {
                self.note(&std::mem::take(&mut path));
            }
            match token {
                TokenTree::Ident(ident) => path.push(ident),
                TokenTree::Group(group) => self.note_tokens(group.stream()),
                TokenTree::Punct(_) | TokenTree::Literal(_) => {}
            }
        }
        self.note(&path);
    }
}

impl<'ast> Visit<'ast> for Uses {
    fn visit_item(&mut self, item: &'ast Item) {
        let attributes: &[Attribute] = match item {
            Item::Fn(item) => &item.attrs,
            Item::Impl(item) => &item.attrs,
            Item::Mod(item) => &item.attrs,
            Item::Use(item) => &item.attrs,
            _ => &[],
        };
        if !has(attributes, "cfg", "test") {
            visit::visit_item(self, item);
        }
    }

    fn visit_impl_item_fn(&mut self, function: &'ast ImplItemFn) {
        if !has(&function.attrs, "cfg", "test") {
            visit::visit_impl_item_fn(self, function);
        }
    }

    fn visit_item_mod(&mut self, module: &'ast ItemMod) {
        self.depth += 1;
        visit::visit_item_mod(self, module);
        self.depth -= 1;
    }

    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        let is_public = matches!(item.vis, syn::Visibility::Public(_));
        if !(is_public && has(&item.attrs, "doc", "hidden")) {
            self.note_tree(&[], &item.tree);
        }
    }

    fn visit_path(&mut self, path: &'ast Path) {
        self.note(&path.segments.iter().map(|segment| segment.ident.clone()).collect::<Vec<_>>());
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, invocation: &'ast Macro) {
        self.note_tokens(invocation.tokens.clone());
        visit::visit_macro(self, invocation);
    }
}

/// Whether `#[name(argument)]` is among the attributes.
fn has(attributes: &[Attribute], name: &str, argument: &str) -> bool {
    let mut lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    lists.any(|list| list.path.is_ident(name) && list.tokens.to_string() == argument)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(file: &str, text: &str) -> usize {
        check(&format!("core/src/{file}"), text).len()
    }

    #[test]
    fn a_module_may_use_itself_and_the_rows_below() {
        assert_eq!(violations("store/slot.rs", "use crate::{io::DiskError, store::layout, wire::*};"), 0);
        assert_eq!(violations("link/channel.rs", "use crate::replay::Counters;"), 0);
    }

    #[test]
    fn a_use_of_a_higher_row_is_reported_with_its_line() {
        assert_eq!(
            check("core/src/io.rs", "use crate::wire::Frame;\nuse crate::store::Forest;"),
            ["core/src/io.rs:2: io must not use store; see xtask/src/layers.rs"]
        );
    }

    #[test]
    fn modules_of_one_row_and_forbidden_pairs_may_not_use_each_other() {
        assert_eq!(violations("vsr/mod.rs", "use crate::chat::Chat;"), 1);
        assert_eq!(violations("chat/mod.rs", "use crate::vsr::Replica;"), 1);
        assert_eq!(violations("edge/mod.rs", "use crate::vsr::Replica;"), 1);
    }

    #[test]
    fn every_spelling_of_a_path_is_found() {
        for text in [
            "use crate::{types::Now, vsr::{a, b}};",
            "use crate::vsr as replication;",
            "use crate::vsr::*;",
            "use super::super::vsr::A;",
            "mod inner { use super::super::super::vsr::A; }",
            "fn a() -> Option<crate::vsr::A> { None }",
            "fn a() { assert!(B { c: (crate::vsr::MAX) }.is_valid()); }",
            "fn a() { assert!(B { c: crate::vsr::MAX }.is_valid()); }",
            "#[doc(hidden)] use crate::vsr::A;",
            "#[cfg(not(test))] use crate::vsr::A;",
        ] {
            assert_eq!(violations("store/slot.rs", text), 1, "{text}");
        }
        assert_eq!(violations("store/mod.rs", "use super::vsr::A;"), 1);
        assert_eq!(violations("store/slot.rs", "use super::node::A;"), 0, "a sibling inside store");
    }

    #[test]
    fn tests_hidden_re_exports_and_doc_links_are_exempt() {
        for text in [
            "#[cfg(test)] mod tests { use crate::vsr::A; }",
            "impl A { #[cfg(test)] fn b() -> crate::vsr::C {} }",
            "#[doc(hidden)] pub use crate::restore as reborn;",
            "/// See [`crate::vsr`].\nstruct A;",
        ] {
            assert_eq!(violations("store/slot.rs", text), 0, "{text}");
        }
        for file in ["store/tests.rs", "store/tests/slot.rs", "lib.rs"] {
            assert_eq!(violations(file, "use crate::vsr::A;"), 0, "{file}");
        }
        assert_eq!(check("io-sim/src/io.rs", "use crate::vsr::A;"), Vec::<String>::new());
    }

    #[test]
    fn a_new_module_needs_a_layer_and_a_file_must_parse() {
        assert_eq!(violations("search/mod.rs", ""), 1);
        assert_eq!(violations("io.rs", "fn {"), 1);
    }
}
