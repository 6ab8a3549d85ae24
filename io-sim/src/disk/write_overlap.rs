//! A check for overlapping writes in flight.
//!
//! Invariant: operations complete in any order (`core/src/io.rs`), so either of two different writes to a
//! sector may win. Code that submits the second before the first completes relies on an order that is not
//! guaranteed.

use tigerchat_core::io::DiskOp;
use tigerchat_core::store::layout::SECTOR;

use super::{Disk, Work, sector_at};
use crate::disk::sector::Sector;

impl Disk {
    /// # Panics
    /// If the operation overlaps a write in flight with different stamps, or if either of the two is a
    /// discard.
    pub(super) fn assert_no_overlap(&self, op: &DiskOp) {
        let (offset, len) = match op {
            DiskOp::Write { offset, data, .. } => (*offset, data.len() as u64),
            DiskOp::Discard { offset, len, .. } => (*offset, *len),
            DiskOp::Read { .. } | DiskOp::Sync { .. } => return,
        };
        let is_disjoint = |other: u64, also: u64| offset + len <= other || other + also <= offset;
        let is_discarding = matches!(op, DiskOp::Discard { .. });
        for work in self.in_flight.values() {
            let clear = match work {
                Work::Discard { offset: other, len: also, .. } => is_disjoint(*other, *also),
                Work::Write { offset: other, data, .. } if is_discarding => {
                    is_disjoint(*other, data.len() as u64)
                }
                _ => true,
            };
            assert!(clear, "a discard overlaps a write at offset {offset}");
        }
        let DiskOp::Write { offset, data, .. } = op else { return };
        let first = sector_at(*offset);
        for work in self.in_flight.values() {
            let Work::Write { offset: other, data: also, .. } = work else { continue };
            let other = sector_at(*other);
            let common = first.max(other)..(first + data.len() / SECTOR).min(other + also.len() / SECTOR);
            for at in common {
                let stamp = |bytes: &[u8], from| Sector::of(&bytes[(at - from) * SECTOR..][..SECTOR]).stamp();
                let (one, two) = (stamp(data, first), stamp(also, other));
                assert_eq!(one, two, "two writes to sector {at} are in flight");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Bench;

    #[test]
    #[should_panic(expected = "two writes to sector")]
    fn overlapping_writes_of_different_data_are_an_error() {
        let mut bench = Bench::new(1);
        bench.submit(2, 1, false);
        bench.submit(1, 2, false);
    }

    #[test]
    fn identical_and_adjacent_writes_are_allowed() {
        let mut bench = Bench::new(1);
        bench.submit(2, 1, false);
        bench.submit(2, 1, false);
    }
}
