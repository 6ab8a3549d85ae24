//! Checkpoints: snapshots of the forest, taken at ops that the log determines, written while the log
//! continues, and recorded in the superblock.
//!
//! Invariant: the log below a checkpoint may be overwritten only once the superblock that references the
//! checkpoint is durable (H36, H37). `journal.base` moves only then. All replicas build the checkpoint of
//! an op from the same blocks at the same addresses (I12, I34).
//!
//! ```text
//!  op C(k) executed ─ due ─ op C(k)+1 about to execute ─ freeze, begin ─ Working ─ blocks written ─ Flushing
//!                                                        (the next checkpoint waits)                   │
//!                                                    journal.base = C(k) ─ superblock durable ─ Naming ┘
//! ```
//!
//! The replica's own state (the op's header, sessions and membership) is stored as the tail of the forest's
//! manifest. See `docs/reference/grid-format.md`.

pub(crate) mod block_io;
pub(crate) mod caches;
pub(crate) mod divergence;
pub(crate) mod found;
pub(crate) mod interval;
pub(crate) mod pacer;
mod padding;
pub(crate) mod sector_reads;
pub(crate) mod state_transfer;
pub(crate) mod superblock_writer;
pub(crate) mod verified_blocks;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use zerocopy::{FromBytes, IntoBytes};

use super::checkpoint::block_io::Purpose;
use super::checkpoint::interval::Interval;
use super::checkpoint::pacer::{Pace, Speed};
use super::diagnostics::marks::Mark;
use super::disk_token::Waits;
use super::maintenance::backfill::Backfill;
use super::maintenance::discard::Discarding;
use super::maintenance::eviction::EvictionSweep;
use super::maintenance::key_rotation::{Part, may_write};
use super::maintenance::purge::Purging;
use super::maintenance::reclaim::Freeing;
use super::maintenance::wipe::Wiping;
use super::replica::{Replica, Status};
use crate::io::{DiskOp, Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::store::forest::{Forest, Standing, WorkError};
use crate::store::grid::block::{self, BlockRef};
use crate::store::sector::Zone;
use crate::store::superblock::CheckpointRef;
use crate::wire::codec::{Malformed, Reader};
use crate::wire::entry::{ENTRY_HEADER, EntryHeader};

#[derive(Debug, Default)]
pub(super) struct Checkpointing {
    /// The state must be frozen before another entry is executed.
    due: bool,
    stage: Stage,
    interval: Interval,
    /// Set offline, where nothing is written. A checkpoint's effects on later ops are still computed.
    suspended: Option<Offline>,
    /// The work needs a block that no peer has any more, because the peers are ahead.
    stuck: bool,
    /// The grid's part of [`Replica::cleared`], as of the durable checkpoint.
    cleared: u64,
    tail: Vec<u8>,
    pace: Pace,
    /// The loop's disk budget is used up, so a quiet replica does no more than its entries have paid for.
    lacks_budget: bool,
    /// See [`Replica::set_least_weight`].
    least_weight: u8,
    pub(super) freeing: Freeing,
    pub(super) backfill: Backfill,
    pub(super) eviction: EvictionSweep,
    pub(super) purging: Purging,
    pub(super) wiping: Wiping,
    pub(super) discarding: Discarding,
    /// Reusable list of the blocks that the forest needs.
    wanted: Vec<BlockRef>,
}

/// Checkpoint progress of a read-only data file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Offline {
    /// No checkpoint was due yet.
    Begins,
    /// The effects of the next checkpoint are computed. Those of the one after it cannot be, since they
    /// depend on blocks that were not written.
    Decided,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// The blocks of the checkpoint at this entry are being built and written.
    Working { header: EntryHeader },
    /// All blocks are written and are being flushed.
    Flushing { checkpoint: CheckpointRef },
    /// All blocks are durable, and the superblock that references them is being written.
    Naming { checkpoint: CheckpointRef },
}

impl Stage {
    /// The transitions of the module's diagram. A checkpoint may be abandoned only before it is flushed.
    fn leads_to(&self, next: &Self) -> bool {
        match self {
            Self::Idle => matches!(next, Self::Idle | Self::Working { .. }),
            Self::Working { .. } => matches!(next, Self::Idle | Self::Flushing { .. }),
            Self::Flushing { .. } => matches!(next, Self::Naming { .. }),
            Self::Naming { .. } => matches!(next, Self::Idle),
        }
    }
}

