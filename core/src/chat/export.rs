//! The export format: a room's history as human-readable JSON lines that can be verified offline. This module
//! writes and verifies it without IO. The layout is in `docs/reference/export-format.md`.
//!
//! Invariant: the encoding is canonical, and only the canonical bytes verify. Each line is parsed, re-encoded
//! and compared; each message must chain from the previous one; and the last line holds the digest of
//! everything before it. No byte can change undetected.
//!
//! Without a signature, this proves only that the messages are consistent with each other and with the head's
//! chain value. An attacker can rewrite the entire export. To detect that, compare the head's chain value with
//! one from a trusted source.

use alloc::borrow::Cow;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt;

use crate::sha256::Sha256;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{chain, is_room_id};
use crate::store::history::record::SEQ_MAX;
use crate::types::{ClusterId, ShardId, TenantId};
use crate::wire::chat::{Key, MessageEvent, Thread};
use crate::wire::entry::Digest;
use crate::wire::hex;

/// The prefix that identifies a file as an export.
pub const EXPORT_BEGINS: &[u8] = b"{\"tigerchat_export\":";
/// Format version.
const VERSION: u32 = 1;
/// The prefix of the last line.
const END_BEGINS: &[u8] = b"{\"count\":";
/// The field name in the last line after which comes the digest of all preceding bytes.
const DIGEST_FIELD: &[u8] = b"\"sha256\":\"";

/// The export's header: the room and the range of its history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    pub cluster: ClusterId,
    pub shard: ShardId,
    pub tenant: TenantId,
    pub room: String,
    pub epoch: u64,
    /// Sequences of the first and the last message. `first` is `head + 1` if there are no messages.
    pub first: u64,
    pub head: u64,
    /// Chain value before the first message.
    pub anchor: Digest,
    /// The op at which the history was read.
    pub op: u64,
}

/// A verification error and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wrong {
    /// Line number, starting at 1.
    pub line: u64,
    /// The field or other part that failed the check.
    pub what: &'static str,
    pub expected: String,
    pub found: String,
}

impl fmt::Display for Wrong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { line, what, expected, found } = self;
        write!(f, "line {line}: {what}: expected {expected}, found {found}")
    }
}

impl core::error::Error for Wrong {}

/// The summary of a valid export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    pub head: Head,
    pub count: u64,
    /// Number of erased messages.
    pub erased: u64,
    /// Chain value at the head.
    pub chain: Digest,
    /// Number of trailing messages that the exporting replica did not know to be committed.
    pub unproven: u64,
    /// Timestamp of the last message in Unix nanoseconds, or zero if there is none.
    pub time: u64,
    /// The digest in the last line, which covers all bytes before it.
    pub sha256: Digest,
}

/// A 64-bit number, encoded as a JSON string.
#[derive(Clone, Copy)]
struct Big(u64);

impl Serialize for Big {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Big {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = Cow::<str>::deserialize(from)?;
        let expected = || D::Error::custom(format_args!("expected a number in quotes, found {text:?}"));
        text.parse().map(Self).map_err(|_| expected())
    }
}

/// Bytes in hexadecimal.
struct Hex<const N: usize>([u8; N]);

impl<const N: usize> Serialize for Hex<N> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&hex::Hex(&self.0).to_string())
    }
}

impl<'de, const N: usize> Deserialize<'de> for Hex<N> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = Cow::<str>::deserialize(from)?;
        let bytes = hex::decode(&text).and_then(|bytes| bytes.try_into().ok());
        let expected =
            || D::Error::custom(format_args!("expected {} hexadecimal digits, found {text:?}", 2 * N));
        bytes.map(Self).ok_or_else(expected)
    }
}

/// Any number of bytes in hexadecimal.
struct Bytes(Vec<u8>);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&hex::Hex(&self.0).to_string())
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = Cow::<str>::deserialize(from)?;
        hex::decode(&text).map(Self).ok_or_else(|| D::Error::custom("expected pairs of hexadecimal digits"))
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct HeadLine<'a> {
    tigerchat_export: u32,
    cluster: Hex<16>,
    shard: u32,
    tenant: u32,
    #[serde(borrow)]
    room: Cow<'a, str>,
    epoch: Big,
    first: Big,
    head: Big,
    anchor: Hex<32>,
    op: Big,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct MessageLine<'a> {
    seq: Big,
    time: Big,
    #[serde(borrow)]
    author: Cow<'a, str>,
    key: Hex<16>,
    kind: u8,
    parent: Big,
    #[serde(borrow)]
    content_type: Cow<'a, str>,
    /// Present unless the message was erased, together with `body` (UTF-8) or `body_hex` (other bytes).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    salt: Option<Hex<16>>,
    #[serde(borrow, default, skip_serializing_if = "Option::is_none")]
    body: Option<Cow<'a, str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    body_hex: Option<Bytes>,
    /// Replaces the salt and body of an erased message: `SHA-256(salt ‖ body)`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content: Option<Hex<32>>,
    chain: Hex<32>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EndLine {
    count: Big,
    head: Big,
    chain: Hex<32>,
    unproven: Big,
    sha256: Hex<32>,
}

