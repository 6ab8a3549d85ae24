//! Hand-built tests of forest states that random runs on a small grid do not reach.

use tigerchat_core::store::forest::{Forest, ForestShape, Standing, WorkError};
use tigerchat_core::store::grid::GridShape;
use tigerchat_core::store::grid::block::{self, BlockRef, Kind};
use tigerchat_core::store::history::job::{Input, Job, Purpose, Step, Verdict};
use tigerchat_core::store::history::run::Run;
use tigerchat_core::store::history::tree::{Level, Tree};
use tigerchat_core::store::pages::PageLog;

use super::model::{Action, Fixture, ROOMS, shape};

/// With standard sizes this can happen from 32 GiB, if the free blocks are scattered. The test withholds blocks
/// to scatter a few as widely.
#[test]
fn h38_a_free_set_of_several_blocks_round_trips() {
    let grid = GridShape { blocks_max: 40_000, ..shape().grid };
    let mut fixture = Fixture::new(ForestShape { grid, fan_out: 16, ..shape() }, 1, 8, false);
    let held = || (1..=grid.blocks_max - 1_000).filter(|address| address % 64 != 0);
    held().for_each(|address| assert!(fixture.forest.writer().free.take_at(address)));
    (0..2_200).for_each(|index| fixture.step(Action::Append { room: index % ROOMS, size: 900 }).unwrap());
    fixture.checkpoint().unwrap();
    held().for_each(|address| fixture.forest.writer().free.release(address));
    fixture.checkpoint().unwrap();
    let mut fixture = fixture.restart();
    let kind = |reference: &BlockRef| {
        block::check(&grid, reference, &fixture.disk.read(reference).unwrap()).unwrap().kind
    };
    assert_eq!(fixture.forest.references().filter(|reference| kind(reference) == Kind::FreeSet).count(), 2);
    fixture.check_blocks();
    fixture.check_reads(5);
}

/// If space was scarce and too many runs are waiting, a compaction gets three quarters of the intervals that it
/// merges, so the level shrinks. Otherwise its deadline allows three times as many newer runs.
#[test]
fn a_merge_is_due_sooner_when_more_runs_wait() {
    for (runs, due) in
        [([0, 4], 48), ([3, 4], 45), ([0, 12], 16), ([3, 12], 13), ([0, 13], 12), ([0, 30], 12)]
    {
        let level = |runs| Level { runs: vec![Run::default(); runs], job: None };
        let mut tree = Tree { levels: runs.map(level).into(), ..Tree::default() };
        assert_eq!(tree.plan(100, 4, false, 1), None);
        assert_eq!(tree.levels[1].job.as_ref().map(|job| job.due), Some(100 + due), "{runs:?} runs");
    }
}

/// A forest with two runs that are about to be compacted.
fn two_runs() -> Fixture {
    let mut fixture = Fixture::new(shape(), 1, 8, false);
    for _ in 0..2 {
        (0..30).for_each(|index| fixture.step(Action::Append { room: index % ROOMS, size: 500 }).unwrap());
        fixture.checkpoint().unwrap();
    }
    fixture
}

/// Two runs, filtered for checkpoints 1 and 2.
#[test]
fn a_sweep_selects_runs_older_than_the_last_cut_until_all_dead_records_are_covered() {
    let tree = two_runs().forest.tree().clone();
    let records = tree.records() / 2;
    let swept = |dead, cut| {
        let mut tree = Tree { dead, cut, ..tree.clone() };
        assert_eq!(tree.plan(3, 4, false, 100), None);
        tree.levels[0].job.as_ref().map_or(0, |job| job.inputs.len())
    };
    assert_eq!([1, 2, 3].map(|cut| swept(records + 1, cut)), [0, 1, 2]);
    assert_eq!([records / 2, records / 2 + 1, records].map(|dead| swept(dead, 3)), [0, 1, 1]);
    // If they are being compacted, that compaction does the sweep.
    let hurried = |cut| Tree { dead: records, cut, ..tree.clone() }.plan(3, 2, false, 100);
    assert_eq!([1, 2].map(hurried), [None, Some(0)]);
}

/// The compaction of two runs that starts with checkpoint 3.
fn merge_of(fixture: &Fixture) -> Job {
    let mut tree = fixture.forest.tree().clone();
    tree.plan(3, 2, false, 1);
    tree.levels[0].job.take().expect("two runs are merged")
}

