//! The handling of a *miss*: a read of a row that the fetch did not predict, which is a bug. See
//! `docs/internals/storage/missed-rows.md`.
//!
//! Invariant: from release 4 on, a command or a task's step with a miss has no effect, on every replica alike (I68).

use alloc::vec::Vec;
use core::mem;

use super::answer::refuse;
use super::rows::{MISSED_ROW, Note, new_rows};
use super::tables::Rooms;
use super::{Chat, checkpoint};
use crate::machine::PutAnswer;

impl Chat {
    /// The number of reads in this process of rows that were not fetched. Any value but zero shows a bug.
    #[doc(hidden)]
    #[must_use]
    pub fn missed_rows(&self) -> u64 {
        self.forest.rows.misses.count()
    }

    /// Allows reads of the fetched rows.
    pub(super) fn begin_execution(&mut self) {
        self.forest.rows.misses.is_new = Some(new_rows::is_new);
    }

    pub(super) fn end_execution(&mut self) {
        self.forest.rows.misses.is_new = None;
        if self.prefetched.refuses_misses {
            self.forest.end_undo_log();
        }
    }

    /// Notes that the shard has never had a row. After a checkpoint, that can no longer be known.
    pub(super) fn note_if_rowless(&mut self) {
        if self.forest.number() == 0 && self.forest.rows.is_empty() {
            self.forest.rows.waive_fetches();
        }
    }

    /// Whether the next entry needs no fetch, and so can have no miss. Replicas drop their last dead rows at different times,
    /// so an empty store is not enough once a miss changes an outcome.
    pub(super) fn is_rowless(&self) -> bool {
        if self.rules().refuses_missed_rows {
            self.noted(Note::NoRows).is_some()
        } else {
            self.forest.rows.is_empty()
        }
    }

    /// Begins a command or a step that [`Self::undo_attempt`] can take back.
    pub(super) fn begin_attempt(&mut self, feed: &[u8]) {
        self.dedup.forget_replaced_tags();
        if self.prefetched.refuses_misses {
            self.prefetched.misses_before = self.missed_rows();
            self.prefetched.feed_before = feed.len();
            self.forest.begin_undo_log();
        }
    }

    /// Takes back all changes and events since [`Self::begin_attempt`].
    #[cold]
    pub(super) fn undo_attempt(&mut self, feed: &mut Vec<u8>) {
        feed.truncate(self.prefetched.feed_before);

        // All state outside the forest is derived from it, as after a restart.
        if !self.forest.has_logged_slots() {
            self.forest.undo_changes();
        } else if self.forest.residency().evicted() > 0 {
            self.undo_with_evicted_rows();
        } else {
            self.forest.undo_changes();
            self.clear_indexes();
            checkpoint::reindex(self).expect("the tables were valid before the attempt");
        }
        self.defer_erasures();
        self.load_fence();
    }

    /// The attempt has changed no evicted row, so their share of the indexes stays. The other rows are counted out before
    /// the undo, and counted in again after it.
    fn undo_with_evicted_rows(&mut self) {
        let legacy_rows = self.legacy.members.len() + self.legacy.annotations.len();
        assert!(legacy_rows == 0, "rooms are evicted only after the legacy rows have left the users' quotas");

        let mut rooms = mem::replace(&mut self.rooms, Rooms::new(&self.forest, self.seed));
        let mut quotas = mem::take(&mut self.quotas);
        let mut stored = mem::take(&mut self.stored);
        let key_tags = self.dedup.former_tags();

        for id in rooms.iter() {
            quotas.add_resident_room(&self.forest, id, -1);
        }
        quotas.keep_only_rooms();
        rooms.keep_only_evicted(&self.forest);
        stored.remove_resident_rows(&self.forest);

        self.forest.undo_changes();
        self.clear_indexes();
        self.rooms = rooms;
        self.quotas = quotas;
        self.stored = stored;
        checkpoint::reindex_resident(self, &key_tags).expect("the tables were valid before the attempt");
    }

    /// Replaces the answer that begins at `start` with a refusal. An answer cannot shrink, so its items become zeros.
    #[cold]
    pub(super) fn retract_answer(&self, answer: &mut dyn PutAnswer, start: usize) {
        let mut refusal = Vec::new();
        refuse(self, MISSED_ROW, None, &mut refusal);
        refusal.resize(answer.len() - start, 0);
        answer.patch(start, &refusal);
    }
}
