//! The output of `--json`. As in the protocol, 64-bit numbers are strings.

use std::fmt::Write as _;

use serde_json::Value;
use tigerchat_client::{Discontinuity, Entry, Hex, Json, Receipt, State, Update};
use tigerchat_runtime::object;

use super::text::is_unsafe;

/// One line of JSON. Bodies keep their text, so white space in them may be a line break, and strings may hold
/// characters that JSON allows but that control a terminal.
pub(crate) fn line(object: &Value, verbatim: Option<(&str, &Json)>) -> String {
    let mut text = object.to_string();
    if let Some((name, value)) = verbatim {
        text.insert_str(text.len() - 1, &format!(r#","{name}":{value}"#));
    }
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\t' | '\n' | '\r' => line.push(' '),
            _ if is_unsafe(character) => drop(write!(line, "\\u{:04x}", u32::from(character))),
            _ => line.push(character),
        }
    }
    line
}

fn entry(room: &str, entry: &Entry) -> String {
    let object = object!({
        "type": "entry",
        "room": room,
        "seq": entry.seq.to_string(),
        "epoch": entry.epoch.to_string(),
        "time": entry.time.to_string(),
        "author": entry.author,
        "key": Hex(&entry.key).to_string(),
        "kind": u8::from(entry.kind),
        "parent": entry.parent.map(|parent| parent.to_string()),
        "erased": entry.body.is_none(),
    });
    line(&object, entry.body.as_ref().map(|body| ("body", body)))
}

pub(super) fn update(room: &str, update: &Update) -> Option<String> {
    let (mut object, body) = match update {
        Update::Entry(it) => return Some(entry(room, it)),
        Update::Live => (object!({"type": "live"}), None),
        Update::Discontinuity(Discontinuity::Retention { from, to }) => {
            let (from, to) = (from.to_string(), to.to_string());
            (object!({"type": "discontinuity", "reason": "retention", "from": from, "to": to}), None)
        }
        Update::Discontinuity(Discontinuity::Deleted) => {
            (object!({"type": "discontinuity", "reason": "deleted"}), None)
        }
        Update::Discontinuity(Discontinuity::Retracted { from }) => {
            (object!({"type": "discontinuity", "reason": "retracted", "from": from.to_string()}), None)
        }
        Update::Discontinuity(_) => (object!({"type": "discontinuity", "reason": "restored"}), None),
        Update::Presence { user, present } => {
            (object!({"type": "presence", "user": user, "present": present}), None)
        }
        Update::Signal { user, body } => (object!({"type": "signal", "user": user}), Some(("body", body))),
        _ => return None,
    };
    object["room"] = room.into();
    Some(line(&object, body))
}

pub(super) fn state(state: &State) -> Option<String> {
    let object = match state {
        State::Connected(connected) => object!({"type": "connected", "user": connected.user}),
        State::Reconnecting(cause) => object!({"type": "reconnecting", "message": cause.to_string()}),
        _ => return None,
    };
    Some(line(&object, None))
}

pub(super) fn receipt(receipt: &Receipt) -> Json {
    let (seq, epoch) = (receipt.seq.to_string(), receipt.epoch.to_string());
    Json::of(&object!({"seq": seq, "epoch": epoch, "duplicate": receipt.duplicate})).expect("it is JSON")
}
