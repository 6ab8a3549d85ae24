//! An amount for each user, in a count-min sketch, which needs no allocation.
//!
//! Invariant: it depends only on the current amounts. Other users add about one part in [`CELLS`] of the total to a cell,
//! and twice that is taken off, so an estimate errs in the user's favor unless heavy users share both cells.

use alloc::vec;
use alloc::vec::Vec;

use super::Hash;
use crate::prefetch::prefetch;
use crate::types::TenantId;

/// The width of each of the two rows.
const CELLS: usize = 8192;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UserSums {
    cells: Vec<u64>,
    total: u64,
}

/// It is stored, so it must not change.
pub(super) fn user_tag(tenant: TenantId, user: &str) -> u32 {
    Hash::new(0).number(tenant.0.into()).bytes(user.as_bytes()).finish()
}

fn cells(tag: u32) -> [usize; 2] {
    [tag as usize % CELLS, CELLS + (tag >> 16) as usize % CELLS]
}

impl Default for UserSums {
    fn default() -> Self {
        Self { cells: vec![0; 2 * CELLS], total: 0 }
    }
}

impl UserSums {
    pub(super) fn add(&mut self, tag: u32, amount: i64) {
        self.total = self.total.wrapping_add_signed(amount);
        for cell in cells(tag) {
            self.cells[cell] = self.cells[cell].wrapping_add_signed(amount);
        }
    }

    pub(super) fn prefetch(&self, tag: u32) {
        for cell in cells(tag) {
            prefetch(&self.cells[cell]);
        }
    }

    pub(super) fn get(&self, tag: u32) -> u64 {
        let [first, second] = cells(tag);
        self.cells[first].min(self.cells[second]).saturating_sub(self.total / (CELLS as u64 / 2))
    }
}
