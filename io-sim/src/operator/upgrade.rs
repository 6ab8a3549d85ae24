//! Rolling upgrades (H60): replicas restart into the next release in any order, and sometimes roll back.
//!
//! Invariant: the supported releases belong to the process, not to its disk; the same code is opened with a
//! different range. After healing, every healthy replica runs the newest release.

use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::chat::Chat;
use tigerchat_core::io::Effects;
use tigerchat_core::shard::release::Releases;
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::sealing::Sealing;
use tigerchat_core::store::superblock::OpenError;
use tigerchat_core::types::{FIRST_RELEASE, Now};
use tigerchat_core::vsr::replica::{Replica, StartOptions, Timeouts};

use crate::faults::Shape;
use crate::faults::mix::Operation;
use crate::nemesis::Trouble;
use crate::operator::key_rotation::ROTATING_CYCLE;
use crate::workload::notices::Notice;
use crate::world::network::Place;
use crate::world::pacing::Pacing;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// The binary that replicas start with in a run with an upgrade.
pub const OLD: Releases = Releases { oldest: FIRST_RELEASE, newest: FIRST_RELEASE, hold: false };
/// The binary that they are upgraded to.
pub const NEW: Releases = Releases { oldest: FIRST_RELEASE, newest: FIRST_RELEASE + 1, hold: false };
/// The binary of the previous shard release.
const PREVIOUS: Releases = Releases { newest: Releases::OURS.newest - 1, ..Releases::OURS };
/// The share of runs with a directory whose upgrade begins at [`PREVIOUS`].
const FROM_PREVIOUS: Ppm = 500_000;

/// The longest time allowed for the leader transfer, and then the longest downtime.
const AWAY: Duration = Duration::from_millis(150);
/// The longest downtime of a rollback: short enough to meet an upgrade in progress.
const SOON_BACK: Duration = Duration::from_millis(8);
/// The chance that a replica rolls back just as the upgrade is prepared, and that each other one does too.
const TAKEN_BACK: Ppm = 700_000;
const ANOTHER_TOO: Ppm = 300_000;
/// The longest time until the operator sees that a binary exited as too old, and starts the newer one.
const READ: Duration = Duration::from_millis(100);

/// How an operator changes binaries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rolling {
    /// Mean time between restarts.
    pub every: Duration,
    /// The share of restarts that roll back, as long as no log holds an entry of the new release.
    pub back: Ppm,
    /// The share that roll back without checking the logs.
    pub blindly: Ppm,
}

impl Rolling {
    /// Uses its own random stream, so that it does not affect other runs.
    pub(crate) fn sample(chance: Ppm, seed: u64) -> Option<Self> {
        let mut random = Random::new(seed, "releases", 0);
        random.chance(chance).then(|| Self {
            every: Duration::from_millis(random.within(30..=300)),
            back: u32::try_from(random.within(0..=400_000)).expect("below a million"),
            blindly: u32::try_from(random.within(0..=300_000)).expect("below a million"),
        })
    }
}

/// The progress of the upgrade, as the operator sees it.
#[derive(Debug)]
pub(crate) struct UpgradeWatch {
    /// Some log has held an entry of the new release.
    has_begun: bool,
    /// With a directory, the old binary is [`PREVIOUS`], so the upgrade meets mirrors and splits.
    is_from_previous: bool,
    /// With a directory, the operator is restarting nodes into either binary.
    is_rolling: bool,
}

impl UpgradeWatch {
    pub(crate) fn new(seed: u64) -> Self {
        let is_from_previous = Random::new(seed, "old binary", 0).chance(FROM_PREVIOUS);
        Self { has_begun: false, is_from_previous, is_rolling: false }
    }
}