impl Checkpointing {
    /// The only place where the stage changes.
    fn enter(&mut self, next: Stage) {
        assert!(self.stage.leads_to(&next), "no way leads from {:?} to {next:?}", self.stage);
        self.stage = next;
    }
}

impl<M: Machine> Replica<M> {
    /// Counts the entry just executed, which may end an interval.
    pub(super) fn checkpoint_due(&mut self) {
        let Checkpointing { due, interval, pace, .. } = &mut self.checkpointing;
        *due |= interval.ends_with(self.applied.header(), &self.config.layout);
        pace.add_credit(interval, &self.config.layout, self.now.mono);
    }

    /// Starts an interval after a checkpoint was loaded.
    pub(super) fn interval_begins(&mut self) {
        self.checkpointing.interval = Interval::default();
    }

    /// Estimates the op at which a point is reached. `point` maps the length of an interval to the point's
    /// distance from the checkpoint in progress, or else from the last interval end.
    pub(super) fn op_expected_at(&self, point: impl Fn(u64) -> u64) -> u64 {
        let is_late = self.checkpointing.due && self.is_making_blocks();
        let since_end = |total| point(total).saturating_sub(if is_late { total } else { 0 });
        self.commit_min() + self.checkpointing.interval.ops_until(&self.config.layout, since_end)
    }

    /// The [weight](interval) of the primary's next entry.
    pub(in crate::vsr) fn next_weight(&self) -> u8 {
        // While a checkpoint is due, the rows are still those of the interval that has ended.
        let row_memory = if self.checkpointing.due { 0 } else { self.machine.forest().rows.active_memory() };
        self.checkpointing
            .interval
            .next_weight(row_memory, &self.config.layout)
            .max(self.checkpointing.least_weight)
    }

    /// Gives this replica's entries at least this weight, as if they wrote many rows. For the simulator.
    #[doc(hidden)]
    pub fn set_least_weight(&mut self, weight: u8) {
        self.checkpointing.least_weight = weight;
    }

    /// Starts a due checkpoint, unless the previous one is still in progress. Returns whether execution may
    /// continue.
    pub(super) fn checkpoint_allows(&mut self) -> bool {
        if self.state_lost {
            return false;
        }
        if !self.checkpointing.due {
            return true;
        }
        if self.checkpointing.suspended == Some(Offline::Decided) {
            return false;
        }
        if self.is_checkpointing() || self.sync.is_some() || self.blocks.is_repairing() {
            self.mark(Mark::CheckpointAwaited);
            return false;
        }
        self.checkpointing.due = false;
        let mut tail = core::mem::take(&mut self.checkpointing.tail);
        self.encode_tail(&mut tail);
        let forest = self.machine.forest_mut();
        let was_full = forest.is_full();
        forest.freeze(self.applied.op(), &tail);
        self.checkpointing.tail = tail;
        self.scrub.work_begins(forest.free_set());
        // The next op is committed, so the blocks that the previous checkpoint released can be reused.
        forest.begin();
        let is_full = forest.is_full();
        if let Some(offline) = &mut self.checkpointing.suspended {
            *offline = Offline::Decided;
            forest.leave_work();
            return true;
        }
        self.checkpointing.pace = Pace::begin(forest.work_expected(), forest.reads_expected(), self.now.mono);
        if is_full != was_full {
            self.mark(if is_full { Mark::GridFull } else { Mark::GridFreed });
        }
        self.checkpointing.enter(Stage::Working { header: *self.applied.header() });
        true
    }

    /// The op up to which erased data is gone from this replica's file: from all blocks, free or in use,
    /// and from all log slots. Zero while unknown: after a restart or state transfer, until a shard-wide
    /// wipe or the replica's own wipe (`maintenance/wipe.rs`) completes.
    #[must_use]
    pub fn cleared(&self) -> u64 {
        self.checkpointing.cleared.max(self.checkpointing.wiping.cleared).min(self.journal.cleared())
    }

    pub(crate) fn suspend_checkpoints(&mut self) {
        self.checkpointing.suspended = Some(Offline::Begins);
    }

    /// Whether this replica only reads a stopped replica's file.
    pub(in crate::vsr) fn is_offline(&self) -> bool {
        self.checkpointing.suspended.is_some()
    }

