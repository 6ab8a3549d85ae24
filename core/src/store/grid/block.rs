//! Grid blocks. A block's payload is a header and a body, identified by a digest over both.
//!
//! Invariant: every byte used is covered by the digest in the block's reference. The digest is over
//! the plaintext payload, so replicas have equal blocks even though each encrypts with its own key
//! and salts.
//!
//! A block is always written in full, padded with zeros, so nothing of the previous block at that
//! address remains. Reads check only the sectors that the payload fills. The layout is in
//! `docs/reference/grid-format.md`.

use alloc::vec::Vec;

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::GridShape;
use crate::store::layout::SECTOR;
use crate::store::sector::{self, Found, Place, Stamp, sectors_for};
use crate::wire::codec::{Malformed, Reader};
use crate::wire::entry::Digest;

/// A reference to a block: its address and its digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlockRef {
    pub address: u64,
    /// SHA-256 of the payload.
    pub digest: Digest,
}

/// Bytes of an encoded [`BlockRef`].
pub const BLOCK_REF: usize = 40;

impl BlockRef {
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.address.to_le_bytes());
        out.extend_from_slice(&self.digest.0);
    }

    /// Decodes a reference. An address outside the grid is malformed.
    pub fn decode(reader: &mut Reader<'_>, shape: &GridShape) -> Result<Self, Malformed> {
        let reference = Self { address: reader.u64()?, digest: Digest(reader.array()?) };
        if shape.holds(reference.address) { Ok(reference) } else { Err(Malformed) }
    }
}

/// What a block holds. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Kind {
    /// The root of a checkpoint.
    Root = 1,
    /// A part of the manifest.
    Manifest = 2,
    /// A part of the free set.
    FreeSet = 3,
    /// Entries of a run's index.
    Index = 4,
    /// Message records.
    Records = 5,
    /// Table pages, or the rows of a run.
    Pages = 6,
    /// Zeros written over a free block that may have held erased content. Never referenced by a
    /// checkpoint.
    Wiped = 7,
}

impl Kind {
    fn from_code(code: u8) -> Option<Self> {
        let kinds =
            [Self::Root, Self::Manifest, Self::FreeSet, Self::Index, Self::Records, Self::Pages, Self::Wiped];
        kinds.into_iter().find(|kind| *kind as u8 == code)
    }
}

/// The beginning of every payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Header {
    /// Size of header and body, in bytes.
    size: U32,
    kind: u8,
    version: u8,
    reserved: U16,
    address: U64,
    /// Number of the checkpoint for which it was written.
    checkpoint: U64,
    reserved_too: U64,
}

/// Bytes of a block's header.
pub const BLOCK_HEADER: usize = 32;
const _: () = assert!(size_of::<Header>() == BLOCK_HEADER);

/// The format version of blocks.
const VERSION: u8 = 1;

/// Starts a payload in `out`. The caller appends the body and then calls [`finish`].
pub fn begin(kind: Kind, address: u64, checkpoint: u64, out: &mut Vec<u8>) {
    out.clear();
    out.resize(BLOCK_HEADER, 0);
    put_header(kind, address, checkpoint, out);
}

/// Writes the header into the space reserved at the start of `payload`.
pub(super) fn put_header(kind: Kind, address: u64, checkpoint: u64, payload: &mut [u8]) {
    let header = Header {
        size: 0.into(),
        kind: kind as u8,
        version: VERSION,
        reserved: 0.into(),
        address: address.into(),
        checkpoint: checkpoint.into(),
        reserved_too: 0.into(),
    };
    payload[..BLOCK_HEADER].copy_from_slice(header.as_bytes());
}

/// Fills in the payload's size and returns the block's reference.
///
/// # Panics
/// If the payload is shorter than a header or larger than a block.
pub fn finish(shape: &GridShape, payload: &mut [u8]) -> BlockRef {
    assert!((BLOCK_HEADER..=shape.payload_max()).contains(&payload.len()), "a payload fits its block");
    let size = u32::try_from(payload.len()).expect("blocks are below 4 GiB");
    payload[..4].copy_from_slice(&size.to_le_bytes());
    let (header, _) = Header::read_from_prefix(payload).expect("it begins with a header");
    BlockRef { address: header.address.get(), digest: Digest::of(payload) }
}

/// A verified payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block<'a> {
    pub kind: Kind,
    pub checkpoint: u64,
    pub body: &'a [u8],
}

/// Verifies that a payload from a disk, a peer or a cache is the block that `reference` identifies.
pub fn check<'a>(shape: &GridShape, reference: &BlockRef, payload: &'a [u8]) -> Result<Block<'a>, Malformed> {
    let block = parse_verified(shape, reference.address, payload)?;
    if Digest::of(payload) == reference.digest { Ok(block) } else { Err(Malformed) }
}

