//! Tests of blocks, the free set, the block writer and the cache.

use tigerchat_core::store::grid::block::{self, BlockRef, Fault, Kind};
use tigerchat_core::store::grid::cache::Cache;
use tigerchat_core::store::grid::free_set::FreeSet;
use tigerchat_core::store::grid::writer::Writer;
use tigerchat_core::store::grid::{GridFull, GridShape};
use tigerchat_core::store::layout::{Layout, PAYLOAD, SECTOR};
use tigerchat_core::store::misplaced::home;
use tigerchat_core::store::sector::{self, Place, Stamp, Zone};
use tigerchat_core::types::{ClusterId, ShardId};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::Digest;

const SHAPE: GridShape = GridShape { offset: 1 << 20, block_sectors: 2, blocks_max: 10, step: 4 };
const PLACE: Place<'_> = Place { cluster: ClusterId(7), shard: ShardId(1), zone: Zone::Grid, sealing: None };

/// A payload with this header: size, kind, version, reserved, address, checkpoint, reserved.
fn payload(size: u32, kind: u8, version: u8, reserved: u16, address: u64, rest: u64, body: &[u8]) -> Vec<u8> {
    let mut payload = size.to_le_bytes().to_vec();
    payload.extend([kind, version]);
    payload.extend(reserved.to_le_bytes());
    [address, 9, rest].iter().for_each(|number| payload.extend(number.to_le_bytes()));
    payload.extend(body);
    payload
}

fn open(payload: &[u8], stamp: Stamp) -> Result<(), Fault> {
    let mut image = vec![0; SHAPE.block_bytes()];
    sector::seal(PLACE, SHAPE.offset_of(5), stamp, payload, &mut image);
    let reference = BlockRef { address: 5, digest: Digest::of(payload) };
    let mut out = vec![7; 9];
    let opened = block::open(PLACE, &SHAPE, &reference, &image, &mut out);
    assert_eq!(out, if opened.is_ok() { payload } else { &[] });
    opened
}

/// The digest matches and every sector is intact, but the block header is invalid.
#[test]
fn h28_a_block_with_a_wrong_header_is_rejected_despite_a_valid_digest() {
    let stamp = Stamp { op: 9, view: 5, witness: 0, index: 0 };
    let body = [3; 100];
    for (kind, of) in (1..).zip([
        Kind::Root,
        Kind::Manifest,
        Kind::FreeSet,
        Kind::Index,
        Kind::Records,
        Kind::Pages,
        Kind::Wiped,
    ]) {
        let intact = payload(132, kind, 1, 0, 5, 0, &body);
        assert_eq!(open(&intact, stamp), Ok(()));
        let reference = BlockRef { address: 5, digest: Digest::of(&intact) };
        let block = block::check(&SHAPE, &reference, &intact).unwrap();
        assert_eq!((block.kind, block.checkpoint, block.body), (of, 9, &body[..]));
    }
    let most = 2 * PAYLOAD - 32;
    assert_eq!(open(&payload(2 * PAYLOAD as u32, 5, 1, 0, 5, 0, &vec![3; most]), stamp), Ok(()));
    assert_eq!(open(&payload(32, 5, 1, 0, 5, 0, &[]), stamp), Ok(()), "nothing but a header");
    for wrong in [
        payload(131, 5, 1, 0, 5, 0, &body),
        payload(133, 5, 1, 0, 5, 0, &body),
        payload(31, 5, 1, 0, 5, 0, &[]),
        payload(2 * PAYLOAD as u32 + 1, 5, 1, 0, 5, 0, &body),
        payload(132, 0, 1, 0, 5, 0, &body),
        payload(132, 8, 1, 0, 5, 0, &body),
        payload(132, 5, 2, 0, 5, 0, &body),
        payload(132, 5, 1, 1, 5, 0, &body),
        payload(132, 5, 1, 0, 6, 0, &body),
        payload(132, 5, 1, 0, 5, 1, &body),
    ] {
        assert_eq!(open(&wrong, stamp), Err(Fault::Another), "{:?}", &wrong[..32]);
        let reference = BlockRef { address: 5, digest: Digest::of(&wrong) };
        assert!(block::check(&SHAPE, &reference, &wrong).is_err(), "{:?}", &wrong[..32]);
    }
    let large = payload(2 * PAYLOAD as u32 + 1, 5, 1, 0, 5, 0, &vec![3; most + 1]);
    let reference = BlockRef { address: 5, digest: Digest::of(&large) };
    assert!(block::check(&SHAPE, &reference, &large).is_err(), "a peer sent more than a block holds");
    let intact = payload(132, 5, 1, 0, 5, 0, &body);
    assert_eq!(open(&intact, Stamp { op: 8, ..stamp }), Err(Fault::Another), "another checkpoint's write");
    assert_eq!(open(&intact, Stamp { index: 1, ..stamp }), Err(Fault::Damaged), "not the first of its write");
}

