//! Checkpoint work: the steps that write one checkpoint, including its share of compaction.
//!
//! Invariant: blocks are created in a fixed order, which determines their addresses: erasures, the
//! new run, rows, compaction by level, pages, wiped blocks, manifest, free set, root. A step that needs a
//! read waits for it, and no later step overtakes it.
//!
//! Readers see the previous checkpoint's runs until all blocks of the new ones are written
//! (`Settle`).

use alloc::vec::Vec;

use super::erasure::{Erased, Erasing};
use super::{Checkpoint, Forest, STEP_BLOCKS, manifest};
use crate::store::grid::block::{BlockRef, Kind};
use crate::store::history::Key;
use crate::store::history::job::{Job, Progress, Purpose, Step, Verdict, WorkError};
use crate::store::history::memtable::Cursor;
use crate::store::history::record::{Record, State};
use crate::store::history::run::Builder;
use crate::store::history::tree::Tree;
use crate::store::rows;
use crate::wire::codec::Malformed;
use crate::wire::entry::Digest;

/// The status of checkpoint work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// No work is in progress: [`Forest::newest`] is complete, or nothing has been frozen yet.
    Complete,
    /// A checkpoint is due and its work has not begun: see [`Forest::begin`].
    Due,
    /// More work can be done immediately.
    More,
    /// Waiting for the blocks in [`Forest::wanted`].
    Reads,
    /// Waiting for writes to complete.
    Writes,
}

/// The state of the checkpoint being written.
#[derive(Debug)]
pub(super) struct Work {
    stage: Stage,
    /// Free blocks that compaction must leave, apart from its minimum step.
    kept: u64,
    /// Free blocks that erasures and merges of rows must leave, because the blocks they take may stay in use.
    pub(super) kept_from_erasures: u64,
    pub(super) erasing: Erasing,
    /// The run built from the frozen memtable.
    run: Builder,
    cursor: Cursor,
    pub(super) rows: rows::Work,
    /// The level whose merge runs faster because it is doing the job of a sweep.
    pub(super) expedited: Option<usize>,
    /// The compaction step of the current level.
    step: Option<Step>,
    /// The position that each level's job has reached.
    positions: Vec<Option<Key>>,
    dropped: u64,
    /// Completed erasures. `wiped` counts wiped blocks.
    pub(super) erased: Vec<Key>,
    pub(super) wiped: u64,
    /// Messages whose content compaction erased.
    pub(super) merged: Vec<Key>,
    /// The bytes being split into blocks. `cut` counts those already in blocks.
    stream: Vec<u8>,
    cut: usize,
    manifest: Vec<BlockRef>,
    manifest_size: u64,
    free_set: Vec<BlockRef>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Erase,
    Run,
    Rows,
    Merge {
        level: usize,
    },
    Pages,
    Wipe,
    /// Waits until all blocks so far are written.
    Settle,
    Manifest,
    FreeSet,
    Root,
    /// Waits until the root is written.
    Finish {
        root: BlockRef,
    },
}

/// Blocks that a sweep consumes per block that the interval added. This keeps up with retention
/// when one record in four is dead.
pub(super) const SWEPT: usize = 4;
/// While the grid is full, compaction is paced as if each interval added this many blocks, because
/// only compaction frees space.
const PACE_WHILE_FULL: usize = 64;

impl Work {
    pub(super) fn new(
        tree: &Tree,
        rows: rows::Work,
        expedited: Option<usize>,
        kept: u64,
        kept_from_erasures: u64,
    ) -> Self {
        Self {
            stage: Stage::Erase,
            kept,
            kept_from_erasures,
            erasing: Erasing::default(),
            run: Builder::default(),
            cursor: Cursor::default(),
            rows,
            expedited,
            step: None,
            positions: tree.levels.iter().map(|_| None).collect(),
            dropped: 0,
            erased: Vec::new(),
            merged: Vec::new(),
            wiped: 0,
            stream: Vec::new(),
            cut: 0,
            manifest: Vec::new(),
            manifest_size: 0,
            free_set: Vec::new(),
        }
    }
}