/// The content of a message line.
enum Content<'a> {
    Intact([u8; 16], Cow<'a, [u8]>),
    Erased(Digest),
}

impl<'a> HeadLine<'a> {
    fn of(head: &'a Head) -> Self {
        Self {
            tigerchat_export: VERSION,
            cluster: Hex(head.cluster.0.to_be_bytes()),
            shard: head.shard.0,
            tenant: head.tenant.0,
            room: Cow::Borrowed(&head.room),
            epoch: Big(head.epoch),
            first: Big(head.first),
            head: Big(head.head),
            anchor: Hex(head.anchor.0),
            op: Big(head.op),
        }
    }

    fn head(self) -> Head {
        Head {
            cluster: ClusterId(u128::from_be_bytes(self.cluster.0)),
            shard: ShardId(self.shard),
            tenant: TenantId(self.tenant),
            room: self.room.into_owned(),
            epoch: self.epoch.0,
            first: self.first.0,
            head: self.head.0,
            anchor: Digest(self.anchor.0),
            op: self.op.0,
        }
    }
}

impl<'a> MessageLine<'a> {
    fn of(message: &MessageEvent<'a>, erased: Option<Digest>) -> Self {
        let text = core::str::from_utf8(message.body);
        let (mut salt, mut body, mut body_hex) = (None, None, None);
        if erased.is_none() {
            salt = Some(Hex(message.salt));
            body = text.ok().map(Cow::Borrowed);
            body_hex = text.is_err().then(|| Bytes(message.body.to_vec()));
        }
        Self {
            seq: Big(message.seq),
            time: Big(message.time),
            author: Cow::Borrowed(message.author),
            key: Hex(message.key.0),
            kind: message.kind,
            parent: Big(message.parent),
            content_type: Cow::Borrowed(message.content_type),
            salt,
            body,
            body_hex,
            content: erased.map(|digest| Hex(digest.0)),
            chain: Hex(message.chain.0),
        }
    }

    fn content(&self) -> Option<Content<'_>> {
        match (&self.salt, &self.body, &self.body_hex, &self.content) {
            (Some(salt), Some(text), None, None) => {
                Some(Content::Intact(salt.0, Cow::Borrowed(text.as_bytes())))
            }
            (Some(salt), None, Some(bytes), None) if core::str::from_utf8(&bytes.0).is_err() => {
                Some(Content::Intact(salt.0, Cow::Borrowed(&bytes.0)))
            }
            (None, None, None, Some(digest)) => Some(Content::Erased(Digest(digest.0))),
            _ => None,
        }
    }
}

/// The state of chain verification, starting at the anchor.
#[derive(Debug)]
struct Links {
    head: Head,
    /// The sequence that must come next.
    next: u64,
    chain: Digest,
    erased: u64,
    /// Timestamp of the last message.
    time: u64,
}

impl Links {
    /// Validates the header. Errors refer to line 1.
    fn new(head: Head) -> Result<Self, Wrong> {
        let wrong =
            |what, expected: &str, found: String| Wrong { line: 1, what, expected: expected.into(), found };
        if !is_room_id(&head.room) {
            return Err(wrong(
                "room",
                "1 to 128 characters from A-Z a-z 0-9 . _ : -, or the id of a direct room",
                format!("{:?}", head.room),
            ));
        }
        if head.head >= SEQ_MAX {
            return Err(wrong("head", "a number below 2^63 - 1", head.head.to_string()));
        }
        if head.first == 0 || head.first - 1 > head.head {
            return Err(wrong("first", "a number from 1 to head + 1", head.first.to_string()));
        }
        if head.first == 1 && head.anchor != Digest::ZERO {
            return Err(wrong("anchor", "zeros before message 1", head.anchor.to_string()));
        }
        Ok(Self { next: head.first, chain: head.anchor, head, erased: 0, time: 0 })
    }

    fn count(&self) -> u64 {
        self.next - self.head.first
    }

    /// Number of the next line, given one header line and one line per message.
    fn line(&self) -> u64 {
        self.count() + 2
    }

    fn wrong(&self, what: &'static str, expected: impl fmt::Display, found: impl fmt::Display) -> Wrong {
        Wrong { line: self.line(), what, expected: expected.to_string(), found: found.to_string() }
    }

