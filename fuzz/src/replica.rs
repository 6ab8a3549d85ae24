//! A fuzz target that feeds a replica an arbitrary sequence of events: peer and edge frames with small field
//! values, entries that do or do not chain, late, failed or reordered disk completions, timers and restarts.
//!
//! Invariant: no event causes a panic, and a process never un-executes an op.
//!
//! Peers may be confused but are not Byzantine: an entry of a view has one parent, and only that view's
//! primary creates it.

use std::collections::BTreeMap;
use std::time::Duration;

use arbitrary::{Arbitrary, Unstructured};
use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::io::{DiskError, DiskOp, Effect, Event};
use tigerchat_core::pool::Pool;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::{Layout, SUPERBLOCK_ZONE};
use tigerchat_core::store::superblock::{ShardConfig, Superblock};
use tigerchat_core::types::{
    Address, ClusterId, EdgeId, Instant, Now, ReplicaId, ShardId, TenantId, UnixNanos,
};
use tigerchat_core::vsr::replica::{Replica, StartOptions, Status, pool_classes};
use tigerchat_core::wire::chat::Command as ChatCommand;
use tigerchat_core::wire::entry::{
    Digest, ENTRY_HEADER, ENTRY_VERSION, EntryHeader, RequestHeader, RequestKind,
};
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};
use zerocopy::IntoBytes;

use super::input::{below, near, take};
use crate::targets::Target;

/// This module's targets, by corpus name.
pub const REPLICA_TARGETS: &[(&str, Target)] = &[("replica", replica)];

const CLUSTER: ClusterId = ClusterId(1);
const SHARD: ShardId = ShardId(1);
const REPLICAS: u8 = 3;
/// The maximum number of events per input. The rest is ignored.
const EVENTS_MAX: usize = 400;
/// Headers in a suffix.
const SUFFIX: usize = 6;

/// Fuzzes a replica. Each event consumes a few input bytes.
pub fn replica(bytes: &[u8]) {
    let input = &mut Unstructured::new(bytes);
    let mut harness = Harness::new(ReplicaId(u16::from(take::<u8>(input) % REPLICAS)));
    for _ in 0..EVENTS_MAX {
        if input.is_empty() {
            break;
        }
        harness.step(input);
    }
}

/// The kind of an event. Its details follow in the input, and depend on the replica's state.
enum Step {
    CompleteOne,
    CompleteMany,
    PeerFrame,
    Prepare,
    Suffix,
    MakeEntry,
    EdgeFrame,
    Echo,
    Elapse,
    PeerReset,
    Restart,
    StartIfStopped,
}

impl Arbitrary<'_> for Step {
    fn arbitrary(input: &mut Unstructured<'_>) -> arbitrary::Result<Self> {
        Ok(match below(input, 64) {
            0..=7 => Self::CompleteOne,
            8..=23 => Self::CompleteMany,
            24..=27 => Self::PeerFrame,
            28..=39 => Self::Prepare,
            40..=43 => Self::Suffix,
            44..=51 => Self::MakeEntry,
            52..=55 => Self::EdgeFrame,
            56..=58 => Self::Echo,
            59 | 60 => Self::Elapse,
            61 => Self::PeerReset,
            62 => Self::Restart,
            _ => Self::StartIfStopped,
        })
    }
}

/// An entry that some primary has created.
#[derive(Clone)]
struct Made {
    header: EntryHeader,
    entry: Vec<u8>,
    parent: Option<usize>,
}

struct Harness {
    me: ReplicaId,
    config: ShardConfig,
    pool: Pool,
    disk: Vec<u8>,
    replica: Option<Replica<Chat>>,
    waiting: Vec<DiskOp>,
    sent: Vec<Frame>,
    made: Vec<Made>,
    now: Now,
    counter: u64,
    /// What was executed since the last start, and up to where.
    executed: BTreeMap<u64, Digest>,
    seen: u64,
}

