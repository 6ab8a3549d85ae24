//! The order of the modules inside one folder of core.
//!
//! A module uses another if it names one of its items, directly or through an import of the parent, or calls an
//! inherent method that the other adds to a type from elsewhere. Calls are matched by name, without type inference.
//! If an unrelated call is reported, give the added method a more specific name.

use super::source::{Call, Receiver, Source};
use super::{Order, may_use, no_layer, row_of};

/// The code in the folder's `mod.rs`.
const PARENT: &str = "mod";

struct Folder<'a> {
    path: Vec<String>,
    order: Order,
    /// Each file, with the module of the folder that it belongs to.
    files: Vec<(&'a str, &'a Source)>,
}

/// A method that `module` adds to the type `owner`, which is defined in another module.
struct Extension<'a> {
    module: &'a str,
    owner: &'a String,
    method: &'a String,
}

pub(super) fn check(name: &str, order: Order, sources: &[Source]) -> Vec<String> {
    let path: Vec<String> = name.split('/').map(str::to_owned).collect();
    let files = sources.iter().filter_map(|source| {
        Some((source.module.strip_prefix(&path[..])?.first().map_or(PARENT, String::as_str), source))
    });
    let folder = Folder { files: files.collect(), path, order };
    let (extensions, mut violations) = (folder.extensions(), Vec::new());
    for &(own, source) in &folder.files {
        if row_of(order, own).is_none() {
            violations.push(no_layer(&source.name, own));
            continue;
        }
        let mut report = |line, what: String| {
            violations
                .push(format!("{}:{line}: {name}/{own} must not {what}; see xtask/src/layers", source.name));
        };
        for used in &source.uses {
            let Some(module) = folder.module_of(&used.path) else { continue };
            let is_glob = used.binds.as_deref() == Some("*");
            if (used.binds.is_some() && used.path == folder.path) || (is_glob && own == PARENT) {
                report(used.line, format!("import all of {name}/{module}, which hides what is used"));
            } else if !may_use(order, own, module) && (own != PARENT || used.binds.is_none()) {
                // An import of the parent counts where its name is used.
                report(used.line, format!("use {name}/{module}"));
            }
        }
        for extension in extensions.iter().filter(|extension| !may_use(order, own, extension.module)) {
            let Extension { module, owner, method } = extension;
            for call in source.calls.iter().filter(|call| folder.may_resolve_to(own, call, extension)) {
                report(call.line, format!("call {owner}::{method} of {name}/{module}"));
            }
        }
    }
    violations
}

impl<'a> Folder<'a> {
    /// The module that defines the item at `path`, or `None` if that is outside the folder.
    fn module_of(&self, path: &'a [String]) -> Option<&'a str> {
        let Some(name) = path.strip_prefix(&self.path[..])?.first() else { return Some(PARENT) };
        let is_module = |name: &&str| row_of(self.order, name).is_some();
        if is_module(&name.as_str()) {
            return Some(name);
        }
        let mut imports = self.files.iter().filter(|file| file.0 == PARENT).flat_map(|file| &file.1.uses);
        let Some(import) = imports.find(|import| import.binds.as_ref() == Some(name)) else {
            return Some(PARENT);
        };
        let origin = import.path.strip_prefix(&self.path[..])?.first().map(String::as_str);
        Some(origin.filter(is_module).unwrap_or(PARENT))
    }

    fn modules_defining(&self, owner: &String) -> impl Iterator<Item = &'a str> {
        self.files.iter().filter(move |file| file.1.types.contains(owner)).map(|file| file.0)
    }

