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

use super::disk::Dice;
use super::model::{Do, ROOMS, World, shape};
use super::story;

/// Records all checkpoints of a scenario, and after each the space that the next one needs.
struct Pin {
    world: World,
    said: Vec<u8>,
    told: Vec<u8>,
}

impl Pin {
    fn new(shape: ForestShape) -> Self {
        Self { world: World::new(shape, 1, 100, false), said: Vec::new(), told: Vec::new() }
    }

    fn checkpoint(&mut self) {
        let checkpoint = self.world.checkpoint().unwrap();
        let forest = &self.world.forest;
        let needed = [0, 1_000, 27_000, 1_000_000].map(|bytes| forest.blocks_needed(bytes));
        let numbers =
            [checkpoint.number, checkpoint.op, checkpoint.root.address, u64::from(forest.is_full())];
        self.said.extend(checkpoint.root.digest.0);
        numbers.iter().chain(&needed).for_each(|number| self.said.extend(number.to_le_bytes()));
        self.listen();
    }

    fn listen(&mut self) {
        let World { forest, expected, waits, given, .. } = &self.world;
        let erasing = [forest.cleared(), forest.erased_through(), forest.erasures_seen()];
        let room = [forest.blocks_kept(1_000), forest.blocks_wanted(1_000), forest.high_water()];
        let others = [forest.alive_at_most(), forest.generation(), *waits as u64];
        let read = given.iter().map(|reference| reference.address);
        let numbers = [&expected[..], &erasing, &room, &others].concat().into_iter().chain(read);
        self.told.extend(numbers.flat_map(u64::to_le_bytes));
        let answers = [forest.frees(), forest.is_wiping(), forest.hurries(), forest.has_room(270_000)];
        self.told.extend(answers.map(u8::from));
    }

    fn play(&mut self, steps: &[Do]) {
        for part in steps.split(|step| matches!(step, Do::End)) {
            self.world.play(part).unwrap();
            self.checkpoint();
        }
    }

    /// Continues the recording with a new forest.
    fn then(self, shape: ForestShape) -> Self {
        Self { world: Self::new(shape).world, ..self }
    }

    fn restart(self) -> Self {
        Self { world: self.world.restart(), ..self }
    }

