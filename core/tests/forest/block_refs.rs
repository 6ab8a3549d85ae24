//! Tests of the block references that a forest reports for fetching, scrubbing and restore, and of its valid
//! sizes.

use std::collections::BTreeSet;

use tigerchat_core::store::forest::tail::with_tail;
use tigerchat_core::store::forest::{Checkpoint, Forest, ForestShape, Opening, Standing, WorkError};
use tigerchat_core::store::grid::GridShape;
use tigerchat_core::store::grid::block::BlockRef;
use tigerchat_core::store::history::Key;
use tigerchat_core::store::history::reader::{Blocks, Direction, Ended, Page};
use tigerchat_core::store::pages::TableShape;
use tigerchat_core::wire::codec::Malformed;

use super::disk::{Disk, Rng};
use super::model::{Action, Fixture, ROOMS, shape};

#[test]
fn forest_sizes_are_accepted_only_within_their_bounds() {
    // A body of 4,000 bytes: a third is 1,333, half of it 2,000.
    let is = |change: &dyn Fn(&mut ForestShape)| {
        let mut shape = shape();
        change(&mut shape);
        shape.is_sane()
    };
    let slots = |slot_bytes, slots| TableShape { slot_bytes, slots };
    assert!(is(&|_| ()));
    assert!(!is(&|shape| shape.grid.step = 0));
    let rooms = [0, 1, 1 << 24, (1 << 24) + 1].map(|rooms| is(&|shape| shape.rooms = rooms));
    assert_eq!(rooms, [false, true, true, false]);
    let fan_out = [1, 2, 64, 65].map(|fan_out| is(&|shape| shape.fan_out = fan_out));
    assert_eq!(fan_out, [false, true, true, false]);
    assert_eq!([1333, 1334].map(|bytes| is(&|shape| shape.record_max = bytes)), [true, false]);
    assert_eq!([64, 65].map(|many| is(&|shape| shape.tables = vec![slots(8, 1); many])), [true, false]);
    assert_eq!([0, 1].map(|bytes| is(&|shape| shape.tables[0].slot_bytes = bytes)), [false, true]);
    let many = [1 << 28, (1 << 28) + 1].map(|many| is(&|shape| shape.tables[1].slots = many));
    assert_eq!(many, [true, false]);
    assert_eq!(
        [99, 100, 2000, 2001].map(|bytes| is(&|shape| shape.page_bytes = bytes)),
        [false, true, true, false]
    );
    let cuts = [7, 8].map(|bytes| is(&|shape| (shape.tables, shape.page_bytes) = (Vec::new(), bytes)));
    assert_eq!(cuts, [false, true], "a page holds a cut");
    assert_eq!([1 << 16, (1 << 16) + 1].map(|most| is(&|shape| shape.erasures_max = most)), [true, false]);
    assert_eq!([3, 4].map(|blocks| is(&|shape| shape.under_way = blocks)), [false, true]);
}

/// A forest with compactions in progress.
pub(super) fn merging() -> Fixture {
    let mut fixture = Fixture::new(shape(), 3, 0, false);
    for _ in 0..37 {
        (0..50).for_each(|index| fixture.step(Action::Append { room: index % ROOMS, size: 500 }).unwrap());
        fixture.checkpoint().unwrap();
    }
    assert!(fixture.forest.tree().levels.iter().filter(|level| level.job.is_some()).count() >= 2);
    fixture
}

/// A block source that has only the announced blocks, and records which were used.
struct Named<'a> {
    disk: &'a Disk,
    here: BTreeSet<BlockRef>,
    named: Vec<BlockRef>,
    used: BTreeSet<BlockRef>,
    last: Vec<u8>,
}

impl Blocks for Named<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        if !self.here.contains(reference) {
            return None;
        }
        self.used.insert(*reference);
        self.last = self.disk.read(reference).unwrap();
        Some(&self.last)
    }

    fn expect(&mut self, reference: &BlockRef) {
        self.named.push(*reference);
    }
}

