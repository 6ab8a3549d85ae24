//! Sectors, the unit of disk IO: 4,032 bytes of payload and a 64-byte trailer with tag, salt and
//! stamp.
//!
//! Invariant: the tag covers payload, salt, stamp, cluster, shard, zone and offset, so a
//! misdirected or transplanted sector is detected (H29, H42).
//!
//! In an unencrypted file the tag is a checksum. In an encrypted file it is an authentication tag
//! under the file key. The layout is the same, and "to seal" a sector means to apply whichever the
//! file uses.

use alloc::vec::Vec;

use crate::checksum;

use super::layout::{PAYLOAD, SECTOR};
use super::sealing::{BOUND, Sealing};
use crate::types::{ClusterId, ShardId};

/// A region of the data file. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Zone {
    Superblock = 1,
    Wal = 2,
    Checkpoint = 3,
    Grid = 4,
}

/// Identifies the write that a sector belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// The meaning of `op` and `view` depends on the zone. Log: the entry's op and view.
    /// Superblock: its sequence and copy. Checkpoint: its op and zero. Grid: the block's checkpoint
    /// number and address.
    pub op: u64,
    pub view: u64,
    /// Log: the op up to which the log was durable when this entry was written. An entry up to
    /// there that is later missing was lost by the disk. Grid: the first 8 bytes of the block's
    /// digest. Zero in other zones.
    pub witness: u64,
    /// Index of the sector in its write.
    pub index: u32,
}

/// The context that a sector's tag binds it to, and the key to use.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    pub cluster: ClusterId,
    pub shard: ShardId,
    pub zone: Zone,
    /// `None` for checksums without encryption. Always `None` for the superblock, which must be
    /// readable without a key.
    pub sealing: Option<&'a dyn Sealing>,
}

impl Place<'_> {
    /// The same place with the given encryption, which is ignored for the superblock.
    #[must_use]
    pub fn under(self, sealing: Option<&dyn Sealing>) -> Place<'_> {
        let Self { cluster, shard, zone, .. } = self;
        Place { cluster, shard, zone, sealing: sealing.filter(|_| zone != Zone::Superblock) }
    }
}

/// The result of verifying a sector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// All zeros: never written since `format`.
    Blank,
    Valid(Stamp),
    Corrupt,
}

/// The checksummed part of a payload is a multiple of this many bytes.
const STEP: usize = 64;
/// Long padding is skipped in strides of this many bytes.
const STRIDE: usize = 8 * STEP;

const TAG: usize = PAYLOAD;
const SALT: usize = TAG + 16;
const OP: usize = SALT + 16;
const VIEW: usize = OP + 8;
const INDEX: usize = VIEW + 8;
const ZONE: usize = INDEX + 4;
const WITNESS: usize = SECTOR - 8;
const SALT_LEN: usize = OP - SALT;
const _: () = assert!(BOUND == 28 + SECTOR - OP);

/// Sectors that hold `len` bytes of payload.
#[must_use]
pub fn sectors_for(len: usize) -> usize {
    len.div_ceil(PAYLOAD)
}

/// Encodes one write: fills `image`, a whole number of sectors, with the zero-padded `payload`,
/// then checksums or encrypts each sector. All share one salt. `offset` is the image's offset in
/// the file, and `stamp.index` is the index of its first sector.
///
/// # Panics
/// If `image` is not a whole number of sectors or the payload does not fit.
pub fn seal(place: Place<'_>, offset: u64, stamp: Stamp, payload: &[u8], image: &mut [u8]) {
    assert!(image.len().is_multiple_of(SECTOR) && sectors_for(payload.len()) * SECTOR <= image.len());
    let salt = place.sealing.map_or([0; SALT_LEN], Sealing::draw_salt);
    let mut parts = payload.chunks(PAYLOAD);
    for (index, sector) in image.as_chunks_mut::<SECTOR>().0.iter_mut().enumerate() {
        let part = parts.next().unwrap_or(&[]);
        sector[..part.len()].copy_from_slice(part);
        sector[part.len()..].fill(0);
        let index = u32::try_from(index).expect("an image has less than 2^32 sectors");
        sector[SALT..OP].copy_from_slice(&salt);
        sector[OP..VIEW].copy_from_slice(&stamp.op.to_le_bytes());
        sector[VIEW..INDEX].copy_from_slice(&stamp.view.to_le_bytes());
        sector[INDEX..ZONE].copy_from_slice(&(stamp.index + index).to_le_bytes());
        sector[ZONE..WITNESS].fill(0);
        sector[WITNESS..].copy_from_slice(&stamp.witness.to_le_bytes());
        sector[ZONE] = place.zone as u8;
    }
    let sectors = || (offset..).step_by(SECTOR);
    let Some(sealing) = place.sealing else {
        for (sector, offset) in image.as_chunks_mut::<SECTOR>().0.iter_mut().zip(sectors()) {
            let tag = tag(place, offset, sector);
            sector[TAG..SALT].copy_from_slice(&tag);
        }
        return;
    };
    sealing.with_key(&salt, &mut |key| {
        for (sector, offset) in image.as_chunks_mut::<SECTOR>().0.iter_mut().zip(sectors()) {
            let (bound, nonce) = (bound(place, offset, sector), self::stamp(sector).index);
            let tag = key.seal(nonce, &bound, sector.first_chunk_mut().expect("a payload"));
            sector[TAG..SALT].copy_from_slice(&tag);
        }
    });
}

