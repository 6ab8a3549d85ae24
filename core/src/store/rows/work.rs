//! A checkpoint's work on the rows: a new run for each tree, and a part of each merge.
//!
//! Invariant: the work depends only on the frozen state (I34), and readers see none of it until it is installed.

use alloc::vec::Vec;

use super::row::{Bytes, Life, Owner, concat};
use super::run::{Builder, Cursor, Run};
use super::{Rows, SECOND, TEXTS, is_held, tree_of};
use crate::store::grid::GridShape;
use crate::store::grid::block::BlockRef;
use crate::store::grid::writer::Writer;
use crate::store::history::job::WorkError;
use crate::wire::codec::Malformed;

/// A merge consumes this many blocks for each that the interval added.
const PACE: usize = 3;
/// A merge consumes at least one block for this many blocks of the grid.
const PACE_SHARE: u64 = 1024;
/// The lower bound of the quota that [`PACE_SHARE`] gives.
const BASE_QUOTA_MIN: u64 = 4;
/// The upper bound of the quota that [`PACE_SHARE`] gives.
const BASE_QUOTA_MAX: u64 = 32;
/// An urgent sweep takes this many checkpoints.
const URGENT_SHARE: usize = 4;
/// The free blocks that a merge needs to continue: two for a block with its index, and three to close its output.
const STEP_BLOCKS: u64 = 5;

/// One checkpoint's part of a merge.
#[derive(Debug)]
struct Merge {
    tree: usize,
    /// The index of the output among the tree's runs.
    at: usize,
    /// The number of input blocks to consume.
    quota: usize,
    /// One for each input. Empty until this part of the merge begins.
    cursors: Vec<Cursor>,
    /// The number of input blocks that the cursors have loaded.
    loaded: usize,
    output: Builder,
    /// The first key that this part leaves to the next checkpoint. `None` if it has completed the merge.
    resume_at: Option<Bytes>,
}

#[derive(Debug, Default)]
pub(crate) struct Work {
    /// The new run of each tree.
    runs: [Builder; 2],
    /// How many of `runs` are complete.
    flushed: usize,
    /// The key of the frozen table at which the flush continues.
    next: Bytes,
    merges: Vec<Merge>,
    /// How many of `merges` have done their part.
    merged: usize,
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    More,
    /// The work waits for the blocks that [`Rows::wanted`] names.
    Reads,
    Done,
}

impl Work {
    /// An estimate of the blocks that the merges read. They create about as many.
    pub(crate) fn merge_blocks(&self) -> u64 {
        self.merges.iter().map(|merge| merge.quota as u64 + 1).sum()
    }
}

impl Rows {
    /// Starts the merges that are due. Only texts are swept unless space `is_scarce`.
    pub(crate) fn plan(&mut self, shape: &GridShape, is_scarce: bool, is_urgent: bool) -> Work {
        assert!(self.frozen.has_run == [false; 2], "each checkpoint has its own freeze");

        let base_quota = (shape.blocks_max / PACE_SHARE).clamp(BASE_QUOTA_MIN, BASE_QUOTA_MAX) as usize;
        let mut work = Work::default();
        for (number, tree) in self.trees.iter_mut().enumerate() {
            let is_texts = number == TEXTS;
            let begins_sweep = tree.plan(is_scarce || is_texts);
            if begins_sweep && is_texts {
                self.sweep_covers = self.frozen.covers;
            }

            for at in (0..tree.runs.len()).filter(|at| tree.runs[*at].inputs > 0) {
                let left: usize = tree.inputs(at).iter().map(|run| run.live().len()).sum();
                let added = self.frozen.table.bytes[number].div_ceil(shape.body_max());
                let mut quota = base_quota.max(PACE * added);
                if is_urgent && is_texts && tree.is_sweeping {
                    quota = quota.max((left + tree.runs[at].entries.len()).div_ceil(URGENT_SHARE));
                }

                work.merges.push(Merge {
                    tree: number,
                    at,
                    quota: quota.min(left),
                    cursors: Vec::new(),
                    loaded: 0,
                    output: Builder::default(),
                    resume_at: None,
                });
            }
        }
        work
    }

