//! Removal of erased message content from the grid, in bounded time.
//!
//! Invariant: the checkpoint of the interval in which a message was erased references no block that
//! holds its content, and soon afterwards no block holds it at all. With a backlog, each checkpoint
//! handles a bounded number of erasures, always including the oldest.
//!
//! Checkpoint work rewrites the blocks that hold the content. The next checkpoint starts a *wipe*,
//! which writes zeros over every free block, because compaction may have left old copies anywhere.
//! A wipe takes at most [`WIPE_SHARE`] checkpoints.
//!
//! This covers only the grid. The log and backups have their own bounds: see
//! `docs/internals/storage/erasure.md`.

use alloc::vec::Vec;

use super::work::{Work, disposition_of};
use super::{Forest, STEP_BLOCKS};
use crate::store::grid::block::{self, BlockRef, Kind};
use crate::store::history::Key;
use crate::store::history::job::{Input, Verdict, WorkError};
use crate::store::history::record::Record;
use crate::store::history::run::{Builder, Records};
use crate::wire::entry::Digest;

/// A checkpoint wipes up to one in this many blocks below the high-water mark.
const WIPE_SHARE: u64 = 64;
/// The lower bound of that quota, in blocks.
const WIPE_MIN: u64 = 16;
/// The same two values for an urgent wipe.
const WIPE_SHARE_URGENT: u64 = 8;
const WIPE_MIN_URGENT: u64 = 4096;
/// The number of checkpoints that an urgent erasure speeds up: the one that erases, one more if a
/// compaction was partway through the block, the rest of a wipe in progress, and a full wipe.
pub(super) const EXPEDITED_CHECKPOINTS: u64 = 2 * WIPE_SHARE_URGENT + 3;

/// The result of one erasure step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Erased {
    /// One block or one erasure was handled.
    Some,
    /// All erasures of this checkpoint are handled.
    All,
    /// A block must be read first.
    Waits,
}

/// Progress through the pending erasures of one checkpoint.
#[derive(Debug, Default)]
pub(super) struct Erasing {
    /// The number of erasures handled so far.
    at: usize,
    /// Blocks that may hold the current message.
    blocks: Vec<BlockRef>,
    is_wanted: bool,
    /// The payload of the last of `blocks`, once it has been read.
    payload: Option<Vec<u8>>,
}

impl Erasing {
    /// The block to read next.
    pub(super) fn wants(&self) -> Option<&BlockRef> {
        self.blocks.last().filter(|_| self.payload.is_none())
    }

    pub(super) fn supply(&mut self, reference: &BlockRef, payload: &[u8]) {
        if self.wants() == Some(reference) {
            self.payload = Some(payload.to_vec());
        }
    }
}

impl Forest {
    /// Handles the next block that holds erased content.
    pub(super) fn erase_step(&mut self, work: &mut Work) -> Result<Erased, WorkError> {
        let erasing = &mut work.erasing;
        // A rewrite allocates blocks before it frees any. When space is low, leave the erasure to
        // compaction.
        let has_space = self.writer.free.free() >= work.kept_from_erasures + STEP_BLOCKS as u64;
        let is_left = erasing.at < self.shape.erasures_per_work as usize && has_space;
        let Some(key) = self.erasures.nth(erasing.at).filter(|_| is_left) else { return Ok(Erased::All) };
        if !erasing.is_wanted {
            erasing.is_wanted = true;
            erasing.blocks = self.holders(key);
        }
        let Some(reference) = erasing.blocks.last().copied() else {
            // Old copies may be anywhere, even of a message that was moving between blocks.
            self.wipe_again = true;
            // A message in the frozen memtable loses its content as this checkpoint's run is
            // written, and is counted there, unless retention removed it.
            let is_removed = key.seq < self.cuts.first[key.room as usize];
            if is_removed || self.frozen.get(key).is_none() {
                work.erased.push(key);
            }
            *erasing = Erasing { at: erasing.at + 1, ..Erasing::default() };
            return Ok(Erased::Some);
        };
        let Some(payload) = erasing.payload.take() else { return Ok(Erased::Waits) };
        erasing.blocks.pop();
        let block = block::parse_verified(&self.shape.grid, reference.address, &payload)?;
        if block.kind != Kind::Records {
            return Err(WorkError::Malformed);
        }
        self.rewrite(&reference, block.body)?;
        Ok(Erased::Some)
    }

