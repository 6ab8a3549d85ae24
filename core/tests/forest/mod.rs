//! Model-based tests of the forest (`core/src/store/forest`) on an in-memory disk: reads, crashes, determinism,
//! space.

mod block_refs;
mod corner_cases;
mod disk;
mod filling;
mod golden;
mod levels;
mod lookups;
mod model;

use proptest::prelude::*;
use tigerchat_core::store::forest::{Checkpoint, Forest, ForestShape, Opening};
use tigerchat_core::store::grid::GridShape;
use tigerchat_core::store::grid::block::{self, BlockRef, Kind};
use tigerchat_core::store::history::Key;
use tigerchat_core::store::history::reader::Direction;
use tigerchat_core::store::history::run::Records;

use self::model::{Action, Fixture, ROOMS, open, shape, steps};

/// Asserts that two forests with the same input agree on every block and on all in-memory state.
fn assert_same(one: &Fixture, other: &Fixture) {
    assert_eq!(one.forest.tree(), other.forest.tree());
    assert!(one.forest.pages().bytes() == other.forest.pages().bytes(), "equal tables");
    let references = |forest: &Forest| forest.references().copied().collect::<Vec<_>>();
    assert_eq!(references(&one.forest), references(&other.forest), "equal blocks at equal addresses");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn messages_are_read_back_through_every_kind_of_page(steps in steps(500), seed: u64, erasures in 0u32..4) {
        let shape = ForestShape { erasures_per_work: erasures * 5, fan_out: 2 + erasures, ..shape() };
        let mut fixture = Fixture::new(shape, seed, 8, true);
        for part in steps.chunks(97) {
            fixture.play(part).unwrap();
            fixture.check_reads(20);
        }
        fixture.checkpoint().unwrap();
        fixture.check_blocks();
        fixture.check_reads(20);
    }

    /// Three forests: one works all at once from a large cache, one incrementally with reordered reads and
    /// writes, and one restarts after every checkpoint.
    #[test]
    fn h39_a_checkpoint_follows_from_the_log_alone(steps in steps(400), seed: u64) {
        let shape = ForestShape { fan_out: 2 + (seed % 4) as u32, ..shape() };
        let mut quick = Fixture::new(shape.clone(), 1, 500, false);
        let mut slow = Fixture::new(shape.clone(), seed, 0, true);
        let mut again = Fixture::new(shape, seed ^ 1, 0, false);
        for part in steps.split(|step| matches!(step, Action::End)) {
            for fixture in [&mut quick, &mut slow, &mut again] {
                fixture.play(part).unwrap();
                fixture.checkpoint().unwrap();
                fixture.check_blocks();
            }
            prop_assert_eq!(&quick.made, &slow.made);
            prop_assert_eq!(&quick.made, &again.made);
            assert_same(&quick, &slow);
            again = again.restart();
            assert_same(&quick, &again);
        }
        again.check_reads(20);
    }

    /// Checkpoint work overlaps with ops, as in production.
    #[test]
    fn h39_concurrent_ops_do_not_change_a_checkpoint(steps in steps(400), seed: u64) {
        let mut worlds = [Fixture::new(shape(), seed, 0, true), Fixture::new(shape(), seed ^ 9, 30, true)];
        for fixture in &mut worlds {
            fixture.play(&steps).unwrap();
            fixture.checkpoint().unwrap();
        }
        prop_assert_eq!(&worlds[0].made, &worlds[1].made);
        assert_same(&worlds[0], &worlds[1]);
    }
}

/// A deterministic list of steps that includes every kind.
fn mixed_steps(seed: u64, count: usize) -> Vec<Action> {
    let mut rng = disk::Rng(seed);
    let step = |_| match rng.below(20) {
        0 => Action::Cut { room: rng.below(ROOMS as usize) as u32, left: rng.below(20) as u64 },
        1 => Action::Erase { room: rng.below(ROOMS as usize) as u32, back: rng.below(20) as u64 },
        2..5 => Action::Set { slot: rng.below(200) as u32, value: rng.below(256) as u8 },
        5 => Action::End,
        _ => Action::Append { room: rng.below(ROOMS as usize) as u32, size: rng.below(700) },
    };
    (0..count).map(step).collect()
}

