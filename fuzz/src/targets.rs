//! Fuzz targets for the parsers in `core` that read bytes from peers, clients and disks.
//!
//! Invariant: no input causes a panic, and accepted input re-encodes to the same bytes.
//!
//! A fuzzer cannot guess a digest, so targets also recompute digests to reach the code behind them.

use std::collections::BTreeMap;
use std::mem::offset_of;

use arbitrary::Unstructured;
use tigerchat_core::chat::export::{Verified, Verifier, Wrong};
use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::machine::{At, Machine};
use tigerchat_core::pool::{Class, Pool, SharedBuffer};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::forest::{Checkpoint, Forest, Opening, Standing};
use tigerchat_core::store::grid::block::BlockRef;
use tigerchat_core::store::history::reader::NoBlocks;
use tigerchat_core::store::layout::{Layout, SECTOR};
use tigerchat_core::store::sector::{self, Stamp, Zone};
use tigerchat_core::store::slot::{SlotFound, examine};
use tigerchat_core::store::superblock::{ShardConfig, Superblock};
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId, TenantId};
use tigerchat_core::wire::chat::{AnswerHead, Command, Key, Outcome, Publish, Query, RoomEvent};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::{Digest, ENTRY_HEADER, EntryHeader, REQUEST_HEADER, RequestKind, Requests};
use tigerchat_core::wire::frame::{self, FRAME_HEADER, Frame, FrameHeader};
use zerocopy::IntoBytes;

use super::input::{Chunk, list, take};

/// A fuzz target. It panics if the input violates an invariant.
pub type Target = fn(&[u8]);

/// This module's targets, by corpus name.
pub const TARGETS: &[(&str, Target)] = &[
    ("frame", frame),
    ("entry", entry),
    ("chat_command", chat_command),
    ("chat_event", chat_event),
    ("chat_apply", chat_apply),
    ("chat_state", chat_state),
    ("superblock", superblock),
    ("slot", slot),
    ("export", export),
];

const NEVER_FULL: &str = "a Vec is never full";

/// Fuzzes a frame header and payload, both as given and with valid digests.
pub fn frame(bytes: &[u8]) {
    let Some((header, payload)) = bytes.split_first_chunk::<FRAME_HEADER>() else { return };
    let _ = FrameHeader::decode(header, payload.len());
    let mut header = *header;
    // For a request, the digest of its own header covers the rest.
    let is_request = header[offset_of!(FrameHeader, command)] == frame::Command::Request as u8;
    let covered = if is_request { payload.len().min(REQUEST_HEADER) } else { payload.len() };
    let inner = Digest::of(&payload[..covered]);
    header[32..64].copy_from_slice(if payload.is_empty() { &[0; 32] } else { &inner.0 });
    let outer = Digest::of(&header[32..192]);
    header[..32].copy_from_slice(&outer.0);
    let Ok(decoded) = FrameHeader::decode(&header, payload.len()) else { return };
    assert_eq!(decoded.as_bytes(), header, "a header round-trips");
    assert_eq!(decoded.command() as u8, decoded.command);
    let joined = Frame::join(decoded, message(payload));
    if !decoded.command().carries_entry() {
        assert_eq!(joined.is_ok(), decoded.payload_len() == payload.len(), "only the size could be wrong");
    }
}

fn message(payload: &[u8]) -> Option<SharedBuffer> {
    let pool = Pool::new(&[Class { size: payload.len().max(1), count: 1 }]);
    let mut draft = pool.draft(payload.len())?;
    draft.extend(payload).expect("the buffer is large enough");
    (!payload.is_empty()).then(|| draft.seal())
}

/// Fuzzes a log entry, both as given and with a valid size and digest.
pub fn entry(bytes: &[u8]) {
    let _ = EntryHeader::split(bytes);
    let Some((header, body)) = bytes.split_first_chunk::<ENTRY_HEADER>() else { return };
    let mut repaired = bytes.to_vec();
    repaired[48..80].copy_from_slice(&Digest::of(body).0);
    repaired[104..108].copy_from_slice(&u32::try_from(bytes.len()).unwrap_or(0).to_le_bytes());
    if let Some((decoded, inside)) = EntryHeader::split(&repaired) {
        assert_eq!((decoded.as_bytes(), inside), (&repaired[..header.len()], body));
    }
    let mut walked = 0;
    for (request, commands) in Requests::new(body) {
        walked += size_of_val(&request) + commands.len();
        let _ = RequestKind::from_code(request.kind.get());
    }
    assert!(walked <= body.len());
}

