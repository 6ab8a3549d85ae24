//! Offline rotation of a data file's file key, as done by `key rotate`. See
//! `docs/internals/storage/encryption.md`.
//!
//! Invariant: the old key is dropped only after a full scan, following a flush, finds no sector
//! encrypted with it. Until then the superblock holds both keys and every reader tries both. A
//! crash at any point therefore leaves a file that opens, and another scan finds the remaining
//! work.
//!
//! ```text
//! superblock (A)  ->  superblock (B, A)  ->  re-encrypt A to B  ->  flush, scan  ->  superblock (B)
//! ```
//!
//! Each sector is overwritten in place with the same plaintext and stamp and a fresh salt, so after
//! a crash it is valid under one of the keys. A sector that neither key opens is left corrupt: it
//! must not look unwritten.

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use super::layout::{SECTOR, SUPERBLOCK_ZONE};
use super::sealing::{self, Envelope, Sealing, WrongKey};
use super::sector::{self, Place, Resealed, Zone};
use super::superblock::{OpenError, Superblock};
use crate::io::DiskError;

/// Exclusive, synchronous access to a data file.
pub trait DataFile {
    /// The file's size, in bytes.
    fn size(&mut self) -> Result<u64, DiskError>;
    fn read(&mut self, offset: u64, into: &mut [u8]) -> Result<(), DiskError>;
    /// Writes whole sectors. Until the next flush, a crash may keep any subset of them.
    fn write(&mut self, offset: u64, sectors: &[u8]) -> Result<(), DiskError>;
    /// Makes earlier writes durable and ensures that later reads come from the disk.
    fn flush(&mut self) -> Result<(), DiskError>;
}

/// Why a rotation failed. Progress so far is kept, and the file still opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failed {
    Open(OpenError),
    Disk(DiskError),
    /// Sectors under the old key remained after several scans: the disk is losing writes.
    NotKept,
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open(error) => error.fmt(f),
            Self::Disk(error) => {
                write!(f, "disk error ({error:?}): the file keeps both keys; run the command again")
            }
            Self::NotKept => write!(f, "the disk is losing writes: the file keeps both keys"),
        }
    }
}

impl core::error::Error for Failed {}

impl From<DiskError> for Failed {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

/// Sector counts of a rotation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Re-encrypted with the new key.
    pub rewritten: u64,
    /// Valid under the new key in the last scan.
    pub whole: u64,
    /// Valid under neither key in the last scan. Peers must repair these.
    pub damaged: u64,
}

/// Maximum number of scans.
const SCANS_MAX: u32 = 4;
/// Sectors per read.
const CHUNK: usize = 64;

/// Reads the file's superblock.
pub fn superblock(file: &mut dyn DataFile) -> Result<Superblock, Failed> {
    let mut zone = vec![0; SUPERBLOCK_ZONE];
    file.read(0, &mut zone)?;
    Superblock::open(&zone).map_err(Failed::Open)
}

/// Replaces the envelope in the superblock and returns the new superblock.
pub fn replace(file: &mut dyn DataFile, envelope: Envelope) -> Result<Superblock, Failed> {
    change(file, |superblock| superblock.envelope = Some(envelope))
}

/// Applies `change` to the superblock and returns the result. The pairs of copies are written one
/// after the other, so a crash leaves the old or the new superblock.
pub fn change(file: &mut dyn DataFile, change: impl FnOnce(&mut Superblock)) -> Result<Superblock, Failed> {
    let mut zone = vec![0; SUPERBLOCK_ZONE];
    file.read(0, &mut zone)?;
    let old = Superblock::open(&zone).map_err(Failed::Open)?;
    let first = old.weaker_pair(&zone);
    let (sequence, parent) = (old.sequence + 1, old.digest());
    // If the replica was killed, the newest pair may be only in the page cache. Without this flush,
    // the first write could overwrite the only durable pair.
    file.flush()?;
    let mut new = Superblock { sequence, parent, ..old };
    change(&mut new);
    let mut image = vec![0; Superblock::COPY];
    for pair in [first, 2 - first] {
        for copy in [pair, pair + 1] {
            new.write_copy(copy, &mut image);
            file.write(Superblock::copy_offset(copy), &image)?;
        }
        file.flush()?;
    }
    Ok(new)
}