impl World<'_> {
    /// The binary that nodes run at the start.
    pub(crate) fn first_binary(&self) -> Releases {
        if self.drawn.rolling.is_some() { self.old_binary() } else { Releases::OURS }
    }

    /// A directory and the model need the second release, so their runs upgrade from that to the newest.
    fn begins_at_second_release(&self) -> bool {
        self.has_agents() || self.users.api.as_ref().is_some_and(|api| api.migrates)
    }

    fn old_binary(&self) -> Releases {
        if self.has_agents() && self.upgrade.is_from_previous {
            PREVIOUS
        } else if self.begins_at_second_release() {
            NEW
        } else {
            OLD
        }
    }

    /// The first release that the old binary cannot run.
    fn first_new_release(&self) -> u32 {
        self.old_binary().newest + 1
    }

    fn new_binary(&self) -> Releases {
        if self.begins_at_second_release() { Releases::OURS } else { NEW }
    }

    /// Whether an upgrade must end before this operation. The second release has neither splits nor mirrors, and the
    /// checkers know only what the newest does after a fork.
    pub(crate) fn needs_upgrade(&self, operation: Operation) -> bool {
        let keeps_history = matches!(operation, Operation::Split | Operation::Switch | Operation::Remount);
        !(self.upgrade.is_from_previous && keeps_history)
    }

    /// Lets the operator of a cluster with a directory begin its restarts, unless it has.
    pub(crate) fn begin_upgrade(&mut self) {
        if !std::mem::replace(&mut self.upgrade.is_rolling, true) {
            self.announce(Notice::Begun(Operation::Upgrade));
        }
    }

    /// Upgrades the remaining nodes one after the other, and waits for the shards and the directory.
    pub(crate) fn finish_upgrade(&mut self) {
        self.upgrade.is_rolling = false;
        self.await_step("the upgrade", |world| {
            let Some(host) = (0..world.nodes()).find(|it| world.runs_old_binary(*it)) else {
                let directory = &world.cluster.seen.directory;
                let has_primary =
                    |shard| world.groups.contains_key(shard) && world.primary_of(*shard).is_some();
                return directory.is_upgraded()
                    && directory.shards.keys().all(has_primary)
                    && world.is_upgrade_complete();
            };

            world.swap(host, world.new_binary());
            world.disturb_stage(&world.active_nodes());
            false
        });
        self.end_operation(Operation::Upgrade, None);
    }

    /// Upgrades or rolls back one replica.
    pub(crate) fn some_restart(&mut self) {
        let Some(knobs) = self.drawn.rolling.clone() else { return };
        self.schedule_fault(knobs.every, Trouble::Restart);
        if self.has_agents() && !self.upgrade.is_rolling {
            return;
        }

        let blindly = self.random.chance(knobs.blindly);
        let back =
            blindly || self.random.chance(knobs.back) && !self.is_release_seen(self.first_new_release());
        let (from, to) = if back {
            (self.new_binary(), self.old_binary())
        } else {
            (self.old_binary(), self.new_binary())
        };
        let among: Vec<Place> =
            (0..self.nodes()).filter(|place| self.processes[*place].binary == from).collect();
        if !among.is_empty() {
            let place = *self.random.pick(&among);
            self.restart_as(place, to);
        }
    }

    /// Stops a process gracefully, if it is up, and restarts it as `binary`. A primary transfers leadership
    /// first.
    pub fn restart_as(&mut self, place: Place, binary: Releases) {
        if self.primary().is_some_and(|primary| self.host_of(primary) == place)
            && self.hand_over(None).is_ok()
        {
            let at = self.soon(AWAY);
            return self.schedule(at, Event::Trouble(Trouble::Swap(place, binary)));
        }
        self.swap(place, binary);
    }

    pub(crate) fn swap(&mut self, place: Place, binary: Releases) {
        if self.processes[place].is_up() {
            self.crash(place, false);
            let most = if binary == self.old_binary() { SOON_BACK } else { AWAY };
            let away = self.random.duration(&(Duration::ZERO..=most));
            self.start_after(place, away);
        }
        self.processes[place].binary = binary;
    }

    /// When the first entry of the new release appears in one log, sometimes rolls back other replicas.
    pub(crate) fn target_upgrade(&mut self, place: Place) {
        if self.drawn.rolling.is_none() || self.upgrade.has_begun || self.healed {
            return;
        }
        let head = self.replica(place).and_then(|replica| replica.header(replica.observe().op));
        if head.is_none_or(|head| head.release.get() < self.first_new_release()) {
            return;
        }
        self.upgrade.has_begun = true;
        if !self.random.chance(TAKEN_BACK) {
            return;
        }
        let (first, host) = (self.random.index(self.nodes()), self.host_of(place));
        for other in (0..self.nodes()).filter(|other| *other != host) {
            if other == first || self.random.chance(ANOTHER_TOO) {
                self.schedule(self.now, Event::Trouble(Trouble::Swap(other, self.old_binary())));
            }
        }
    }

    /// Upgrades a replica as it is healed.
    pub(crate) fn finish_rolling(&mut self, place: Place) {
        if self.drawn.rolling.is_some() && self.runs_old_binary(place) {
            self.swap(place, self.new_binary());
        }
    }

    fn runs_old_binary(&self, host: Place) -> bool {
        let is_old = |it: Place| {
            self.processes[it].binary == self.old_binary() && (it == host || self.processes[it].is_up())
        };
        self.places_with(host).into_iter().any(is_old)
    }

    /// Switches to the new binary after the old one exited or refused to start.
    pub(crate) fn upgrade_binary(&mut self, place: Place) {
        let old = self.drawn.rolling.is_some() && self.processes[place].binary == self.old_binary();
        assert!(old, "replica {place} rejects its log although it runs the newest binary");
        let host = self.host_of(place);
        self.processes[host].binary = self.new_binary();
    }

    /// Upgrades and restarts a process that exited because its binary is too old.
    pub(crate) fn end_of_old_binary(&mut self, place: Place) {
        self.upgrade_binary(place);
        let read = self.random.duration(&(Duration::ZERO..=READ));
        self.start_after(place, read);
    }

    /// Opens a replica with its process's binary. If that is too old for the file, retries with the new one.
    pub(crate) fn open(&mut self, place: Place, seed: [u8; 32], now: Now) -> (Replica<Chat>, Effects) {
        let Shape { session_lease, ping, no_progress, unfit, scrub_cycle, .. } = self.drawn.shape;
        let mut timeouts =
            Timeouts { session_lease, ping, no_progress, unfit, scrub_cycle, ..Timeouts::default() };
        if self.has_agents() && !self.drawn.is_large() {
            // Slow heartbeats keep a run with some twenty replicas affordable.
            [timeouts.heartbeat, timeouts.primary_silent.first, timeouts.primary_silent.least] =
                [60, 250, 200].map(Duration::from_millis);
        }
        loop {
            self.processes[place].binary = self.processes[self.host_of(place)].binary;
            let process = &self.processes[place];
            let zone = process.disk.as_ref().expect("replicas have disks").beginning(SUPERBLOCK_ZONE);
            let machine = self.sample_machine(self.groups[&process.shard].config.limits, &seed);
            let pool = process.pool.clone();
            let sealing = process.sealing.clone().map(|sealing| sealing as Arc<dyn Sealing>);
            let mut timeouts = timeouts.clone();
            if sealing.as_ref().is_some_and(|sealing| sealing.before().is_some()) {
                timeouts.scrub_cycle = timeouts.scrub_cycle.min(ROTATING_CYCLE);
            }
            let (binary, hears_once) = (process.binary, self.drawn.hears_once);
            let file_size = process.disk.as_ref().expect("checked above").reach();
            let start = StartOptions { timeouts, binary, sealing, home: None, file_size, seed, hears_once };
            let mut effects = Effects::new();
            let protocol = if binary == OLD { Pacing::default() } else { self.pacing }.timeouts;
            match Replica::open_with(&zone, machine, pool, start, protocol, now, &mut effects) {
                Ok(mut replica) => {
                    if self.has_agents() || self.region.is_some() {
                        replica.identify_history();
                    }
                    if let Some(budget) = &self.tuning.cache_budget {
                        replica.cache_within(budget.clone());
                    }
                    replica.set_least_weight(self.sample_weight(&seed));
                    return (replica, effects);
                }
                Err(OpenError::Release(_)) => self.upgrade_binary(place),
                Err(error) => panic!("replica {place} cannot open its data file: {error}"),
            }
        }
    }

    /// Whether some replica that is up has an entry of this release in its log.
    fn is_release_seen(&self, release: u32) -> bool {
        let heads = (0..self.processes.len()).filter_map(|place| {
            let replica = self.replica(place)?;
            replica.header(replica.observe().op)
        });
        heads.map(|head| head.release.get()).any(|seen| seen >= release)
    }

    /// Whether all running replicas use the newest release. Not required if a missing replica may block the
    /// upgrade.
    pub(crate) fn is_upgrade_complete(&self) -> bool {
        let waits = self.drawn.rolling.is_some()
            && !self.drawn.broken
            && self.drawn.members.is_none()
            && (self.lost.is_empty() || self.has_agents());
        let views = (0..self.processes.len()).filter_map(|place| self.view_of(place));
        !waits || views.map(|view| view.release).all(|release| release == self.new_binary().newest)
    }
}