/// Fuzzes a sequence of chat commands.
pub fn chat_command(bytes: &[u8]) {
    let mut reader = Reader::new(bytes);
    let mut again = Vec::new();
    while let Ok(command) = Command::decode(&mut reader) {
        let before = again.len();
        command.encode(&mut again).expect(NEVER_FULL);
        assert_eq!(again.len() - before, command.size());
        assert_eq!(again[before..], bytes[before..again.len()], "a command is canonically encoded");
    }
}

/// Fuzzes the other chat messages between edges and replicas: events, queries, outcomes and answers.
pub fn chat_event(bytes: &[u8]) {
    let mut reader = Reader::new(bytes);
    let mut again = Vec::new();
    while let Ok(event) = RoomEvent::decode(&mut reader) {
        let before = again.len();
        event.encode(&mut again).expect(NEVER_FULL);
        assert_eq!(again.len() - before, event.size());
        // The origin of an entry in a global room follows, and counts toward the length.
        let end = bytes.len() - reader.rest().len();
        if end > again.len() && matches!(event, RoomEvent::Message(_)) {
            again[before..][..4].copy_from_slice(&bytes[before..][..4]);
            again.extend_from_slice(&bytes[again.len()..end]);
        }
        assert_eq!(again[before..], bytes[before..again.len()], "an event is canonically encoded");
    }
    again.clear();
    if let Ok(query) = Query::decode(bytes) {
        query.encode(&mut again).expect(NEVER_FULL);
        assert_eq!(again, bytes, "a query is canonically encoded");
    }
    again.clear();
    if let Ok(outcome) = Outcome::decode(&mut Reader::new(bytes)) {
        outcome.encode(&mut again).expect(NEVER_FULL);
        assert_eq!(again, bytes[..again.len()], "an outcome is canonically encoded");
    }
    again.clear();
    if let Ok(head) = AnswerHead::decode(&mut Reader::new(bytes)) {
        head.encode(&mut again).expect(NEVER_FULL);
        assert_eq!(again, bytes[..again.len()], "the head of an answer is canonically encoded");
    }
}

/// Fuzzes the state machine with requests, each prefixed by a length byte. The resulting state must survive a
/// checkpoint and reload.
pub fn chat_apply(bytes: &[u8]) {
    let mut chat = new_chat();
    let (mut reply, mut feed) = (Vec::new(), Vec::new());
    let mut at = At { op: 1, index: 0, time: 1_700_000_000_000_000_000 };
    let mut input = Unstructured::new(bytes);
    while !input.is_empty() {
        let Chunk { len, bytes: commands } = take(&mut input);
        reply.clear();
        feed.clear();
        let session = 1 + u64::from(len) % 3;
        let count = chat.apply(at, session, commands, &mut reply, &mut feed);
        assert_eq!(reply.len(), count as usize * 80, "an outcome for each command");
        at = At { op: at.op + 1, index: 0, time: at.time + 1_000_000 };
        let mut answer = Vec::new();
        assert_eq!(chat.query(commands, &mut NoBlocks, &mut answer), Ok(()), "all data is in memory");
    }
    let mut state = Vec::new();
    chat.encode(&mut state);
    let mut blocks = BTreeMap::new();
    let checkpoint = checkpoint_of(&mut chat, at.op, &[], &mut blocks);
    let forest = opened(&chat, checkpoint, &blocks).expect("an unmodified checkpoint opens");
    let mut other = new_chat();
    assert_eq!(other.restore(forest), Ok(()), "an unmodified checkpoint restores");
    let mut again = Vec::new();
    other.encode(&mut again);
    assert!(state == again, "equal states give equal bytes");
}