/// A reader that fetches the blocks announced by a page waits once, and fetches nothing unnecessary.
#[test]
fn a_page_requests_exactly_the_blocks_that_it_needs_in_order() {
    let (fixture, mut rng, mut waited) = (merging(), Rng(5), 0);
    for round in 0..600 {
        let room = rng.below(ROOMS as usize) as u32;
        let head = fixture.model.head(room);
        let (from, limit) = (1 + rng.below(head as usize) as u64, 1 + rng.below(90) as u32);
        let direction = [Direction::Up, Direction::Down][round % 2];
        let mut page = Page::new(room, from, direction, limit, 1, head);
        let (view, disk) = (fixture.forest.view(), &fixture.disk);
        let (here, used) = (BTreeSet::new(), BTreeSet::new());
        let mut blocks = Named { disk, here, named: Vec::new(), used, last: Vec::new() };
        let mut seqs = Vec::new();
        let mut ended = page.go_on(&view, &mut blocks, &mut |record| {
            seqs.push(record.seq);
            true
        });
        if let Ok(Ended::Needs(reference)) = ended {
            waited += 1;
            assert_eq!(
                blocks.named.first(),
                Some(&reference),
                "room {room} {direction:?} from {from}, {limit}"
            );
            blocks.here.extend(&blocks.named);
            ended = page.go_on(&view, &mut blocks, &mut |record| {
                seqs.push(record.seq);
                true
            });
            assert_eq!(blocks.used, blocks.here, "room {room} {direction:?} from {from}, {limit}");
        }
        assert_eq!(ended, Ok(Ended::Done));
        let expected: Vec<u64> = match direction {
            Direction::Up => (from..=head).take(limit as usize).collect(),
            Direction::Down => (1..=from).rev().take(limit as usize).collect(),
        };
        assert_eq!(seqs, expected);
    }
    assert!(waited > 400, "{waited} pages were not in memory");
}

/// A scrubber lists blocks by address in batches, and visits each once.
#[test]
fn h30_all_blocks_are_listed_by_address_from_any_start() {
    let fixture = merging();
    let mut all: Vec<BlockRef> = fixture.forest.references().copied().collect();
    all.sort_unstable();
    let mut listed = vec![all[0]; 3];
    for from in (0..all.last().unwrap().address + 2).step_by(7) {
        let start = all.partition_point(|reference| reference.address < from);
        for limit in [0, 1, 2, 5, all.len()] {
            fixture.forest.references_from(from, limit, &mut listed);
            assert_eq!(listed, all[start..(start + limit).min(all.len())], "{limit} from {from}");
        }
    }
}

/// What `restore` does to a checkpoint: the tail changes, and everything else keeps its content and address.
#[test]
fn a_different_tail_changes_nothing_else_in_a_checkpoint() {
    let mut fixture = merging();
    // More than a block of the manifest holds.
    let tail: Vec<u8> = (0..9_000_u32).map(|at| (at / 7) as u8).collect();
    fixture.forest.freeze(fixture.model.op + 1, &tail);
    let checkpoint = fixture.complete().unwrap();
    let (shape, disk) = (shape(), &fixture.disk);
    let mut get = |reference: &BlockRef| disk.read(reference).ok();
    let mut change = |found: &mut [u8]| {
        assert!(found == tail, "the tail and nothing else");
        found.reverse();
        Ok(())
    };
    let (renamed, made) = with_tail(&shape, checkpoint, &mut get, &mut change).unwrap();
    assert_eq!((renamed.number, renamed.op), (checkpoint.number, checkpoint.op));
    assert!(made.len() >= 4, "a root and {} blocks of a manifest", made.len() - 1);
    let old: BTreeSet<u64> = fixture.forest.references().map(|reference| reference.address).collect();
    assert!(made.iter().all(|(reference, _)| old.contains(&reference.address)));
    let mut opening = Opening::new(shape.clone(), renamed);
    while let Some(reference) = opening.wanted().first().copied() {
        let new = made.iter().find(|(known, _)| *known == reference).map(|(_, payload)| payload.clone());
        opening.give(&new.unwrap_or_else(|| disk.read(&reference).unwrap())).unwrap();
    }
    let forest = opening.done().unwrap();
    assert!(forest.tail().iter().eq(tail.iter().rev()));
    assert_eq!(forest.newest(), Some(renamed));
    assert_eq!(forest.tree(), fixture.forest.tree());
    assert!(forest.pages().bytes() == fixture.forest.pages().bytes());
    assert_eq!(forest.references().map(|reference| reference.address).collect::<BTreeSet<_>>(), old);

    let mut keep = |_: &mut [u8]| Ok(());
    for wrong in [
        Checkpoint { number: checkpoint.number + 1, ..checkpoint },
        Checkpoint { op: checkpoint.op + 1, ..checkpoint },
        // A block of another kind.
        Checkpoint { root: *fixture.forest.tree().references().next().unwrap(), ..checkpoint },
    ] {
        assert_eq!(with_tail(&shape, wrong, &mut get, &mut keep), Err(Malformed), "{wrong:?}");
    }
    let (same, _) = with_tail(&shape, checkpoint, &mut get, &mut keep).unwrap();
    assert_eq!(same, checkpoint, "nothing changed");
    let refuse = |_: &mut [u8]| Err(Malformed);
    assert_eq!(with_tail(&shape, checkpoint, &mut get, &mut { refuse }), Err(Malformed));
}

