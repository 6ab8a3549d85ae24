//! State transfer: a replica that has fallen behind its peers' logs copies a peer's checkpoint, block by
//! block.
//!
//! A replica whose own checkpoint is corrupt does the same. Until it has a state it still votes, since its
//! log is intact, but it does not acknowledge, execute or lead. It answers reads only if it still has its
//! state, as at op 0.
//!
//! Invariant: before any block of our checkpoint may be overwritten, the durable superblock marks that
//! checkpoint invalid (`transferring`; H13, H37), until the new one is fully durable and recorded. Block
//! addresses are the same on all replicas, so the two cannot coexist.
//!
//! ```text
//!  Asking ─ offer ─ Quiescing ─ no writes in flight ─ Entrusting ─ superblock durable ─ Opening ─ Copying
//!     ▲                                                                                    │         │
//!     └── the peer has a newer checkpoint, or no peer has a block ◀────────────────────────┴─────────┤
//!                                   install ─ superblock durable ─ Naming ─ Flushing ◀─ all copied ──┘
//! ```
//!
//! A block that is already on our disk with the right digest is reused. Most are, because LSM runs are
//! immutable. So a transfer resumes after a crash, and repairing a checkpoint fetches only its corrupt
//! blocks. A reused block with [stale padding](super::padding) is written again.
//!
//! A replica that still has its state returns to log repair if no peer offers a checkpoint. The peer that
//! had one may be gone, and the others may need this replica to make another.
//!
//! A peer keeps a checkpoint, and the log after it, for one to two intervals. Under load a large transfer
//! takes longer. Blocks already copied are [remembered](super::verified_blocks) and skipped for the next
//! checkpoint, so each round costs only what changed and is shorter than the last, until the replica
//! catches up.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::fmt;

use zerocopy::FromBytes;