/// While the superblock write is delayed, the disk asserts that no write touches the durable checkpoint, and a
/// power loss shows that it is intact.
#[test]
fn h36_nothing_of_the_durable_checkpoint_is_overwritten_before_the_next_is_durable() {
    for seed in 0..20 {
        let mut fixture = Fixture::new(shape(), seed, 8, true);
        for part in mixed_steps(seed, 600).chunks(60) {
            fixture.play(part).unwrap();
            fixture = fixture.restart();
            if fixture.durable.is_some() {
                fixture.check_blocks();
            }
            fixture.check_reads(3);
        }
        assert!(fixture.durable.is_some(), "seed {seed}");
    }
}

/// Changes any metadata byte and fixes all digests. The checkpoint is rejected or opens, and nothing panics.
#[test]
fn h38_invalid_metadata_with_valid_digests_never_panics() {
    let mut fixture = Fixture::new(shape(), 3, 8, true);
    fixture.play(&mixed_steps(8, 500)).unwrap();
    let checkpoint = fixture.checkpoint().unwrap();
    let mut payloads = Vec::new();
    let mut opening = Opening::new(shape(), checkpoint);
    while let Some(reference) = opening.wanted().first().copied() {
        payloads.push((reference, fixture.disk.read(&reference).unwrap()));
        opening.give(&payloads.last().unwrap().1).unwrap();
    }
    let (mut rng, mut opened) = (disk::Rng(1), 0);
    for round in 0..4000 {
        let mut forged = payloads.clone();
        let which = round % forged.len();
        let body = forged[which].1.len() - 32;
        let at = 32 + if rng.below(2) == 0 { rng.below(body) } else { rng.below(body.min(60)) };
        forged[which].1[at] ^= [1, 0x80, 0xFF, 7][rng.below(4)];
        let root = make_fit(&mut forged, which);
        let mut opening = Opening::new(shape(), Checkpoint { root, ..checkpoint });
        while let Some(reference) = opening.wanted().first().copied() {
            let found = forged.iter().find(|(known, _)| *known == reference);
            if found.is_none_or(|(_, payload)| opening.give(payload).is_err()) {
                break;
            }
        }
        let is_open = opening.done().is_some();
        opened += u32::from(is_open);
        let kind = payloads[which].1[4];
        assert!(
            !is_open || kind != Kind::Root as u8 && kind != Kind::FreeSet as u8,
            "block {which}, byte {at}"
        );
    }
    assert!((1..3000).contains(&opened), "{opened} opened: changed pages do, changed names do not");
}

/// Recomputes a changed block's digest and propagates it up to the root, which is the first block.
fn make_fit(blocks: &mut [(BlockRef, Vec<u8>)], which: usize) -> BlockRef {
    let old = blocks[which].0.digest.0;
    blocks[which].0 = block::finish(&shape().grid, &mut blocks[which].1);
    let new = blocks[which].0.digest.0;
    for above in 0..which {
        let names = blocks[above].1.windows(32).position(|window| window == old);
        if let Some(at) = names {
            blocks[above].1[at..at + 32].copy_from_slice(&new);
            return make_fit(blocks, above);
        }
    }
    blocks[0].0
}

/// Cuts the power before each write in turn, and continues from the superblock's checkpoint.
#[test]
fn h37_a_crash_at_any_write_of_a_checkpoint_loses_nothing_that_was_durable() {
    let steps = mixed_steps(5, 330);
    let mut intact = Fixture::new(shape(), 3, 8, true);
    intact.play(&steps).unwrap();
    let last = intact.checkpoint().unwrap();
    let writes = intact.disk.writes;
    assert!(writes > 150, "{writes} writes are something");
    for point in 0..writes {
        let mut fixture = Fixture::new(shape(), 3, 8, true);
        fixture.writes_left = point;
        assert!(
            fixture.play(&steps).and_then(|()| fixture.checkpoint().map(|_| ())).is_err(),
            "point {point}"
        );
        let mut fixture = fixture.restart();
        // Exactly the state of that checkpoint,
        assert_eq!(
            fixture.durable.as_ref().map(|(_, model)| model),
            Some(&fixture.model).filter(|model| model.op > 0)
        );
        if fixture.durable.is_some() {
            fixture.check_blocks();
        }
        fixture.check_reads(5);
        // and from there on the same checkpoints as if nothing had happened.
        let op = fixture.model.op as usize;
        fixture.play(&steps[op..]).unwrap();
        assert_eq!(fixture.checkpoint().unwrap(), last, "point {point}");
        assert_eq!(fixture.made, intact.made, "point {point}");
    }
}

