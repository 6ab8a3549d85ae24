//! Length limits of source files and functions, checked by `cargo xtask tidy`.
//!
//! Only lines with code count, so a comment or a blank line never brings a file closer to its limit. The check relies
//! on the formatter's indentation in place of a parser, and so also sees the functions inside macros.

const MAX_FILE_LINES: usize = 800;
const MAX_FUNCTION_LINES: usize = 70;

/// A line that is neither blank nor only a comment.
struct CodeLine<'a> {
    /// Its position in the file, from 1.
    number: usize,
    indent: usize,
    code: &'a str,
}

/// Reports the file if it is too long, and each of its Rust functions that is.
pub(crate) fn check(name: &str, text: &str) -> Vec<String> {
    let line_comment = match name.rsplit_once('.') {
        Some((_, "rs" | "js" | "mjs" | "html")) => "//",
        Some((_, "sh")) => "#",
        _ => return Vec::new(),
    };
    let lines = code_lines(text, line_comment);

    let mut problems = Vec::new();
    if lines.len() > MAX_FILE_LINES && !text.starts_with("// This file is @generated") {
        problems.push(format!("{name}: {} lines of code; the limit is {MAX_FILE_LINES}", lines.len()));
    }
    if name.ends_with(".rs") {
        problems.extend((0..lines.len()).filter_map(|start| check_function(name, &lines[start..])));
    }
    problems
}

fn code_lines<'a>(text: &'a str, line_comment: &str) -> Vec<CodeLine<'a>> {
    let mut lines = Vec::new();
    // The delimiter that ends the open block comment.
    let mut comment_end = None;

    for (index, line) in text.lines().enumerate() {
        let mut code = line.trim_start();
        let indent = line.len() - code.len();

        if let Some(end) = comment_end.or_else(|| block_comment_end(code)) {
            let rest = code.split_once(end).map(|(_, rest)| rest.trim_start());
            comment_end = rest.is_none().then_some(end);
            code = rest.unwrap_or_default();
        }
        if !code.is_empty() && !code.starts_with(line_comment) {
            lines.push(CodeLine { number: index + 1, indent, code });
        }
    }
    lines
}

/// The closing delimiter, if `code` begins with a block comment.
fn block_comment_end(code: &str) -> Option<&'static str> {
    if code.starts_with("/*") { Some("*/") } else { code.starts_with("<!--").then_some("-->") }
}

/// If the first line begins a function, counts to the brace in the same column that ends it.
fn check_function(file: &str, lines: &[CodeLine<'_>]) -> Option<String> {
    let first = lines.first()?;
    let function = function_name(first.code)?;
    let is_last = |line: &CodeLine<'_>| line.indent == first.indent && line.code.ends_with([';', '}']);
    let length = lines.iter().position(is_last)? + 1;

    let number = first.number;
    (length > MAX_FUNCTION_LINES).then(|| {
        format!("{file}:{number}: {function} has {length} lines of code; the limit is {MAX_FUNCTION_LINES}")
    })
}

/// The name of the function that this line begins.
fn function_name(code: &str) -> Option<&str> {
    let mut rest = if code.starts_with("pub(") { code.split_once(") ")?.1 } else { code };
    loop {
        let (word, tail) = rest.split_once(' ')?;
        match word {
            "fn" => return tail.find(['(', '<']).map(|end| &tail[..end]),
            "pub" | "const" | "async" | "unsafe" | "extern" | "\"C\"" => rest = tail,
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: [&str; 0] = [];

    fn function(visibility: &str, lines: usize) -> String {
        let body = "        // A reason.\n        b();\n\n".repeat(lines - 2);
        format!("impl A {{\n    {visibility}fn long(&self) {{\n{body}    }}\n}}\n")
    }

    #[test]
    fn a_function_of_any_visibility_may_have_seventy_lines_of_code() {
        for visibility in ["", "pub ", "pub(crate) const ", "pub(in crate::vsr) "] {
            assert_eq!(check("a.rs", &function(visibility, 70)), NONE);
            assert_eq!(
                check("a.rs", &function(visibility, 71)),
                ["a.rs:2: long has 71 lines of code; the limit is 70"]
            );
        }
    }

    #[test]
    fn short_functions_in_a_long_row_are_not_counted_together() {
        let row = "fn a() {\n    b();\n}\nfn c() {}\ntrait D {\n    fn e(&self);\n}\n".repeat(40);
        assert_eq!(check("a.rs", &row), NONE);
    }

    #[test]
    fn a_file_may_have_eight_hundred_lines_of_code() {
        for (name, one_line) in [
            ("a.rs", "/// Text.\n*a = 1;\n\n"),
            ("a.js", "/**\n * Text.\n */\n/* Text. */ a();\n"),
            ("a.html", "<!--\nText.\n-->\n<br>\n"),
            ("a.sh", "# Text.\na\n"),
        ] {
            assert_eq!(check(name, &one_line.repeat(800)), NONE);
            assert_eq!(check(name, &one_line.repeat(801)).len(), 1, "{name}");
        }
        assert_eq!(check("Cargo.lock", &"a\n".repeat(8000)), NONE);
    }
}
