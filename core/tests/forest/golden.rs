//! Golden digests of checkpoints, which must be byte-identical across builds (I12): replicas of one release run
//! different builds, and an upgraded replica works alongside older ones.
//!
//! Invariant: a checkpoint digest here changes only deliberately, with the rules of a release. It covers the
//! format and order of all blocks, the schedule of compactions, sweeps and wipes, and when the grid counts as
//! full, which decides what the state machine rejects. A build that differs in any of these would diverge from
//! its peers.
//!
//! A second digest covers what the forest reports to its replica: expected work and reads, what it waits for,
//! and erasure progress. Other builds need not match it, but errors there have no immediate symptom, so it too
//! changes only deliberately.

use std::ops::Range;

use tigerchat_core::store::forest::{Admits, ForestShape};
use tigerchat_core::store::grid::GridShape;
use tigerchat_core::wire::entry::Digest;

use super::disk::Rng;
use super::mixed_steps;
use super::model::{Action, Fixture, ROOMS, shape};

/// Records all checkpoints of a scenario, and after each the space that the next one needs.
struct Recorder {
    fixture: Fixture,
    checkpoints: Vec<u8>,
    space: Vec<u8>,
}

impl Recorder {
    fn new(shape: ForestShape) -> Self {
        Self { fixture: Fixture::new(shape, 1, 100, false), checkpoints: Vec::new(), space: Vec::new() }
    }

    fn checkpoint(&mut self) {
        let checkpoint = self.fixture.checkpoint().unwrap();
        let forest = &self.fixture.forest;
        let needed = [0, 1_000, 27_000, 1_000_000].map(|bytes| forest.blocks_needed(bytes));
        let numbers =
            [checkpoint.number, checkpoint.op, checkpoint.root.address, u64::from(forest.is_full())];
        self.checkpoints.extend(checkpoint.root.digest.0);
        numbers.iter().chain(&needed).for_each(|number| self.checkpoints.extend(number.to_le_bytes()));
        self.record();
    }

    fn record(&mut self) {
        let Fixture { forest, expected, waits, given, .. } = &self.fixture;
        let erasing = [forest.cleared(), forest.erased_through(), forest.erasures_seen()];
        let room = [forest.blocks_kept(1_000), forest.blocks_wanted(1_000), forest.high_water()];
        let others = [forest.alive_at_most(), forest.generation(), *waits as u64];
        let read = given.iter().map(|reference| reference.address);
        let numbers = [&expected[..], &erasing, &room, &others].concat().into_iter().chain(read);
        self.space.extend(numbers.flat_map(u64::to_le_bytes));
        let answers = [forest.frees(), forest.is_wiping(), forest.hurries(), forest.has_room(270_000)];
        self.space.extend(answers.map(u8::from));
    }

    fn play(&mut self, steps: &[Action]) {
        for part in steps.split(|step| matches!(step, Action::End)) {
            self.fixture.play(part).unwrap();
            self.checkpoint();
        }
    }

    /// Continues the recording with a new forest.
    fn then(self, shape: ForestShape) -> Self {
        Self { fixture: Self::new(shape).fixture, ..self }
    }

    fn restart(self) -> Self {
        Self { fixture: self.fixture.restart(), ..self }
    }

    fn assert_digests(self, [checkpoints, space]: [&str; 2]) {
        let short =
            |bytes| Digest::of(bytes).0[..8].iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(
            short(&self.checkpoints),
            checkpoints,
            "checkpoints differ from those of other builds of this release"
        );
        assert_eq!(
            short(&self.space),
            space,
            "checkpoints are the same, but the forest tells otherwise of them"
        );
    }
}

/// Messages, tables, cuts and erasures, with levels of two runs and of three.
#[test]
fn h39_checkpoints_match_other_builds() {
    for (fan_out, expected) in
        [(2, ["49f628504c30473f", "f978f4ac8adf6528"]), (3, ["dbd962b147ea75b5", "830501378c987060"])]
    {
        let mut recorder = Recorder::new(ForestShape { fan_out, erasures_per_work: 2 * fan_out, ..shape() });
        recorder.play(&mixed_steps(11, 1_600));
        recorder.fixture.forest.hurry();
        (0..3).for_each(|back| recorder.fixture.step(Action::Erase { room: 1, back }).unwrap());
        (0..12).for_each(|_| recorder.checkpoint());
        recorder.assert_digests(expected);
    }
}

/// Multi-level compactions with multi-block indexes, erasures in them, and then retention, which sweeps what no
/// compaction reaches.
#[test]
fn h39_merges_and_sweeps_match_other_builds() {
    let mut recorder = Recorder::new(shape());
    for round in 0..70 {
        (0..60).for_each(|index| {
            recorder
                .fixture
                .step(Action::Append { room: index % ROOMS, size: 400 + index as usize })
                .unwrap();
        });
        if round > 40 {
            (0..ROOMS).for_each(|room| recorder.fixture.step(Action::Cut { room, left: 200 }).unwrap());
        }
        if round % 4 == 3 {
            // In runs of every age, so that their indexes are rewritten in the middle.
            (1..4).for_each(|far| {
                recorder.fixture.step(Action::Erase { room: round % ROOMS, back: far * 65 }).unwrap();
            });
        }
        recorder.checkpoint();
    }
    recorder.assert_digests(["59e1bc34fec61f67", "a8455990040253a0"]);
}