#[test]
fn a_checkpoint_can_be_opened_repeatedly() {
    let mut fixture = Fixture::new(shape(), 3, 8, true);
    fixture.play(&mixed_steps(8, 700)).unwrap();
    let checkpoint = fixture.checkpoint().unwrap();
    let forest = open(&fixture.disk, shape(), checkpoint);
    assert_eq!(forest.tail(), fixture.model.op.to_le_bytes());
    assert_eq!(forest.newest(), Some(checkpoint));
    assert_eq!(forest.tree(), fixture.forest.tree());
}

/// Damages each block that opening reads. It is rejected, never treated as empty, and the intact copy still
/// opens.
#[test]
fn h38_damaged_metadata_is_refused_without_further_loss() {
    let mut fixture = Fixture::new(shape(), 3, 8, true);
    fixture.play(&mixed_steps(8, 500)).unwrap();
    let checkpoint = fixture.checkpoint().unwrap();
    let mut wanted = vec![];
    let mut opening = Opening::new(shape(), checkpoint);
    while let Some(reference) = opening.wanted().first().copied() {
        let payload = fixture.disk.read(&reference).unwrap();
        let mut disk = fixture.disk.clone();
        disk.flip(&reference, wanted.len() * 7919);
        assert!(disk.read(&reference).is_err(), "the disk's own check");
        for at in (0..payload.len()).step_by(61) {
            let mut damaged = payload.clone();
            damaged[at] ^= 0x20;
            let mut other = Opening::new(shape(), checkpoint);
            wanted.iter().for_each(|earlier: &Vec<u8>| other.give(earlier).unwrap());
            assert!(other.give(&damaged).is_err(), "and what comes from elsewhere");
        }
        opening.give(&payload).unwrap();
        wanted.push(payload);
    }
    assert_eq!(opening.done().unwrap().newest(), Some(checkpoint));
    assert!(wanted.len() > 8, "{} blocks were opened", wanted.len());
}

/// Under steady retention the file reaches a size and keeps it.
#[test]
fn a_file_does_not_grow_without_bound_under_steady_retention() {
    let mut fixture = Fixture::new(shape(), 3, 8, false);
    let mut highest = Vec::new();
    for round in 0..240 {
        for index in 0..24 {
            fixture.step(Action::Append { room: (index * 5 + round) % ROOMS, size: 300 }).unwrap();
        }
        (0..ROOMS).for_each(|room| fixture.step(Action::Cut { room, left: 60 }).unwrap());
        fixture.checkpoint().unwrap();
        highest.push(fixture.forest.free_set().highest());
        let (dead, records) = (fixture.forest.tree().dead, fixture.forest.tree().records());
        assert!(dead * 2 <= records, "round {round}: {dead} of {records} are dead");
    }
    // 360 messages of 372 bytes are 34 blocks.
    let settled = highest[60..].iter().max().unwrap();
    assert!(*settled <= *highest[..60].iter().max().unwrap() + 8, "it settled: {highest:?}");
    assert!(*settled < 34 * 4, "{settled} blocks for 34");
    fixture.check_blocks();
    fixture.check_reads(50);
}

/// With a high fan-out, the remains of sweeps share a level with newer runs, and must not starve those of
/// sweeps.
#[test]
fn leftovers_of_a_sweep_do_not_starve_other_sweeps() {
    let mut fixture = Fixture::new(ForestShape { fan_out: 24, ..shape() }, 3, 8, false);
    for round in 0..150 {
        for index in 0..60 {
            // The last room gets few messages, so part of each interval is retained for long.
            let room = if index == 0 { ROOMS - 1 } else { index % (ROOMS - 1) };
            fixture.step(Action::Append { room, size: 300 }).unwrap();
        }
        (0..ROOMS).for_each(|room| fixture.step(Action::Cut { room, left: 36 }).unwrap());
        fixture.checkpoint().unwrap();
        let (dead, records) = (fixture.forest.tree().dead, fixture.forest.tree().records());
        // Two intervals' worth of messages may have expired since the last sweep.
        assert!(dead <= records / 4 + 120, "round {round}: {dead} of {records} are dead");
    }
    fixture.check_blocks();
    fixture.check_reads(50);
}

