//! Tests of log slot recovery: how an entry is classified when each of its sectors is intact.

use tigerchat_core::store::layout::{Layout, PAYLOAD, SECTOR};
use tigerchat_core::store::sector::{self, Place, Stamp, Zone, sectors_for};
use tigerchat_core::store::slot::{SlotFound, examine, look_at_first};
use tigerchat_core::types::{ClusterId, ShardId};
use tigerchat_core::wire::entry::{Digest, ENTRY_HEADER, ENTRY_VERSION, EntryHeader};
use zerocopy::{FromBytes, IntoBytes};

const LAYOUT: Layout =
    Layout { wal_slots: 8, slot_sectors: 3, block_sectors: 1, blocks_max: 1, grid_step: 1 };
const PLACE: Place<'_> = Place { cluster: ClusterId(7), shard: ShardId(1), zone: Zone::Wal, sealing: None };
const OFFSET: u64 = 1 << 16;
const STAMP: Stamp = Stamp { op: 9, view: 2, witness: 5, index: 0 };

fn header(body: &[u8]) -> EntryHeader {
    let mut header = EntryHeader::read_from_bytes(&[0; ENTRY_HEADER]).unwrap();
    (header.op, header.view, header.version) = (STAMP.op.into(), STAMP.view.into(), ENTRY_VERSION);
    header.size = ((ENTRY_HEADER + body.len()) as u32).into();
    header.body = Digest::of(body);
    header
}

/// A slot that holds this header and body, valid or not.
fn slot(stamp: Stamp, header: &EntryHeader, body: &[u8]) -> Vec<u8> {
    let mut slot = vec![0; 3 * SECTOR];
    let entry = [header.as_bytes(), body].concat();
    let sectors = sectors_for(entry.len());
    sector::seal(PLACE, OFFSET, stamp, &entry, &mut slot[..sectors * SECTOR]);
    slot
}

/// The classification of the whole slot and of its first sector. Earlier buffer contents must not affect it.
fn classify(slot: &[u8]) -> (SlotFound, SlotFound, Vec<u8>) {
    let (mut first, mut all) = (vec![7; 99], vec![7; 99]);
    let of_first = look_at_first(PLACE, &LAYOUT, OFFSET, &slot[..SECTOR], &mut first);
    (examine(PLACE, &LAYOUT, OFFSET, slot, &mut all), of_first, all)
}

#[test]
fn an_entry_of_any_size_is_found_in_its_slot_byte_for_byte() {
    let most = 3 * PAYLOAD - ENTRY_HEADER;
    for size in [0, 1, PAYLOAD - ENTRY_HEADER, PAYLOAD - ENTRY_HEADER + 1, 2 * PAYLOAD, most - 1, most] {
        let body = vec![3; size];
        let header = header(&body);
        let (found, first, entry) = classify(&slot(STAMP, &header, &body));
        assert_eq!((found, first), (SlotFound::Entry { header, witness: 5 }, found), "{size} bytes");
        assert_eq!(entry, [header.as_bytes(), &body].concat());
    }
}

/// An entry is rewritten after a restart, when more of the log is durable, and the power fails. Its newer
/// sectors have a higher witness, wherever they are (H32).
#[test]
fn h32_each_sector_of_an_entry_is_a_witness() {
    let body = [3; 2 * PAYLOAD];
    let header = header(&body);
    let older = slot(STAMP, &header, &body);
    let newer = slot(Stamp { witness: 8, ..STAMP }, &header, &body);
    for kept in 0..8_usize {
        let mut mixed = older.clone();
        for at in (0..3).filter(|at| kept >> at & 1 == 1).map(|at| at * SECTOR) {
            mixed[at..at + SECTOR].copy_from_slice(&newer[at..at + SECTOR]);
        }
        let witness = if kept == 0 { 5 } else { 8 };
        assert_eq!(classify(&mixed).0, SlotFound::Entry { header, witness }, "{kept:b}");
    }
}

