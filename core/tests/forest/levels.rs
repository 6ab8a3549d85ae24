//! Tests that the LSM tree's levels stay small under any load.

use proptest::prelude::*;
use tigerchat_core::store::forest::ForestShape;
use tigerchat_core::store::grid::GridShape;
use tigerchat_core::store::history::job::Purpose;
use tigerchat_core::store::history::tree::BEHIND;

use super::model::{Action, Fixture, ROOMS, shape};

/// The highest number of runs in a level, excluding those that a compaction is consuming.
fn longest(fixture: &Fixture) -> usize {
    fixture.forest.tree().levels.iter().map(|level| level.runs.len()).max().unwrap_or(0)
}

fn pass(fixture: &mut Fixture, intervals: usize) {
    for _ in 0..intervals {
        (0..20).for_each(|index| fixture.step(Action::Append { room: index % ROOMS, size: 300 }).unwrap());
        fixture.checkpoint().unwrap();
    }
}

/// A file written with a smaller fan-out continues to work with a larger one.
#[test]
fn levels_with_another_fan_out_stay_usable() {
    for (before, after) in [(2, 4), (3, 6)] {
        let mut fixture = Fixture::new(ForestShape { fan_out: before, ..shape() }, 5, 8, false);
        pass(&mut fixture, 95);
        fixture = fixture.restart_as(ForestShape { fan_out: after, ..shape() });
        assert!(
            fixture.forest.tree().levels.iter().any(|level| level.job.is_some()),
            "in the midst of a merge"
        );
        for _ in 0..10 {
            pass(&mut fixture, 10);
            assert!(longest(&fixture) <= 2 * after as usize, "{before} and then {after} runs are merged");
            fixture.check_blocks();
        }
        fixture.check_reads(20);
    }
}

/// A load phase: the number of intervals, messages per interval, and messages that retention then keeps per
/// room.
type Phase = (usize, usize, Option<u64>);

fn phases() -> impl Strategy<Value = Vec<Phase>> {
    let messages = prop_oneof![2 => Just(0usize), 3 => 1usize..4, 2 => 10usize..40, 2 => 100usize..250];
    prop::collection::vec((1usize..50, messages, prop::option::weighted(0.2, 0u64..100)), 1..8)
}

/// Checks the invariants of each level after a checkpoint (`docs/internals/storage/lsm.md`).
fn check_levels(fixture: &Fixture, fan_out: u64) {
    let number = fixture.forest.number();
    for (at, level) in fixture.forest.tree().levels.iter().enumerate() {
        let (runs, merged) = (level.runs.len() as u64, fan_out.pow(at as u32 + 1));
        assert!(runs <= BEHIND * fan_out, "level {at} has {runs} runs");
        let Some(job) = &level.job else { continue };
        assert!(job.due > number + 1, "a job of level {at} was due");
        if job.purpose == Purpose::Merge {
            // It began with the checkpoint that its output was filtered for.
            let begun = job.output.run.totals.filtered;
            assert!(job.due - begun >= merged, "level {at}: due after {} intervals", job.due - begun);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    /// Under any load and retention, each compaction gets as many intervals as it merges and ends in time, so
    /// levels stay small.
    #[test]
    fn merges_end_in_time_for_any_interval_sizes(phases in phases(), fan_out in 2u32..6) {
        let grid = GridShape { blocks_max: 20_000, ..shape().grid };
        let mut fixture = Fixture::new(ForestShape { fan_out, grid, ..shape() }, 5, 8, false);
        for (intervals, messages, left) in phases {
            for _ in 0..intervals {
                for index in 0..messages {
                    fixture.step(Action::Append { room: index as u32 % ROOMS, size: 300 }).unwrap();
                }
                fixture.checkpoint().unwrap();
                check_levels(&fixture, u64::from(fan_out));
            }
            let cut = left.map(|left| (0..ROOMS).map(move |room| Action::Cut { room, left }));
            cut.into_iter().flatten().for_each(|cut| fixture.step(cut).unwrap());
        }
        fixture.check_blocks();
        fixture.check_reads(10);
    }
}
