//! Fuzz targets for on-disk data with valid tags and digests, so that the content itself must be validated.
//!
//! Invariant: no content causes a panic, and accepted content re-encodes to the same bytes.

use std::collections::BTreeMap;

use arbitrary::Unstructured;
use tigerchat_core::chat::{Chat, LIMITS};
use tigerchat_core::directory::{self, DirectoryLog, Observed, balancer};
use tigerchat_core::machine::{At, Machine as _};
use tigerchat_core::offline::{Stopped, verify};
use tigerchat_core::shard::membership::{Change, Members};
use tigerchat_core::store::forest::{Checkpoint, Opening};
use tigerchat_core::store::grid::block::{self, BLOCK_HEADER, BlockRef, Kind};
use tigerchat_core::store::layout::{Layout, PAYLOAD, SECTOR, SUPERBLOCK_COPIES};
use tigerchat_core::store::sector::{self, Found, Stamp, Zone};
use tigerchat_core::store::superblock::{CheckpointRef, ShardConfig, Superblock};
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::EntryHeader;
use zerocopy::{FromBytes, IntoBytes};

use super::input::{below, list};
use crate::targets::{self, Target};

/// This module's targets, by corpus name.
pub const DISK_TARGETS: &[(&str, Target)] = &[
    ("sector", sector),
    ("members", members),
    ("directory", directory),
    ("superblock_inside", superblock_inside),
    ("block", block),
    ("checkpoint", checkpoint),
];

/// Fuzzes one sector. It must read as blank, valid or corrupt, and never as valid at another location.
pub fn sector(bytes: &[u8]) {
    let (place, elsewhere) = (config().place(Zone::Wal), config().place(Zone::Grid));
    let offset = 8 * SECTOR as u64;
    let mut bare = bytes.to_vec();
    bare.resize(SECTOR, 0);
    let found = sector::open(place, offset, &bare, &mut Vec::new());
    assert_eq!(found == Found::Blank, bare.iter().all(|byte| *byte == 0), "blank is all zero");
    let payload = &bytes[..bytes.len().min(PAYLOAD)];
    let stamp = Stamp { op: 9, view: 2, witness: 8, index: 1 };
    sector::seal(place, offset, stamp, payload, &mut bare);
    assert_eq!(sector::open(place, offset, &bare, &mut Vec::new()), Found::Valid(stamp));
    assert!(sector::payloads(&bare).all(|inside| inside.starts_with(payload)));
    assert_eq!(
        sector::open(place, offset + SECTOR as u64, &bare, &mut Vec::new()),
        Found::Corrupt,
        "in another place"
    );
    assert_eq!(sector::open(elsewhere, offset, &bare, &mut Vec::new()), Found::Corrupt, "in another zone");
}

/// Fuzzes the directory's log, followed by the nodes' reports, and runs the balancer on both.
pub fn directory(bytes: &[u8]) {
    let (mut reader, mut log, mut observed) =
        (Reader::new(bytes), DirectoryLog::default(), Observed::default());
    while let Ok(entry) = reader.long() {
        match directory::Change::decode(entry) {
            Ok(change) => {
                assert_eq!(change.encode(), entry, "changes are canonically encoded");
                log.append(log.directory().version + 1, entry);
            }
            Err(_) => observed = Observed::decode(entry).unwrap_or_default(),
        }
    }
    assert_eq!(DirectoryLog::decode(log.bytes()).expect("it was applied").directory(), log.directory());
    let _ = (log.directory().shard_map(), balancer::forecast(log.directory(), &observed, 16));
}

/// Fuzzes member lists and membership changes.
pub fn members(bytes: &[u8]) {
    let mut reader = Reader::new(bytes);
    if let Ok(members) = Members::decode(&mut reader) {
        let mut again = Vec::new();
        members.encode(&mut again);
        assert_eq!(again, bytes[..bytes.len() - reader.rest().len()], "members are canonically encoded");
        if let Ok(change) = Change::decode(reader.rest()) {
            for leader in 0..4 {
                let _ = members.after(&change, ReplicaId(leader), u64::from(leader));
            }
        }
    }
    if let Ok(change) = Change::decode(bytes) {
        assert_eq!(change.encode(), bytes, "a change is canonically encoded");
    }
}

