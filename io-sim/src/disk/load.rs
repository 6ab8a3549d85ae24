//! The load on a disk.

use super::Disk;

impl Disk {
    /// The number of operations in flight.
    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }
}