/// Decides what happens to a record, given the cuts and pending erasures as of the checkpoint's op.
pub(super) fn disposition_of(cuts: &[u64], pending: &[Key], record: &Record<'_>) -> Verdict {
    let first = cuts.get(record.room as usize).copied().unwrap_or(1);
    if record.seq + 1 < first {
        Verdict::Drop
    } else if record.seq < first {
        Verdict::Anchor
    } else if record.state == State::Whole && pending.binary_search(&record.key()).is_ok() {
        Verdict::Erase
    } else {
        Verdict::Keep
    }
}

impl Forest {
    /// Runs up to `steps` steps of checkpoint work, each of which creates a few blocks at most. The
    /// result does not depend on how steps are batched (H39).
    ///
    /// Fails if the grid is full or a block is malformed. Either indicates a bug.
    pub fn advance(&mut self, steps: u32) -> Result<Standing, WorkError> {
        for _ in 0..steps {
            let standing = self.step()?;
            if standing != Standing::More {
                return Ok(standing);
            }
        }
        Ok(if self.is_complete() { Standing::Complete } else { Standing::More })
    }

    /// The blocks that the work is waiting for. Read them,
    /// [verify](crate::store::grid::block::open) them and [give](Self::give) them. Blocks with a
    /// write in flight are available from the [writer](Self::writer).
    pub fn wanted(&self) -> impl Iterator<Item = &BlockRef> {
        let erasing = self.work.as_ref().and_then(|work| work.erasing.wants());
        let rows = self.work.iter().flat_map(|work| self.rows.wanted(&work.rows));
        let pages = if self.is_writing_pages() { self.log.wanted(&self.pages) } else { Vec::new() };
        self.merging()
            .into_iter()
            .flat_map(|(step, job)| step.wants(job))
            .chain(erasing)
            .chain(rows)
            .chain(pages)
    }