    /// Rewrites a records block without the erased content. Creates at most four blocks.
    fn rewrite(&mut self, reference: &BlockRef, body: &[u8]) -> Result<(), WorkError> {
        // Pass no cuts: retention is left to compaction.
        let is_erased =
            |record: &Record<'_>| disposition_of(&[], &self.erasures.pending, record) == Verdict::Erase;
        if !Records::new(body).any(|record| is_erased(&record)) {
            return Ok(());
        }
        let mut bodies = [Vec::new(), Vec::new()];
        let mut which = 0;
        for record in Records::new(body) {
            let digest;
            let kept = if is_erased(&record) {
                digest = Digest::of(record.content);
                record.to_erased(&digest)
            } else {
                record
            };
            // The digest may be longer than the content it replaces, so a full block may become
            // two.
            if bodies[which].len() + kept.size() > self.shape.grid.body_max() {
                which += 1;
            }
            kept.encode(bodies.get_mut(which).ok_or(WorkError::Malformed)?);
        }
        let (bodies, size) = (&bodies[..=which], body.len());
        self.wipe_again = true;
        for level in &mut self.tree.levels {
            let inputs = level.job.iter_mut().flat_map(|job| &mut job.inputs);
            for run in level.runs.iter_mut().chain(inputs.map(|input| &mut input.run)) {
                if run.replace(reference, size, bodies, &mut self.writer)? {
                    return Ok(());
                }
            }
            if let Some(job) = &mut level.job
                && job.output.run.replace(reference, size, bodies, &mut self.writer)?
            {
                job.output = Builder::resume(core::mem::take(&mut job.output.run));
                return Ok(());
            }
        }
        Err(WorkError::Malformed)
    }

    /// The blocks that hold this message's content: the one that readers use, and any input block
    /// that a compaction has partly consumed.
    fn holders(&self, key: Key) -> Vec<BlockRef> {
        let read = self.tree.find(key).map(|(entry, _)| entry.reference);
        let mut blocks: Vec<BlockRef> = read.into_iter().collect();
        let partly = self.tree.inputs().filter_map(|input| partly_handled(input, key));
        blocks.extend(partly.filter(|reference| read != Some(*reference)));
        blocks
    }

    /// Marks the erasures of this checkpoint as done. One that compaction applied stays pending
    /// while its input block is still in use for later records; the next checkpoint rewrites that
    /// block.
    pub(super) fn settle_erasures(&mut self, work: &mut Work) {
        self.wipe_again |= !work.merged.is_empty();
        work.merged.retain(|key| !self.tree.inputs().any(|input| partly_handled(input, *key).is_some()));
        self.erasures.done.append(&mut work.erased);
        self.erasures.done.append(&mut work.merged);
    }

    /// Starts a wipe if one is needed and none is in progress. Called before the first step of
    /// checkpoint work.
    pub(super) fn begin_wipe(&mut self) {
        if self.wipe == 0 && core::mem::take(&mut self.wipe_again) {
            self.wipe = 1;
        }
    }

    /// The maximum number of blocks that one checkpoint wipes, given the high-water mark `end`.
    fn wipe_quota(&self, end: u64) -> u64 {
        let (share, least) =
            if self.is_expedited { (WIPE_SHARE_URGENT, WIPE_MIN_URGENT) } else { (WIPE_SHARE, WIPE_MIN) };
        (end / share).max(least)
    }

    /// The number of erasures that the checkpoint work just begun will handle.
    pub(super) fn erasures_expected(&self) -> u64 {
        (self.erasures.pending.len() as u64).min(self.shape.erasures_per_work.into())
    }

    /// An estimate of the blocks that the checkpoint work just begun will wipe.
    pub(super) fn wipe_expected(&self) -> u64 {
        let end = self.high_water;
        let free = end.saturating_sub(self.writer.free.used());
        if self.wipe == 0 { 0 } else { self.wipe_quota(end).min(free) }
    }

    /// Writes zeros over the next free block. Returns false when this checkpoint has wiped enough.
    pub(super) fn wipe_step(&mut self, work: &mut Work) -> bool {
        let free = &self.writer.free;
        let end = self.high_water();
        let left = free.free().saturating_sub(self.trailer_max(self.writer.made()));
        if self.wipe == 0 || left == 0 || work.wiped >= self.wipe_quota(end) {
            return false;
        }
        let next = (self.wipe..=end).find(|address| free.is_free(*address));
        self.wipe = next.map_or(0, |address| address + 1);
        if next.is_none() {
            self.cleared = self.cleared.max(self.wipe_covers);
        }
        if let Some(address) = next {
            work.wiped += 1;
            self.writer.wipe(address);
        }
        next.is_some()
    }
}

/// The input block that a compaction has partly consumed, if its key range includes `key`.
fn partly_handled(Input { run, consumed }: &Input, key: Key) -> Option<BlockRef> {
    let entry = run.entries.get(*consumed)?;
    let end = run.entries.get(consumed + 1).map_or(Key::END, |next| next.first);
    (entry.first..end).contains(&key).then_some(entry.reference)
}