/// Compaction never reaches a level's oldest runs, so sweeps clean them.
#[test]
fn expired_messages_leave_the_disk_without_a_merge() {
    let mut fixture = Fixture::new(shape(), 3, 8, false);
    for _ in 0..64 {
        (0..24).for_each(|index| fixture.step(Action::Append { room: index % ROOMS, size: 300 }).unwrap());
        fixture.checkpoint().unwrap();
    }
    // Every level now has at most one run, and none will ever be compacted with another.
    for _ in 0..400 {
        fixture.checkpoint().unwrap();
    }
    assert!(fixture.forest.tree().levels.iter().all(|level| level.runs.len() <= 1 && level.job.is_none()));
    let before = fixture.forest.references().count();
    (0..ROOMS).for_each(|room| fixture.step(Action::Cut { room, left: 2 }).unwrap());
    for _ in 0..100 {
        fixture.checkpoint().unwrap();
    }
    let after = fixture.forest.references().count();
    assert!(before > 140 && after < 20, "from {before} blocks to {after}");
    fixture.check_reads(20);
}

/// Old data may be in a compaction for as many intervals as it spans, and nothing else removes it meanwhile.
#[test]
fn expired_messages_leave_the_disk_soon_during_a_merge() {
    let mut fixture = Fixture::new(ForestShape { fan_out: 6, ..shape() }, 3, 8, false);
    let interval = |fixture: &mut Fixture| {
        (0..24).for_each(|index| fixture.step(Action::Append { room: index % ROOMS, size: 300 }).unwrap());
        fixture.checkpoint().unwrap();
    };
    while fixture.forest.tree().levels.get(1).is_none_or(|level| level.job.is_none()) {
        interval(&mut fixture);
    }
    let before = fixture.forest.references().count();
    for _ in 0..12 {
        (0..ROOMS).for_each(|room| fixture.step(Action::Cut { room, left: 8 }).unwrap());
        interval(&mut fixture);
    }
    assert!(fixture.forest.tree().levels[1].job.is_none(), "a third of the 36 intervals is enough");
    let after = fixture.forest.references().count();
    assert!(after * 4 < before, "from {before} blocks to {after}");
    fixture.check_blocks();
    fixture.check_reads(20);
}

/// Replicas that restart during expedited work make the same checkpoints as those that do not.
#[test]
fn h39_expedited_work_resumes_after_a_restart() {
    let made = |restarts: bool| {
        let mut fixture = Fixture::new(shape(), 3, 8, false);
        fixture.play(&mixed_steps(8, 700)).unwrap();
        (0..3).for_each(|back| fixture.step(Action::Erase { room: 1, back }).unwrap());
        let until = fixture.forest.hurry();
        fixture.checkpoint().unwrap();
        if restarts {
            fixture = fixture.restart();
            fixture.forest.hurry_until(until);
        }
        for _ in 0..12 {
            fixture.checkpoint().unwrap();
        }
        fixture.made
    };
    assert_eq!(made(false), made(true));
}

/// A nearly full grid reports that in advance. Reads continue, and cuts free space again.
#[test]
fn h35_a_full_grid_is_predicted_and_retention_frees_space() {
    let full = ForestShape { grid: GridShape { blocks_max: 260, ..shape().grid }, ..shape() };
    let mut fixture = Fixture::new(full, 3, 8, true);
    let interval = 30 * 900;
    for round in 0..4 {
        let mut count = 0;
        while fixture.forest.has_room(interval) {
            for index in 0..30 {
                fixture.step(Action::Append { room: index % ROOMS, size: 800 }).unwrap();
            }
            fixture.checkpoint().unwrap();
            count += 30;
        }
        assert!(count >= 90, "round {round}: {count} messages found room");
        fixture.check_blocks();
        fixture.check_reads(5);
        (0..ROOMS).for_each(|room| fixture.step(Action::Cut { room, left: 1 }).unwrap());
        for _ in 0..20 {
            fixture.checkpoint().unwrap();
        }
        assert!(fixture.forest.has_room(interval), "round {round}: space came back");
    }
}

