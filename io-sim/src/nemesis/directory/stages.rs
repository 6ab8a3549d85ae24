//! The faults of an operation: those aimed at its stages, the loss of machines, and the lull for a step that starves.

use std::ops::RangeInclusive;
use std::time::Duration;

use tigerchat_core::directory::{Directory, ShardEntry};
use tigerchat_core::types::{Instant, ShardId};
use tigerchat_core::vsr::replica::Status;

use crate::disk::Disk;
use crate::faults::DiskErrors;
use crate::nemesis::Trouble;
use crate::nemesis::rare_branches::{How, Whom};
use crate::observe::record::{Fault, Record};
use crate::observe::tally::Tally;
use crate::world::network::Place;
use crate::world::random::Ppm;
use crate::world::{Event, World};

/// The share of stages that are disturbed.
const DISTURBED: Ppm = 500_000;
const DELAY: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_millis(1_200);
/// About the time that the steps after a change of the directory take.
const STAGE: Duration = Duration::from_millis(80);

/// A time without the plan's faults.
#[derive(Default)]
pub(super) struct Lull {
    began: Instant,
    until: Instant,
    /// What each disk gets back afterwards.
    disk_errors: Vec<(Place, DiskErrors)>,
}

/// Both directions of each link between two sets of machines.
pub(super) fn links_across(one: &[Place], other: &[Place]) -> Vec<(Place, Place)> {
    one.iter().flat_map(|from| other.iter().flat_map(|to| [(*from, *to), (*to, *from)])).collect()
}

/// The shards for which a new version of the directory begins a stage of an operation.
fn shards_at_new_stage(old: &Directory, new: &Directory) -> Vec<ShardId> {
    if let Some(open) = new.open_split()
        && old.open_split().map(|it| it.stage) != Some(open.stage)
    {
        return vec![open.split.from, open.split.to];
    }

    let has_lost_region = |it: &Directory| it.standby().map(|standby| standby.lost.is_some());
    let has_changed = |shard: &ShardId| {
        has_lost_region(old) != has_lost_region(new)
            || old.is_handing_over(*shard) != new.is_handing_over(*shard)
            || old.forks_of(*shard).len() != new.forks_of(*shard).len()
    };
    new.shards.keys().copied().filter(has_changed).collect()
}

