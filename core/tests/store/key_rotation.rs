//! Tests of offline key rotation: a file of any length is completely re-encrypted under the next key.

use crate::support::cipher::Key;
use tigerchat_core::io::DiskError;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::{Layout, SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::store::rotation::{Counts, DataFile, finish, replace, superblock};
use tigerchat_core::store::sector::{self, Found, Stamp, Zone};
use tigerchat_core::store::superblock::{ShardConfig, Superblock};

struct Memory(Vec<u8>);

impl DataFile for Memory {
    fn size(&mut self) -> Result<u64, DiskError> {
        Ok(self.0.len() as u64)
    }
    fn read(&mut self, offset: u64, into: &mut [u8]) -> Result<(), DiskError> {
        let at = offset as usize;
        into.copy_from_slice(self.0.get(at..at + into.len()).ok_or(DiskError::Read)?);
        Ok(())
    }
    fn write(&mut self, offset: u64, sectors: &[u8]) -> Result<(), DiskError> {
        self.0[offset as usize..][..sectors.len()].copy_from_slice(sectors);
        Ok(())
    }
    fn flush(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}

fn config() -> ShardConfig {
    super::config(Layout { wal_slots: 4, slot_sectors: 1, block_sectors: 1, blocks_max: 300, grid_step: 1 })
}

/// The result of decrypting each complete sector after the superblock with `key`.
fn seen(file: &[u8], key: &Key) -> Vec<(Found, Vec<u8>)> {
    let offsets = (SUPERBLOCK_ZONE..file.len() / SECTOR * SECTOR).step_by(SECTOR);
    let one = |at: usize| {
        let zone = if (at as u64) < config().layout.hot_size() { Zone::Wal } else { Zone::Grid };
        let (place, mut out) = (config().place(zone), Vec::new());
        (sector::open(place.under(Some(key)), at as u64, &file[at..at + SECTOR], &mut out), out)
    };
    offsets.map(one).collect()
}

/// Files are processed 64 sectors at a time. Wherever the file ends, even inside a sector, everything moves to
/// the new key and nothing else changes.
#[test]
fn h41_a_file_of_any_length_is_fully_reencrypted() {
    for (sectors, rest) in
        [(0, 0), (2, 0), (2, 100), (4, 0), (5, 1), (67, 0), (68, 0), (69, 0), (200, SECTOR - 1)]
    {
        let old = Key::new(1);
        let file = Superblock {
            envelope: Some(old.envelope()),
            ..Superblock::born(config(), Members::first(1, 1).unwrap())
        };
        let mut bytes = [file.zone(), vec![0; sectors * SECTOR + rest]].concat();
        let (mut written, mut damaged) = (0, u64::from(rest > 0));
        for index in (0..sectors).filter(|index| index % 5 != 1) {
            let at = SUPERBLOCK_ZONE + index * SECTOR;
            let place = config().place(if index < 4 { Zone::Wal } else { Zone::Grid });
            let stamp = Stamp { op: index as u64, view: 3, witness: 1, index: 0 };
            sector::seal(
                place.under(Some(&old)),
                at as u64,
                stamp,
                &[index as u8; 900],
                &mut bytes[at..at + SECTOR],
            );
            let is_damaged = index % 7 == 5;
            bytes[at + 9] ^= u8::from(is_damaged);
            *(if is_damaged { &mut damaged } else { &mut written }) += 1;
        }
        let before = seen(&bytes, &old);
        let both = old.next();
        let mut file = Memory(bytes);
        replace(&mut file, both.envelope()).unwrap();
        let mut reported = Vec::new();
        let counts = finish(&mut file, &both, &mut |at, of| reported.push((at, of))).unwrap();
        assert_eq!(
            counts,
            Counts { rewritten: written, whole: written, damaged },
            "{sectors} sectors and {rest}"
        );
        assert_eq!(seen(&file.0, &Key::new(2)), before);
        assert_eq!(superblock(&mut file).unwrap().envelope, Some(Key::new(2).envelope()));
        // Progress is reported for large files.
        let (start, size) = (SUPERBLOCK_ZONE as u64, file.0.len() as u64);
        assert!(reported.iter().all(|(at, of)| *of == size && (start..=size).contains(at)), "{reported:?}");
        assert!(
            reported.len() >= 2 * sectors.div_ceil(64) && reported.last() == Some(&(size, size)),
            "{reported:?}"
        );
    }
}
