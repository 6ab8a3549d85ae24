//! The eviction of packed rows from memory. See `docs/internals/storage/idle-rooms.md`.
//!
//! Invariant: an evicted row equals its copy in the block that last stored its page. Nothing that was computed without
//! it is used: a read of it either spoils a *trial*, which is repeated with the row, or stops the process.

use alloc::vec;
use alloc::vec::Vec;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize};

use super::state::PageFlag;
use super::{Pages, TablePage};

/// The most absent rows that one trial records. The next trial finds the others.
const ABSENT_MAX: usize = 4096;

/// The room has been used since the sweep's last visit.
pub(crate) const ROOM_USED: u8 = 1;
/// The room may have evicted rows.
pub(crate) const ROOM_EVICTED: u8 = 2;

#[derive(Clone, Copy, Debug)]
pub(crate) struct TableSlot {
    pub(crate) table: usize,
    pub(crate) slot: u32,
}

/// Reads have only a shared reference. A `Cell` would take `Sync` away from the public types that contain this one.
#[derive(Debug, Default)]
pub(crate) struct Residency {
    /// The rows that have ever been evicted.
    evictions: u64,
    /// The evicted rows that have been loaded again.
    loads: u64,
    is_in_trial: bool,
    /// The first `absent_len` items are the evicted rows that the last trial has read.
    absent: Vec<AtomicU64>,
    absent_len: AtomicUsize,
    /// The flags of the rooms that the sweep has visited.
    rooms: Vec<AtomicU8>,
}

impl Residency {
    pub(crate) fn evicted(&self) -> u64 {
        self.evictions - self.loads
    }

    pub(crate) fn loads(&self) -> u64 {
        self.loads
    }

    /// Whether a trial is running, and could find a row absent.
    pub(crate) fn is_in_trial(&self) -> bool {
        self.is_in_trial
    }

    pub(crate) fn begin_trial(&mut self) {
        self.is_in_trial = self.evicted() > 0;
        *self.absent_len.get_mut() = 0;
    }

    /// Returns whether the trial had all its rows, so that its result is valid.
    pub(crate) fn end_trial(&mut self) -> bool {
        self.is_in_trial = false;
        *self.absent_len.get_mut() == 0
    }

    pub(crate) fn absent_row(&self, nth: usize) -> Option<TableSlot> {
        let code = self.absent[..self.absent_len.load(Relaxed)].get(nth)?.load(Relaxed);
        Some(TableSlot { table: (code >> 32) as usize, slot: code as u32 })
    }

    fn note_absent(&self, TableSlot { table, slot }: TableSlot) {
        assert!(
            self.is_in_trial,
            "row {slot} of table {table} is evicted and was not loaded; a restart loads it"
        );

        let len = self.absent_len.load(Relaxed);
        if let Some(next) = self.absent.get(len) {
            next.store((table as u64) << 32 | u64::from(slot), Relaxed);
            self.absent_len.store(len + 1, Relaxed);
        }
    }

    /// Adds flags up to this many rooms. A new room counts as used.
    pub(crate) fn track_rooms(&mut self, rooms: u32) {
        self.rooms.resize_with(self.rooms.len().max(rooms as usize), || AtomicU8::new(ROOM_USED));
    }

    #[inline]
    pub(crate) fn has_flag(&self, room: u32, flag: u8) -> bool {
        self.rooms.get(room as usize).is_some_and(|flags| flags.load(Relaxed) & flag != 0)
    }

    #[inline]
    pub(crate) fn set_flag(&self, room: u32, flag: u8, is_on: bool) {
        if let Some(flags) = self.rooms.get(room as usize) {
            let old = flags.load(Relaxed);
            flags.store(if is_on { old | flag } else { old & !flag }, Relaxed);
        }
    }
}

impl Pages {
    fn is_inspected(&self) -> bool {
        self.packing.is_inspected.is_some_and(|is_inspected| is_inspected())
    }