/// Fuzzes superblock fields after the magic number, under valid tags. The input is a list of edits, each an
/// offset, a change and an unused byte.
pub fn superblock_inside(bytes: &[u8]) {
    let sound = Superblock::born(config(), Members::first(3, 2).expect("a majority"));
    let zone = sound.zone();
    let mut payload = sector::payloads(&zone[..Superblock::COPY]).collect::<Vec<_>>().concat();
    for (offset, change, _) in list::<(u16, u8, u8)>(bytes) {
        if let Some(byte) = payload.get_mut(usize::from(offset)) {
            *byte ^= change;
        }
    }
    let mut again = vec![0; zone.len()];
    for (copy, image) in again.as_chunks_mut::<{ Superblock::COPY }>().0.iter_mut().enumerate() {
        seal_copy(copy, &payload, image);
    }
    if let Ok(opened) = Superblock::open(&again) {
        assert_eq!(
            Superblock::open(&opened.zone()).as_ref(),
            Ok(&opened),
            "an opened superblock round-trips"
        );
        assert_eq!(Superblock::read_copies(&again).iter().flatten().count(), SUPERBLOCK_COPIES);
    }
}

/// Recomputes a copy's tag over its modified cluster, shard and sequence (`docs/reference/data-file.md`).
fn seal_copy(copy: usize, payload: &[u8], image: &mut [u8]) {
    const CLUSTER: usize = 24;
    const SEQUENCE: usize = CLUSTER + 16 + 4 + 2 + 4 + 20 + LIMITS;
    let mut reader = Reader::new(&payload[CLUSTER..]);
    let cluster = ClusterId(reader.u128().expect("the payload is long enough"));
    let shard = ShardId(reader.u32().expect("the payload is long enough"));
    let place = ShardConfig { cluster, shard, ..config() }.place(Zone::Superblock);
    let op = Reader::new(&payload[SEQUENCE..]).u64().expect("the payload is long enough");
    let stamp = Stamp { op, view: copy as u64, witness: 0, index: 0 };
    sector::seal(place, Superblock::copy_offset(copy), stamp, payload, image);
}

/// Fuzzes a block: one byte for its kind, then its body, under a valid digest. The block must round-trip, and
/// corruption must be detected. A root block is also opened. The raw input is also parsed as a block.
pub fn block(bytes: &[u8]) {
    const KINDS: [Kind; 4] = [Kind::Root, Kind::Manifest, Kind::FreeSet, Kind::Records];
    let mut input = Unstructured::new(bytes);
    let (kind, body) = (KINDS[below(&mut input, KINDS.len())], input.take_rest());
    let (config, address) = (config(), 3);
    let (place, grid) = (config.place(Zone::Grid), config.layout.grid());
    let mut payload = Vec::new();
    block::begin(kind, address, 1, &mut payload);
    payload.extend_from_slice(&body[..body.len().min(grid.body_max())]);
    let reference = block::finish(&grid, &mut payload);
    let mut image = vec![0; grid.block_bytes()];
    block::seal(place, &grid, &reference, &payload, &mut image);
    let mut read = Vec::new();
    assert_eq!(block::open(place, &grid, &reference, &image, &mut read), Ok(()));
    assert_eq!(read, payload, "the block round-trips");
    image[body.len() % SECTOR] ^= 1;
    assert!(block::open(place, &grid, &reference, &image, &mut read).is_err() && read.is_empty());
    assert!(block::open(place, &grid, &reference, bytes, &mut read).is_err(), "a wrong digest is rejected");
    let shape = targets::new_chat().forest().shape().clone();
    let root = Checkpoint { number: 1, op: 16, root: reference };
    let mut opening = Opening::new(shape, root);
    let taken = opening.give(&payload);
    assert!(taken.is_err() || kind == Kind::Root, "only a root block opens as a root");
}

