//! The check of the inventory of destruction, which is part of `cargo xtask tidy`.
//!
//! The page must name each Rust file of the product that removes, replaces or truncates files, and the files and tests that it
//! names must exist. What the page says about rows, blocks and objects is left to review.

const PAGE: &str = "docs/internals/destruction.md";
const PRODUCT: [&str; 4] = ["io-real/crates/", "io-real/src/", "services/", "sdk/"];
const CALLS: [&str; 9] = [
    "remove_file(",
    "remove_dir_all(",
    "fs::rename(",
    "fs::write(",
    " File::create(",
    ".truncate(true)",
    ".set_len(",
    ".persist(path)",
    "replace_file(",
];
/// The files that only tests and builds run.
const EXEMPT: [&str; 4] = ["/tests", "/examples/", "/build.rs", "/reference.rs"];

/// `files` has the name and text of each file in the repository.
pub(crate) fn check(files: &[(String, String)]) -> Vec<String> {
    let page = files.iter().find(|(name, _)| name == PAGE).map_or("", |(_, text)| text);
    let spans: Vec<&str> = page.split('`').skip(1).step_by(2).collect();
    let mut problems = Vec::new();

    for (name, _) in files.iter().filter(|(name, text)| destroys_files(name, text)) {
        if !spans.iter().any(|span| is_file(span, name)) {
            problems.push(format!("{name}: it removes or overwrites files, so {PAGE} must list it"));
        }
    }

    for span in spans {
        let exists = if [".rs", ".ts", ".js", ".go"].iter().any(|suffix| span.ends_with(suffix)) {
            files.iter().any(|(name, _)| is_file(span, name))
        } else if is_test_name(span) {
            let definition = format!(" {span}(");
            files.iter().any(|(_, text)| text.contains(&definition))
        } else {
            true
        };
        if !exists {
            problems.push(format!("{PAGE}: `{span}` does not exist"));
        }
    }
    problems
}

fn destroys_files(name: &str, text: &str) -> bool {
    let is_product = PRODUCT.iter().any(|folder| name.starts_with(folder))
        && name.ends_with(".rs")
        && !EXEMPT.iter().any(|part| name.contains(part));
    let code = text.split("\nmod tests {").next().unwrap_or(text);
    is_product && CALLS.iter().any(|call| code.contains(call))
}

/// The page gives the last components of a path.
fn is_file(span: &str, name: &str) -> bool {
    name.strip_suffix(span).is_some_and(|rest| rest.is_empty() || rest.ends_with('/'))
}

/// A test is named by a sentence.
fn is_test_name(span: &str) -> bool {
    let is_identifier = span.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    is_identifier && (span.starts_with("test_") || span.matches('_').count() > 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(page: &str, code: &str) -> Vec<String> {
        check(&[(PAGE.into(), page.into()), ("services/a/store.rs".into(), code.into())])
    }

    #[test]
    fn a_file_that_removes_files_outside_its_tests_must_be_listed() {
        assert_eq!(problems("", "remove_file(path)").len(), 1);
        assert!(problems("`a/store.rs`", "remove_file(path)").is_empty());
        assert!(problems("", "\nmod tests { remove_file(path) }").is_empty());
    }

    #[test]
    fn listed_files_and_tests_must_exist() {
        assert_eq!(problems("`ore.rs`, `test_one`, `test_two`", "fn test_one()").len(), 2);
    }
}
