//! The runs of one tree of rows, and the choice of merges.
//!
//! Invariant: runs are in order of age, and the newest that has a key decides. A merge takes neighbours, and its output
//! is the run before them. Readers therefore need not know of merges, and a merge can be abandoned at any key.

use alloc::vec::Vec;

use super::run::{Run, put_count};
use crate::store::grid::GridShape;
use crate::wire::codec::{Malformed, Reader};

#[derive(Debug, Default)]
pub(super) struct Tree {
    /// Newest first.
    pub(super) runs: Vec<Run>,
    /// Rows may have died since the last sweep began.
    pub(super) is_stale: bool,
    /// The merge of the oldest run is a *sweep*: it has all runs that existed when it began.
    pub(super) is_sweeping: bool,
}

impl Tree {
    /// Starts the merges that are due. Returns whether a sweep begins.
    ///
    /// A run is merged with its newer neighbours once they are as large together. So the sizes of runs double with their
    /// age, and overwritten rows take about half of the tree at most.
    pub(super) fn plan(&mut self, may_sweep: bool) -> bool {
        self.is_stale &= !self.runs.is_empty();
        if may_sweep && self.is_stale && !self.is_sweeping {
            self.is_stale = false;
            self.is_sweeping = true;
            // The sweep abandons all other merges, and takes their outputs as inputs too.
            self.runs.iter_mut().for_each(|run| run.inputs = 0);
            self.runs.insert(0, Run { inputs: self.runs.len(), ..Run::default() });
            return true;
        }

        let mut at = 0;
        while at < self.runs.len() {
            let inputs = self.runs_to_merge(at);
            if inputs > 0 {
                self.runs.insert(at, Run { inputs, ..Run::default() });
            }
            at += 1 + self.runs[at].inputs;
        }
        false
    }

    /// How many runs a new merge should take, from the run `at` up to the next merge. Zero if no merge is due.
    fn runs_to_merge(&self, at: usize) -> usize {
        let mut newer_blocks = 0;
        let mut inputs = 0;
        for (count, run) in self.runs[at..].iter().take_while(|run| run.inputs == 0).enumerate() {
            // Two runs of one block are not worth a merge yet.
            if newer_blocks >= run.live().len().max(2) {
                inputs = count + 1;
            }
            newer_blocks += run.live().len();
        }
        inputs
    }

    /// The inputs of the merge whose output is the run `at`.
    pub(super) fn inputs(&self, at: usize) -> &[Run] {
        &self.runs[at + 1..][..self.runs[at].inputs]
    }

    /// Whether the merge whose output is the run `at` takes the oldest run, so that its tombstones hide nothing.
    pub(super) fn reaches_bottom(&self, at: usize) -> bool {
        at + 1 + self.runs[at].inputs == self.runs.len()
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(self.is_stale) | u8::from(self.is_sweeping) << 1);
        put_count(self.runs.len(), out);
        self.runs.iter().for_each(|run| run.encode(out));
    }

    pub(super) fn decode(fields: &mut Reader<'_>, shape: &GridShape) -> Result<Self, Malformed> {
        let flags = fields.u8()?;

        let mut runs = Vec::new();
        let mut inputs_left = 0_usize;
        for _ in 0..fields.u32()? {
            let run = Run::decode(fields, shape)?;
            // The output of a merge is not the input of another, and has not been trimmed.
            if run.inputs > 0 && (inputs_left > 0 || !run.from.is_empty()) {
                return Err(Malformed);
            }
            inputs_left = inputs_left.checked_sub(1).unwrap_or(run.inputs);
            runs.push(run);
        }

        let tree = Self { runs, is_stale: flags & 1 != 0, is_sweeping: flags & 2 != 0 };
        if inputs_left == 0 && flags < 4 { Ok(tree) } else { Err(Malformed) }
    }
}
