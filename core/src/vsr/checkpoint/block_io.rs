//! Grid block IO: reading, caching, repairing from peers and serving to peers.
//!
//! Invariant: a block is used only if it matches its digest (I33). Data from the disk or a peer is always
//! checked against the caller's reference.
//!
//! ```text
//!  wanted ─ being written, or cached? ─ yes ─────────────▶ available
//!     └ no ─ read ─ intact ──────────────────────────────▶ available
//!              └ corrupt ─ request_blocks ─▶ peer ─ block ▶ available; rewritten on disk when taken
//! ```
//!
//! Callers poll for a block each turn. There are no callbacks, and a block that is no longer requested is
//! dropped. A block from a peer is written only while its caller still references it, because the address
//! may have been reused.

use alloc::vec::Vec;

use super::caches::{CacheBudget, Caches};
use super::found::Found;
use super::sector_reads::SectorRead;
use super::state_transfer::Sync;
use super::verified_blocks::VerifiedBlocks;
use crate::io::{DiskOp, Effects};
use crate::machine::{Machine, Unanswered};
use crate::pool::SharedBuffer;
use crate::store::forest::Forest;
use crate::store::grid::block::{self, BLOCK_REF, BlockRef};
use crate::store::layout::Layout;
use crate::store::sector::Zone;
use crate::types::ReplicaId;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::disk_token::Waits;
use crate::vsr::maintenance::key_rotation::{Part, may_write};
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::wire::codec::Reader;
use crate::wire::flags::block::{GONE, OFFER};
use crate::wire::frame::{Command, Frame};

/// Maximum number of concurrent fetches for history pages. One page may need this many.
const FOR_PAGES: usize = 24;
/// Maximum for all other work: two blocks of read-ahead for each of the 24 runs of a compaction. The
/// budgets are separate so that heavy reads cannot delay checkpoints, and through them commits.
const FOR_WORK: usize = 48;
/// Maximum for the entry that is executed next.
const FOR_EXECUTION: usize = 16;
pub(in crate::vsr) const FETCHES_MAX: usize = FOR_PAGES + FOR_WORK + FOR_EXECUTION;
/// Maximum number of blocks in one request.
pub(in crate::vsr) const ASKED_MAX: usize = 8;
/// Maximum number of state transfer blocks in flight.
pub(in crate::vsr) const PARTS_MAX: usize = 2 * ASKED_MAX;
/// Maximum number of concurrent block reads for peers.
pub(in crate::vsr) const SERVED_MAX: usize = 24;
/// Consecutive failed requests to peers after which a block counts as lost.
const UNANSWERED_MAX: u32 = 8;

/// The block cache and the block operations in flight.
#[derive(Debug)]
pub(in crate::vsr) struct Blocks {
    pub(in crate::vsr) caches: Caches,
    fetches: Vec<Fetch>,
    /// Oldest first. They count as fetches for pages.
    pub(super) sector_reads: Vec<SectorRead>,
    loaded: Vec<Loaded>,
    /// Being read for peers.
    serving: Vec<(BlockRef, ReplicaId)>,
    /// Number of checkpoint block writes in flight.
    pub(in crate::vsr) writing: usize,
    /// Checkpoint blocks whose write failed and will be retried.
    pub(in crate::vsr) refused: Vec<u32>,
    /// Number of other block operations in flight: repairs, wipes and discards.
    pub(in crate::vsr) repairs: usize,
    spare: Vec<Vec<u8>>,
    pub(in crate::vsr) verified: VerifiedBlocks,
    /// The highest block address that may have been written, by this process or by an unfinished checkpoint
    /// or transfer of an earlier one.
    reach: u64,
}

#[derive(Debug)]
struct Fetch {
    reference: BlockRef,
    purpose: Purpose,
    stage: Stage,
}

/// The budget that a fetch counts against, set by its first caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::vsr) enum Purpose {
    Page,
    Work,
    Execution,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Reading from our disk. Without peers a bad read is repeated, since it may have failed or been
    /// misdirected.
    Reading { again: bool },
    /// Requesting it from peers. `unanswered` requests have timed out.
    Asking { unanswered: u32 },
    /// No replica supplied it.
    Lost,
}

