//! Encoding of output for the line protocol.
//!
//! Invariant: one message is one line, and contains nothing that a terminal takes for a command.

use alloc::borrow::Cow;
use alloc::format;
use alloc::vec::Vec;

use serde::Deserialize;

use crate::chat::erased_seq;
use crate::edge::api::{Floors, HistoryPage, Method, Notice, Output, Push, Refusal, Reply, Text};
use crate::edge::codec::text::{millis, number, print, text};
use crate::errors::ErrorCode;
use crate::types::ShardId;
use crate::wire::chat::{JSON, KIND_ERASURE, MessageEvent};
use crate::wire::rooms::{KIND_EDIT, KIND_HANDSHAKE, KIND_MEMBER, KIND_REACTION, KIND_ROOM};

const HELP: &[&str] = &[
    "login TOKEN [FLOOR] log in; FLOOR is the number that `floor` printed on another connection",
    "refresh TOKEN       replace your token before it expires",
    "floor               print your read floor; pass it to the next login to never see older state",
    "join ROOM           join a room, creating it if necessary",
    "switch ROOM         leave the current room and join another",
    "send TEXT           send a message to the room you joined last",
    "send-key KEY TEXT   send with an idempotency key (32 hexadecimal digits); safe to retry",
    "reply SEQ TEXT      reply to message SEQ, in its thread",
    "erase N             erase the content of your message N",
    "users               list the users in the room",
    "history [N]         show the last N messages",
    "history from SEQ [N]     show N messages starting at SEQ; also before SEQ, around SEQ",
    "history since TIME [N]   the same by Unix time in nanoseconds; also until TIME",
    "thread SEQ [N]      show the last N replies to message SEQ",
    "thread SEQ from N   show replies starting at the N-th; also before, around, since, until",
    "timestamps on|off   show the time (UTC) before each message",
    "leave [ROOM]        leave a room",
    "exit                close the connection",
];

const HELP_NAME: &str = "name NAME           choose your name";

/// Writes an output's lines into `out` one at a time, and passes each to `send`.
pub(crate) fn encode(out: &mut Vec<u8>, output: &Output<'_>, is_timed: bool, send: &mut dyn FnMut(&[u8])) {
    let mut line = |write: &dyn Fn(&mut Vec<u8>)| {
        out.clear();
        write(out);
        blank_controls(out);
        out.push(b'\n');
        send(out);
    };
    match *output {
        Output::Reply(.., Reply::History(page)) => {
            page.messages.iter().for_each(|it| line(&|out| message(out, it, is_timed)));
            if page.head.older || page.head.more {
                line(&|out| paging_hint(out, page));
            } else if page.messages.is_empty() {
                line(&|out| text(out, "* no messages"));
            }
        }
        Output::Reply(.., Reply::Presence { users, more, .. }) => {
            line(&|out| text(out, &[&["* here:"], *users].concat().join(" ")));
            if *more {
                line(&|out| text(out, "* more users are here than fit in one answer"));
            }
        }
        Output::Reply(_, method, it) => line(&|out| reply(out, method, it)),
        Output::Error(_, refusal, _) => line(&|out| error(out, refusal)),
        Output::Push(room, it) => line(&|out| push(out, room, it, is_timed)),
        Output::Notice(Notice::Help { is_demo }) => {
            is_demo.then_some(&HELP_NAME).into_iter().chain(HELP).for_each(|it| line(&|out| text(out, it)));
        }
        Output::Notice(Notice::Welcome { must_log_in }) => {
            let hint = if must_log_in { "login TOKEN, or help" } else { "help" };
            line(&|out| print(out, format_args!("* welcome; type {hint}")));
        }
        Output::Notice(Notice::Joined(room)) => line(&|out| print(out, format_args!("* joined {room}"))),
        Output::Notice(Notice::Timestamps(true)) => line(&|out| text(out, "* timestamps on")),
        Output::Notice(Notice::Timestamps(false)) => line(&|out| text(out, "* timestamps off")),
        Output::Notice(Notice::Floors { floors, first }) => line(&|out| floor(out, floors, first)),
        Output::Notice(Notice::Bye) => line(&|out| text(out, "* bye")),
    }
}

fn reply(out: &mut Vec<u8>, method: Method, reply: &Reply<'_>) {
    match (method, reply) {
        (Method::Publish, Reply::Commit(_, it)) => print(out, format_args!("* sent #{}", it.seq)),
        (Method::Erase, Reply::Commit(_, it)) => print(out, format_args!("* erased, as #{} says", it.seq)),
        (Method::Refresh, _) => text(out, "* token renewed"),
        (_, Reply::Session(session)) => print(out, format_args!("* you are {}", session.user)),
        (_, Reply::Subscribed { room, .. }) => print(out, format_args!("* joined {room}")),
        (_, Reply::Unsubscribed { room }) => print(out, format_args!("* left {room}")),
        _ => unreachable!("no line is parsed as {method:?}"),
    }
}