/// Parses a payload whose digest is already verified.
pub(crate) fn parse_verified<'a>(
    shape: &GridShape,
    address: u64,
    payload: &'a [u8],
) -> Result<Block<'a>, Malformed> {
    let (header, body) = Header::read_from_prefix(payload).map_err(|_| Malformed)?;
    let kind = Kind::from_code(header.kind).ok_or(Malformed)?;
    let intact = header.size.get() as usize == payload.len()
        && payload.len() <= shape.payload_max()
        && header.version == VERSION
        && header.reserved.get() == 0
        && header.reserved_too.get() == 0
        && header.address.get() == address;
    if intact { Ok(Block { kind, checkpoint: header.checkpoint.get(), body }) } else { Err(Malformed) }
}

/// Whether a finished payload is a [`Kind::Wiped`] block.
pub(crate) fn is_wiped(payload: &[u8]) -> bool {
    Header::read_from_prefix(payload).is_ok_and(|(header, _)| header.kind == Kind::Wiped as u8)
}

/// Whether a payload that a reader has fetched has rows. Pages share their kind, but are read only with a whole checkpoint.
pub(crate) fn has_rows(payload: &[u8]) -> bool {
    Header::read_from_prefix(payload).is_ok_and(|(header, _)| header.kind == Kind::Pages as u8)
}

/// Encodes a finished payload as sectors into `image`, a full block to be written at
/// [`GridShape::offset_of`] its address.
///
/// The caller must have verified that `reference` matches the payload: each sector is stamped with
/// a prefix of the digest, and [`open`] trusts it.
pub fn seal(place: Place<'_>, shape: &GridShape, reference: &BlockRef, payload: &[u8], image: &mut [u8]) {
    let (header, _) = Header::read_from_prefix(payload).expect("a payload begins with a header");
    debug_assert_eq!(header.size.get() as usize, payload.len(), "the payload is finished");
    debug_assert_eq!(header.address.get(), reference.address, "the reference matches the payload");
    let stamp = Stamp {
        op: header.checkpoint.get(),
        view: reference.address,
        witness: digest_prefix(reference),
        index: 0,
    };
    sector::seal(place, shape.offset_of(reference.address), stamp, payload, image);
}

/// The digest prefix in a block's sector stamps. It distinguishes the blocks ever stored at one
/// address.
fn digest_prefix(reference: &BlockRef) -> u64 {
    u64::from_le_bytes(*reference.digest.0.first_chunk().expect("32 bytes hold 8"))
}

/// Why a read did not yield the requested block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A sector is corrupt or was never written.
    Damaged,
    /// The sectors are intact but hold something else: an older or newer block at this address, or
    /// no valid block.
    Another,
}