#[test]
fn a_block_reference_must_be_within_the_grid() {
    for (address, is_one) in [(0, false), (1, true), (10, true), (11, false)] {
        let reference = BlockRef { address, digest: Digest([4; 32]) };
        let mut bytes = Vec::new();
        reference.encode(&mut bytes);
        assert_eq!(BlockRef::decode(&mut Reader::new(&bytes), &SHAPE).ok(), is_one.then_some(reference));
    }
}

/// The free set has 64 blocks per word, and a grid may end inside a word or at its end.
#[test]
fn a_free_set_stays_within_the_grid_and_its_declared_size() {
    for blocks_max in [1, 63, 64, 65, 127, 128] {
        let mut set = FreeSet::new(blocks_max);
        for address in 1..=blocks_max {
            assert!(set.is_free(address) && !set.is_referenced(address));
            assert_eq!(set.take(), Ok(address));
            assert!(!set.is_free(address) && set.is_referenced(address));
        }
        assert_eq!((set.take(), set.free(), set.used()), (Err(GridFull), 0, blocks_max));
        assert!(!set.is_free(0) && !set.is_free(blocks_max + 1) && !set.is_referenced(blocks_max + 1));
        let mut bytes = Vec::new();
        set.encode(&mut bytes);
        let read = FreeSet::decode(&bytes, blocks_max).unwrap();
        assert_eq!((read.used(), read.highest(), read.free()), (blocks_max, blocks_max, 0));
        // A bit beyond the end of the grid is invalid.
        assert!(FreeSet::decode(&bytes, blocks_max - 1).is_err(), "{blocks_max}");
    }
    let mut one = FreeSet::new(64);
    one.take().unwrap();
    let mut bytes = Vec::new();
    one.encode(&mut bytes);
    assert_eq!(bytes.len() as u64, FreeSet::encoded_max(64), "a word by itself is the worst there is");
    let run = |zeros: u32, ones: u32, others: u32| {
        let mut bytes: Vec<u8> = [zeros, ones, others].iter().flat_map(|word| word.to_le_bytes()).collect();
        bytes.extend(vec![1; 8 * others as usize]);
        FreeSet::decode(&bytes, 192).ok().map(|set| set.used())
    };
    assert_eq!((run(1, 1, 1), run(0, 3, 0), run(0, 0, 3)), (Some(64 + 8), Some(192), Some(24)));
    assert_eq!((run(0, 0, 0), run(2, 1, 1), run(4, 0, 0)), (None, None, None));
}

/// The writer serves a block from its creation until its write completes, even if the disk refuses it.
/// Completions of other blocks have no effect.
#[test]
fn a_block_is_readable_while_its_write_is_in_flight() {
    let mut writer = Writer::new(SHAPE, FreeSet::new(10), 2);
    writer.begin(9);
    assert!(writer.has_room(2) && !writer.has_room(3) && writer.is_idle());
    let one = writer.make(Kind::Pages, |out| out.extend(b"one")).unwrap();
    let two = writer.make(Kind::Records, |out| out.extend(b"two")).unwrap();
    assert_eq!((one.address, two.address, writer.made()), (1, 2, 2));
    assert!(!writer.has_room(1) && writer.has_room(0) && !writer.is_idle());
    let body = |writer: &Writer, reference: &BlockRef| {
        writer.get(reference).map(|payload| block::check(&SHAPE, reference, payload).unwrap().body.to_vec())
    };
    assert_eq!((body(&writer, &one), body(&writer, &two)), (Some(b"one".to_vec()), Some(b"two".to_vec())));
    assert!(writer.get(&BlockRef { digest: Digest::ZERO, ..one }).is_none(), "an older one of its address");
    writer.written(1);
    assert!(writer.get(&one).is_some(), "nobody had begun to write it");
    let next =
        |writer: &mut Writer| writer.next_write().map(|(reference, payload)| (reference, payload.to_vec()));
    let (first, payload) = next(&mut writer).unwrap();
    assert_eq!((first, block::check(&SHAPE, &one, &payload).unwrap().body), (one, &b"one"[..]));
    assert_eq!(next(&mut writer).map(|(reference, _)| reference), Some(two));
    assert_eq!(next(&mut writer), None, "all are on their way");
    writer.refused(7);
    writer.refused(1);
    assert_eq!(next(&mut writer).map(|(reference, _)| reference), Some(one), "it is given out again");
    writer.written(2);
    writer.written(2);
    assert!(writer.get(&two).is_none() && writer.get(&one).is_some() && writer.has_room(1));
    writer.written(1);
    assert!(writer.is_idle());
    let counts = writer.counts();
    assert_eq!((counts.blocks, counts.bytes), ([0, 0, 0, 0, 1, 1, 0], [0, 0, 0, 0, 35, 35, 0]));
    writer.begin(10);
    assert_eq!(writer.made(), 0);
}