impl Harness {
    fn new(me: ReplicaId) -> Self {
        let config = ShardConfig {
            cluster: CLUSTER,
            shard: SHARD,
            replica: me,
            pipeline: 2,
            sessions: 2,
            window: 2,
            layout: Layout { wal_slots: 8, slot_sectors: 2, block_sectors: 2, blocks_max: 256, grid_step: 8 },
            // Small tables: a checkpoint has them all.
            limits: Limits { keys: 64, present: 32, ..Limits::tiny() },
        };
        let members = Members::first(REPLICAS, 2).expect("two of three are a quorum");
        let mut disk = vec![0; usize::try_from(config.layout.file_size_max()).expect("small")];
        disk[..SUPERBLOCK_ZONE].copy_from_slice(&Superblock::born(config.clone(), members).zone());
        let root = Made { header: config.root(), entry: Vec::new(), parent: None };
        let mut harness = Self {
            me,
            pool: Pool::new(&pool_classes(&config, 8)),
            config,
            disk,
            replica: None,
            waiting: Vec::new(),
            sent: Vec::new(),
            made: vec![root],
            now: Now { mono: Instant(1_000_000_000), wall: UnixNanos(1_700_000_000_000_000_000) },
            counter: 0,
            executed: BTreeMap::new(),
            seen: 0,
        };
        harness.start();
        harness
    }

    fn step(&mut self, input: &mut Unstructured<'_>) {
        match take(input) {
            Step::CompleteOne => self.complete(input),
            Step::CompleteMany => (0..8).for_each(|_| self.complete(&mut Unstructured::new(&[]))),
            Step::PeerFrame => self.peer_frame(input),
            Step::Prepare => self.prepare(input),
            Step::Suffix => self.suffix(input),
            Step::MakeEntry => self.make(input),
            Step::EdgeFrame => self.edge_frame(input),
            Step::Echo => self.echo(input),
            Step::Elapse => {
                let by = Duration::from_millis(1 << below(input, 13));
                self.now.mono = self.now.mono.after(by);
                self.now.wall.0 += u64::try_from(by.as_nanos()).expect("seconds");
                self.turn(Event::Elapsed);
            }
            Step::PeerReset => {
                let peer = self.peer(input);
                self.turn(Event::PeerReset(peer));
            }
            Step::Restart => self.start(),
            Step::StartIfStopped => self.restart_if_stopped(),
        }
    }

    fn restart_if_stopped(&mut self) {
        if self.replica.is_none() {
            self.start();
        }
    }

    /// Starts or restarts the replica. Unfinished disk operations are lost.
    fn start(&mut self) {
        self.waiting.clear();
        self.sent.clear();
        // After a restart, confused peers may supply a different history.
        self.executed.clear();
        self.seen = 0;
        let mut effects = Vec::new();
        let (chat, pool) = (Chat::new(self.config.limits, &self.config.layout), self.pool.clone());
        let zone = &self.disk[..SUPERBLOCK_ZONE];
        let start = StartOptions::with_seed([7; 32]);
        let opened = Replica::open(zone, chat, pool, start, self.now, &mut effects);
        self.replica = Some(opened.expect("a superblock that was written can be read"));
        self.carry(effects);
    }

    fn turn(&mut self, event: Event) {
        let Some(replica) = &mut self.replica else { return };
        let mut effects = Vec::new();
        replica.on_event(self.now, event, &mut effects);
        replica.turn_ended(self.now, &mut effects);
        replica.work(&mut effects);
        self.carry(effects);
        self.observe();
    }

