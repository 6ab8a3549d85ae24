//! The in-memory state: tables of fixed-size slots in pages, checkpointed incrementally.
//!
//! Invariant: a checkpoint writes the pages that changed since the previous one, as they were at
//! its op. This uses copy-on-write: a page is copied only if it changes while waiting to be
//! written.
//!
//! Pages are small (about a sector), so a change is cheap. Blocks are large, so each holds several
//! pages that changed together. Blocks with few live pages are emptied by rewriting those pages,
//! which keeps the total within about twice the size of the pages ([`PageLog`]).

pub(crate) mod eviction;
pub mod log;
mod packed;
mod state;
mod table;

use alloc::boxed::Box;
use alloc::vec::Vec;

use once_cell::race::OnceBox;

use self::eviction::{Residency, TableSlot};
pub use self::log::PageLog;
use self::state::{PageFlag, PageState};
use self::table::Table;
use crate::prefetch::prefetch;

/// The dimensions of a table. No slot crosses a page boundary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableShape {
    pub slot_bytes: u32,
    pub slots: u32,
}

impl TableShape {
    /// The number of pages that the table takes. A page must hold a slot.
    pub(crate) fn pages(self, page_bytes: usize) -> u32 {
        self.slots.div_ceil(page_bytes as u32 / self.slot_bytes)
    }
}

/// A table's new, larger shape. The table after the last is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) table: usize,
    pub(crate) shape: TableShape,
}

/// Which parts of a forest's memory are made small instead of fast. It has no effect on the state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packing {
    /// A bit for each of the caller's tables whose rows are packed. The forest's own table comes before them.
    pub(crate) tables: u64,
    /// The same for the tables that omit only their rows of zeros.
    pub(crate) verbatim_tables: u64,
    /// The pages at the start of each such table that are not packed.
    pub(crate) plain_pages: u32,
    /// The most rooms for which an index is allocated in advance.
    pub(crate) dense_rooms: u32,
    /// Set by the simulator. It returns whether a checker is reading, which then gets copies of the evicted rows.
    pub(crate) is_inspected: Option<fn() -> bool>,
}

impl Packing {
    pub(super) const NONE: Self =
        Self { tables: 0, verbatim_tables: 0, plain_pages: 0, dense_rooms: u32::MAX, is_inspected: None };

    /// Whether even the rooms that are in use are evicted.
    pub(crate) fn evicts_eagerly(self) -> bool {
        self.is_inspected.is_some()
    }

    fn plain_pages_of(self, table: usize) -> Option<u32> {
        has_table(self.tables | self.verbatim_tables, table).then_some(self.plain_pages)
    }
}

fn has_table(mask: u64, table: usize) -> bool {
    table.checked_sub(1).and_then(|bit| mask.checked_shr(bit as u32)).is_some_and(|bits| bits & 1 == 1)
}

/// The most pages that a step allocates for a new table.
const NEW_TABLE_PAGES: u32 = 1024;

/// A page by its table, and its index in that table.
#[derive(Clone, Copy, Debug)]
struct TablePage {
    table: usize,
    page: u32,
}

/// The start of the pages that a table got at once. They have consecutive *numbers*, by which checkpoints name them.
#[derive(Clone, Copy, Debug)]
struct PageExtent {
    first: TablePage,
    number: u32,
}

/// All tables, with dirty tracking and copy-on-write for checkpoints.
#[derive(Debug)]
pub struct Pages {
    page_bytes: usize,
    packing: Packing,
    tables: Vec<Table>,
    pub(super) residency: Residency,
    /// For each table, the states of its pages up to the last one in use.
    states: Vec<Vec<PageState>>,
    /// In ascending order of numbers.
    extents: Vec<PageExtent>,
    len: u32,
    /// The numbers of the dirty pages, in the order they were first changed.
    dirty: Vec<u32>,
    /// Copies of captured pages that changed before they were written.
    saved: Vec<Vec<u8>>,
    /// Unused indexes in `saved`.
    spare: Vec<u32>,
    /// Buffers for the copies of the pages that were allocated in advance, so that changing those allocates nothing.
    buffers: Vec<Vec<u8>>,
    /// The result of [`Self::bytes`], until the next change.
    flat: OnceBox<Vec<u8>>,
}

