//! How much a disk has to do.

use super::Disk;

impl Disk {
    /// Operations that were given to it and have not ended.
    pub(crate) fn under_way(&self) -> usize {
        self.in_flight.len()
    }
}
