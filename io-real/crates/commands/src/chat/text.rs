//! Entries as text for people.
//!
//! Invariant: nothing from the server reaches the terminal as a control character, or as the start of a line.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::Value;
use tigerchat_client::{Entry, EntryKind};

/// What begins the further lines of a message, so that they cannot pass for another user's.
const CONTINUATION: &str = "\n      | ";

/// Whether a character controls the terminal, breaks the line or reorders the text around it.
pub(super) fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

pub(super) fn one_line(text: &str) -> String {
    let shown = |character| match character {
        '\t' => ' ',
        _ if is_unsafe(character) => char::REPLACEMENT_CHARACTER,
        _ => character,
    };
    text.chars().map(shown).collect()
}

/// An entry, as in `14:38 #7 ada: Hello`. With `has_color`, each author has a color.
pub(super) fn entry(entry: &Entry, has_color: bool) -> String {
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_nanos(entry.time)).to_string();
    let (place, author) = (format!("{} #{}", &time[11..16], entry.seq), one_line(&entry.author));
    let what = action(entry).lines().map(one_line).collect::<Vec<_>>().join(CONTINUATION);
    if has_color {
        let color = 31 + author.bytes().map(usize::from).sum::<usize>() % 6;
        format!("\x1b[2m{place}\x1b[0m \x1b[1;{color}m{author}\x1b[0m{what}")
    } else {
        format!("{place} {author}{what}")
    }
}

/// What follows the author's name.
fn action(entry: &Entry) -> String {
    let Some(raw) = &entry.body else { return ": (erased)".into() };
    let text = entry.text().unwrap_or_else(|| raw.to_string());
    let (body, parent) = (raw.parse::<Value>().unwrap_or_default(), entry.parent.unwrap_or(0));
    let member = |name: &str| body[name].as_str().unwrap_or_default();
    let user = member("user");
    match entry.kind {
        EntryKind::Message if parent > 0 => format!(" replied to #{parent}: {text}"),
        EntryKind::Message => format!(": {text}"),
        EntryKind::Erasure => format!(" erased #{}", member("erased")),
        EntryKind::Edit => format!(" edited #{parent}: {text}"),
        EntryKind::Reaction if body["remove"] == true => {
            format!(" took back {} on #{parent}", member("emoji"))
        }
        EntryKind::Reaction => format!(" reacted to #{parent} with {}", member("emoji")),
        EntryKind::Member => match member("role") {
            "none" => format!(" removed {user}"),
            "banned" => format!(" banned {user}"),
            "" if body["muted"] == false => format!(" unmuted {user}"),
            "" => format!(" muted {user}"),
            role => format!(" gave {user} the role {role}"),
        },
        EntryKind::Settings if !member("kind").is_empty() => format!(" created this {} room", member("kind")),
        EntryKind::Settings => format!(" changed the room: {raw}"),
        _ => format!(" added an entry of kind {}", u8::from(entry.kind)),
    }
}