/// A block that arrived in this turn.
#[derive(Debug)]
struct Loaded {
    reference: BlockRef,
    payload: Vec<u8>,
    /// It came from a peer or has stale padding, and must be written to our disk.
    repairs: bool,
}

impl Fetch {
    fn is_read(&self) -> bool {
        matches!(self.stage, Stage::Reading { .. })
    }
}

impl Blocks {
    pub(in crate::vsr) fn new(layout: &Layout, file_size: u64) -> Self {
        Self {
            caches: Caches::new(layout, CacheBudget::default()),
            fetches: Vec::new(),
            sector_reads: Vec::new(),
            loaded: Vec::new(),
            serving: Vec::new(),
            writing: 0,
            refused: Vec::new(),
            repairs: 0,
            spare: Vec::new(),
            verified: VerifiedBlocks::default(),
            reach: layout.grid().last_in(file_size),
        }
    }

    /// Whether no checkpoint write and no fetch is in flight.
    pub(in crate::vsr) fn is_idle(&self) -> bool {
        self.writing == 0 && self.fetches.is_empty()
    }

    /// Whether checkpoint blocks or repairs are being written.
    pub(in crate::vsr) fn is_writing(&self) -> bool {
        self.writing > 0 || self.repairs > 0
    }

    pub(in crate::vsr) fn is_repairing(&self) -> bool {
        self.repairs > 0
    }

    /// Blocks being fetched, and read for peers.
    pub(in crate::vsr) fn holds(&self) -> (usize, usize) {
        (self.fetches.len(), self.serving.len())
    }

    /// A buffer for a block.
    pub(in crate::vsr) fn buffer(&mut self) -> Vec<u8> {
        self.spare.pop().unwrap_or_default()
    }

    /// Returns a buffer for reuse.
    pub(in crate::vsr) fn recycle(&mut self, mut payload: Vec<u8>) {
        if self.spare.len() < FETCHES_MAX {
            payload.clear();
            self.spare.push(payload);
        }
    }

    /// Loads the evicted rows that a trial lacked, and replaces `wants` with the blocks that are still missing. A reader
    /// may need any number of rows, so it gives up its `own` blocks whenever some were loaded.
    #[cold]
    pub(in crate::vsr) fn load_absent_rows(
        &mut self,
        forest: &mut Forest,
        own: &mut Vec<(BlockRef, Vec<u8>)>,
        wants: &mut Vec<BlockRef>,
    ) -> Result<(), Unanswered> {
        wants.clear();
        let loads = forest.residency().loads();
        let mut found = Found { own, forest: None, caches: &mut self.caches, wants, sectors: None };
        let result = forest.load_absent_rows(&mut found);

        if forest.residency().loads() > loads {
            own.drain(..).for_each(|(_, payload)| self.recycle(payload));
        }
        Ok(result?)
    }

    /// Abandons peer requests and write retries. Reads in flight still complete.
    pub(in crate::vsr) fn forget(&mut self) {
        self.fetches.retain(Fetch::is_read);
        self.refused.clear();
    }

    /// Whether no replica supplied this block.
    pub(in crate::vsr) fn is_lost(&self, reference: &BlockRef) -> bool {
        self.fetches.iter().any(|fetch| fetch.reference == *reference && fetch.stage == Stage::Lost)
    }

    /// Whether the block arrived in this turn.
    pub(in crate::vsr) fn is_loaded(&self, reference: &BlockRef) -> bool {
        self.loaded.iter().any(|loaded| loaded.reference == *reference)
    }

    /// Whether the block is being fetched.
    pub(in crate::vsr) fn is_fetched(&self, reference: &BlockRef) -> bool {
        self.fetches.iter().any(|fetch| fetch.reference == *reference)
    }

    /// Whether the budget for this purpose allows another fetch.
    pub(super) fn can_fetch(&self, purpose: Purpose) -> bool {
        let most = match purpose {
            Purpose::Page => FOR_PAGES - self.sector_reads.len(),
            Purpose::Work => FOR_WORK,
            Purpose::Execution => FOR_EXECUTION,
        };
        self.fetches.iter().filter(|fetch| fetch.purpose == purpose).count() < most
    }

    fn put(&mut self, reference: BlockRef, payload: Vec<u8>, repairs: bool) {
        self.fetches.retain(|fetch| fetch.reference != reference);
        self.loaded.push(Loaded { reference, payload, repairs });
    }
}