/// The limit on pending erasures includes those of this interval. Repeating a pending one does not count again.
#[test]
fn pending_erasures_can_reach_their_limit() {
    let grid = GridShape { blocks_max: 400, ..shape().grid };
    let mut fixture =
        Fixture::new(ForestShape { erasures_max: 3, erasures_per_work: 0, grid, ..shape() }, 3, 8, false);
    (0..5).for_each(|_| fixture.step(Action::Append { room: 1, size: 100 }).unwrap());
    fixture.checkpoint().unwrap();
    let mut erase = |seq| fixture.forest.erase(Key { room: 1, seq });
    assert_eq!([2, 1, 2, 3, 4, 1].map(&mut erase), [true, true, true, true, false, true]);
    assert_eq!(fixture.forest.erasures_seen(), 3, "each once");
    fixture.forest.freeze(100, &[]);
    assert!(!fixture.forest.erase(Key { room: 1, seq: 4 }), "they still wait");
    assert_eq!(fixture.forest.view().erased[0].iter().map(|key| key.seq).collect::<Vec<_>>(), [1, 2, 3]);
}

/// Checkpoints are paced by their estimated work, including compactions, tables and wipes. An underestimate
/// would fill the log first, and an overestimate would delay commits.
#[test]
fn the_work_estimate_is_close_to_the_actual_work() {
    let mut fixture = Fixture::new(shape(), 3, 0, false);
    fixture.reads_ahead = true;
    let mut wipes = 0;
    for round in 0..100_u32 {
        (0..round % 7 * 12)
            .for_each(|index| fixture.step(Action::Append { room: index % ROOMS, size: 500 }).unwrap());
        (0..round % 5 * 40).for_each(|slot| fixture.step(Action::Set { slot, value: round as u8 }).unwrap());
        if round == 50 {
            // From here on much of the grid is free, and a wipe covers the free blocks.
            (0..ROOMS).for_each(|room| fixture.step(Action::Cut { room, left: 9 }).unwrap());
        }
        if round > 70 && round % 10 == 6 {
            fixture.step(Action::Erase { room: 1, back: 1 }).unwrap();
        }
        fixture.step(Action::End).unwrap();
        fixture.forest.begin();
        let (expected, is_wiping) = (fixture.forest.work_expected(), fixture.forest.is_wiping());
        let reads = fixture.forest.reads_expected();
        fixture.finish().unwrap();
        let (made, read) = (fixture.forest.writer().made(), fixture.given.len() as u64);
        assert!(read <= reads + read / 8 + 2, "round {round}: {read} blocks read, and {reads} were expected");
        // The compaction estimate uses the interval's block count, and not all of those blocks are full.
        assert!(
            made <= expected + made / 8 + 2,
            "round {round}: {made} blocks, and {expected} were expected"
        );
        // How much a compaction drops is not known in advance.
        assert!(round >= 50 || expected <= made + 8, "round {round}: {made} blocks of {expected}");
        assert!(round >= 50 || reads <= read + 8, "round {round}: {read} blocks read of {reads}");
        wipes += u32::from(is_wiping);
    }
    assert!(wipes > 10, "{wipes} works wiped");
}

/// Makes the checkpoint that is due, or returns its error.
fn make(forest: &mut Forest) -> Result<Checkpoint, WorkError> {
    forest.begin();
    while forest.advance(100)? != Standing::Complete {
        while let Some((reference, _)) = forest.writer().next_write() {
            forest.writer().written(reference.address);
        }
    }
    Ok(forest.newest().expect("it is complete"))
}

/// The root is one block, and a 4,000-byte root references at most 98 manifest and free-set blocks. A larger
/// manifest fails like a full grid and is not truncated.
#[test]
fn h35_a_manifest_too_large_for_the_root_fails_the_checkpoint() {
    for (blocks, is_one) in [(1, true), (96, true), (97, true), (98, false), (120, false)] {
        let mut forest = Forest::new(shape());
        // An empty forest's manifest is less than one block, plus the tail.
        forest.freeze(1, &vec![3; (blocks - 1) * shape().grid.body_max()]);
        let made = make(&mut forest);
        assert_eq!(made.is_ok(), is_one, "{blocks} blocks: {made:?}");
        assert!(is_one || made == Err(WorkError::Full));
        // The root and what it names.
        assert!(
            !is_one || forest.references().count() == blocks + 2,
            "{} blocks",
            forest.references().count()
        );
    }
}