use super::block_io::{ASKED_MAX, PARTS_MAX};
use crate::io::{DiskOp, Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::pool::SharedBuffer;
use crate::store::forest::{Forest, Opening};
use crate::store::grid::block::{self, BlockRef};
use crate::store::superblock::CheckpointRef;
use crate::types::ReplicaId;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::disk_token::Waits;
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::vsr::transitions::stages;
use crate::wire::codec::Reader;
use crate::wire::entry::EntryHeader;
use crate::wire::flags::block::{GONE, OFFER};
use crate::wire::frame::{Command, Frame};

/// Unanswered requests after which a checkpoint is abandoned. No peer may have all of it any more.
const UNANSWERED_MAX: u32 = 8;

/// A state transfer in progress.
#[derive(Debug)]
pub(in crate::vsr) struct Sync {
    from: ReplicaId,
    stage: Stage,
    target: Option<CheckpointRef>,
    /// The offering peer's view at the time. The checkpoint belongs to that view's log.
    view: u64,
    opening: Option<Opening>,
    /// The opened forest. Its remaining blocks still have to be copied.
    forest: Option<Forest>,
    /// The blocks to copy, and how many were started. A block whose write failed is appended again.
    blocks: Vec<BlockRef>,
    begun: usize,
    parts: VecDeque<Part>,
    /// Blocks being written.
    writing: Vec<BlockRef>,
    refused: Vec<BlockRef>,
    /// Consecutive unanswered requests.
    unanswered: u32,
}

stages! {
    /// The stage of a transfer. It may restart while fetching blocks. After `Naming` the state is
    /// installed.
    pub(in crate::vsr) enum Stage {
        /// Asking a peer which checkpoint it has.
        Asking => [Quiescing],
        /// Waiting for our own writes to complete.
        Quiescing => [Invalidating, Opening],
        /// Waiting until the superblock marks our own checkpoint invalid.
        Invalidating => [Opening],
        /// Fetching the blocks needed to open the forest.
        Opening => [Copying, Asking],
        /// Fetching all other blocks.
        Copying => [Flushing, Asking],
        /// Flushing the written blocks.
        Flushing => [Naming],
        /// Waiting until the superblock references the new checkpoint.
        Naming => [],
    }
}

/// A checkpoint block in flight.
#[derive(Debug)]
struct Part {
    reference: BlockRef,
    stage: PartStage,
}

#[derive(Debug)]
enum PartStage {
    /// From our own disk.
    Reading,
    /// Not on our own disk: from the peer.
    Missing {
        asked: bool,
    },
    Loaded(Vec<u8>),
}

impl Sync {
    fn new(from: ReplicaId) -> Self {
        Self {
            from,
            stage: Stage::Asking,
            target: None,
            view: 0,
            opening: None,
            forest: None,
            blocks: Vec::new(),
            begun: 0,
            parts: VecDeque::new(),
            writing: Vec::new(),
            refused: Vec::new(),
            unanswered: 0,
        }
    }

    fn enter(&mut self, next: Stage) {
        self.stage.enter(next);
    }

    /// Restarts with the next offer. Writes in flight must still complete first.
    fn restart(&mut self) {
        self.enter(Stage::Asking);
        let writing = core::mem::take(&mut self.writing);
        *self = Self { writing, ..Self::new(self.from) };
    }

    pub(in crate::vsr) fn target_op(&self) -> Option<u64> {
        self.target.map(|target| target.op())
    }

    /// Whether work on our own checkpoint must pause.
    pub(in crate::vsr) fn stops_work(&self) -> bool {
        self.stage != Stage::Asking
    }

    /// The next block to fetch, in the order of need.
    fn next(&self) -> Option<BlockRef> {
        match self.stage {
            Stage::Opening => self.opening.as_ref()?.wanted().get(self.parts.len()).copied(),
            Stage::Copying => self.blocks.get(self.begun).copied(),
            _ => None,
        }
    }
}

/// Progress, for operators.
impl fmt::Display for Sync {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = self.from.0;
        let Some(target) = self.target else { return write!(f, "asking replica {from} for its checkpoint") };
        let (op, begun, all) = (target.op(), self.begun, self.blocks.len());
        match self.stage {
            Stage::Copying => write!(f, "op {op} from replica {from}: block {begun} of {all}"),
            Stage::Opening => write!(f, "op {op} from replica {from}: opening the checkpoint"),
            Stage::Flushing | Stage::Naming => write!(f, "op {op} from replica {from}: flushing to disk"),
            Stage::Asking | Stage::Quiescing | Stage::Invalidating => {
                write!(f, "op {op} from replica {from}: waiting for the local disk")
            }
        }
    }
}

impl<M: Machine> Replica<M> {
    /// Describes the state transfer in progress, if any.
    #[must_use]
    pub fn transfer(&self) -> Option<impl fmt::Display> {
        self.sync.as_ref()
    }

    pub(in crate::vsr) fn start_sync(&mut self, from: ReplicaId, effects: &mut Effects) {
        if self.sync.is_some() || self.status == Status::Recovering || self.must_keep_state() {
            return;
        }
        self.sync = Some(Sync::new(from));
        self.ask_for_offer(effects);
    }

    fn ask_for_offer(&mut self, effects: &mut Effects) {
        let Some(sync) = &self.sync else { return };
        let mut frame = self.frame(Command::RequestBlocks);
        frame.header.flags = OFFER.into();
        self.send(sync.from, frame, effects);
        let after = self.jittered(self.resend_after());
        self.timers.set(Timer::Repair, self.deadline_in(after));
    }

