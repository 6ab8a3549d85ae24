//! Fuzz targets for the parsers in `io-real`: client streams, peer streams and operator input. The
//! including crate must provide `decode`, `frame_decoder`, `parse` and `manifest` as sibling modules.

use std::collections::VecDeque;

use arbitrary::{Arbitrary, Unstructured};
use tigerchat_core::link::{Channel, EdgeNonce, Grant, HELLO, Hello, Peer, Signature, Verifier};
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::types::{Address, ClusterId, ReplicaId, ShardId};
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::frame::{FRAME_HEADER, FrameHeader};
use zerocopy::{FromBytes, IntoBytes};

use super::decode::{Decoded, history, lines, websocket};
use super::frame_decoder::{Guard, Hosts, Next, Receiver, next};
use super::manifest::About;
use super::parse::{At, MASTER_KEY_WORD, SIGNING_KEY_WORD, parse_cluster, parse_secret};
use super::tokens_file::parse_tokens;

/// A fuzz target. It panics if the input violates an invariant.
type Target = fn(&[u8]);

/// This module's targets, by corpus name.
pub const OUTSIDE_TARGETS: &[(&str, Target)] = &[
    ("backup_about", backup_about),
    ("client_stream", client_stream),
    ("key_file", key_file),
    ("link_stream", link_stream),
    ("operator_text", operator_text),
    ("peer_stream", peer_stream),
];

/// The receiving address, matching the frames in `fuzz/examples/seeds.rs`.
const ME: Address = Address::Replica { shard: ShardId(1), replica: ReplicaId(0) };
const PAYLOAD_MAX: usize = 4096;

/// Fuzzes what a client sends: as WebSocket frames, as lines, and as the query of a history request. The first byte is the
/// length of the pieces in which it arrives.
pub fn client_stream(bytes: &[u8]) {
    const LIMIT: usize = 200;
    let Some((piece, stream)) = bytes.split_first() else { return };
    let decode = |piece: usize| {
        let (mut frames, mut lines) = (websocket::Decoder::new(LIMIT), lines::Decoder::new(LIMIT));
        let (mut messages, mut texts) = (Vec::new(), Vec::new());
        let show = |found: Decoded<'_>| {
            if let Decoded::Text(bytes) | Decoded::Binary(bytes) = found {
                assert!(bytes.len() <= LIMIT, "a message exceeds the limit");
            }
            format!("{found:?}")
        };
        for bytes in stream.chunks(piece) {
            frames.feed(bytes, |found| messages.push(show(found)));
            lines.feed(bytes, |found| texts.push(show(found)));
        }
        lines.finish(|found| texts.push(show(found)));
        (messages, texts)
    };
    let whole = decode(stream.len().max(1));
    assert_eq!(whole, decode(usize::from(*piece) + 1), "the result depends on how the stream is split");
    if let Ok(command) = history::command("r", &String::from_utf8_lossy(stream)) {
        let read: Result<serde_json::Value, _> = serde_json::from_str(&command);
        assert!(read.is_ok_and(|command| command["history"]["room"] == "r"), "{command}");
    }
}

/// Fuzzes addresses, cluster ids and token files.
pub fn operator_text(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(at) = text.parse::<At>() {
        let id = at.id.map(|id| format!("{id}=")).unwrap_or_default();
        assert_eq!(format!("{id}{}", at.socket).parse(), Ok(at), "{text:?}");
    }
    if let Ok(cluster) = parse_cluster(text) {
        assert_eq!(cluster.to_string(), text.to_ascii_lowercase(), "a cluster id round-trips");
    }
    let entries = parse_tokens(text).unwrap_or_default();
    for (at, entry) in entries.iter().enumerate() {
        let digits: String = entry.digest.iter().map(|byte| format!("{byte:02x}")).collect();
        let is_its_line = |line: &str| {
            let rest = line.trim_start_matches('\u{feff}').trim_start().strip_prefix(&entry.user);
            rest.is_some_and(|rest| rest.trim_start().to_ascii_lowercase().starts_with(&digits))
        };
        assert!(text.split(['\n', '\r']).any(is_its_line), "an entry is a line: {text:?}");
        assert!(entries[..at].iter().all(|other| other.digest != entry.digest), "one digest twice: {text:?}");
    }
}

/// Fuzzes `backup.json`. Accepted input must have one meaning, however it is formatted.
pub fn backup_about(bytes: &[u8]) {
    let Ok(about) = About::parse(bytes) else { return };
    let again = serde_json::to_vec(&about).expect("a manifest always serializes");
    assert_eq!(About::parse(&again).ok(), Some(about));
}

/// Fuzzes key files. No input may parse as both a master key and a signing key.
pub fn key_file(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let read = [MASTER_KEY_WORD, SIGNING_KEY_WORD].map(|word| (word, parse_secret(text, word)));
    assert!(read.iter().filter(|(_, key)| key.is_some()).count() <= 1, "{text:?} is two keys");
    for (word, key) in read {
        let Some(key) = key else { continue };
        let digits: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        let words = text.replace('\u{feff}', "").split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(words.to_ascii_lowercase(), format!("{word}{digits}"), "a key round-trips");
    }
}

