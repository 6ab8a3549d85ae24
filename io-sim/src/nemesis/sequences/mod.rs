//! Sequences that interleave faults with users' calls, so that a call meets a particular state of the shard.
//!
//! Each is a function that runs the simulation from one step to the next. Meanwhile users make no calls of their
//! own. A sequence is played either before the random faults begin, where it usually completes, or among them,
//! where it meets more varied states.
//!
//! Invariant: a sequence leaves no fault behind, even if a step times out.

mod idle_failover;
mod returning_primary;
mod stage;
mod stale_reads;

use std::time::Duration;

use tigerchat_core::types::Instant;

use self::stage::Stage;
use crate::faults::Drawn;
use crate::world::World;
use crate::world::random::{ALWAYS, Ppm, Random};

#[derive(Clone, Copy, Debug)]
struct Sequence {
    /// The name in traces.
    label: &'static str,
    /// The share of runs that play it, among those that depose primaries and have three or more replicas.
    runs: Ppm,
    edges_min: u8,
    /// Returns `None` if a step timed out.
    play: fn(&mut Stage<'_, '_>) -> Option<()>,
}

const SEQUENCES: [Sequence; 3] = [
    Sequence {
        label: "reads at a deposed primary",
        runs: 900_000,
        edges_min: 2,
        play: stale_reads::at_deposed_primary,
    },
    Sequence {
        label: "reads at a new primary",
        runs: 350_000,
        edges_min: 1,
        play: stale_reads::at_new_primary,
    },
    Sequence { label: "returning primary", runs: 600_000, edges_min: 1, play: returning_primary::play },
];

/// Played in all runs with idle mode that allow it, before the other faults.
const IDLE_FAILOVER: Sequence =
    Sequence { label: "failover of an idle shard", runs: ALWAYS, edges_min: 1, play: idle_failover::play };

/// The share of sequences that are played before the random faults, unless those are to hit bootstrap.
const BEFORE_FAULTS: Ppm = 700_000;
/// How long such a sequence waits for the shard to serve. Lost frames may delay bootstrap this much.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a later one waits for the users' own calls to be answered.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(50);

/// The sequences that a run has yet to play, each with its earliest time.
#[derive(Debug)]
pub(crate) struct Sequences {
    pending: Vec<(Instant, Sequence)>,
    random: Random,
}

impl Sequences {
    /// `seed` chooses the sequences, and `sub_seed` their steps.
    pub(crate) fn sample(drawn: &Drawn, seed: u64, sub_seed: u64) -> Self {
        let mut random = Random::new(seed, "sequences", 0);
        let mut pending = Vec::new();
        for sequence in SEQUENCES {
            let is_early = random.chance(BEFORE_FAULTS) && !drawn.timing.troubled_birth;
            let later = Instant(0).after(random.duration(&(Duration::from_millis(1)..=drawn.faulty_for / 2)));
            let is_possible = drawn.depositions.is_some()
                && drawn.shape.replicas >= 3
                && drawn.shape.edges >= sequence.edges_min;
            if random.chance(sequence.runs) && is_possible {
                let at = random.index(pending.len() + 1);
                pending.insert(at, (if is_early { Instant(0) } else { later }, sequence));
            }
        }
        Self { pending, random: Random::new(sub_seed, "sequences", 1) }
    }

    /// Plays the sequences that come before the random faults.
    pub(crate) fn play_early(&mut self, world: &mut World<'_>) {
        if idle_failover::is_possible(world) {
            IDLE_FAILOVER.run(world, &mut self.random, BOOTSTRAP_TIMEOUT);
        }
        for (_, sequence) in self.pending.extract_if(.., |(at, _)| *at == Instant(0)) {
            sequence.run(world, &mut self.random, BOOTSTRAP_TIMEOUT);
        }
    }

    /// Plays a sequence whose time has come, if the shard is in a state for it.
    pub(crate) fn play_due(&mut self, world: &mut World<'_>) {
        let due = self.pending.iter().position(|(at, _)| *at <= world.now);
        if let Some(due) = due.filter(|_| stage::is_ready(world, usize::MAX)) {
            self.pending.remove(due).1.run(world, &mut self.random, DRAIN_TIMEOUT);
        }
    }
}

impl Sequence {
    fn run(self, world: &mut World<'_>, random: &mut Random, timeout: Duration) {
        if world.healed || stage::members(world).count() < 2 || !world.admit_fault(self.label) {
            return;
        }
        let calls_left = std::mem::take(&mut world.users.left);
        if let Some(mut stage) = Stage::set(world, random, timeout) {
            (self.play)(&mut stage);
            stage.restore_links(|_| true);
        }
        world.release_frames();
        world.users.left = calls_left;
    }
}
