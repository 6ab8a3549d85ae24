//! Checks for long files and functions, unfinished work, lints silenced without a reason, machine-specific paths,
//! the order of modules and the inventory of destruction.

use std::fs;

use crate::repository::{Outcome, files, root, verdict};
use crate::{destruction, layers, lengths, sizes};

const MAX_FILE_BYTES: u64 = 1_000_000;

/// Markers of unfinished work. They are split so that this file does not find itself.
const UNFINISHED: &[&str] =
    &[concat!("TO", "DO"), concat!("FIX", "ME"), concat!("todo", "!("), concat!("dbg", "!(")];

/// Top-level folders that make a path specific to one machine.
const MACHINE_FOLDERS: &[&str] = &["root", "home", "work", "Users", "mnt"];

/// Words that identify a package host, which is a setting of the machine.
const PACKAGE_HOSTS: &[&str] = &["registry", "mirror", "proxy", "artifact", "nexus"];

pub(crate) fn run(arguments: &[String]) -> Outcome<bool> {
    if !arguments.is_empty() {
        return Err("tidy takes no argument".into());
    }
    let root = root();
    let names = files(&root)?;
    let mut problems = sizes::check_folders(&names);
    let mut texts = Vec::new();
    for name in names {
        let path = root.join(&name);
        let size = fs::metadata(&path)?.len();
        if size > MAX_FILE_BYTES {
            problems.push(format!("{name}: {size} bytes; the limit is {MAX_FILE_BYTES}"));
            continue;
        }
        // Binary files are checked only for their size.
        if let Ok(text) = String::from_utf8(fs::read(&path)?) {
            problems.extend(problems_of(&name, &text));
            problems.extend(sizes::check_page(&name, &text));
            texts.push((name, text));
        }
    }
    problems.extend(layers::check(&texts));
    problems.extend(destruction::check(&texts));
    Ok(verdict("tidy", &problems))
}

fn problems_of(name: &str, text: &str) -> Vec<String> {
    let mut problems = lengths::check(name, text);
    if name.ends_with(".rs") {
        silenced_lints(name, text, &mut problems);
    }
    for (number, line) in text.lines().enumerate() {
        for what in traces(line) {
            problems.push(format!("{name}:{}: {what}", number + 1));
        }
    }
    problems
}

fn silenced_lints(name: &str, text: &str, problems: &mut Vec<String>) {
    for opening in ["[allow(", "[expect("] {
        for (at, _) in text.match_indices(opening) {
            let is_attribute = text[..at].ends_with('#') || text[..at].ends_with("#!");
            let attribute = &text[at..];
            let attribute = &attribute[..attribute.find(")]").unwrap_or(attribute.len())];
            if is_attribute && !attribute.contains("reason") {
                let line = text[..at].lines().count();
                problems.push(format!("{name}:{line}: a lint is silenced without a reason"));
            }
        }
    }
}

/// The unfinished work, machine paths and package hosts in this line.
fn traces(line: &str) -> Vec<String> {
    let mut found = Vec::new();
    for word in UNFINISHED {
        if line.match_indices(word).any(|(at, _)| is_separate_word(line, at, word)) {
            found.push(format!("left undone: {word}"));
        }
    }
    for folder in MACHINE_FOLDERS {
        let path = format!("/{folder}/");
        if line.match_indices(&path).any(|(at, _)| !line[..at].ends_with(is_part_of_a_path)) {
            found.push(format!("a path of one machine: {path}"));
        }
    }
    for (at, _) in line.match_indices("://") {
        let host = &line[at + 3..];
        let host = &host[..host.find(['/', '"', '\'', ' ', ')', '>', '`']).unwrap_or(host.len())];
        if PACKAGE_HOSTS.iter().any(|word| host.contains(word)) {
            found.push(format!("a host for packages: {host}"));
        }
    }
    found
}

fn is_separate_word(line: &str, at: usize, word: &str) -> bool {
    let is_letter = |character: char| character.is_alphanumeric() || character == '_';
    let after = &line[at + word.len()..];
    !line[..at].ends_with(is_letter) && (word.ends_with('(') || !after.starts_with(is_letter))
}

fn is_part_of_a_path(character: char) -> bool {
    character.is_alphanumeric() || "._-}".contains(character)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lint_needs_a_reason() {
        let bare = format!("#[{}(dead_code)]\nfn a() {{}}\n", "allow");
        assert_eq!(problems_of("a.rs", &bare), ["a.rs:1: a lint is silenced without a reason"]);
        let reasoned = format!("#[{}(\n    dead_code,\n    reason = \"b\"\n)]\nfn a() {{}}\n", "expect");
        assert_eq!(problems_of("a.rs", &reasoned), Vec::<String>::new());
    }

    #[test]
    fn work_left_undone_is_found_as_a_word() {
        let word = UNFINISHED[0];
        assert_eq!(
            problems_of("a.md", &format!("text\n{word}: more\n")),
            [format!("a.md:2: left undone: {word}")]
        );
        assert_eq!(problems_of("a.md", &format!("{word}S are other things\n")), Vec::<String>::new());
    }

    #[test]
    fn paths_of_a_machine_are_found_and_paths_of_the_repository_are_not() {
        let path = format!("see /{}/somebody/x", MACHINE_FOLDERS[1]);
        assert_eq!(problems_of("a.md", &path).len(), 1);
        assert_eq!(problems_of("a.md", &format!("docs/{}/x", MACHINE_FOLDERS[1])), Vec::<String>::new());
    }

    #[test]
    fn hosts_for_packages_are_found() {
        let lock = format!("\"resolved\": \"https://{}.example.org/a.tgz\"", PACKAGE_HOSTS[0]);
        assert_eq!(problems_of("package-lock.json", &lock).len(), 1);
        assert_eq!(problems_of("a.md", "https://example.org/registry/"), Vec::<String>::new());
    }
}
