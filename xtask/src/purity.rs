//! The check that `core` and `protocol` are pure: no standard library, no unsafe code, and no dependency that could
//! reach a clock, a socket, a thread or the operating system's entropy.
//!
//! It checks the crate attributes, an allow-list of all transitive dependencies, and that none of them is
//! built with `std` or a similar feature.

use std::fs;
use std::process::Command;

use crate::repository::{Outcome, root, verdict};

/// The allowed transitive dependencies. Review what a crate does without `std` before adding it.
const ALLOWED: &[&str] = &[
    "block-buffer",
    "branches",
    "bytes",
    "cfg-if",
    "cpufeatures",
    "crossbeam-queue",
    "crossbeam-utils",
    "crypto-common",
    "digest",
    "data-encoding",
    "hashbrown",
    "hybrid-array",
    "itoa",
    "litemap",
    "memchr",
    "once_cell",
    "ppv-lite86",
    "prost",
    "rand_chacha",
    "rand_core",
    "serde",
    "serde_core",
    "serde_json",
    "sha2",
    "smallvec",
    "tigerchat-protocol",
    "typenum",
    "zerocopy",
    "zmij",
];

/// Features that bring in the operating system.
const FORBIDDEN: &[&str] = &["std", "getrandom", "os_rng", "sys_rng", "thread_rng"];

pub(crate) fn run(arguments: &[String]) -> Outcome<bool> {
    if !arguments.is_empty() {
        return Err("purity takes no argument".into());
    }
    let root = root();
    let mut problems = Vec::new();
    for path in ["core/src/lib.rs", "core/crates/protocol/src/lib.rs"] {
        let found = attributes(&fs::read_to_string(root.join(path))?);
        problems.extend(found.iter().map(|problem| format!("{path} {problem}")));
    }

    // The tree of core includes that of protocol.
    let tree = Command::new("cargo")
        .args(["tree", "--locked", "--package", "tigerchat-core", "--edges", "normal,no-proc-macro"])
        .args(["--prefix", "none", "--format", "{p}|{f}"])
        .current_dir(&root)
        .output()?;
    if !tree.status.success() {
        return Err(String::from_utf8_lossy(&tree.stderr).into());
    }
    problems.extend(dependencies(&String::from_utf8(tree.stdout)?));
    Ok(verdict("purity", &problems))
}

/// Checks the crate-level attributes.
fn attributes(lib: &str) -> Vec<String> {
    let mut problems = Vec::new();
    for wanted in ["#![no_std]", "#![forbid(unsafe_code)]"] {
        if !lib.lines().any(|line| line.trim() == wanted) {
            problems.push(format!("lacks {wanted}"));
        }
    }
    if lib.lines().any(|line| line.trim_start().starts_with("extern crate std")) {
        problems.push("links the standard library".to_owned());
    }
    problems
}

/// Checks `cargo tree` lines of the form `NAME VERSION ...|FEATURE,FEATURE`. The first line is core itself.
fn dependencies(tree: &str) -> Vec<String> {
    let mut problems = Vec::new();
    let mut seen = 0;
    for line in tree.lines().skip(1) {
        let (package, features) = line.split_once('|').unwrap_or((line, ""));
        let name = package.split(' ').next().unwrap_or_default();
        seen += 1;
        if !ALLOWED.contains(&name) {
            problems.push(format!("{name} is not an allowed dependency of core"));
        }
        // Cargo appends ` (*)` to a crate that it has already listed.
        let features = features.trim_end_matches(" (*)");
        for feature in features.split(',').filter(|feature| FORBIDDEN.contains(feature)) {
            problems.push(format!("{name} is built with its feature {feature}"));
        }
    }
    if seen == 0 {
        problems.push("cargo tree listed no dependencies, so nothing was checked".to_owned());
    }
    problems.dedup();
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    const PURE: &str = "tigerchat-core v0.1.0|\nsha2 v0.11.1|alloc\nzerocopy v0.8.63|derive,simd (*)\n";

    #[test]
    fn a_pure_tree_passes() {
        assert_eq!(dependencies(PURE), Vec::<String>::new());
    }

    #[test]
    fn an_unlisted_dependency_is_reported() {
        let found = dependencies(&format!("{PURE}tokio v1.0.0|rt\n"));
        assert_eq!(found, ["tokio is not an allowed dependency of core"]);
    }

    #[test]
    fn the_feature_std_is_found_also_on_a_repeated_line() {
        let found = dependencies(&format!("{PURE}serde v1.0.0|alloc,std (*)\n"));
        assert_eq!(found, ["serde is built with its feature std"]);
    }

    #[test]
    fn an_empty_tree_is_no_proof() {
        assert_eq!(dependencies("tigerchat-core v0.1.0|\n").len(), 1);
    }

    #[test]
    fn missing_attributes_and_uses_of_std_are_reported() {
        assert_eq!(attributes("#![no_std]\n#![forbid(unsafe_code)]\n"), Vec::<String>::new());
        assert_eq!(attributes("// #![no_std]\n#![deny(unsafe_code)]\n").len(), 2);
        assert_eq!(attributes("#![no_std]\n#![forbid(unsafe_code)]\nextern crate std;\n").len(), 1);
    }
}