    /// Tries another peer after a timeout. If no peer supplies the next block, any other checkpoint will
    /// do, even an older one. Otherwise the shard can deadlock: the only holder of a checkpoint has a
    /// corrupt block and waits for a newer one, which no quorum can make while a third replica waits for
    /// that block.
    pub(in crate::vsr) fn sync_timed_out(&mut self, effects: &mut Effects) {
        let from = self.random_peer();
        let Some(sync) = &mut self.sync else { return };
        let waits = sync.parts.iter().any(|part| matches!(part.stage, PartStage::Missing { .. }));
        if sync.stage != Stage::Asking && !waits {
            return;
        }
        sync.from = from;
        sync.unanswered += 1;
        if sync.unanswered >= UNANSWERED_MAX {
            if sync.stage != Stage::Asking {
                sync.restart();
            } else if !self.state_lost && sync.writing.is_empty() {
                return self.fall_back_to_log_repair(effects);
            }
        }
        self.mark(Mark::TransferOther);
        let Some(sync) = &mut self.sync else { return };
        if sync.stage == Stage::Asking {
            return self.ask_for_offer(effects);
        }
        for part in &mut sync.parts {
            if let PartStage::Missing { asked } = &mut part.stage {
                *asked = false;
            }
        }
        self.ask_for_parts(effects);
    }

    /// Returns to log repair because no peer offers a checkpoint. The log may suffice by now.
    fn fall_back_to_log_repair(&mut self, effects: &mut Effects) {
        self.mark(Mark::TransferForLog);
        self.sync = None;
        self.repair.restart();
        if self.status == Status::ViewChange {
            self.request_start_view(effects);
        }
    }

    pub(in crate::vsr) fn on_block(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let flags = frame.header.flags.get();
        if flags & OFFER != 0 {
            return self.on_offer(from, frame, effects);
        }
        if flags & GONE != 0 {
            return self.on_gone(from, frame, effects);
        }
        // The payload was verified against the frame's digest, which is also the block's digest.
        let reference =
            BlockRef { address: frame.header.block_address(), digest: frame.header.payload_digest };
        let payload = frame.body();
        if self.take_peers_block(&reference, payload) {
            return;
        }
        let grid = self.config.layout.grid();
        let wanted =
            |part: &&mut Part| part.reference == reference && matches!(part.stage, PartStage::Missing { .. });
        let Some(sync) = &mut self.sync else { return self.ignore(Ignored::NotNow) };
        let Some(part) = sync.parts.iter_mut().find(wanted) else { return self.ignore(Ignored::NotNow) };
        if !grid.holds(reference.address) || block::check(&grid, &reference, payload).is_err() {
            return self.ignore(Ignored::Mismatch);
        }
        part.stage = PartStage::Loaded(payload.to_vec());
        sync.unanswered = 0;
        if let Some(mirror) = &mut self.mirror {
            mirror.on_block(from, grid.block_bytes(), self.now.mono);
            self.timers.set(Timer::Repair, self.now.mono.after(mirror.timeout()));
        }
        self.write_part(reference, payload, effects);
    }

    fn write_part(&mut self, reference: BlockRef, payload: &[u8], effects: &mut Effects) {
        if !self.write_block(&reference, payload, |address| Waits::BlockTransferred { address }, effects) {
            // Retry when a buffer is free.
            return self.on_part_written(reference.address, false);
        }
        if let Some(sync) = &mut self.sync {
            sync.writing.push(reference);
        }
    }

    fn on_offer(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        // A lost state may be replaced by one at the same op. A peer's checkpoint of an op that we have
        // executed also helps, since it frees log space.
        let least = if self.state_lost { self.commit_min() } else { self.checkpoint_wanted_from() };
        let mut reader = Reader::new(frame.body());
        let Ok(offer) = CheckpointRef::decode(&mut reader, &self.config.layout) else {
            return self.ignore(Ignored::Malformed);
        };
        // What has let a mirror ask for this offer may no longer hold.
        let must_keep_state = self.must_keep_state() && !self.superblock.wanted().transferring;
        let asked = |sync: &&mut Sync| sync.from == from && sync.stage == Stage::Asking;
        let Some(sync) = self.sync.as_mut().filter(|sync| asked(sync)) else {
            return self.ignore(Ignored::NotNow);
        };
        if must_keep_state {
            self.sync = None;
            return self.ignore(Ignored::NotNow);
        }
        if offer.op() < least || offer.number == 0 {
            if !self.state_lost {
                self.sync = None;
            }
            self.mark(Mark::TransferOlder);
            // With a lost state, keep trying: the peer asked after the timeout may be further ahead.
            return self.ignore(Ignored::NotNow);
        }
        if offer.header.release.get() > self.release.binary.newest {
            // This binary cannot run that state's release.
            return self.require_release_of(&offer.header);
        }
        sync.enter(Stage::Quiescing);
        (sync.target, sync.view, sync.unanswered) = (Some(offer), frame.header.view.get(), 0);
        self.sync_turn(effects);
    }