impl Pages {
    /// Creates zero-filled tables.
    ///
    /// # Panics
    /// If a slot is larger than `page_bytes`. Callers validate shapes when they read them.
    #[must_use]
    pub fn new(page_bytes: usize, shapes: &[TableShape]) -> Self {
        Self::with_packing(page_bytes, shapes, Packing::NONE)
    }

    pub(super) fn with_packing(page_bytes: usize, shapes: &[TableShape], packing: Packing) -> Self {
        let mut pages = Self {
            page_bytes,
            packing,
            tables: Vec::new(),
            residency: Residency::default(),
            states: Vec::new(),
            extents: Vec::new(),
            len: 0,
            dirty: Vec::new(),
            saved: Vec::new(),
            spare: Vec::new(),
            buffers: Vec::new(),
            flat: OnceBox::new(),
        };

        shapes.iter().for_each(|shape| pages.add_table(*shape, u32::MAX));
        pages.dirty.reserve(pages.len as usize);
        pages
    }

    pub(crate) fn packing(&self) -> Packing {
        self.packing
    }

    pub(crate) fn shape(&self, table: usize) -> Option<TableShape> {
        self.tables.get(table).map(|table| table.shape)
    }

    pub(crate) fn shapes(&self) -> impl Iterator<Item = TableShape> {
        self.tables.iter().map(|table| table.shape)
    }

    /// Applies valid steps. The pages that each adds get the next numbers. No page is read, moved or written.
    pub(super) fn grow(&mut self, steps: &[Step]) {
        self.drop_flat();
        for Step { table, shape } in steps.iter().copied() {
            if let Some(grown) = self.tables.get_mut(table) {
                let page = grown.pages();
                grown.shape = shape;
                self.number_from(TablePage { table, page });
            } else {
                self.add_table(shape, NEW_TABLE_PAGES);
            }
        }
    }

    fn add_table(&mut self, shape: TableShape, first_pages: u32) {
        let table = self.tables.len();
        let is_verbatim = has_table(self.packing.verbatim_tables, table);
        let added =
            Table::new(shape, self.page_bytes, first_pages, self.packing.plain_pages_of(table), is_verbatim);
        self.states.push(Vec::with_capacity(added.first_pages() as usize));
        self.tables.push(added);
        self.number_from(TablePage { table, page: 0 });
    }

    /// Gives the next numbers to a table's pages from this one on.
    fn number_from(&mut self, first: TablePage) {
        let count = self.tables[first.table].pages() - first.page;
        if count > 0 {
            self.extents.push(PageExtent { first, number: self.len });
            self.len += count;
        }
    }

    fn number_of(&self, at: TablePage) -> u32 {
        let extent = self.extents.iter().rfind(|it| it.first.table == at.table && it.first.page <= at.page);
        extent.map(|it| it.number + (at.page - it.first.page)).expect("every page is in an extent")
    }

    fn locate(&self, number: u32) -> TablePage {
        let extent = self.extents[self.extents.partition_point(|it| it.number <= number) - 1];
        TablePage { page: extent.first.page + (number - extent.number), ..extent.first }
    }

    fn state_mut(&mut self, at: TablePage) -> &mut PageState {
        let states = &mut self.states[at.table];
        if states.len() <= at.page as usize {
            states.resize(at.page as usize + 1, PageState::default());
        }
        &mut states[at.page as usize]
    }

    /// Number of pages.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len as usize
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[must_use]
    pub fn page_bytes(&self) -> usize {
        self.page_bytes
    }

    /// The bytes that all pages would take in a checkpoint.
    pub(crate) fn stored_bytes(&self) -> u64 {
        u64::from(self.len) * self.page_bytes as u64
    }

    /// The memory of a table's packed rows, or zero if there is no such table.
    pub(super) fn packed_memory(&self, table: usize) -> usize {
        self.tables.get(table).map_or(0, |table| table.packed().memory())
    }

    /// The number of copy-on-write copies in use. It never exceeds the number of captured pages.
    #[must_use]
    pub fn saved(&self) -> usize {
        self.saved.len() - self.spare.len()
    }

