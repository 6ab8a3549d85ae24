//! A replica of one shard: its state and its event handlers.
//!
//! The driver calls [`Replica::on_event`] for each event and [`Replica::turn_ended`] after the last event
//! of a turn, and delivers [`Event::Elapsed`] at [`Replica::deadline`]. Time must never go back, and
//! effects must be carried out in order. Events are the replica's only input.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

pub use super::buffers::pool_classes;
use super::checkpoint::Checkpointing;
use super::checkpoint::block_io::Blocks;
use super::checkpoint::divergence::Comparison;
use super::checkpoint::state_transfer::Sync;
use super::checkpoint::superblock_writer::Writer;
use super::diagnostics::marks::{Mark, Marks};
use super::diagnostics::measures::Measures;
use super::disk_token::Waits;
use super::edges::Edges;
use super::edges::feed::Feed;
use super::edges::reads::Reads;
use super::edges::sessions::Sessions;
use super::lifecycle::growth::Growth;
use super::lifecycle::history::Histories;
use super::lifecycle::reconfigure::Reconfiguration;
use super::lifecycle::recovery::Recovery;
use super::lifecycle::rollback_check::RollbackCheck;
use super::lifecycle::upgrade::Release;
use super::log::ack_state::AckState;
use super::log::applied::Applied;
use super::log::commit::Commit;
use super::log::journal::Journal;
use super::log::pipeline::Pipeline;
use super::log::progress::Progress;
use super::log::reorder_buffer::ReorderBuffer;
use super::log::repair::Repair;
use super::log::write_state::WriteState;
use super::maintenance::key_rotation::Rotation;
use super::maintenance::scrub::Scrub;
use super::mirror::{Mirror, Mirroring, OUTSIDE};
pub use super::protocol_timeouts::ProtocolTimeouts;
pub use super::status::Status;
pub use super::timers::Timer;
use super::timers::Timers;
use super::view::abdication::Fitness;
use super::view::clock::Clock;
use super::view::failure_detector::Detector;
use super::view::idle::Idle;
use super::view::leader_transfer::LeaderTransfer;
use super::view::view_change::ViewChange;
use crate::io::{DiskError, DiskOp, Effect, Effects, Event, Fatal};
use crate::machine::Machine;
use crate::pool::{Pool, SharedBuffer};
use crate::replay::Windows;
use crate::shard::membership::{ByMember, Members};
use crate::shard::release::Releases;
use crate::store::home::Home;
use crate::store::sealing::Sealer;
use crate::store::superblock::Superblock;
pub use crate::store::superblock::{OpenError, ShardConfig};
use crate::types::{Address, EdgeId, Instant, Now, ReplicaId};
use crate::wire::entry::{Digest, EntryHeader};
use crate::wire::frame::{Command, Frame, FrameHeader};

// Names that release 0.1.0 published.
#[doc(hidden)]
pub use self::{ReplicaInfo as View, StartOptions as Start};

/// A timeout that adapts to measured latency, between `least` and `most`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Adaptive {
    /// The value until there are enough samples.
    pub first: Duration,
    pub least: Duration,
    pub most: Duration,
}

/// Settings that may change between restarts.
#[derive(Clone, Debug)]
pub struct StartOptions {
    pub timeouts: Timeouts,
    pub binary: Releases,
    /// The cipher with the file key, if the data file is encrypted.
    pub sealing: Sealer,
    /// The identity of the data file, used to detect copies. `None` skips that check.
    pub home: Option<Home>,
    /// Size of the data file in bytes. An earlier process may have written beyond the newest checkpoint.
    pub file_size: u64,
    /// Seed of the random generator: fresh entropy, or derived from the run's seed in simulation.
    pub seed: [u8; 32],
    /// Drop replayed frames. Some simulation runs turn this off to test that the protocol tolerates
    /// replays.
    pub hears_once: bool,
}

impl StartOptions {
    /// The default timeouts and this build's releases, without encryption.
    #[must_use]
    pub fn with_seed(seed: [u8; 32]) -> Self {
        let (timeouts, binary) = (Timeouts::default(), Releases::OURS);
        Self { timeouts, binary, sealing: None, home: None, file_size: 0, seed, hears_once: true }
    }
}