/// Verifies a sector that was read from `offset`. If it is valid, appends its plaintext payload to
/// `out`.
#[must_use]
pub fn open(place: Place<'_>, offset: u64, sector: &[u8], out: &mut Vec<u8>) -> Found {
    if sector.len() != SECTOR {
        return Found::Corrupt;
    }
    if sector[ZONE] == 0 && is_zero(sector) {
        return Found::Blank;
    }
    let intact = sector[ZONE] == place.zone as u8
        && match place.sealing {
            None => {
                let intact = sector[TAG..SALT] == tag(place, offset, sector);
                if intact {
                    out.extend_from_slice(&sector[..PAYLOAD]);
                }
                intact
            }
            Some(sealing) => {
                unseal(sealing, place, offset, sector, out)
                    || match sealing.before() {
                        // During a rotation, the sector may still be under the previous key.
                        Some(older) => unseal(older, place, offset, sector, out),
                        None => false,
                    }
            }
        };
    if intact { Found::Valid(stamp(sector)) } else { Found::Corrupt }
}

/// The result of [`reseal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resealed {
    Blank,
    /// The sector was already under the new key.
    Whole,
    /// The sector was re-encrypted from the previous key to the new one.
    Anew,
    /// Neither key opens the sector. It is left unchanged, because a blank sector would mean never
    /// written (H24).
    Corrupt,
}

/// Re-encrypts a sector read from `offset` in place, with the same stamp, if only the previous key
/// opens it. `scratch` is a buffer for the plaintext.
pub fn reseal(place: Place<'_>, offset: u64, sector: &mut [u8], scratch: &mut Vec<u8>) -> Resealed {
    scratch.clear();
    let Some((newest, before)) = place.sealing.and_then(|newest| Some((newest, newest.before()?))) else {
        return Resealed::Whole;
    };
    if is_zero(sector) {
        return Resealed::Blank;
    }
    if sector.len() != SECTOR || sector[ZONE] != place.zone as u8 {
        return Resealed::Corrupt;
    }
    if unseal(newest, place, offset, sector, scratch) {
        return Resealed::Whole;
    }
    if !unseal(before, place, offset, sector, scratch) {
        return Resealed::Corrupt;
    }
    seal(place, offset, stamp(sector), scratch, sector);
    Resealed::Anew
}

/// Appends the decrypted payload to `out`. If authentication fails, returns false and leaves `out`
/// unchanged.
fn unseal(sealing: &dyn Sealing, place: Place<'_>, offset: u64, sector: &[u8], out: &mut Vec<u8>) -> bool {
    let before = out.len();
    out.extend_from_slice(&sector[..PAYLOAD]);
    let (bound, nonce) = (bound(place, offset, sector), stamp(sector).index);
    let salt = salt(sector);
    let tag = sector[TAG..SALT].first_chunk().expect("16 bytes");
    let payload = out[before..].first_chunk_mut().expect("just appended");
    let mut intact = false;
    sealing.with_key(salt, &mut |key| intact = key.open(nonce, &bound, tag, payload));
    if !intact {
        out.truncate(before);
    }
    intact
}

/// The salt of the write that a sector belongs to.
fn salt(sector: &[u8]) -> &[u8; SALT_LEN] {
    sector[SALT..OP].first_chunk().expect("16 bytes")
}

/// The associated data of an encrypted sector: cluster, shard, offset and stamp. The salt is bound
/// through the key.
fn bound(place: Place<'_>, offset: u64, sector: &[u8]) -> [u8; BOUND] {
    let mut bound = [0; BOUND];
    bound[..16].copy_from_slice(&place.cluster.0.to_le_bytes());
    bound[16..20].copy_from_slice(&place.shard.0.to_le_bytes());
    bound[20..28].copy_from_slice(&offset.to_le_bytes());
    bound[28..].copy_from_slice(&sector[OP..]);
    bound
}

/// The stamp in a sector's trailer, unverified.
pub(super) fn claim(sector: &[u8]) -> Option<Stamp> {
    (sector.len() == SECTOR).then(|| stamp(sector))
}