    /// Whether a checkpoint should start now: one is due and the op after it is committed.
    pub(super) fn checkpoint_is_next(&self) -> bool {
        self.checkpointing.due && self.commit_max > self.commit_min()
    }

    /// Whether a checkpoint is in progress, up to the superblock write that records it.
    #[must_use]
    pub fn is_checkpointing(&self) -> bool {
        self.checkpointing.stage != Stage::Idle
    }

    /// Describes the progress of the checkpoint.
    pub(super) fn checkpoint_stage(&self) -> String {
        let stage = match self.checkpointing.stage {
            Stage::Idle => "idle",
            Stage::Working { .. } => "working",
            Stage::Flushing { .. } => "flushing",
            Stage::Naming { .. } => "naming",
        };
        let (fetching, _) = self.blocks.holds();
        let wants = self.machine.forest().wanted().count();
        format!("{stage}, {} writes, {fetching} blocks fetched, {wants} wanted", self.blocks.writing)
    }

    /// Whether the checkpoint may still write blocks.
    pub(super) fn is_making_blocks(&self) -> bool {
        matches!(self.checkpointing.stage, Stage::Working { .. })
    }

    /// Abandons the checkpoint in progress together with its state. None of its writes may be in flight.
    pub(super) fn forget_checkpoint(&mut self) {
        self.checkpointing.enter(Stage::Idle);
        self.checkpointing.due = false;
        self.checkpointing.stuck = false;
        self.checkpointing.cleared = 0;
        self.begin_wiping();
    }

    /// The lowest op of a useful peer checkpoint. One at the last executed op helps only if ours is due and
    /// not started. If ours is stuck, one at the same op can replace it, although more has been executed
    /// since.
    pub(super) fn checkpoint_wanted_from(&self) -> u64 {
        match self.checkpointing.stage {
            Stage::Working { header } if self.checkpointing.stuck => header.op.get(),
            _ => self.commit_min() + u64::from(!self.checkpointing.due),
        }
    }

    /// Does a bounded amount of checkpoint work.
    pub(super) fn checkpoint_turn(&mut self, effects: &mut Effects) {
        // Start even if the next op is committed but cannot be executed yet: a full log needs the space
        // that this checkpoint frees.
        if self.checkpoint_is_next() && self.recovery.is_none() {
            self.checkpoint_allows();
        }
        let Stage::Working { header } = self.checkpointing.stage else { return };
        if self.state_lost || self.sync.as_ref().is_some_and(state_transfer::Sync::stops_work) {
            return;
        }
        let speed = if self.awaits_budget() { Speed::Paced } else { self.speed() };
        let mut steps = speed.steps();
        // With no IO in flight, no completion would trigger another turn, and ops may be waiting
        // (backpressure).
        while steps > 0 || self.blocks.is_idle() {
            self.supply_wanted(speed, effects);
            if !self.checkpointing.pace.allows(speed) {
                break;
            }
            let before = self.machine.forest_mut().writer().made();
            match self.machine.forest_mut().advance(1) {
                Ok(Standing::More) => {}
                Ok(Standing::Reads | Standing::Writes) => break,
                Ok(Standing::Due | Standing::Complete) => return self.flush_checkpoint(header, effects),
                Err(why) => {
                    self.forget_checkpoint();
                    return effects.push(Effect::Stop(fatal_of(why)));
                }
            }
            let made = self.machine.forest_mut().writer().made() - before;
            self.checkpointing.pace.spend(made, 0, self.now.mono);
            // A step that builds no block costs almost nothing and triggers no completion.
            steps = steps.saturating_sub(u32::from(made > 0));
            self.write_blocks(effects);
        }
        self.write_blocks(effects);
    }

    /// The progress of the checkpoint work, if any.
    pub(super) fn checkpoint_progress(&self) -> Option<&Pace> {
        self.is_making_blocks().then_some(&self.checkpointing.pace)
    }

    pub(crate) fn set_budget(&mut self, has_budget: bool) {
        self.checkpointing.lacks_budget = !has_budget;
    }

    /// Whether the work would continue if the loop's disk budget allowed it.
    pub(crate) fn awaits_budget(&self) -> bool {
        self.checkpointing.lacks_budget && self.is_making_blocks() && self.speed() == Speed::Quiet
    }

