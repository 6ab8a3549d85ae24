//! Unit tests of a single replica's rules: put it into a state, give it one input, and inspect it.
//!
//! In a cluster (`core/tests`) another rule or the next timer often masks a broken rule, and some states
//! take a long scenario to reach. Here no peer answers and no timer fires. Tests that need a disk use
//! [`disk`].

/// A frame as the replica would build it, with these fields overridden.
macro_rules! frame {
    ($one:expr, $command:ident $(, $field:ident = $value:expr)+) => {{
        let mut frame = $one.frame(Command::$command);
        $(frame.header.$field.set($value);)+
        frame
    }};
}

mod blank_slots;
mod blocks;
mod caches;
mod capacity;
mod checkpoints;
mod disk;
mod edges;
mod leadership;
mod log;
mod maintenance;
mod members;
mod mirror_sources;
mod mirror_streams;
mod mirrors;
mod peers;
mod reads;
mod repair;
mod requests;
mod startup;
mod time;
mod transfer;
mod views;

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use zerocopy::IntoBytes;

use self::disk::Stored;
use super::checkpoint::superblock_writer::Writer;
use super::diagnostics::marks::Mark;
use super::disk_token::Waits;
use super::log::pipeline::Pending;
use super::replica::{Ignored, Replica, ShardConfig, StartOptions, Status, Timer, pool_classes};
use crate::chat::{Chat, Limits};
use crate::errors::ErrorCode;
use crate::io::{DiskError, DiskOp, Effect, Effects, Event, Fatal};
use crate::machine::Machine as _;
use crate::pool::{Class, Pool, SharedBuffer};
use crate::shard::membership::{Change, Members};
use crate::store::grid::block::BlockRef;
use crate::store::layout::{Layout, SECTOR};
use crate::store::superblock::Superblock;
use crate::types::{Address, ClusterId, EdgeId, Instant, Now, ReplicaId, ShardId, TenantId, UnixNanos};
use crate::wire::entry::{Digest, ENTRY_HEADER, ENTRY_VERSION, EntryHeader, RequestHeader, RequestKind};
use crate::wire::flags::prepare::OF_THE_VIEW;
use crate::wire::flags::query::LINEARIZABLE;
use crate::wire::frame::{Command, Frame, FrameHeader};

type One = Replica<Chat>;

const MOMENT: Duration = Duration::from_nanos(1);
const NOW: Now = Now { mono: Instant(100_000_000_000), wall: UnixNanos(1_700_000_000_000_000_000) };
const IDS: [ReplicaId; 3] = [ReplicaId(0), ReplicaId(1), ReplicaId(2)];
const NEWCOMER: ReplicaId = ReplicaId(3);
const EDGE: EdgeId = EdgeId(7);

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// An interval has 16 ops, and the pipeline 4.
fn config(me: u16) -> ShardConfig {
    let layout = Layout { wal_slots: 32, slot_sectors: 2, block_sectors: 2, blocks_max: 1024, grid_step: 16 };
    let (cluster, shard, replica, limits) = (ClusterId(1), ShardId(1), ReplicaId(me), Limits::tiny());
    ShardConfig { cluster, shard, replica, pipeline: 4, sessions: 4, window: 4, layout, limits }
}

fn voters(many: u8) -> Members {
    Members::first(many, many / 2 + 1).unwrap()
}

/// One of three, normal in view 0, which replica 0 leads. Its log is empty.
fn replica(me: u16) -> One {
    one_of(voters(3), me)
}

fn one_of(members: Members, me: u16) -> One {
    normal_on(Superblock::born(config(me), members), StartOptions::with_seed([7; 32]))
}

fn normal_on(superblock: Superblock, start: StartOptions) -> One {
    let config = &superblock.config;
    let (pool, chat) = (Pool::lazy(&pool_classes(config, 8)), Chat::new(config.limits, &config.layout));
    let mut one = Replica::new(Writer::new(superblock, 0), chat, pool, start);
    one.now = NOW;
    one.enter(Status::Normal);
    if one.is_primary() {
        one.become_primary(&mut vec![]);
        one.find_inherited_change(&mut vec![]);
    } else {
        one.become_backup();
    }
    one
}

/// Advances time without contact from any peer.
fn wait(one: &mut One, time: Duration) {
    one.now =
        Now { mono: one.now.mono.after(time), wall: UnixNanos(one.now.wall.0 + time.as_nanos() as u64) };
}

/// Advances time, with both peers in contact and answering.
fn pass(one: &mut One, time: Duration) {
    wait(one, time);
    one.peer_seen_at.fill(&one.now.mono);
    IDS.into_iter().for_each(|id| one.detector.note_answered(id, one.now.mono));
}

/// Asserts that a condition becomes true exactly when `time` has [passed](pass).
#[track_caller]
fn holds_after(one: &mut One, time: Duration, mut holds: impl FnMut(&mut One) -> bool) {
    assert!(!holds(one), "at once");
    pass(one, time - MOMENT);
    assert!(!holds(one), "too early");
    pass(one, MOMENT);
    assert!(holds(one), "too late");
}