/// Timeouts for failure detection and maintenance. Safety depends on none of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// Interval between the heartbeats of an idle primary.
    pub heartbeat: Duration,
    /// Silence of the primary after which a backup asks for a view change. Up to 50 % random jitter is
    /// added, so that backups do not time out together (H17).
    pub primary_silent: Adaptive,
    /// The same timeout after the primary's connection was reset and reconnecting was refused.
    pub primary_reset: Duration,
    /// How long a view change may take before the replica asks for the next view.
    pub view_change: Adaptive,
    /// Unacknowledged prepares and unanswered repair requests are sent again after this.
    pub resend: Adaptive,
    /// A primary that makes no progress for this long abdicates. If its oldest entry lacks only a quorum,
    /// or execution has stalled, it waits four times as long.
    pub no_progress: Duration,
    /// A primary abdicates when its clock is wrong, or its disk is much slower than its peers', for this
    /// long.
    pub unfit: Duration,
    /// Interval between pings, in which replicas exchange views and checkpoints.
    pub ping: Duration,
    /// The scrubber verifies the entire disk within this time.
    pub scrub_cycle: Duration,
    /// A session expires when its edge has been silent for this long.
    pub session_lease: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        let adaptive = |first, least, most| Adaptive {
            first: Duration::from_millis(first),
            least: Duration::from_millis(least),
            most: Duration::from_millis(most),
        };
        Self {
            heartbeat: Duration::from_millis(20),
            primary_silent: adaptive(150, 100, 600),
            primary_reset: Duration::from_millis(5),
            view_change: adaptive(200, 150, 1_000),
            resend: adaptive(40, 20, 200),
            no_progress: Duration::from_millis(750),
            unfit: Duration::from_secs(1),
            ping: Duration::from_millis(100),
            scrub_cycle: Duration::from_secs(86_400),
            session_lease: Duration::from_secs(5),
        }
    }
}

/// Why an event was dropped without effect. Each has a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Ignored {
    /// Not for this cluster, shard or replica, or not from one of its members.
    Stranger,
    /// From an earlier view.
    OldView,
    /// From a view that this replica has not entered.
    NewerView,
    /// Not valid in this replica's current role or status.
    NotNow,
    /// The payload is invalid for its command.
    Malformed,
    /// It does not link to the log, or is not what was asked for.
    Unlinked,
    /// Already received.
    Duplicate,
    /// A queue, the buffer pool or the log is full.
    NoRoom,
    /// A vote or acknowledgement under another membership.
    OtherMembers,
    /// A digest that does not match.
    Mismatch,
    /// A replayed frame, or one from a superseded process of its sender.
    SaidAgain,
}

/// The number of variants of [`Ignored`].
pub const IGNORED: usize = 11;

/// A snapshot of a replica's state, for the status page and the simulator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaInfo {
    pub status: Status,
    pub view: u64,
    pub log_view: u64,
    /// Normal, and primary of its view.
    pub is_primary: bool,
    pub primary: ReplicaId,
    pub op: u64,
    /// The highest op executed here.
    pub commit: u64,
    /// The highest op known to be committed.
    pub commit_max: u64,
    pub checkpoint: u64,
    pub checkpoint_digest: Digest,
    pub incarnation: u64,
    /// The config number of the membership in use.
    pub members: u32,
    /// The release of the last executed op.
    pub release: u32,
    /// Its checkpoint is corrupt or invalidated. It only votes until a peer's checkpoint replaces it.
    pub state_lost: bool,
    /// Its superblock marks its checkpoint invalid, because a state transfer is overwriting it.
    pub transferring: bool,
}

/// Commit latency at the primary by stage, in nanoseconds, summed over all requests or entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stages {
    pub entries: u64,
    pub requests: u64,
    /// From a request's arrival to its entry.
    pub batch_wait: u64,
    /// From the entry to its quorum.
    pub quorum: u64,
    /// From the quorum to the reply.
    pub commit: u64,
}