/// A caller that obeys `is_full` never runs out of blocks, and gets the same answer after a restart.
#[test]
fn h35_whether_the_grid_is_full_follows_from_the_log_and_is_known_in_time() {
    let full = ForestShape { grid: GridShape { blocks_max: 430, ..shape().grid }, ..shape() };
    let mut fixture = Fixture::new(full.clone(), 3, 8, false);
    let mut rounds = [0, 0];
    for round in 0..200 {
        let is_full = fixture.forest.is_full();
        rounds[usize::from(is_full)] += 1;
        for index in 0..if is_full { 0 } else { 30 } {
            fixture.step(Action::Append { room: index % ROOMS, size: 800 }).unwrap();
        }
        if round % 40 == 39 {
            (0..ROOMS).for_each(|room| fixture.step(Action::Cut { room, left: 1 }).unwrap());
        }
        fixture.checkpoint().expect("it was seen coming");
        let checkpoint = fixture.forest.newest().unwrap();
        assert_eq!(open(&fixture.disk, full.clone(), checkpoint).admits(), fixture.forest.admits());
    }
    assert!(rounds[0] >= 20 && rounds[1] >= 20, "{rounds:?}");
    fixture.check_blocks();
}

/// With read-ahead, a compaction waits only for the first blocks of its inputs.
#[test]
fn a_merge_does_not_wait_for_blocks_that_were_read_ahead() {
    let mut worlds = [false, true].map(|ahead| {
        let mut fixture = Fixture::new(shape(), 3, 0, false);
        fixture.reads_ahead = ahead;
        fixture
    });
    for fixture in &mut worlds {
        for _ in 0..60 {
            for index in 0..100 {
                fixture.step(Action::Append { room: index % ROOMS, size: 250 + index as usize }).unwrap();
            }
            fixture.checkpoint().unwrap();
        }
    }
    let [late, ahead] = &worlds;
    assert_same(late, ahead);
    assert!(late.waits > 300 && ahead.waits * 3 < late.waits, "{} and {}", late.waits, ahead.waits);
    ahead.check_blocks();
}

/// Without retention, disk use stays close to the bytes appended, even during compactions.
#[test]
fn merges_take_hardly_any_space_of_their_own() {
    let mut fixture = Fixture::new(shape(), 3, 8, false);
    let mut count = 0;
    for round in 0..160 {
        for index in 0..25 {
            fixture.step(Action::Append { room: index % ROOMS, size: 250 + index as usize }).unwrap();
            count += 68 + 4 + 250 + index as usize;
        }
        fixture.checkpoint().unwrap();
        if round % 5 == 0 {
            fixture.check_reads(2);
        }
        if round % 7 == 0 {
            // Also for a compaction whose inputs have lost the start of their indexes.
            let checkpoint = fixture.forest.newest().unwrap();
            assert!(
                open(&fixture.disk, shape(), checkpoint).tree() == fixture.forest.tree(),
                "round {round}"
            );
        }
        // A block may end up to a record early; index, pages and trailer come on top.
        let used = fixture.forest.references().count();
        let bound = count / (4000 - 350) * 106 / 100 + 30;
        assert!(used <= bound, "round {round}: {used} blocks for {count} bytes");
    }
    let levels = &fixture.forest.tree().levels;
    assert!(levels.len() >= 5, "merges of merges took place");
    assert!(levels.iter().all(|level| level.runs.len() <= 4), "no level has more than twice the fan-out");
    // The tree counts all records of blocks that a compaction has partly consumed.
    let records: u64 = (0..ROOMS).map(|room| fixture.model.head(room)).sum();
    let jobs = levels.iter().filter(|level| level.job.is_some()).count() as u64;
    assert!((records..=records + jobs * 2 * 13).contains(&fixture.forest.tree().records()), "none is lost");
    fixture.check_reads(100);
}