/// Asserts that a condition holds for a fresh value, and that each flaw alone makes it false.
#[track_caller]
fn holds_unless<T>(make: impl Fn() -> T, holds: impl Fn(&mut T) -> bool, flaws: &[fn(&mut T)]) {
    assert!(holds(&mut make()), "without a flaw");
    for (number, flaw) in flaws.iter().enumerate() {
        let mut flawed = make();
        flaw(&mut flawed);
        assert!(!holds(&mut flawed), "flaw {number}");
    }
}

fn lose_state(one: &mut One) {
    one.state_lost = true;
}

fn ask_for_state(one: &mut One) {
    one.start_sync(IDS[0], &mut vec![]);
}

fn leave_view(one: &mut One) {
    one.enter_view_change(one.view + 1);
}

fn leave_buffers(one: &mut One, count: usize) {
    one.pool = Pool::lazy(&[Class { size: 2 * SECTOR, count }]);
}

/// Queues a request.
fn want_entry(one: &mut One) {
    one.enqueue(Pending::Expire { client: 1, session: 1 });
}

/// Submits a linearizable read.
fn want_read(one: &mut One) {
    one.on_query(EDGE, &frame!(one, Query, flags = LINEARIZABLE), &mut vec![]);
}

/// Time until a timer fires.
fn timer(one: &One, which: Timer) -> Option<Duration> {
    let mut timers = one.timers.clone();
    loop {
        let (at, timer) = timers.next()?;
        if timer == which {
            return Some(at.since(one.now.mono));
        }
        timers.clear(timer);
    }
}

fn ignored(one: &One, why: Ignored) -> u64 {
    one.ignored()[why as usize]
}

fn effects_of(act: impl FnOnce(&mut Effects)) -> Effects {
    let mut effects = Effects::new();
    act(&mut effects);
    effects
}

/// The frames that `act` sends to peers, with their receivers.
fn frames_of(act: impl FnOnce(&mut Effects)) -> Vec<(u16, Frame)> {
    let frame = |effect| match effect {
        Effect::Send { to: Address::Replica { replica, .. }, frame } => Some((replica.0, frame)),
        _ => None,
    };
    effects_of(act).into_iter().filter_map(frame).collect()
}

fn commands_of(act: impl FnOnce(&mut Effects)) -> Vec<(u16, Command)> {
    frames_of(act).iter().map(|(to, frame)| (*to, frame.header.command())).collect()
}

/// The headers of all frames that `act` sends.
fn sent_by(act: impl FnOnce(&mut Effects)) -> Vec<FrameHeader> {
    sent(&effects_of(act))
}

fn sent(effects: &Effects) -> Vec<FrameHeader> {
    let header = |effect: &Effect| match effect {
        Effect::Send { frame, .. } => Some(frame.header),
        _ => None,
    };
    effects.iter().filter_map(header).collect()
}

fn sends(effects: &Effects, command: Command) -> bool {
    sent(effects).iter().any(|header| header.command() == command)
}

fn exit_reason(effects: &Effects) -> Option<Fatal> {
    effects.iter().find_map(|effect| if let Effect::Stop(why) = effect { Some(*why) } else { None })
}

/// The submitted disk operations.
fn submitted(effects: &Effects) -> Vec<Waits> {
    let waits = |effect: &Effect| if let Effect::Disk(op) = effect { Some(disk::waits(op)) } else { None };
    effects.iter().filter_map(waits).collect()
}

fn submitted_by(act: impl FnOnce(&mut Effects)) -> Vec<Waits> {
    submitted(&effects_of(act))
}

fn turn(one: &mut One) -> Effects {
    effects_of(|effects| one.turn_ended(one.now, effects))
}

/// Delivers a frame from a peer's first incarnation through dispatch. `counter` is its replay counter.
fn receive(one: &mut One, from: ReplicaId, counter: u64, mut frame: Frame) -> Effects {
    frame.seal(one.peer(from), one.address(), 1, counter);
    effects_of(|effects| one.on_frame(one.peer(from), frame, effects))
}

