//! Size limits of source folders and documentation pages, checked by `cargo xtask tidy`.

use std::collections::BTreeMap;

const MAX_FOLDER_FILES: usize = 25;
const MAX_PAGE_BYTES: usize = 16 * 1024;

/// A folder with a file of one of these kinds is a source folder. Others, such as corpora, hold data.
const SOURCE_EXTENSIONS: &[&str] = &["rs", "js", "mjs", "ts", "html", "css", "sh", "py"];

/// Reports the source folders that directly hold too many files. `names` are relative to the repository root.
pub(crate) fn check_folders(names: &[String]) -> Vec<String> {
    let mut folders: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for name in names {
        let (folder, file) = name.rsplit_once('/').unwrap_or((".", name));
        folders.entry(folder).or_default().push(file);
    }
    let is_source =
        |file: &&str| file.rsplit_once('.').is_some_and(|(_, end)| SOURCE_EXTENSIONS.contains(&end));
    folders
        .iter()
        .filter(|(_, files)| files.len() > MAX_FOLDER_FILES && files.iter().any(is_source))
        .map(|(folder, files)| format!("{folder}: {} files; the limit is {MAX_FOLDER_FILES}", files.len()))
        .collect()
}

/// Reports a Markdown page that is too long.
pub(crate) fn check_page(name: &str, text: &str) -> Option<String> {
    (name.ends_with(".md") && text.len() > MAX_PAGE_BYTES)
        .then(|| format!("{name}: {} bytes; the limit for a page is {MAX_PAGE_BYTES}", text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(folder: &str, count: usize, extension: &str) -> Vec<String> {
        (0..count).map(|number| format!("{folder}/{number}.{extension}")).collect()
    }

    #[test]
    fn a_source_folder_may_hold_25_files_not_counting_subfolders() {
        let mut names = [files("a", 25, "rs"), files("a/b", 25, "rs")].concat();
        assert_eq!(check_folders(&names), Vec::<String>::new());
        names.push("a/notes.txt".into());
        assert_eq!(check_folders(&names), ["a: 26 files; the limit is 25"]);
    }

    #[test]
    fn a_data_folder_has_no_limit() {
        assert_eq!(check_folders(&files("bugs", 100, "patch")), Vec::<String>::new());
    }

    #[test]
    fn only_markdown_pages_are_limited() {
        let full = "a".repeat(MAX_PAGE_BYTES);
        assert_eq!(check_page("a.md", &full), None);
        let long = full + "a";
        assert_eq!(check_page("a.md", &long).unwrap(), "a.md: 16385 bytes; the limit for a page is 16384");
        assert_eq!(check_page("a.txt", &long), None);
    }
}
