//! Parsing of history requests, and encoding of history pages for clients.
//!
//! Invariant: a page is sent in ascending order and reports whether more messages exist at each end, regardless
//! of how it was requested and of the order in which the replica assembled it.

use alloc::vec::Vec;

use super::command::envelope::Members;
use super::command::{PAGE_MAX, Reading, RoomMethod};
use super::line::{self, parse::sequence};
use super::refusal::Refusal;
use super::{Edge, text};
use crate::errors::ErrorCode;
use crate::io::{EdgeEffects, Transport};
use crate::types::{ConnectionId, ShardId};
use crate::wire::chat::{AnswerHead, KIND_MESSAGE, MessageEvent, RoomEvent};
use crate::wire::codec::Reader;
use crate::wire::page::Span;
use crate::wire::rooms::Annotation;

/// Default page size, in messages.
const PAGE: u32 = 50;
/// Default page size in the line protocol.
const LINES: u32 = 20;

/// A thread's parent is a message's sequence, and so cannot be zero.
fn thread_of(parent: Option<u64>) -> Result<u64, ErrorCode> {
    if parent == Some(0) { Err(ErrorCode::ParentUnknown) } else { Ok(parent.unwrap_or(0)) }
}

/// For compatibility, `from` 0 means the newest page.
fn span_from(at: u64) -> Span {
    if at == 0 { Span::Newest } else { Span::From(at) }
}

/// Parses the members of `history`.
pub(super) fn parse_json<'a>(members: &Members<'a>) -> Result<RoomMethod<'a>, Refusal> {
    let (from, before, around) =
        (members.number("from")?, members.number("before")?, members.number("around")?);
    let (since, until) = (members.number("since_time")?, members.number("until_time")?);
    let ways = [from, before, around, since.or(until)];
    if ways.iter().flatten().count() > 1 {
        return Err(ErrorCode::PositionConflict.into());
    }
    let span = match (from, before, around, since, until) {
        (Some(at), ..) => span_from(at),
        (_, Some(at), ..) => Span::Before(at),
        (_, _, Some(at), ..) => Span::Around(at),
        (_, _, _, Some(since), until) => {
            if until.is_some_and(|until| until <= since) {
                return Err(ErrorCode::RangeEmpty.into());
            }
            Span::Since { since, until }
        }
        (_, _, _, None, Some(until)) => Span::Until(until),
        (None, None, None, None, None) => Span::Newest,
    };
    Ok(RoomMethod::History {
        thread: thread_of(members.number("thread")?)?,
        span,
        limit: members.count("limit", PAGE_MAX)?.unwrap_or(PAGE),
        is_current: members.flag("current")? == Some(true),
        read: Reading::parse(members)?,
    })
}

/// Parses the arguments of `history`: `[N]`, `from|before|around SEQ [N]` or `since|until TIME [N]`.
pub(super) fn parse_line<'a>(parent: Option<u64>, rest: &str) -> Result<RoomMethod<'a>, Refusal> {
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
    Ok(RoomMethod::History {
        thread,
        span,
        limit: limit.min(PAGE_MAX),
        is_current: false,
        read: Reading::default(),
    })
}

impl Edge {
    /// Sends a page that the shard returned to the client.
    pub(super) fn history_page(
        &mut self,
        connection: ConnectionId,
        (id, thread, is_current): (u64, u64, bool),
        head: &AnswerHead,
        mut reader: Reader<'_>,
        effects: &mut EdgeEffects,
    ) {
        if let Some(error) = head.error {
            let [first, last] = if thread > 0 { head.thread } else { [head.first, head.head] };
            let seq = if error == ErrorCode::PositionAhead { last } else { first };
            self.send_error(connection, id, Refusal::at(error, seq), effects);
            return self.close_if_http(connection, effects);
        }
        let Some(client) = self.connections.get(&connection) else { return };
        let (transport, op, is_timed) =
            (client.transport, client.floors.of(self.shard.id), client.is_timed());
        let mut messages = Vec::new();
        while messages.len() < head.count as usize
            && let Ok(RoomEvent::Message(message)) = RoomEvent::decode(&mut reader)
        {
            messages.push(message);
        }
        messages.sort_unstable_by_key(|message| message.seq);
        if transport == Transport::Line {
            for message in &messages {
                self.frame_for(connection, |out, _| line::output::message(out, message, is_timed), effects);
            }
            if head.older || head.more {
                self.frame_for(connection, |out, _| write_more(out, thread, head, &messages), effects);
            } else if messages.is_empty() {
                self.notice(connection, "* no messages", effects);
            }
            return;
        }
        let annotations: Vec<Annotation<'_>> =
            core::iter::from_fn(|| Annotation::decode(&mut reader).ok()).collect();
        let shard = self.shard.id;
        let write = |out: &mut Vec<u8>, _| {
            write_head(out, (id, shard, op), thread, head);
            write_messages(out, (shard, thread), &messages, is_current.then_some(&annotations));
        };
        self.frame_for(connection, write, effects);
        self.close_if_http(connection, effects);
    }
}