/// An erased message is hidden at once, absent from the next checkpoint, and soon gone from the whole disk: old
/// copies, compaction blocks, short and long messages, and across crashes.
#[test]
fn an_erased_message_leaves_the_disk_within_a_bound() {
    let mut copies = 0;
    for seed in 0..6 {
        let mut fixture = Fixture::new(shape(), seed, 8, seed % 2 == 0);
        let steps: Vec<Action> =
            mixed_steps(seed, 700).into_iter().filter(|step| !matches!(step, Action::Cut { .. })).collect();
        fixture.play(&steps).unwrap();
        let mut rng = disk::Rng(seed);
        if seed % 2 == 1 {
            // The data shrinks, leaving old copies beyond the blocks in use.
            (0..ROOMS).for_each(|room| fixture.step(Action::Cut { room, left: 25 }).unwrap());
            for _ in 0..60 {
                fixture.checkpoint().unwrap();
            }
        }
        while !fixture.forest.view().erased.iter().all(|keys| keys.is_empty()) {
            fixture.checkpoint().unwrap();
        }
        let mut erased = Vec::new();
        for _ in 0..7 {
            let room = rng.below(ROOMS as usize) as u32;
            let (first, head) = (fixture.model.first(room), fixture.model.head(room));
            erased.push((room, first + rng.below((head - first + 1) as usize) as u64));
        }
        let before = erased.len();
        erased.extend(in_two_places(&fixture));
        copies += erased.len() - before;
        assert!(erased.len() <= 16, "as many as one work goes after");
        for (room, seq) in &erased {
            let (room, back) = (*room, fixture.model.head(*room) - seq);
            fixture.step(Action::Erase { room, back }).unwrap();
            fixture.check_page(room, 1, Direction::Up, u32::MAX);
        }
        fixture.checkpoint().unwrap();
        if seed % 3 == 0 {
            fixture = fixture.restart();
        }
        // Search for messages that were never erased, to prove that the search works.
        let kept = |room: u32, seq: u64| {
            seq >= fixture.model.first(room) && !fixture.model.rooms[&room][seq as usize - 1].is_erased
        };
        let others: Vec<_> = (0..ROOMS).flat_map(|room| (1..30).map(move |seq| (room, seq))).collect();
        let others: Vec<_> = others.into_iter().filter(|(room, seq)| kept(*room, *seq)).collect();
        let needle = |(room, seq): (u32, u64)| format!("<{room}.{seq}>");
        let payloads: Vec<Vec<u8>> =
            fixture.forest.references().map(|reference| fixture.disk.read(reference).unwrap()).collect();
        let named = |needle: &str| payloads.iter().any(|payload| contains(payload, needle.as_bytes()));
        erased.iter().for_each(|message| assert!(!named(&needle(*message)), "seed {seed}: {message:?}"));
        assert!(others.iter().all(|message| named(&needle(*message))), "seed {seed}: others are there");

        let mut checkpoints = 0;
        while fixture.forest.is_wiping() {
            fixture.checkpoint().unwrap();
            checkpoints += 1;
        }
        assert!(checkpoints <= 130, "{checkpoints} checkpoints to wipe");
        erased
            .iter()
            .for_each(|message| assert!(!fixture.disk.contains(needle(*message).as_bytes()), "{message:?}"));
        fixture.check_blocks();
        fixture.check_reads(20);
    }
    assert!(copies >= 6, "some of them lay in two places");
}

/// Messages that are both in a compaction's output and in a partly consumed input block.
fn in_two_places(fixture: &Fixture) -> Vec<(u32, u64)> {
    let mut found = Vec::new();
    for job in fixture.forest.tree().levels.iter().filter_map(|level| level.job.as_ref()) {
        let partly = job.inputs.iter().filter_map(|input| input.run.entries.get(input.consumed));
        let keys = partly.map(|entry| entry.first).filter(|key| *key < job.position);
        found.extend(
            keys.map(|key| (key.room, key.seq)).filter(|(room, seq)| *seq >= fixture.model.first(*room)),
        );
    }
    found
}

/// After the data shrinks, old copies lie beyond the blocks in use.
#[test]
fn a_wipe_covers_blocks_beyond_those_in_use() {
    let mut fixture = Fixture::new(shape(), 3, 8, false);
    for round in 0..64 {
        (0..24).for_each(|index| fixture.step(Action::Append { room: index % 5, size: 500 }).unwrap());
        if round < 50 && round % 7 == 0 {
            fixture.step(Action::Append { room: 5, size: 800 }).unwrap();
        }
        fixture.checkpoint().unwrap();
    }
    (0..5).for_each(|room| fixture.step(Action::Cut { room, left: 0 }).unwrap());
    for _ in 0..300 {
        fixture.checkpoint().unwrap();
    }
    let head = fixture.model.head(5);
    (0..head).for_each(|back| fixture.step(Action::Erase { room: 5, back }).unwrap());
    fixture.checkpoint().unwrap();
    assert!(
        (1..=head).any(|seq| fixture.disk.contains(format!("<5.{seq}>").as_bytes())),
        "old copies are there"
    );
    while fixture.forest.is_wiping() {
        fixture.checkpoint().unwrap();
    }
    assert!(!(1..=head).any(|seq| fixture.disk.contains(format!("<5.{seq}>").as_bytes())), "none is left");
    fixture.check_reads(5);
}

