//! The check that ties the tables of invariants to the checkers, the tests and the planted bugs.
//!
//! - The last cell of an invariant's row names its checkers, and after `tests:` its tests. A row without a checker
//!   starts that cell with `tests only:`.
//! - A checker's module documentation cites its invariants, as in ``The `view` checker (I07, I10)``.
//! - A planted bug names the invariants that it violates (`Invariant:`) and the checkers that find it (`Expected:`).
//!
//! Each invariant with checkers needs a bug that expects no other checker. `cargo xtask bugs` then shows that
//! its own checkers have the rule.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::hazards::tests;
use crate::repository::{Outcome, files, root, verdict};

/// The pages with rows of the table.
const PAGES: [&str; 10] = [
    "docs/internals/invariants/replication.md",
    "docs/internals/invariants/clients.md",
    "docs/internals/invariants/shards.md",
    "docs/internals/invariants/liveness.md",
    "docs/internals/invariants/input.md",
    "docs/internals/invariants/storage.md",
    "docs/internals/attachments.md",
    "docs/internals/testing/global-runs.md",
    "docs/internals/testing/encrypted-runs.md",
    "docs/internals/testing/matrix-runs.md",
];
/// The page that lists the pages with rows.
const TABLE: &str = "docs/internals/invariants.md";
const TESTS: &str = "tests:";
const TESTS_ONLY: &str = "tests only:";
/// An assertion in `core` may stop any bug before a checker sees it. `cargo xtask bugs --unasserted` removes them.
const PANIC: &str = "panic";

type Names = BTreeSet<String>;

pub(crate) fn run(arguments: &[String]) -> Outcome<bool> {
    if !arguments.is_empty() {
        return Err("invariants takes no argument".into());
    }
    let root = root();
    let table =
        PAGES.iter().map(|page| fs::read_to_string(root.join(page))).collect::<Result<String, _>>()?;
    Ok(verdict("invariants", &check(&table, &Sources::of(&root)?)))
}

/// What the repository has, apart from the table.
#[derive(Debug, Default)]
struct Sources {
    /// The invariants that each checker cites.
    checkers: BTreeMap<String, Names>,
    tests: Names,
    bugs: Vec<Bug>,
}

#[derive(Debug)]
struct Bug {
    file: String,
    invariants: Names,
    expected: Names,
}

/// The last cell of a row.
#[derive(Clone, Debug)]
struct CheckedBy {
    checkers: Names,
    tests: Names,
    is_tests_only: bool,
}

impl Sources {
    fn of(root: &Path) -> Outcome<Self> {
        let mut sources = Self::default();
        for name in files(root)? {
            if name.ends_with(".rs") || name.ends_with(".patch") {
                sources.add(&name, &fs::read_to_string(root.join(&name))?);
            }
        }
        Ok(sources)
    }

    fn add(&mut self, file: &str, text: &str) {
        if file.starts_with("vopr/bugs/") {
            let header =
                |name| list(text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default());
            let (invariants, expected) = (header("Invariant:"), header("Expected:"));
            return self.bugs.push(Bug { file: file.to_owned(), invariants, expected });
        }
        self.tests.extend(tests(text).map(str::to_owned));
        if ["vopr/src/", "io-sim/crates/e2ee/", "io-sim/crates/matrix/"].iter().any(|it| file.starts_with(it))
        {
            for (checker, cited) in citations(text) {
                self.checkers.entry(checker).or_default().extend(cited);
            }
        }
    }
}