/// Re-encrypts every sector that is under the old key, then drops that key from the superblock.
/// `sealing` must have both keys. `report` receives progress as (bytes scanned, total bytes).
pub fn finish(
    file: &mut dyn DataFile,
    sealing: &dyn Sealing,
    report: &mut dyn FnMut(u64, u64),
) -> Result<Counts, Failed> {
    let superblock = superblock(file)?;
    let wrong = |why| Failed::Open(OpenError::Key(why));
    sealing::must_fit(superblock.envelope.as_ref(), Some(sealing)).map_err(wrong)?;
    let envelope = superblock.envelope.ok_or_else(|| wrong(WrongKey::NotSealed))?;
    if sealing.before().is_none() {
        return Ok(Counts::default());
    }
    // An earlier attempt may have stopped between the two pairs of copies. Both must have the new
    // key before any sector depends on it.
    replace(file, envelope)?;
    let mut rewritten = 0;
    for _ in 0..SCANS_MAX {
        let mut scanner = Scanner {
            place: superblock.config.place(Zone::Wal).under(Some(sealing)),
            counts: Counts::default(),
            payload: Vec::new(),
        };
        scanner.all(file, &superblock, report)?;
        file.flush()?;
        rewritten += scanner.counts.rewritten;
        if scanner.counts.rewritten == 0 {
            replace(file, Envelope { before: None, ..envelope })?;
            return Ok(Counts { rewritten, ..scanner.counts });
        }
    }
    Err(Failed::NotKept)
}

/// One scan over all sectors.
struct Scanner<'a> {
    place: Place<'a>,
    counts: Counts,
    payload: Vec<u8>,
}

