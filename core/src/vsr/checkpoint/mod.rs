//! Checkpoints: made of the forest at ops that follow from the log, written beside it while it goes on, and named by the
//! superblock.
//!
//! The one law: **the log below a checkpoint may be overwritten only when the superblock that names the checkpoint
//! is durable** (H36, H37): `journal.base` moves then and not before. All replicas make the checkpoint of an op
//! of the same blocks at the same addresses (I12, I34).
//!
//! ```text
//!  op C(k) executed ─ due ─ op C(k)+1 about to be executed ─ freeze, begin ─ Working ─ all blocks written ─ Flushing
//!                                                            (the next due one waits)       │
//!                                          journal.base = C(k) ─ superblock durable ─ Naming ┘
//! ```
//!
//! What a replica knows beside the machine (header of the op, sessions, members) is the tail of the forest's manifest:
//! `docs/formats.md`, "Tail of a checkpoint".

pub(crate) mod block_io;
pub(crate) mod divergence;
pub(crate) mod interval;
pub(crate) mod pacer;
pub(crate) mod state_transfer;
pub(crate) mod superblock_writer;
pub(crate) mod verified_blocks;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use zerocopy::{FromBytes, IntoBytes};

use super::checkpoint::block_io::Purpose;
use super::checkpoint::interval::Interval;
use super::checkpoint::pacer::{Gait, Pace};
use super::diagnostics::marks::Mark;
use super::disk_token::Waits;
use super::maintenance::discard::Discarding;
use super::maintenance::key_rotation::{Part, may_write};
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
    /// The state as it is now must be frozen before anything else is executed.
    due: bool,
    stage: Stage,
    interval: Interval,
    /// Offline nothing is made: the disk takes no writes. What follows from a checkpoint for the ops behind it is decided.
    suspended: Option<Offline>,
    /// Nobody has a block without which the work can't go on: peers are further.
    stuck: bool,
    /// See [`Replica::cleared`]: of the grid, as of the checkpoint that is named.
    cleared: u64,
    tail: Vec<u8>,
    pace: Pace,
    pub(super) freeing: Freeing,
    pub(super) wiping: Wiping,
    pub(super) discarding: Discarding,
    /// Blocks that the forest wants, while they are looked for.
    wanted: Vec<BlockRef>,
}

/// How far a file that is only read got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Offline {
    /// No checkpoint was due yet.
    Begins,
    /// What follows from the next checkpoint was decided. What follows from the one after it can't be: it asks for the
    /// blocks of this one.
    Decided,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// Blocks of the checkpoint of this entry are made and written.
    Working { header: EntryHeader },
    /// All are written: they become durable.
    Flushing { checkpoint: CheckpointRef },
    /// All are durable, and a superblock that names the checkpoint was asked for.
    Naming { checkpoint: CheckpointRef },
}

impl Stage {
    /// In the order of the picture above; what is being made may be given up before it is flushed.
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
    /// The newest entry was executed: an interval may end with it.
    pub(super) fn checkpoint_due(&mut self) {
        let Checkpointing { due, interval, pace, .. } = &mut self.checkpointing;
        *due |= interval.ends_with(self.applied.header(), &self.config.layout);
        pace.earn(interval, &self.config.layout, self.now.mono);
    }

    /// The state is that of a checkpoint: an interval begins.
    pub(super) fn interval_begins(&mut self) {
        self.checkpointing.interval = Interval::default();
    }

    /// The op with which a point is expected to be reached. Given the length of an interval, `point` says how far it lies
    /// behind the checkpoint that is worked at, or else behind the last end.
    pub(super) fn op_expected_at(&self, point: impl Fn(u64) -> u64) -> u64 {
        let is_late = self.checkpointing.due && self.is_making_blocks();
        let since_end = |whole| point(whole).saturating_sub(if is_late { whole } else { 0 });
        self.commit_min() + self.checkpointing.interval.ops_until(&self.config.layout, since_end)
    }

    /// Freezes the state that is due, unless the one before is still being written; says whether execution may go on.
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
        // The op that is executed next is committed: so what the checkpoint before released is nobody's any more.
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

