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
//! A [purge](super::purge) has the blocks with expired records rewritten in the same way.
//!
//! This covers only the grid. The log and backups have their own bounds: see
//! `docs/internals/storage/erasure.md`.

use alloc::vec::Vec;

use super::work::{Work, disposition_of};
use super::{Forest, STEP_BLOCKS};
use crate::store::grid::block::{self, BlockRef, Kind};
use crate::store::history::Key;
use crate::store::history::job::{Input, Verdict, WorkError};
use crate::store::history::record::{Record, State};
use crate::store::history::run::{Builder, Records};
use crate::wire::entry::Digest;

/// A checkpoint wipes up to one in this many blocks below the high-water mark.
const WIPE_SHARE: u64 = 64;
/// The lower bound of that quota, in blocks.
const WIPE_MIN: u64 = 16;
/// The same two values for an urgent wipe.
const WIPE_SHARE_URGENT: u64 = 8;
const WIPE_MIN_URGENT: u64 = 4096;
/// The same during a purge.
const WIPE_SHARE_PURGE: u64 = 32;
const WIPE_MIN_PURGE: u64 = 1024;
/// Targets that a checkpoint handles for each block that it may examine. Neighbors share blocks.
const TARGETS_PER_BLOCK: usize = 8;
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

/// A record whose blocks are examined.
#[derive(Clone, Copy, Debug)]
enum Target {
    Erased(Key),
    Expired(Key),
}

/// Progress through the pending erasures of one checkpoint.
#[derive(Debug, Default)]
pub(super) struct Erasing {
    /// The number of erasures handled so far.
    at: usize,
    /// The same for expired records, and the blocks that were read for both.
    expired: usize,
    examined: usize,
    /// The sorted addresses of blocks that have nothing left to remove.
    clean: Vec<u64>,
    target: Option<Target>,
    /// Blocks that may hold the current message.
    blocks: Vec<BlockRef>,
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
    /// Handles the next block that holds erased or expired content.
    pub(super) fn erase_step(&mut self, work: &mut Work) -> Result<Erased, WorkError> {
        let erasing = &mut work.erasing;
        // A rewrite allocates blocks before it frees any. When space is low, leave the erasure to
        // compaction.
        if self.writer.free.free() < work.kept_from_erasures + STEP_BLOCKS as u64 {
            return Ok(Erased::All);
        }
        if erasing.target.is_none() {
            self.choose_target(erasing);
        }
        let Some(target) = erasing.target else { return Ok(Erased::All) };
        let Some(reference) = erasing.blocks.last().copied() else {
            self.finish_target(work, target);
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

    /// Chooses the next record and its blocks, unless the checkpoint has done its part.
    fn choose_target(&mut self, erasing: &mut Erasing) {
        let (has_rows, most) = (self.rows.is_recorded(), self.shape.rewrites_max());
        let targets = erasing.at + erasing.expired;
        let has_quota = has_rows && erasing.examined < most && targets < TARGETS_PER_BLOCK * most;
        let erased = self
            .erasures
            .nth(erasing.at)
            .filter(|_| has_quota || erasing.at < self.shape.erasures_per_work as usize);
        let expired = self.next_expired();
        self.purge.cursor = expired.unwrap_or(Key::END);
        // They take turns, so that neither can hold up the other.
        let expired = expired.filter(|_| has_quota && (erased.is_none() || erasing.expired <= erasing.at));
        erasing.target = expired.map(Target::Expired).or(erased.map(Target::Erased));
        let Some(key) = expired.or(erased) else { return };
        if !has_rows || self.frozen.get(key).is_none() {
            erasing.blocks = self.holders(key);
            erasing.blocks.retain(|block| erasing.clean.binary_search(&block.address).is_err());
            erasing.examined += erasing.blocks.len();
        }
    }

    fn finish_target(&mut self, Work { erasing, erased, .. }: &mut Work, target: Target) {
        let (Target::Erased(key) | Target::Expired(key)) = target;
        let is_in_memory = self.frozen.get(key).is_some();
        if self.rows.is_recorded() && !is_in_memory {
            for BlockRef { address, .. } in self.holders(key) {
                if let Err(at) = erasing.clean.binary_search(&address) {
                    erasing.clean.insert(at, address);
                }
            }
        }
        erasing.target = None;
        if let Target::Expired(_) = target {
            self.purge.cursor = self.tree.next_boundary(key);
            erasing.expired += 1;
            return;
        }
        // Old copies may be anywhere, even of a message that was moving between blocks.
        self.wipe_again = true;
        // A message in the frozen memtable loses its content as this checkpoint's run is
        // written, and is counted there, unless retention removed it.
        if key.seq < self.cuts.first_of(key.room) || !is_in_memory {
            erased.push(key);
        }
        erasing.at += 1;
    }

    /// Rewrites a records block without the erased and expired content. Creates at most four blocks.
    fn rewrite(&mut self, reference: &BlockRef, body: &[u8]) -> Result<(), WorkError> {
        // An expired record becomes an anchor, which has no text. Only compaction drops records.
        let cuts = if self.rows.is_recorded() { &self.cuts.first[..] } else { &[] };
        let verdict = |record: &Record<'_>| disposition_of(cuts, &self.erasures.pending, record);
        if Records::new(body).all(|record| record.state == State::Anchor || verdict(&record) == Verdict::Keep)
        {
            return Ok(());
        }
        let mut bodies = [Vec::new(), Vec::new()];
        let mut which = 0;
        for record in Records::new(body) {
            let digest;
            let kept = match verdict(&record) {
                Verdict::Keep => record,
                Verdict::Drop | Verdict::Anchor => record.to_anchor(),
                Verdict::Erase => {
                    digest = Digest::of(record.content);
                    record.to_erased(&digest)
                }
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
            self.purge.wipe_begins();
        }
    }

    /// The maximum number of blocks that one checkpoint wipes, given the high-water mark `end`.
    fn wipe_quota(&self, end: u64) -> u64 {
        let (share, least) = if self.is_expedited {
            (WIPE_SHARE_URGENT, WIPE_MIN_URGENT)
        } else if self.purge.is_running() {
            (WIPE_SHARE_PURGE, WIPE_MIN_PURGE)
        } else {
            (WIPE_SHARE, WIPE_MIN)
        };
        (end / share).max(least)
    }

    /// An estimate of the blocks that the checkpoint work just begun will rewrite.
    pub(super) fn erasures_expected(&self) -> u64 {
        let pending = self.erasures.pending.len() as u64;
        if !self.rows.is_recorded() {
            return pending.min(self.shape.erasures_per_work.into());
        }
        let expired = self.next_expired().map_or(0, |_| self.tree.dead);
        pending.saturating_add(expired).min(self.shape.rewrites_max() as u64).min(self.writer.free.used())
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
