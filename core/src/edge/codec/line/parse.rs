//! Parsing of the line protocol's commands.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::edge::api::{
    Command, Consistency, Floors, HistoryRange, Login, Method, NewMessage, PAGE_MAX, Refusal, Request,
    parse_key, span_from, thread_of,
};
use crate::errors::ErrorCode;
use crate::types::ShardId;
use crate::wire::attention::PageOptions;
use crate::wire::global::Order;
use crate::wire::page::Span;

/// Content type of a body published through the line protocol.
const PLAIN: &str = "text/plain";

/// Default page size in the line protocol.
const LINES: u32 = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LineCommand<'a> {
    /// A command that JSON clients have too.
    Common(Command<'a>),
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
pub(crate) fn clean(line: &[u8]) -> Cow<'_, [u8]> {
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
pub(crate) fn is_join_attempt(line: &[u8]) -> bool {
    let mut words = line.split(|byte| !byte.is_ascii_alphabetic()).filter(|word| !word.is_empty());
    let first = words.next().unwrap_or_default();
    first.eq_ignore_ascii_case(b"join") || first.eq_ignore_ascii_case(b"switch")
}

fn split_word(text: &str) -> (&str, &str) {
    text.split_once([' ', '\t']).unwrap_or((text, ""))
}

/// Parses a message's sequence number, with or without the `#` that the server prints before it.
fn sequence(word: &str) -> Result<u64, Refusal> {
    word.trim_start_matches('#').parse().map_err(|_| Refusal::malformed("expected a number"))
}

/// Parses a cleaned line. `room` is the current room.
pub(crate) fn parse<'a>(line: &'a [u8], room: Option<&'a str>) -> Result<LineCommand<'a>, Refusal> {
    let not_text = Refusal::malformed("the line is not UTF-8; set your terminal's encoding to UTF-8");
    let (word, rest) = split_word(core::str::from_utf8(line).map_err(|_| not_text)?.trim());
    let rest = rest.trim();
    let command = match word {
        "" => Command::ping(),
        "login" => {
            let (token, floor) = split_word(rest);
            let floors =
                floors(floor).ok_or(Refusal::malformed("expected a token, and optionally a floor"))?;
            let login = Login { token: token.into(), floors, cluster: None };
            Command::new(Method::Connect, "", Request::Connect(login))
        }
        "refresh" => Command::new(Method::Refresh, "", Request::Refresh { token: rest.into() }),
        "leave" if !rest.is_empty() => Command::new(Method::Unsubscribe, rest, Request::Unsubscribe),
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
            let (method, request) = in_room(word, rest)?;
            Command::new(method, room.ok_or(ErrorCode::NotSubscribed)?, request)
        }
    };
    Ok(LineCommand::Common(command))
}

/// Parses a command that applies to the current room.
fn in_room<'a>(word: &str, rest: &'a str) -> Result<(Method, Request<'a>), Refusal> {
    let publish = |key, parent, text: &'a str| {
        let message = NewMessage {
            key,
            parent,
            expect_seq: None,
            body: text.as_bytes(),
            content_type: PLAIN,
            mentions_room: false,
        };
        if text.is_empty() { Err(ErrorCode::BodyMissing) } else { Ok(Request::Publish(message, None, None)) }
    };
    let (argument, text) = split_word(rest);
    Ok(match word {
        "send" => (Method::Publish, publish(None, 0, rest)?),
        "send-key" => (Method::Publish, publish(Some(parse_key(argument)?), 0, text)?),
        "reply" => (Method::Publish, publish(None, thread_of(Some(sequence(argument)?))?, text)?),
        "erase" => (Method::Erase, Request::Erase { key: None, seq: sequence(rest)? }),
        "leave" => (Method::Unsubscribe, Request::Unsubscribe),
        "users" => (Method::Presence, Request::Presence { page: None, read: Consistency::default() }),
        "history" => (Method::History, history(None, rest)?),
        "thread" => (Method::History, history(Some(sequence(argument)?), text)?),
        _ => return Err(ErrorCode::UnknownMethod.into()),
    })
}

/// Parses the arguments of `history`: `[N]`, `from|before|around SEQ [N]` or `since|until TIME [N]`.
fn history<'a>(parent: Option<u64>, rest: &str) -> Result<Request<'a>, Refusal> {
    let thread = thread_of(parent)?;
    let mut words = rest.split_ascii_whitespace();
    let first = words.next();
    let mut position = || sequence(words.next().unwrap_or_default());
    let span = match first {
        Some("from") => Some(span_from(position()?)),
        Some("before") => Some(Span::Before(position()?)),
        Some("around") => Some(Span::Around(position()?)),
        Some("since") => Some(Span::Since { since: position()?, until: None }),
        Some("until") => Some(Span::Until(position()?)),
        _ => None,
    };
    let limit = if span.is_some() { words.next() } else { first };
    let limit = limit.map_or(Ok(LINES), str::parse).map_err(|_| ErrorCode::Malformed)?;
    if words.next().is_some() {
        return Err(ErrorCode::Malformed.into());
    }
    let span = span.unwrap_or(Span::Newest);
    let range = HistoryRange {
        thread,
        span,
        limit: limit.min(PAGE_MAX),
        is_current: false,
        order: Order::Arrival,
        options: PageOptions::default(),
    };
    Ok(Request::History(range, Consistency::default()))
}
