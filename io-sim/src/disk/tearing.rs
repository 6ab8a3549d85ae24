//! Writes that are torn on purpose. An ordinary crash tears a write only by chance.

use tigerchat_core::store::layout::SECTOR;

use super::{Disk, Ticket, Work};

impl Disk {
    /// Whether this is a write of several sectors that has not reached the cache yet.
    pub(crate) fn can_tear(&self, ticket: Ticket) -> bool {
        matches!(self.in_flight.get(&ticket), Some(Work::Write { data, .. }) if data.len() > SECTOR)
    }

    /// Keeps every other sector of the writes in flight and, with `power`, of all that is not durable. The
    /// process must crash next.
    pub(crate) fn tear_at_crash(&mut self, power: bool) {
        let parity = self.random.index(2);
        for work in std::mem::take(&mut self.in_flight).into_values() {
            if let Work::Write { offset, data, .. } = work {
                self.write(offset, &data, |index| power || index % 2 == parity);
            }
        }
        if !power {
            return;
        }
        self.drop_unwritten();
        for at in std::mem::take(&mut self.dirty) {
            let versions = self.cells[at].cached.len();
            self.keep_version(at, if at % 2 == parity { versions } else { 0 });
        }
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::io::{DiskOp, Token};
    use tigerchat_core::pool::{Class, Pool};
    use tigerchat_core::types::Instant;

    use super::*;
    use crate::Plan;
    use crate::world::random::Random;

    fn writing(sectors: usize, seed: u64) -> (Disk, Ticket) {
        let mut disk = Disk::new(4 * SECTOR as u64, Plan::CALM.draw(0).disk, Random::new(seed, "disk", 0));
        let mut data = Pool::new(&[Class { size: 2 * SECTOR, count: 1 }]).draft(sectors * SECTOR).unwrap();
        data.extend(&vec![7; sectors * SECTOR]).unwrap();
        let write = DiskOp::Write { token: Token(1), offset: 0, data: data.seal(), durable: true };
        let (ticket, _) = disk.submit(Instant(0), write);
        (disk, ticket)
    }

    #[test]
    fn a_write_of_one_sector_cannot_be_torn() {
        let (disk, ticket) = writing(1, 0);
        assert!(!disk.can_tear(ticket));
    }

    #[test]
    fn exactly_one_of_two_sectors_survives() {
        for (seed, power) in (0..8).flat_map(|seed| [(seed, false), (seed, true)]) {
            let (mut disk, ticket) = writing(2, seed);
            assert!(disk.can_tear(ticket));
            disk.tear_at_crash(power);
            if power {
                disk.power_lost();
            } else {
                disk.process_ended();
            }
            let read = disk.beginning(2 * SECTOR);
            assert_eq!(read[0] + read[SECTOR], 7, "seed {seed}, power {power}");
            assert_eq!(disk.is_being_written(..), !power);
        }
    }
}