/// A replica of one shard, which runs the state machine `M`. The module documentation explains how to drive
/// it.
#[derive(Debug)]
pub struct Replica<M> {
    pub(super) config: ShardConfig,
    pub(super) sealing: Sealer,
    pub(super) me: ReplicaId,
    /// See [`ShardConfig::sizes`].
    pub(super) sizes: u16,
    /// The membership in the durable superblock.
    pub(super) members: Members,
    pub(super) reconfiguration: Reconfiguration,
    pub(super) release: Release,
    pub(super) histories: Histories,
    pub(super) mirror: Option<Box<Mirror>>,
    pub(super) mirroring: Mirroring,
    pub(super) growth: Option<Growth>,
    pub(super) timeouts: Timeouts,
    pub(super) protocol_timeouts: ProtocolTimeouts,
    pub(super) pool: Pool,
    pub(super) random: ChaCha8Rng,
    pub(super) timers: Timers,
    /// Set in a cluster with a directory. See [`Self::next_tick`].
    pub(crate) aligns_ticks: bool,
    /// While this is set, the requests of all other clients are ignored. They retry.
    pub(crate) sole_client: Option<EdgeId>,

    pub(super) status: Status,
    pub(super) view: u64,
    /// Equal to the durable one whenever status is normal.
    pub(super) log_view: u64,
    pub(super) superblock: Writer,
    pub(super) journal: Journal,

    pub(super) machine: M,
    pub(super) sessions: Sessions,
    pub(super) applied: Applied,
    /// Our checkpoint is unusable, so the machine and sessions do not match `applied`. See
    /// [`super::checkpoint::state_transfer`].
    pub(super) state_lost: bool,
    pub(super) commit: Commit,
    pub(super) commit_max: u64,
    pub(super) writes: WriteState,
    pub(super) acks: AckState,

    pub(super) progress: Progress,
    pub(super) pipeline: Pipeline,
    /// When each peer's last frame arrived.
    pub(super) peer_seen_at: ByMember<Instant>,
    pub(super) windows: Windows,
    pub(super) rollback_check: RollbackCheck,
    pub(super) clock: Clock,
    pub(super) detector: Detector,
    pub(super) idle: Idle,
    pub(super) fitness: Fitness,
    pub(super) leader_transfer: LeaderTransfer,
    pub(super) edges: Edges,
    pub(super) reorder_buffer: ReorderBuffer,

    pub(super) view_change: ViewChange,
    pub(super) repair: Repair,
    pub(super) checkpointing: Checkpointing,
    pub(super) comparison: Comparison,
    pub(super) blocks: Blocks,
    pub(super) scrub: Scrub,
    pub(super) rotation: Option<Rotation>,
    pub(super) sync: Option<Sync>,
    pub(super) recovery: Option<Box<Recovery>>,
    pub(super) feed: Feed,
    pub(super) reads: Reads,
    pub(super) scratch: Scratch,
    pub(super) now: Now,
    counters: Counters,
}

/// Reusable buffers, so that execution does not allocate.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    pub(super) reply: Vec<u8>,
    pub(super) feed: Vec<u8>,
    pub(super) entry: Vec<u8>,
}

/// Counters for observers. The replica's logic never reads them.
#[derive(Debug, Default)]
struct Counters {
    ignored: [u64; IGNORED],
    marks: Marks,
    stages: Stages,
    measures: Measures,
}

