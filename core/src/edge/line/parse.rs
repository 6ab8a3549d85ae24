//! Parsing of the line protocol's commands.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::edge::command::{Method, NewMessage, Reading, RoomMethod, parse_key};
use crate::edge::page;
use crate::edge::refusal::Refusal;
use crate::edge::shards::Floors;
use crate::errors::ErrorCode;
use crate::types::ShardId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::edge) enum LineCommand<'a> {
    /// A command that JSON clients have too.
    Common(Method<'a>),
    /// Opens the room and subscribes to it. With `leaves`, it leaves the current room first.
    Join {
        room: &'a str,
        leaves: bool,
    },
    /// Renames a user of the demo.
    Name(&'a str),
    Timestamps(bool),
    /// Prints the floor to pass with the next login.
    Floor,
    Help,
    Exit,
}

/// Parses what `floor` prints: the first shard's op, and then any others as in `9001,3:17`.
fn floors(text: &str) -> Option<Floors> {
    let mut floors = Floors::default();
    for part in text.trim().split_terminator(',') {
        let (shard, op) = part.split_once(':').unwrap_or(("1", part));
        floors.raise(ShardId(shard.parse().ok()?), op.parse().ok()?);
    }
    Some(floors)
}

/// Applies backspace and DEL, which a terminal without line editing passes on, and strips what surrounds the
/// command: white space, a byte order mark, and the NUL that telnet sends after a carriage return.
pub(super) fn clean(line: &[u8]) -> Cow<'_, [u8]> {
    fn trim(line: &[u8]) -> &[u8] {
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        let is_text = |byte: &u8| *byte != 0 && !byte.is_ascii_whitespace();
        let start = line.iter().position(is_text).unwrap_or(line.len());
        &line[start..line.iter().rposition(is_text).map_or(start, |last| last + 1)]
    }
    let is_erase = |byte: &u8| matches!(byte, 0x08 | 0x7f);
    if !line.iter().any(is_erase) {
        return trim(line).into();
    }
    let mut edited = Vec::with_capacity(line.len());
    for byte in line {
        if is_erase(byte) {
            let mut starts = (edited.len().saturating_sub(4)..edited.len()).rev();
            let character = starts.find(|start| core::str::from_utf8(&edited[*start..]).is_ok());
            edited.truncate(character.unwrap_or(edited.len().saturating_sub(1)));
        } else {
            edited.push(*byte);
        }
    }
    trim(&edited).to_vec().into()
}

/// Whether a line is meant to change the current room, even if it is misspelled as `Join` or `/join`.
pub(super) fn is_join_attempt(line: &[u8]) -> bool {
    let mut words = line.split(|byte| !byte.is_ascii_alphabetic()).filter(|word| !word.is_empty());
    words
        .next()
        .is_some_and(|word| word.eq_ignore_ascii_case(b"join") || word.eq_ignore_ascii_case(b"switch"))
}

fn split_word(text: &str) -> (&str, &str) {
    text.split_once([' ', '\t']).unwrap_or((text, ""))
}

/// Parses a message's sequence number, with or without the `#` that the server prints before it.
pub(in crate::edge) fn sequence(word: &str) -> Result<u64, Refusal> {
    word.trim_start_matches('#').parse().map_err(|_| Refusal::malformed("expected a number"))
}