impl<M: Machine> Replica<M> {
    /// The payload of a currently referenced block. If it is not in memory, starts a fetch and returns
    /// `None`.
    pub(in crate::vsr) fn take_block(
        &mut self,
        reference: &BlockRef,
        purpose: Purpose,
        effects: &mut Effects,
    ) -> Option<Vec<u8>> {
        if let Some(payload) = self.take_loaded(reference, effects) {
            self.blocks.caches.put(*reference, &payload);
            return Some(payload);
        }
        self.take_cached(reference, purpose, effects)
    }

    /// Like [`Self::take_block`], looking only at the cache and at blocks being written.
    pub(in crate::vsr) fn take_cached(
        &mut self,
        reference: &BlockRef,
        purpose: Purpose,
        effects: &mut Effects,
    ) -> Option<Vec<u8>> {
        let blocks = &mut self.blocks;
        let in_flight = self.machine.forest().under_way(reference);
        let Some(found) = in_flight.or_else(|| blocks.caches.get_to_copy(reference)) else {
            self.fetch(*reference, purpose, effects);
            return None;
        };
        let mut payload = blocks.spare.pop().unwrap_or_default();
        payload.extend_from_slice(found);
        Some(payload)
    }

    /// Takes a block that arrived in this turn. It bypasses the cache, so that scrubbing evicts nothing.
    pub(in crate::vsr) fn take_loaded(
        &mut self,
        reference: &BlockRef,
        effects: &mut Effects,
    ) -> Option<Vec<u8>> {
        let at = self.blocks.loaded.iter().position(|loaded| loaded.reference == *reference)?;
        let Loaded { payload, repairs, .. } = self.blocks.loaded.swap_remove(at);
        // A pending checkpoint or state transfer waits for repair writes, so a stream of reads could stall
        // it and then the shard. Skip the repair; the next read of the block does it.
        let is_awaited = self.checkpoint_is_next() || self.sync.as_ref().is_some_and(Sync::stops_work);
        if repairs && !is_awaited {
            self.repair_block(reference, &payload, effects);
        }
        Some(payload)
    }

    /// Starts fetching a block: from our disk, and from peers if it is corrupt there.
    pub(in crate::vsr) fn fetch(&mut self, reference: BlockRef, purpose: Purpose, effects: &mut Effects) {
        let fetches = &self.blocks.fetches;
        let known = fetches.iter().any(|fetch| fetch.reference == reference);
        // One read per address at a time, because the token holds only the address.
        let read = |fetch: &Fetch| fetch.is_read() && fetch.reference.address == reference.address;
        if known || !self.blocks.can_fetch(purpose) || fetches.iter().any(read) {
            return;
        }
        let token = |address| Waits::BlockRead { address };
        if self.read_block(&reference, token, effects) {
            self.blocks.fetches.push(Fetch { reference, purpose, stage: Stage::Reading { again: false } });
        }
    }

    /// Starts reading a block from our disk; false when there is no buffer.
    pub(in crate::vsr) fn read_block(
        &self,
        reference: &BlockRef,
        waits: impl Fn(u32) -> Waits,
        effects: &mut Effects,
    ) -> bool {
        let grid = self.config.layout.grid();
        let Some(mut into) = self.pool.draft(grid.block_bytes()) else { return false };
        into.resize_to_overwrite(grid.block_bytes());
        let address = u32::try_from(reference.address).expect("a grid has fewer blocks");
        let (token, offset) = (waits(address).token(), grid.offset_of(reference.address));
        Self::submit(effects, DiskOp::Read { token, offset, into });
        true
    }

    /// Decodes a read, if it is the referenced block.
    pub(in crate::vsr) fn open_block(
        &mut self,
        reference: &BlockRef,
        read: Option<&SharedBuffer>,
    ) -> Option<Vec<u8>> {
        let mut payload = self.blocks.buffer();
        let place = self.config.place(Zone::Grid).under(self.sealing.as_deref());
        let grid = self.config.layout.grid();
        if read.is_some_and(|image| block::open(place, &grid, reference, image, &mut payload).is_ok()) {
            return Some(payload);
        }
        self.blocks.recycle(payload);
        None
    }