fn stamp(sector: &[u8]) -> Stamp {
    let number = |at: usize| u64::from_le_bytes(sector[at..at + 8].try_into().expect("8 bytes"));
    let index = u32::from_le_bytes(sector[INDEX..ZONE].try_into().expect("4 bytes"));
    Stamp { op: number(OP), view: number(VIEW), witness: number(WITNESS), index }
}

/// The payloads of consecutive unencrypted sectors, in order and unverified.
pub fn payloads(image: &[u8]) -> impl Iterator<Item = &[u8]> {
    image.as_chunks::<SECTOR>().0.iter().map(|sector| &sector[..PAYLOAD])
}

/// The length of a payload without its trailing zeros, which are removed in steps of 64 bytes. Most
/// log sectors are mostly padding, and scanning for zeros costs a tenth of hashing them.
#[must_use]
pub fn filled(payload: &[u8]) -> usize {
    without_zeros::<STEP>(without_zeros::<STRIDE>(payload)).len()
}

fn without_zeros<const BY: usize>(mut bytes: &[u8]) -> &[u8] {
    while let Some((before, last)) = bytes.split_last_chunk::<BY>()
        // With no early exit, the compiler can vectorize this.
        && last.as_chunks().0.iter().fold(0, |seen, word| seen | u64::from_ne_bytes(*word)) == 0
    {
        bytes = before;
    }
    bytes
}

/// Whether all bytes are zero. Checking in steps is several times faster than byte by byte, and
/// most of a new log is zero.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes[..filled(bytes)].iter().rev().all(|byte| *byte == 0)
}