    fn is(self, [said, told]: [&str; 2]) {
        let short =
            |bytes| Digest::of(bytes).0[..8].iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(short(&self.said), said, "checkpoints differ from those of other builds of this release");
        assert_eq!(
            short(&self.told),
            told,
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
        let mut pin = Pin::new(ForestShape { fan_out, erasures_per_work: 2 * fan_out, ..shape() });
        pin.play(&story(11, 1_600));
        pin.world.forest.hurry();
        (0..3).for_each(|back| pin.world.step(Do::Erase { room: 1, back }).unwrap());
        (0..12).for_each(|_| pin.checkpoint());
        pin.is(expected);
    }
}

/// Multi-level compactions with multi-block indexes, erasures in them, and then retention, which sweeps what no
/// compaction reaches.
#[test]
fn h39_merges_and_sweeps_match_other_builds() {
    let mut pin = Pin::new(shape());
    for round in 0..70 {
        (0..60)
            .for_each(|say| pin.world.step(Do::Say { room: say % ROOMS, size: 400 + say as usize }).unwrap());
        if round > 40 {
            (0..ROOMS).for_each(|room| pin.world.step(Do::Cut { room, left: 200 }).unwrap());
        }
        if round % 4 == 3 {
            // In runs of every age, so that their indexes are rewritten in the middle.
            (1..4).for_each(|far| pin.world.step(Do::Erase { room: round % ROOMS, back: far * 65 }).unwrap());
        }
        pin.checkpoint();
    }
    pin.is(["59e1bc34fec61f67", "a8455990040253a0"]);
}

/// A grid that fills up and recovers after a retention cut.
#[test]
fn h35_a_grid_becomes_full_at_the_same_op_in_all_builds() {
    let grid = GridShape { blocks_max: 430, ..shape().grid };
    let mut pin = Pin::new(ForestShape { grid, ..shape() });
    for round in 0..80 {
        let many = if pin.world.forest.is_full() { 0 } else { 30 };
        (0..many).for_each(|say| pin.world.step(Do::Say { room: say % ROOMS, size: 800 }).unwrap());
        if round % 40 == 39 {
            (0..ROOMS).for_each(|room| pin.world.step(Do::Cut { room, left: 1 }).unwrap());
        }
        pin.checkpoint();
    }
    pin.is(["1b1360eb1753169e", "0de6758971ba4f73"]);
}

/// One interval of a grid that is filled, has erasures while full, and is then cut, slightly at first.
fn crowd(world: &mut World, dice: &mut Dice, round: u32) {
    for say in 0..if world.forest.is_full() { 0 } else { 30 } {
        world.step(Do::Say { room: say % ROOMS, size: 650 + dice.roll(170) }).unwrap();
    }
    for _ in 0..dice.roll(if round > 8 { 40 } else { 2 }) {
        let (room, seen) = (dice.roll(ROOMS as usize) as u32, world.forest.erasures_seen());
        world.step(Do::Erase { room, back: dice.roll(60) as u64 }).unwrap();
        if world.forest.is_full() && world.forest.erasures_seen() > seen {
            world.step(Do::Say { room, size: 48 }).unwrap();
        }
    }
    if (19..35).contains(&round) {
        // Stands in for the thousands of erasure entries that would use up their reserve.
        (0..5).for_each(|_| _ = world.forest.writer().free.take().unwrap());
    }
    if round > 30 && round.is_multiple_of(2) {
        let room = round % 5;
        let left = world.model.head(room) * u64::from(48 - round) / 17;
        world.step(Do::Cut { room, left }).unwrap();
    }
}

/// Grids of consecutive sizes, so that every free-block threshold is hit exactly in some of them.
fn borders(fan_out: u32, sizes: Range<u64>) -> Pin {
    let (mut pin, mut admitted) = (Pin::new(shape()), Vec::new());
    for blocks_max in sizes {
        let grid = GridShape { blocks_max, ..shape().grid };
        pin = pin.then(ForestShape { grid, fan_out, erasures_per_work: 3, ..shape() });
        let mut dice = Dice(blocks_max);
        for round in 0..48 {
            crowd(&mut pin.world, &mut dice, round);
            pin.checkpoint();
            admitted.push(pin.world.forest.admits());
            if round == 18 {
                pin = pin.restart();
            }
        }
    }
    assert!([Admits::Anything, Admits::Erasures, Admits::Nothing].iter().all(|one| admitted.contains(one)));
    pin
}

#[test]
fn h35_all_builds_agree_at_the_capacity_boundary() {
    borders(2, 330..354).is(["184a8e9a49496129", "3858f0e919caa040"]);
}

#[test]
fn h35_all_builds_agree_at_the_capacity_boundary_with_wider_levels() {
    borders(4, 390..414).is(["dfc4c26d47ec3a9a", "5b816be2db7b8178"]);
}

/// A grid large enough that a wipe takes its share rather than its minimum, with repeatedly rewritten tables.
#[test]
fn h39_wipes_and_tables_of_a_large_grid_match_other_builds() {
    let mut pin = Pin::new(ForestShape { fan_out: 5, ..shape() });
    let mut dice = Dice(5);
    for round in 0..90 {
        let world = &mut pin.world;
        for say in 0..if round < 24 { 200 } else { dice.roll(9) as u32 } {
            world.step(Do::Say { room: say % ROOMS, size: 900 }).unwrap();
        }
        for _ in 0..dice.roll(if round % 30 == 0 { 200 } else { 5 }) {
            world.step(Do::Set { slot: dice.roll(200) as u32, value: round }).unwrap();
        }
        match round {
            26 | 50 => (0..ROOMS).for_each(|room| world.step(Do::Cut { room, left: 30 }).unwrap()),
            25 | 40 | 45 => world.step(Do::EraseMany { room: 2, count: 25 }).unwrap(),
            70 => _ = world.forest.hurry(),
            _ => {}
        }
        pin.checkpoint();
    }
    assert!(pin.world.forest.high_water() > 17 * 64);
    pin.is(["1d38e2a125b9fc89", "5f6218925d743efd"]);
}