    /// Whatever was erased by ops up to this one is nowhere in this replica's file any more: in no block, free or not,
    /// and in no slot of the log. Zero as long as it does not know: since it began, or took over a checkpoint, neither a wipe
    /// of the shard ended here nor its own (`wiping.rs`).
    #[must_use]
    pub fn cleared(&self) -> u64 {
        self.checkpointing.cleared.max(self.checkpointing.wiping.cleared).min(self.journal.cleared())
    }

    pub(crate) fn suspend_checkpoints(&mut self) {
        self.checkpointing.suspended = Some(Offline::Begins);
    }

    /// Whether the work of another checkpoint is to begin now: one is due, and the op behind it is committed.
    pub(super) fn checkpoint_is_next(&self) -> bool {
        self.checkpointing.due && self.commit_max > self.commit_min()
    }

    /// Whether a checkpoint is being made, written or named.
    #[must_use]
    pub fn is_checkpointing(&self) -> bool {
        self.checkpointing.stage != Stage::Idle
    }

    /// Where it stands, in words.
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

    /// Whether blocks of it may still be written.
    pub(super) fn is_making_blocks(&self) -> bool {
        matches!(self.checkpointing.stage, Stage::Working { .. })
    }

    /// What was being made is of no use any more: the state it is of was given up. Nothing of it is on its way.
    pub(super) fn forget_checkpoint(&mut self) {
        self.checkpointing.enter(Stage::Idle);
        self.checkpointing.due = false;
        self.checkpointing.stuck = false;
        self.checkpointing.cleared = 0;
        self.begin_wiping();
    }

    /// From which op on a peer's checkpoint is of use: of what is executed here only while ours is not begun; if ours can't
    /// go on, one in its place, though more was executed since.
    pub(super) fn checkpoint_wanted_from(&self) -> u64 {
        match self.checkpointing.stage {
            Stage::Working { header } if self.checkpointing.stuck => header.op.get(),
            _ => self.commit_min() + u64::from(!self.checkpointing.due),
        }
    }