    fn speed(&self) -> Speed {
        // A backup holds the last entry of an interval before it learns of the commit, possibly from the
        // next entry.
        if self.checkpointing.due || !self.journal.has_slot_for(self.journal.head + 1) {
            return Speed::Awaited;
        }
        self.checkpointing.pace.speed(self.journal.head > self.commit_min(), self.now.mono)
    }

    /// Gives the forest the blocks that it needs now or soon. Starts reading those that are not in memory,
    /// as far as the pace allows.
    fn supply_wanted(&mut self, speed: Speed, effects: &mut Effects) {
        let mut wanted = core::mem::take(&mut self.checkpointing.wanted);
        wanted.clear();
        wanted.extend(self.machine.forest().wanted());
        let needed = wanted.len();
        wanted.extend(self.machine.forest().ahead());
        for (number, reference) in wanted.iter().enumerate() {
            let is_lost = self.blocks.is_lost(reference);
            if number >= needed && (is_lost || self.blocks.is_fetched(reference)) {
                continue;
            }
            if is_lost && self.is_alone() {
                // Exit with a clear error rather than let the log fill up and stall.
                return effects.push(Effect::Stop(Fatal::CheckpointLost));
            }
            if is_lost {
                self.checkpointing.stuck = true;
                self.mark(Mark::CheckpointStuck);
                let from = self.random_peer();
                self.start_sync(from, effects);
            }
            let payload =
                self.take_loaded(reference, effects).or_else(|| self.take_paced(reference, speed, effects));
            if let Some(mut payload) = payload {
                self.checkpointing.stuck &= number >= needed;
                let given = self.machine.forest_mut().hand_over(reference, &mut payload);
                self.blocks.recycle(payload);
                if given.is_err() {
                    effects.push(Effect::Stop(Fatal::CheckpointLost));
                }
            }
        }
        self.checkpointing.wanted = wanted;
    }

    /// Takes a block from memory, or starts reading it if the pace allows.
    fn take_paced(&mut self, reference: &BlockRef, speed: Speed, effects: &mut Effects) -> Option<Vec<u8>> {
        let is_new = !self.blocks.is_fetched(reference);
        if is_new && !self.checkpointing.pace.allows(speed) {
            return None;
        }
        let payload = self.take_cached(reference, Purpose::Work, effects);
        let is_read = is_new && self.blocks.is_fetched(reference);
        self.checkpointing.pace.spend(0, u64::from(is_read), self.now.mono);
        payload
    }

    /// Submits the writes of finished blocks.
    fn write_blocks(&mut self, effects: &mut Effects) {
        let place = self.config.place(Zone::Grid).under(self.sealing.as_deref());
        let grid = self.config.layout.grid();
        loop {
            let Some(mut draft) = self.pool.draft(grid.block_bytes()) else { return };
            let Some((reference, payload)) = self.machine.forest_mut().writer().next_write() else { return };
            let address = u32::try_from(reference.address).expect("a grid has fewer blocks");
            let discarding = &mut self.checkpointing.discarding;
            if block::is_wiped(payload) && discarding.has(&grid, reference.address) {
                // The block is already discarded, and writing zeros would allocate space again.
                self.machine.forest_mut().writer().written(reference.address);
                continue;
            }
            discarding.taken(&grid, reference.address);
            if !may_write(&mut self.rotation, Part::Block(address)) {
                // Key rotation is writing there. Its completion triggers the next turn.
                return self.machine.forest_mut().writer().refused(reference.address);
            }
            draft.resize_to_overwrite(grid.block_bytes());
            block::seal(place, &grid, &reference, payload, draft.bytes_mut());
            self.blocks.verified.lost(reference.address);
            self.blocks.caches.invalidate(reference.address);
            let (token, offset) =
                (Waits::BlockWritten { address }.token(), grid.offset_of(reference.address));
            Self::submit(effects, DiskOp::Write { token, offset, data: draft.seal(), durable: false });
            self.blocks.writing += 1;
        }
    }

    pub(super) fn on_block_written(&mut self, address: u32, written: bool) {
        self.blocks.writing -= 1;
        if written {
            self.machine.forest_mut().writer().written(u64::from(address));
        } else {
            self.blocks.refused.push(address);
        }
    }