/// A wipe zeroes the whole block, and holds its address only during the checkpoint work.
#[test]
fn a_wiped_block_is_full_of_zeros_and_free_again() {
    let mut writer = Writer::new(SHAPE, FreeSet::new(10), 2);
    writer.begin(9);
    writer.wipe(3);
    let (reference, payload) = writer.next_write().unwrap();
    let block = block::check(&SHAPE, &reference, payload).unwrap();
    assert_eq!((reference.address, block.kind, block.body), (3, Kind::Wiped, &vec![0; 2 * PAYLOAD - 32][..]));
    assert!(!writer.free.is_free(3) && !writer.free.is_referenced(3) && writer.free.released() == 1);
    let taken: Vec<u64> = (0..3).map(|_| writer.free.take().unwrap()).collect();
    assert_eq!(taken, [1, 2, 4]);
    writer.begin(10);
    assert_eq!((writer.free.take(), writer.free.released()), (Ok(3), 0));
}

/// Adjacent blocks are read in sequence, so a run of them as large as the cache must fit at once.
#[test]
fn a_cache_holds_adjacent_blocks_up_to_its_capacity() {
    let reference = |address| BlockRef { address, digest: Digest::ZERO };
    for (asked, holds) in [(0, 8), (1, 8), (8, 8), (9, 16), (24, 24)] {
        let mut cache = Cache::new(asked, SECTOR);
        for round in 1..=3 {
            for address in 100..100 + holds {
                let is_here = cache.get(&reference(address)).is_some();
                assert_eq!(is_here, round > 1, "{address} of {holds}");
                if !is_here {
                    cache.put(reference(address), &address.to_le_bytes());
                }
            }
        }
        assert_eq!(cache.hits_and_misses(), (2 * holds, holds));
        // One more block evicts exactly one.
        cache.put(reference(100 + holds), b"more");
        let left = (100..100 + holds).filter(|address| cache.get(&reference(*address)).is_some()).count();
        assert_eq!(left as u64, holds - 1);
    }
}

/// A set evicts nothing while it has an empty frame, and then evicts its oldest block.
#[test]
fn each_cache_set_has_its_own_clock_hand() {
    let reference = |address| BlockRef { address, digest: Digest::ZERO };
    let mut cache = Cache::new(24, SECTOR);
    (0..27).for_each(|address| cache.put(reference(address), &address.to_le_bytes()));
    for address in 0..27 {
        let found = cache.get(&reference(address)).map(<[u8]>::to_vec);
        assert_eq!(found, (address >= 3).then(|| address.to_le_bytes().to_vec()), "{address}");
    }
}

/// Clock eviction: blocks that were not used again are evicted in turn.
#[test]
fn a_cache_evicts_unused_blocks_in_insertion_order() {
    let reference = |address| BlockRef { address, digest: Digest::ZERO };
    let mut cache = Cache::new(8, SECTOR);
    (0..8).for_each(|address| cache.put(reference(address), b"old"));
    (8..16).for_each(|address| cache.put(reference(address), b"new"));
    let stayed: Vec<u64> = (0..16).filter(|address| cache.get(&reference(*address)).is_some()).collect();
    assert_eq!(stayed, (8..16).collect::<Vec<_>>());
}

/// The diagnosis of misdirected writes: every log and grid sector is traced to its own place, and an intact
/// sector to none. The scratch buffer never holds more than one sector.
#[test]
fn h29_any_misplaced_sector_is_traced_to_its_origin() {
    let layout = Layout { wal_slots: 4, slot_sectors: 3, block_sectors: 2, blocks_max: 5, grid_step: 1 };
    let config = super::config(layout);
    let slots = (0..4).map(|slot| (Zone::Wal, layout.slot_offset(slot), 8 + u64::from(slot), 1, 3));
    let blocks = (1..=5).map(|block| (Zone::Grid, layout.grid().offset_of(block), 1, block, 2));
    let strays: Vec<u64> = slots.clone().chain(blocks.clone()).map(|(_, offset, ..)| offset).collect();
    let mut scratch = Vec::new();
    for (zone, offset, op, view, sectors) in slots.chain(blocks) {
        let mut image = vec![0; sectors * SECTOR];
        let stamp = Stamp { op, view, witness: 0, index: 0 };
        sector::seal(config.place(zone), offset, stamp, &vec![3; sectors * PAYLOAD], &mut image);
        for (index, sector) in image.as_chunks::<SECTOR>().0.iter().enumerate() {
            let own = offset + (index * SECTOR) as u64;
            assert_eq!(home(&config, None, own, sector, &mut scratch), None);
            for stray in strays.iter().filter(|stray| **stray != own) {
                assert_eq!(home(&config, None, *stray, sector, &mut scratch), Some(own), "{own} at {stray}");
                assert!(scratch.len() <= PAYLOAD);
            }
            assert_eq!(
                home(&config, None, 0, sector, &mut scratch),
                None,
                "copies of the superblock are their own"
            );
        }
    }
}
