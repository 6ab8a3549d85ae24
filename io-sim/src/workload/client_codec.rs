//! The client protocol, implemented independently of the code under test.
//!
//! Invariant: everything that an edge sends must parse. A malformed frame or reply panics and fails the run.

use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::wire::chat::Key;
use tigerchat_core::wire::entry::Digest;

use crate::observe::history::SeenMessage;
use crate::workload::crowd::LOBBY;
use crate::world::random::Random;

/// A frame from an edge: a reply to a command, or a push.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Frame<'a> {
    #[serde(default)]
    pub(crate) id: u32,
    #[serde(borrow)]
    pub(crate) connect: Option<&'a RawValue>,
    pub(crate) publish: Option<Published>,
    pub(crate) erase: Option<Published>,
    pub(crate) room_open: Option<Opened>,
    pub(crate) subscribe: Option<Subscribed>,
    pub(crate) presence: Option<PresenceList>,
    #[serde(borrow)]
    pub(crate) unsubscribe: Option<&'a RawValue>,
    #[serde(borrow)]
    pub(crate) history: Option<Box<Page<'a>>>,
    #[serde(borrow)]
    pub(crate) error: Option<Refusal<'a>>,
    #[serde(borrow)]
    pub(crate) push: Option<Box<Push<'a>>>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Published {
    #[serde(deserialize_with = "big")]
    pub(crate) seq: u64,
    #[serde(deserialize_with = "big")]
    pub(crate) op: u64,
    pub(crate) index: u32,
    #[serde(deserialize_with = "big")]
    pub(crate) time: u64,
    #[serde(deserialize_with = "big")]
    pub(crate) epoch: u64,
    #[serde(deserialize_with = "digest")]
    pub(crate) chain: Digest,
    pub(crate) duplicate: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Opened {
    #[serde(deserialize_with = "big")]
    pub(crate) op: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Subscribed {
    #[serde(deserialize_with = "big")]
    pub(crate) op: u64,
    #[serde(deserialize_with = "big")]
    pub(crate) epoch: u64,
    #[serde(deserialize_with = "big")]
    pub(crate) head: u64,
    #[serde(deserialize_with = "big")]
    pub(crate) next: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct PresenceList {
    pub(crate) users: Vec<String>,
    pub(crate) more: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct PresenceCount {
    pub(crate) users: usize,
    pub(crate) counts_only: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct PresenceChange {
    pub(crate) user: String,
    pub(crate) present: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Page<'a> {
    #[serde(deserialize_with = "big")]
    pub(crate) op: u64,
    #[serde(deserialize_with = "big")]
    pub(crate) first: u64,
    #[serde(deserialize_with = "big")]
    pub(crate) head: u64,
    pub(crate) older: bool,
    pub(crate) newer: bool,
    pub(crate) thread: Option<ThreadEnds>,
    #[serde(borrow)]
    pub(crate) messages: Vec<Message<'a>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ThreadEnds {
    #[serde(deserialize_with = "big")]
    pub(crate) parent: u64,
    #[serde(deserialize_with = "big")]
    pub(crate) first: u64,
    #[serde(deserialize_with = "big")]
    pub(crate) head: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Refusal<'a> {
    code: u32,
    name: &'a str,
    temporary: bool,
    #[serde(default, deserialize_with = "big")]
    pub(crate) seq: u64,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Push<'a> {
    #[serde(default)]
    pub(crate) room: &'a str,
    #[serde(borrow)]
    pub(crate) event: Option<Message<'a>>,
    pub(crate) presence: Option<PresenceChange>,
    pub(crate) presence_count: Option<PresenceCount>,
    #[serde(borrow)]
    pub(crate) live: Option<&'a RawValue>,
    #[serde(borrow)]
    pub(crate) resync: Option<&'a RawValue>,
    /// The user waits for the edge to close the connection.
    #[serde(borrow, rename = "going_away")]
    _going_away: Option<&'a RawValue>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Message<'a> {
    #[serde(deserialize_with = "big")]
    seq: u64,
    #[serde(deserialize_with = "big")]
    epoch: u64,
    #[serde(deserialize_with = "big")]
    pub(crate) op: u64,
    #[serde(rename = "index")]
    _index: u32,
    #[serde(rename = "shard")]
    _shard: u32,
    #[serde(deserialize_with = "big")]
    time: u64,
    author: String,
    #[serde(deserialize_with = "hex")]
    key: [u8; 16],
    kind: u8,
    #[serde(default, deserialize_with = "big")]
    parent: u64,
    #[serde(default, deserialize_with = "big")]
    thread_seq: u64,
    /// A page's summary of the message's thread, which the observed history cannot predict exactly.
    #[serde(rename = "replies")]
    _replies: Option<&'a str>,
    #[serde(rename = "last_reply")]
    _last_reply: Option<&'a str>,
    #[serde(deserialize_with = "digest")]
    chain: Digest,
    /// An erased message has this and `content` in place of salt and body.
    #[serde(default)]
    erased: bool,
    #[serde(default, deserialize_with = "some_digest")]
    content: Option<Digest>,
    #[serde(default, deserialize_with = "hex")]
    salt: [u8; 16],
    content_type: String,
    #[serde(borrow)]
    body: Option<&'a RawValue>,
}

impl Message<'_> {
    pub(crate) fn seen(self, room: &str) -> SeenMessage {
        let is_intact = self.body.is_some();
        assert_eq!(
            (self.erased, self.content.is_some()),
            (!is_intact, !is_intact),
            "has a body or is erased"
        );
        let json = self.body.map_or("", RawValue::get);
        let body = if !is_intact || self.content_type == "application/json" {
            json.to_owned()
        } else {
            serde_json::from_str(json).unwrap_or_else(|why| panic!("the body is not a string: {why}"))
        };
        SeenMessage {
            room: room.to_owned(),
            epoch: self.epoch,
            seq: self.seq,
            time: self.time,
            author: self.author,
            key: Key(self.key),
            kind: self.kind,
            parent: self.parent,
            thread_seq: self.thread_seq,
            content_type: self.content_type,
            salt: self.salt,
            chain: self.chain,
            erased: self.content,
            body: body.into_bytes(),
        }
    }
}

impl Refusal<'_> {
    /// The error code. Its name and `temporary` flag must match the registry.
    pub(crate) fn error(&self) -> ErrorCode {
        let error =
            ErrorCode::from_code(self.code).unwrap_or_else(|| panic!("unknown error code {}", self.code));
        assert_eq!((error.entry().name, error.entry().temporary), (self.name, self.temporary));
        error
    }
}

/// Reads a frame's payload.
pub(crate) fn read(payload: &[u8]) -> Frame<'_> {
    // Validating UTF-8 once is cheaper than doing it per string.
    let text = std::str::from_utf8(payload).expect("edges send UTF-8");
    serde_json::from_str(text).unwrap_or_else(|why| panic!("an edge sent an invalid frame: {why}: {}", text))
}

/// Whether a payload is a presence push in the crowd's room. Most visitors skip those without parsing them.
pub(crate) fn is_lobby_presence(payload: &[u8]) -> bool {
    let rest =
        payload.strip_prefix(br#"{"push":{"room":""#).and_then(|rest| rest.strip_prefix(LOBBY.as_bytes()));
    rest.is_some_and(|rest| rest.starts_with(br#"","presence":"#))
}

/// The text and end offset of the first complete WebSocket frame. An empty ping frame has no text.
pub(crate) fn first_frame(bytes: &[u8]) -> Option<(Option<&[u8]>, usize)> {
    let [kind, len, rest @ ..] = bytes else { return None };
    if [*kind, *len] == [0x89, 0] {
        return Some((None, 2));
    }
    assert!(matches!(kind, 0x81 | 0x82), "a server's frames are unfragmented messages or empty pings");
    let (len, header) = match *len {
        126 => (usize::from(u16::from_be_bytes(*rest.first_chunk()?)), 4),
        127 => (usize::try_from(u64::from_be_bytes(*rest.first_chunk()?)).expect("fits"), 10),
        len => (usize::from(len), 2),
    };
    let payload = bytes.get(header..header + len)?;
    assert_eq!(*kind == 0x81, payload.starts_with(b"{"), "JSON is sent as text, and Protobuf is not");
    Some((Some(payload), header + len))
}

pub(crate) fn key_text(key: Key) -> String {
    let digits = key.0.map(|byte| [byte >> 4, byte & 15].map(|value| DIGITS[usize::from(value)]));
    String::from_utf8(digits.concat()).expect("digits")
}

fn big<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    <&str>::deserialize(from)?.parse().map_err(serde::de::Error::custom)
}

fn hex<'de, D: Deserializer<'de>, const N: usize>(from: D) -> Result<[u8; N], D::Error> {
    let text = <&str>::deserialize(from)?;
    let mut bytes = [0; N];
    if text.len() != 2 * N {
        return Err(serde::de::Error::custom("wrong number of hex digits"));
    }
    let mut seen = 0;
    for (byte, digits) in bytes.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
        let [high, low] = digits.map(|digit| VALUES[usize::from(digit)]);
        *byte = high << 4 | low;
        seen |= high | low;
    }
    if seen < 16 { Ok(bytes) } else { Err(serde::de::Error::custom("invalid hex digit")) }
}

const DIGITS: &[u8; 16] = b"0123456789abcdef";
/// The value of each byte as a hex digit, or more than 15 if it is not one.
static VALUES: [u8; 256] = {
    let (mut values, mut value) = ([u8::MAX; 256], 0);
    while value < 16 {
        values[DIGITS[value as usize] as usize] = value;
        value += 1;
    }
    values
};

fn digest<'de, D: Deserializer<'de>>(from: D) -> Result<Digest, D::Error> {
    hex(from).map(Digest)
}

fn some_digest<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Digest>, D::Error> {
    digest(from).map(Some)
}

/// Whether a line of the line protocol reports this error.
pub(crate) fn is_error(line: &[u8], error: ErrorCode) -> bool {
    line.starts_with(b"!") && line.starts_with(format!("! {} ", error.code()).as_bytes())
}

/// The JSON body of a user's message.
pub(crate) fn json_body(text: &str) -> String {
    format!(r#"{{"text":"{text}"}}"#)
}

/// A random invalid request.
pub(crate) fn garbage(random: &mut Random) -> Vec<u8> {
    match random.below(8) {
        0 => random.bytes::<40>().to_vec(),
        1 => br#"{"id":1,"publish":{"room":"room0","key":"00","body":{}}}"#.to_vec(),
        2 => br#"{"id":1,"connect":{"token":"demo:user0"#.to_vec(),
        3 => br#"{"id":"1","history":[]}"#.to_vec(),
        4 => vec![b'['; random.index(3_000)],
        5 => format!(r#"{{"id":7,"publish":{{"room":"room0","body":"{}"}}}}"#, "x".repeat(2_000)).into(),
        6 => {
            br#"{"id":4294967295,"connect":{"token":"demo:mallory","floor":"18446744073709551615"}}"#.to_vec()
        }
        _ => {
            br#"{"id":9,"subscribe":{"room":"no such room","since":{"seq":"18446744073709551615"}}}"#.to_vec()
        }
    }
}