impl World<'_> {
    /// Call it when the version of the directory after `old` has become the newest.
    pub(crate) fn target_stage(&mut self, old: &Directory) {
        let new = self.cluster.seen.directory.clone();
        let shards: Vec<&ShardEntry> =
            shards_at_new_stage(old, &new).into_iter().filter_map(|it| new.hosted_shard(it)).collect();
        if shards.is_empty() || self.operation().is_none() {
            return;
        }

        let copies = shards.iter().flat_map(|it| it.replicas.iter().chain(new.mirrors_of(it.id)));
        let mut parties = Vec::from_iter(copies.map(|it| Place::from(it.node.0)));
        parties.extend(self.coordinators());
        parties.push(self.some_edge());
        self.disturb_stage(&parties);
    }

    /// Sometimes delays one of these machines, and fails another while the first is behind. It does so in a lull too,
    /// because it cannot starve a step.
    pub(crate) fn disturb_stage(&mut self, parties: &[Place]) {
        let mut parties = Vec::from_iter(parties.iter().copied().filter(|it| self.processes[*it].is_up()));
        let is_due = self.cluster.setup.has_faults
            && !self.healed
            && !parties.is_empty()
            && self.now >= self.cluster.faults.delayed_until
            && self.cluster.faults.random.chance(DISTURBED);
        if !is_due || !self.number_fault("fault at a stage") {
            return;
        }

        let delayed = *self.random.pick(&parties);
        let delay = self.random.duration(&DELAY);
        let effect = self.delay_machine(delayed, delay);

        parties.retain(|it| *it != delayed);
        let Some(lost) = self.pick_place(parties) else { return };
        let how = *self.random.pick(&[How::Crash, How::PowerCut, How::Isolation]);
        let within = *self.random.pick(&[STAGE, delay]);
        let at = self.soon(within);
        self.schedule(at, Event::Trouble(Trouble::Branch(lost, Whom::Itself, how)));

        let what = format!("machine {delayed} {effect} for {delay:?}, and machine {lost} fails: {how:?}");
        self.record(Record::Fault { fault: Fault::AtStage, what });
    }

    /// Returns the effect in words.
    fn delay_machine(&mut self, host: Place, delay: Duration) -> &'static str {
        let until = self.now.after(delay);
        self.cluster.faults.delayed_until = until;
        match self.random.below(3) {
            0 => {
                self.cluster.faults.stale_until.insert(host, until);
                "keeps its directory"
            }
            1 => {
                self.files_on(host).into_iter().for_each(|place| self.stall(place, delay));
                "has stuck disks"
            }
            _ => {
                self.places_with(host).into_iter().for_each(|it| self.processes[it].paused_until = until);
                "is paused"
            }
        }
    }

    /// Cuts the power of these machines. Nothing starts them until they are released.
    pub(crate) fn hold_down(&mut self, hosts: &[Place]) {
        for &host in hosts {
            self.cluster.machines[host].is_held_down = true;
            self.crash(host, true);
        }
    }

    /// Starts those of these machines that are down.
    pub(crate) fn release(&mut self, hosts: &[Place]) {
        for &host in hosts {
            self.cluster.machines[host].is_held_down = false;
            if !self.processes[host].is_up() {
                self.start(host);
            }
        }
    }

    /// Cuts the `lost` machines off from the `kept` ones and from the operator. Clients still reach both.
    pub(super) fn separate(&mut self, lost: &[Place], kept: &[Place]) {
        self.network.set_broken(&links_across(lost, kept), true);
        lost.iter().for_each(|host| self.cluster.machines[*host].is_out_of_reach = true);
        self.strand_model(lost);
    }

    /// Ends a separation, and starts the lost machines.
    pub(super) fn reunite(&mut self, lost: &[Place], kept: &[Place]) {
        self.record(Record::Note(format!("the machines {lost:?} return")));
        self.network.set_broken(&links_across(lost, kept), false);
        self.cluster.seen.separated_at = None;
        self.release(lost);

        // Until then, one of them may take the operator's requests for a directory that was given up.
        self.await_informed(lost);
        lost.iter().for_each(|host| self.cluster.machines[*host].is_out_of_reach = false);
    }

    pub(crate) fn is_in_lull(&self) -> bool {
        self.cluster.faults.lull.is_some()
    }

    /// Begins no fault of the plan for a time, and ends those in progress. A stuck disk stays so until its time is over.
    pub(crate) fn suspend_faults(&mut self, time: Duration, obstacle: &str) {
        if !self.is_in_lull() {
            self.record(Record::Note(format!("the faults pause for: {obstacle}")));
            self.tally(Tally::Excused("starved-step"));
            self.end_directory_faults();
            self.network.set_calm(true);
        }
        // Crash points still strike.
        (0..self.hosts()).for_each(|host| self.wake_machine(host));

        let lull =
            self.cluster.faults.lull.get_or_insert_with(|| Lull { began: self.now, ..Lull::default() });
        lull.until = lull.until.max(self.now.after(time));
        for (place, process) in self.processes.iter_mut().enumerate() {
            if let Some(disk) = &mut process.disk {
                disk.slowness = 1;
                lull.disk_errors.extend(disk.faults.take().map(|errors| (place, errors)));
            }
        }

        self.restart_misled_voter();
    }

    /// A bad read at a start counts as corruption, which a shard of two voters does not tolerate. Another start reads again.
    fn restart_misled_voter(&mut self) {
        let is_misled = |place: &Place| {
            let had_bad_read = self.processes[*place].disk.as_ref().is_some_and(Disk::had_bad_read);
            let Some(replica) = self.replica(*place).filter(|_| had_bad_read) else { return false };
            let is_stuck = replica.observe().status == Status::RecoveringHead;

            // A primary would tell it its head.
            let primary = self.primary_of(self.shard_at(*place)).and_then(|it| self.replica(it));
            let has_primary = primary.is_some_and(|it| it.observe().status == Status::Normal);
            is_stuck && !has_primary && replica.members().voters().count() == 2
        };

        if let Some(place) = (0..self.processes.len()).find(is_misled) {
            self.tally(Tally::Excused("bad-read-with-two-voters"));
            let host = self.host_of(place);
            self.crash(host, false);
            self.start_after(host, Duration::ZERO);
        }
    }

    /// Ends a machine's pause, or starts it unless an accident holds it down.
    fn wake_machine(&mut self, host: Place) {
        for place in self.places_with(host) {
            if self.processes[place].paused_until > self.now {
                self.processes[place].paused_until = self.now;
                if self.processes[place].is_up() {
                    self.plan_turn(place, self.now);
                }
            }
        }
        if !self.processes[host].is_up() {
            self.start_after(host, Duration::ZERO);
        }
    }

    /// Ends a lull whose time is over.
    pub(crate) fn resume_faults(&mut self) {
        let Some(lull) = self.cluster.faults.lull.take_if(|it| it.until < self.now) else { return };
        self.record(Record::Note("the faults resume".into()));
        self.tally(Tally::Paused { ms: self.now.since(lull.began).as_millis() as u64 });
        self.network.set_calm(false);
        for (place, errors) in lull.disk_errors.into_iter().filter(|_| !self.healed) {
            self.processes[place].disk.as_mut().expect("it had errors").faults = Some(errors);
        }
    }
}
