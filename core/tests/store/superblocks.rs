//! Tests of the superblock: which of the four copies wins, and validation of copies whose checksums match.

use tigerchat_core::chat::Limits;
use tigerchat_core::shard::SUFFIX_MAX;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::grid::block::BlockRef;
use tigerchat_core::store::layout::{Layout, SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::store::sector::{self, Found, Stamp, Zone};
use tigerchat_core::store::superblock::{Birth, CheckpointRef, OpenError, ShardConfig, Superblock};
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::{Digest, ENTRY_HEADER};

const COPY: usize = Superblock::COPY;
const LAYOUT: Layout =
    Layout { wal_slots: 32, slot_sectors: 2, block_sectors: 2, blocks_max: 64, grid_step: 8 };

fn superblock(sequence: u64, incarnation: u64) -> Superblock {
    let config = ShardConfig {
        cluster: ClusterId(0xC1),
        shard: ShardId(2),
        replica: ReplicaId(1),
        pipeline: 8,
        sessions: 4,
        window: 4,
        layout: LAYOUT,
        limits: Limits::tiny(),
    };
    Superblock { sequence, incarnation, ..Superblock::born(config, Members::first(3, 2).unwrap()) }
}

/// All 256 combinations of four copies that are each older, newer, of the same number from a later process, or
/// damaged.
#[test]
fn h32_a_copy_is_chosen_by_pair_then_sequence_then_count() {
    let versions = [superblock(5, 1), superblock(6, 1), superblock(6, 2)];
    let zones = versions.each_ref().map(Superblock::zone);
    for ways in 0..256_usize {
        let kinds = [0, 2, 4, 6].map(|shift| ways >> shift & 3);
        let mut zone = vec![9; SUPERBLOCK_ZONE];
        for (copy, kind) in kinds.into_iter().enumerate().filter(|(_, kind)| *kind < 3) {
            let range = copy * COPY..(copy + 1) * COPY;
            zone[range.clone()].copy_from_slice(&zones[kind][range]);
        }
        let many = |kind: usize| kinds.iter().filter(|other| **other == kind).count();
        // Ordered by age: 5, then 6, then 6 from a later process.
        let pairs = [kinds[0], kinds[2]].into_iter().zip([kinds[1], kinds[3]]);
        let intact = pairs.filter(|(one, other)| one == other && *one < 3).map(|(kind, _)| kind).max();
        let expected = match (intact, many(1), many(2)) {
            (Some(intact), ..) => Some(intact),
            (None, 0, 0) => (many(0) > 0).then_some(0),
            (None, older, later) => Some(if older > later { 1 } else { 2 }),
        };
        let opened = Superblock::open(&zone);
        let Some(expected) = expected else {
            assert_eq!(opened, Err(OpenError::NotTigerChat), "{kinds:?}");
            continue;
        };
        let opened = opened.unwrap();
        // Two intact pairs with the same number cannot result from a crash, so either may win.
        let is_odd = [[1, 1, 2, 2], [2, 2, 1, 1]].contains(&kinds);
        assert!(opened == versions[expected] || is_odd && opened.sequence == 6, "{kinds:?}");
        let kind = versions.iter().position(|version| *version == opened).unwrap();
        let of = |pair: usize| kinds[pair..pair + 2].iter().filter(|other| **other == kind).count();
        assert_eq!(opened.weaker_pair(&zone), if of(0) > of(2) { 2 } else { 0 }, "{kinds:?}");
    }
}

/// Reads a copy that has valid checksums and this payload.
fn sealed(superblock: &Superblock, payload: &[u8]) -> Result<Superblock, OpenError> {
    let mut image = vec![0; COPY];
    superblock.write_copy_of(payload, 1, &mut image);
    Superblock::read_copy(1, &image)
}

/// Changes each byte and fixes the checksums. The copy is rejected, or re-encodes to exactly these bytes. Files
/// that predate the fan-out and erasure limit settings have zero in those fields.
#[test]
fn the_superblock_encoding_is_canonical() {
    let mut old = superblock(5, 3);
    (old.view, old.log_view, old.commit, old.witness, old.lineage) = (9, 7, 20, 21, 4);
    let payload = old.payload();
    let chosen = [
        place_of(|superblock| superblock.config.limits.fan_out += 1),
        place_of(|superblock| superblock.config.limits.erasures += 1),
    ];
    let mut taken = 0;
    for at in 0..payload.len() {
        for flip in [1, 2, 0x80, 0xFF] {
            let mut changed = payload.clone();
            changed[at] ^= flip;
            let is_older = chosen.iter().any(|field| changed[*field..*field + 4] == [0; 4]);
            if is_older {
                assert_eq!(sealed(&old, &changed), Ok(old.clone()));
            } else if let Ok(read) = sealed(&old, &changed) {
                let output = read.payload();
                // A copy that claims more headers reads them from the zero padding.
                let (same, rest) = output.split_at(changed.len());
                assert!(read != old && same == changed && rest.iter().all(|byte| *byte == 0), "byte {at}");
                taken += 1;
            }
        }
    }
    assert!(taken > 500, "{taken} other superblocks");
}

/// A field's offset: the first byte that changes with it.
fn place_of(change: impl FnOnce(&mut Superblock)) -> usize {
    let old = superblock(5, 1);
    let mut other = old.clone();
    change(&mut other);
    let (one, other) = (old.payload(), other.payload());
    one.iter().zip(&other).position(|(one, other)| one != other).expect("it is kept")
}

#[test]
fn an_inconsistent_superblock_is_rejected_despite_valid_checksums() {
    let mut old = superblock(5, 1);
    (old.view, old.log_view) = (7, 7);
    let payload = old.payload();
    let is_taken = |at: usize, value: u8| {
        let mut changed = payload.clone();
        changed[at] = value;
        sealed(&old, &changed).is_ok()
    };
    // It follows the view.
    let log_view = place_of(|other| other.view = 1) + 8;
    assert!(
        is_taken(log_view, 6) && is_taken(log_view, 7) && !is_taken(log_view, 8),
        "its log is of no newer view"
    );
    let transferring = place_of(|other| other.transferring = true);
    assert!(is_taken(transferring, 1) && !is_taken(transferring, 2));
    let birth = place_of(|other| other.birth = Birth::Ready);
    assert_eq!((0..5).filter(|stage| is_taken(birth, *stage)).collect::<Vec<_>>(), [0, 1, 2]);
    assert!(!is_taken(birth + 1, 1) && !is_taken(birth + 2, 1), "reserved");
    // A suffix has at least one header, and no more than a view change can carry.
    let headers = payload.len() - ENTRY_HEADER - 4;
    let header = payload[headers + 4..].to_vec();
    for count in [0, 1, SUFFIX_MAX, SUFFIX_MAX + 1] {
        let mut changed = payload[..headers].to_vec();
        changed.extend_from_slice(&(count as u32).to_le_bytes());
        changed.extend(header.iter().cycle().take(count * ENTRY_HEADER));
        assert_eq!(sealed(&old, &changed).is_ok(), (1..=SUFFIX_MAX).contains(&count), "{count} headers");
    }
    // Intact, but with another copy's index, or a sequence number that differs from its sectors'.
    let mut image = vec![0; COPY];
    old.write_copy(1, &mut image);
    assert!(Superblock::read_copy(1, &image).is_ok());
    assert_eq!(Superblock::read_copy(2, &image), Err(OpenError::Damaged));
    assert_eq!(Superblock::read_copy(1, &image[..SECTOR]), Err(OpenError::NotTigerChat));
    assert_eq!(sealed(&superblock(6, 1), &payload), Err(OpenError::Damaged));
}

/// A file requires the highest release of any entry that it names.
#[test]
fn h60_a_file_names_the_newest_release_that_it_needs() {
    let mut file = superblock(5, 1);
    for (checkpoint, log, needed) in [(1, 1, 1), (3, 2, 3), (2, 3, 3)] {
        file.checkpoint.header.release = checkpoint.into();
        let mut newest = file.suffix[0];
        newest.release = log.into();
        file.suffix = vec![newest, superblock(5, 1).suffix[0]];
        assert_eq!(file.release(), needed);
        assert_eq!(Superblock::open(&file.zone()).unwrap().release(), needed);
    }
    let release = file.payload()[20..24].to_vec();
    assert_eq!(release, 3_u32.to_le_bytes(), "also for whoever can read no more of it");
}

#[test]
fn a_checkpoint_needs_a_valid_interval_end_and_grid_address() {
    let header = superblock(5, 1).suffix[0];
    let decoded = |number: u64, op: u64, address: u64, digest: Digest| {
        let mut header = header;
        header.op = op.into();
        let written = CheckpointRef { header, number, root: BlockRef { address, digest } };
        let mut bytes = Vec::new();
        written.encode(&mut bytes);
        let read = CheckpointRef::decode(&mut Reader::new(&bytes), &LAYOUT);
        assert!(read.is_err() || read == Ok(written));
        read.ok()
    };
    let (none, some) = (Digest::ZERO, Digest([3; 32]));
    assert_eq!(decoded(0, 0, 0, none).map(|start| start.checkpoint()), Some(None), "op 0 needs no blocks");
    assert!(
        decoded(0, 0, 1, none).is_none()
            && decoded(0, 0, 0, some).is_none()
            && decoded(0, 16, 0, none).is_none()
    );
    let first = decoded(1, 16, 64, some).unwrap();
    let named = first.checkpoint().unwrap();
    assert_eq!((first.op(), named.number, named.op, named.root), (16, 1, 16, first.root));
    assert!(decoded(3, 48, 1, some).is_some());
    // An interval that ends by bytes may end at any op.
    assert!(
        [(1, 1), (1, 15), (2, 2), (2, 32)]
            .iter()
            .all(|(number, op)| decoded(*number, *op, 1, some).is_some())
    );
    for (number, op, address) in
        [(1, 0, 1), (1, 17, 1), (2, 1, 1), (2, 33, 1), (1, 16, 0), (1, 16, 65), (u64::MAX / 8, 0, 1)]
    {
        assert!(decoded(number, op, address, some).is_none(), "{number} at {op} in {address}");
    }
}

/// What `format` writes: an empty state, and a voter with peers waits for bootstrap (H23).
#[test]
fn h23_a_new_file_has_the_initial_state() {
    let config = superblock(1, 0).config;
    let births = [(1, 1), (3, 2)].map(|(voters, quorum)| {
        [0, 7].map(|replica| {
            let config = ShardConfig { replica: ReplicaId(replica), ..config.clone() };
            Superblock::format(config, Members::first(voters, quorum).unwrap()).birth
        })
    });
    assert_eq!(births, [[Birth::Born, Birth::Born], [Birth::Formatted, Birth::Born]]);
    let file = Superblock::format(config, Members::first(3, 2).unwrap());
    let numbers = [file.incarnation, file.view, file.log_view, file.commit, file.witness];
    assert_eq!((file.sequence, numbers, file.lineage, file.transferring), (1, [0; 5], 0, false));
    assert_eq!((file.checkpoint.number, file.suffix_head(), file.suffix.len()), (0, 0, 1));
    let root = file.suffix[0];
    assert_eq!((root, root.digest()), (file.checkpoint.header, file.config.root().digest()));
    assert_eq!((root.cluster.get(), root.shard.get(), root.op.get(), root.view.get()), (0xC1, 2, 0, 0));
    let (size, release) = (root.size.get(), root.release.get());
    assert_eq!(
        (root.body, root.parent, size, release, root.version),
        (Digest::of(&[]), Digest::ZERO, 128, 1, 1)
    );
    let (zone, place) = (file.zone(), file.config.place(Zone::Superblock));
    for (at, sector) in zone.as_chunks::<SECTOR>().0.iter().enumerate() {
        let stamp = Stamp { op: 1, view: at as u64 / 2, witness: 0, index: at as u32 % 2 };
        let found = sector::open(place, (at * SECTOR) as u64, sector, &mut Vec::new());
        assert_eq!(found, Found::Valid(stamp));
    }
}

/// Replicas of different builds compare these values during bootstrap.
#[test]
fn h39_digests_of_sizes_and_initial_state_match_other_builds() {
    let file = superblock(1, 0);
    assert_eq!((file.config.sizes(), file.beginning()), (5_878, 7_918_299_969_963_853_158));
}
