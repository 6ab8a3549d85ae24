//! A tenant's choice of what is indexed, and in which languages.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tigerchat_service::{Code, Result};

use super::Language;

const FIELDS: [&str; 2] = ["text", "attachments.*.name"];
const FIELDS_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Rules {
    /// Paths in a body, with dots between their steps. The step `*` is each element of a list.
    fields: Vec<String>,
    pub(super) languages: BTreeSet<Language>,
}

/// What is searched in a body.
#[derive(Debug)]
pub(crate) struct Content {
    pub(crate) text: String,
    pub(crate) has_attachments: bool,
}

impl Default for Rules {
    fn default() -> Self {
        Self { fields: FIELDS.map(String::from).into(), languages: Language::ALL.into() }
    }
}

impl Rules {
    pub(crate) fn new(fields: Option<Vec<String>>, languages: Option<BTreeSet<Language>>) -> Result<Self> {
        let default = Self::default();
        let fields = fields.unwrap_or(default.fields);
        if !(1..=FIELDS_MAX).contains(&fields.len()) {
            let cause = format!("fields: expected 1 to {FIELDS_MAX} paths, found {}", fields.len());
            return Err(Code::ConfigValueInvalid.error(cause));
        }

        let is_step = |it: &str| it == "*" || !(it.is_empty() || it.contains(['*', '[', ']']));
        if let Some(path) = fields.iter().find(|it| !it.split('.').all(is_step)) {
            let cause = format!("fields: expected a path such as `text` or `cards.*.title`, found `{path}`");
            return Err(Code::ConfigValueInvalid.error(cause));
        }

        Ok(Self { fields, languages: languages.unwrap_or(default.languages) })
    }

    /// The text is the body itself if that is a string, or else has a line for each string in the chosen fields.
    pub(crate) fn content(&self, body: &str) -> Content {
        let body: Value = serde_json::from_str(body).unwrap_or_default();
        let values = self.fields.iter().flat_map(|path| values_at(&body, path));
        let lines = values.chain([&body]).filter_map(Value::as_str).filter(|it| !it.is_empty());

        // Applications also keep cards in `attachments`. A file has an id.
        let has_attachments = values_at(&body, "attachments.*.id").into_iter().any(Value::is_string);
        Content { text: Vec::from_iter(lines).join("\n"), has_attachments }
    }
}

fn values_at<'a>(body: &'a Value, path: &str) -> Vec<&'a Value> {
    path.split('.').fold(vec![body], |values, step| match step {
        "*" => values.into_iter().filter_map(Value::as_array).flatten().collect(),
        name => values.into_iter().filter_map(|it| it.get(name)).collect(),
    })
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
            assert_eq!(Rules::default().content(body).text, text);
        }
    }

    #[test]
    fn a_path_in_another_notation_is_refused() {
        for path in ["", "a..b", "cards[].title", "card*"] {
            assert!(Rules::new(Some(vec![path.into()]), None).is_err(), "{path}");
        }
    }
}