/// Verifies the sectors read from a block's offset and puts the payload into `out`. `image` must
/// cover at least the payload's sectors. On a fault, `out` is empty.
///
/// Each sector's tag covers its data and the digest prefix in its stamp. If the prefix matches
/// `reference`, the payload is not hashed again. Older files have no prefix, so their blocks are
/// hashed.
pub fn open(
    place: Place<'_>,
    shape: &GridShape,
    reference: &BlockRef,
    image: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Fault> {
    out.clear();
    // Allocate once, not per sector.
    out.reserve(image.len());
    let opened = gather(place, shape, reference.address, image, out).and_then(|stamp| {
        let matches = parse_verified(shape, reference.address, out).is_ok()
            && (stamp.witness == digest_prefix(reference) || Digest::of(out) == reference.digest);
        if matches { Ok(()) } else { Err(Fault::Another) }
    });
    if opened.is_err() {
        out.clear();
    }
    opened
}

/// The payload of one sector of a block, if the sector is intact and has the digest prefix of `reference`.
pub(crate) fn open_sector(
    place: Place<'_>,
    shape: &GridShape,
    reference: &BlockRef,
    index: usize,
    image: &[u8],
) -> Option<Vec<u8>> {
    let offset = shape.offset_of(reference.address) + (index * SECTOR) as u64;
    let mut payload = Vec::new();
    let Found::Valid(stamp) = sector::open(place, offset, image, &mut payload) else { return None };

    let is_in_place = stamp.view == reference.address && stamp.index as usize == index;
    (is_in_place && stamp.witness == digest_prefix(reference)).then_some(payload)
}

/// Assembles the payload from the sectors of one write. Returns the first sector's stamp.
fn gather(
    place: Place<'_>,
    shape: &GridShape,
    address: u64,
    image: &[u8],
    out: &mut Vec<u8>,
) -> Result<Stamp, Fault> {
    let offset = shape.offset_of(address);
    let found = |index: usize, out: &mut Vec<u8>| {
        let at = index * SECTOR;
        let bytes = image.get(at..at + SECTOR).unwrap_or(&[]);
        match sector::open(place, offset + at as u64, bytes, out) {
            Found::Valid(stamp) if stamp.index as usize == index => Ok(stamp),
            _ => Err(Fault::Damaged),
        }
    };
    let first = found(0, out)?;
    let (header, _) = Header::read_from_prefix(out).map_err(|_| Fault::Damaged)?;
    let size = header.size.get() as usize;
    let of_header = (header.checkpoint.get(), header.address.get());
    if (first.op, first.view) != of_header || !(BLOCK_HEADER..=shape.payload_max()).contains(&size) {
        return Err(Fault::Another);
    }
    for index in 1..sectors_for(size) {
        let found = found(index, out)?;
        if (Stamp { index: 0, ..found }) != first {
            // Sectors of two different writes: a torn block, which no checkpoint can reference.
            return Err(Fault::Damaged);
        }
    }
    if !sector::is_zero(&out[size..]) {
        return Err(Fault::Another);
    }
    out.truncate(size);
    Ok(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::sealing::fake::FakeCipher;
    use crate::store::sector::Zone;
    use crate::types::{ClusterId, ShardId};
    use alloc::vec;
    use proptest::prelude::*;

    const SHAPE: GridShape = GridShape { offset: 1 << 20, block_sectors: 3, blocks_max: 100, step: 10 };
    const PLACE: Place<'_> =
        Place { cluster: ClusterId(7), shard: ShardId(1), zone: Zone::Grid, sealing: None };

    fn made(address: u64, body: &[u8]) -> (BlockRef, Vec<u8>) {
        let mut payload = Vec::new();
        begin(Kind::Records, address, 9, &mut payload);
        payload.extend_from_slice(body);
        let reference = finish(&SHAPE, &mut payload);
        (reference, payload)
    }

    fn sealed((reference, payload): &(BlockRef, Vec<u8>)) -> Vec<u8> {
        let mut image = vec![0; SHAPE.block_bytes()];
        seal(PLACE, &SHAPE, reference, payload, &mut image);
        image
    }

    #[test]
    fn a_block_opens_regardless_of_its_trailing_zeros() {
        let (reference, payload) = made(5, &[3; 5000]);
        let mut image = sealed(&(reference, payload.clone()));
        image[2 * SECTOR..].fill(0xAA);
        let mut out = Vec::new();
        assert_eq!(open(PLACE, &SHAPE, &reference, &image, &mut out), Ok(()));
        assert_eq!(out, payload);
        let block = check(&SHAPE, &reference, &out).unwrap();
        assert_eq!((block.kind, block.checkpoint, block.body), (Kind::Records, 9, &[3; 5000][..]));
    }

    #[test]
    fn h28_every_flipped_bit_of_a_block_is_found() {
        let (reference, payload) = made(5, &[3; 4100]);
        let mut image = sealed(&(reference, payload.clone()));
        let mut out = Vec::new();
        // Two of its three sectors are filled.
        for bit in 0..2 * SECTOR * 8 {
            image[bit / 8] ^= 1 << (bit % 8);
            assert!(open(PLACE, &SHAPE, &reference, &image, &mut out).is_err(), "bit {bit}");
            assert!(out.is_empty());
            image[bit / 8] ^= 1 << (bit % 8);
        }
        // The same for a payload from a peer or a cache, which has no sector tags.
        let mut payload = payload;
        for bit in 0..payload.len() * 8 {
            payload[bit / 8] ^= 1 << (bit % 8);
            assert!(check(&SHAPE, &reference, &payload).is_err(), "bit {bit}");
            payload[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn h29_a_misplaced_block_is_rejected() {
        let (five, payload) = made(5, b"five");
        let image = sealed(&(five, payload.clone()));
        let mut out = Vec::new();
        let six = BlockRef { address: 6, ..five };
        assert_eq!(open(PLACE, &SHAPE, &six, &image, &mut out), Err(Fault::Damaged), "a misdirected write");
        assert_eq!(check(&SHAPE, &six, &payload), Err(Malformed), "even where its digest is known");
        let (newer, _) = made(5, b"newer");
        assert_eq!(open(PLACE, &SHAPE, &newer, &image, &mut out), Err(Fault::Another), "a lost write");
        let wal = Place { zone: Zone::Wal, ..PLACE };
        assert_eq!(open(wal, &SHAPE, &five, &image, &mut out), Err(Fault::Damaged));
        assert_eq!(open(PLACE, &SHAPE, &five, &[], &mut out), Err(Fault::Damaged));
        assert_eq!(open(PLACE, &SHAPE, &five, &[0; SECTOR], &mut out), Err(Fault::Damaged), "blank");
    }

    #[test]
    fn h29_a_single_sector_opens_only_as_its_own_part_of_its_own_block() {
        let block = made(5, &[3; 9000]);
        let image = sealed(&block);
        let open =
            |reference, index| open_sector(PLACE, &SHAPE, &reference, index, &image[SECTOR..2 * SECTOR]);
        assert_eq!(open(block.0, 1), Some(vec![3; crate::store::layout::PAYLOAD]));
        assert_eq!(open(block.0, 2), None, "a misdirected read");
        assert_eq!(open(made(5, &[4; 9000]).0, 1), None, "a lost write");
    }

    #[test]
    fn a_torn_block_is_rejected() {
        let one = made(5, &[3; 8000]);
        let (_, mut other) = made(5, &[4; 8000]);
        // A second write for the same checkpoint (work redone after a crash), then for a different
        // one.
        for checkpoint in [9, 8] {
            other[16] = checkpoint;
            let newer = sealed(&(finish(&SHAPE, &mut other), other.clone()));
            let mut image = sealed(&one);
            image[SECTOR..2 * SECTOR].copy_from_slice(&newer[SECTOR..2 * SECTOR]);
            assert_eq!(open(PLACE, &SHAPE, &one.0, &image, &mut Vec::new()), Err(Fault::Damaged));
        }
    }

    /// Replicas with different file keys hold the same block, so either can repair the other (H42).
    #[test]
    fn h42_a_block_is_the_same_under_any_key_and_a_stale_one_is_rejected() {
        let (mine, yours) = (FakeCipher::new(1), FakeCipher::new(2));
        let (reference, payload) = made(5, &[3; 8000]);
        let mut images = [vec![0; SHAPE.block_bytes()], vec![0; SHAPE.block_bytes()]];
        let mut out = Vec::new();
        for (key, image) in [&mine, &yours].into_iter().zip(&mut images) {
            let place = PLACE.under(Some(key));
            seal(place, &SHAPE, &reference, &payload, image);
            assert_eq!(open(place, &SHAPE, &reference, image, &mut out), Ok(()));
            assert_eq!(out, payload);
        }
        let [one, other] = images;
        assert!(one[..SECTOR] != other[..SECTOR] && one[..SECTOR] != sealed(&(reference, payload))[..SECTOR]);
        let place = PLACE.under(Some(&mine));
        assert_eq!(
            open(place, &SHAPE, &reference, &other, &mut out),
            Err(Fault::Damaged),
            "another replica's disk"
        );
        let (newer, mut payload) = made(5, &[4; 8000]);
        assert_eq!(open(place, &SHAPE, &newer, &one, &mut out), Err(Fault::Another), "rolled back");
        // Repair the block from a peer's payload.
        let mut image = one;
        seal(place, &SHAPE, &newer, &payload, &mut image);
        assert_eq!(open(place, &SHAPE, &newer, &image, &mut out), Ok(()));
        payload[40] ^= 1;
        assert_eq!(check(&SHAPE, &newer, &payload), Err(Malformed));
    }

    /// Older files have no digest prefix in their stamps, so their blocks are verified by hashing.
    #[test]
    fn a_block_without_a_digest_prefix_is_hashed() {
        let (reference, payload) = made(5, &[3; 8000]);
        let (other, _) = made(5, &[4; 8000]);
        let mut image = vec![0; SHAPE.block_bytes()];
        let stamp = Stamp { op: 9, view: 5, witness: 0, index: 0 };
        sector::seal(PLACE, SHAPE.offset_of(5), stamp, &payload, &mut image);
        let mut out = Vec::new();
        assert_eq!(open(PLACE, &SHAPE, &reference, &image, &mut out), Ok(()));
        assert_eq!(out, payload);
        assert_eq!(open(PLACE, &SHAPE, &other, &image, &mut out), Err(Fault::Another));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_match_another_digest(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let (reference, payload) = made(5, b"body");
            if bytes != payload {
                prop_assert!(check(&SHAPE, &reference, &bytes).is_err());
            }
            let _ = parse_verified(&SHAPE, 5, &bytes);
            let intact = sealed(&(reference, payload));
            let mut image = intact.clone();
            let len = bytes.len();
            image[..len].copy_from_slice(&bytes);
            prop_assert!(len == 0 || open(PLACE, &SHAPE, &reference, &image, &mut Vec::new()).is_err()
                || image == intact);
        }
    }
}