    fn carry(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Disk(op) => self.waiting.push(op),
                Effect::Send { frame, .. } => {
                    if frame.header.command() == Command::Prepare {
                        self.learn(frame.body());
                    }
                    self.sent.push(frame);
                }
                Effect::Stop(_) => self.replica = None,
            }
        }
        let old = self.sent.len().saturating_sub(64);
        self.sent.drain(..old);
    }

    /// Records an entry that the replica created itself.
    fn learn(&mut self, entry: &[u8]) {
        let (header, _) = EntryHeader::split(entry).expect("the replica sends complete entries");
        if self.made.iter().all(|made| made.header != header) {
            let parent = self.made.iter().position(|made| made.header.digest() == header.parent);
            self.made.push(Made { header, entry: entry.to_vec(), parent });
        }
    }

    fn observe(&mut self) {
        let Some(replica) = &self.replica else { return };
        let view = replica.observe();
        let linked = view.commit <= view.op && view.log_view <= view.view;
        assert!(linked || view.status == Status::Recovering, "{view:?}");
        for op in self.seen + 1..=view.commit {
            if let Some((_, digest)) = replica.committed(op) {
                let first = self.executed.entry(op).or_insert(digest);
                assert_eq!(*first, digest, "op {op} was executed with another entry");
            }
        }
        self.seen = view.commit;
    }

    /// Completes one disk operation, occasionally with an error.
    fn complete(&mut self, input: &mut Unstructured<'_>) {
        if self.waiting.is_empty() {
            return;
        }
        let op = self.waiting.remove(below(input, self.waiting.len()));
        let failed = take::<u8>(input);
        let (token, result) = match op {
            DiskOp::Read { token, .. } if failed >= 250 => (token, Err(DiskError::Read)),
            DiskOp::Write { token, .. } if failed >= 253 => (token, Err(DiskError::Write)),
            DiskOp::Write { token, .. } if failed >= 250 => (token, Err(DiskError::Full)),
            DiskOp::Sync { token } if failed >= 254 => (token, Err(DiskError::Fsync)),
            DiskOp::Read { token, offset, mut into } => {
                let from = usize::try_from(offset).expect("within the file");
                let len = into.len();
                into.bytes_mut().copy_from_slice(&self.disk[from..from + len]);
                (token, Ok(Some(into.seal())))
            }
            DiskOp::Write { token, offset, data, .. } => {
                let from = usize::try_from(offset).expect("within the file");
                self.disk[from..from + data.len()].copy_from_slice(&data);
                (token, Ok(None))
            }
            DiskOp::Sync { token } => (token, Ok(None)),
            DiskOp::Discard { token, .. } if failed >= 250 => (token, Err(DiskError::Write)),
            DiskOp::Discard { token, offset, len } => {
                let range = offset as usize..(offset + len) as usize;
                self.disk[range].fill(0);
                (token, Ok(None))
            }
        };
        self.turn(Event::Stored { token, result });
    }

    fn peer(&self, input: &mut Unstructured<'_>) -> Address {
        let by = 1 + take::<u8>(input) % (REPLICAS - 1);
        let replica = ReplicaId((self.me.0 + u16::from(by)) % u16::from(REPLICAS));
        Address::Replica { shard: SHARD, replica }
    }

    fn receive(&mut self, from: Address, mut frame: Frame) {
        self.counter += 1;
        let to = Address::Replica { shard: SHARD, replica: self.me };
        frame.header.payload_digest = Digest::ZERO;
        frame.seal(from, to, 1, self.counter);
        let bytes = frame.header.as_bytes().try_into().expect("a header round-trips");
        if FrameHeader::decode(bytes, frame.body().len()).is_ok() {
            self.turn(Event::Received { from, frame });
        }
    }

    fn frame(&self, command: Command, payload: &[u8]) -> Option<Frame> {
        let mut frame = Frame { header: FrameHeader::new(command, CLUSTER, SHARD), payload: None };
        if !payload.is_empty() {
            let mut draft = self.pool.draft(payload.len())?;
            draft.extend(payload).ok()?;
            frame.payload = Some(draft.seal());
        }
        Some(frame)
    }

    /// Sets header fields to values near the replica's own.
    fn numbers(&self, frame: &mut Frame, input: &mut Unstructured<'_>) {
        let view = self.replica.as_ref().map(Replica::observe);
        let (view, op, commit) = view.map_or((0, 0, 0), |view| (view.view, view.op, view.commit_max));
        frame.header.view = near(input, view).into();
        frame.header.op = near(input, op).into();
        // No peer claims a commit number beyond the log.
        frame.header.commit = near(input, commit).min(frame.header.op.get()).min(op).into();
        frame.header.a = near(input, op).into();
        frame.header.b = near(input, commit).into();
        frame.header.flags = u16::from(take::<u8>(input) % 4).into();
        let asked = self.sent.iter().rev().map(|frame| frame.header.nonce).find(|nonce| nonce.get() != 0);
        if below(input, 4) != 0 {
            frame.header.nonce = asked.unwrap_or_default();
        }
    }
}

