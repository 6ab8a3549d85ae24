//! Rules of one replica, each by itself: it is put into a state, told one thing, and looked at.
//!
//! In a cluster (`core/tests`) a rule that is broken is often made up for by another, or by the next timer, and some states take a
//! long story to reach. Here there is no disk, no peer, and no turn that ends.

mod edges;
mod leading;
mod log;
mod peers;

use alloc::vec::Vec;
use core::time::Duration;

use zerocopy::IntoBytes;

use super::membership::Members;
use super::replica::{Replica, ShardConfig, Start, Status, pool_classes};
use super::superblock::Writer;
use crate::chat::{Chat, Limits};
use crate::io::{Effect, Effects};
use crate::pool::{Message, Pool};
use crate::store::layout::Layout;
use crate::store::superblock::Superblock;
use crate::types::{Address, ClusterId, Instant, Now, ReplicaId, ShardId, UnixNanos};
use crate::wire::entry::{Digest, ENTRY_HEADER, ENTRY_VERSION, EntryHeader};
use crate::wire::frame::{Command, Frame};

type One = Replica<Chat>;

const MOMENT: Duration = Duration::from_nanos(1);
const IDS: [ReplicaId; 3] = [ReplicaId(0), ReplicaId(1), ReplicaId(2)];

/// One of three, normal in view 0, which replica 0 leads. Its log is empty.
fn replica(me: usize) -> One {
    let layout = Layout { wal_slots: 32, slot_sectors: 2, block_sectors: 2, blocks_max: 1024, grid_step: 16 };
    let (cluster, shard, replica, limits) = (ClusterId(1), ShardId(1), IDS[me], Limits::tiny());
    let config = ShardConfig { cluster, shard, replica, pipeline: 4, sessions: 4, window: 4, layout, limits };
    let pool = Pool::lazy(&pool_classes(&config, 8));
    let superblock = Writer::new(Superblock::born(config, Members::first(3, 2).unwrap()), 0);
    let mut one = Replica::new(superblock, Chat::new(limits, &layout), pool, Start::with_seed([7; 32]));
    one.now = Now { mono: Instant(100_000_000_000), wall: UnixNanos(1_700_000_000_000_000_000) };
    one.enter(Status::Normal);
    if me == 0 {
        one.become_primary(&mut Effects::new());
    } else {
        one.become_backup();
    }
    one
}

/// Time passes, in which both peers are heard and answer. No timer fires.
fn pass(one: &mut One, time: Duration) {
    one.now =
        Now { mono: one.now.mono.after(time), wall: UnixNanos(one.now.wall.0 + time.as_nanos() as u64) };
    one.peer_heard.fill(&one.now.mono);
    IDS.into_iter().for_each(|id| one.detector.note_answered(id, one.now.mono));
}

fn effects_of(act: impl FnOnce(&mut Effects)) -> Effects {
    let mut effects = Effects::new();
    act(&mut effects);
    effects
}

/// The frames to peers that something brings, and to whom each goes.
fn frames_of(act: impl FnOnce(&mut Effects)) -> Vec<(u16, Frame)> {
    let frame = |effect| match effect {
        Effect::Send { to: Address::Replica { replica, .. }, frame } => Some((replica.0, frame)),
        _ => None,
    };
    effects_of(act).into_iter().filter_map(frame).collect()
}

fn said_by(act: impl FnOnce(&mut Effects)) -> Vec<(u16, Command)> {
    frames_of(act).iter().map(|(to, frame)| (*to, frame.header.command())).collect()
}

/// Headers of entries without requests, from op 0 to `head`.
fn headers(one: &One, head: u64) -> Vec<EntryHeader> {
    let next = |before: &EntryHeader| {
        let (op, size) = ((before.op.get() + 1).into(), (ENTRY_HEADER as u32).into());
        let (parent, body) = (before.digest(), Digest::of(&[]));
        Some(EntryHeader { op, size, parent, body, version: ENTRY_VERSION, ..*before })
    };
    core::iter::successors(Some(one.config.root()), next).take(head as usize + 1).collect()
}

/// The log goes on to `head`: known, and neither durable nor in memory.
fn know_log(one: &mut One, head: u64) {
    headers(one, head)[1..].iter().for_each(|header| one.journal.append(*header, header.digest()));
}

fn message(one: &One, bytes: &(impl IntoBytes + zerocopy::Immutable)) -> Message {
    let mut draft = one.pool.draft(bytes.as_bytes().len()).unwrap();
    draft.extend(bytes.as_bytes()).unwrap();
    draft.seal()
}

/// Whatever was asked of the superblock becomes durable.
fn flush_superblock(one: &mut One) {
    let mut effects = effects_of(|effects| one.superblock.pump(&one.pool, effects));
    while effects.pop().is_some() {
        one.superblock.written(None, &one.pool, &mut effects);
    }
}
