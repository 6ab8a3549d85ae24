//! The sectors of a disk with all their versions. A run writes a small part of a file's maximum size, and the
//! rest takes no memory.

use std::ops::{Index, IndexMut};

use crate::disk::sector::Sector;

#[derive(Debug, Default)]
pub(super) struct Cell {
    pub(super) durable: Option<Sector>,
    /// The previous durable version.
    pub(super) before: Option<Sector>,
    /// A version left by a failed flush: reads see it, but no flush writes it.
    pub(super) unwritten: Option<Sector>,
    /// Newer versions by the number of their write, ascending.
    pub(super) cached: Vec<(u64, Sector)>,
}

impl Cell {
    pub(super) fn is_written(&self) -> bool {
        self.durable.is_some() || !self.cached.is_empty()
    }

    /// The version that a read returns.
    pub(super) fn shown(&self) -> Option<&Sector> {
        let newest = self.cached.last().map(|(_, sector)| sector);
        newest.or(self.unwritten.as_ref()).or(self.durable.as_ref())
    }

    pub(super) fn is_shown_as(&self, sector: &Sector) -> bool {
        self.shown().is_some_and(|shown| shown.stamp() == sector.stamp())
    }
}

static BLANK: Cell = Cell { durable: None, before: None, unwritten: None, cached: Vec::new() };

#[derive(Debug)]
pub(super) struct Cells {
    /// Up to the last one that was ever changed.
    touched: Vec<Cell>,
    len: usize,
}

impl Cells {
    pub(super) fn blank(len: usize) -> Self {
        Self { touched: Vec::new(), len }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The cells from the first to the last one changed. All later ones are blank.
    pub(super) fn touched(&self) -> impl Iterator<Item = &Cell> {
        self.touched.iter()
    }

    /// The index after the last written sector.
    pub(super) fn reach(&self) -> usize {
        self.touched.iter().rposition(Cell::is_written).map_or(0, |last| last + 1)
    }
}

impl Index<usize> for Cells {
    type Output = Cell;

    fn index(&self, at: usize) -> &Cell {
        assert!(at < self.len, "read past the end of the disk");
        self.touched.get(at).unwrap_or(&BLANK)
    }
}

impl IndexMut<usize> for Cells {
    fn index_mut(&mut self, at: usize) -> &mut Cell {
        assert!(at < self.len, "write past the end of the disk");
        if at >= self.touched.len() {
            self.touched.resize_with(at + 1, Cell::default);
        }
        &mut self.touched[at]
    }
}