/// Frames from peers.
impl Harness {
    /// Sends any command, with plausible or implausible numbers and any payload.
    fn peer_frame(&mut self, input: &mut Unstructured<'_>) {
        let from = self.peer(input);
        let command = Command::ALL[below(input, Command::ALL.len())];
        // Commands that carry log entries are generated separately.
        if matches!(command, Command::Prepare | Command::StartView | Command::DoViewChange) {
            return self.suffix(input);
        }
        let payload: Vec<u8> = match below(input, 4) {
            0 => (0..below(input, 40)).map(|_| take::<u8>(input)).collect(),
            1 => self.headers(below(input, self.made.len())),
            _ => Vec::new(),
        };
        let Some(mut frame) = self.frame(command, &payload) else { return };
        self.numbers(&mut frame, input);
        if !take::<bool>(input) {
            // An op with its digest, as prepare_ok and request_prepare have it.
            let one = &self.made[below(input, self.made.len())].header;
            let half = one.digest().half();
            frame.header.op = one.op;
            frame.header.a = u64::try_from(half & u128::from(u64::MAX)).expect("masked").into();
            frame.header.b = u64::try_from(half >> 64).expect("shifted").into();
        }
        self.receive(from, frame);
    }

    /// The headers from an entry down.
    fn headers(&self, from: usize) -> Vec<u8> {
        let chain = std::iter::successors(Some(from), |at| self.made[*at].parent);
        chain.take(SUFFIX).flat_map(|at| self.made[at].header.as_bytes().to_vec()).collect()
    }

    /// Creates an entry as the primary of some view. No two entries have the same view and op.
    fn make(&mut self, input: &mut Unstructured<'_>) {
        let back = [0, 0, 0, 1, 2, 4][below(input, 6)];
        let at = self.made.len().saturating_sub(1 + back);
        let parent = self.made[at].header;
        let view = parent.view.get() + [0, 0, 0, 0, 0, 1, 2, 3][below(input, 8)];
        let op = parent.op.get() + 1;
        let primary = view % u64::from(REPLICAS);
        let taken = self.made.iter().any(|made| made.header.view.get() == view && made.header.op.get() >= op);
        if primary == u64::from(self.me.0) || taken || op > 40 {
            return;
        }
        let commands = command(take::<u8>(input));
        let kind = if below(input, 3) == 0 { RequestKind::Register } else { RequestKind::Commands };
        let body =
            request(1 + u64::from(take::<u8>(input) % 2), u64::from(take::<u8>(input) % 3), kind, &commands);
        let mut header = parent;
        header.parent = parent.digest();
        header.body = Digest::of(&body);
        header.view = view.into();
        header.op = op.into();
        header.timestamp = (self.now.wall.0 + op * 1000).max(parent.timestamp.get() + 1000).into();
        header.size = u32::try_from(ENTRY_HEADER + body.len()).expect("small").into();
        header.version = ENTRY_VERSION;
        let entry = [header.as_bytes(), &body].concat();
        self.made.push(Made { header, entry, parent: Some(at) });
    }

    fn prepare(&mut self, input: &mut Unstructured<'_>) {
        let from = self.peer(input);
        // Usually the next entry, otherwise any recent one.
        let head = self.replica.as_ref().map_or(0, |replica| replica.observe().op);
        let next = self.made.iter().rposition(|made| made.header.op.get() == head + 1);
        let newest = self.made.len() - 1 - below(input, self.made.len().min(6));
        let at = next.filter(|_| below(input, 4) != 0).unwrap_or(newest);
        let Made { header, entry, .. } = self.made[at].clone();
        if entry.is_empty() {
            return;
        }
        let Some(mut frame) = self.frame(Command::Prepare, &entry) else { return };
        self.numbers(&mut frame, input);
        frame.header.op = header.op;
        frame.header.view = header.view.get().max(frame.header.view.get()).into();
        self.receive(from, frame);
    }