    fn is_writing_pages(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.stage == Stage::Pages)
    }

    /// The blocks that the work will need soon. Giving them early avoids waiting.
    pub fn ahead(&self) -> impl Iterator<Item = &BlockRef> {
        self.merging().into_iter().flat_map(|(step, job)| step.ahead(job))
    }

    fn merging(&self) -> Option<(&Step, &Job)> {
        let work = self.work.as_ref()?;
        let Stage::Merge { level } = work.stage else { return None };
        Some((work.step.as_ref()?, self.tree.levels[level].job.as_ref()?))
    }

    /// Supplies a block from [`Self::wanted`] or [`Self::ahead`]. The caller must have verified its
    /// digest.
    pub fn give(&mut self, reference: &BlockRef, payload: &[u8]) -> Result<(), Malformed> {
        self.hand_over(reference, &mut payload.to_vec())
    }

    /// Like [`Self::give`], but may swap the buffer for a spare one, so that compaction input is
    /// not copied.
    pub fn hand_over(&mut self, reference: &BlockRef, payload: &mut Vec<u8>) -> Result<(), Malformed> {
        if self.is_writing_pages() {
            return self.log.give(reference, payload, &self.pages);
        }
        if let Some(work) = &mut self.work {
            work.erasing.supply(reference, payload);
            self.rows.give(&mut work.rows, &self.shape.grid, reference, payload)?;
        }
        if let Some(work) = &mut self.work
            && let Stage::Merge { level } = work.stage
            && let (Some(step), Some(job)) = (&mut work.step, &self.tree.levels[level].job)
        {
            step.give(job, &self.shape.grid, reference, payload)?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<Standing, WorkError> {
        let Some(mut work) = self.work.take() else {
            return Ok(if self.due { Standing::Due } else { Standing::Complete });
        };
        let waits = match work.stage {
            Stage::Settle | Stage::Finish { .. } => !self.writer.is_idle(),
            _ => !self.writer.has_room(STEP_BLOCKS),
        };
        let standing = if waits { Ok(Standing::Writes) } else { self.step_of(&mut work) };
        if standing != Ok(Standing::Complete) {
            self.work = Some(work);
        }
        standing
    }

    fn step_of(&mut self, work: &mut Work) -> Result<Standing, WorkError> {
        match work.stage {
            Stage::Erase => match self.erase_step(work)? {
                Erased::Some => {}
                Erased::All => work.stage = Stage::Run,
                Erased::Waits => return Ok(Standing::Reads),
            },
            Stage::Run => self.run_step(work)?,
            Stage::Rows => match self.rows.advance(
                &mut work.rows,
                &mut self.writer,
                &self.cuts.first,
                work.kept_from_erasures,
            )? {
                rows::Progress::More => {}
                rows::Progress::Reads => return Ok(Standing::Reads),
                rows::Progress::Done => work.stage = Stage::Merge { level: 0 },
            },
            Stage::Merge { level } => return self.merge_step(work, level),
            Stage::Pages if self.log.is_done() => work.stage = Stage::Wipe,
            Stage::Pages if !self.log.can_advance(&self.pages) => return Ok(Standing::Reads),
            Stage::Pages => self.log.advance(&mut self.pages, &mut self.writer)?,
            Stage::Wipe => {
                if !self.wipe_step(work) {
                    work.stage = Stage::Settle;
                }
            }
            Stage::Settle => self.settle(work),
            Stage::Manifest => {
                if self.cut_stream(work, Kind::Manifest)? {
                    work.stream.clear();
                    self.writer.free.encode(&mut work.stream);
                    work.stage = Stage::FreeSet;
                }
            }
            Stage::FreeSet => {
                if self.cut_stream(work, Kind::FreeSet)? {
                    work.stage = Stage::Root;
                }
            }
            Stage::Root => self.make_root(work)?,
            Stage::Finish { root } => {
                self.trailer.extend(work.manifest.iter().chain(&work.free_set).chain([&root]));
                self.newest = Some(Checkpoint { number: self.number, op: self.op, root });
                return Ok(Standing::Complete);
            }
        }
        Ok(Standing::More)
    }

    /// Creates the next block of the interval's run.
    fn run_step(&mut self, work: &mut Work) -> Result<(), WorkError> {
        loop {
            let mut cursor = work.cursor;
            let Some(record) = self.frozen.next(&mut cursor) else {
                work.run.close(&mut self.writer)?;
                work.stage = if self.rows.is_recorded() { Stage::Rows } else { Stage::Merge { level: 0 } };
                return Ok(());
            };
            let verdict = disposition_of(&self.cuts.first, &self.erasures.pending, &record);
            let digest;
            let kept = match verdict {
                Verdict::Keep => record,
                Verdict::Anchor => record.to_anchor(),
                Verdict::Erase => {
                    digest = Digest::of(record.content);
                    record.to_erased(&digest)
                }
                Verdict::Drop => {
                    work.dropped += 1;
                    work.cursor = cursor;
                    continue;
                }
            };
            if !work.run.fits(&kept, &self.shape.grid) {
                work.run.close_block(&mut self.writer)?;
                return Ok(());
            }
            work.run.push(&kept);
            work.cursor = cursor;
            if verdict == Verdict::Erase {
                work.erased.push(kept.key());
            }
        }
    }

    /// Input blocks that a job consumes in this checkpoint, if there is space for its output.
    /// `added` is the number of blocks that the interval added.
    pub(super) fn quota(&self, job: &Job, is_expedited: bool, added: usize) -> usize {
        let added = if self.is_full() { added.max(PACE_WHILE_FULL) } else { added };
        let paced_quota = match job.purpose {
            // At this pace the merge ends by the time as much new data has arrived as it merges.
            Purpose::Merge if !is_expedited => added,
            Purpose::Merge | Purpose::Sweep { .. } => SWEPT * (added + 1),
        };
        paced_quota.max(job.quota(self.number)).min(job.remaining())
    }

    fn merge_step(&mut self, work: &mut Work, level: usize) -> Result<Standing, WorkError> {
        let Some(at) = self.tree.levels.get(level) else {
            work.stage = Stage::Pages;
            return Ok(Standing::More);
        };
        let Some(job) = &at.job else {
            work.stage = Stage::Merge { level: level + 1 };
            return Ok(Standing::More);
        };
        if work.step.is_none() {
            // Respect the reserve, but always allow each level its minimum step.
            let others = work.kept.min(self.writer.free.free().saturating_sub(self.step_blocks_min()));
            let quota = self.quota(job, work.expedited == Some(level), work.run.run.entries.len());
            work.step = Some(Step::new(job, quota, others + STEP_BLOCKS as u64));
        }
        let job = self.tree.levels[level].job.as_mut().expect("checked above");
        let step = work.step.as_mut().expect("set above");
        let (cuts, pending) = (&self.cuts.first, &self.erasures.pending);
        let progress =
            step.advance(job, &mut self.writer, &|record| disposition_of(cuts, pending, record))?;
        match progress {
            Progress::More => Ok(Standing::More),
            Progress::Reads => Ok(Standing::Reads),
            Progress::Done { position } => {
                work.positions[level] = Some(position);
                work.dropped += step.dropped;
                work.merged.append(&mut step.erased);
                work.step = None;
                work.stage = Stage::Merge { level: level + 1 };
                Ok(Standing::More)
            }
        }
    }

    /// Switches readers to the new runs and pages, which are now written, and releases the blocks
    /// they replace.
    fn settle(&mut self, work: &mut Work) {
        let mut run = core::mem::take(&mut work.run).run;
        run.totals.filtered = self.number;
        let run = (!run.entries.is_empty()).then_some(run);
        self.tree.install(run, &work.positions, work.dropped, &mut self.writer);
        self.log.install(&mut self.writer);
        self.wipe_again |= self.rows.install(core::mem::take(&mut work.rows), &mut self.writer);
        self.generation += 1;
        self.settle_erasures(work);
        for reference in self.trailer.drain(..) {
            self.writer.release(&reference);
        }
        self.high_water = self.high_water.max(self.writer.free.highest());
        self.encode_manifest(&mut work.stream);
        work.manifest_size = work.stream.len() as u64;
        work.stage = Stage::Manifest;
    }

    /// Creates the next block of the stream. Returns true if nothing was left.
    fn cut_stream(&mut self, work: &mut Work, kind: Kind) -> Result<bool, WorkError> {
        let end = (work.cut + self.shape.grid.body_max()).min(work.stream.len());
        let part = &work.stream[work.cut..end];
        if part.is_empty() {
            work.cut = 0;
            return Ok(true);
        }
        let reference = self.writer.make(kind, |out| out.extend_from_slice(part))?;
        let references = if kind == Kind::Manifest { &mut work.manifest } else { &mut work.free_set };
        references.push(reference);
        work.cut = end;
        Ok(false)
    }

    fn make_root(&mut self, work: &mut Work) -> Result<(), WorkError> {
        let root = manifest::Root {
            number: self.number,
            op: self.op,
            manifest_size: work.manifest_size,
            manifest: core::mem::take(&mut work.manifest),
            free_set_size: work.stream.len() as u64,
            free_set: core::mem::take(&mut work.free_set),
        };
        work.stream.clear();
        root.encode(&mut work.stream);
        if work.stream.len() > self.shape.grid.body_max() {
            return Err(WorkError::Full);
        }
        let reference = self.writer.make(Kind::Root, |out| out.extend_from_slice(&work.stream))?;
        (work.manifest, work.free_set) = (root.manifest, root.free_set);
        work.stage = Stage::Finish { root: reference };
        Ok(())
    }
}