/// A message erased in a partly consumed input block is, or will be, in the compaction's output too.
#[test]
fn a_message_stored_twice_is_erased_in_both_places() {
    for erasures_per_work in [0, 16] {
        let shape = ForestShape { erasures_per_work, erasures_max: 5000, ..shape() };
        let (mut fixture, mut erased) = (Fixture::new(shape, 3, 8, false), 0);
        for _ in 0..60 {
            (0..40).for_each(|index| fixture.step(Action::Append { room: index % 3, size: 600 }).unwrap());
            let mut keys = Vec::new();
            for job in fixture.forest.tree().levels.iter().filter_map(|level| level.job.as_ref()) {
                for input in &job.inputs {
                    let Some(entry) = input.run.entries.get(input.consumed) else { continue };
                    let (key, at) = (entry.first, job.position);
                    // Before the compaction's position, or in its next step.
                    keys.extend((key < at && erasures_per_work > 0).then_some((key.room, key.seq)));
                    let next =
                        (at.seq..at.seq.saturating_add(40)).filter(|seq| *seq < fixture.model.head(at.room));
                    let next = next.filter(|_| key < at && erasures_per_work == 0);
                    keys.extend(next.map(|seq| (at.room, seq)));
                }
            }
            for (room, seq) in &keys {
                fixture.step(Action::Erase { room: *room, back: fixture.model.head(*room) - seq }).unwrap();
            }
            erased += keys.len();
            fixture.step(Action::End).unwrap();
            // What the previous checkpoint's compactions dropped is no longer hidden explicitly, but its old
            // copy remains.
            for room in 0..3 {
                fixture.check_page(room, u64::MAX, Direction::Down, u32::MAX);
            }
            fixture.complete().unwrap();
            let payloads: Vec<Vec<u8>> =
                fixture.forest.references().map(|reference| fixture.disk.read(reference).unwrap()).collect();
            for (room, seq) in keys.iter().filter(|_| erasures_per_work > 0) {
                let needle = format!("<{room}.{seq}>");
                assert!(!payloads.iter().any(|payload| contains(payload, needle.as_bytes())), "{needle}");
            }
        }
        assert!(erased > 40, "{erased} were erased");
    }
}

/// An erased message keeps its content digest, which is longer than a short content, so a full block may split.
/// If a compaction had partly consumed it, the first half may be exhausted as soon as it is read, and a small
/// step may do nothing else. The position must then stay, whichever blocks were read: a compaction never moves
/// backward.
#[test]
fn h39_a_merge_keeps_its_position_when_an_erasure_splits_a_block() {
    let mut stalled = 0;
    // This many concurrent erasures need space.
    let grid = GridShape { blocks_max: 9000, ..shape().grid };
    for seed in 0..6 {
        let shape = ForestShape { fan_out: 4, erasures_max: 5000, erasures_per_work: 500, grid, ..shape() };
        let mut worlds = [Fixture::new(shape.clone(), 1, 500, false), Fixture::new(shape, seed, 0, true)];
        for round in 0..70 {
            let before = merges(&worlds[0]);
            for fixture in &mut worlds {
                (0..27 + seed as u32)
                    .for_each(|index| fixture.step(Action::Append { room: index % 3, size: 9 }).unwrap());
                let keys = if round % 2 == 0 { partly_handled(fixture) } else { Vec::new() };
                for (room, seq) in keys {
                    fixture.step(Action::Erase { room, back: fixture.model.head(room) - seq }).unwrap();
                }
                fixture.checkpoint().unwrap();
                for (now, then) in merges(fixture).iter().zip(&before) {
                    let is_same = now.0 == then.0;
                    assert!(
                        !is_same || now.1 >= then.1,
                        "seed {seed}, round {round}: {now:?} after {then:?}"
                    );
                    stalled += u32::from(now == then && now.0 > 0);
                }
            }
            assert_eq!(worlds[0].made, worlds[1].made, "seed {seed}, round {round}");
        }
        worlds.iter_mut().for_each(|fixture| fixture.check_reads(20));
    }
    assert!(stalled > 10, "{stalled} steps ended where they began");
}

