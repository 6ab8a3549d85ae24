//! Exhaustive tests of time lookups, of erasures at index boundaries, and of manifest validation.

use tigerchat_core::store::forest::{Admits, Checkpoint, Forest, ForestShape, Opening};
use tigerchat_core::store::grid::block::BlockRef;
use tigerchat_core::store::history::Key;
use tigerchat_core::store::history::reader::{Blocks, Direction, Seek, Sought};

use super::block_refs::merging;
use super::disk::Disk;
use super::make_fit;
use super::model::{Action, Fixture, ROOMS, open, shape};

/// A block source that has all blocks.
struct AllBlocks<'a>(&'a Disk, Vec<u8>);

impl Blocks for AllBlocks<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        self.1 = self.0.read(reference).unwrap();
        Some(&self.1)
    }
}

/// During compactions, seeks to just before, at and just after the time of each message.
#[test]
fn a_lookup_by_time_works_at_every_position() {
    let fixture = merging();
    let mut blocks = AllBlocks(&fixture.disk, Vec::new());
    for room in 0..ROOMS {
        let stored = &fixture.model.rooms[&room];
        let last = stored.len() as u64;
        for first in [1, last / 2, last] {
            for time in stored.iter().flat_map(|stored| [stored.time - 1, stored.time, stored.time + 1]) {
                let mut seek = Seek::new(room, time, first, last);
                let expected = 1 + stored.partition_point(|stored| stored.time < time) as u64;
                let found = seek.look(&fixture.forest.view(), &mut blocks);
                assert_eq!(
                    found,
                    Ok(Sought::Seq(expected.max(first))),
                    "room {room} since {time} from {first}"
                );
                // A seek never returns a sequence beyond its upper bound.
                let found = Seek::new(room, time, first, first).look(&fixture.forest.view(), &mut blocks);
                assert_eq!(found, Ok(Sought::Seq(expected.clamp(first, first + 1))));
            }
        }
    }
}

/// Erases a message in the first and the last block of each index part.
#[test]
fn an_erasure_at_an_index_boundary_removes_only_its_message() {
    let mut fixture = Fixture::new(shape(), 3, 8, false);
    for _ in 0..8 {
        (0..150).for_each(|nth| fixture.step(Action::Append { room: nth % 2, size: 900 }).unwrap());
        fixture.checkpoint().unwrap();
    }
    for _ in 0..30 {
        fixture.checkpoint().unwrap();
    }
    let mut boundaries = Vec::new();
    for run in fixture.forest.tree().runs() {
        let mut start = 0;
        for index in &run.index {
            let end = start + index.entries as usize;
            boundaries.extend([run.entries[start].first, run.entries[end - 1].first]);
            start = end;
        }
    }
    assert!(boundaries.len() >= 10, "{boundaries:?}");
    // One at a time: the next erasure would rewrite the same part and hide a mistake of this one.
    for Key { room, seq } in boundaries {
        fixture.step(Action::Erase { room, back: fixture.model.head(room) - seq }).unwrap();
        let checkpoint = fixture.checkpoint().unwrap();
        fixture.check_blocks();
        assert!(open(&fixture.disk, shape(), checkpoint).tree() == fixture.forest.tree());
    }
    for room in 0..2 {
        fixture.check_page(room, 0, Direction::Up, u32::MAX);
    }
}

/// Opens a checkpoint whose manifest has other bytes at `at`, with matching digests.
fn open_changed(fixture: &Fixture, checkpoint: Checkpoint, at: usize, bytes: &[u8]) -> Option<Forest> {
    let (shape, mut payloads) = (fixture.forest.shape(), Vec::new());
    let mut opening = Opening::new(shape.clone(), checkpoint);
    while let Some(reference) = opening.wanted().first().copied() {
        payloads.push((reference, fixture.disk.read(&reference).unwrap()));
        opening.give(&payloads.last().unwrap().1).unwrap();
    }
    payloads[1].1[32 + at..][..bytes.len()].copy_from_slice(bytes);
    let root = make_fit(&mut payloads, 1);
    let mut opening = Opening::new(shape.clone(), Checkpoint { root, ..checkpoint });
    while let Some(reference) = opening.wanted().first().copied() {
        let (_, payload) = payloads.iter().find(|(known, _)| *known == reference)?;
        opening.give(payload).ok()?;
    }
    opening.done()
}

/// Pending erasures, a pending wipe and a full grid all survive a restart. Impossible values are rejected.
#[test]
fn h38_an_inconsistent_manifest_is_rejected() {
    let shape = ForestShape { erasures_per_work: 0, ..shape() };
    let mut fixture = Fixture::new(shape.clone(), 3, 8, false);
    (0..5).for_each(|_| fixture.step(Action::Append { room: ROOMS - 1, size: 100 }).unwrap());
    let empty = fixture.checkpoint().unwrap();
    // After a version and two empty lists come: the wipe position (u64), whether another wipe follows, what the
    // next interval may append, and the highest block ever used (u64).
    let changed = |at, value: u64, bytes| open_changed(&fixture, empty, at, &value.to_le_bytes()[..bytes]);
    assert!(changed(0, 1, 4).is_some() && changed(0, 2, 4).is_none(), "of another version");
    let [no, yes, neither] = [0, 1, 2].map(|flag| changed(20, flag, 1).map(|forest| forest.is_wiping()));
    assert_eq!((no, yes, neither), (Some(false), Some(true), None));
    let admitted = [0, 1, 2, 3].map(|code| changed(21, code, 1).map(|forest| forest.admits()));
    assert_eq!(admitted, [Some(Admits::Anything), Some(Admits::Nothing), Some(Admits::Erasures), None]);
    assert!(changed(22, 3000, 8).is_some() && changed(22, 3001, 8).is_none(), "beyond the grid");

    (0..3).for_each(|back| fixture.step(Action::Erase { room: ROOMS - 1, back }).unwrap());
    let checkpoint = fixture.checkpoint().unwrap();
    let forest = open(&fixture.disk, shape, checkpoint);
    let waiting: Vec<u64> = forest.view().erased[0].iter().map(|key| key.seq).collect();
    assert_eq!(waiting, [3, 4, 5]);
    let in_room = |room: u32| open_changed(&fixture, checkpoint, 8, &room.to_le_bytes()).is_some();
    assert!(in_room(0) && !in_room(ROOMS), "of a room that there is not");
    assert!(open_changed(&fixture, checkpoint, 24, &3_u64.to_le_bytes()).is_none(), "the first one twice");
}