/// Fuzzes the table rows of a checkpoint. The input is a list of edits, each a table, a slot, an
/// offset and a change. An accepted state must keep working.
pub fn chat_state(bytes: &[u8]) {
    let mut chat = new_chat();
    let (mut reply, mut feed) = (Vec::new(), Vec::new());
    let encoded = commands();
    let at = At { op: 1, index: 0, time: 1_700_000_000_000_000_000 };
    chat.apply(at, 1, &encoded, &mut reply, &mut feed);
    let mut blocks = BTreeMap::new();
    let checkpoint = checkpoint_of(&mut chat, 2, &[], &mut blocks);
    let mut forest = opened(&chat, checkpoint, &blocks).expect("an unmodified checkpoint opens");
    for (table, slot, offset, change) in list::<(u8, u16, u16, u8)>(bytes) {
        let tables = &forest.shape().tables;
        let table = usize::from(table) % tables.len();
        // Mostly slots that are in use.
        let slot = u32::from(slot) % tables[table].slots;
        let slot = forest.slot_mut(table, slot);
        let place = usize::from(offset) % slot.len();
        slot[place] ^= change;
    }
    let mut other = new_chat();
    let is_sound = other.restore(forest).is_ok();
    assert!(is_sound || !bytes.is_empty(), "unmodified rows are a valid state");
    if is_sound {
        let at = At { op: 3, time: at.time + 1_000_000, ..at };
        other.apply(at, 2, &encoded, &mut reply, &mut feed);
        other.session_closed(At { op: 4, ..at }, 1, &mut feed);
        checkpoint_of(&mut other, 5, &[], &mut blocks);
    }
}

pub(crate) fn new_chat() -> Chat {
    let config = config();
    Chat::new(config.limits, &config.layout)
}

/// Commands that create a room, join it and publish.
pub(crate) fn commands() -> Vec<u8> {
    let (tenant, room, user) = (TenantId(1), "general", "ada");
    let publish = Command::Publish(Publish {
        tenant,
        room,
        user,
        key: Key::new(1_700_000_000_000, [7; 10]),
        kind: 1,
        parent: 0,
        expect_seq: Some(0),
        salt: [5; 16],
        content_type: "application/json",
        body: br#"{"text":"Hello"}"#,
    });
    let mut bytes = Vec::new();
    for command in [Command::RoomOpen { tenant, room, user }, Command::Enter { tenant, room, user }, publish]
    {
        command.encode(&mut bytes).expect(NEVER_FULL);
    }
    bytes
}

/// Checkpoints a state machine at this op, from existing and new blocks.
pub(crate) fn checkpoint_of(
    chat: &mut Chat,
    op: u64,
    tail: &[u8],
    blocks: &mut BTreeMap<BlockRef, Vec<u8>>,
) -> Checkpoint {
    let forest = chat.forest_mut();
    forest.freeze(op, tail);
    forest.begin();
    loop {
        for reference in forest.wanted().copied().collect::<Vec<_>>() {
            forest.give(&reference, &blocks[&reference]).expect("the block was created here");
        }
        let standing = forest.advance(1).expect("a few rows and messages fit the grid");
        while let Some((reference, payload)) = forest.writer().next_write() {
            blocks.insert(reference, payload.to_vec());
            forest.writer().written(reference.address);
        }
        if standing == Standing::Complete {
            return forest.newest().expect("it is complete");
        }
    }
}

/// Opens a checkpoint as a forest, if it is valid.
pub(crate) fn opened(
    chat: &Chat,
    checkpoint: Checkpoint,
    blocks: &BTreeMap<BlockRef, Vec<u8>>,
) -> Option<Forest> {
    let mut opening = Opening::new(chat.forest().shape().clone(), checkpoint);
    while let Some(reference) = opening.wanted().first() {
        opening.give(blocks.get(reference)?).ok()?;
    }
    opening.done()
}

/// Fuzzes a corrupted superblock zone. The input is a list of edits for `damage`. The raw input is
/// also parsed as a zone.
pub fn superblock(bytes: &[u8]) {
    let _ = Superblock::open(bytes);
    let sound = Superblock::born(config(), Members::first(3, 2).expect("a majority"));
    let mut zone = sound.zone();
    damage(&mut zone, bytes);
    if let Ok(opened) = Superblock::open(&zone) {
        assert_eq!(opened, sound, "damage is noticed or has no effect");
        assert!([0, 2].contains(&sound.weaker_pair(&zone)));
    }
}