fn push(out: &mut Vec<u8>, room: &str, push: Push<'_>, is_timed: bool) {
    match push {
        Push::Event(_, it) | Push::EventAfter(_, it, _) | Push::Mention(_, it, _) => {
            message(out, it, is_timed);
        }
        Push::Live { seq, .. } => print(out, format_args!("* live in {room} from #{seq}")),
        Push::Resync { error: code, first } => error(out, &Refusal::at(code, first)),
        Push::Presence { user, present: true } => print(out, format_args!("* {user} came into {room}")),
        Push::Presence { user, present: false } => print(out, format_args!("* {user} left {room}")),
        Push::GoingAway => text(out, "* the edge is about to stop"),
        Push::PresenceCount { .. }
        | Push::Summary(..)
        | Push::Signal { .. }
        | Push::RoomChanged { .. }
        | Push::Marker { .. }
        | Push::ThreadRead(_)
        | Push::BlocksChanged => {
            unreachable!("only WebSocket clients get these")
        }
    }
}

fn floor(out: &mut Vec<u8>, floors: &Floors, first: ShardId) {
    let others = floors.others().iter().filter(|(shard, _)| *shard != first);
    let floor =
        others.fold(format!("{}", floors.of(first)), |text, (shard, op)| format!("{text},{}:{op}", shard.0));
    print(out, format_args!("* floor {floor}: `login TOKEN {floor}` on any edge shows nothing older"));
}

/// Writes `* older: history before 12`.
fn paging_hint(out: &mut Vec<u8>, page: &HistoryPage<'_>) {
    let HistoryPage { head, thread, messages, .. } = *page;
    let command = if thread > 0 { &format!("thread {thread}") } else { "history" };
    // An empty page is at one end of the history.
    let [first, last] = if thread > 0 { head.thread } else { [head.first, head.head] };
    if head.older {
        let at = messages.first().map_or(last + 1, |it| page.position(it));
        print(out, format_args!("* older: {command} before {at}"));
    }
    if head.more {
        let at = messages.last().map_or(first, |it| page.position(it) + 1);
        print(out, format_args!("{} newer: {command} from {at}", if head.older { ';' } else { '*' }));
    }
}

/// Writes `! 13001 room_unknown: ...`.
fn error(out: &mut Vec<u8>, refusal: &Refusal) {
    let entry = refusal.error.entry();
    let (message, action) = line_wording(refusal.error).unwrap_or((entry.message, entry.action));
    print(out, format_args!("! {} {}: {}", entry.code, entry.name, refusal.cause.unwrap_or(message)));
    match (refusal.error, refusal.seq) {
        (ErrorCode::PositionGone, seq @ 1..) => print(out, format_args!("; the oldest is #{seq}")),
        (ErrorCode::PositionAhead, seq @ 1..) => print(out, format_args!("; the newest is #{seq}")),
        _ => {}
    }
    match refusal.retry_after {
        Some(wait) => print(out, format_args!(" (retry after {} ms)", millis(wait))),
        None => print(out, format_args!(" ({})", refusal.action(action))),
    }
}

/// The message and action of errors whose registry text names things that only the JSON protocol has.
fn line_wording(error: ErrorCode) -> Option<(&'static str, &'static str)> {
    Some(match error {
        ErrorCode::Malformed => ("the line is not a valid command", "type help"),
        ErrorCode::UnknownMethod => ("there is no such command", "type help"),
        ErrorCode::NotConnected => ("you have not logged in", "type login TOKEN"),
        ErrorCode::AlreadyConnected => ("you have already logged in", "reconnect to log in as another user"),
        ErrorCode::FrameTooLarge => ("the line is too long", "send shorter lines"),
        ErrorCode::BodyTooLarge => ("the text is too long", "send a shorter text"),
        ErrorCode::BodyMissing => ("the command needs a text", "type help"),
        ErrorCode::TooManySubscriptions => ("you have joined too many rooms", "leave a room first"),
        ErrorCode::NotSubscribed => ("you are not in the room", "type join ROOM"),
        ErrorCode::PositionGone => ("retention removed this position", "use history, or join again"),
        ErrorCode::PositionAhead => ("there is no such message yet", "use history to see the newest"),
        ErrorCode::ClusterReplaced => ("the latest messages may be lost", "reconnect, and use history"),
        _ => return None,
    })
}

/// Writes `[general #7] ada: hello`, optionally after the time of its commit.
fn message(out: &mut Vec<u8>, message: &MessageEvent<'_>, is_timed: bool) {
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
        KIND_HANDSHAKE => return text(out, " sent a handshake"),
        _ => ("", None),
    };
    text(out, what);
    parent.into_iter().for_each(|parent| number(out, parent));
    text(out, ": ");
    match (message.content_type == JSON).then_some(message.body).and_then(text_of) {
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

/// Replaces each control character, line separator and bidirectional override with a space.
/// Tabs stay. The text must be UTF-8.
fn blank_controls(out: &mut Vec<u8>) {
    let (mut read, mut written) = (0, 0);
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