    pub(in crate::vsr) fn on_block_read(
        &mut self,
        address: u32,
        read: Option<SharedBuffer>,
        effects: &mut Effects,
    ) {
        let asked = |fetch: &Fetch| fetch.is_read() && fetch.reference.address == u64::from(address);
        let Some(at) = self.blocks.fetches.iter().position(asked) else { return };
        let reference = self.blocks.fetches[at].reference;
        if let Some(payload) = self.open_block(&reference, read.as_ref()) {
            let repairs = self.scrubs_padding_of(&reference)
                && read.is_some_and(|image| self.has_stale_padding(&reference, &payload, &image));
            return self.blocks.put(reference, payload, repairs);
        }
        if self.is_alone() && self.blocks.fetches[at].stage == (Stage::Reading { again: false }) {
            self.blocks.fetches[at].stage = Stage::Reading { again: true };
            if !self.read_block(&reference, |address| Waits::BlockRead { address }, effects) {
                // The caller polls again.
                self.blocks.fetches.swap_remove(at);
            }
            return;
        }
        self.note_corruption(Mark::BlockRotten);
        self.blocks.verified.lost(reference.address);
        self.blocks.fetches[at].stage =
            if self.is_alone() { Stage::Lost } else { Stage::Asking { unanswered: 0 } };
        self.ask_for_blocks(effects);
    }

    /// Asks a random peer for the blocks that are corrupt on our disk.
    fn ask_for_blocks(&mut self, effects: &mut Effects) {
        let asking = |fetch: &&Fetch| matches!(fetch.stage, Stage::Asking { .. });
        let mut wanted: Vec<BlockRef> =
            self.blocks.fetches.iter().filter(asking).map(|fetch| fetch.reference).collect();
        wanted.truncate(ASKED_MAX);
        if wanted.is_empty() {
            return self.timers.clear(Timer::Blocks);
        }
        if self.status != Status::Recovering {
            let to = self.random_peer();
            self.request_blocks(to, &wanted, effects);
        }
        let after = self.jittered(self.resend_after());
        self.timers.set(Timer::Blocks, self.deadline_in(after));
    }

    pub(in crate::vsr) fn request_blocks(
        &mut self,
        to: ReplicaId,
        wanted: &[BlockRef],
        effects: &mut Effects,
    ) {
        let Some(mut names) = self.pool.draft(wanted.len() * BLOCK_REF) else {
            return self.ignore(Ignored::NoRoom);
        };
        put_references(&mut names, wanted);
        let mut frame = self.frame(Command::RequestBlocks);
        frame.payload = Some(names.seal());
        self.send(to, frame, effects);
    }

    /// Retries peer requests that brought no valid block.
    pub(in crate::vsr) fn on_blocks_timer(&mut self, effects: &mut Effects) {
        for fetch in &mut self.blocks.fetches {
            if let Stage::Asking { unanswered } = &mut fetch.stage {
                *unanswered += 1;
                if *unanswered >= UNANSWERED_MAX {
                    fetch.stage = Stage::Lost;
                }
            }
        }
        self.ask_for_blocks(effects);
    }

    /// Accepts a block from a peer. Returns false if it is invalid or was not requested.
    pub(in crate::vsr) fn take_peers_block(&mut self, reference: &BlockRef, payload: &[u8]) -> bool {
        let asked =
            |fetch: &Fetch| fetch.reference == *reference && matches!(fetch.stage, Stage::Asking { .. });
        let grid = self.config.layout.grid();
        if !self.blocks.fetches.iter().any(asked) || block::check(&grid, reference, payload).is_err() {
            return false;
        }
        let mut copy = self.blocks.buffer();
        copy.extend_from_slice(payload);
        self.blocks.put(*reference, copy, true);
        true
    }

    /// Overwrites a corrupt block. The caller must still reference it.
    fn repair_block(&mut self, reference: &BlockRef, payload: &[u8], effects: &mut Effects) {
        self.mark(Mark::BlockRepaired);
        if self.write_block(reference, payload, |address| Waits::BlockRepaired { address }, effects) {
            self.blocks.repairs += 1;
            self.measures_mut().blocks_repaired += 1;
        }
    }