    /// Creates up to three blocks. `cuts` has each room's first sequence at the checkpoint. Merges leave `reserve` blocks
    /// free.
    pub(crate) fn advance(
        &self,
        work: &mut Work,
        writer: &mut Writer,
        cuts: &[u64],
        reserve: u64,
    ) -> Result<Progress, WorkError> {
        if work.flushed < work.runs.len() {
            return self.flush_step(work, writer, cuts).map(|()| Progress::More);
        }

        let Some(merge) = work.merges.get_mut(work.merged) else { return Ok(Progress::Done) };
        let tree = &self.trees[merge.tree];
        let has_space = writer.free.free() >= reserve + STEP_BLOCKS;
        if merge.cursors.is_empty() {
            if !has_space {
                // The merges that have not begun wait for a later checkpoint.
                work.merges.truncate(work.merged);
                return Ok(Progress::Done);
            }
            merge.cursors.extend(tree.inputs(merge.at).iter().map(|run| Cursor::new(run, &[])));
            merge.output = Builder::after(&tree.runs[merge.at]);
        }

        let progress = self.merge_step(merge, writer, cuts, has_space)?;
        if progress == Progress::Done {
            work.merged += 1;
            return Ok(Progress::More);
        }
        Ok(progress)
    }

    /// Fills one block of a new run from the frozen table.
    fn flush_step(&self, work: &mut Work, writer: &mut Writer, cuts: &[u64]) -> Result<(), WorkError> {
        let run = &mut work.runs[work.flushed];
        let is_bottom = self.trees[work.flushed].runs.is_empty();
        let rows = self.frozen.table.rows.range(&[], &work.next);

        for (key, value) in rows.skip_while(|(key, _)| tree_of(key) < work.flushed) {
            if tree_of(key) > work.flushed {
                break;
            }
            if let Some(value) = self.value_to_write(value, cuts, is_bottom)
                && !run.push(key, value, &writer.shape)
            {
                work.next = concat(&[key]);
                return Ok(run.close_block(writer)?);
            }
        }

        work.flushed += 1;
        Ok(run.close(writer)?)
    }

    /// Merges rows until an output block is full, an input block is needed, or this part of the merge ends.
    fn merge_step(
        &self,
        merge: &mut Merge,
        writer: &mut Writer,
        cuts: &[u64],
        has_space: bool,
    ) -> Result<Progress, WorkError> {
        let tree = &self.trees[merge.tree];
        let inputs = tree.inputs(merge.at);
        let is_bottom = tree.reaches_bottom(merge.at);

        loop {
            if merge.cursors.iter().zip(inputs).any(|(cursor, run)| cursor.wants(run).is_some()) {
                return Ok(Progress::Reads);
            }

            // The first block of each input is not progress.
            let consumed = merge.loaded.saturating_sub(inputs.len());
            // To end with a full block, a merge may consume up to twice its quota.
            let is_enough = (consumed >= merge.quota || !has_space) && merge.output.is_at_boundary();
            let continues = !is_enough && consumed < 2 * merge.quota;

            // Of equal keys, `min_by_key` returns the first, which is the newest version.
            let lowest = merge.cursors.iter().filter_map(Cursor::row).min_by_key(|row| row.key);
            let Some(row) = lowest.filter(|_| continues) else {
                merge.resume_at = lowest.map(|row| concat(&[row.key]));
                merge.output.close(writer)?;
                return Ok(Progress::Done);
            };

            if let Some(value) = self.value_to_write(row.value, cuts, is_bottom)
                && !merge.output.push(row.key, value, &writer.shape)
            {
                merge.output.close_block(writer)?;
                return Ok(Progress::More);
            }

            let key = concat(&[row.key]);
            merge.cursors.iter_mut().for_each(|cursor| cursor.skip(&key));
        }
    }