    /// Handles a peer's report that it lacks a block, because it is corrupt or a newer checkpoint replaced
    /// it.
    fn on_gone(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let Some(sync) = self.sync.as_mut().filter(|sync| sync.from == from) else {
            return self.ignore(Ignored::NotNow);
        };
        // A fully copied checkpoint is installed however old it is.
        let taking = matches!(sync.stage, Stage::Opening | Stage::Copying);
        if taking && sync.target.is_some_and(|target| target.op() < frame.header.op.get()) {
            sync.restart();
            self.mark(Mark::TransferGone);
            self.ask_for_offer(effects);
        }
    }

    /// Advances the transfer as far as possible without waiting.
    pub(in crate::vsr) fn sync_turn(&mut self, effects: &mut Effects) {
        let Some(sync) = &mut self.sync else { return };
        match sync.stage {
            Stage::Asking | Stage::Invalidating | Stage::Flushing | Stage::Naming => {}
            Stage::Quiescing => {
                let naming = self.is_checkpointing() && !self.is_making_blocks();
                let Some(sync) = &mut self.sync else { return };
                if !sync.writing.is_empty() || self.blocks.is_writing() || naming {
                    return self.mark(Mark::TransferBusy);
                }
                if self.superblock.durable().transferring {
                    return self.begin_opening(effects);
                }
                sync.enter(Stage::Invalidating);
                self.superblock.change(|superblock| superblock.transferring = true);
            }
            Stage::Opening | Stage::Copying => self.take_parts(effects),
        }
    }

    /// Whether our state is entirely in memory, so that the transfer cannot overwrite any of it.
    fn has_no_block(&self) -> bool {
        self.superblock.durable().checkpoint.number == 0 && !self.is_checkpointing()
    }

    /// Drops our state, whose checkpoint is now durably invalid. The replica goes back to the op of that
    /// checkpoint, as a restart would, so a peer's checkpoint of the same op suffices and later entries are
    /// executed again. Otherwise it would need a newer one, which the others may be unable to make without
    /// it.
    fn begin_opening(&mut self, effects: &mut Effects) {
        if self.state_lost || !self.has_no_block() {
            self.state_lost = true;
            self.forget_checkpoint();
            self.adopt(self.superblock.durable().checkpoint.header);
            // A primary admits requests only once it can detect duplicates again.
            self.progress.raise_view_start(self.commit_max);
        }
        self.blocks.forget();
        self.scrub.forget();
        self.reads.drop_waiting();
        let shape = self.machine.forest().shape().clone();
        let Some(sync) = &mut self.sync else { return };
        let checkpoint =
            sync.target.and_then(|target| target.checkpoint()).expect("an offer is a checkpoint");
        sync.opening =
            Some(Opening::with_packing(shape, checkpoint, self.machine.forest().pages().packing()));
        sync.enter(Stage::Opening);
        self.take_parts(effects);
    }

