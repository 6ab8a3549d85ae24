//! The text of messages, and queries for it. The index and the check of each hit share these rules.

mod query;
mod terms;

use serde_json::Value;

pub(crate) use self::query::{Clause, Query};
pub(crate) use self::terms::Terms;

/// What is searched in a body: the body itself if it is a string, or else its `text` and its attachments' names.
pub(crate) fn of_body(body: &str) -> String {
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let names = body["attachments"].as_array().into_iter().flatten().map(|it| &it["name"]);
    let lines = [&body, &body["text"]].into_iter().chain(names).filter_map(Value::as_str);
    Vec::from_iter(lines.filter(|it| !it.is_empty())).join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_gives_its_text_and_then_the_names_of_its_files() {
        for (body, text) in [
            (r#""plain""#, "plain"),
            (r#"{"text":"a","title":"b"}"#, "a"),
            (r#"{"attachments":[{"name":"x.png"},{"name":7},3,{"name":"y"}],"text":"a"}"#, "a\nx.png\ny"),
            (r#"{"text":"","attachments":[{"name":"x.png"}]}"#, "x.png"),
            (r#"{"text":["a"],"attachments":"b"}"#, ""),
            (r#"["a"]"#, ""),
        ] {
            assert_eq!(of_body(body), text);
        }
    }
}