    fn extensions(&self) -> Vec<Extension<'a>> {
        let methods = self.files.iter().flat_map(|&(module, source)| {
            source.methods.iter().map(move |(owner, method)| Extension { module, owner, method })
        });
        methods.filter(|it| self.modules_defining(it.owner).all(|module| module != it.module)).collect()
    }

    fn may_resolve_to(&self, caller: &str, call: &Call, extension: &Extension<'_>) -> bool {
        if call.method != *extension.method {
            return false;
        }
        let may_be_owner = match &call.receiver {
            Receiver::Field(name) => {
                let mut fields = self.files.iter().flat_map(|file| &file.1.fields);
                fields.any(|(field, owner)| field == name && owner == extension.owner)
            }
            Receiver::Type(name) => name == extension.owner,
            Receiver::Unknown => true,
        };
        // A module below the type's own cannot have a value of it.
        let defining: Vec<&str> = self.modules_defining(extension.owner).collect();
        may_be_owner
            && (defining.is_empty() || defining.iter().any(|module| may_use(self.order, caller, module)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDER: Order = &[&["high"], &["mod"], &["left", "right"], &["state"], &["low"]];
    const FILES: [(&str, &str); 3] = [
        (
            "mod",
            "pub use self::high::High; use high::{B as C, deep::{self}}; use self::low::Low; use crate::io::Io; struct Top;",
        ),
        ("state", "struct State { list: Vec<u8> } struct Holder<'a> { state: &'a State }"),
        (
            "high/deep",
            "impl State { pub(crate) fn push(&self) {} fn pop(&self) {} } impl Top { pub fn run() {} }",
        ),
    ];

    fn violations(file: &str, text: &str) -> Vec<String> {
        let parse = |(file, text)| Source::parse(&format!("core/src/a/{file}.rs"), text).unwrap();
        let sources: Vec<Source> = FILES.into_iter().chain([(file, text)]).filter_map(parse).collect();
        check("a", ORDER, &sources)
    }

    fn assert_each(file: &str, count: usize, texts: &[&str]) {
        for text in texts {
            assert_eq!(violations(file, text).len(), count, "{text}");
        }
    }

    #[test]
    fn a_module_may_use_only_itself_and_lower_rows() {
        assert_each(
            "left",
            0,
            &["use super::{left::A, low::B};", "pub(super) struct A(pub(in crate::a) u8);"],
        );
        assert_each(
            "left",
            1,
            &["use super::right::A;", "use crate::a::high::*;", "fn a() { b!(super::high::C) }"],
        );
        assert_each("left/deep", 0, &["use super::high::A;"]);
        assert_eq!(
            violations("left/deep", "\nuse super::super::high::A;"),
            ["core/src/a/left/deep.rs:2: a/left must not use a/high; see xtask/src/layers"]
        );
    }

    #[test]
    fn an_import_of_the_parent_counts_as_its_origin() {
        assert_each("left", 0, &["use super::{Io, Low};"]);
        for text in ["use super::High;", "use crate::a::C;", "use super::deep::A;"] {
            assert!(violations("left", text)[0].contains("must not use a/high"), "{text}");
        }
        assert_each("mod", 1, &["struct A(High);", "fn a() { high::b() }"]);
    }

    #[test]
    fn an_import_that_hides_origins_is_refused() {
        assert_each("high/mod", 1, &["use super::*;", "use crate::a as b;", "use crate::a::{self};"]);
        assert_each("mod", 1, &["pub use self::low::*;"]);
    }

    #[test]
    fn no_order_lets_the_parent_call_methods_that_a_child_adds_to_its_type() {
        assert_each("left", 1, &["impl super::Top {}"]);
        assert_each("mod", 1, &["impl Top { fn a() { Self::run() } }"]);
    }

    #[test]
    fn a_call_uses_the_module_of_the_impl_block() {
        for call in ["self.push()", "a().push()", "a.state.push()", "a.map(State::push)"] {
            assert_each("left", 1, &[&format!("fn a() {{ {call} }}"), &format!("b!({call});")]);
        }
    }

    #[test]
    fn a_call_that_must_be_of_another_type_is_no_use() {
        assert_each("left", 0, &["fn a() { a.list.push(); b!(a.list.push()); Vec::push(); a.pop() }"]);
        assert_each("low", 0, &["fn a() { a.push() }"]);
    }

    #[test]
    fn a_new_module_needs_a_layer_unless_it_is_a_test() {
        assert_each("new", 1, &[""]);
        assert_each("tests/new", 0, &["use crate::a::*;"]);
    }
}