    /// The highest block address that may hold data.
    pub(in crate::vsr) fn last_block(&self) -> u64 {
        self.machine.forest().high_water().max(self.blocks.reach)
    }

    /// Starts writing a block. Returns false without a buffer, or while key rotation writes there.
    pub(in crate::vsr) fn write_block(
        &mut self,
        reference: &BlockRef,
        payload: &[u8],
        waits: impl Fn(u32) -> Waits,
        effects: &mut Effects,
    ) -> bool {
        let place = self.config.place(Zone::Grid).under(self.sealing.as_deref());
        let grid = self.config.layout.grid();
        let Some(mut draft) = self.pool.draft(grid.block_bytes()) else { return false };
        let address = u32::try_from(reference.address).expect("a grid has fewer blocks");
        if !may_write(&mut self.rotation, Part::Block(address)) {
            return false;
        }
        draft.resize_to_overwrite(grid.block_bytes());
        block::seal(place, &grid, reference, payload, draft.bytes_mut());
        let (token, offset) = (waits(address).token(), grid.offset_of(reference.address));
        self.blocks.verified.lost(reference.address);
        self.blocks.caches.invalidate(reference.address);
        self.blocks.reach = self.blocks.reach.max(reference.address);
        self.checkpointing.discarding.taken(&grid, reference.address);
        Self::submit(effects, DiskOp::Write { token, offset, data: draft.seal(), durable: false });
        true
    }

    /// A failed repair needs no handling: the next read or scrub repairs the block again.
    pub(in crate::vsr) fn on_block_repaired(&mut self) {
        self.blocks.repairs -= 1;
    }

    /// Drops the blocks that arrived but were not taken, and forgets lost ones so that callers can retry.
    pub(in crate::vsr) fn blocks_turn_ended(&mut self) {
        while let Some(loaded) = self.blocks.loaded.pop() {
            self.blocks.recycle(loaded.payload);
        }
        self.blocks.fetches.retain(|fetch| fetch.stage != Stage::Lost);
    }

    pub(in crate::vsr) fn on_request_blocks(
        &mut self,
        from: ReplicaId,
        frame: &Frame,
        effects: &mut Effects,
    ) {
        if frame.header.flags.get() & OFFER != 0 {
            return self.offer_checkpoint(from, effects);
        }
        let grid = self.config.layout.grid();
        let mut names = Reader::new(frame.body());
        for _ in 0..ASKED_MAX {
            if names.is_empty() {
                return;
            }
            let Ok(reference) = BlockRef::decode(&mut names, &grid) else {
                return self.ignore(Ignored::Malformed);
            };
            self.serve_block(reference, from, effects);
        }
    }

    /// Whether a block can be sent to a mirror now, and leave the members their share of reads and buffers.
    pub(in crate::vsr) fn can_spare_block(&self, block: &BlockRef) -> bool {
        let serving = &self.blocks.serving;
        serving.len() < SERVED_MAX - ASKED_MAX
            && serving.iter().all(|(other, _)| other.address != block.address)
            && self.pool.has_plenty(self.config.layout.grid().block_bytes(), 2)
    }

    pub(in crate::vsr) fn serve_block(&mut self, reference: BlockRef, to: ReplicaId, effects: &mut Effects) {
        let cached = self.blocks.caches.get_to_copy(&reference);
        if let Some(payload) = self.machine.forest().under_way(&reference).or(cached) {
            let Some(mut draft) = self.pool.draft(payload.len()) else { return self.ignore(Ignored::NoRoom) };
            draft.extend(payload).expect("as large as asked for");
            return self.send_block(&reference, draft.seal(), to, effects);
        }
        let serving = &self.blocks.serving;
        let read = serving.iter().any(|(other, _)| other.address == reference.address);
        if read || serving.len() >= SERVED_MAX {
            return self.ignore(Ignored::NoRoom);
        }
        if self.read_block(&reference, |address| Waits::BlockServed { address }, effects) {
            self.blocks.serving.push((reference, to));
        }
    }

