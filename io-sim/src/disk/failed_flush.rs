//! The effect of a failed flush: sectors that stay in the page cache but are never written.
//!
//! Invariant: no later flush makes up for a failed one. The kernel marks a page that it could not write as
//! clean and keeps it. The next flush succeeds, a restarted process reads the page, and a power cut loses it
//! (H31). So opening a file must evict such pages first: [`Disk::open`].

use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_ZONE};

use super::Disk;
use crate::world::random::Ppm;

/// The share of a failed flush's sectors that are not written.
const UNWRITTEN: Ppm = 500_000;

impl Disk {
    /// Fails the flush of all writes up to this number.
    pub(super) fn fail_flush(&mut self, up_to: u64) {
        let Self { cells, dirty, unwritten, random, .. } = self;
        dirty.retain(|at| {
            let cell = &mut cells[*at];
            let covered = cell.cached.iter().take_while(|(write, _)| *write <= up_to).count();
            if covered > 0 && random.chance(UNWRITTEN) {
                cell.unwritten = cell.cached.drain(..covered).next_back().map(|(_, sector)| sector);
                unwritten.insert(*at);
            }
            !cell.cached.is_empty()
        });
        self.settle(up_to);
    }

    /// Opens the file as `io-real` does. Afterwards reads return only durable data, or data that a flush will
    /// write.
    pub fn open(&mut self) {
        self.drop_unwritten();
        let copies = self.damaged.range_mut(..SUPERBLOCK_ZONE / SECTOR);
        copies.for_each(|(_, corruption)| corruption.met = true);
    }

    pub(super) fn drop_unwritten(&mut self) {
        for at in std::mem::take(&mut self.unwritten) {
            self.cells[at].unwritten = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::io::{DiskError, DiskOp, Token};
    use tigerchat_core::types::Instant;

    use super::super::tests::Bench;
    use super::super::{Done, Step};
    use crate::faults::DiskErrors;

    /// Writes four sectors whose flush fails, and returns what a restarted process reads.
    fn after_a_failed_flush(bench: &mut Bench) -> Vec<u8> {
        let durable = bench.submit(4, 1, true);
        bench.finish(durable);
        bench.disk.faults =
            Some(DiskErrors { read: 0, misdirected_read: 0, write: 0, flush: crate::world::random::ALWAYS });
        let ticket = bench.submit(4, 2, true);
        assert!(matches!(bench.disk.step(Instant(0), ticket), Some(Step::Wait(_))));
        let Some(Step::Done(Done { result, .. })) = bench.disk.step(Instant(0), ticket) else {
            panic!("it ends")
        };
        assert!(matches!(result, Err(DiskError::Fsync)));
        bench.disk.faults = None;
        bench.disk.process_ended();
        bench.read(4)
    }

    #[test]
    fn h31_writes_lost_by_a_failed_flush_stay_readable_but_never_become_durable() {
        let mut lost = 0;
        for seed in 0..50 {
            let mut bench = Bench::new(seed);
            assert_eq!(after_a_failed_flush(&mut bench), [2; 4], "it looks whole");
            let (sync, _) = bench.disk.submit(Instant(0), DiskOp::Sync { token: Token(2) });
            bench.finish(sync);
            assert_eq!(bench.read(4), [2; 4]);
            bench.disk.power_lost();
            lost += bench.read(4).iter().filter(|sector| **sector == 1).count();
        }
        assert!((50..150).contains(&lost), "some were written before it failed: {lost}");
    }

    #[test]
    fn h31_opening_a_file_shows_only_durable_data() {
        for seed in 0..50 {
            let mut bench = Bench::new(seed);
            after_a_failed_flush(&mut bench);
            bench.disk.open();
            let read = bench.read(4);
            bench.disk.power_lost();
            assert_eq!(bench.read(4), read);
        }
    }
}