/// The items of a list with commas.
fn list(text: &str) -> Names {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// The words in backticks.
fn quoted(text: &str) -> Names {
    text.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// The invariant numbers in a text.
fn numbers(text: &str) -> Names {
    let is_number = |word: &&str| word.strip_prefix('I').is_some_and(|digits| digits.parse::<u8>().is_ok());
    text.split(|letter: char| !letter.is_alphanumeric()).filter(is_number).map(str::to_owned).collect()
}

/// The checkers that a file's module documentation introduces, each with the invariants that it cites.
fn citations(source: &str) -> Vec<(String, Names)> {
    let lines: Vec<&str> = source.lines().map_while(|line| line.strip_prefix("//!")).map(str::trim).collect();
    let text = lines.join(" ");
    let citation = |rest: &str| {
        let (name, rest) = rest.split_once('`')?;
        let (cited, _) = rest.strip_prefix(" checker (")?.split_once(')')?;
        Some((name.to_owned(), numbers(cited)))
    };
    text.split("The `").skip(1).filter_map(citation).collect()
}

/// The rows of the table, by invariant. A row may be for several.
fn rows(table: &str) -> Vec<(String, CheckedBy)> {
    let mut rows = Vec::new();
    for line in table.lines().filter(|line| line.starts_with("| I")) {
        let cells: Vec<&str> = line.trim_end().trim_matches('|').split('|').map(str::trim).collect();
        let last = cells[cells.len() - 1];
        let only = last.strip_prefix(TESTS_ONLY).map(|tests| ("", tests));
        let (checkers, tests) = only.or_else(|| last.split_once(TESTS)).unwrap_or((last, ""));
        let row =
            CheckedBy { checkers: quoted(checkers), tests: quoted(tests), is_tests_only: only.is_some() };
        rows.extend(numbers(cells[0]).into_iter().map(|number| (number, row.clone())));
    }
    rows
}

/// All problems.
fn check(table: &str, sources: &Sources) -> Vec<String> {
    let (mut problems, mut listed) = (Vec::new(), BTreeMap::new());
    for (number, row) in rows(table) {
        let mut found = check_row(&number, &row, sources);
        found.extend(listed.insert(number.clone(), row).map(|_| "duplicate row".to_owned()));
        problems.extend(found.into_iter().map(|problem| format!("{TABLE}: {number}: {problem}")));
    }
    for (checker, cited) in &sources.checkers {
        let found = check_checker(checker, cited, &listed, sources);
        problems.extend(found.into_iter().map(|problem| format!("the `{checker}` checker {problem}")));
    }
    for bug in &sources.bugs {
        let found = check_bug(bug, &listed, sources);
        problems.extend(found.into_iter().map(|problem| format!("{}: {problem}", bug.file)));
    }
    problems
}

fn check_row(number: &str, row: &CheckedBy, sources: &Sources) -> Vec<String> {
    let mut problems: Vec<String> =
        row.tests.difference(&sources.tests).map(|test| format!("there is no test `{test}`")).collect();
    for checker in &row.checkers {
        match sources.checkers.get(checker) {
            None => {
                problems.push(format!("no module in vopr/src introduces \"The `{checker}` checker (…)\""));
            }
            Some(cited) if !cited.contains(number) => {
                problems.push(format!("the `{checker}` checker does not cite it"));
            }
            Some(_) => {}
        }
    }
    let is_witness = |bug: &Bug| {
        let is_its_own = |checker: &String| row.checkers.contains(checker) || checker == PANIC;
        bug.invariants.contains(number) && bug.expected.iter().all(is_its_own)
    };
    if row.checkers.is_empty() && (!row.is_tests_only || row.tests.is_empty()) {
        problems.push(format!("expected a checker, or `{TESTS_ONLY}` and a test"));
    } else if !row.checkers.is_empty() && !sources.bugs.iter().any(is_witness) {
        problems.push("no planted bug violates it and expects only its checkers".into());
    }
    problems
}

fn check_checker(
    checker: &str,
    cited: &Names,
    rows: &BTreeMap<String, CheckedBy>,
    sources: &Sources,
) -> Vec<String> {
    let is_named = |number: &String| rows.get(number).is_some_and(|row| row.checkers.contains(checker));
    let unnamed = cited.iter().filter(|number| !is_named(number));
    let mut problems: Vec<String> =
        unnamed.map(|number| format!("cites {number}, but {TABLE} does not name it there")).collect();
    if cited.is_empty() {
        problems.push("cites no invariant".into());
    }
    if !sources.bugs.iter().any(|bug| bug.expected.contains(checker)) {
        problems.push("is not expected to find any planted bug".into());
    }
    problems
}

fn check_bug(bug: &Bug, rows: &BTreeMap<String, CheckedBy>, sources: &Sources) -> Vec<String> {
    let unknown = bug.expected.iter().filter(|checker| !sources.checkers.contains_key(*checker));
    let mut problems: Vec<String> =
        unknown.map(|checker| format!("there is no checker `{checker}`")).collect();
    if bug.invariants.is_empty() {
        problems.push("the `Invariant:` header is missing".into());
    }
    for number in &bug.invariants {
        match rows.get(number) {
            None => problems.push(format!("{number} is not listed in {TABLE}")),
            Some(row) if row.checkers.is_disjoint(&bug.expected) => {
                problems.push(format!("`Expected:` has no checker of {number}"));
            }
            Some(_) => {}
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table first, then the other files.
    const GOOD: [(&str, &str); 6] = [
        (
            TABLE,
            "| no. | invariant | enforced by | checked by |\n\
             | I01, I02 | One log. | `append` | `agreement`; tests: `logs_agree` |\n\
             | I03 | Few reads. | | tests only: `reads_are_few` |\n",
        ),
        ("vopr/src/agreement.rs", "//! The `agreement` checker (I01,\n//! I02; H07). See I03.\n"),
        ("vopr/src/run.rs", "//! Runs.\n"),
        (
            "core/tests/all.rs",
            "#[test]\nfn logs_agree() {}\n#[test]\nfn reads_are_few() {}\nfn helper() {}\n",
        ),
        ("vopr/bugs/a.patch", "Hazard: H07\nInvariant: I01\nExpected: agreement\n"),
        ("vopr/bugs/b.patch", "Invariant: I02\nExpected: agreement\n"),
    ];

    /// The problems after replacing a text in each of some files.
    fn problems(edits: &[(usize, &str, &str)]) -> Vec<String> {
        let mut texts = GOOD.map(|(_, text)| text.to_owned());
        for (file, old, new) in edits {
            assert!(texts[*file].contains(old), "{old}");
            texts[*file] = texts[*file].replace(old, new);
        }
        let mut sources = Sources::default();
        GOOD.iter().zip(&texts).skip(1).for_each(|((file, _), text)| sources.add(file, text));
        check(&texts[0], &sources)
    }

    #[track_caller]
    fn finds(edits: &[(usize, &str, &str)], wanted: &str) {
        let problems = problems(edits);
        assert!(problems.iter().any(|problem| problem.contains(wanted)), "{problems:?}");
    }

    #[test]
    fn a_complete_mapping_passes() {
        assert_eq!(problems(&[]), [""; 0]);
    }

    #[test]
    fn a_named_test_must_exist_and_be_a_test() {
        finds(&[(0, "logs_agree", "helper")], "I01: there is no test `helper`");
        finds(&[(3, "reads_are_few", "renamed")], "I03: there is no test `reads_are_few`");
    }

    #[test]
    fn a_row_without_a_checker_must_say_so_and_name_a_test() {
        finds(&[(0, "tests only:", "tests:")], "I03: expected a checker");
        finds(&[(0, "`reads_are_few`", "the forest tests")], "I03: expected a checker");
    }

    #[test]
    fn the_table_and_the_checkers_must_cite_each_other() {
        finds(&[(0, "`agreement`", "`order`")], "I01: no module in vopr/src introduces \"The `order`");
        finds(&[(1, "I02; ", "")], "I02: the `agreement` checker does not cite it");
        finds(&[(1, "H07", "I03")], "the `agreement` checker cites I03, but");
        finds(&[(2, "Runs.", "The `time` checker (H60).")], "the `time` checker cites no invariant");
        finds(&[(0, "| I03", "| I01")], "I01: duplicate row");
    }

    #[test]
    fn each_invariant_needs_a_bug_that_only_its_checkers_or_an_assertion_find() {
        let wanted = "I02: no planted bug violates it";
        finds(&[(5, "I02", "I01")], wanted);
        finds(&[(5, "agreement", "agreement, liveness")], wanted);
        let with_panic = problems(&[(5, "agreement", "agreement, panic")]);
        assert!(with_panic.iter().all(|problem| !problem.contains(wanted)), "{with_panic:?}");
    }

    #[test]
    fn each_checker_must_find_a_bug() {
        let edits =
            [(2, "Runs.", "The `chain` checker (I01, I02)."), (0, "`agreement`", "`agreement`, `chain`")];
        assert_eq!(problems(&edits), ["the `chain` checker is not expected to find any planted bug"]);
    }

    #[test]
    fn a_bug_must_name_listed_invariants_and_their_checkers() {
        finds(&[(4, "Invariant: I01\n", "")], "a.patch: the `Invariant:` header is missing");
        finds(&[(4, "I01", "I01, I99")], "a.patch: I99 is not listed");
        finds(&[(4, "I01", "I01, I03")], "a.patch: `Expected:` has no checker of I03");
        finds(&[(4, "agreement", "agreement, exactly_once")], "a.patch: there is no checker `exactly_once`");
    }
}
