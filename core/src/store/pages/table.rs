//! The memory of one table.
//!
//! Invariant: a page never moves, and one that growth has added takes no memory until it is written.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use super::TableShape;
use super::packed::PackedRows;
use crate::store::sector::is_zero;

#[derive(Debug)]
pub(super) struct Table {
    /// Growth only raises the number of slots here.
    pub(super) shape: TableShape,
    pub(super) slots_per_page: u32,
    page_bytes: usize,
    /// The first `first_pages` pages, in one allocation that the system fills on demand.
    first: Vec<u8>,
    first_pages: u32,
    /// The plain pages after those. A page that was never written is empty or absent.
    added: Vec<Vec<u8>>,
    /// What a slot of such a page reads as.
    zero_slot: Vec<u8>,
    /// The slots of the pages from this one on are in `packed`.
    plain_pages: u32,
    packed: PackedRows,
    /// By slot, the evicted rows for the simulator's checkers. A server keeps none.
    pub(super) inspected: Vec<Vec<u8>>,
}

impl Table {
    /// A table that allocates up to `first_pages` at once, and packs the rows after `plain_pages`.
    pub(super) fn new(
        shape: TableShape,
        page_bytes: usize,
        first_pages: u32,
        plain_pages: Option<u32>,
        is_verbatim: bool,
    ) -> Self {
        let slots_per_page = page_bytes as u32 / shape.slot_bytes;
        assert!(slots_per_page > 0, "a page holds a slot");

        let packed = PackedRows::new(plain_pages.map_or(0, |_| shape.slot_bytes as usize), is_verbatim);
        let plain_pages = plain_pages.unwrap_or(u32::MAX);
        let first_pages = first_pages.min(plain_pages).min(shape.pages(page_bytes));
        Self {
            shape,
            slots_per_page,
            page_bytes,
            first: vec![0; first_pages as usize * page_bytes],
            first_pages,
            added: Vec::new(),
            zero_slot: vec![0; shape.slot_bytes as usize],
            plain_pages,
            packed,
            inspected: Vec::new(),
        }
    }

    pub(super) fn pages(&self) -> u32 {
        self.shape.slots.div_ceil(self.slots_per_page)
    }

    pub(super) fn first_pages(&self) -> u32 {
        self.first_pages
    }

    #[inline]
    pub(super) fn page_of(&self, slot: u32) -> u32 {
        assert!(slot < self.shape.slots, "slot {slot} of a table of {}", self.shape.slots);
        slot / self.slots_per_page
    }

    /// The slots that a page has space for. Those of the last page may exceed the table's size.
    pub(super) fn slots_of(&self, page: u32) -> Range<u32> {
        page * self.slots_per_page..(page + 1) * self.slots_per_page
    }

    /// A slot's bytes within its page.
    #[inline]
    pub(super) fn range_of(&self, slot: u32) -> Range<usize> {
        let start = (slot % self.slots_per_page * self.shape.slot_bytes) as usize;
        start..start + self.shape.slot_bytes as usize
    }

    pub(super) fn is_packed(&self, page: u32) -> bool {
        page >= self.plain_pages
    }

    pub(super) fn packed(&self) -> &PackedRows {
        &self.packed
    }

    pub(super) fn packed_mut(&mut self) -> &mut PackedRows {
        &mut self.packed
    }

    pub(super) fn has_evicted(&self, page: u32) -> bool {
        self.is_packed(page) && self.slots_of(page).any(|slot| self.packed.is_evicted(slot))
    }

    /// A packed slot's bytes, if the table is verbatim.
    pub(super) fn verbatim_slot(&self, slot: u32) -> Option<&[u8]> {
        self.packed.verbatim(slot).map(|row| if row.is_empty() { &self.zero_slot } else { row })
    }

    /// All pages, if they are in one allocation.
    pub(super) fn contiguous(&self) -> Option<&[u8]> {
        (self.shape.slots <= self.first_pages * self.slots_per_page).then_some(&self.first)
    }

    /// A slot's bytes, or `None` if it is packed.
    #[inline]
    pub(super) fn plain_slot(&self, slot: u32) -> Option<&[u8]> {
        let page = self.page_of(slot);
        let range = self.range_of(slot);
        if page < self.first_pages {
            let start = page as usize * self.page_bytes;
            return Some(&self.first[start + range.start..start + range.end]);
        }
        (!self.is_packed(page)).then(|| self.plain_page(page).get(range).unwrap_or(&self.zero_slot))
    }

    #[inline]
    pub(super) fn slot_mut(&mut self, slot: u32) -> &mut [u8] {
        let page = self.page_of(slot);
        let range = self.range_of(slot);
        if self.is_packed(page) { self.packed.open(slot) } else { &mut self.plain_page_mut(page)[range] }
    }

    /// A plain page's bytes. An added page has none until it is written.
    fn plain_page(&self, page: u32) -> &[u8] {
        match page.checked_sub(self.first_pages) {
            None => &self.first[page as usize * self.page_bytes..][..self.page_bytes],
            Some(at) => self.added.get(at as usize).map_or(&[], |bytes| bytes),
        }
    }

    #[inline]
    fn plain_page_mut(&mut self, page: u32) -> &mut [u8] {
        match page.checked_sub(self.first_pages) {
            None => &mut self.first[page as usize * self.page_bytes..][..self.page_bytes],
            Some(at) => self.added_page_mut(at as usize),
        }
    }

    #[inline(never)]
    fn added_page_mut(&mut self, at: usize) -> &mut [u8] {
        if self.added.len() <= at {
            self.added.resize_with(at + 1, Vec::new);
        }
        self.added[at].resize(self.page_bytes, 0);
        &mut self.added[at]
    }

    /// Appends a page as checkpoints store it. Evicted rows come from `stored`, which may be empty if there are none.
    pub(super) fn encode_page(&self, page: u32, stored: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        if !self.is_packed(page) {
            out.extend_from_slice(self.plain_page(page));
            return out.resize(start + self.page_bytes, 0);
        }

        out.extend_from_slice(stored);
        out.resize(start + self.page_bytes, 0);
        let rows = out[start..].chunks_exact_mut(self.shape.slot_bytes as usize);
        for (slot, row) in self.slots_of(page).zip(rows) {
            if !self.packed.is_evicted(slot) {
                self.packed.read(slot, row);
            }
        }
    }

    /// A copy of a packed page, which is packed too.
    pub(super) fn copy_packed(&mut self, page: u32) -> Vec<u8> {
        self.packed.copy(self.slots_of(page))
    }

    /// Like [`Self::encode_page`], for a result of [`Self::copy_packed`].
    pub(super) fn encode_packed(&self, copy: &[u8], stored: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(stored);
        out.resize(start + self.page_bytes, 0);
        self.packed.unpack_copy(copy, &mut out[start..]);
    }

    /// Replaces a page with one from a checkpoint.
    pub(super) fn load_page(&mut self, page: u32, bytes: &[u8]) {
        if self.is_packed(page) {
            let rows = bytes.chunks_exact(self.shape.slot_bytes as usize);
            self.slots_of(page).zip(rows).for_each(|(slot, row)| self.packed.load(slot, row));
        } else if !(is_zero(bytes) && is_zero(self.plain_page(page))) {
            // The pages of a table that has been emptied take no memory.
            self.plain_page_mut(page).copy_from_slice(bytes);
        }
    }
}
