//! Detection of intact sectors at the wrong offset, as left by misdirected writes or a copying
//! tool.
//!
//! Invariant: a sector is attributed to another offset only if its tag verifies there. Its trailer
//! is only a hint where to check.
//!
//! This is a diagnostic for operators. A replica treats such a sector as corrupt and repairs it
//! from its peers.

use alloc::vec::Vec;

use super::layout::{SECTOR, SUPERBLOCK_ZONE};
use super::sealing::Sealing;
use super::sector::{self, Found, Zone};
use super::superblock::ShardConfig;

/// The offset for which `sector` was written, if that differs from the `offset` it was read from.
#[must_use]
pub fn home(
    config: &ShardConfig,
    sealing: Option<&dyn Sealing>,
    offset: u64,
    sector: &[u8],
    scratch: &mut Vec<u8>,
) -> Option<u64> {
    let opens = |zone: Zone, at: u64, scratch: &mut Vec<u8>| {
        scratch.clear();
        sector::open(config.place(zone).under(sealing), at, sector, scratch)
    };
    let (layout, grid) = (&config.layout, config.layout.grid());
    let here = if offset < layout.hot_size() { Zone::Wal } else { Zone::Grid };
    if offset < SUPERBLOCK_ZONE as u64 || opens(here, offset, scratch) != Found::Corrupt {
        return None;
    }
    let claimed = sector::claim(sector)?;
    let slot = u32::try_from(claimed.op % u64::from(layout.wal_slots)).ok()?;
    let within = u64::from(claimed.index) * SECTOR as u64;
    let of_log = (claimed.index < layout.slot_sectors).then(|| layout.slot_offset(slot) + within);
    let of_grid = (claimed.index < layout.block_sectors && grid.holds(claimed.view))
        .then(|| grid.offset_of(claimed.view) + within);
    let origins = [(Zone::Wal, of_log), (Zone::Grid, of_grid)];
    origins.into_iter().find_map(|(zone, at)| {
        let at = at.filter(|at| *at != offset)?;
        matches!(opens(zone, at, scratch), Found::Valid(_)).then_some(at)
    })
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::store::sealing::fake::FakeCipher;
    use crate::store::sector::Stamp;
    use crate::store::testing::config;

    #[test]
    fn h42_a_misplaced_sector_is_traced_and_a_corrupt_one_is_not() {
        let config = config();
        let layout = config.layout;
        let cipher = FakeCipher::new(1);
        let (entry, block) = (layout.slot_offset(3), layout.grid().offset_of(5));
        let of_entry = Stamp { op: 19, view: 2, witness: 18, index: 0 };
        let of_block = Stamp { op: 4, view: 5, witness: 0, index: 0 };
        let mut scratch = Vec::new();
        for sealing in [None, Some(&cipher as &dyn Sealing)] {
            for (zone, at, stamp) in [(Zone::Wal, entry, of_entry), (Zone::Grid, block, of_block)] {
                let mut image = vec![0; 2 * SECTOR];
                sector::seal(config.place(zone).under(sealing), at, stamp, &[7; 5000], &mut image);
                let mut home =
                    |offset: u64, sector: &[u8]| home(&config, sealing, offset, sector, &mut scratch);
                for (index, sector) in image.chunks(SECTOR).enumerate() {
                    let own = at + (index * SECTOR) as u64;
                    assert_eq!(home(own, sector), None, "the sector is at its own offset");
                    for other in [layout.slot_offset(1), layout.grid().offset_of(9), own ^ SECTOR as u64] {
                        assert_eq!(home(other, sector), Some(own));
                    }
                    let mut damaged = sector.to_vec();
                    damaged[100] ^= 1;
                    assert_eq!(home(layout.slot_offset(1), &damaged), None);
                }
                assert_eq!(home(layout.slot_offset(1), &[0; SECTOR]), None, "blank");
                assert_eq!(home(layout.slot_offset(1), &[0xFF; SECTOR]), None);
            }
        }
    }
}