#[test]
fn h60_an_overdue_sweep_of_an_earlier_build_is_still_paced() {
    let job = Job { purpose: Purpose::Sweep { place: 0 }, due: 3, ..merge_of(&two_runs()) };
    assert_eq!((job.quota(4), Job { due: 4, ..job.clone() }.quota(4)), (1, job.remaining()));
}

/// A bug in one replica could spread to its peers through transferred blocks.
#[test]
fn h38_a_merge_of_runs_that_have_the_same_message_ends_with_an_error() {
    let mut fixture = two_runs();
    let mut job = merge_of(&fixture);
    job.inputs[1] = Input { run: job.inputs[0].run.clone(), consumed: 0 };
    let (mut step, first) = (Step::new(&job, 9, 0), job.inputs[0].run.entries[0].reference);
    for _ in &job.inputs {
        step.give(&job, &shape().grid, &first, &mut fixture.disk.read(&first).unwrap()).unwrap();
    }
    let advanced = step.advance(&mut job, fixture.forest.writer(), &|_| Verdict::Keep);
    assert_eq!(advanced, Err(WorkError::Malformed));
}

/// A disk read in the meantime would return the address's old contents.
#[test]
fn h40_the_forest_serves_a_block_until_it_is_written() {
    let mut forest = Forest::new(shape());
    forest.freeze(1, b"tail");
    forest.begin();
    assert_eq!(forest.advance(100), Ok(Standing::Writes));
    let (reference, payload) = forest.writer().next_write().expect("the manifest");
    let payload = payload.to_vec();
    assert_eq!(forest.under_way(&reference), Some(&payload[..]));
    forest.writer().written(reference.address);
    assert_eq!(forest.under_way(&reference), None);
}

/// The figures in the storage docs (`docs/internals/storage/`).
#[test]
fn an_index_takes_88_bytes_of_memory_for_a_block_and_12_for_a_room() {
    let fixture = two_runs();
    for run in fixture.forest.tree().runs() {
        let (blocks, rooms) = (run.entries.len(), ROOMS as usize);
        assert_eq!(
            (run.memory(), run.index_bytes()),
            (88 * blocks + 12 * rooms + 48, 68 * blocks + 12 * rooms)
        );
    }
    assert_eq!(fixture.forest.index_memory(), fixture.forest.tree().runs().map(Run::memory).sum::<usize>());
}

/// A block of pages holds a count, then each page's number and bytes.
#[test]
fn a_block_holds_as_many_pages_as_fit_and_no_more() {
    let grid = shape().grid;
    for page in 8..=grid.body_max() / 2 {
        let (pages, bytes) = (PageLog::capacity(&grid, page), |pages| 4 + pages * (4 + page));
        assert!((bytes(pages)..bytes(pages + 1)).contains(&grid.body_max()), "pages of {page} bytes");
    }
}

/// A checkpoint that writes nothing else must wipe even the first block.
#[test]
fn h48_a_wipe_leaves_out_no_free_block() {
    for quiet in 0..4 {
        let mut fixture = Fixture::new(shape(), 1, 8, false);
        fixture.step(Action::Append { room: 0, size: 900 }).unwrap();
        (0..=quiet).for_each(|_| _ = fixture.checkpoint().unwrap());
        fixture.step(Action::Erase { room: 0, back: 0 }).unwrap();
        fixture.checkpoint().unwrap();
        fixture.step(Action::End).unwrap();
        fixture.forest.begin();
        let free = fixture.forest.high_water() - fixture.forest.free_set().used();
        fixture.finish().unwrap();
        assert_eq!(fixture.forest.writer().counts().blocks[Kind::Wiped as usize - 1], free);
    }
}

/// A digest is longer than a short content, so erasure splits a full block, and then the full index block above
/// it.
#[test]
fn h48_an_erasure_may_split_an_index_block() {
    let mut fixture = Fixture::new(shape(), 1, 8, false);
    (0..3_200).for_each(|_| fixture.step(Action::Append { room: 0, size: 9 }).unwrap());
    fixture.checkpoint().unwrap();
    let blocks = |fixture: &Fixture| {
        let run = fixture.forest.tree().runs().next().expect("that of the interval");
        (run.entries.len(), run.index.len())
    };
    let (entries, index) = blocks(&fixture);
    (3_190..3_199).for_each(|back| fixture.step(Action::Erase { room: 0, back }).unwrap());
    fixture.checkpoint().unwrap();
    assert_eq!(blocks(&fixture), (entries + 1, index + 1));
    let mut fixture = fixture.restart();
    fixture.check_blocks();
    fixture.check_reads(5);
}