impl Scanner<'_> {
    fn all(
        &mut self,
        file: &mut dyn DataFile,
        superblock: &Superblock,
        report: &mut dyn FnMut(u64, u64),
    ) -> Result<(), Failed> {
        let (log, size) = (superblock.config.layout.hot_size(), file.size()?);
        let mut image = vec![0; CHUNK * SECTOR];
        let mut at = SUPERBLOCK_ZONE as u64;
        while at < size {
            report(at, size);
            let (zone, end) = if at < log { (Zone::Wal, log.min(size)) } else { (Zone::Grid, size) };
            let sectors = usize::try_from((end - at) / SECTOR as u64).unwrap_or(CHUNK).min(CHUNK);
            if sectors == 0 {
                // A truncated file ends inside a sector.
                self.counts.damaged += 1;
                break;
            }
            let image = &mut image[..sectors * SECTOR];
            self.place = Place { zone, ..self.place };
            self.chunk(file, at, image)?;
            at += image.len() as u64;
        }
        report(size, size);
        Ok(())
    }

    fn chunk(&mut self, file: &mut dyn DataFile, at: u64, image: &mut [u8]) -> Result<(), Failed> {
        let mut changed = [false; CHUNK];
        let intact = file.read(at, image).is_ok();
        for ((sector, offset), changed) in
            image.as_chunks_mut::<SECTOR>().0.iter_mut().zip((at..).step_by(SECTOR)).zip(&mut changed)
        {
            // After a failed read, retry sector by sector, so that only unreadable ones count as
            // damaged.
            if intact || file.read(offset, sector).is_ok() {
                *changed = self.sector(offset, sector);
            } else {
                self.counts.damaged += 1;
            }
        }
        let mut from = 0;
        while let Some(first) = changed[from..].iter().position(|changed| *changed).map(|first| from + first)
        {
            let count = changed[first..].iter().take_while(|changed| **changed).count();
            let (start, end) = (first * SECTOR, (first + count) * SECTOR);
            file.write(at + start as u64, &image[start..end])?;
            from = first + count;
        }
        Ok(())
    }

    /// Re-encrypts one sector if needed, and returns whether it changed.
    fn sector(&mut self, offset: u64, sector: &mut [u8]) -> bool {
        let resealed = sector::reseal(self.place, offset, sector, &mut self.payload);
        match resealed {
            Resealed::Blank => {}
            Resealed::Whole => self.counts.whole += 1,
            Resealed::Anew => self.counts.rewritten += 1,
            Resealed::Corrupt => self.counts.damaged += 1,
        }
        resealed == Resealed::Anew
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;
    use crate::shard::membership::Members;
    use crate::store::layout::PAYLOAD;
    use crate::store::sealing::fake::FakeCipher;
    use crate::store::sealing::{NodeKeyBefore, SALT, WRAPPED};
    use crate::store::sector::{Found, Stamp};
    use crate::store::testing::config;

    /// An in-memory file that can crash in the middle of a write and lose unflushed sectors.
    struct Memory {
        durable: Vec<u8>,
        cached: Vec<(usize, Vec<u8>)>,
        /// Sectors that can be written before the crash.
        left: usize,
        /// Every salt and index that was written outside the superblock.
        written: Vec<([u8; SALT], u32)>,
        unreadable: Option<usize>,
        forgets: bool,
    }

    impl Memory {
        fn new(durable: Vec<u8>) -> Self {
            let (cached, written) = (Vec::new(), Vec::new());
            Self { durable, cached, left: usize::MAX, written, unreadable: None, forgets: false }
        }

        fn now(&self) -> Vec<u8> {
            let mut bytes = self.durable.clone();
            for (at, sector) in &self.cached {
                bytes[*at..at + SECTOR].copy_from_slice(sector);
            }
            bytes
        }

        /// Simulates a power loss that keeps the unflushed sectors selected by `kept`.
        fn crash(&mut self, kept: impl Fn(usize) -> bool) {
            for (number, (at, sector)) in core::mem::take(&mut self.cached).into_iter().enumerate() {
                if kept(number) {
                    self.durable[at..at + SECTOR].copy_from_slice(&sector);
                }
            }
            self.left = usize::MAX;
        }
    }

    impl DataFile for Memory {
        fn size(&mut self) -> Result<u64, DiskError> {
            Ok(self.durable.len() as u64)
        }
        fn read(&mut self, offset: u64, into: &mut [u8]) -> Result<(), DiskError> {
            let at = usize::try_from(offset).unwrap();
            if self.unreadable.is_some_and(|bad| (at..at + into.len()).contains(&bad)) {
                return Err(DiskError::Read);
            }
            into.copy_from_slice(&self.now()[at..at + into.len()]);
            Ok(())
        }
        fn write(&mut self, offset: u64, sectors: &[u8]) -> Result<(), DiskError> {
            let at = usize::try_from(offset).unwrap();
            for (index, sector) in sectors.chunks(SECTOR).enumerate() {
                if self.left == 0 {
                    return Err(DiskError::Write);
                }
                self.left -= 1;
                if at >= SUPERBLOCK_ZONE {
                    let salt = *sector[PAYLOAD + 16..].first_chunk().unwrap();
                    let number = u32::from_le_bytes(*sector[PAYLOAD + 48..].first_chunk().unwrap());
                    self.written.push((salt, number));
                    if self.forgets {
                        continue;
                    }
                }
                self.cached.push((at + index * SECTOR, sector.to_vec()));
            }
            Ok(())
        }
        fn flush(&mut self) -> Result<(), DiskError> {
            // A flush can fail too, which adds a crash point between the last write and its flush.
            if self.left == 0 {
                return Err(DiskError::Fsync);
            }
            let left = self.left;
            self.crash(|_| true);
            self.left = left;
            Ok(())
        }
    }

    fn envelope(sealing: &FakeCipher) -> Envelope {
        let before = sealing.before().map(|old| NodeKeyBefore { check: old.check(), wrapped: [2; WRAPPED] });
        Envelope { master: [7; 8], check: sealing.check(), wrapped: [1; WRAPPED], before }
    }

    /// An encrypted file with some written sectors, two blank ones and a corrupt one.
    fn file(sealing: &FakeCipher) -> Vec<u8> {
        let config = config();
        let members = Members::first(3, 2).unwrap();
        let superblock =
            Superblock { envelope: Some(envelope(sealing)), ..Superblock::born(config.clone(), members) };
        let log = usize::try_from(config.layout.hot_size()).unwrap();
        let mut bytes = vec![0; log + 6 * SECTOR];
        bytes[..SUPERBLOCK_ZONE].copy_from_slice(&superblock.zone());
        for at in (SUPERBLOCK_ZONE..bytes.len()).step_by(2 * SECTOR).skip(1) {
            let zone = if at < log { Zone::Wal } else { Zone::Grid };
            let place = config.place(zone);
            let number = at as u64 / 100;
            let stamp = Stamp { op: number, view: number / 3, witness: number / 5, index: 0 };
            let body = [at.to_le_bytes(); 700].concat();
            sector::seal(
                place.under(Some(sealing)),
                at as u64,
                stamp,
                &body,
                &mut bytes[at..at + 2 * SECTOR],
            );
        }
        bytes[log + 17] ^= 1;
        bytes
    }

    /// The result of opening each sector with a key.
    fn seen(bytes: &[u8], sealing: &dyn Sealing) -> Vec<(Found, Vec<u8>)> {
        let config = config();
        let offsets = (SUPERBLOCK_ZONE..bytes.len()).step_by(SECTOR);
        let one = |at: usize| {
            let zone = if (at as u64) < config.layout.hot_size() { Zone::Wal } else { Zone::Grid };
            let (mut out, place) = (Vec::new(), config.place(zone));
            let found =
                sector::open(place.under(Some(sealing)), at as u64, &bytes[at..at + SECTOR], &mut out);
            (found, out)
        };
        offsets.map(one).collect()
    }

    /// The keys that the superblock lists, as the holder of the master key would unwrap them.
    fn listed_keys(bytes: &[u8]) -> FakeCipher {
        let envelope = Superblock::open(bytes).unwrap().envelope.unwrap();
        let newest = u64::from_le_bytes(envelope.check) ^ u64::MAX;
        match envelope.before {
            None => FakeCipher::new(newest),
            Some(_) => FakeCipher::after(FakeCipher::new(newest - 1)),
        }
    }

    fn all(file: &mut Memory) -> Result<Counts, Failed> {
        let both = FakeCipher::after(FakeCipher::new(1));
        let named = listed_keys(&file.durable);
        if named.check() == FakeCipher::new(1).check() {
            replace(file, envelope(&both))?;
        } else if named.before().is_none() {
            return Ok(Counts::default());
        }
        finish(file, &both, &mut |_, _| {})
    }

    #[test]
    fn h41_rotation_preserves_contents_and_retires_the_old_key() {
        let old = FakeCipher::new(1);
        let before = file(&old);
        let expected = seen(&before, &old);
        let written = expected.iter().filter(|(found, _)| matches!(found, Found::Valid(_))).count() as u64;
        let mut file = Memory::new(before.clone());
        let counts = all(&mut file).unwrap();
        assert_eq!(counts, Counts { rewritten: written, whole: written, damaged: 1 });
        assert!(file.cached.is_empty(), "all of it was flushed");
        let new = listed_keys(&file.durable);
        assert!(new.before().is_none() && new.check() != old.check());
        assert_eq!(seen(&file.durable, &new), expected);
        assert!(seen(&file.durable, &old).iter().all(|(found, _)| !matches!(found, Found::Valid(_))));
        let salts: BTreeSet<_> = file.written.iter().collect();
        assert_eq!(salts.len(), file.written.len(), "every write has its own salt");
        assert!(Superblock::read_copies(&file.durable).iter().all(|copy| {
            copy.as_ref().is_ok_and(|copy| copy.envelope.is_some_and(|envelope| envelope.before.is_none()))
        }));
    }

    /// Crashes after every sector write, before and after its flush, with several patterns of
    /// surviving sectors.
    #[test]
    fn h41_a_rotation_resumes_after_a_crash_at_any_point() {
        let old = FakeCipher::new(1);
        let before = file(&old);
        let expected = seen(&before, &old);
        let intact = {
            let mut file = Memory::new(before.clone());
            all(&mut file).unwrap();
            file.written.len() + 4 * 2 * 3
        };
        let kinds: [fn(usize) -> bool; 4] =
            [|_| false, |_| true, |number| number % 2 == 0, |number| number % 2 == 1];
        let mut phases = BTreeSet::new();
        for point in 0..=intact {
            for kept in kinds {
                let mut file = Memory::new(before.clone());
                file.left = point;
                let crashed = all(&mut file);
                assert!(crashed.is_err(), "point {point}");
                file.crash(kept);
                let named = listed_keys(&file.durable);
                phases.insert((named.check(), named.before().is_some()));
                assert_eq!(seen(&file.durable, &named), expected, "point {point}");
                // Resume, and crash a second time.
                file.left = 5;
                if all(&mut file).is_err() {
                    file.crash(kept);
                    assert_eq!(
                        seen(&file.durable, &listed_keys(&file.durable)),
                        expected,
                        "point {point}, again"
                    );
                }
                file.left = usize::MAX;
                all(&mut file).unwrap();
                let new = listed_keys(&file.durable);
                assert!(new.before().is_none() && new.check() != old.check());
                assert_eq!(seen(&file.durable, &new), expected, "point {point}, in the end");
            }
        }
        assert_eq!(phases.len(), 3, "crashes before, during and after the rotation");
    }

    /// The replica is killed before its superblock is flushed, and then power fails during the
    /// rotation.
    #[test]
    fn h41_a_killed_replicas_file_is_flushed_before_rotation_relies_on_it() {
        let old = FakeCipher::new(1);
        let mut file = Memory::new(file(&old));
        let durable = Superblock::open(&file.durable).unwrap();
        let newer = Superblock { sequence: durable.sequence + 1, ..durable }.zone();
        // An earlier update was torn: one pair is durable and the other is only in the cache.
        let pair = 2 * Superblock::COPY;
        file.durable[..pair].fill(7);
        file.write(0, &newer[..pair]).unwrap();
        file.left = 3;
        let both = FakeCipher::after(FakeCipher::new(1));
        assert!(replace(&mut file, envelope(&both)).is_err());
        let lost = file.cached.len().saturating_sub(3);
        // Keep the first sector of both copies being written, and nothing that was cached earlier.
        file.crash(|number| number >= lost && (number - lost).is_multiple_of(2));
        assert!(Superblock::open(&file.durable).is_ok(), "an intact superblock remains");
    }

    /// Only the first pair of copies has the new key. A resumed rotation must update the other pair
    /// first.
    #[test]
    fn h41_a_half_rotated_file_survives_the_loss_of_any_superblock_copy() {
        let old = FakeCipher::new(1);
        let before = file(&old);
        let expected = seen(&before, &old);
        let mut file = Memory::new(before);
        file.left = 2;
        assert!(all(&mut file).is_err());
        file.crash(|_| true);
        file.left = 12;
        assert!(all(&mut file).is_err());
        file.crash(|_| true);
        for copy in 0..4 {
            let mut corrupt = file.durable.clone();
            corrupt[copy * Superblock::COPY + 99] ^= 1;
            assert_eq!(seen(&corrupt, &listed_keys(&corrupt)), expected, "without copy {copy}");
        }
    }

    #[test]
    fn a_wrong_key_writes_nothing_and_lost_writes_keep_both_keys() {
        let both = FakeCipher::after(FakeCipher::new(1));
        let mut file = Memory::new(file(&FakeCipher::new(1)));
        let before = file.durable.clone();
        for wrong in [&both, &FakeCipher::new(2)] {
            let refused = finish(&mut file, wrong, &mut |_, _| {});
            assert!(
                matches!(refused, Err(Failed::Open(OpenError::Key(WrongKey::Another { .. })))),
                "{refused:?}"
            );
        }
        assert_eq!(file.now(), before);
        let bad = SUPERBLOCK_ZONE + 3 * SECTOR;
        (file.forgets, file.unreadable) = (true, Some(bad));
        assert_eq!(all(&mut file), Err(Failed::NotKept));
        assert!(listed_keys(&file.durable).before().is_some());
        file.forgets = false;
        assert_eq!(all(&mut file).unwrap().damaged, 2, "only the unreadable sector is added");
    }
}