impl<M: Machine> Replica<M> {
    /// The state before recovery has read anything; see [`super::lifecycle::recovery`].
    pub(super) fn new(superblock: Writer, machine: M, pool: Pool, start: StartOptions) -> Self {
        let StartOptions { timeouts, binary, sealing, home: _, file_size, seed, hears_once } = start;
        let Superblock { config, members, .. } = superblock.durable().clone();
        Self {
            me: config.replica,
            sizes: config.sizes(),
            rotation: Rotation::of(&sealing, config.layout),
            sealing,
            random: ChaCha8Rng::from_seed(seed),
            timers: Timers::default(),
            aligns_ticks: false,
            sole_client: None,
            histories: Histories::of(superblock.durable()),
            mirror: members.is_mirror.then(Box::default),
            mirroring: Mirroring::default(),
            status: Status::Recovering,
            view: superblock.durable().view,
            log_view: superblock.durable().log_view,
            journal: Journal::new(config.layout, &config.root()),
            machine,
            sessions: Sessions::new(config.sessions, config.window),
            state_lost: false,
            applied: Applied::new(config.root()),
            commit: Commit::new(),
            commit_max: 0,
            writes: WriteState::default(),
            acks: AckState::default(),
            progress: Progress::new(&members),
            pipeline: Pipeline::new(usize::from(config.sessions) * usize::from(config.window)),
            peer_seen_at: ByMember::new(members.ids(), &Instant::default()),
            windows: Windows::new(if hears_once { super::dispatch::senders_max(&config) } else { 0 }),
            rollback_check: RollbackCheck::new(&members),
            release: Release::new(binary, members.ids()),
            clock: Clock::new(&members),
            growth: None,
            detector: Detector::new(&members),
            idle: Idle::default(),
            fitness: Fitness::default(),
            leader_transfer: LeaderTransfer::default(),
            edges: Edges::default(),
            reorder_buffer: ReorderBuffer::new(usize::from(config.pipeline)),
            view_change: ViewChange::new(&members),
            repair: Repair::default(),
            checkpointing: Checkpointing::default(),
            comparison: Comparison::new(&members),
            blocks: Blocks::new(&config.layout, file_size),
            scrub: Scrub::new(),
            sync: None,
            recovery: None,
            feed: Feed::new(),
            reads: Reads::new(&members),
            scratch: Scratch::default(),
            now: Now::default(),
            counters: Counters::default(),
            members,
            reconfiguration: Reconfiguration::default(),
            superblock,
            timeouts,
            protocol_timeouts: ProtocolTimeouts::default(),
            config,
            pool,
        }
    }

    /// Handles one event and appends its effects.
    pub fn on_event(&mut self, now: Now, event: Event, effects: &mut Effects) {
        self.now = now;
        match event {
            Event::Received { from, frame } => self.on_frame(from, frame, effects),
            Event::Stored { token, result } => self.on_stored(Waits::of(token), result, effects),
            Event::PeerReset(peer) => self.on_peer_reset(peer),
            Event::Elapsed => {
                while let Some(timer) = self.timers.due(now.mono) {
                    self.on_timer(timer, effects);
                }
            }
        }
    }

    /// Ends a turn: does the work that is batched across its events, such as new entries and
    /// acknowledgements.
    pub fn turn_ended(&mut self, now: Now, effects: &mut Effects) {
        if self.replicate(now, effects) {
            self.execute_and_answer(effects);
        }
    }

    /// The first half of [`Self::turn_ended`], which peers wait for. Returns whether the second must follow.
    pub(crate) fn replicate(&mut self, now: Now, effects: &mut Effects) -> bool {
        self.now = now;
        if self.stop_if_release_too_new(effects) {
            return false;
        }
        if self.recovery.is_some() {
            self.recovery_turn(effects);
            return false;
        }
        self.superblock.pump(&self.pool, effects);
        self.write_pending_entries(effects);
        self.find_inherited_change(effects);
        self.advance_durable(effects);
        if self.is_primary() && self.has_entries_to_execute() {
            self.build_entries(effects);
        }
        true
    }

    fn has_entries_to_execute(&self) -> bool {
        self.commit_min() < self.commit_max.min(self.journal.head)
    }

    /// The size of the next few entries that wait for their execution.
    pub(crate) fn bytes_to_execute(&self) -> usize {
        let ops = (self.commit_min() + 1..=self.commit_max).take(self.config.pipeline as usize);
        ops.filter_map(|op| self.journal.header(op)).map(|header| header.size.get() as usize).sum()
    }

