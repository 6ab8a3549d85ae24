//! The undo log, with which the state machine takes back one command.
//!
//! Invariant: after [`Forest::undo_changes`], the forest has the contents that it had when the log began. Pages stay dirty,
//! and tables keep the sizes that they have grown to.

use alloc::vec::Vec;

use super::Forest;
use crate::store::history::Key;
use crate::store::rows::{self, Bytes, concat, pack, unpack};

/// A command that visits all rooms makes a long log. Beyond this many bytes, the log's memory is freed afterward.
const KEPT_BYTES: usize = 1 << 16;

#[derive(Clone, Copy, Debug)]
pub(super) enum ForestChange {
    /// A slot was written. Its old bytes are at the end of `old_slots`.
    Slot {
        table: usize,
        slot: u32,
    },
    Append {
        room: u32,
    },
    Erasure(Key),
}

#[derive(Debug, Default)]
pub(super) struct UndoLog {
    is_on: bool,
    changes: Vec<ForestChange>,
    old_slots: Vec<u8>,
    /// The keys in `Erasures::claims` that have been counted up.
    claims: Vec<Bytes>,
    /// The small values that are copied when the log begins.
    moved_cuts: usize,
    waiting_since: u64,
    was_deferred: Option<u64>,
    expedited_until: u64,
}

impl UndoLog {
    pub(super) fn record(&mut self, change: ForestChange) {
        if self.is_on {
            self.changes.push(change);
        }
    }

    pub(super) fn record_claim(&mut self, key: &[u8]) {
        if self.is_on {
            self.claims.push(concat(&[key]));
        }
    }
}

impl Forest {
    /// Keeps all changes so far, and records the changes that follow. The log must end before the next freeze.
    pub(crate) fn begin_undo_log(&mut self) {
        self.end_undo_log();
        self.rows.reset_undo(true);

        self.undo.is_on = true;
        self.undo.moved_cuts = self.cuts.moved.len();
        self.undo.waiting_since = self.purge.waiting_since;
        self.undo.was_deferred = self.erasures.was_deferred;
        self.undo.expedited_until = self.expedited_until;
    }

    /// Keeps all changes so far, and stops recording.
    pub(crate) fn end_undo_log(&mut self) {
        self.rows.reset_undo(false);
        if self.undo.old_slots.len() > KEPT_BYTES {
            self.undo = UndoLog::default();
        }

        self.undo.is_on = false;
        self.undo.changes.clear();
        self.undo.old_slots.clear();
        self.undo.claims.clear();
    }

    /// Whether any recorded change is in a table.
    pub(crate) fn has_logged_slots(&self) -> bool {
        !self.undo.old_slots.is_empty()
    }

    /// Takes back the recorded changes. The caller then sets the holds and the deferred erasures again, as it does after
    /// opening a forest.
    #[cold]
    pub(crate) fn undo_changes(&mut self) {
        assert!(self.undo.is_on, "the changes were recorded");

        while let Some(change) = self.undo.changes.pop() {
            match change {
                ForestChange::Slot { table, slot } => {
                    let bytes = self.pages.slot_mut(table, slot);
                    let start = self.undo.old_slots.len() - bytes.len();
                    bytes.copy_from_slice(&self.undo.old_slots[start..]);
                    self.undo.old_slots.truncate(start);
                }
                ForestChange::Append { room } => self.active.remove_last(room),
                ForestChange::Erasure(key) => self.erasures.fresh.retain(|other| *other != key),
            }
        }
        while let Some(key) = self.undo.claims.pop() {
            let [count] = unpack(&mut rows::find(&self.erasures.claims, &key).expect("it was counted"));
            rows::insert(&mut self.erasures.claims, &key, &[&pack(&[count - 1])]);
        }
        self.rows.undo_changes();

        self.cuts.moved.truncate(self.undo.moved_cuts);
        self.purge.waiting_since = self.undo.waiting_since;
        self.erasures.was_deferred = self.undo.was_deferred;
        self.expedited_until = self.undo.expedited_until;
    }

    /// A slot of any table, for writing.
    #[inline]
    pub(super) fn logged_slot(&mut self, table: usize, slot: u32) -> &mut [u8] {
        let bytes = self.pages.slot_mut(table, slot);
        if self.undo.is_on {
            self.undo.changes.push(ForestChange::Slot { table, slot });
            self.undo.old_slots.extend_from_slice(bytes);
        }
        bytes
    }

    /// All that commands can change outside the tables, as text.
    #[cfg(test)]
    pub(crate) fn describe(&self) -> alloc::string::String {
        let mut cursor = crate::store::history::memtable::Cursor::default();
        let records: Vec<_> = core::iter::from_fn(|| self.active.next(&mut cursor)).collect();
        let sizes = [self.active.len(), self.active.bytes()];
        let rest = (&self.cuts, &self.erasures, &self.purge, self.expedited_until);
        alloc::format!("{records:?} {sizes:?} {rest:?} {}", self.rows.describe())
    }
}