    fn follow(&mut self, message: &MessageEvent<'_>, erased: Option<Digest>) -> Result<(), Wrong> {
        if self.next > self.head.head {
            return Err(self.wrong(
                "seq",
                format_args!("no message after the head {}", self.head.head),
                message.seq,
            ));
        }
        if message.seq != self.next {
            return Err(self.wrong("seq", self.next, message.seq));
        }
        let content = erased.unwrap_or_else(|| chain::salted(&message.salt, message.body));
        let chain = chain::link(self.chain, message, &content);
        if chain != message.chain {
            let expected = format!("{chain} (computed from this message and the previous one)");
            return Err(self.wrong("chain", expected, message.chain));
        }
        (self.next, self.chain, self.time) = (self.next + 1, chain, message.time);
        self.erased += u64::from(erased.is_some());
        Ok(())
    }

    fn require_all_messages(&self) -> Result<(), Wrong> {
        if self.next <= self.head.head {
            return Err(self.wrong("seq", self.next, "the last line"));
        }
        Ok(())
    }
}

/// Writes an export line by line, verifying the hash chain as it goes.
#[derive(Debug)]
pub struct Writer {
    links: Links,
    hash: Sha256,
}

impl Writer {
    /// Returns the writer and the header line, or an error if `head` is inconsistent.
    pub fn begin(head: Head) -> Result<(Self, Vec<u8>), Wrong> {
        let mut hash = Sha256::new();
        let line = line_of(&HeadLine::of(&head));
        hash.update(&line);
        Ok((Self { links: Links::new(head)?, hash }, line))
    }

    /// Returns the next message's line. `erased` is the content digest of an erased message. Fails if the
    /// message does not continue the sequence or the chain.
    pub fn message(&mut self, message: &MessageEvent<'_>, erased: Option<Digest>) -> Result<Vec<u8>, Wrong> {
        self.links.follow(message, erased)?;
        let line = line_of(&MessageLine::of(message, erased));
        self.hash.update(&line);
        Ok(line)
    }

    /// Returns the last line and a summary. `unproven` is the number of trailing messages not known to be
    /// committed. Fails if messages are missing.
    pub fn end(self, unproven: u64) -> Result<(Vec<u8>, Verified), Wrong> {
        self.links.require_all_messages()?;
        let Self { links, hash } = self;
        let (line, sha256) = end_line(&links, unproven, hash);
        Ok((line, verified(links, unproven, sha256)))
    }
}

fn line_of(line: &impl Serialize) -> Vec<u8> {
    let mut bytes = serde_json::to_vec(line).expect("these are strings and numbers");
    bytes.push(b'\n');
    bytes
}

/// Returns the canonical last line and the digest that it contains.
fn end_line(links: &Links, unproven: u64, mut hash: Sha256) -> (Vec<u8>, Digest) {
    let mut end = EndLine {
        count: Big(links.count()),
        head: Big(links.head.head),
        chain: Hex(links.chain.0),
        unproven: Big(unproven),
        sha256: Hex([0; 32]),
    };
    let mut line = line_of(&end);
    let at = line
        .windows(DIGEST_FIELD.len())
        .position(|bytes| bytes == DIGEST_FIELD)
        .expect("it was just written");
    line.truncate(at + DIGEST_FIELD.len());
    hash.update(&line);
    let sha256 = hash.finalize();
    end.sha256 = Hex(sha256);
    (line_of(&end), Digest(sha256))
}

fn verified(links: Links, unproven: u64, sha256: Digest) -> Verified {
    let (count, Links { head, chain, erased, time, .. }) = (links.count(), links);
    Verified { head, count, erased, chain, unproven, time, sha256 }
}

/// Verifies an export line by line.
#[derive(Debug, Default)]
pub struct Verifier {
    hash: Sha256,
    links: Option<Links>,
    /// The unproven count and the digest, once the last line has been verified.
    ended: Option<(u64, Digest)>,
}

impl Verifier {
    /// Number of the next line, starting at 1.
    #[must_use]
    pub fn line_number(&self) -> u64 {
        self.links.as_ref().map_or(1, Links::line) + u64::from(self.ended.is_some())
    }

    /// Verifies the next line, including its line break. Do not use the verifier after an error.
    pub fn line(&mut self, line: &[u8]) -> Result<(), Wrong> {
        if self.ended.is_some() {
            return Err(self.wrong("the end", "the end of the file", "another line"));
        }
        if line.last() != Some(&b'\n') {
            return Err(self.wrong("the line", "a line break at its end", "the end of the file"));
        }
        if self.links.is_none() {
            self.head(line)?;
        } else if line.starts_with(END_BEGINS) {
            return self.end(line);
        } else {
            self.message(line)?;
        }
        self.hash.update(line);
        Ok(())
    }