    pub(crate) fn execute_and_answer(&mut self, effects: &mut Effects) {
        self.execute_committed(effects);
        self.sync_turn(effects);
        self.backfill_turn(effects);
        if self.is_primary() {
            self.build_entries(effects);
            self.execute_committed(effects);
            self.announce_commit(effects);
            self.leader_transfer_turn(effects);
            self.announce(effects);
        }
        if self.is_mirror() {
            self.mirror_turn(effects);
        }
        self.serve_mirrors(effects);
        self.reads_turn(effects);
        self.queries_turn(effects);
        self.eviction_turn();
        self.repair_turn(effects);
        self.continue_view_change(effects);
        self.scrub_turn(effects);
        self.superblock.pump(&self.pool, effects);
        self.wake_for_work();
    }

    /// Does background work. Call it after the turn's frames have been sent, because building checkpoint
    /// blocks takes longer than executing an entry.
    pub fn work(&mut self, effects: &mut Effects) {
        if self.recovery.is_none() {
            self.checkpoint_turn(effects);
            self.blocks_turn_ended();
            self.superblock.pump(&self.pool, effects);
        }
    }

    /// When to call again with [`Event::Elapsed`], and why.
    #[must_use]
    pub fn deadline(&self) -> Option<(Instant, Timer)> {
        self.timers.next()
    }

    fn on_timer(&mut self, timer: Timer, effects: &mut Effects) {
        match timer {
            Timer::Heartbeat => self.on_heartbeat(effects),
            Timer::PrimarySilent => self.on_primary_silent(effects),
            Timer::ViewChange => self.on_view_change_timer(effects),
            Timer::Resend => self.on_resend(effects),
            Timer::Repair => self.on_repair_timer(effects),
            Timer::Blocks => self.on_blocks_timer(effects),
            Timer::Scrub => self.on_scrub_timer(effects),
            Timer::Rotation => self.on_rotation_timer(effects),
            Timer::Wiping => self.on_wiping_timer(effects),
            Timer::Ping => self.on_ping_timer(effects),
            Timer::Lease => self.on_lease_timer(),
            Timer::Freeing => self.reclaim_space(),
            Timer::HandOver => self.on_leader_transfer_timer(),
            Timer::Recall => self.on_rollback_check_timer(effects),
        }
    }

    fn on_stored(
        &mut self,
        waits: Waits,
        result: Result<Option<SharedBuffer>, DiskError>,
        effects: &mut Effects,
    ) {
        if matches!(result, Err(DiskError::Fsync)) {
            self.mark(Mark::FlushFailed);
            // After a failed fsync, the state of earlier writes is unknown (H31), so the replica exits.
            return effects.push(Effect::Stop(Fatal::FsyncFailed));
        }
        if matches!(result, Err(DiskError::Full)) {
            self.disk_is_full();
        }
        self.write_ended(waits);
        match waits {
            Waits::SlotWritten { slot } => self.on_slot_written(slot, result.is_ok()),
            Waits::SlotScrubbed { slot } => {
                self.on_slot_scrubbed(slot, result.ok().flatten().as_ref(), effects);
            }
            Waits::SuperblockScrubbed { copy } => {
                self.on_superblock_scrubbed(copy, result.ok().flatten().as_ref());
            }
            Waits::ToReseal => self.on_read_to_reseal(result.ok().flatten(), effects),
            Waits::Resealed => self.on_resealed(result.is_ok(), effects),
            Waits::ResealedFlushed => self.on_resealed_flushed(),
            Waits::SlotRead { slot } => self.on_slot_read(slot, result.ok().flatten(), effects),
            Waits::SuperblockWritten { .. } => {
                if result.is_err() {
                    self.mark(Mark::SuperblockRefused);
                }
                if self.superblock.written(result.err(), &self.pool, effects) {
                    self.on_superblock_durable(effects);
                }
            }
            Waits::BlockWritten { address } => self.on_block_written(address, result.is_ok()),
            Waits::SectorsRead { id } => self.on_sectors_read(id, result.ok().flatten().as_ref()),
            Waits::BlockRead { address } => self.on_block_read(address, result.ok().flatten(), effects),
            Waits::BlockServed { address } => self.on_block_served(address, result.ok().flatten(), effects),
            Waits::BlockRepaired { .. } => self.on_block_repaired(),
            Waits::BlockWiped { .. } => self.on_block_wiped(result.is_ok(), effects),
            Waits::WipedFlushed => self.on_wiped_flushed(),
            Waits::ChunkDiscarded { chunk } => self.on_discarded(chunk, result.is_ok(), effects),
            Waits::BlockProbed { address } => self.on_part_read(address, result.ok().flatten(), effects),
            Waits::BlockTransferred { address } => self.on_part_ended(address, result.is_ok()),
            Waits::CheckpointFlushed => self.on_checkpoint_flushed(),
            Waits::TransferFlushed => self.on_transfer_flushed(),
            Waits::SlotRecovered { .. } | Waits::BlockRecovered { .. } | Waits::Synced => {
                self.on_recovered(waits, result.ok().flatten(), effects);
            }
        }
    }