/// An intact sector with an invalid header: this header was never acknowledged, but something in the slot may
/// have been.
#[test]
fn h24_an_intact_sector_that_starts_no_entry_is_faulty() {
    let right = header(&[]);
    let size = |size: usize| EntryHeader { size: (size as u32).into(), ..right };
    for wrong in [
        EntryHeader { version: ENTRY_VERSION + 1, ..right },
        EntryHeader { version: 0, ..right },
        size(ENTRY_HEADER - 1),
        size(3 * PAYLOAD + 1),
    ] {
        let (found, first, _) = classify(&slot(STAMP, &wrong, &[]));
        assert_eq!((found, first), (SlotFound::Faulty(None), SlotFound::Faulty(None)), "{wrong:?}");
    }
    let second = Stamp { index: 1, ..STAMP };
    let (found, first, _) = classify(&slot(second, &right, &[]));
    assert_eq!(
        (found, first),
        (SlotFound::Faulty(None), SlotFound::Faulty(None)),
        "not the first of its write"
    );
    // The sectors are from one write, but the body does not match the header.
    let wrong = EntryHeader { body: Digest::of(b"another"), ..right };
    assert_eq!(classify(&slot(STAMP, &wrong, &[])).0, SlotFound::Faulty(Some(wrong)));
}

/// Stamp and header are written together, so a mismatch means that no write completed.
#[test]
fn h24_a_stamp_of_another_op_or_view_is_a_torn_write() {
    let header = header(b"body");
    for stamp in [Stamp { op: 8, ..STAMP }, Stamp { view: 3, ..STAMP }] {
        let (found, first, _) = classify(&slot(stamp, &header, b"body"));
        let torn = SlotFound::Torn { op: stamp.op, view: stamp.view };
        assert_eq!((found, first), (torn, torn), "{stamp:?}");
    }
    assert_eq!(classify(&[0; 3 * SECTOR]).1, SlotFound::Blank);
    let damaged = [7; 3 * SECTOR];
    assert_eq!(
        (classify(&damaged).0, classify(&damaged).1),
        (SlotFound::Faulty(None), SlotFound::Faulty(None))
    );
}

/// Buffers are reused. Their old contents, which may have been erased, must never reach the disk.
#[test]
fn stale_buffer_contents_never_reach_the_disk() {
    for size in [0, 1, PAYLOAD, PAYLOAD + 1] {
        let (mut clean, mut used) = (vec![0; 3 * SECTOR], vec![7; 3 * SECTOR]);
        for image in [&mut clean, &mut used] {
            sector::seal(PLACE, OFFSET, STAMP, &vec![3; size], image);
        }
        assert!(clean == used, "{size} bytes");
    }
}

/// Files outlive binaries: a sector matches `docs/reference/data-file.md` byte for byte.
#[test]
fn a_sector_is_encoded_as_documented() {
    let stamp = Stamp { index: 3, ..STAMP };
    for (filled, size) in [(0, 0), (64, 1), (64, 64), (128, 65), (PAYLOAD, PAYLOAD)] {
        let mut sector = vec![0; SECTOR];
        sector::seal(PLACE, OFFSET, stamp, &vec![5; size], &mut sector);
        let mut trailer = vec![0; 16];
        trailer.extend(9_u64.to_le_bytes());
        trailer.extend(2_u64.to_le_bytes());
        trailer.extend(3_u32.to_le_bytes());
        trailer.extend([2, 0, 0, 0]);
        trailer.extend(5_u64.to_le_bytes());
        let payload = [vec![5; size], vec![0; PAYLOAD - size]].concat();
        let mut covered = 7_u128.to_le_bytes().to_vec();
        covered.extend(1_u32.to_le_bytes());
        covered.extend(OFFSET.to_le_bytes());
        covered.extend(&trailer);
        covered.extend((filled as u32).to_le_bytes());
        covered.extend(&payload[..filled]);
        assert!(sector == [&payload[..], &Digest::of(&covered).0[..16], &trailer].concat(), "{size} bytes");
    }
}

/// Two entries in one slot may end in the same bytes. The newer one was not acknowledged before it was fully
/// written.
#[test]
fn h24_a_sector_of_another_write_tears_an_entry_despite_equal_content() {
    let body = [3; PAYLOAD];
    let header = header(&body);
    for other in [Stamp { op: 5, ..STAMP }, Stamp { view: 1, ..STAMP }] {
        let mut mixed = slot(other, &header, &body);
        mixed[..SECTOR].copy_from_slice(&slot(STAMP, &header, &body)[..SECTOR]);
        assert_eq!(classify(&mixed).0, SlotFound::Torn { op: STAMP.op, view: STAMP.view }, "{other:?}");
    }
}