/// Writes the line protocol's paging hint: `* older: history before 12`.
fn write_more(out: &mut Vec<u8>, thread: u64, head: &AnswerHead, messages: &[MessageEvent<'_>]) {
    let place = |message: &MessageEvent<'_>| if thread > 0 { message.thread.seq } else { message.seq };
    let mut sign = "* ";
    let mut say = |what: &str, way: &str, at: u64| {
        text::text(out, core::mem::replace(&mut sign, "; "));
        text::text(out, what);
        if thread > 0 {
            text::text(out, "thread ");
            text::number(out, thread);
        } else {
            text::text(out, "history");
        }
        text::text(out, way);
        text::number(out, at);
    };
    // An empty page is at one end of the history.
    let [first, last] = if thread > 0 { head.thread } else { [head.first, head.head] };
    if head.older {
        say("older: ", " before ", messages.first().map_or(last + 1, place));
    }
    if head.more {
        say("newer: ", " from ", messages.last().map_or(first, |last| place(last) + 1));
    }
}

fn write_head(out: &mut Vec<u8>, (id, shard, op): (u64, ShardId, u64), thread: u64, head: &AnswerHead) {
    out.push(b'{');
    text::id(out, id);
    text::text(out, "\"history\":{\"epoch\":");
    text::big(out, head.epoch);
    text::op(out, shard, op);
    text::text(out, ",\"first\":");
    text::big(out, head.first);
    text::text(out, ",\"head\":");
    text::big(out, head.head);
    text::text(out, ",\"chain\":\"");
    text::hex(out, &head.chain.0);
    out.push(b'"');
    if thread > 0 {
        text::text(out, ",\"thread\":{\"parent\":");
        text::big(out, thread);
        text::text(out, ",\"first\":");
        text::big(out, head.thread[0]);
        text::text(out, ",\"head\":");
        text::big(out, head.thread[1]);
        out.push(b'}');
    }
    text::text(out, if head.older { ",\"older\":true" } else { ",\"older\":false" });
    text::text(out, if head.more { ",\"newer\":true" } else { ",\"newer\":false" });
}

/// Ends a page. With annotations it has only messages, and says which positions it covers.
fn write_messages(
    out: &mut Vec<u8>,
    (shard, thread): (ShardId, u64),
    messages: &[MessageEvent<'_>],
    annotations: Option<&Vec<Annotation<'_>>>,
) {
    if let (Some(_), Some(first), Some(last)) = (annotations, messages.first(), messages.last()) {
        for (name, message) in [("from", first), ("to", last)] {
            text::big(text::member(out, name), if thread > 0 { message.thread.seq } else { message.seq });
        }
    }
    text::text(out, ",\"messages\":[");
    for message in messages {
        match annotations {
            None => text::event(text::item(out), shard, message),
            Some(all) if message.kind == KIND_MESSAGE => {
                write_current(text::item(out), shard, message, all.iter().find(|one| one.seq == message.seq));
            }
            Some(_) => {}
        }
    }
    text::text(out, "]}}");
}

/// Writes a message with the body of its latest edit, and with its reactions.
pub(super) fn write_current(
    out: &mut Vec<u8>,
    shard: ShardId,
    message: &MessageEvent<'_>,
    annotation: Option<&Annotation<'_>>,
) {
    let edit = annotation.and_then(|annotation| annotation.edit);
    let (content_type, body) =
        edit.map_or((message.content_type, message.body), |edit| (edit.content_type, edit.body));
    text::event(out, shard, &MessageEvent { content_type, body, ..*message });
    // Reopens the object.
    out.pop();
    if let Some(edit) = edit {
        text::member(out, "edited").push(b'{');
        text::big(text::member(out, "seq"), edit.seq);
        text::big(text::member(out, "time"), edit.time);
        out.push(b'}');
    }
    if let Some(reactions) = annotation.map(|annotation| &annotation.reactions).filter(|all| !all.is_empty())
    {
        text::member(out, "reactions").push(b'[');
        for (emoji, count, is_own) in reactions {
            text::item(out).push(b'{');
            text::string(text::member(out, "emoji"), emoji);
            text::number(text::member(out, "count"), u64::from(*count));
            text::flag(text::member(out, "own"), *is_own);
            out.push(b'}');
        }
        out.push(b']');
    }
    out.push(b'}');
}

#[cfg(test)]
mod tests {
    use super::super::command::{Method, parse_json};
    use super::super::line::parse::{LineCommand, parse};
    use super::*;

    fn span(members: &str) -> Result<(u64, Span, u32), ErrorCode> {
        let json = alloc::format!(r#"{{"id":1,"history":{{"room":"r"{members}}}}}"#);
        match parse_json(json.as_bytes()) {
            (1, Ok(Method::InRoom(_, RoomMethod::History { thread, span, limit, .. }))) => {
                Ok((thread, span, limit))
            }
            (1, Err(refusal)) => Err(refusal.error),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_page_is_asked_for_in_one_way_or_refused_by_number() {
        assert_eq!(span(""), Ok((0, Span::Newest, 50)));
        assert_eq!(span(r#","from":"0","limit":7"#), Ok((0, Span::Newest, 7)));
        assert_eq!(span(r#","from":"9","limit":700"#), Ok((0, Span::From(9), PAGE_MAX)));
        assert_eq!(span(r#","before":"9","thread":"4""#), Ok((4, Span::Before(9), 50)));
        assert_eq!(span(r#","around":"9""#), Ok((0, Span::Around(9), 50)));
        assert_eq!(span(r#","since_time":"5""#), Ok((0, Span::Since { since: 5, until: None }, 50)));
        let range = Span::Since { since: 5, until: Some(6) };
        assert_eq!(span(r#","since_time":"5","until_time":"6""#), Ok((0, range, 50)));
        assert_eq!(span(r#","until_time":"6""#), Ok((0, Span::Until(6), 50)));
        assert_eq!(span(r#","until_time":"6","since_time":"6""#), Err(ErrorCode::RangeEmpty));
        for two in [
            r#","from":"1","before":"2""#,
            r#","around":"1","before":"2""#,
            r#","from":"1","until_time":"2""#,
            r#","since_time":"1","around":"2""#,
        ] {
            assert_eq!(span(two), Err(ErrorCode::PositionConflict), "{two}");
        }
        assert_eq!(span(r#","thread":"0""#), Err(ErrorCode::ParentUnknown));
        assert_eq!(span(r#","before":"x""#), Err(ErrorCode::Malformed));
        assert_eq!(span(r#","consistency":"some""#), Err(ErrorCode::Malformed));
    }

    #[test]
    fn a_line_asks_for_a_page() {
        let ask = |line: &str| match parse(line.as_bytes(), Some("r")) {
            Ok(LineCommand::Common(Method::InRoom(_, RoomMethod::History { thread, span, limit, .. }))) => {
                Ok((thread, span, limit))
            }
            Ok(other) => panic!("{other:?}"),
            Err(refusal) => Err(refusal.error),
        };
        assert_eq!(ask("history from 0"), Ok((0, Span::Newest, 20)));
        assert_eq!(ask("thread #3 from #2"), Ok((3, Span::From(2), 20)));
        assert_eq!(ask("history"), Ok((0, Span::Newest, 20)));
        assert_eq!(ask("history 7"), Ok((0, Span::Newest, 7)));
        assert_eq!(ask("history around 12"), Ok((0, Span::Around(12), 20)));
        assert_eq!(ask("history before 12 5"), Ok((0, Span::Before(12), 5)));
        assert_eq!(ask("history since 99"), Ok((0, Span::Since { since: 99, until: None }, 20)));
        assert_eq!(ask("thread 3"), Ok((3, Span::Newest, 20)));
        assert_eq!(ask("thread 3 from 2 9"), Ok((3, Span::From(2), 9)));
        assert_eq!(ask("thread"), Err(ErrorCode::Malformed));
        for nonsense in
            ["history x", "history before", "history before x", "history 1 2", "history from 1 2 3"]
        {
            assert_eq!(ask(nonsense), Err(ErrorCode::Malformed), "{nonsense}");
        }
    }
}
