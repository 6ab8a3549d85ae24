//! The start and the end of a Matrix poll as text, in their stable and unstable forms.

use alloc::format;
use alloc::string::String;

use serde_json::Value;

const UNSTABLE_START: &str = "org.matrix.msc3381.poll.start";
pub(crate) const POLL_EVENTS: [&str; 4] =
    ["m.poll.start", "m.poll.end", UNSTABLE_START, "org.matrix.msc3381.poll.end"];

/// The question and the answers, or else the content's fallback. `None` for any other content.
pub(super) fn text(content: &Value) -> Option<String> {
    if content.get("msgtype").is_some() || content.get("url").is_some() {
        return None;
    }

    let poll = content.get("m.poll").unwrap_or(&content[UNSTABLE_START]);
    let Some(question) = plain(&poll["question"]) else { return plain(content).map(String::from) };
    let answers = poll["answers"].as_array().into_iter().flatten().filter_map(plain);
    let lines: String = (1..).zip(answers).map(|(number, answer)| format!("\n{number}. {answer}")).collect();
    Some(format!("[poll] {question}{lines}"))
}

fn plain(block: &Value) -> Option<&str> {
    let text = block.get("m.text").unwrap_or(&block["org.matrix.msc1767.text"]);
    let is_plain = |form: &&Value| form.get("mimetype").is_none_or(|it| it == "text/plain");
    text.as_str().or_else(|| text.as_array()?.iter().find(is_plain)?["body"].as_str())
}