/// Fuzzes a corrupted log slot in the same way. A corrupted entry must never be read as a different entry.
pub fn slot(bytes: &[u8]) {
    let config = config();
    let place = config.place(Zone::Wal);
    let offset = config.layout.slot_offset(3);
    let body = vec![7; 5000];
    let mut header = config.root();
    header.op = 11.into();
    header.view = 2.into();
    header.body = Digest::of(&body);
    header.size = u32::try_from(ENTRY_HEADER + body.len()).expect("small").into();
    let entry = [header.as_bytes(), &body].concat();
    let mut image = vec![0; config.layout.slot_sectors as usize * SECTOR];
    sector::seal(place, offset, Stamp { op: 11, view: 2, witness: 10, index: 0 }, &entry, &mut image);
    damage(&mut image, bytes);
    let mut scratch = Vec::new();
    match examine(place, &config.layout, offset, &image, &mut scratch) {
        SlotFound::Entry { header: found, .. } => {
            assert_eq!((found, scratch), (header, entry), "the entry that was written");
        }
        SlotFound::Blank => assert!(image.iter().all(|byte| *byte == 0), "blank is all zero"),
        SlotFound::Torn { .. } | SlotFound::Faulty(_) => {}
    }
}

/// Fuzzes an exported room, both as given and with recomputed chain values and digest. Flipping a bit in a
/// valid export must invalidate it.
pub fn export(bytes: &[u8]) {
    let mut text = bytes.to_vec();
    let mut repaired = Vec::new();
    let verified = loop {
        match verified(&text) {
            Ok(verified) => break verified,
            Err(wrong) => {
                let Some(better) = repair(&text, &wrong) else { return };
                assert!(
                    !repaired.contains(&(wrong.line, wrong.what)),
                    "a repaired field is still wrong: {wrong}"
                );
                repaired.push((wrong.line, wrong.what));
                text = better;
            }
        }
    };
    let Verified { head, count, erased, chain, unproven, .. } = verified;
    assert_eq!(head.first + count, head.head + 1, "a line for each message");
    assert!(erased.max(unproven) <= count);
    let at = (usize::from(chain.0[0]) << 8 | usize::from(chain.0[1])) % text.len();
    text[at] ^= 1 << (chain.0[2] % 8);
    assert!(self::verified(&text).is_err(), "a bit of byte {at} changed undetected");
}

fn verified(text: &[u8]) -> Result<Verified, Wrong> {
    let mut verifier = Verifier::default();
    text.split_inclusive(|byte| *byte == b'\n').try_for_each(|line| verifier.line(line))?;
    verifier.finish()
}

/// Replaces the wrong digest in the text with the expected one.
fn repair(text: &[u8], wrong: &Wrong) -> Option<Vec<u8>> {
    let Wrong { line, what: what @ ("chain" | "sha256"), expected, found } = wrong else { return None };
    let number = usize::try_from(line - 1).ok()?;
    let mut lines: Vec<&[u8]> = text.split_inclusive(|byte| *byte == b'\n').collect();
    let field = |digits: &str| format!("\"{what}\":\"{digits}\"");
    let line = std::str::from_utf8(lines.get(number)?).ok()?;
    let (before, behind) = line.rsplit_once(&field(found))?;
    let line = [before, &field(expected.get(..found.len())?), behind].concat();
    lines[number] = line.as_bytes();
    Some(lines.concat())
}

/// A small shard.
pub(crate) fn config() -> ShardConfig {
    ShardConfig {
        cluster: ClusterId(1),
        shard: ShardId(1),
        replica: ReplicaId(0),
        pipeline: 4,
        sessions: 8,
        window: 4,
        layout: Layout { wal_slots: 32, slot_sectors: 3, block_sectors: 2, blocks_max: 1024, grid_step: 8 },
        // Small tables, because each input creates several state machines.
        limits: Limits { keys: 128, present: 32, ..Limits::tiny() },
    }
}

/// Applies edits of a three-byte offset and one byte to XOR. An offset beyond the end zeroes a whole sector
/// instead.
fn damage(image: &mut [u8], bytes: &[u8]) {
    for (low, high, change) in list::<(u16, u8, u8)>(bytes) {
        let at = usize::from(low) | usize::from(high) << 16;
        if let Some(byte) = image.get_mut(at) {
            *byte ^= change;
        } else {
            let sectors = image.len() / SECTOR;
            image[at % sectors * SECTOR..][..SECTOR].fill(0);
        }
    }
}