    /// Retries the block writes that failed.
    pub(super) fn retry_blocks(&mut self) {
        for address in core::mem::take(&mut self.blocks.refused) {
            self.mark(Mark::CheckpointRefused);
            self.machine.forest_mut().writer().refused(u64::from(address));
        }
    }

    /// Flushes the checkpoint once all its blocks are written.
    fn flush_checkpoint(&mut self, header: EntryHeader, effects: &mut Effects) {
        let newest = self.machine.forest().newest().expect("it was just completed");
        assert_eq!(newest.op, header.op.get(), "the checkpoint must be that of the frozen entry");
        let checkpoint = CheckpointRef { header, number: newest.number, root: newest.root };
        self.checkpointing.enter(Stage::Flushing { checkpoint });
        Self::submit(effects, DiskOp::Sync { token: Waits::CheckpointFlushed.token() });
    }

    /// All blocks are durable, so the superblock may reference them.
    pub(super) fn on_checkpoint_flushed(&mut self) {
        let Stage::Flushing { checkpoint } = self.checkpointing.stage else { return };
        self.checkpointing.enter(Stage::Naming { checkpoint });
        self.record_checkpoint(checkpoint);
    }

    pub(super) fn record_checkpoint(&mut self, checkpoint: CheckpointRef) {
        let commit = self.commit_max;
        // During a view change, the log in memory is not the one that the superblock describes.
        let witness = if self.status == Status::Normal { self.writes.durable_op() } else { 0 };
        self.superblock.change(|superblock| {
            superblock.checkpoint = checkpoint;
            superblock.transferring = false;
            superblock.commit = superblock.commit.max(commit);
            superblock.witness = superblock.witness.max(witness);
            if superblock.suffix_head() < checkpoint.op() {
                superblock.suffix.clear();
                superblock.suffix.push(checkpoint.header);
            }
        });
    }

    /// Releases the log below our checkpoint once the durable superblock references it.
    pub(super) fn checkpoint_settled(&mut self) {
        let durable = self.superblock.durable().checkpoint;
        if self.checkpointing.stage == (Stage::Naming { checkpoint: durable }) {
            self.checkpointing.enter(Stage::Idle);
            self.journal.base = durable.op();
            let cached_from = (self.commit_min() + 1).saturating_sub(2 * u64::from(self.config.pipeline));
            self.journal.evict_below(cached_from.min(durable.op() + 1));
            self.writes.advance(durable.op());
            self.checkpointing.cleared = self.machine.forest().cleared();
            if self.commit_max < self.commit_min() + self.config.layout.interval() {
                self.blocks.verified.forget();
            }
        }
    }

    fn encode_tail(&self, tail: &mut Vec<u8>) {
        tail.clear();
        tail.extend_from_slice(self.applied.header().as_bytes());
        tail.extend_from_slice(&[0; 8]);
        self.sessions.encode(tail);
        let sessions = (tail.len() - ENTRY_HEADER - 8) as u64;
        tail[ENTRY_HEADER..ENTRY_HEADER + 8].copy_from_slice(&sessions.to_le_bytes());
        let at = tail.len() + 4;
        tail.extend_from_slice(&[0; 4]);
        self.reconfiguration.encode(tail);
        let members = u32::try_from(tail.len() - at).expect("few members");
        tail[at - 4..at].copy_from_slice(&members.to_le_bytes());
    }

    /// Loads the sessions, the membership and the machine's state from an opened forest.
    pub(super) fn load_forest(&mut self, forest: Forest) -> Result<EntryHeader, Malformed> {
        let (header, rest) = EntryHeader::read_from_prefix(forest.tail()).map_err(|_| Malformed)?;
        let mut reader = Reader::new(rest);
        let sessions = usize::try_from(reader.u64()?).map_err(|_| Malformed)?;
        let mut sessions = Reader::new(reader.take(sessions)?);
        self.sessions.decode(&mut sessions)?;
        sessions.finish()?;
        self.fit_to_edge_limit();
        self.load_members(reader.long()?)?;
        reader.finish()?;
        self.machine.restore(forest)?;
        Ok(header)
    }
}

/// Why the replica stops when the work of a checkpoint fails.
fn fatal_of(error: WorkError) -> Fatal {
    match error {
        WorkError::Full => Fatal::GridFull,
        WorkError::Malformed => Fatal::CheckpointLost,
    }
}