    /// Sends a start_view or do_view_change with a correctly chained log.
    fn suffix(&mut self, input: &mut Unstructured<'_>) {
        let at = self.made.len() - 1 - below(input, self.made.len().min(6));
        let head = self.made[at].header;
        let bits = |bits: u8| u128::from(bits).to_le_bytes();
        let (present, nack) = (bits(take::<u8>(input)), bits(take::<u8>(input) & 0x11));
        let payload = [&present, &nack, self.headers(at).as_slice()].concat();
        let start = !take::<bool>(input);
        let command = if start { Command::StartView } else { Command::DoViewChange };
        let Some(mut frame) = self.frame(command, &payload) else { return };
        self.numbers(&mut frame, input);
        frame.header.op = head.op;
        frame.header.commit = frame.header.commit.get().min(head.op.get()).into();
        let view = frame.header.view.get().max(head.view.get());
        frame.header.view = view.into();
        let mut from = self.peer(input);
        if start {
            let primary = u16::try_from(view % u64::from(REPLICAS)).expect("below 3");
            from = Address::Replica { shard: SHARD, replica: ReplicaId(primary) };
        } else {
            frame.header.a = head.view.get().max(frame.header.a.get().min(view)).into();
        }
        if from != (Address::Replica { shard: SHARD, replica: self.me }) {
            self.receive(from, frame);
        }
    }

    fn edge_frame(&mut self, input: &mut Unstructured<'_>) {
        let edge = EdgeId(1 + u64::from(take::<u8>(input) % 3));
        let commands = [Command::PingClient, Command::Follow, Command::Query, Command::Request];
        let mut command = commands[below(input, commands.len())];
        let payload = match below(input, 4) {
            0 => (0..below(input, 60)).map(|_| take::<u8>(input)).collect(),
            1 => {
                command = Command::Request;
                request(edge.0, 0, RequestKind::Register, &[])
            }
            2 => {
                command = Command::Request;
                let commands = self::command(take::<u8>(input));
                request(edge.0, u64::from(take::<u8>(input) % 4), RequestKind::Commands, &commands)
            }
            _ => Vec::new(),
        };
        let Some(mut frame) = self.frame(command, &payload) else { return };
        self.numbers(&mut frame, input);
        self.receive(Address::Edge(edge), frame);
    }

    /// Sends one of the replica's own frames back to it, as if from a peer.
    fn echo(&mut self, input: &mut Unstructured<'_>) {
        if self.sent.is_empty() {
            return;
        }
        let from = self.peer(input);
        let mut frame = self.sent[below(input, self.sent.len())].clone();
        frame.header.view = near(input, frame.header.view.get()).into();
        self.receive(from, frame);
    }
}

fn command(number: u8) -> Vec<u8> {
    let (mut bytes, tenant) = (Vec::new(), TenantId(1));
    let room = ["a", "b", "c"][usize::from(number % 3)];
    let command = match number % 4 {
        0 => ChatCommand::Enter { tenant, room, user: "ada" },
        1 => ChatCommand::Leave { tenant, room, user: "ada" },
        _ => ChatCommand::RoomOpen { tenant, room, user: "ada" },
    };
    command.encode(&mut bytes).expect("a Vec is never full");
    bytes
}

fn request(client: u64, number: u64, kind: RequestKind, commands: &[u8]) -> Vec<u8> {
    let session = if kind == RequestKind::Register { 0 } else { 1 + number / 2 };
    let number = if kind == RequestKind::Register { 0 } else { number };
    let commands = if kind == RequestKind::Register { &[] } else { commands };
    let header = RequestHeader {
        client: client.into(),
        session: session.into(),
        number: number.into(),
        size: u32::try_from(commands.len()).expect("small").into(),
        kind: (kind as u32).into(),
        digest: RequestHeader::digest_of(commands).into(),
    };
    [header.as_bytes(), commands].concat()
}
