//! The times of the workload's calls and of the faults between regions.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tigerchat_core::types::Instant;

use super::OWN;
use crate::faults::Drawn;
use crate::faults::mix::Mix;
use crate::observe::global::REGIONS;
use crate::world::random::{Ppm, Random};

/// The bursts of calls that every run has.
const BURSTS: usize = 20;
/// Each stage of an operation adds a burst within each of these times, up to a limit for the run.
const ADDED_WITHIN_MS: [u64; 3] = [300, 1_000, 2_500];
const ADDED_MAX: usize = 30;
/// The part of the fault phase in which the regions usually reach their release, and the least time for the steps.
pub(super) const STARTUP: Duration = Duration::from_secs(1);
const SPAN_MIN: Duration = Duration::from_secs(2);
/// The time by which an operation is expected to prolong the faults.
const OPERATION: Duration = Duration::from_secs(3);
/// The longest pause between the steps that are left when the run's cluster heals.
const LATE_PAUSE_MAX: Duration = Duration::from_millis(100);
/// The share of runs with the steps of [`rival_rooms`].
const WITH_RIVAL_ROOMS: Ppm = 80_000;
/// Of the runs that restore a peer, the share with the steps of [`unreachable_erasures`] and [`expired_erasures`].
const WITH_LOST_ERASURES: Ppm = 550_000;
/// The time for which a restored copy is read, and the number of reads.
const READ_FOR: Duration = Duration::from_millis(1_500);
const READS: u32 = 6;
const VISITORS: usize = 4;
/// Long enough for the clients to log in.
const LOGIN: Duration = Duration::from_millis(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Calls,
    Partition,
    RelayCrash,
    /// Of a peer. The run's own cluster is restored by its operator.
    BackUp(usize),
    Restore {
        peer: usize,
        from_newest: bool,
    },
    CutOff {
        region: usize,
        lasting: Duration,
    },
    /// In this region's copy of the first room.
    Erasures(usize),
    Read(usize),
    /// Of the first room's entries.
    BeginExpiry,
    EndExpiry,
    Visitor,
    /// Cuts off the region that follows the first room's home by `offset`.
    Isolation {
        offset: usize,
        lasting: Duration,
    },
    /// Of any region, or of the first room's home.
    Death {
        at_home: bool,
    },
    /// Of the first room.
    Deletion,
    Immutable,
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// Each with the pause before it.
    steps: VecDeque<(Duration, Step)>,
    /// When the last of those steps was due.
    last_at: Instant,
    added_bursts: BTreeSet<Instant>,
    added: usize,
    /// No region dies, and no room is deleted.
    pub(super) keeps_copies: bool,
}

/// A home deletes a room, usually creates it again, and dies. One peer has then had only the old room, and the other only
/// the new one.
fn rival_rooms(deleted_at: Duration) -> [(Duration, Step); 5] {
    let created_at = deleted_at + Duration::from_millis(100);
    let lasting = Duration::from_millis(1_500);
    [
        (Duration::ZERO, Step::Isolation { offset: 1, lasting: created_at }),
        (deleted_at, Step::Isolation { offset: 2, lasting }),
        (deleted_at, Step::Deletion),
        (created_at, Step::Calls),
        (deleted_at + lasting * 9 / 10, Step::Death { at_home: true }),
    ]
}

fn some_peer(random: &mut Random) -> usize {
    OWN + 1 + random.index(REGIONS.len() - 1)
}

fn restore_and_read(peer: usize, at: Duration) -> impl Iterator<Item = (Duration, Step)> {
    let reads = (1..=READS).map(move |read| (at + READ_FOR * read / READS, Step::Read(peer)));
    reads.chain([(at, Step::Restore { peer, from_newest: true })])
}

/// A restored peer catches up with one region, while only the other has some erasures.
fn unreachable_erasures(at: Duration, random: &mut Random) -> Vec<(Duration, Step)> {
    let peer = some_peer(random);
    let region = (peer + 1 + random.index(2)) % REGIONS.len();
    let erasing = Duration::from_millis(150);

    let mut steps = vec![
        (at, Step::BackUp(peer)),
        (at, Step::CutOff { region, lasting: READ_FOR }),
        (at, Step::Erasures(region)),
    ];
    steps.extend(restore_and_read(peer, at + erasing));
    steps
}