    /// Completes verification. Fails if the last line has not been seen.
    pub fn finish(self) -> Result<Verified, Wrong> {
        let cut = self.wrong("the end", "more lines, ending with the digest line", "the end of the file");
        match (self.links, self.ended) {
            (Some(links), Some((unproven, sha256))) => Ok(verified(links, unproven, sha256)),
            _ => Err(cut),
        }
    }

    fn wrong(&self, what: &'static str, expected: impl fmt::Display, found: impl fmt::Display) -> Wrong {
        Wrong { line: self.line_number(), what, expected: expected.to_string(), found: found.to_string() }
    }

    fn parse<'a, L: Deserialize<'a>>(&self, line: &'a [u8], expected: &str) -> Result<L, Wrong> {
        serde_json::from_slice(line).map_err(|error| self.wrong("the line", expected, error))
    }

    fn head(&mut self, line: &[u8]) -> Result<(), Wrong> {
        let parsed: HeadLine<'_> = self.parse(line, "the first line of an export")?;
        if parsed.tigerchat_export != VERSION {
            return Err(self.wrong("tigerchat_export", VERSION, parsed.tigerchat_export));
        }
        self.require_canonical(line, &line_of(&parsed))?;
        self.links = Some(Links::new(parsed.head())?);
        Ok(())
    }

    fn message(&mut self, line: &[u8]) -> Result<(), Wrong> {
        let parsed: MessageLine<'_> = self.parse(line, "a message or the last line")?;
        let Some(content) = parsed.content() else {
            let expected = "salt and body (body_hex if not UTF-8), or only content for an erased message";
            return Err(self.wrong("content", expected, "something else"));
        };
        let (salt, body, erased) = match content {
            Content::Intact(salt, body) => (salt, body, None),
            Content::Erased(digest) => ([0; 16], Cow::Borrowed(&[][..]), Some(digest)),
        };
        let canonical = line_of(&parsed);
        let Some(links) = &mut self.links else { return Ok(()) };
        let head = links.head.clone();
        let message = MessageEvent {
            thread: Thread::default(),
            tenant: head.tenant,
            room: &head.room,
            epoch: head.epoch,
            seq: parsed.seq.0,
            op: 0,
            index: 0,
            time: parsed.time.0,
            author: &parsed.author,
            key: Key(parsed.key.0),
            kind: parsed.kind,
            parent: parsed.parent.0,
            chain: Digest(parsed.chain.0),
            salt,
            content_type: &parsed.content_type,
            body: &body,
            erased,
        };
        let number = links.line();
        links.follow(&message, erased)?;
        require_canonical(number, line, &canonical)
    }

    fn end(&mut self, line: &[u8]) -> Result<(), Wrong> {
        let parsed: EndLine = self.parse(line, "the last line of an export")?;
        let Some(links) = &self.links else { return Ok(()) };
        links.require_all_messages()?;
        if parsed.count.0 != links.count() {
            return Err(self.wrong("count", links.count(), parsed.count.0));
        }
        if parsed.head.0 != links.head.head {
            return Err(self.wrong("head", links.head.head, parsed.head.0));
        }
        if parsed.chain.0 != links.chain.0 {
            return Err(self.wrong("chain", links.chain, Digest(parsed.chain.0)));
        }
        if parsed.unproven.0 > links.count() {
            return Err(self.wrong("unproven", format_args!("at most {}", links.count()), parsed.unproven.0));
        }
        let (canonical, sha256) = end_line(links, parsed.unproven.0, self.hash.clone());
        if parsed.sha256.0 != sha256.0 {
            let expected = format!("{sha256} (the digest of all preceding bytes)");
            return Err(self.wrong("sha256", expected, Digest(parsed.sha256.0)));
        }
        self.require_canonical(line, &canonical)?;
        self.ended = Some((parsed.unproven.0, sha256));
        Ok(())
    }

    fn require_canonical(&self, line: &[u8], canonical: &[u8]) -> Result<(), Wrong> {
        require_canonical(self.line_number(), line, canonical)
    }
}

/// Bytes quoted in the error for a line that is not canonical.
const SHOWN: usize = 40;

fn require_canonical(number: u64, line: &[u8], canonical: &[u8]) -> Result<(), Wrong> {
    if line == canonical {
        return Ok(());
    }
    let at = line.iter().zip(canonical).take_while(|(one, other)| one == other).count();
    let shown = |bytes: &[u8]| {
        let rest = &bytes[at..bytes.len().min(at + SHOWN)];
        format!("{:?}", String::from_utf8_lossy(rest).into_owned())
    };
    let expected = format!("{} at column {}", shown(canonical), at + 1);
    Err(Wrong { line: number, what: "the line", expected, found: shown(line) })
}