/// Each level's compaction deadline and position.
fn merges(fixture: &Fixture) -> Vec<(u64, Key)> {
    let jobs = fixture.forest.tree().levels.iter().map(|level| level.job.as_ref());
    jobs.map(|job| job.map_or((0, Key::MIN), |job| (job.due, job.position))).collect()
}

/// All messages in blocks that compactions have partly consumed.
fn partly_handled(fixture: &Fixture) -> Vec<(u32, u64)> {
    let mut keys = Vec::new();
    for job in fixture.forest.tree().levels.iter().filter_map(|level| level.job.as_ref()) {
        for input in &job.inputs {
            let partly = input.run.entries.get(input.consumed).filter(|entry| entry.first < job.position);
            let Some(entry) = partly else { continue };
            let payload = fixture.disk.read(&entry.reference).unwrap();
            let block = block::check(&shape().grid, &entry.reference, &payload).unwrap();
            keys.extend(Records::new(block.body).map(|record| (record.room, record.seq)));
        }
    }
    keys
}

/// If a checkpoint handles few erasures, compactions drop some of the others, whose old copy stays in use while
/// its block is partly consumed. Regression: the next wipe skipped such a block, and all replicas reported
/// clean.
#[test]
fn data_reported_as_cleared_is_gone() {
    let mut seen = 0;
    for erasures_per_work in [0, 1, 2] {
        let shape = ForestShape { erasures_per_work, erasures_max: 5000, ..shape() };
        let (mut fixture, mut rng) = (Fixture::new(shape, 3, 8, false), disk::Rng(7));
        // Contents that may still exist, each with the op of the first checkpoint without it.
        let mut erased: Vec<(String, u64)> = Vec::new();
        for round in 0..160 {
            (0..20).for_each(|index| fixture.step(Action::Append { room: index % 3, size: 600 }).unwrap());
            let mut now = Vec::new();
            for room in (0..3).filter(|_| round < 100 && round % 3 == 0) {
                let head = fixture.model.head(room);
                let seq = head - (rng.below(head as usize) as u64).min(200).min(head - 1);
                fixture.step(Action::Erase { room, back: head - seq }).unwrap();
                now.push(format!("<{room}.{seq}>"));
            }
            let op = fixture.checkpoint().unwrap().op;
            erased.extend(now.into_iter().map(|needle| (needle, op)));
            let cleared = fixture.forest.cleared();
            erased.retain(|(needle, op)| {
                let is_cleared = *op <= cleared;
                seen += u32::from(is_cleared);
                assert!(
                    !is_cleared || !fixture.disk.contains(needle.as_bytes()),
                    "{needle}, {erasures_per_work} for each work: erased before {op}, cleared up to {cleared}"
                );
                !is_cleared
            });
        }
        assert!(erasures_per_work == 0 || erased.is_empty(), "{erased:?} are never said to be gone");
    }
    assert!(seen > 150, "{seen} were said to be gone");
}

fn contains(bytes: &[u8], needle: &[u8]) -> bool {
    bytes.windows(needle.len()).any(|window| window == needle)
}

/// Other erasures, in lower-numbered rooms, keep arriving faster than a checkpoint handles them.
#[test]
fn an_erasure_meets_its_bound_despite_other_erasures() {
    // Hardly anything is merged.
    let shape = ForestShape { erasures_per_work: 2, fan_out: 60, ..shape() };
    let mut fixture = Fixture::new(shape, 3, 8, false);
    for _ in 0..20 {
        for room in 0..ROOMS {
            (0..10).for_each(|_| fixture.step(Action::Append { room, size: 300 }).unwrap());
        }
        fixture.checkpoint().unwrap();
    }
    fixture.step(Action::Erase { room: ROOMS - 1, back: 20 }).unwrap();
    let (erased, victim) = (fixture.model.op, format!("<{}.180>", ROOMS - 1));
    assert!(fixture.disk.contains(victim.as_bytes()));
    let mut checkpoints = 0;
    while fixture.forest.cleared() < erased {
        (0..5).for_each(|nth| fixture.step(Action::Erase { room: 0, back: checkpoints * 5 + nth }).unwrap());
        fixture.step(Action::Append { room: 1, size: 10 }).unwrap();
        fixture.checkpoint().unwrap();
        checkpoints += 1;
        assert!(checkpoints < 38, "others go first");
    }
    assert!(!fixture.disk.contains(victim.as_bytes()));
    assert!(fixture.forest.cleared() < fixture.model.op, "there is always more to erase");
}