    fn take_parts(&mut self, effects: &mut Effects) {
        loop {
            if self.take_front().is_err() {
                return self.restart_invalid_transfer();
            }
            if !self.begin_part(effects) {
                break;
            }
        }
        self.ask_for_parts(effects);
        let Some(sync) = &mut self.sync else { return };
        let all = sync.begun == sync.blocks.len() && sync.parts.is_empty();
        if sync.stage == Stage::Copying && all && sync.writing.is_empty() && sync.refused.is_empty() {
            sync.enter(Stage::Flushing);
            Self::submit(effects, DiskOp::Sync { token: Waits::TransferFlushed.token() });
        }
    }

    /// Consumes the blocks that have arrived, in order.
    fn take_front(&mut self) -> Result<(), crate::wire::codec::Malformed> {
        let Some(sync) = &mut self.sync else { return Ok(()) };
        if sync.stage == Stage::Copying {
            sync.parts.retain(|part| !matches!(part.stage, PartStage::Loaded(_)));
            return Ok(());
        }
        while let Some(Part { stage: PartStage::Loaded(payload), .. }) = sync.parts.front() {
            let opening = sync.opening.as_mut().expect("it is being opened");
            opening.give(payload)?;
            sync.parts.pop_front();
        }
        let done = |opening: &mut Opening| opening.wanted().is_empty();
        let Some(opening) = sync.opening.take_if(done) else { return Ok(()) };
        let forest = opening.done().ok_or(crate::wire::codec::Malformed)?;
        let header = EntryHeader::read_from_prefix(forest.tail()).map(|(header, _)| header);
        if header.ok() != sync.target.map(|target| target.header) {
            return Err(crate::wire::codec::Malformed);
        }
        sync.blocks = forest.references().filter(|block| !self.blocks.verified.has(block)).copied().collect();
        sync.blocks.sort_unstable();
        sync.enter(Stage::Copying);
        sync.forest = Some(forest);
        Ok(())
    }

    /// Starts reading the next block from our disk. Returns false if there is none, or no capacity.
    fn begin_part(&mut self, effects: &mut Effects) -> bool {
        let Some(sync) = &self.sync else { return false };
        let has_space = self.mirror.as_ref().map_or(sync.parts.len() < PARTS_MAX, |mirror| {
            // A part that is on its way holds no buffer.
            let reading = sync.parts.iter().filter(|part| matches!(part.stage, PartStage::Reading)).count();
            reading + sync.writing.len() < 2 * PARTS_MAX
                && sync.parts.len() * self.config.layout.grid().block_bytes() < mirror.window()
        });
        let Some(reference) = sync.next().filter(|_| has_space) else { return false };
        let token = |address| Waits::BlockProbed { address };
        if !self.read_block(&reference, token, effects) {
            return false;
        }
        if let Some(sync) = &mut self.sync {
            sync.begun += usize::from(sync.stage == Stage::Copying);
            sync.parts.push_back(Part { reference, stage: PartStage::Reading });
        }
        true
    }

    /// Checks whether our disk already has a block of the checkpoint.
    pub(in crate::vsr) fn on_part_read(
        &mut self,
        address: u32,
        read: Option<SharedBuffer>,
        effects: &mut Effects,
    ) {
        let Some(sync) = &mut self.sync else { return };
        let reading = |part: &Part| {
            part.reference.address == u64::from(address) && matches!(part.stage, PartStage::Reading)
        };
        let Some(at) = sync.parts.iter().position(reading) else { return };
        let reference = sync.parts[at].reference;
        self.blocks.verified.lost(reference.address);

        let stage = match self.open_block(&reference, read.as_ref()) {
            Some(payload) => {
                self.mark(Mark::TransferKept);
                if read.is_some_and(|image| self.has_stale_padding(&reference, &payload, &image)) {
                    self.write_part(reference, &payload, effects);
                } else {
                    self.blocks.verified.seen(&reference);
                }
                PartStage::Loaded(payload)
            }
            None => PartStage::Missing { asked: false },
        };

        if let Some(sync) = &mut self.sync {
            sync.parts[at].stage = stage;
        }
        self.take_parts(effects);
    }

