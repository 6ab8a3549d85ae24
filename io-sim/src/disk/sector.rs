//! A compact sector, stored without the zeros between its data and its trailer.
//!
//! Invariant: a read returns exactly what was written. Most sectors are mostly padding, a run has thousands
//! of them in several versions, and CPU cache misses dominate the simulator's run time.

use tigerchat_core::store::layout::SECTOR;
use tigerchat_core::store::sector::filled;

/// Bytes at the end that are always stored: more than a trailer.
const TAIL: usize = 128;
/// Bytes at the very end that identify the sector's write.
const STAMP: usize = 32;

#[derive(Clone, Debug)]
pub(crate) struct Sector(Box<[u8]>);

impl Sector {
    /// Takes a sector's bytes, or a prefix of them, which is padded with zeros.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        match bytes.split_at_checked(SECTOR - TAIL) {
            Some((head, tail)) if bytes.len() == SECTOR => {
                Self([&head[..filled(head)], tail].concat().into())
            }
            _ => {
                let mut full = [0; SECTOR];
                full[..bytes.len()].copy_from_slice(bytes);
                Self::of(&full)
            }
        }
    }

    /// Copies as many leading bytes as fit.
    pub(crate) fn read(&self, into: &mut [u8]) {
        let (head, tail) = self.0.split_at(self.0.len() - TAIL);
        let (first, last) = into.split_at_mut(into.len().min(SECTOR - TAIL));
        let used = head.len().min(first.len());
        first[..used].copy_from_slice(&head[..used]);
        first[used..].fill(0);
        last.copy_from_slice(&tail[..last.len()]);
    }

    pub(crate) fn to_bytes(&self) -> [u8; SECTOR] {
        let mut full = [0; SECTOR];
        self.read(&mut full);
        full
    }

    /// The op, view and index of its write, which the trailer holds unencrypted
    /// (`docs/reference/data-file.md`).
    pub(crate) fn stamp(&self) -> (u64, u64, u32) {
        let stamp = self.0.last_chunk::<STAMP>().expect("the tail is longer");
        let number = |at: usize| u64::from_le_bytes(*stamp[at..].first_chunk().expect("8 bytes"));
        (number(0), number(8), u32::from_le_bytes(*stamp[16..].first_chunk().expect("4 bytes")))
    }

    /// Flips bits of one byte.
    pub(crate) fn flip(&mut self, at: usize, bits: u8) {
        let mut full = self.to_bytes();
        full[at] ^= bits;
        *self = Self::of(&full);
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::store::sector::{self, Place, Stamp, Zone};
    use tigerchat_core::types::{ClusterId, ShardId};

    use super::*;

    /// Zeros are left out in steps of this.
    const STEP: usize = 64;

    #[test]
    fn a_sector_round_trips_and_its_padding_is_not_stored() {
        for used in [0, 1, STEP, STEP + 1, 1_000, SECTOR - TAIL - 1, SECTOR - TAIL, SECTOR - 1, SECTOR] {
            let mut full = [0; SECTOR];
            full[..used].fill(7);
            full[SECTOR - 1] = 9;
            let mut sector = Sector::of(&full);
            assert!(sector.0.len() <= (used + STEP).min(SECTOR - TAIL) + TAIL, "{used} bytes are said");
            for at in [0, 5, 2_000, SECTOR - TAIL - 1, SECTOR - TAIL, SECTOR - 1] {
                sector.flip(at, 0x80);
                full[at] ^= 0x80;
                for len in [SECTOR, SECTOR - 1, SECTOR - TAIL, 100, 0] {
                    let mut read = vec![1; len];
                    sector.read(&mut read);
                    assert_eq!(read, full[..len], "{used} bytes said, byte {at} changed");
                }
            }
        }
    }

    #[test]
    fn a_sector_keeps_its_stamp() {
        let (cluster, shard, zone) = (ClusterId(7), ShardId(1), Zone::Wal);
        let place = Place { cluster, shard, zone, sealing: None };
        let stamp = Stamp { op: 5, view: 3, witness: 4, index: 0 };
        let mut image = vec![0; 2 * SECTOR];
        sector::seal(place, 8192, stamp, &[9; 100], &mut image);
        let stamps = image.chunks(SECTOR).map(|bytes| Sector::of(bytes).stamp());
        assert_eq!(stamps.collect::<Vec<_>>(), [(5, 3, 0), (5, 3, 1)]);
    }

    #[test]
    fn a_short_sector_is_padded_with_zeros() {
        let mut read = [1; SECTOR];
        Sector::of(&[5; 3]).read(&mut read);
        assert_eq!((&read[..3], read[3..].iter().max()), (&[5; 3][..], Some(&0)));
    }
}
