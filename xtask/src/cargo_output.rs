//! Parsers for cargo's `--message-format json` output: executables and compile errors.

use std::path::PathBuf;

use serde_json::Value;

fn messages(output: &[u8]) -> impl Iterator<Item = Value> {
    output.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok())
}

/// The names and paths of the executables, sorted because cargo's order varies.
pub(crate) fn programs(output: &[u8]) -> Vec<(String, PathBuf)> {
    let program = |message: Value| {
        let (path, name) = (message["executable"].as_str()?, message["target"]["name"].as_str()?);
        Some((name.to_owned(), PathBuf::from(path)))
    };
    let mut programs: Vec<_> = messages(output).filter_map(program).collect();
    programs.sort_unstable();
    programs
}

/// The distinct items at which errors were reported. `at` maps a file and byte offset to an item.
pub(crate) fn error_sites<T: PartialEq>(output: &[u8], at: impl Fn(&str, usize) -> Option<T>) -> Vec<T> {
    let mut found = Vec::new();
    for message in messages(output) {
        let message = &message["message"];
        if message["level"] != "error" {
            continue;
        }
        let spans = message["spans"].as_array().map_or(&[][..], Vec::as_slice);
        let (primary, others): (Vec<&Value>, Vec<&Value>) =
            spans.iter().partition(|span| span["is_primary"] == true);
        let place = primary.into_iter().chain(others).find_map(|span| {
            at(span["file_name"].as_str()?, usize::try_from(span["byte_start"].as_u64()?).ok()?)
        });
        found.extend(place.filter(|place| !found.contains(place)));
    }
    found
}

/// The rendered error messages.
pub(crate) fn errors(output: &[u8]) -> String {
    let is_error = |message: &Value| message["message"]["level"] == "error";
    let text = |message: Value| message["message"]["rendered"].as_str().map(str::to_owned);
    messages(output).filter(is_error).filter_map(text).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executables_and_errors_are_parsed_from_cargo_output() {
        let output = br#"{"reason":"compiler-artifact","target":{"name":"vopr"},"executable":"/b/vopr"}
not json
{"reason":"compiler-artifact","target":{"name":"core"},"executable":null}
{"reason":"compiler-message","message":{"level":"warning","rendered":"unused","spans":[{"file_name":"a.rs","byte_start":1,"is_primary":true}]}}
{"reason":"compiler-message","message":{"level":"error","rendered":"mismatch","spans":[{"file_name":"a.rs","byte_start":9,"is_primary":false},{"file_name":"a.rs","byte_start":5,"is_primary":true}]}}
"#;
        assert_eq!(programs(output), [("vopr".to_owned(), PathBuf::from("/b/vopr"))]);
        assert_eq!(error_sites(output, |file, byte| Some((file.to_owned(), byte))), [("a.rs".to_owned(), 5)]);
        assert_eq!(
            error_sites(output, |_, byte| (byte == 9).then_some(byte)),
            [9],
            "falls back to a secondary span"
        );
        assert_eq!(errors(output), "mismatch");
    }
}
