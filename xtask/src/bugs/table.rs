//! The summary table printed at the end of a run, with a column for each mode.
//!
//! Invariant: all cells come from the current sources and patches. Older results are omitted.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::{Bug, Finding, Options, cache::digest, contents};
use crate::repository::Outcome;
use crate::scratch_copy::write_atomically;

/// The modes, each with its column heading.
const MODES: [(&str, &str); 3] =
    [("asserted", "found by (seed)"), ("unasserted", "without assertions"), ("tests", "failing core tests")];

/// The stored results of all modes.
#[derive(Debug)]
pub(super) struct Table {
    path: PathBuf,
    tree: String,
    mode: &'static str,
    /// Results by bug name and mode.
    found: BTreeMap<String, BTreeMap<String, Value>>,
}

impl Table {
    /// Opens the table for the sources at `root`, with the earlier results stored in `path`.
    pub(super) fn open(path: PathBuf, root: &Path, options: &Options) -> Outcome<Self> {
        let tree = contents(root, &["core", "io-sim", "vopr"])?;
        let mode = match (options.tests, options.unasserted) {
            (true, _) => "tests",
            (_, true) => "unasserted",
            _ => "asserted",
        };
        // An unreadable file is treated as empty.
        let found = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Ok(Self { path, tree: digest(&tree), mode, found: found.unwrap_or_default() })
    }

    pub(super) fn add(&mut self, bug: &Bug, seeds: u64, finding: &Finding) -> Outcome<()> {
        let text = match finding {
            Finding::Found { seed, checker } if bug.plan == "swarm" => format!("{checker} ({seed})"),
            Finding::Found { seed, checker } => format!("{checker} ({seed} of plan {})", bug.plan),
            Finding::Tested(tests) => tests.len().to_string(),
            Finding::Survived if self.mode == "tests" => "none".into(),
            Finding::Survived => format!("not in {seeds} seeds"),
            Finding::Broken(_) => "broken patch".into(),
        };
        let cache = json!({"tree": self.tree, "patch": digest(bug.diff.as_bytes()), "told": text});
        self.found.entry(bug.name.clone()).or_default().insert(self.mode.into(), cache);
        write_atomically(&self.path, &serde_json::to_string_pretty(&self.found)?)
    }

    /// The table in Markdown, with a column for each mode that has a current result for any of `bugs`.
    pub(super) fn markdown(&self, bugs: &[&Bug]) -> String {
        let mut rows = Vec::new();
        for bug in bugs {
            let patch = digest(bug.diff.as_bytes());
            let parsed = |mode: &str| {
                let cache = self.found.get(&bug.name)?.get(mode)?;
                let is_current = cache["tree"] == self.tree && cache["patch"] == patch;
                cache["told"].as_str().filter(|_| is_current).map(str::to_owned)
            };
            rows.push((bug, MODES.map(|(mode, _)| parsed(mode))));
        }
        let is_searched = |column: &usize| rows.iter().any(|(_, parsed)| parsed[*column].is_some());
        let columns: Vec<usize> = (0..MODES.len()).filter(is_searched).collect();
        let mut text = String::from("| bug | hazard |");
        columns.iter().for_each(|column| text += &format!(" {} |", MODES[*column].1));
        text += "\n|---|---|";
        text += &"---|".repeat(columns.len());
        text.push('\n');
        for (bug, parsed) in &rows {
            text += &format!("| `{}` | {} |", bug.name, bug.hazard);
            for column in &columns {
                text += &format!(" {} |", parsed[*column].as_deref().unwrap_or("-"));
            }
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::bug;
    use super::*;

    #[test]
    fn the_table_has_this_trees_results_for_each_mode() {
        let root = std::env::temp_dir().join(format!("tigerchat-test-table-{}", std::process::id()));
        for folder in ["core", "io-sim", "vopr"] {
            fs::create_dir_all(root.join(folder)).unwrap();
        }
        let bugs = [bug("ack", "diff"), bug("lost", "diff")];
        let all = [&bugs[0], &bugs[1]];
        let open = |unasserted| {
            let options = Options { unasserted, ..Options::default() };
            Table::open(root.join("table.json"), &root, &options).unwrap()
        };
        let found = |seed| Finding::Found { seed, checker: "agreement".into() };
        open(false).add(&bugs[0], 2_000, &found(71)).unwrap();
        open(false).add(&bugs[1], 2_000, &Finding::Survived).unwrap();
        let one = "| bug | hazard | found by (seed) |\n|---|---|---|\n| `ack` | H04 | agreement (71) |\n\
                   | `lost` | H04 | not in 2000 seeds |\n";
        assert_eq!(open(false).markdown(&all), one);
        open(true).add(&bugs[0], 2_000, &found(9)).unwrap();
        let both = open(true).markdown(&all);
        assert!(both.contains("| found by (seed) | without assertions |\n|---|---|---|---|\n"), "{both}");
        assert!(both.contains("| `ack` | H04 | agreement (71) | agreement (9) |\n"), "{both}");
        assert!(both.contains("| `lost` | H04 | not in 2000 seeds | - |\n"), "{both}");
        // The sources change.
        fs::write(root.join("core/new.rs"), "fn new() {}").unwrap();
        assert_eq!(open(true).markdown(&all[..1]), "| bug | hazard |\n|---|---|\n| `ack` | H04 |\n");
        fs::remove_dir_all(root).unwrap();
    }
}