    /// A slot's bytes. For a row that a large shard has packed, this costs as much as [`Self::bytes`].
    ///
    /// # Panics
    /// If the table or slot does not exist.
    #[must_use]
    pub fn slot(&self, table: usize, slot: u32) -> &[u8] {
        self.tables[table].plain_slot(slot).unwrap_or_else(|| self.packed_slot(table, slot))
    }

    #[inline(never)]
    fn packed_slot(&self, table: usize, slot: u32) -> &[u8] {
        let row = self.require(TableSlot { table, slot }).or_else(|| self.tables[table].verbatim_slot(slot));
        row.unwrap_or_else(|| self.flat_slot(table, slot))
    }

    /// Fills `out` with the start of a slot, which may be packed.
    #[inline]
    pub(super) fn read(&self, table: usize, slot: u32, out: &mut [u8]) {
        match self.tables[table].plain_slot(slot).or_else(|| self.require(TableSlot { table, slot })) {
            Some(bytes) => out.copy_from_slice(&bytes[..out.len()]),
            None => self.tables[table].packed().read(slot, out),
        }
    }

    /// The bytes before the first zero of a packed slot, but at most 255. `None` if the slot is not packed.
    pub(super) fn packed_start(&self, table: usize, slot: u32) -> Option<&[u8]> {
        if let Some(row) = self.require(TableSlot { table, slot }) {
            return Some(packed::leading(row));
        }

        let table = &self.tables[table];
        table.is_packed(table.page_of(slot)).then(|| table.packed().leading(slot))
    }

    /// Prefetches the first `len` bytes of a slot, which may be packed.
    pub(super) fn prefetch(&self, table: usize, slot: u32, len: usize) {
        match self.tables[table].plain_slot(slot) {
            Some(bytes) => prefetch(&bytes[..len]),
            None => self.tables[table].packed().prefetch(slot),
        }
    }

    /// All bytes of a table whose slots are whole pages. For a table that has grown, this costs as much as [`Self::bytes`].
    ///
    /// # Panics
    /// If the table does not exist or its slots are not one page each.
    #[must_use]
    pub fn table(&self, table: usize) -> &[u8] {
        let slot_bytes = self.tables[table].shape.slot_bytes;
        assert_eq!(slot_bytes as usize, self.page_bytes, "slots that are whole pages have no gaps");
        self.tables[table].contiguous().unwrap_or_else(|| self.flat_table(table))
    }

    /// A slot's bytes, for writing. Marks its page dirty.
    ///
    /// # Panics
    /// If the table or slot does not exist.
    pub fn slot_mut(&mut self, table: usize, slot: u32) -> &mut [u8] {
        self.drop_flat();
        let page = self.tables[table].page_of(slot);
        if !self.states[table].get(page as usize).is_some_and(|state| state.is(PageFlag::Dirty)) {
            self.touch(TablePage { table, page });
        }
        self.tables[table].slot_mut(slot)
    }

    /// The slots that may be nonzero, in ascending order. All others are in untouched pages. A table that only a later
    /// release adds has none.
    pub fn used_slots(&self, table: usize) -> impl Iterator<Item = u32> {
        self.tables.get(table).zip(self.states.get(table)).into_iter().flat_map(|(table, states)| {
            let used = (0..).zip(states).filter(|(_, state)| state.is(PageFlag::Used));
            used.flat_map(|(page, _)| table.slots_of(page)).take_while(|slot| *slot < table.shape.slots)
        })
    }

    /// Marks a clean page dirty before a change, and copies it first if it is captured.
    #[inline(never)]
    fn touch(&mut self, at: TablePage) {
        let mut state = *self.state_mut(at);
        if state.is(PageFlag::Captured) {
            state.set_saved_at(self.save(at));
            state.set(PageFlag::SavedInPart, self.tables[at.table].has_evicted(at.page));
        }

        state.set(PageFlag::Dirty, true);
        state.set(PageFlag::Used, true);
        *self.state_mut(at) = state;
        self.dirty.push(self.number_of(at));
    }

