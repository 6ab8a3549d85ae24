//! The rows' part of the forest's undo log.

use alloc::vec::Vec;

use super::row::{self, OVERHEAD};
use super::{Bytes, Map, Memtable, Rows, insert, tree_of};

/// A change, with the value that it has replaced.
#[derive(Debug)]
pub(super) enum RowChange {
    Row { key: Bytes, old: Option<Bytes> },
    Note { key: Bytes, old: Option<Bytes> },
    End { room: u32, old: u64 },
}

#[derive(Debug, Default)]
pub(super) struct RowUndo {
    pub(super) is_on: bool,
    pub(super) changes: Vec<RowChange>,
    drops_text: bool,
}

impl Rows {
    /// Forgets the recorded changes, and sets whether further changes are recorded.
    pub(in crate::store) fn reset_undo(&mut self, is_on: bool) {
        self.undo.is_on = is_on;
        self.undo.changes.clear();
        self.undo.drops_text = self.drops_text;
    }

    pub(in crate::store) fn undo_changes(&mut self) {
        self.drops_text = self.undo.drops_text;
        while let Some(change) = self.undo.changes.pop() {
            match change {
                RowChange::Row { key, old } => self.active.put_back(&key, old.as_deref()),
                RowChange::Note { key, old } => drop(replace(&mut self.notes, &key, old.as_deref())),
                RowChange::End { room, old } => self.ends[room as usize].now = old,
            }
        }
    }

    /// All that commands can change, as text.
    #[cfg(test)]
    pub(in crate::store) fn describe(&self) -> alloc::string::String {
        let Memtable { rows, bytes, counts } = &self.active;
        let ends: Vec<_> = self.ends.iter().map(|end| end.now).enumerate().filter(|end| end.1 > 0).collect();
        alloc::format!("{:?}", (rows, bytes, counts, ends, &self.notes, &self.holds, self.drops_text))
    }
}

impl Memtable {
    fn put_back(&mut self, key: &[u8], old: Option<&[u8]>) {
        let new = match old {
            Some(old) => self.rows.insert(key, &[old]).expect("the change has written the row"),
            None => self.rows.remove_newest(key),
        };
        self.bytes[tree_of(key)] -= OVERHEAD + key.len() + new.len();
        self.counts[row::class_of(&new)] -= 1;

        if let Some(old) = old {
            self.bytes[tree_of(key)] += OVERHEAD + key.len() + old.len();
            self.counts[row::class_of(old)] += 1;
        }
    }
}

/// Sets or removes a key's value, and returns the previous value.
#[inline(never)]
pub(super) fn replace(map: &mut Map, key: &[u8], value: Option<&[u8]>) -> Option<Bytes> {
    match value {
        Some(value) => insert(map, key, &[value]),
        None => map.remove(key),
    }
}