/// A grid that fills up and recovers after a retention cut.
#[test]
fn h35_a_grid_becomes_full_at_the_same_op_in_all_builds() {
    let grid = GridShape { blocks_max: 430, ..shape().grid };
    let mut recorder = Recorder::new(ForestShape { grid, ..shape() });
    for round in 0..80 {
        let many = if recorder.fixture.forest.is_full() { 0 } else { 30 };
        (0..many).for_each(|index| {
            recorder.fixture.step(Action::Append { room: index % ROOMS, size: 800 }).unwrap();
        });
        if round % 40 == 39 {
            (0..ROOMS).for_each(|room| recorder.fixture.step(Action::Cut { room, left: 1 }).unwrap());
        }
        recorder.checkpoint();
    }
    recorder.assert_digests(["1b1360eb1753169e", "0de6758971ba4f73"]);
}

/// One interval of a grid that is filled, has erasures while full, and is then cut, slightly at first.
fn crowd(fixture: &mut Fixture, rng: &mut Rng, round: u32) {
    for index in 0..if fixture.forest.is_full() { 0 } else { 30 } {
        fixture.step(Action::Append { room: index % ROOMS, size: 650 + rng.below(170) }).unwrap();
    }
    for _ in 0..rng.below(if round > 8 { 40 } else { 2 }) {
        let (room, seen) = (rng.below(ROOMS as usize) as u32, fixture.forest.erasures_seen());
        fixture.step(Action::Erase { room, back: rng.below(60) as u64 }).unwrap();
        if fixture.forest.is_full() && fixture.forest.erasures_seen() > seen {
            fixture.step(Action::Append { room, size: 48 }).unwrap();
        }
    }
    if (19..35).contains(&round) {
        // Stands in for the thousands of erasure entries that would use up their reserve.
        (0..5).for_each(|_| _ = fixture.forest.writer().free.take().unwrap());
    }
    if round > 30 && round.is_multiple_of(2) {
        let room = round % 5;
        let left = fixture.model.head(room) * u64::from(48 - round) / 17;
        fixture.step(Action::Cut { room, left }).unwrap();
    }
}

/// Grids of consecutive sizes, so that every free-block threshold is hit exactly in some of them.
fn boundaries(fan_out: u32, sizes: Range<u64>) -> Recorder {
    let (mut recorder, mut admitted) = (Recorder::new(shape()), Vec::new());
    for blocks_max in sizes {
        let grid = GridShape { blocks_max, ..shape().grid };
        recorder = recorder.then(ForestShape { grid, fan_out, erasures_per_work: 3, ..shape() });
        let mut rng = Rng(blocks_max);
        for round in 0..48 {
            crowd(&mut recorder.fixture, &mut rng, round);
            recorder.checkpoint();
            admitted.push(recorder.fixture.forest.admits());
            if round == 18 {
                recorder = recorder.restart();
            }
        }
    }
    assert!([Admits::Anything, Admits::Erasures, Admits::Nothing].iter().all(|one| admitted.contains(one)));
    recorder
}

#[test]
fn h35_all_builds_agree_at_the_capacity_boundary() {
    boundaries(2, 330..354).assert_digests(["184a8e9a49496129", "3858f0e919caa040"]);
}

#[test]
fn h35_all_builds_agree_at_the_capacity_boundary_with_wider_levels() {
    boundaries(4, 390..414).assert_digests(["dfc4c26d47ec3a9a", "5b816be2db7b8178"]);
}

/// A grid large enough that a wipe takes its share rather than its minimum, with repeatedly rewritten tables.
#[test]
fn h39_wipes_and_tables_of_a_large_grid_match_other_builds() {
    let mut recorder = Recorder::new(ForestShape { fan_out: 5, ..shape() });
    let mut rng = Rng(5);
    for round in 0..90 {
        let fixture = &mut recorder.fixture;
        for index in 0..if round < 24 { 200 } else { rng.below(9) as u32 } {
            fixture.step(Action::Append { room: index % ROOMS, size: 900 }).unwrap();
        }
        for _ in 0..rng.below(if round % 30 == 0 { 200 } else { 5 }) {
            fixture.step(Action::Set { slot: rng.below(200) as u32, value: round }).unwrap();
        }
        match round {
            26 | 50 => (0..ROOMS).for_each(|room| fixture.step(Action::Cut { room, left: 30 }).unwrap()),
            25 | 40 | 45 => fixture.step(Action::EraseMany { room: 2, count: 25 }).unwrap(),
            70 => _ = fixture.forest.hurry(),
            _ => {}
        }
        recorder.checkpoint();
    }
    assert!(recorder.fixture.forest.high_water() > 17 * 64);
    recorder.assert_digests(["1d38e2a125b9fc89", "5f6218925d743efd"]);
}
