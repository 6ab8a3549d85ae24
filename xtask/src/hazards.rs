//! The check that ties `docs/internals/hazards.md` to the tests and the planted bugs.
//!
//! A test belongs to a hazard by its prefix (`h14_…`), a planted bug by its `Hazard:` header. Every hazard
//! needs a test, and every test and bug must name a listed hazard.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::repository::{Outcome, files, root, verdict};

const TABLE: &str = "docs/internals/hazards.md";

/// The highest hazard number. Every number up to it needs a row, so a row cannot vanish with its tests.
const LAST: u32 = 60;

pub(crate) fn run(arguments: &[String]) -> Outcome<bool> {
    if !arguments.is_empty() {
        return Err("hazards takes no argument".into());
    }
    let root = root();
    let table = fs::read_to_string(root.join(TABLE))?;
    Ok(verdict("hazards", &check(&table, &References::of(&root)?, LAST)))
}

/// Everything that names a hazard, as (hazard, location).
#[derive(Debug, Default)]
struct References {
    tests: Vec<(String, String)>,
    bugs: Vec<(String, String)>,
}

impl References {
    fn of(root: &Path) -> Outcome<Self> {
        let mut references = Self::default();
        for name in files(root)? {
            if name.starts_with("vopr/bugs/") && name.ends_with(".patch") {
                references.add_bug(&name, &fs::read_to_string(root.join(&name))?);
            } else if name.ends_with(".rs") {
                references.add_tests(&name, &fs::read_to_string(root.join(&name))?);
            }
        }
        Ok(references)
    }

    fn add_bug(&mut self, file: &str, patch: &str) {
        let header = patch.lines().find_map(|line| line.strip_prefix("Hazard:"));
        self.bugs.push((header.unwrap_or_default().trim().to_owned(), file.to_owned()));
    }

    fn add_tests(&mut self, file: &str, source: &str) {
        let reference = |test| Some((hazard_of(test)?, format!("{file}: {test}")));
        self.tests.extend(tests(source).filter_map(reference));
    }
}

/// `H14` for a test named `h14_…`.
fn hazard_of(test: &str) -> Option<String> {
    let (number, _) = test.strip_prefix('h')?.split_once('_')?;
    let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| format!("H{number}"))
}

/// The names of the functions marked `#[test]`, including those in `proptest!`. Other attributes and comments
/// may come between the attribute and the function.
pub(crate) fn tests(text: &str) -> impl Iterator<Item = &str> {
    let mut is_test = false;
    text.lines().map(str::trim).filter_map(move |line| {
        if line == "#[test]" {
            is_test = true;
            return None;
        }
        if !is_test || line.starts_with("#[") || line.starts_with("//") {
            return None;
        }
        is_test = false;
        let name = line.strip_prefix("fn ")?;
        Some(&name[..name.find('(')?])
    })
}

/// All problems with the table, which must list the hazards from 1 to `last`.
fn check(table: &str, references: &References, last: u32) -> Vec<String> {
    let mut problems = Vec::new();
    let mut listed = BTreeSet::new();
    for (line, number) in table.lines().zip(1..).filter(|(line, _)| line.starts_with("| H")) {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let problem =
            if listed.insert(cells[0]) { check_row(&cells, references) } else { Some("duplicate row") };
        problems.extend(problem.map(|problem| format!("{TABLE}:{number}: {}: {problem}", cells[0])));
    }
    let missing = (1..=last).map(|number| format!("H{number:02}")).filter(|it| !listed.contains(it.as_str()));
    problems.extend(missing.map(|hazard| format!("{TABLE}: {hazard} has no row")));
    for (hazard, location) in references.tests.iter().chain(&references.bugs) {
        if !listed.contains(hazard.as_str()) {
            problems.push(format!("{location}: hazard `{hazard}` is not listed in {TABLE}"));
        }
    }
    problems
}

fn check_row(cells: &[&str], references: &References) -> Option<&'static str> {
    let [hazard, _, definition] = cells else { return Some("expected three cells") };
    if definition.is_empty() {
        return Some("the definition is empty");
    }
    let is_tested = references.tests.iter().any(|(tested, _)| tested == hazard);
    (!is_tested).then_some("no test name starts with this number")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROW: &str = "| H01 | name | Definition. |";

    fn references() -> References {
        let source = "#[test]\n/// Why.\nfn h01_is_noticed() {\n}\nfn h02_helper() {}\n    #[test]\n    fn has_x(x in 0..3) {}\n";
        let mut references = References::default();
        references.add_tests("core/a.rs", source);
        references.add_bug("flaw.patch", "Hazard: H01\nBug: A flaw.\n");
        references
    }

    fn with_row(row: &str) -> Vec<String> {
        check(&format!("{ROW}\n{row}"), &references(), 1)
    }

    #[test]
    fn a_tested_hazard_passes() {
        assert_eq!(with_row(""), [""; 0]);
    }

    #[test]
    fn a_hazard_without_a_test_is_reported() {
        let expected = format!("{TABLE}:2: H02: no test name starts with this number");
        assert_eq!(with_row("| H02 | a | B. |"), [expected], "a helper is not a test");
    }

    #[test]
    fn malformed_duplicate_and_missing_rows_are_reported() {
        assert_eq!(with_row(ROW), [format!("{TABLE}:2: H01: duplicate row")]);
        for table in ["| H01 | a |", "| H01 | a | |"] {
            assert_eq!(check(table, &references(), 1).len(), 1, "{table}");
        }
        assert_eq!(check(ROW, &references(), 2), [format!("{TABLE}: H02 has no row")]);
        assert_eq!(check("no rows", &References::default(), 1).len(), 1);
    }

    #[test]
    fn tests_and_bugs_must_name_a_listed_hazard() {
        let mut references = references();
        references.add_tests("core/b.rs", "#[test]\nfn h77_typo() {}\n#[test]\nfn h1_short() {}\n");
        references.add_bug("typo.patch", "Hazard: H78\n");
        references.add_bug("bare.patch", "Bug: No header.\n");
        let problems = check(ROW, &references, 1);
        assert_eq!(problems[0], format!("core/b.rs: h77_typo: hazard `H77` is not listed in {TABLE}"));
        assert_eq!(problems.len(), 4, "{problems:?}");
    }
}