/// Fuzzes a data file's checkpoint. The input is a list of edits, each a block, an offset and a change; all
/// digests are then recomputed. The replica must load the checkpoint or treat its state as lost, and never
/// exit.
pub fn checkpoint(bytes: &[u8]) {
    let config = config();
    let op = config.layout.interval();
    let mut header = EntryHeader::read_from_bytes(config.root().as_bytes()).expect("as long");
    header.op = op.into();
    let mut chat = Chat::new(config.limits, &config.layout);
    let at = At { op: 1, index: 0, time: 1_700_000_000_000_000_000 };
    chat.apply(at, 1, &targets::commands(), &mut Vec::new(), &mut Vec::new());
    let mut blocks = BTreeMap::new();
    let made = targets::checkpoint_of(&mut chat, op, &tail(&header), &mut blocks);
    let (root, blocks) = edited(&config, made.root, blocks, bytes);
    let mut superblock = Superblock::born(config, Members::first(3, 2).expect("a majority"));
    superblock.checkpoint = CheckpointRef { header, number: made.number, root };
    superblock.suffix = vec![header];
    (superblock.commit, superblock.witness) = (op, op);
    let file = data_file(&superblock, &blocks);
    let mut read = |offset, into: &mut [u8]| {
        let from = usize::try_from(offset).expect("a small file");
        file.get(from..from + into.len()).is_some_and(|found| {
            into.copy_from_slice(found);
            true
        })
    };
    let verified = verify(&mut read).expect("the superblock is intact");
    let stopped = Stopped::read(&mut read).expect("it has peers");
    assert_eq!(stopped.executed(), op, "no op follows the checkpoint");
    if stopped.is_state_lost() {
        assert!(bytes.len() >= 4, "an unmodified checkpoint opens");
    } else {
        assert!(verified.is_complete, "a checkpoint that loads also verifies");
        assert_eq!(verified.whole + verified.damaged.len() as u64, stopped.references().count() as u64);
    }
}

/// The replica's part of the manifest: the header, no sessions, and the initial members.
fn tail(header: &EntryHeader) -> Vec<u8> {
    let mut members = Vec::new();
    Members::first(3, 2).expect("a majority").encode(&mut members);
    let length = u32::try_from(members.len()).expect("small").to_le_bytes();
    [header.as_bytes(), &4_u64.to_le_bytes(), &[0; 4], &length, &members].concat()
}

/// Modifies blocks, children before parents, and updates the references to them.
fn edited(
    config: &ShardConfig,
    root: BlockRef,
    blocks: BTreeMap<BlockRef, Vec<u8>>,
    bytes: &[u8],
) -> (BlockRef, Vec<(BlockRef, Vec<u8>)>) {
    let grid = config.layout.grid();
    let rank = |reference: &BlockRef, payload: &[u8]| {
        let kind = block::check(&grid, reference, payload).expect("the block was created here").kind;
        match kind {
            Kind::Records | Kind::Pages | Kind::Wiped => 0,
            Kind::Index => 1,
            Kind::Manifest | Kind::FreeSet => 2,
            Kind::Root => 3,
        }
    };
    let mut blocks: Vec<(BlockRef, Vec<u8>)> = blocks.into_iter().collect();
    blocks.sort_by_key(|(reference, payload)| rank(reference, payload));
    for (block, offset, change) in list::<(u8, u16, u8)>(bytes) {
        let count = blocks.len();
        let payload = &mut blocks[usize::from(block) % count].1;
        let body = payload.len() - BLOCK_HEADER;
        let place = usize::from(offset) % body.max(1);
        if let Some(byte) = payload.get_mut(BLOCK_HEADER + place) {
            *byte ^= change;
        }
    }
    let mut newest = root;
    for at in 0..blocks.len() {
        let (before, after) = {
            let (reference, payload) = &mut blocks[at];
            (std::mem::replace(reference, block::finish(&grid, payload)), *reference)
        };
        let [old, new] = [before, after].map(|reference| {
            let mut name = Vec::new();
            reference.encode(&mut name);
            name
        });
        for (_, payload) in &mut blocks[at + 1..] {
            let found = payload.windows(old.len()).position(|window| window == old);
            if let Some(from) = found {
                payload[from..from + new.len()].copy_from_slice(&new);
            }
        }
        if before == root {
            newest = after;
        }
    }
    (newest, blocks)
}

/// A file with a superblock, an empty log, and these blocks.
fn data_file(superblock: &Superblock, blocks: &[(BlockRef, Vec<u8>)]) -> Vec<u8> {
    let layout = &superblock.config.layout;
    let (place, grid) = (superblock.config.place(Zone::Grid), layout.grid());
    let mut file = superblock.zone();
    file.resize(usize::try_from(layout.file_size_max()).expect("a small file"), 0);
    for (reference, payload) in blocks {
        let at = usize::try_from(grid.offset_of(reference.address)).expect("a small file");
        block::seal(place, &grid, reference, payload, &mut file[at..][..grid.block_bytes()]);
    }
    file
}

/// A configuration with a short log and space for only the smallest checkpoints.
fn config() -> ShardConfig {
    let layout = Layout { wal_slots: 8, slot_sectors: 2, block_sectors: 2, blocks_max: 256, grid_step: 8 };
    ShardConfig { layout, ..targets::config() }
}