    pub(in crate::vsr) fn on_block_served(
        &mut self,
        address: u32,
        read: Option<SharedBuffer>,
        effects: &mut Effects,
    ) {
        let asked = |(reference, _): &(BlockRef, _)| reference.address == u64::from(address);
        let Some(at) = self.blocks.serving.iter().position(asked) else { return };
        let (reference, to) = self.blocks.serving.swap_remove(at);
        let Some(payload) = self.open_block(&reference, read.as_ref()) else {
            self.blocks.verified.lost(reference.address);
            return self.send_gone(&reference, to, effects);
        };
        if let Some(mut draft) = self.pool.draft(payload.len()) {
            draft.extend(&payload).expect("as large as asked for");
            self.send_block(&reference, draft.seal(), to, effects);
        }
        self.blocks.recycle(payload);
    }

    fn send_block(&self, reference: &BlockRef, payload: SharedBuffer, to: ReplicaId, effects: &mut Effects) {
        let mut frame = self.frame(Command::Block);
        frame.header.set_block_address(reference.address);
        frame.payload = Some(payload);
        self.send(to, frame, effects);
    }

    fn send_gone(&self, reference: &BlockRef, to: ReplicaId, effects: &mut Effects) {
        let Some(mut names) = self.pool.draft(BLOCK_REF) else { return };
        put_references(&mut names, &[*reference]);
        let mut frame = self.frame(Command::Block);
        frame.header.op = self.superblock.durable().checkpoint.op().into();
        frame.header.flags = GONE.into();
        frame.payload = Some(names.seal());
        self.send(to, frame, effects);
    }

    fn offer_checkpoint(&mut self, to: ReplicaId, effects: &mut Effects) {
        let checkpoint = self.superblock.durable().checkpoint;
        if checkpoint.number == 0 || self.state_lost || checkpoint.op() > self.shared_with(to) {
            return self.ignore(Ignored::NotNow);
        }
        let mut encoded = Vec::new();
        checkpoint.encode(&mut encoded);
        let Some(mut draft) = self.pool.draft(encoded.len()) else { return self.ignore(Ignored::NoRoom) };
        draft.extend(&encoded).expect("as large as asked for");
        let mut frame = self.frame(Command::Block);
        frame.header.op = checkpoint.op().into();
        frame.header.flags = OFFER.into();
        frame.payload = Some(draft.seal());
        self.send(to, frame, effects);
    }
}

fn put_references(into: &mut crate::pool::Draft, names: &[BlockRef]) {
    for name in names {
        let encoded = into.extend(&name.address.to_le_bytes()).and_then(|()| into.extend(&name.digest.0));
        encoded.expect("as large as asked for");
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::wire::entry::Digest;

    fn blocks() -> Blocks {
        let layout =
            Layout { wal_slots: 16, slot_sectors: 2, block_sectors: 1, blocks_max: 64, grid_step: 8 };
        Blocks::new(&layout, 0)
    }

    /// A transfer waits for every write in flight, which could otherwise overwrite a transferred block
    /// (H37).
    #[test]
    fn h37_repair_writes_count_as_in_flight() {
        let is_writing = |writing, repairs| Blocks { writing, repairs, ..blocks() }.is_writing();
        assert_eq!(
            [(0, 0), (1, 0), (0, 1)].map(|(of_work, others)| is_writing(of_work, others)),
            [false, true, true]
        );
    }

    /// A failed write of the old state must not be retried over the new state.
    #[test]
    fn h37_only_reads_stay_pending_after_the_state_is_discarded() {
        let fetch = |address, stage| {
            let reference = BlockRef { address, digest: Digest([7; 32]) };
            Fetch { reference, purpose: Purpose::Work, stage }
        };
        let fetches =
            vec![fetch(3, Stage::Asking { unanswered: 0 }), fetch(4, Stage::Reading { again: false })];
        let mut blocks = Blocks { fetches, refused: vec![5], ..blocks() };
        blocks.forget();
        assert_eq!((blocks.refused.len(), blocks.fetches.len(), blocks.fetches[0].is_read()), (0, 1, true));
    }

    #[test]
    fn a_completed_read_is_not_cached_until_it_is_consumed() {
        let mut blocks = blocks();
        let reference = BlockRef { address: 3, digest: Digest([7; 32]) };
        blocks.put(reference, vec![1, 2, 3], false);
        assert!(blocks.is_loaded(&reference));
        assert_eq!(blocks.caches.get_to_copy(&reference), None, "scrubbing reads all there is");
    }
}
