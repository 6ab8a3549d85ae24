//! Tests of the codecs on their own.

use alloc::format;
use alloc::string::String;

use super::line::{LineCommand, clean, parse};
use super::{Encoder, Encoding, Format, Record};
use crate::edge::api::{
    Command, Floors, Login, Method, Output, PAGE_MAX, Push, Refusal, Reply, Request, ShardOp,
};
use crate::errors::ErrorCode;
use crate::io::Transport;
use crate::shard::map::FIRST_SHARD;
use crate::types::{ClusterId, ShardId, TenantId};
use crate::wire::chat::{AnswerHead, JSON, KIND_MESSAGE, Key, MessageEvent};
use crate::wire::codec::Reader;
use crate::wire::entry::Digest;
use crate::wire::page::Span;

/// A JSON frame's id, and what `inspect` makes of its command.
fn decoded<T>(json: &str, inspect: impl Fn(Command<'_>) -> T) -> (u64, Result<T, ErrorCode>) {
    let mut result = None;
    Encoding::Json.decode(json.as_bytes(), &mut |id, command| {
        result = Some((id, command.map(&inspect).map_err(|refusal| refusal.error)));
    });
    result.unwrap()
}

fn range(command: Command<'_>) -> (u64, Span, u32) {
    let Request::History(range, _) = command.request else { panic!("{command:?}") };
    (range.thread, range.span, range.limit)
}

fn span(members: &str) -> Result<(u64, Span, u32), ErrorCode> {
    decoded(&format!(r#"{{"id":1,"history":{{"room":"r"{members}}}}}"#), range).1
}

#[test]
fn a_frame_keeps_its_id_whether_or_not_it_is_valid() {
    let is_intact = |it: Command<'_>| {
        it.room == "r" && matches!(it.request, Request::Publish(it, ..) if it.body == br#"{"text":"x"}"#)
    };
    assert_eq!(decoded(r#"{"id":3,"publish":{"room":"r","body":{"text":"x"}}}"#, is_intact), (3, Ok(true)));
    let method = |json| decoded(json, |command| command.method);
    assert_eq!(method("nonsense"), (0, Err(ErrorCode::Malformed)));
    assert_eq!(method(r#"{"id":4,"fly":{}}"#), (4, Err(ErrorCode::UnknownMethod)));
    let short_key = r#"{"id":5,"publish":{"room":"r","key":"00","body":1}}"#;
    assert_eq!(method(short_key), (5, Err(ErrorCode::KeyInvalid)));
    assert_eq!(method("{}"), (0, Ok(Method::Ping)));
}

#[test]
fn h48_json_reads_take_a_floor() {
    let floor = |command: Command<'_>| match command.request {
        Request::History(_, read) | Request::Presence { read, .. } if !read.linearizable => {
            read.floors.of(FIRST_SHARD)
        }
        other => panic!("{other:?}"),
    };
    for what in ["history", "presence"] {
        let ask = |members| decoded(&format!(r#"{{"id":1,"{what}":{{"room":"r"{members}}}}}"#), floor).1;
        assert_eq!(ask(""), Ok(0));
        assert_eq!(ask(r#","floor":"9001""#), Ok(9001));
        assert_eq!(ask(r#","floor":"x""#), Err(ErrorCode::Malformed));
    }
}

#[test]
fn history_takes_one_kind_of_position() {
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
        Ok(LineCommand::Common(command)) => Ok(range(command)),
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
    for nonsense in ["history x", "history before", "history before x", "history 1 2", "history from 1 2 3"] {
        assert_eq!(ask(nonsense), Err(ErrorCode::Malformed), "{nonsense}");
    }
}

#[test]
fn a_line_is_a_word_and_the_rest() {
    assert_eq!(parse(b"join general\r\n", None), Ok(LineCommand::Join { room: "general", leaves: false }));
    assert_eq!(parse(b"send hi", None).unwrap_err().error, ErrorCode::NotSubscribed);
    let parsed = parse(b"send hi there", Some("general")).unwrap();
    let LineCommand::Common(Command { request: Request::Publish(message, ..), .. }) = parsed else {
        panic!()
    };
    assert_eq!((message.body, message.content_type), (&b"hi there"[..], "text/plain"));
    assert_eq!(parse(b"\xFF", None).unwrap_err().error, ErrorCode::Malformed);
}

#[test]
fn h48_login_takes_a_floor() {
    let login = |ops: &[(u32, u64)]| {
        let mut floors = Floors::default();
        ops.iter().for_each(|(shard, op)| floors.raise(ShardId(*shard), *op));
        let login = Login { token: "demo:ada".into(), floors, cluster: None };
        Ok(LineCommand::Common(Command::new(Method::Connect, "", Request::Connect(login))))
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

fn record(encoding: Encoding, output: Output<'_>) -> (bool, String) {
    let mut encoder = Encoder::new(ClusterId(0xab));
    let bytes = encoder.frame(Format { transport: Transport::WebSocket, encoding, is_timed: false }, &output);
    assert_eq!(Record::split(&bytes[..bytes.len() - 1]), None);
    let (record, []) = Record::split(bytes).unwrap() else { panic!("one record") };
    (record.is_error, String::from_utf8_lossy(record.payload).into())
}

fn event_with(encoding: Encoding, body: &[u8]) -> String {
    let message = MessageEvent {
        tenant: TenantId(1),
        room: "r",
        epoch: 2,
        seq: 7,
        op: 9,
        index: 0,
        time: 1,
        author: "ada",
        key: Key([0; 16]),
        kind: KIND_MESSAGE,
        parent: 0,
        thread: Default::default(),
        chain: Digest([0; 32]),
        salt: [0; 16],
        erased: None,
        content_type: JSON,
        body,
    };
    record(encoding, Output::Push("r", Push::Event(FIRST_SHARD, &message.into()))).1
}

#[test]
fn a_body_cannot_end_its_event_or_set_its_id() {
    let event = event_with(Encoding::EventStream, b"[\n\n{\"seq\":\"9\"}\r]");
    assert!(event.starts_with("id: 7-2-000000000000000000000000000000ab\ndata: {\"seq\":\"7\","), "{event}");
    assert!(event.ends_with("\"body\":[\ndata: \ndata: {\"seq\":\"9\"}\ndata: ]}\n\n"), "{event}");
}

#[test]
fn a_stored_body_that_is_not_json_becomes_a_protobuf_error() {
    let is_error = |body| event_with(Encoding::ProtobufStream, body).contains("internal");
    assert_eq!([is_error(b"[]"), is_error(b"[[")], [false, true]);
}

#[test]
fn other_server_sent_events_are_named_and_errors_stay_json() {
    let event = |output| record(Encoding::EventStream, output);
    let head = &AnswerHead { epoch: 2, ..AnswerHead::decode(&mut Reader::new(&[0; 128])).unwrap() };
    let reply = Reply::Subscribed { room: "r", head, next: 1, counted: None, at: ShardOp(FIRST_SHARD, 9) };
    assert!(event(Output::Reply(2, Method::Subscribe, &reply)).1.starts_with("event: subscribe\nid: 0-2-0"));
    assert_eq!(
        event(Output::Push("r", Push::Live { seq: 3, at: None })).1,
        "event: live\ndata: {\"seq\":\"3\"}\n\n"
    );
    let (is_error, json) = event(Output::Error(1, &Refusal::bad_id(), None));
    assert!(is_error && json.starts_with(r#"{"id":1,"error":{"code":"#), "{json}");
    let heartbeat = Record { is_error: false, payload: b":\n\n" };
    assert_eq!(Record::split(Encoding::EventStream.heartbeat()), Some((heartbeat, &[][..])));
}
