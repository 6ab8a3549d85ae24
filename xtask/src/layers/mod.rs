//! The layer order of `core` and `protocol`, checked by `cargo xtask tidy`.
//!
//! Invariant: a module uses only modules in the rows below its own, so there is no cycle. Test code and links in doc
//! comments are exempt. Between top-level modules, so are the `#[doc(hidden)]` re-exports of released paths.

mod inner;
mod source;

use self::source::{PROTOCOL, Source, Use};

/// Modules, highest layer first. Modules in one row do not use each other.
type Order = &'static [&'static [&'static str]];

/// The top-level modules of core, with those that it re-exports from protocol.
const LAYERS: Order = &[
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
    &["checksum"],
    &["types", "errors", "pool", "sha256", "prefetch", "metrics"],
    &["order"],
];

/// The top-level modules of protocol.
const PROTOCOL_LAYERS: Order =
    &[&["client"], &["chain"], &["key", "names"], &["errors", "hex", "methods", "sha256", "types"]];

/// Uses that the rows would allow but the architecture does not. An edge knows replicas only by their frames.
const FORBIDDEN: &[(&str, &str)] = &[("edge", "vsr"), ("edge", "machine"), ("edge", "store")];

/// The folders whose modules have an order too. `mod` stands for the code in the folder's `mod.rs`.
const FOLDERS: &[(&str, Order)] = &[("chat", CHAT), ("client", CLIENT), ("edge", EDGE)];

const CHAT: Order = &[
    &["mod"],
    &["commands", "queries", "shape", "time_reset", "export", "lost"],
    &["fetch"],
    &["eviction", "global"],
    &["people"],
    &["attention", "tasks"],
    &["misses"],
    &["capacity", "changes", "guards", "inbox", "rooms"],
    &["checkpoint", "inspect", "messages"],
    &["attachments", "fence", "members", "presence"],
    &["entries"],
    &["keys", "shares"],
    &["history"],
    &["answer"],
    &["retention"],
    &["access", "long_names", "prefetch"],
    &["rows"],
    &["buckets"],
    &["state"],
    &["legacy"],
    &["tables"],
    &["ids"],
    &["chain", "erasure_body", "names"],
];

const CLIENT: Order = &[
    &["mod"],
    &["session"],
    &["calls", "connection", "outbox", "subscription"],
    &["cursor", "key_search"],
    &["chain", "context", "roster"],
    &["histories"],
    &["conditions", "config", "lineage", "output"],
    &["frames"],
    &["summary"],
    &["entry", "failure"],
    &["json"],
];

const EDGE: Order = &[
    &["mod"],
    &["compat"],
    &["router"],
    &["methods", "changes", "deletions", "sweeps"],
    &["comparison"],
    &["shards"],
    &["fanout", "webhooks"],
    &["upstream"],
    &["connections"],
    &["auth", "cursors"],
    &["env"],
    &["codec"],
    &["api"],
    &["config"],
];

/// Returns the violations in these files, given as a name relative to the repository root and a text.
pub(crate) fn check(files: &[(String, String)]) -> Vec<String> {
    let (mut sources, mut violations) = (Vec::new(), Vec::new());
    for (name, text) in files {
        match Source::parse(name, text) {
            Ok(source) => sources.extend(source),
            Err(error) => violations.push(format!("{name}: cannot parse: {error}")),
        }
    }
    violations.extend(sources.iter().flat_map(check_top_level));
    violations.extend(FOLDERS.iter().flat_map(|(folder, order)| inner::check(folder, order, &sources)));
    // A grouped import names the same module once for each of its items.
    violations.dedup();
    violations
}

fn check_top_level(source: &Source) -> Vec<String> {
    let (name, own) = (&source.name, source.module[0].as_str());
    let layers = if name.starts_with(PROTOCOL) { PROTOCOL_LAYERS } else { LAYERS };
    if row_of(layers, own).is_none() {
        return vec![no_layer(name, own)];
    }
    let violation = |Use { path, line, .. }: &Use| {
        let used = path.first()?.as_str();
        let is_allowed = may_use(layers, own, used) && !FORBIDDEN.contains(&(own, used));
        (!is_allowed).then(|| format!("{name}:{line}: {own} must not use {used}; see xtask/src/layers"))
    };
    source.uses.iter().filter(|used| !used.is_hidden).filter_map(violation).collect()
}

fn row_of(order: Order, module: &str) -> Option<usize> {
    order.iter().position(|row| row.contains(&module))
}

fn may_use(order: Order, own: &str, used: &str) -> bool {
    own == used || row_of(order, used) > row_of(order, own)
}

fn no_layer(file: &str, module: &str) -> String {
    format!("{file}: module {module} has no layer; add it in xtask/src/layers")
}

#[cfg(test)]
mod tests {
    fn check(name: &str, text: &str) -> Vec<String> {
        super::check(&[(name.to_owned(), text.to_owned())])
    }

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
            ["core/src/io.rs:2: io must not use store; see xtask/src/layers"]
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
    fn the_order_inside_a_folder_is_checked() {
        assert_eq!(check("core/crates/protocol/src/client/json.rs", "use super::session::Session;").len(), 1);
    }

    #[test]
    fn protocol_has_its_own_order() {
        assert_eq!(check("core/crates/protocol/src/chain.rs", "use crate::key::Key;").len(), 0);
        assert_eq!(check("core/crates/protocol/src/key.rs", "use crate::client::Json;").len(), 1);
    }

    #[test]
    fn a_new_module_needs_a_layer_and_a_file_must_parse() {
        assert_eq!(violations("search/mod.rs", ""), 1);
        assert_eq!(violations("io.rs", "fn {"), 1);
    }
}
