//! The check that references to files of the repository lead somewhere.
//!
//! It covers the relative links of Markdown pages with their anchors, paths in their code spans, and pages that source code
//! cites. Links to other hosts are not followed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Component, Path};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::repository::{Outcome, files, root, verdict};

/// A code span that starts with one of these is a path.
const FOLDERS: [&str; 8] =
    ["core/", "docs/", "fuzz/", "io-real/", "io-sim/", "scenarios/", "vopr/", "xtask/"];
/// Folders that builds and runs create.
const UNTRACKED: [&str; 2] = ["fuzz/artifacts", "fuzz/target"];

pub(crate) fn run(arguments: &[String]) -> Outcome<bool> {
    if !arguments.is_empty() {
        return Err("links takes no argument".into());
    }
    let root = root();
    let text = |name: String| (fs::read_to_string(root.join(&name)).unwrap_or_default(), name);
    let texts = files(&root)?.into_iter().map(text).map(|(text, name)| (name, text)).collect();
    Ok(verdict("links", &broken(&texts)))
}

/// `texts` has every file of the repository, by path.
fn broken(texts: &BTreeMap<String, String>) -> Vec<String> {
    let exists = |path: &str| texts.keys().any(|name| Path::new(name).starts_with(path));
    let mut problems = Vec::new();
    for (name, text) in texts {
        let mut report = |offset: usize, what: String| {
            problems.push(format!("{name}:{}: {what}", 1 + text[..offset].matches('\n').count()));
        };
        if !name.ends_with(".md") {
            let missing = cited_pages(text).filter(|(_, page)| !exists(page) && !name.starts_with("xtask/"));
            missing.for_each(|(offset, page)| report(offset, format!("there is no {page}")));
            continue;
        }
        for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. })
                    if !dest_url.contains(':') =>
                {
                    let (file, anchor) = dest_url.split_once('#').unwrap_or((&dest_url, ""));
                    let target = if file.is_empty() { name.clone() } else { resolve(name, file) };
                    if !exists(&target) {
                        report(range.start, format!("there is no {target}"));
                    } else if !anchor.is_empty()
                        && !texts.get(&target).is_some_and(|page| anchors(page).contains(anchor))
                    {
                        report(range.start, format!("{target} has no heading #{anchor}"));
                    }
                }
                Event::Code(code) if is_path(&code) && !exists(&code) => {
                    report(range.start, format!("there is no {code}"));
                }
                _ => {}
            }
        }
    }
    problems
}

fn is_path_character(character: char) -> bool {
    character.is_ascii_lowercase() || character.is_ascii_digit() || "/._-".contains(character)
}

fn is_path(code: &str) -> bool {
    let is_tracked = !UNTRACKED.iter().any(|folder| code.starts_with(folder));
    FOLDERS.iter().any(|folder| code.starts_with(folder)) && code.chars().all(is_path_character) && is_tracked
}

/// The paths below `docs/` that end in `.md`, with their offsets.
fn cited_pages(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.match_indices("docs/").filter_map(|(offset, _)| {
        let rest = &text[offset..];
        let path = rest.split(|character: char| !is_path_character(character.to_ascii_lowercase())).next()?;
        Some((offset, path.trim_end_matches('.'))).filter(|(_, path)| path.ends_with(".md"))
    })
}

/// The path from the root that a link in `page` means.
fn resolve(page: &str, link: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for component in Path::new(link).components() {
        match component {
            Component::ParentDir if parts.pop().is_some() => {}
            Component::CurDir => {}
            other => parts.extend(other.as_os_str().to_str()),
        }
    }
    parts.join("/")
}

/// The anchors that GitHub gives the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let (mut anchors, mut heading) = (BTreeSet::new(), None);
    for event in Parser::new(page) {
        match (event, &mut heading) {
            (Event::Start(Tag::Heading { .. }), _) => heading = Some(String::new()),
            (Event::Text(text) | Event::Code(text), Some(heading)) => heading.push_str(&text.to_lowercase()),
            (Event::End(TagEnd::Heading(_)), _) => {
                let mut anchor = heading.take().unwrap_or_default().replace(' ', "-");
                anchor.retain(|character| character.is_alphanumeric() || "-_".contains(character));
                anchors.insert(anchor);
            }
            _ => {}
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(name: &str, text: &str) -> Vec<String> {
        let others = [("docs/a/page.md", "# Title\n## A `key`, rotated\n"), ("core/src/lib.rs", "")];
        broken(
            &others
                .into_iter()
                .chain([(name, text)])
                .map(|(name, text)| (name.into(), text.into()))
                .collect(),
        )
    }

    #[test]
    fn links_to_pages_headings_folders_and_other_hosts_pass() {
        let text = "# Top\n[a](../a/page.md#a-key-rotated) [b](#top) [c](../../core) [d](https://example.com) `core/src`";
        assert_eq!(problems("docs/b/from.md", text), [""; 0]);
    }

    #[test]
    fn a_missing_page_heading_image_or_path_is_reported_with_its_line() {
        let text = "[a](page.md)\n[b](a/page.md#gone)\n![c](c.png)\n`core/src/li`";
        let expected = [
            "docs/from.md:1: there is no docs/page.md",
            "docs/from.md:2: docs/a/page.md has no heading #gone",
            "docs/from.md:3: there is no docs/c.png",
            "docs/from.md:4: there is no core/src/li",
        ];
        assert_eq!(problems("docs/from.md", text), expected);
    }

    #[test]
    fn a_page_that_source_code_cites_must_exist() {
        let text = "// See docs/a/page.md.\n// And (`docs/OLD.md`).";
        assert_eq!(problems("core/src/a.rs", text), ["core/src/a.rs:2: there is no docs/OLD.md"]);
    }
}