    /// Goes on with the work, a little.
    pub(super) fn checkpoint_turn(&mut self, effects: &mut Effects) {
        // Who may not execute the next op may know that it is committed all the same: and whose log is full needs the room
        // that the checkpoint makes. (Found by the simulator: seed 22595.)
        if self.checkpoint_is_next() && self.recovery.is_none() {
            self.checkpoint_allows();
        }
        let Stage::Working { header } = self.checkpointing.stage else { return };
        if self.state_lost || self.sync.as_ref().is_some_and(state_transfer::Sync::stops_work) {
            return;
        }
        let gait = self.gait();
        let mut steps = gait.steps();
        // When nothing of it is on its way, no completion would bring the next turn; and ops may wait for it (`room.rs`).
        while steps > 0 || self.blocks.is_idle() {
            self.give_wanted(gait, effects);
            if !self.checkpointing.pace.allows(gait) {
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
            // What makes no block costs next to nothing, and brings no completion either.
            steps = steps.saturating_sub(u32::from(made > 0));
            self.write_blocks(effects);
        }
        self.write_blocks(effects);
    }

    /// How the work of a checkpoint gets on, if there is one.
    pub(super) fn work_under_way(&self) -> Option<&Pace> {
        self.is_making_blocks().then_some(&self.checkpointing.pace)
    }

    fn gait(&self) -> Gait {
        // A backup has the last entry of an interval before it hears that it is committed, and the next may be what tells it.
        if self.checkpointing.due || !self.journal.has_room(self.journal.head + 1) {
            return Gait::Awaited;
        }
        self.checkpointing.pace.gait(self.journal.head > self.commit_min(), self.now.mono)
    }

    /// Hands the work the blocks that it waits for and will wait for, from wherever they are; starts reading what is
    /// nowhere in memory, as far as the pace allows.
    fn give_wanted(&mut self, gait: Gait, effects: &mut Effects) {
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
                // Better an end that says why than a log that fills up and stands still.
                return effects.push(Effect::Stop(Fatal::CheckpointLost));
            }
            if is_lost {
                self.checkpointing.stuck = true;
                self.mark(Mark::CheckpointStuck);
                let from = self.random_peer();
                self.start_sync(from, effects);
            }
            let payload =
                self.take_here(reference, effects).or_else(|| self.take_paced(reference, gait, effects));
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

    /// A block from memory; or it is read, if the pace allows.
    fn take_paced(&mut self, reference: &BlockRef, gait: Gait, effects: &mut Effects) -> Option<Vec<u8>> {
        let is_new = !self.blocks.is_fetched(reference);
        if is_new && !self.checkpointing.pace.allows(gait) {
            return None;
        }
        let payload = self.take_kept(reference, Purpose::Work, effects);
        let is_read = is_new && self.blocks.is_fetched(reference);
        self.checkpointing.pace.spend(0, u64::from(is_read), self.now.mono);
        payload
    }

    /// Blocks that were made go to the disk.
    fn write_blocks(&mut self, effects: &mut Effects) {
        let place = self.config.place(Zone::Grid).under(self.sealing.as_deref());
        let grid = self.config.layout.grid();
        loop {
            let Some(mut draft) = self.pool.draft(grid.block_bytes()) else { return };
            let Some((reference, payload)) = self.machine.forest_mut().writer().next_write() else { return };
            let address = u32::try_from(reference.address).expect("a grid has fewer blocks");
            let discarding = &mut self.checkpointing.discarding;
            if block::is_wiped(payload) && discarding.has(&grid, reference.address) {
                // Nothing is left there to write over, and zeros would take room.
                self.machine.forest_mut().writer().written(reference.address);
                continue;
            }
            discarding.taken(&grid, reference.address);
            if !may_write(&mut self.rotation, Part::Block(address)) {
                // What is being written there ends, and brings the next turn.
                return self.machine.forest_mut().writer().refused(reference.address);
            }
            draft.resize_to_overwrite(grid.block_bytes());
            block::seal(place, &grid, &reference, payload, draft.bytes_mut());
            self.blocks.held.lost(reference.address);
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

    /// After a while: what the disk refused is written again.
    pub(super) fn retry_blocks(&mut self) {
        for address in core::mem::take(&mut self.blocks.refused) {
            self.mark(Mark::CheckpointRefused);
            self.machine.forest_mut().writer().refused(u64::from(address));
        }
    }

    /// All blocks are written.
    fn flush_checkpoint(&mut self, header: EntryHeader, effects: &mut Effects) {
        let newest = self.machine.forest().newest().expect("it was just completed");
        assert_eq!(newest.op, header.op.get(), "the work is that of the entry that was frozen");
        let checkpoint = CheckpointRef { header, number: newest.number, root: newest.root };
        self.checkpointing.enter(Stage::Flushing { checkpoint });
        Self::submit(effects, DiskOp::Sync { token: Waits::CheckpointFlushed.token() });
    }

    /// All blocks are durable: the superblock may name them.
    pub(super) fn on_checkpoint_flushed(&mut self) {
        let Stage::Flushing { checkpoint } = self.checkpointing.stage else { return };
        self.checkpointing.enter(Stage::Naming { checkpoint });
        self.name_checkpoint(checkpoint);
    }

    pub(super) fn name_checkpoint(&mut self, checkpoint: CheckpointRef) {
        let commit = self.commit_max;
        // While a view changes, the log that the superblock speaks of is not the one in memory.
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

    /// The superblock is durable: if it names our checkpoint, the log below may go.
    pub(super) fn checkpoint_settled(&mut self) {
        let durable = self.superblock.durable().checkpoint;
        if self.checkpointing.stage == (Stage::Naming { checkpoint: durable }) {
            self.checkpointing.enter(Stage::Idle);
            self.journal.base = durable.op();
            let cached_from = (self.commit_min() + 1).saturating_sub(2 * u64::from(self.config.pipeline));
            self.journal.let_go_below(cached_from.min(durable.op() + 1));
            self.writes.advance(durable.op());
            self.checkpointing.cleared = self.machine.forest().cleared();
            if self.commit_max < self.commit_min() + self.config.layout.interval() {
                self.blocks.held.forget();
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

    /// Takes over what a forest that was opened holds: sessions, members, and the machine's state.
    pub(super) fn load_forest(&mut self, forest: Forest) -> Result<EntryHeader, Malformed> {
        let (header, rest) = EntryHeader::read_from_prefix(forest.tail()).map_err(|_| Malformed)?;
        let mut reader = Reader::new(rest);
        let sessions = usize::try_from(reader.u64()?).map_err(|_| Malformed)?;
        let mut sessions = Reader::new(reader.take(sessions)?);
        self.sessions.decode(&mut sessions)?;
        sessions.finish()?;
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