    fn ask_for_parts(&mut self, effects: &mut Effects) {
        let Some(sync) = &mut self.sync else { return };
        let mut wanted = Vec::new();
        for part in &mut sync.parts {
            if let PartStage::Missing { asked: asked @ false } = &mut part.stage {
                *asked = true;
                wanted.push(part.reference);
            }
        }
        if wanted.is_empty() {
            return;
        }
        let to = sync.from;
        wanted.chunks(ASKED_MAX).for_each(|some| self.request_blocks(to, some, effects));
        let after = self.jittered(self.resend_after());
        self.timers.set(Timer::Repair, self.deadline_in(after));
    }

    pub(in crate::vsr) fn on_part_ended(&mut self, address: u32, written: bool) {
        let address = u64::from(address);
        if let Some(sync) = &mut self.sync
            && let Some(at) = sync.writing.iter().position(|block| block.address == address)
        {
            let block = sync.writing.swap_remove(at);
            if written {
                self.blocks.verified.seen(&block);
            }
        }
        self.on_part_written(address, written);
    }

    /// Queues a block for a later retry if its write failed.
    fn on_part_written(&mut self, address: u64, written: bool) {
        if let Some(sync) = self.sync.as_mut().filter(|_| !written) {
            sync.refused.extend(sync.blocks.iter().find(|block| block.address == address));
        }
    }

    /// Retries the blocks whose write failed.
    pub(in crate::vsr) fn retry_parts(&mut self) {
        if let Some(sync) = &mut self.sync {
            sync.blocks.append(&mut sync.refused);
        }
    }

    /// Restarts the transfer after a block matched its digest but did not form a valid checkpoint.
    fn restart_invalid_transfer(&mut self) {
        self.ignore(Ignored::Mismatch);
        self.mark(Mark::TransferWrong);
        if let Some(sync) = &mut self.sync {
            sync.restart();
        }
        let again = self.jittered(self.resend_after());
        self.timers.set(Timer::Repair, self.deadline_in(again));
    }

    /// Records the checkpoint in the superblock once all blocks are durable. The replica first moves to the
    /// checkpoint's view, because that view's commits must not be reported in an older one (H07).
    pub(in crate::vsr) fn on_transfer_flushed(&mut self) {
        let Some(sync) = self.sync.as_mut().filter(|sync| sync.stage == Stage::Flushing) else { return };
        sync.enter(Stage::Naming);
        let (target, view) = (sync.target.expect("it is here"), sync.view);
        self.follow_to(view);
        self.record_checkpoint(target);
    }

    /// Continues the transfer after the superblock became durable.
    pub(in crate::vsr) fn sync_settled(&mut self, effects: &mut Effects) {
        let durable = self.superblock.durable();
        let (transferring, checkpoint) = (durable.transferring, durable.checkpoint);
        let Some(sync) = &mut self.sync else { return };
        match sync.stage {
            Stage::Invalidating if transferring => self.begin_opening(effects),
            Stage::Naming if !transferring && sync.target == Some(checkpoint) => self.install(effects),
            _ => {}
        }
    }

    /// Installs the transferred checkpoint as our state.
    fn install(&mut self, effects: &mut Effects) {
        let Some(forest) = self.sync.take().and_then(|sync| sync.forest) else { return };
        self.mark(Mark::TransferDone);
        self.measures_mut().state_transfers += 1;
        let Ok(header) = self.load_forest(forest) else {
            return effects.push(Effect::Stop(Fatal::CheckpointLost));
        };
        // A checkpoint that was due belonged to the old state.
        self.forget_checkpoint();
        self.state_lost = false;
        self.repeat_rotation_pass();
        self.adopt(header);
        self.journal.restart_at(&header);
        self.writes.reset(self.journal.base);
        self.repair.restart();
        if self.status == Status::ViewChange {
            self.mark(Mark::TransferInViewChange);
            self.request_start_view(effects);
        }
    }
}