fn tag(place: Place<'_>, offset: u64, sector: &[u8]) -> [u8; 16] {
    let filled = u32::try_from(filled(&sector[..PAYLOAD])).expect("a payload is small");
    let mut head = [0; 32 + SECTOR - SALT];
    head[..16].copy_from_slice(&place.cluster.0.to_le_bytes());
    head[16..20].copy_from_slice(&place.shard.0.to_le_bytes());
    head[20..28].copy_from_slice(&offset.to_le_bytes());
    head[28..28 + SECTOR - SALT].copy_from_slice(&sector[SALT..]);
    head[28 + SECTOR - SALT..].copy_from_slice(&filled.to_le_bytes());
    let digest = checksum::of([&head, &sector[..filled as usize]]);
    let (tag, _) = digest.split_first_chunk::<16>().expect("32 bytes hold 16");
    *tag
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::sealing::fake::FakeCipher;
    use alloc::vec;

    const PLACE: Place<'_> =
        Place { cluster: ClusterId(7), shard: ShardId(1), zone: Zone::Wal, sealing: None };
    const STAMP: Stamp = Stamp { op: 5, view: 3, witness: 4, index: 0 };

    fn open(place: Place<'_>, offset: u64, sector: &[u8]) -> Found {
        super::open(place, offset, sector, &mut Vec::new())
    }

    fn sealed() -> Vec<u8> {
        let mut image = vec![0; 2 * SECTOR];
        seal(PLACE, 8192, STAMP, &[9; PAYLOAD + 10], &mut image);
        image
    }

    #[test]
    fn a_sector_round_trips() {
        let image = sealed();
        assert_eq!(open(PLACE, 8192, &image[..SECTOR]), Found::Valid(STAMP));
        assert_eq!(open(PLACE, 8192 + 4096, &image[SECTOR..]), Found::Valid(Stamp { index: 1, ..STAMP }));
        assert_eq!(open(PLACE, 0, &[0; SECTOR]), Found::Blank);
    }

    #[test]
    fn h28_every_flipped_bit_of_a_sector_is_found() {
        let mut image = sealed();
        for bit in 0..SECTOR * 8 {
            image[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(open(PLACE, 8192, &image[..SECTOR]), Found::Corrupt, "bit {bit}");
            image[bit / 8] ^= 1 << (bit % 8);
        }
    }

    /// Padding is not hashed, but a set bit in it changes the hashed length.
    #[test]
    fn h28_every_flipped_bit_of_the_padding_is_found() {
        let mut image = vec![0; SECTOR];
        for len in [0, 1, STEP - 1, STEP, STEP + 1, PAYLOAD - STEP, PAYLOAD] {
            seal(PLACE, 8192, STAMP, &vec![9; len], &mut image);
            assert_eq!(open(PLACE, 8192, &image), Found::Valid(STAMP));
            for bit in 0..SECTOR * 8 {
                image[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(open(PLACE, 8192, &image), Found::Corrupt, "{len} bytes, bit {bit}");
                image[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }

    /// An encrypted write of two sectors.
    fn under_key(sealing: &FakeCipher, payload: &[u8]) -> Vec<u8> {
        let mut image = vec![0; 2 * SECTOR];
        seal(PLACE.under(Some(sealing)), 8192, STAMP, payload, &mut image);
        image
    }

    #[test]
    fn an_encrypted_sector_opens_only_with_its_key() {
        let (key, other) = (FakeCipher::new(1), FakeCipher::new(2));
        let payload = [9; PAYLOAD + 10];
        let image = under_key(&key, &payload);
        assert!(!image.windows(8).any(|bytes| bytes == [9; 8]), "no plaintext is visible");
        let mut out = vec![7];
        let place = PLACE.under(Some(&key));
        assert_eq!(super::open(place, 8192, &image[..SECTOR], &mut out), Found::Valid(STAMP));
        let second = Stamp { index: 1, ..STAMP };
        assert_eq!(super::open(place, 8192 + 4096, &image[SECTOR..], &mut out), Found::Valid(second));
        assert_eq!(out[1..=payload.len()], payload);
        assert!(out[0] == 7 && out[payload.len() + 1..].iter().all(|byte| *byte == 0));
        for place in [PLACE, PLACE.under(Some(&other))] {
            assert_eq!(super::open(place, 8192, &image[..SECTOR], &mut out), Found::Corrupt);
            assert_eq!(out.len(), 1 + 2 * PAYLOAD, "a corrupt sector appends nothing");
        }
        assert_eq!(
            open(place, 8192, &sealed()[..SECTOR]),
            Found::Corrupt,
            "a plain sector in an encrypted file"
        );
        assert_eq!(open(place, 8192, &[0; SECTOR]), Found::Blank);
    }

    #[test]
    fn h41_each_write_has_its_own_salt_and_each_sector_its_own_nonce() {
        let key = FakeCipher::new(1);
        let (one, again) = (under_key(&key, &[9; 2 * PAYLOAD]), under_key(&key, &[9; 2 * PAYLOAD]));
        let salt = |sector: &[u8]| sector[SALT..OP].to_vec();
        let [a, b] = [&one[..SECTOR], &one[SECTOR..]];
        assert_eq!(salt(a), salt(b), "one write");
        assert_ne!(salt(a), salt(&again), "two writes");
        assert_ne!(a[..PAYLOAD], b[..PAYLOAD], "equal payloads in one write");
        assert_ne!(a[..PAYLOAD], again[..PAYLOAD], "equal payloads in two");
        assert_eq!(stamp(a).index + 1, stamp(b).index, "the nonce");
    }

    #[test]
    fn h42_a_moved_or_restamped_encrypted_sector_is_corrupt() {
        let key = FakeCipher::new(1);
        let image = under_key(&key, &[9; PAYLOAD + 10]);
        let (place, sector) = (PLACE.under(Some(&key)), &image[..SECTOR]);
        assert_eq!(open(place, 8192, sector), Found::Valid(STAMP));
        assert_eq!(open(place, 4096, sector), Found::Corrupt, "another address");
        let others = [
            Place { zone: Zone::Grid, ..place },
            Place { shard: ShardId(2), ..place },
            Place { cluster: ClusterId(8), ..place },
        ];
        for other in others {
            assert_eq!(open(other, 8192, sector), Found::Corrupt, "{other:?}");
        }
        // An old sector at this offset opens only with its original stamp.
        for at in [OP, VIEW, INDEX, WITNESS] {
            let mut newer = sector.to_vec();
            newer[at] ^= 1;
            assert_eq!(open(place, 8192, &newer), Found::Corrupt, "its byte {at}");
        }
    }

    #[test]
    fn h28_every_flipped_bit_of_an_encrypted_sector_is_found() {
        let key = FakeCipher::new(1);
        let mut image = under_key(&key, &[9; 100]);
        // Flip every bit of the trailer, the data and some of the padding.
        for bit in (0..8 * 128).chain(8 * PAYLOAD..8 * SECTOR) {
            image[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(open(PLACE.under(Some(&key)), 8192, &image[..SECTOR]), Found::Corrupt, "bit {bit}");
            image[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn the_superblock_is_never_encrypted() {
        let key = FakeCipher::new(1);
        let place = Place { zone: Zone::Superblock, ..PLACE }.under(Some(&key));
        let mut image = vec![0; SECTOR];
        seal(place, 0, STAMP, b"who I am", &mut image);
        assert!(image.starts_with(b"who I am"));
    }

    #[test]
    fn h29_a_sector_in_another_place_is_corrupt() {
        let image = sealed();
        let sector = &image[..SECTOR];
        assert_eq!(open(PLACE, 4096, sector), Found::Corrupt, "another address");
        assert_eq!(
            open(Place { zone: Zone::Checkpoint, ..PLACE }, 8192, sector),
            Found::Corrupt,
            "another zone"
        );
        assert_eq!(open(Place { shard: ShardId(2), ..PLACE }, 8192, sector), Found::Corrupt, "another shard");
        assert_eq!(
            open(Place { cluster: ClusterId(8), ..PLACE }, 8192, sector),
            Found::Corrupt,
            "another cluster"
        );
    }
}