    /// Copies a page, and returns the copy's index in `saved`.
    fn save(&mut self, at: TablePage) -> u32 {
        let table = &mut self.tables[at.table];
        let copy = if table.is_packed(at.page) {
            table.copy_packed(at.page)
        } else {
            let mut buffer = self.buffers.pop_if(|_| at.page < table.first_pages()).unwrap_or_default();
            buffer.clear();
            table.encode_page(at.page, &[], &mut buffer);
            buffer
        };

        let index = self.spare.pop().unwrap_or_else(|| {
            self.saved.push(Vec::new());
            self.saved.len() as u32 - 1
        });
        self.saved[index as usize] = copy;
        index
    }

    /// Replaces `out` with the dirty pages in ascending order, and marks them clean.
    pub(super) fn take_dirty(&mut self, out: &mut Vec<u32>) {
        self.tables.iter_mut().for_each(|table| table.packed_mut().end_interval());

        out.clear();
        out.append(&mut self.dirty);
        out.sort_unstable();
        for page in &*out {
            self.state_mut(self.locate(*page)).set(PageFlag::Dirty, false);
        }
    }

    /// Preserves a clean page's current contents until it is [written](Self::write).
    pub(super) fn capture(&mut self, page: u32) {
        let state = self.state_mut(self.locate(page));
        debug_assert!(
            !state.is(PageFlag::Captured) && !state.is(PageFlag::Dirty),
            "a page is captured once, at a freeze"
        );
        state.set(PageFlag::Captured, true);
    }

    /// Appends the contents that a page had when it was captured. `stored` is its previous copy, if it needs that.
    pub(super) fn write(&mut self, page: u32, stored: &[u8], out: &mut Vec<u8>) {
        assert!(!stored.is_empty() || !self.needs_stored_copy(page), "evicted rows are carried over");

        let at = self.locate(page);
        let state = *self.state_mut(at);
        assert!(state.is(PageFlag::Captured), "a page is written once for a checkpoint");
        self.state_mut(at).set(PageFlag::Captured, false);
        self.state_mut(at).set(PageFlag::Saved, false);

        let table = &self.tables[at.table];
        if !state.is(PageFlag::Saved) {
            return table.encode_page(at.page, stored, out);
        }

        let copy = core::mem::take(&mut self.saved[state.saved_at() as usize]);
        self.spare.push(state.saved_at());
        if table.is_packed(at.page) {
            return table.encode_packed(&copy, stored, out);
        }

        out.extend_from_slice(&copy);
        if at.page < table.first_pages() {
            self.buffers.push(copy);
        }
    }

    /// Loads a page from a checkpoint.
    pub(super) fn load(&mut self, page: u32, bytes: &[u8]) {
        self.drop_flat();
        let at = self.locate(page);
        self.state_mut(at).set(PageFlag::Used, true);
        self.tables[at.table].load_page(at.page, bytes);
    }

    /// Appends all pages, table by table.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(self.len() * self.page_bytes);
        for (index, table) in self.tables.iter().enumerate() {
            for page in 0..table.pages() {
                let start = out.len();
                table.encode_page(page, &[], out);
                if self.residency.evicted() > 0 {
                    self.fill_inspected(TablePage { table: index, page }, &mut out[start..]);
                }
            }
        }
    }

    /// The bytes of all pages, for comparing states. They are a copy, which is kept until the next change.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        self.flat.get_or_init(|| {
            let mut bytes = Vec::new();
            self.encode(&mut bytes);
            Box::new(bytes)
        })
    }

    #[cold]
    fn flat_table(&self, table: usize) -> &[u8] {
        let size = |table: &Table| table.pages() as usize * self.page_bytes;
        let start: usize = self.tables[..table].iter().map(size).sum();
        &self.bytes()[start..][..size(&self.tables[table])]
    }

    #[cold]
    fn flat_slot(&self, table: usize, slot: u32) -> &[u8] {
        let start = self.tables[table].page_of(slot) as usize * self.page_bytes;
        &self.flat_table(table)[start..][self.tables[table].range_of(slot)]
    }

    #[inline]
    fn drop_flat(&mut self) {
        if self.flat.get().is_some() {
            self.flat = OnceBox::new();
        }
    }
}
