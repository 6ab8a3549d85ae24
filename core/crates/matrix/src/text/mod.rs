//! The conversion of bodies and names between the two sides.
//!
//! Invariant: only plain text crosses. Content for Matrix has no markup, and never embeds a body as JSON,
//! which may have numbers that Matrix refuses.

mod markup;
mod polls;

use alloc::format;
use alloc::string::String;

use serde_json::{Value, json};

pub(crate) use self::polls::POLL_EVENTS;

/// The variation selectors of emoji.
pub(crate) const SELECTORS: [char; 2] = ['\u{fe0e}', '\u{fe0f}'];
const TEXT_MAX: usize = 16 << 10;
const NAME_MAX: usize = 128;
const FILE_NAME_MAX: usize = 255;
const TITLE_MAX: usize = 256;
const CUT: &str = "… [truncated]";
/// What `{"text":""}` and a long author's name take of a body's limit.
const BODY_OVERHEAD: usize = 11 + 175;

/// Cuts a text visibly, so that it takes at most `limit` bytes in a JSON string.
fn fit(text: &str, limit: usize) -> String {
    let size = |it: char| match it {
        '"' | '\\' | '\n' | '\r' | '\t' | '\u{8}' | '\u{c}' => 2,
        ..' ' => 6,
        _ => it.len_utf8(),
    };
    if text.chars().map(size).sum::<usize>() <= limit {
        return text.into();
    }
    prefix(text.chars(), limit.saturating_sub(CUT.len()), size) + CUT
}

fn prefix(text: impl Iterator<Item = char>, limit: usize, size: impl Fn(char) -> usize) -> String {
    let mut used = 0;
    text.take_while(|it| {
        used += size(*it);
        used <= limit
    })
    .collect()
}

pub(crate) fn notice(text: &str) -> Value {
    json!({"msgtype": "m.notice", "body": text, "m.mentions": {}})
}

/// The content for a body. With `author`, it is for the bot to send in their name.
pub(crate) fn to_matrix(body: &str, author: Option<&str>) -> Value {
    let parsed: Value = serde_json::from_str(body).unwrap_or_default();
    let has_files = parsed["attachments"][0]["sha256"].is_string();
    let text = parsed.as_str().or_else(|| parsed["text"].as_str()).or(has_files.then_some(""));
    let shown = fit(text.unwrap_or("[a message without text]"), TEXT_MAX);
    let mut content = notice(&author.map_or_else(|| shown.clone(), |author| format!("<{author}> {shown}")));
    match text {
        None => content["tigerchat.json"] = fit(body, TEXT_MAX).into(),
        Some(_) if author.is_none() => content["msgtype"] = "m.text".into(),
        Some(_) => {}
    }
    content
}

/// The content of an edit that gives the event `original` this content.
pub(crate) fn replacement(original: &str, content: Value) -> Value {
    json!({
        "msgtype": content["msgtype"],
        "body": format!("* {}", content["body"].as_str().unwrap_or_default()),
        "m.mentions": {},
        "m.new_content": content,
        "m.relates_to": {"rel_type": "m.replace", "event_id": original},
    })
}

pub(crate) fn is_file(content: &Value) -> bool {
    matches!(content["msgtype"].as_str(), Some("m.file" | "m.image" | "m.audio" | "m.video") | None)
}

pub(crate) fn file_name(name: &Value) -> String {
    prefix(
        name.as_str().unwrap_or("file").chars().filter(|it| !it.is_control()),
        FILE_NAME_MAX,
        char::len_utf8,
    )
}