fn carrying(one: &One, bytes: &[u8], frame: Frame) -> Frame {
    Frame { payload: Some(message(one, bytes)), ..frame }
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

/// Extends the log to `head` with entries that are known, but neither durable nor cached.
fn know_log(one: &mut One, head: u64) {
    headers(one, head)[1..].iter().for_each(|header| one.journal.append(*header, header.digest()));
}

fn message(one: &One, bytes: &(impl IntoBytes + zerocopy::Immutable + ?Sized)) -> SharedBuffer {
    let mut draft = one.pool.draft(bytes.as_bytes().len()).unwrap();
    draft.extend(bytes.as_bytes()).unwrap();
    draft.seal()
}

/// Makes the wanted superblock durable.
fn flush_superblock(one: &mut One) {
    let mut effects = effects_of(|effects| one.superblock.pump(&one.pool, effects));
    while effects.pop().is_some() {
        one.superblock.written(None, &one.pool, &mut effects);
    }
}

/// Extends the log to `head` with entries that are durable but not cached.
fn have_log(one: &mut One, head: u64) {
    know_log(one, head);
    (1..=head).for_each(|op| make_durable(one, op));
    one.writes.reset(head);
}

fn make_durable(one: &mut One, op: u64) {
    let slot = one.journal.get_mut(op).unwrap();
    slot.durable = slot.digest;
}

/// Caches an entry of [`headers`].
fn cache(one: &mut One, op: u64) {
    one.journal.get_mut(op).unwrap().entry = Some(message(one, &one.header(op).unwrap()));
}

/// The ops whose entries are in memory.
fn cached(one: &One) -> Vec<u64> {
    (1..=one.journal.head)
        .filter(|op| one.journal.get(*op).is_some_and(|slot| slot.entry.is_some()))
        .collect()
}

/// Marks the log as executed up to `op`, without executing it.
fn skip_to(one: &mut One, op: u64) {
    one.adopt(one.header(op).unwrap());
}

/// A request of [`EDGE`].
fn request(kind: RequestKind, session: u64, number: u64, commands: &[u8]) -> Vec<u8> {
    let header = RequestHeader {
        client: EDGE.0.into(),
        session: session.into(),
        number: number.into(),
        size: (commands.len() as u32).into(),
        kind: (kind as u32).into(),
        digest: RequestHeader::digest_of(commands).into(),
    };
    [header.as_bytes(), commands].concat()
}

/// Appends and caches an entry with these requests. Its timestamp is [`NOW`] plus a millisecond per op.
fn append(one: &mut One, requests: &[u8]) {
    let (op, before) = (one.journal.head + 1, one.header(one.journal.head).unwrap());
    let header = EntryHeader {
        op: op.into(),
        parent: before.digest(),
        body: Digest::of(requests),
        size: ((ENTRY_HEADER + requests.len()) as u32).into(),
        timestamp: (NOW.wall.0 + op * 1_000_000).into(),
        config: one.members.number.into(),
        ..before
    };
    one.journal.append(header, header.digest());
    one.journal.get_mut(op).unwrap().entry = Some(message(one, &[header.as_bytes(), requests].concat()[..]));
}

/// Like [`append`], and also commits and executes the entry.
fn execute(one: &mut One, requests: &[u8]) -> Effects {
    append(one, requests);
    one.commit_max = one.journal.head;
    effects_of(|effects| one.execute_committed(effects))
}

/// The primary of three replicas. Op 1, which all have, registered session 1 of [`EDGE`].
fn serving() -> One {
    let mut one = replica(0);
    execute(&mut one, &request(RequestKind::Register, 0, 0, &[]));
    make_durable(&mut one, 1);
    one.advance_durable(&mut vec![]);
    IDS[1..].iter().for_each(|id| acknowledge(&mut one, *id, 1));
    one
}

fn acknowledge(one: &mut One, from: ReplicaId, op: u64) {
    let mut ok = frame!(one, PrepareOk, op = op);
    ok.header.set_entry_digest(one.journal.digest(op).unwrap().half());
    one.on_prepare_ok(from, &ok, &mut vec![]);
}

/// The primary sends an entry without requests.
fn prepare(one: &mut One, header: &EntryHeader) -> Effects {
    let frame =
        carrying(one, header.as_bytes(), frame!(one, Prepare, op = header.op.get(), flags = OF_THE_VIEW));
    effects_of(|effects| one.on_prepare(IDS[0], &frame, effects))
}

/// Records an instant clock sample from a peer whose clock is `ahead` of ours.
fn sample_clock(one: &mut One, from: ReplicaId, ahead: Duration) {
    let wall = u128::from(one.now.wall.0) + ahead.as_nanos();
    one.note_answer(from, &frame!(one, Pong, nonce = wall << 64 | one.time_probe_nonce()));
}

/// The first three, and [`NEWCOMER`] as a standby.
fn with_standby() -> Members {
    voters(3).after(&Change::Standby { id: NEWCOMER, address: Vec::new() }, IDS[0], 0).unwrap()
}

fn with_fourth_voter() -> Members {
    with_standby().after(&Change::Promote { id: NEWCOMER }, IDS[0], 0).unwrap()
}

/// Starts writing a new membership to the superblock.
fn learn_of_standby(one: &mut One) {
    one.superblock.change(|superblock| superblock.members = with_standby());
}

fn adopt_members(one: &mut One, members: Members) -> Effects {
    one.superblock.change(|superblock| superblock.members = members);
    flush_superblock(one);
    effects_of(|effects| one.members_settled(effects))
}

fn encoded(members: &Members) -> Vec<u8> {
    let mut bytes = Vec::new();
    members.encode(&mut bytes);
    bytes
}