/// A peer is restored to a time before erasures that have expired everywhere. Retention has ended by then, so the restored
/// text does not expire.
fn expired_erasures(at: Duration, random: &mut Random) -> Vec<(Duration, Step)> {
    let peer = some_peer(random);
    let after = |ms| at + Duration::from_millis(ms);

    // Retention waits for the relays, which report about once a second.
    let mut steps = vec![
        (at, Step::BackUp(peer)),
        (at, Step::Erasures(peer)),
        (after(400), Step::BeginExpiry),
        (after(2_200), Step::Calls),
        (after(2_500), Step::EndExpiry),
    ];
    steps.extend(restore_and_read(peer, after(2_900)));
    steps
}

impl Schedule {
    pub(super) fn sample(drawn: &Drawn, mix: &Mix, random: &mut Random) -> Self {
        let fault_time = drawn.faulty_for + OPERATION * mix.operations.len() as u32;
        let span = fault_time.saturating_sub(STARTUP).max(SPAN_MIN);

        let mut kinds = vec![Step::Calls; BURSTS];
        kinds.extend([Step::Visitor; VISITORS]);
        kinds.extend(vec![Step::Partition; random.index(8)]);
        kinds.extend(vec![Step::RelayCrash; random.index(8)]);

        let mut steps = vec![(LOGIN, Step::Calls)];
        if random.chance(WITH_RIVAL_ROOMS) {
            steps.extend(rival_rooms(span / 3));
        } else {
            let death = Step::Death { at_home: random.chance(400_000) };
            kinds.extend(random.chance(200_000).then_some(death));
            kinds.extend(random.chance(200_000).then_some(Step::Deletion));
        }
        steps.extend(kinds.into_iter().map(|it| (random.duration(&(span / 50..=span)), it)));
        let keeps_copies = !steps.iter().any(|(_, it)| matches!(it, Step::Death { .. } | Step::Deletion));

        let restores = *random.pick(&[0, 0, 1, 1, 2]);
        let loses_erasures = restores > 0 && random.chance(WITH_LOST_ERASURES);
        if loses_erasures {
            let at = random.duration(&(span / 3..=span * 2 / 3));
            steps.extend(unreachable_erasures(at, random));
            // Release 3 forgets the erasures that expire.
            if drawn.rolling.is_none() {
                steps.extend(expired_erasures(at + READ_FOR, random));
            }
        }
        for _ in u32::from(loses_erasures)..restores {
            let peer = some_peer(random);
            let at = random.duration(&(span / 4..=span));
            // At zero, no room exists yet.
            let latest = if random.chance(250_000) { Duration::ZERO } else { at };
            steps.push((random.duration(&(Duration::ZERO..=latest)), Step::BackUp(peer)));
            steps.push((at, Step::Restore { peer, from_newest: false }));
            // The copy waits for its peers only briefly.
            steps.push((at + LOGIN, Step::Calls));
        }

        // A copy that has lost entries could change an immutable room, and release 3 does not wait for its peers.
        if keeps_copies && restores == 0 && !mix.forks() && drawn.rolling.is_none() {
            steps.push((random.duration(&(span / 2..=span)), Step::Immutable));
        }

        steps.sort();
        let mut previous = Duration::ZERO;
        let pauses = steps.into_iter().map(|(at, step)| (at - std::mem::replace(&mut previous, at), step));
        Self { steps: pauses.collect(), keeps_copies, ..Self::default() }
    }

    pub(super) fn begin(&mut self, now: Instant) {
        self.last_at = now;
    }

    /// Aims calls at a stage of an operation that has just begun.
    pub(super) fn add_bursts(&mut self, now: Instant, random: &mut Random) {
        for most in ADDED_WITHIN_MS.into_iter().take(ADDED_MAX - self.added) {
            self.added_bursts.insert(now.after(Duration::from_millis(random.within(0..=most))));
            self.added += 1;
        }
    }

    pub(super) fn next_at(&self) -> Option<Instant> {
        let planned = self.steps.front().map(|(pause, _)| self.last_at.after(*pause));
        planned.into_iter().chain(self.added_bursts.first().copied()).min()
    }

    pub(super) fn take_due(&mut self, now: Instant, is_healed: bool) -> Option<Step> {
        if self.added_bursts.first().is_some_and(|at| *at <= now) {
            self.added_bursts.pop_first();
            return Some(Step::Calls);
        }

        let &(pause, step) = self.steps.front()?;
        // The steps before a read need their pauses.
        let hurries = is_healed && !self.steps.iter().any(|(_, it)| matches!(it, Step::Read(_)));
        let due = self.last_at.after(if hurries { pause.min(LATE_PAUSE_MAX) } else { pause });
        if due > now {
            return None;
        }

        self.last_at = due;
        self.steps.pop_front();
        Some(step)
    }
}