/// The body for a message's content whose file has been copied.
pub(crate) fn with_files(content: &Value, files: Value, body_max: usize) -> Value {
    let caption =
        content["body"].as_str().filter(|it| content["filename"].as_str().is_some_and(|name| name != *it));
    let space =
        body_max.min(TEXT_MAX).saturating_sub(BODY_OVERHEAD + format!(r#","attachments":{files}"#).len());
    json!({"text": fit(&caption.and_then(|_| own_text(content)).unwrap_or_default(), space), "attachments": files})
}

/// The body for a message's content, or `None` if that has no text.
pub(crate) fn from_matrix(content: &Value, body_max: usize) -> Option<Value> {
    let text = polls::text(content).or_else(|| message_text(content))?;
    Some(json!({"text": fit(&text, body_max.min(TEXT_MAX).saturating_sub(BODY_OVERHEAD))}))
}

fn message_text(content: &Value) -> Option<String> {
    let text = own_text(content)?;
    Some(match content["msgtype"].as_str() {
        Some("m.emote") => format!("/me {text}"),
        Some("m.location") => match content["geo_uri"].as_str() {
            Some(place) if !text.contains(place) => format!("{text}\n{place}"),
            _ => text,
        },
        _ if is_file(content) => match content["filename"].as_str() {
            Some(name) if name != text => format!("[file: {name}] {text}"),
            _ => format!("[file: {text}]"),
        },
        _ => text,
    })
}

/// The content that an edit gives its message. Matrix leaves out that the message is a reply.
pub(crate) fn new_content(edit: &Value, is_reply: bool) -> Value {
    let mut content = edit["m.new_content"].clone();
    if is_reply && content.is_object() {
        content["m.relates_to"] = json!({"m.in_reply_to": {}});
    }
    content
}

/// What the sender has written. Older clients begin a reply with a copy of its parent, which no erasure would reach.
fn own_text(content: &Value) -> Option<String> {
    let mut text = content["body"].as_str()?;
    let html = content["formatted_body"].as_str().unwrap_or_default();

    // Newer clients send no copy, so a quotation that names no author is the sender's own.
    let names_author = text.starts_with("> <") || text.starts_with("> * <");
    let is_reply = content["m.relates_to"]["m.in_reply_to"].is_object();
    if (is_reply && names_author) || html.starts_with("<mx-reply>") {
        while text.starts_with('>') {
            text = text.split_once('\n').map_or("", |it| it.1);
        }
        text = text.trim_start_matches(['\r', '\n']);
    }
    Some(markup::complete(text, html))
}

/// A display name, without what a profile cannot have.
pub(crate) fn profile_name(name: &str) -> String {
    let is_forbidden =
        |it: &char| it.is_control() || matches!(it, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    prefix(name.chars().filter(|it| !is_forbidden(it)), NAME_MAX, char::len_utf8)
}

pub(crate) fn title(name: &str) -> String {
    prefix(name.chars(), TITLE_MAX, char::len_utf8)
}

/// Emoji that differ only by variation selectors are the same.
pub(crate) fn plain_emoji(emoji: &str) -> String {
    emoji.replace(SELECTORS, "")
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    #[test]
    fn markup_and_a_call_to_the_room_stay_text() {
        let body = r#"{"text":"<b>@room</b>","formatted_body":"<b>x</b>","m.mentions":{"room":true}}"#;
        let content = to_matrix(body, None);
        assert_eq!(content, json!({"msgtype": "m.text", "body": "<b>@room</b>", "m.mentions": {}}));
        let edit = replacement("$a", content);
        assert_eq!([&edit["m.mentions"], &edit["m.new_content"]["m.mentions"]], [&json!({}); 2]);
    }

    #[test]
    fn other_json_is_carried_as_a_string() {
        let body = r#"{"x":1.5,"big":1152921504606846976}"#;
        let content = to_matrix(body, None);
        assert_eq!((&content["msgtype"], &content["tigerchat.json"]), (&json!("m.notice"), &json!(body)));
    }

    #[test]
    fn a_long_text_is_cut_visibly_by_its_encoded_size() {
        for letter in ["a", "\u{1}", "\"", "🐯"] {
            let body =
                from_matrix(&json!({"msgtype": "m.text", "body": letter.repeat(60_000)}), 1_000).unwrap();
            assert!((800..=825).contains(&body.to_string().len()), "{letter:?}");
            assert!(body["text"].as_str().unwrap().ends_with(CUT));
        }
    }

    #[test]
    fn each_type_of_message_becomes_plain_text() {
        let reply = json!({"m.in_reply_to": {"event_id": "$a"}});
        for (content, text) in [
            (json!({"msgtype": "m.text", "body": "a", "formatted_body": "<i>a</i>"}), "a"),
            (json!({"msgtype": "m.emote", "body": "waves"}), "/me waves"),
            (json!({"msgtype": "m.image", "body": "cat.png"}), "[file: cat.png]"),
            (json!({"msgtype": "m.file", "body": "look", "filename": "a.pdf"}), "[file: a.pdf] look"),
            (json!({"msgtype": "m.text", "body": "> <@a:b> x\n> y\n\nz", "m.relates_to": reply}), "z"),
            (
                json!({"msgtype": "m.text", "body": "> own quote\n\nz", "m.relates_to": reply}),
                "> own quote\n\nz",
            ),
        ] {
            assert_eq!(from_matrix(&content, 16_384), Some(json!({"text": text})));
        }
        assert_eq!(from_matrix(&json!({"msgtype": "m.text", "body": 7}), 16_384), None);
    }

    #[test]
    fn polls_and_places_become_text() {
        let stable = |text| json!({"m.text": [{"mimetype": "text/html", "body": "<b>"}, {"body": text}]});
        let poll = json!({"question": stable("Tea?"), "answers": [stable("yes"), 7, stable("no")]});
        for (content, text) in [
            (json!({"m.poll": poll}), "[poll] Tea?\n1. yes\n2. no"),
            (json!({"org.matrix.msc1767.text": "Ended", "body": "Ended"}), "Ended"),
            (json!({"msgtype": "m.location", "body": "Big Ben", "geo_uri": "geo:51,0"}), "Big Ben\ngeo:51,0"),
        ] {
            assert_eq!(from_matrix(&content, 16_384), Some(json!({"text": text})));
        }
    }

    #[test]
    fn an_edit_of_a_reply_loses_each_form_of_quotation() {
        for body in ["> <@a:b> x\nz", "> <ada> x\n>\n> y\n\nz", "> * <@a:b> x\r\n\r\nz"] {
            let edit = json!({"m.new_content": {"msgtype": "m.text", "body": body}});
            assert_eq!(own_text(&new_content(&edit, true)).unwrap(), "z");
            assert_eq!(own_text(&new_content(&edit, false)).unwrap(), body);
        }
    }

    #[test]
    fn a_display_name_loses_what_a_profile_refuses() {
        assert_eq!(profile_name("a\n\u{202e}b"), "ab");
        assert_eq!(profile_name(&"é".repeat(100)).len(), NAME_MAX);
    }
}