/// Parses a cleaned line. `room` is the current room.
pub(in crate::edge) fn parse<'a>(line: &'a [u8], room: Option<&'a str>) -> Result<LineCommand<'a>, Refusal> {
    let not_text = Refusal::malformed("the line is not UTF-8; set your terminal's encoding to UTF-8");
    let (word, rest) = split_word(core::str::from_utf8(line).map_err(|_| not_text)?.trim());
    let rest = rest.trim();
    let method = match word {
        "" => Method::Ping,
        "login" => {
            let (token, floor) = split_word(rest);
            let floors =
                floors(floor).ok_or(Refusal::malformed("expected a token, and optionally a floor"))?;
            Method::Connect { token: token.into(), floors, cluster: None }
        }
        "refresh" => Method::Refresh { token: rest.into() },
        "leave" if !rest.is_empty() => Method::InRoom(rest.into(), RoomMethod::Unsubscribe),
        "join" | "switch" => return Ok(LineCommand::Join { room: rest, leaves: word == "switch" }),
        "name" => return Ok(LineCommand::Name(rest)),
        "timestamps" if matches!(rest, "" | "on" | "off") => {
            return Ok(LineCommand::Timestamps(rest != "off"));
        }
        "timestamps" => return Err(Refusal::malformed("expected on or off")),
        "floor" => return Ok(LineCommand::Floor),
        "help" => return Ok(LineCommand::Help),
        "exit" | "quit" => return Ok(LineCommand::Exit),
        _ => {
            let method = room_method(word, rest)?;
            Method::InRoom(room.ok_or(ErrorCode::NotSubscribed)?.into(), method)
        }
    };
    Ok(LineCommand::Common(method))
}

/// Parses a command that applies to the current room.
fn room_method<'a>(word: &str, rest: &'a str) -> Result<RoomMethod<'a>, Refusal> {
    let publish = |key, parent, text: &'a str| {
        let message = NewMessage { key, parent, expect_seq: None, body: text.as_bytes(), json: false };
        if text.is_empty() { Err(ErrorCode::BodyMissing.into()) } else { Ok(RoomMethod::Publish(message)) }
    };
    let (argument, text) = split_word(rest);
    match word {
        "send" => publish(None, 0, rest),
        "send-key" => publish(Some(parse_key(argument)?), 0, text),
        "reply" => publish(None, sequence(argument)?, text),
        "erase" => Ok(RoomMethod::Erase { key: None, seq: sequence(rest)? }),
        "leave" => Ok(RoomMethod::Unsubscribe),
        "users" => Ok(RoomMethod::Presence { page: None, read: Reading::default() }),
        "history" => page::parse_line(None, rest),
        "thread" => page::parse_line(Some(sequence(argument)?), text),
        _ => Err(ErrorCode::UnknownMethod.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_a_word_and_the_rest() {
        assert_eq!(
            parse(b"join general\r\n", None),
            Ok(LineCommand::Join { room: "general", leaves: false })
        );
        assert_eq!(parse(b"send hi", None).unwrap_err().error, ErrorCode::NotSubscribed);
        let parsed = parse(b"send hi there", Some("general")).unwrap();
        let LineCommand::Common(Method::InRoom(_, RoomMethod::Publish(message))) = parsed else { panic!() };
        assert_eq!((message.body, message.json), (&b"hi there"[..], false));
        assert_eq!(parse(b"\xFF", None).unwrap_err().error, ErrorCode::Malformed);
    }

    #[test]
    fn h48_login_takes_a_floor() {
        let login = |ops: &[(u32, u64)]| {
            let mut floors = Floors::default();
            ops.iter().for_each(|(shard, op)| floors.raise(ShardId(*shard), *op));
            Ok(LineCommand::Common(Method::Connect { token: "demo:ada".into(), floors, cluster: None }))
        };
        assert_eq!(parse(b"login demo:ada", None), login(&[]));
        assert_eq!(parse(b"login demo:ada 9001\r\n", None), login(&[(1, 9001)]));
        assert_eq!(parse(b"login demo:ada 9001,3:17", None), login(&[(1, 9001), (3, 17)]));
        for wrong in [&b"login demo:ada x"[..], b"login demo:ada -1", b"login demo:ada 1 2"] {
            assert_eq!(parse(wrong, None).unwrap_err().error, ErrorCode::Malformed);
        }
    }

    #[test]
    fn backspace_removes_one_character() {
        assert_eq!(*clean("send é🐯\x08\x7fe".as_bytes()), *b"send e");
        assert_eq!(*clean(b"send caf\xe9\x08e"), *b"send cafe");
        assert_eq!(*clean(b"\x08\x08 help\r\0"), *b"help");
        assert_eq!(*clean(b" \t "), *b"");
    }
}