/// Fuzzes a peer's stream, split into pieces whose length is the first byte. Digests are recomputed so that
/// the fuzzer gets past them, unless the second byte is odd.
pub fn peer_stream(bytes: &[u8]) {
    let Ok((piece, damaged, sent)) = <(u8, bool, &[u8])>::arbitrary_take_rest(Unstructured::new(bytes))
    else {
        return;
    };
    let stream = if damaged { sent.to_vec() } else { with_valid_digests(sent) };
    let whole = decode_all(&stream, stream.len().max(1), Guard::Plain(Vec::new()));
    let in_pieces = decode_all(&stream, usize::from(piece) + 1, Guard::Plain(Vec::new()));
    assert!(whole == in_pieces, "the result depends on how the stream is split");
    assert!(stream.starts_with(&whole.0.concat()), "frames equal the received bytes");
    let mut senders: Vec<Address> = whole.0.iter().map(|frame| sender(frame)).collect();
    senders.sort();
    senders.dedup();
    assert!(senders.len() <= 2, "one replica and one edge use a plain link: {senders:?}");
}

/// The stream of replica 1 on an authenticated link: its hello, then batches. The first byte is the length of the pieces. Every
/// signature passes if the second byte is odd, so that a fuzzer gets past them, and none does otherwise.
pub fn link_stream(bytes: &[u8]) {
    let input = <(u8, bool, [u8; HELLO], &[u8])>::arbitrary_take_rest(Unstructured::new(bytes));
    let Ok((piece, passes, hello, stream)) = input else { return };
    let Ok(theirs) = Hello::decode(&hello) else { return };
    let guard = || {
        let ours = Hello {
            cluster: ClusterId(7),
            challenge: [0; 32],
            wants_signatures: false,
            edge: Some(EdgeNonce([0; 16])),
        };
        let grant = Grant { replicas: vec![(ShardId(1), ReplicaId(1))], ..Grant::default() };
        let channel = Channel::new(&[0; 32], &ours, Peer { name: "b".into(), key: [1; 32], grant }, &theirs);
        channel.ok().map(|channel| Guard::Secure(Box::new(channel), Verdict(passes)))
    };
    let Some((first, second)) = guard().zip(guard()) else { return };
    let whole = decode_all(stream, stream.len().max(1), first);
    assert!(
        whole == decode_all(stream, usize::from(piece) + 1, second),
        "the result depends on how the stream is split"
    );
    assert!(whole.0.is_empty() || !theirs.wants_signatures || passes, "a frame without a signature");
    let peer = Address::Replica { shard: ShardId(1), replica: ReplicaId(1) };
    assert!(whole.0.iter().all(|frame| sender(frame) == peer), "a frame of another sender");
}

/// Accepts every signature, or none.
struct Verdict(bool);

impl Verifier for Verdict {
    fn verify(&self, _: &[u8], _: &Signature) -> bool {
        self.0
    }
}

fn sender(frame: &[u8]) -> Address {
    FrameHeader::ref_from_prefix(frame).ok().and_then(|(header, _)| header.from()).expect("it was decoded")
}

/// The bytes of all frames, and whether the stream was rejected.
fn decode_all(stream: &[u8], piece: usize, mut guard: Guard<Verdict>) -> (Vec<Vec<u8>>, bool) {
    let pool = Pool::new(&[Class { size: PAYLOAD_MAX, count: 1 }]);
    let receivers = [Receiver { address: ME, pool, payload_max: PAYLOAD_MAX }];
    let (mut frames, mut waiting) = (Vec::new(), VecDeque::new());
    for piece in stream.chunks(piece) {
        waiting.extend(piece);
        loop {
            let len = match next(waiting.make_contiguous(), &mut guard, &receivers, &mut Hosts::default()) {
                Ok(Next::Partial) => break,
                Ok(Next::Starved) => panic!("the buffer of the last frame was returned"),
                Ok(Next::Skipped(_)) => panic!("nothing is skipped without a directory"),
                Ok(Next::Batch(len)) => len,
                Ok(Next::Frame { from, to, frame }) => {
                    assert_eq!((Some(from), to), (frame.header.from(), ME));
                    frames.push([frame.header.as_bytes(), frame.body()].concat());
                    frame.header.size.get() as usize
                }
                Err(_) => return (frames, true),
            };
            waiting.drain(..len);
        }
    }
    (frames, false)
}

/// Recomputes the digests of consecutive frames.
fn with_valid_digests(sent: &[u8]) -> Vec<u8> {
    let (mut stream, mut at) = (sent.to_vec(), 0);
    while let Some(header) = stream.get(at..).and_then(|rest| rest.first_chunk::<FRAME_HEADER>()) {
        let mut header = *header;
        let parsed = FrameHeader::read_from_bytes(&header).expect("any bytes are a header");
        let end = (at + FRAME_HEADER + parsed.payload_len()).min(stream.len());
        let payload = &stream[at + FRAME_HEADER..end];
        let inner = if payload.is_empty() { [0; 32] } else { Digest::of(payload).0 };
        header[32..64].copy_from_slice(&inner);
        let outer = Digest::of(&header[32..192]);
        header[..32].copy_from_slice(&outer.0);
        stream[at..at + FRAME_HEADER].copy_from_slice(&header);
        at = end;
    }
    stream
}