    /// What a new run stores for a value. A dead row becomes a tombstone, because an older version may live longer. The
    /// bottom run has no older version below it, and drops the row.
    fn value_to_write<'a>(&self, value: &'a [u8], cuts: &[u64], is_bottom: bool) -> Option<&'a [u8]> {
        let Life { owner, until_s, .. } = Life::decode(&mut { value });
        let has_owner = match owner {
            Owner::Nothing => false,
            Owner::Entry(room, seq) => {
                cuts.get(room as usize).copied().unwrap_or(1) <= seq || is_held(&self.frozen.holds, room, seq)
            }
            Owner::Room(room, base) => self.ends.get(room as usize).is_none_or(|end| end.frozen <= base),
        };

        if has_owner || self.frozen.clock / SECOND < until_s {
            Some(value)
        } else {
            (!is_bottom).then_some(&[])
        }
    }

    /// The blocks that the work is waiting for.
    pub(crate) fn wanted<'a>(&'a self, work: &'a Work) -> impl Iterator<Item = &'a BlockRef> {
        let merge = work.merges.get(work.merged);
        let cursors = merge.map_or(&[][..], |merge| &merge.cursors);
        let inputs = merge.map_or(&[][..], |merge| self.trees[merge.tree].inputs(merge.at));
        cursors.iter().zip(inputs).filter_map(|(cursor, run)| Some(&cursor.wants(run)?.reference))
    }

    /// Passes a block that [`Self::wanted`] named to the cursor that waits for it.
    pub(crate) fn give(
        &self,
        work: &mut Work,
        shape: &GridShape,
        reference: &BlockRef,
        payload: &[u8],
    ) -> Result<(), Malformed> {
        let Some(merge) = work.merges.get_mut(work.merged) else { return Ok(()) };
        for (cursor, run) in merge.cursors.iter_mut().zip(self.trees[merge.tree].inputs(merge.at)) {
            if let Some(entry) = cursor.wants(run).filter(|entry| entry.reference == *reference) {
                cursor.load(run, entry.body(shape, payload)?, &[], &[]);
                merge.loaded += 1;
            }
        }
        Ok(())
    }

    /// Switches readers to the new blocks, which are written. Returns whether a sweep of the texts has ended.
    pub(crate) fn install(&mut self, work: Work, writer: &mut Writer) -> bool {
        let was_sweeping = self.trees[TEXTS].is_sweeping;
        self.has_merged = !work.merges.is_empty();

        // In reverse, because a completed merge removes runs, which shifts the runs after them.
        for Merge { tree, at, output, resume_at, .. } in work.merges.into_iter().rev() {
            let tree = &mut self.trees[tree];
            let inputs = at + 1..at + 1 + tree.runs[at].inputs;
            output.install(&mut tree.runs[at], writer);
            tree.runs[inputs.clone()].iter_mut().for_each(|run| run.trim(resume_at.as_ref(), writer));

            if resume_at.is_none() {
                tree.is_sweeping &= !tree.reaches_bottom(at);
                tree.runs[at].inputs = 0;
                let first_unused = if tree.runs[at].entries.is_empty() { at } else { inputs.start };
                tree.runs.drain(first_unused..inputs.end);
            }
        }

        for (tree, built) in work.runs.into_iter().enumerate() {
            let mut run = Run::default();
            built.install(&mut run, writer);
            if !run.entries.is_empty() {
                self.trees[tree].runs.insert(0, run);
                self.frozen.has_run[tree] = true;
            }
        }
        self.frozen.table.counts = Default::default();

        // A sweep that began with this checkpoint did not have its run, whose tombstones hide older texts.
        self.trees[TEXTS].is_stale |= self.frozen.drops_text;
        let has_ended = was_sweeping && !self.trees[TEXTS].is_sweeping;
        if has_ended {
            self.swept_through = self.sweep_covers;
        }
        has_ended
    }
}
