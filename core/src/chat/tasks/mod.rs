//! Work that is too large for one command. Each op does a bounded step of it before its commands, and the primary
//! commits empty ops while any is left.
//!
//! Invariant: the steps of an op are planned from the state before it, while its rows are fetched. A task's progress is a
//! note in the manifest, so it survives a crash.

mod announcing;
mod erasing;
mod migration;
mod shedding;

use alloc::vec::Vec;

use super::Chat;
use super::rows::{Claim, Note};
use super::state::Step;
use crate::machine::Unanswered;
use crate::store::forest::Admits;
use crate::store::history::reader::Blocks;
use crate::store::rows::{RowTable, Source};

impl Chat {
    /// Whether empty ops would advance a task, or end an interval that has used up its rows or erasures.
    pub(super) fn wants_ops(&self) -> bool {
        let has = |note: Note| self.forest.rows.notes(&[note as u8]).next().is_some();
        let can_write = self.forest.admits() != Admits::Nothing;
        let others = if self.migrates() {
            !self.forest.is_full()
        } else {
            has(Note::Trimming) || has(Note::Announcing)
        };

        self.has_rows()
            && (others
                || self.has_texts_to_move()
                || (can_write
                    && (has(Note::Erasing)
                        || self.fence.is_shedding
                        || self.forest.scarce_erasures().is_some()
                        || self.row_space(Claim::Bulk(self.forest.rows.budget() / 4)).is_none())))
    }

    pub(super) fn plan_tasks(
        &self,
        timestamp: u64,
        blocks: &mut dyn Blocks,
        rows: &mut RowTable,
    ) -> Result<Vec<Step>, Unanswered> {
        let mut steps = Vec::new();
        if !self.has_rows() {
            return Ok(steps);
        }

        let space = self.row_space(Claim::Bulk(0)).unwrap_or(0) / 2;
        self.plan_erasing(space, blocks, &mut steps)?;

        let mut source = Source::fetching(blocks, rows);
        if self.migrates() {
            self.plan_migration(space, &mut source, &mut steps);
        } else {
            self.plan_announcing(&mut source, &mut steps);
            self.plan_trimming(timestamp, &mut source, &mut steps);
            // It comes last, because other steps may be for the same rooms.
            if self.fence.is_shedding {
                self.plan_shedding(space / 2, &mut source, &mut steps);
            }
        }

        // This step chooses its rooms when it runs, and takes only the space that the other steps have left.
        if self.has_texts_to_move() {
            steps.push(Step::MoveTexts);
        }

        source.check()?;
        Ok(steps)
    }

    pub(super) fn run_tasks(&mut self, feed: &mut Vec<u8>) {
        let steps = core::mem::take(&mut self.prefetched.steps);
        for step in &steps {
            self.begin_attempt(feed);
            match step {
                Step::Note(key, Some(value)) => self.forest.rows.put_note(key, value),
                Step::Note(key, None) => self.forest.rows.remove_note(key),
                Step::Remove(key) => self.forest.rows.remove(key),
                Step::DropText => self.forest.rows.drop_removed_text(),
                Step::Erase(part, keyed) => self.erase_part(*part, keyed),
                Step::Cut(id, first) => self.cut(*id, first.0),
                Step::Announce(id, user) => {
                    self.announce_member(*id, core::str::from_utf8(user).unwrap_or_default(), feed);
                }
                Step::Shed(id) => self.shed(*id),
                Step::Unqueue => self.add_to_note(Note::Deletions, -1),
                Step::EndShedding => self.end_shedding(),
                Step::MoveMember(slot) => self.move_member(*slot),
                Step::MoveAnnotation(slot) => self.move_annotation(*slot),
                Step::MoveTexts => self.move_some_texts(),
            }
            if self.has_missed() {
                // A task's progress is stored after its steps, so the next op plans the remaining steps again.
                self.undo_attempt(feed);
                break;
            }
        }

        if !steps.is_empty() {
            self.defer_erasures();
        }
    }
}