    /// Resumes everything that waited for a superblock write.
    fn on_superblock_durable(&mut self, effects: &mut Effects) {
        self.checkpoint_settled();
        self.compare_settled(effects);
        self.sync_settled(effects);
        self.view_change_settled(effects);
        self.members_settled(effects);
        self.rotation_settled();
    }

    #[must_use]
    pub fn address(&self) -> Address {
        self.peer(self.me)
    }

    /// The number of this process start. It is durable before the first frame is sent.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.superblock.durable().incarnation
    }

    #[must_use]
    pub fn config(&self) -> &ShardConfig {
        &self.config
    }

    #[must_use]
    pub fn observe(&self) -> ReplicaInfo {
        let superblock = self.superblock.durable();
        let checkpoint = &superblock.checkpoint;
        ReplicaInfo {
            status: self.status,
            view: superblock.view,
            log_view: superblock.log_view,
            is_primary: self.is_primary(),
            primary: self.primary_of(self.view),
            op: self.journal.head,
            commit: self.commit_min(),
            commit_max: self.commit_max,
            checkpoint: checkpoint.op(),
            checkpoint_digest: checkpoint.root.digest,
            incarnation: self.incarnation(),
            members: self.members.number,
            release: self.release(),
            state_lost: self.state_lost,
            transferring: superblock.transferring,
        }
    }

    /// The header of an executed op that the log still holds in memory.
    #[must_use]
    pub fn committed(&self, op: u64) -> Option<(EntryHeader, Digest)> {
        let slot = self.journal.get(op).filter(|_| op <= self.commit_min())?;
        Some((slot.header?, slot.digest?))
    }

    /// The header of any op of the linked part of the log, committed or not.
    #[must_use]
    pub fn header(&self, op: u64) -> Option<EntryHeader> {
        self.journal.header(op).copied()
    }

    pub fn machine(&self) -> &M {
        &self.machine
    }

    pub(crate) fn pool(&self) -> &Pool {
        &self.pool
    }

    #[must_use]
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    #[must_use]
    pub fn stages(&self) -> Stages {
        self.counters.stages
    }

    pub(super) fn stages_mut(&mut self) -> &mut Stages {
        &mut self.counters.stages
    }

    #[must_use]
    pub fn measures(&self) -> &Measures {
        &self.counters.measures
    }

    pub(super) fn measures_mut(&mut self) -> &mut Measures {
        &mut self.counters.measures
    }

    /// Counts of dropped events, indexed by [`Ignored`].
    #[must_use]
    pub fn ignored(&self) -> &[u64; IGNORED] {
        &self.counters.ignored
    }

    /// The rare branches that were reached since this replica was opened.
    #[must_use]
    pub fn marks(&self) -> Marks {
        self.counters.marks
    }

    pub(super) fn mark(&mut self, mark: Mark) {
        self.counters.marks.set(mark);
    }

    pub(super) fn ignore(&mut self, why: Ignored) {
        self.counters.ignored[why as usize] += 1;
    }

    pub(super) fn commit_min(&self) -> u64 {
        self.applied.op()
    }

    /// Whether this is the only member, with no standby. A removed replica is not: others have what it
    /// lacks.
    pub(super) fn is_alone(&self) -> bool {
        self.members.list().len() == 1 && self.members.get(self.me).is_some()
    }

    /// Whether this is the only voter.
    pub(super) fn is_only_voter(&self) -> bool {
        self.members.quorums().replicas == 1 && self.members.is_voter(self.me)
    }

    #[must_use]
    pub fn members(&self) -> &Members {
        &self.members
    }

    pub(super) fn primary_of(&self, view: u64) -> ReplicaId {
        match (self.members.is_unknown(), &self.mirror) {
            (false, _) => self.members.primary_of(view),
            (true, None) => self.me,
            (true, Some(_)) => ReplicaId(u16::MAX),
        }
    }

    pub(super) fn is_primary(&self) -> bool {
        self.status == Status::Normal && self.primary_of(self.view) == self.me
    }

    pub(super) fn is_backup(&self) -> bool {
        self.status == Status::Normal && self.primary_of(self.view) != self.me
    }

    /// The number of voters seen within the given time, including this replica, and the replication quorum.
    #[must_use]
    pub fn quorum_heard(&self, within: Duration) -> (usize, usize) {
        let reachable = self.reachable_voters(within + self.idle_allowance())
            + usize::from(self.members.is_voter(self.me));
        (reachable, usize::from(self.members.quorums().replication))
    }

    /// The number of other voters seen within the given time.
    pub(super) fn reachable_voters(&self, within: Duration) -> usize {
        self.members.voters().filter(|id| *id != self.me && self.is_reachable(*id, within)).count()
    }

    pub(super) fn is_reachable(&self, id: ReplicaId, within: Duration) -> bool {
        self.peer_seen_at.get(id).is_some_and(|at| self.now.mono.since(*at) < within)
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.members.ids().filter(|replica| *replica != self.me)
    }

    /// A frame with the fields common to all our frames, such as the durable view and the commit number.
    pub(super) fn frame(&self, command: Command) -> Frame {
        let mut header = FrameHeader::new(command, self.config.cluster, self.config.shard);
        let view = self.superblock.durable().view;
        header.view = view.into();
        header.config = self.members.number.into();
        header.sizes = self.sizes.into();
        // During a view change, `commit_max` may belong to the newer view and must not be sent in the old
        // (H07).
        header.commit = if view == self.view { self.commit_max } else { 0 }.into();
        header.set_release(self.advertised_release(), self.history_id().map_or(0, |id| id.bits()));
        Frame { header, payload: None }
    }

    pub(super) fn send(&self, to: ReplicaId, mut frame: Frame, effects: &mut Effects) {
        if to == self.me && self.is_mirror() {
            // It has found no source, and asks again after its timeout.
            return;
        }
        if self.is_outside(to) {
            frame.header.config = OUTSIDE.into();
        }
        effects.push(Effect::Send { to: self.peer(to), frame });
    }

    pub(super) fn broadcast(&self, frame: &Frame, effects: &mut Effects) {
        for peer in self.peers() {
            self.send(peer, frame.clone(), effects);
        }
    }

    /// A duration with up to half of it added at random.
    pub(super) fn jittered(&mut self, base: Duration) -> Duration {
        let half = u64::try_from(base.as_nanos() / 2).unwrap_or(u64::MAX).max(1);
        base + Duration::from_nanos(self.random.next_u64() % half)
    }

    pub(super) fn deadline_in(&self, while_: Duration) -> Instant {
        self.now.mono.after(while_)
    }

    /// When a periodic frame is next due. With `aligns_ticks`, that is a multiple of `period` on the clock, so that a
    /// node's replicas send in the same turn, with one wake-up and one signature.
    pub(super) fn next_tick(&self, period: Duration) -> Instant {
        if self.aligns_ticks { self.now.mono.next_multiple(period) } else { self.deadline_in(period) }
    }

    pub(super) fn submit(effects: &mut Effects, op: DiskOp) {
        effects.push(Effect::Disk(op));
    }
}
