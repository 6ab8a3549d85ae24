//! Encoding of messages for the line protocol.
//!
//! Invariant: one message is one line, and contains nothing that a terminal takes for a command.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use serde::Deserialize;

use crate::chat::erased_seq;
use crate::edge::command::envelope::Text;
use crate::edge::text::{number, text};
use crate::wire::chat::{JSON, KIND_ERASURE, MessageEvent};
use crate::wire::rooms::{KIND_EDIT, KIND_MEMBER, KIND_REACTION, KIND_ROOM};

/// Writes `[general #7] ada: hello`, optionally after the time of its commit.
pub(in crate::edge) fn message(out: &mut Vec<u8>, message: &MessageEvent<'_>, is_timed: bool) {
    if is_timed {
        timestamp(out, message.time);
        out.push(b' ');
    }
    out.push(b'[');
    text(out, message.room);
    text(out, " #");
    number(out, message.seq);
    text(out, "] ");
    text(out, message.author);
    if message.erased.is_some() {
        return text(out, ": (erased)");
    }
    if let Some(seq) = erased_seq(message.body).filter(|_| message.kind == KIND_ERASURE) {
        text(out, " erased #");
        return number(out, seq);
    }
    let (what, parent) = match message.kind {
        KIND_EDIT => (" edited #", Some(message.parent)),
        KIND_REACTION => (" reacted to #", Some(message.parent)),
        KIND_MEMBER => (" changed a member", None),
        KIND_ROOM => (" changed the room", None),
        _ => ("", None),
    };
    text(out, what);
    parent.into_iter().for_each(|parent| number(out, parent));
    text(out, ": ");
    match Some(message.body).filter(|_| message.content_type == JSON).and_then(text_of) {
        Some(body) => text(out, &body),
        None => {
            for chunk in message.body.utf8_chunks() {
                text(out, chunk.valid());
                text(out, if chunk.invalid().is_empty() { "" } else { "\u{fffd}" });
            }
        }
    }
}

/// The text of a JSON body that is a string, or an object with a `text`.
fn text_of(json: &[u8]) -> Option<Cow<'_, str>> {
    #[derive(Deserialize)]
    struct Object<'a> {
        #[serde(borrow)]
        text: Cow<'a, str>,
    }
    if json.starts_with(b"\"") {
        return serde_json::from_slice(json).ok().map(|Text(text)| text);
    }
    serde_json::from_slice(json).ok().map(|Object { text }| text)
}

/// Replaces each control character, line separator and bidirectional override in `out[start..]` with a space.
/// Tabs stay. The text must be UTF-8.
pub(in crate::edge) fn blank_controls(out: &mut Vec<u8>, start: usize) {
    let (mut read, mut written) = (start, start);
    while read < out.len() {
        let (byte, len) = match out[read..] {
            [b'\t', ..] => (b'\t', 1),
            [0..0x20 | 0x7f, ..] => (b' ', 1),
            // U+0080 to U+009F.
            [0xc2, 0x80..=0x9f, ..] => (b' ', 2),
            // U+2028 to U+202E, and U+2066 to U+2069.
            [0xe2, 0x80, 0xa8..=0xae, ..] | [0xe2, 0x81, 0xa6..=0xa9, ..] => (b' ', 3),
            _ => (out[read], 1),
        };
        out[written] = byte;
        (read, written) = (read + len, written + 1);
    }
    out.truncate(written);
}

/// Writes Unix nanoseconds as `2026-11-23T14:38:08Z`.
fn timestamp(out: &mut Vec<u8>, nanos: u64) {
    let seconds = nanos / 1_000_000_000;
    // Howard Hinnant's `civil_from_days`, whose years begin in March.
    let days = seconds / 86_400 + 719_468;
    let (era, day_of_era) = (days / 146_097, days % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let from_march = (5 * day_of_year + 2) / 153;
    let (month, day) = ((from_march + 2) % 12 + 1, day_of_year - (153 * from_march + 2) / 5 + 1);
    number(out, era * 400 + year_of_era + u64::from(month <= 2));
    let (hour, minute, second) = (seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60);
    for (separator, value) in [("-", month), ("-", day), ("T", hour), (":", minute), (":", second)] {
        text(out, separator);
        text(out, if value < 10 { "0" } else { "" });
        number(out, value);
    }
    out.push(b'Z');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_utc_dates() {
        for (seconds, expected) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_868_799, "2000-02-29T23:59:59Z"),
            (1_700_000_000, "2023-11-14T22:13:20Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
        ] {
            let mut out = Vec::new();
            timestamp(&mut out, seconds * 1_000_000_000 + 999_999_999);
            assert_eq!(out, expected.as_bytes());
        }
    }
}