    /// Whether only the stub of a row can be read. The table need not exist.
    #[inline]
    pub(crate) fn is_evicted(&self, at: TableSlot) -> bool {
        self.tables.get(at.table).is_some_and(|table| table.packed().is_evicted(at.slot))
            && !self.is_inspected()
    }

    /// Precedes each read of a packed row. Returns the simulator's copy, if a checker reads an evicted row.
    ///
    /// # Panics
    /// If the row is evicted, and no trial is running.
    #[inline]
    pub(crate) fn require(&self, at: TableSlot) -> Option<&[u8]> {
        if self.tables[at.table].packed().is_evicted(at.slot) { self.on_evicted_read(at) } else { None }
    }

    #[cold]
    fn on_evicted_read(&self, at: TableSlot) -> Option<&[u8]> {
        if self.is_inspected() {
            return Some(&self.tables[at.table].inspected[at.slot as usize]);
        }
        self.residency.note_absent(at);
        None
    }

    /// Like [`Self::read`], but an evicted row reads as its stub.
    #[inline]
    pub(crate) fn read_or_stub(&self, at: TableSlot, out: &mut [u8]) {
        if self.is_evicted(at) {
            self.tables[at.table].packed().read(at.slot, out);
        } else {
            self.read(at.table, at.slot, out);
        }
    }

    /// Replaces a row with a stub, if the row is packed, in use, and in a block. Returns whether it was.
    pub(crate) fn evict(&mut self, at: TableSlot, stub: &[u8]) -> bool {
        let Some(table) = self.tables.get_mut(at.table) else { return false };
        let state = self.states[at.table].get((at.slot / table.slots_per_page) as usize);
        if !state.is_some_and(|state| table.packed().can_evict(at.slot, state.is(PageFlag::Captured))) {
            return false;
        }

        if self.packing.is_inspected.is_some() {
            let mut row = vec![0; table.shape.slot_bytes as usize];
            table.packed().read(at.slot, &mut row);
            table.inspected.resize_with(table.inspected.len().max(at.slot as usize + 1), Vec::new);
            table.inspected[at.slot as usize] = row;
        }

        table.packed_mut().evict(at.slot, stub);
        self.residency.evictions += 1;
        self.residency.absent.resize_with(ABSENT_MAX, AtomicU64::default);
        true
    }

    pub(crate) fn page_number_of(&self, at: TableSlot) -> u32 {
        self.number_of(TablePage { table: at.table, page: self.tables[at.table].page_of(at.slot) })
    }

    /// Takes an evicted row from the stored copy of its page. Its neighbors stay evicted.
    pub(crate) fn reload(&mut self, at: TableSlot, stored: &[u8]) {
        let table = &mut self.tables[at.table];
        debug_assert!(table.packed().is_evicted(at.slot), "a row in memory may be newer");

        let row = &stored[table.range_of(at.slot)];
        table.packed_mut().load(at.slot, row);
        self.residency.loads += 1;
    }

    /// Whether a captured page has evicted rows, which [`Self::write`] takes from its stored copy.
    pub(super) fn needs_stored_copy(&self, page: u32) -> bool {
        if self.residency.evictions == 0 {
            return false;
        }

        let at = self.locate(page);
        let state = self.states[at.table][at.page as usize];
        if state.is(PageFlag::Saved) {
            state.is(PageFlag::SavedInPart)
        } else {
            self.tables[at.table].has_evicted(at.page)
        }
    }

    /// Completes an encoded page for a checker.
    pub(super) fn fill_inspected(&self, at: TablePage, bytes: &mut [u8]) {
        let table = &self.tables[at.table];
        for slot in table.slots_of(at.page).take_while(|_| table.is_packed(at.page)) {
            if let Some(row) = self.require(TableSlot { table: at.table, slot }) {
                bytes[table.range_of(slot)].copy_from_slice(row);
            }
        }
    }
}
