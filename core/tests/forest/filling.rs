//! Tests that repeatedly fill a grid as far as the forest allows.

use proptest::prelude::*;
use tigerchat_core::store::forest::{Admits, ForestShape};
use tigerchat_core::store::grid::GridShape;
use tigerchat_core::store::history::Key;

use super::disk::Rng;
use super::model::{Action, Fixture, ROOMS, shape};

/// Bytes of a record apart from its content.
const HEAD: usize = 68 + 4;

/// Record bytes of the largest possible interval, and of a quiet one.
const MOST: u64 = 27_000;
const FEW: u64 = 3_000;

/// The parameters of one fill test.
#[derive(Clone, Copy, Debug)]
struct Filling {
    fan_out: u32,
    blocks: u64,
    /// Maximum record size in bytes.
    record_max: u32,
    /// Bytes of the messages of each room.
    sizes: [usize; ROOMS as usize],
    erases: bool,
    seed: u64,
}

fn filling() -> impl Strategy<Value = Filling> {
    let sizes = |largest: usize| proptest::array::uniform6(prop_oneof![9..largest, Just(largest)]);
    let shape = (2u32..6, 600u64..1500, 300u32..=1000, any::<bool>(), any::<u64>());
    shape.prop_flat_map(move |(fan_out, blocks, record_max, erases, seed)| {
        let sizes = sizes(record_max as usize - HEAD);
        sizes.prop_map(move |sizes| Filling { fan_out, blocks, record_max, sizes, erases, seed })
    })
}

impl Filling {
    /// Appends up to `most` bytes in one interval, interleaving all rooms.
    fn append_interval(&self, fixture: &mut Fixture, rng: &mut Rng, most: u64) {
        let mut left = most;
        loop {
            let room = rng.below(ROOMS as usize);
            let size = (HEAD + self.sizes[room]) as u64;
            if size > left {
                return;
            }
            left -= size;
            fixture.step(Action::Append { room: room as u32, size: self.sizes[room] }).unwrap();
            if self.erases && rng.below(20) == 0 {
                fixture.step(Action::Erase { room: room as u32, back: rng.below(300) as u64 }).unwrap();
            }
        }
    }

    fn fixture(&self) -> Fixture {
        let grid = GridShape { blocks_max: self.blocks, ..shape().grid };
        let shape = ForestShape { grid, fan_out: self.fan_out, record_max: self.record_max, ..shape() };
        Fixture::new(shape, 3, 8, false)
    }

    /// Makes a checkpoint and asserts that the next one will fit, whatever is appended until then.
    fn checkpoint(fixture: &mut Fixture) {
        fixture.checkpoint().unwrap();
        let shape = fixture.forest.shape();
        let most = match fixture.forest.admits() {
            Admits::Anything => MOST,
            Admits::Erasures => u64::from(shape.erasures_max * shape.erasure_bytes),
            Admits::Nothing => 0,
        };
        assert!(fixture.forest.has_room(most));
    }

    /// Erases as many messages as the grid admits, some twice, each with an erasure entry. Returns the count.
    fn erase(fixture: &mut Fixture, rng: &mut Rng) -> usize {
        let size = fixture.forest.shape().erasure_bytes as usize - HEAD;
        let mut erased = 0;
        while erased < 50 {
            let room = rng.below(ROOMS as usize) as u32;
            let (first, head) = (fixture.model.first(room), fixture.model.head(room));
            let back = rng.below((head + 1 - first).min(300) as usize) as u64;
            if !fixture.forest.erase(Key { room, seq: head - back }) {
                break;
            }
            fixture.step(Action::Erase { room, back }).unwrap();
            fixture.step(Action::Append { room, size }).unwrap();
            erased += 1;
        }
        erased
    }

    /// Appends intervals, some of maximum size, until the grid is full. Returns the number of blocks in use.
    fn fill(&self, fixture: &mut Fixture, rng: &mut Rng) -> u64 {
        let mut most = MOST;
        while !fixture.forest.is_full() {
            self.append_interval(fixture, rng, most);
            Self::checkpoint(fixture);
            most = if rng.below(9) == 0 { MOST + FEW - most } else { most };
        }
        // Includes blocks that the last checkpoint freed: dead data counts as of the decision, and much may go
        // at once.
        fixture.forest.free_set().used()
    }

    fn check(&self) {
        let (mut fixture, mut rng) = (self.fixture(), Rng(self.seed));
        let body = shape().grid.body_max() as u64;
        for round in 0..2 {
            let used = self.fill(&mut fixture, &mut rng);
            // The minimum fill of all blocks except those reserved for checkpoint work and erasures.
            let least = (self.blocks - 480) * (body - u64::from(self.record_max)) / body;
            assert!(used >= least, "round {round}: refused with {used} of {} blocks in use", self.blocks);
            // Finishing compactions admit some more, which must not overflow the grid either.
            let (mut erased, mut full) = (0, 0);
            for _ in 0..60 {
                full += usize::from(fixture.forest.is_full());
                if !fixture.forest.is_full() {
                    self.append_interval(&mut fixture, &mut rng, MOST);
                } else if self.erases {
                    erased += Self::erase(&mut fixture, &mut rng);
                }
                Self::checkpoint(&mut fixture);
            }
            assert!(
                !self.erases || erased >= 4 * full,
                "round {round}: {erased} erasures while it was full {full} times"
            );
            (0..ROOMS).for_each(|room| fixture.step(Action::Cut { room, left: 40 }).unwrap());
            let mut waited = 0;
            while fixture.forest.is_full() || waited < 10 {
                Self::checkpoint(&mut fixture);
                waited += 1;
                assert!(waited < 30, "round {round}: what is gone makes no room");
            }
        }
        fixture.check_blocks();
        fixture.check_reads(5);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, ..ProptestConfig::default() })]

    /// A writer that fills every interval while `is_full` allows uses most of the grid, and no checkpoint ever
    /// runs out of blocks (`Fixture` unwraps each step). This holds for records that pack well in append order
    /// and badly in compaction order, with concurrent erasures, and over any idle period. Cutting rooms frees
    /// space again.
    #[test]
    fn h35_most_of_a_grid_is_usable_and_another_checkpoint_always_fits(filling in filling()) {
        filling.check();
    }
}

/// The same where the largest message is a quarter of a block, as it is in production.
#[test]
fn h35_nothing_is_refused_before_seven_tenths_of_a_grid_are_in_use() {
    let (record_max, sizes) = (1000, [100, 200, 300, 400, 500, 600]);
    let filling = Filling { fan_out: 16, blocks: 4000, record_max, sizes, erases: false, seed: 1 };
    let used = filling.fill(&mut filling.fixture(), &mut Rng(1));
    assert!(used * 10 >= filling.blocks * 7, "{used} blocks");
}

/// A quiet shard keeps gaining LSM levels. Their space is reserved from the start, or a full grid could never
/// recover, whatever is cut.
#[test]
fn h35_new_levels_take_no_extra_space() {
    let mut fixture = Fixture::new(ForestShape { fan_out: 2, ..shape() }, 1, 8, false);
    let mut quiet_interval = || {
        fixture.step(Action::Append { room: 0, size: 9 }).unwrap();
        fixture.checkpoint().unwrap();
        (fixture.forest.tree().levels.len(), fixture.forest.blocks_wanted(0))
    };
    let (_, first) = quiet_interval();
    let (levels, last) = (0..60).map(|_| quiet_interval()).last().expect("sixty");
    assert_eq!(levels, 6);
    // The manifest grows a little.
    assert!(last <= first + 4, "{first} blocks at first, {last} with {levels} levels");
}
