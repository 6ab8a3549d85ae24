//! The faults that need a directory.
//!
//! Invariant: a replica is destroyed only if its shard has started, and has replaced every replica that was destroyed
//! before. Every other fault ends with healing.

mod files;
mod promotion;
mod recovery;
mod region_mistakes;
mod regions;
mod rejoin;
mod remount;
mod stages;
pub(crate) mod wrong_map;

use std::collections::BTreeMap;
use std::time::Duration;

use tigerchat_core::directory::{NodeId, ShardEntry, SplitStage};
use tigerchat_core::shard::lineage::ForkPlan;
use tigerchat_core::shard::map::{DIRECTORY, NODES};
use tigerchat_core::types::{Instant, ReplicaId, ShardId};

use crate::faults::cluster::{REPLICAS, Setup};
use crate::faults::mix::Operation;
use crate::nemesis::Trouble;
use crate::nemesis::rare_branches::{How, Whom};
use crate::observe::record::{Fault, Phase, Record};
use crate::world::cluster::ClusterEvent;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// Each run has about two thirds of these.
const KINDS: [Fault; 7] = [
    Fault::CrashInAgent,
    Fault::AtProposal,
    Fault::LostDisk,
    Fault::ReplicaStop,
    Fault::ShardDown,
    Fault::StaleDirectory,
    Fault::Disconnect,
];
/// The share of these faults that go to the coordinator.
const AT_COORDINATOR: Ppm = 300_000;

/// About the time for which a move has both its old and its new voter.
const DURING_MOVE: Duration = Duration::from_millis(20);

pub(crate) struct Faults {
    pub(crate) random: Random,
    kinds: Vec<Fault>,
    /// The mean time between two faults.
    interval: Duration,
    /// A shard whose replicas cannot be opened, and one whose frames are all lost, and until when.
    unstartable: Option<(ShardId, Instant)>,
    muted: Option<(ShardId, Instant)>,
    /// Until when a machine gets no frames of agents.
    stale_until: BTreeMap<Place, Instant>,
    awaits_proposal: bool,
    /// Until when a machine is delayed at a stage of an operation.
    delayed_until: Instant,
    lull: Option<stages::Lull>,
    /// No file is lost or corrupted, because an accident may leave a shard with a single copy.
    pub(crate) spares_files: bool,
    /// The forks that their nodes have refused, so that the operator must recover again.
    pub(crate) failed_forks: Vec<ForkPlan>,
    /// While its edge runs.
    pub(crate) probe: Option<wrong_map::Probe>,
}

impl Faults {
    pub(crate) fn new(setup: &Setup, sub_seed: u64) -> Self {
        let mut random = Random::new(setup.seed, "cluster faults", 0);
        let mut kinds: Vec<Fault> = KINDS.into_iter().filter(|_| random.chance(650_000)).collect();
        kinds.extend([Fault::WrongMap, Fault::Death, Fault::Death]);
        Self {
            kinds,
            interval: Duration::from_millis(*random.pick(&[250, 500, 1_000])),
            random: Random::new(sub_seed, "cluster faults", 1),
            unstartable: None,
            muted: None,
            stale_until: BTreeMap::new(),
            awaits_proposal: false,
            delayed_until: Instant(0),
            lull: None,
            spares_files: false,
            failed_forks: Vec::new(),
            probe: None,
        }
    }

    pub(crate) fn fails_to_start(&self, now: Instant, shard: ShardId) -> bool {
        self.unstartable.is_some_and(|(down, until)| down == shard && now < until)
    }

    /// Whether a machine loses the frames with this shard in their header.
    pub(crate) fn blocks(&self, now: Instant, shard: ShardId, host: Place) -> bool {
        self.muted.is_some_and(|(muted, until)| muted == shard && now < until)
            || (shard == NODES && self.stale_until.get(&host).is_some_and(|until| now < *until))
    }

    /// How long a fault lasts. Some outlast the wait before a replica is replaced.
    pub(super) fn duration(&mut self) -> Duration {
        let most = *self.random.pick(&[200, 1_000, 1_000, 5_000]);
        Duration::from_millis(self.random.within(20..=most))
    }
}

impl World<'_> {
    pub(crate) fn inject_directory_fault(&mut self) {
        if self.healed {
            return;
        }
        let (hosts, coordinator) = (self.hosts(), self.coordinators().next());
        let Faults { random, kinds, interval, .. } = &mut self.cluster.faults;
        let (fault, any, wait) = (*random.pick(kinds), random.index(hosts), random.waiting(*interval));
        let host = coordinator.filter(|_| random.chance(AT_COORDINATOR)).unwrap_or(any);
        self.after(wait, ClusterEvent::Fault);
        let time = self.cluster.faults.duration();
        if !self.processes[host].is_up() || !self.admit_fault(&format!("{fault:?}")) {
            return;
        }
        let running =
            self.files_on(host).into_iter().filter(|place| self.processes[*place].is_up()).collect();
        let replica = self.pick_place(running).filter(|_| self.knows_directory(host));
        let (until, mut what) = (self.now.after(time), format!("machine {host}, for {time:?}"));
        match (fault, replica) {
            (Fault::CrashInAgent, _) => {
                return self.cluster.machines[host].trap = Some(self.random.below(3) as u32);
            }
            (Fault::AtProposal, _) => return self.cluster.faults.awaits_proposal = true,
            (Fault::Death, _) => return self.kill_node(),
            (Fault::WrongMap, _) => return self.begin_probe(),
            (Fault::StaleDirectory, _) => drop(self.cluster.faults.stale_until.insert(host, until)),
            (Fault::Disconnect, _) => self.break_connections(host),
            (Fault::ShardDown, Some(place)) => what = self.take_down(self.shard_at(place), time),
            (Fault::ReplicaStop | Fault::LostDisk, Some(place))
                if fault == Fault::ReplicaStop || self.may_lose_file(place) =>
            {
                self.fail_replica(place, None);
                if fault == Fault::LostDisk {
                    self.lost.lose(place);
                }
                what = format!("{:?} on machine {host}", self.key_at(place));
            }
            _ => return,
        }
        self.record(Record::Fault { fault, what });
    }

    /// Fails the coordinator while its change is on the way to the directory's log, if that fault is due.
    pub(crate) fn target_proposal(&mut self, host: Place) {
        if std::mem::take(&mut self.cluster.faults.awaits_proposal) && !self.healed {
            let how = *self.random.pick(&[How::Crash, How::PowerCut, How::Isolation, How::Isolation]);
            self.record(Record::Fault { fault: Fault::AtProposal, what: format!("machine {host}: {how:?}") });
            let at = self.soon(Duration::from_millis(3));
            self.schedule(at, Event::Trouble(Trouble::Branch(host, Whom::Itself, how)));
        }
    }

    /// Aims a node's death at a move whose shard has just got its additional voter.
    pub(crate) fn target_move(&mut self, shard: ShardId, voters: &[ReplicaId]) {
        let is_doomed = |id: &ReplicaId| {
            self.member(shard, *id).is_some_and(|place| Some(self.host_of(place)) == self.cluster.setup.dies)
        };
        if voters.len() > REPLICAS
            && self.cluster.setup.has_faults
            && !self.healed
            && voters.iter().any(is_doomed)
            && self.admit_fault("death during a move")
        {
            let delay = self.cluster.faults.random.duration(&(Duration::ZERO..=DURING_MOVE));
            self.after(delay, ClusterEvent::Death);
        }
    }

    /// Takes all replicas of a shard down: their frames are lost, their disks are stuck, or they fail to start.
    fn take_down(&mut self, shard: ShardId, time: Duration) -> String {
        let (mut places, until) = (Vec::from_iter(self.replicas_of(shard)), self.now.after(time));
        let how = match self.cluster.faults.random.below(3) {
            0 => {
                self.cluster.faults.muted = Some((shard, until));
                "loses its frames"
            }
            1 => {
                places.into_iter().for_each(|place| self.stall(place, time));
                "has stuck disks"
            }
            _ => {
                self.cluster.faults.unstartable = Some((shard, until));
                places.retain(|place| self.knows_directory(*place));
                places.into_iter().for_each(|place| self.fail_replica(place, None));
                "fails to start"
            }
        };
        format!("shard {} {how}, for {time:?}", shard.0)
    }

    /// Takes the directory or another shard down for a time, in a cluster that has healed.
    pub(crate) fn run_outage(&mut self, time: Duration) {
        let shards: Vec<ShardId> = self.cluster.seen.directory.shards.keys().copied().collect();
        if self.stopped {
            return;
        }
        let shard = *self.cluster.faults.random.pick(&shards);
        self.enter(Phase::Outage(shard));
        let what = self.take_down(shard, time);
        self.record(Record::Fault { fault: Fault::ShardDown, what });
        self.run_for(time);
    }

    /// Whether all replicas that format a shard have taken part in a view.
    pub(crate) fn has_started(&self, shard: &ShardEntry) -> bool {
        let has_served = |id| self.cluster.seen.served.contains(&(shard.id, id));
        (0..shard.founders).all(|id| has_served(ReplicaId(id.into())))
            && (!self.cluster.seen.split_shards.contains(&shard.id)
                || shard.replicas.iter().all(|it| has_served(it.id)))
    }

    /// Whether this file's group may have too few voters to survive its corruption.
    pub(crate) fn may_lack_voters(&self, place: Place) -> bool {
        let is_in_new_directory = || {
            let directory = &self.cluster.seen.directory;
            let (shard, replica) = self.key_at(place);
            directory.forks_of(DIRECTORY).pop().is_some_and(|plan| {
                let last = ReplicaId(plan.first.0 + u16::from(plan.replicas) - 1);
                shard == DIRECTORY && replica >= plan.first && !directory.is_established(DIRECTORY, last)
            })
        };

        let has_file = self.processes[place].disk.is_some();
        self.cluster.faults.spares_files
            || (has_file && self.is_running(Operation::Switch) && is_in_new_directory())
    }

    fn may_destroy(&self, shard: ShardId) -> bool {
        // In a switch, the directory's new group begins with one voter.
        if self.cluster.faults.spares_files || (shard == DIRECTORY && self.is_running(Operation::Switch)) {
            return false;
        }

        let directory = &self.cluster.seen.directory;
        if directory.open_split().is_some_and(|it| (it.split.to, it.stage) == (shard, SplitStage::Copying)) {
            return true;
        }
        let Some(shard) = directory.shards.get(&shard).filter(|_| directory.is_complete) else {
            return false;
        };
        let is_first_group = directory.forks_of(shard.id).is_empty() && directory.standby().is_none();
        let is_complete = if is_first_group { self.has_started(shard) } else { self.has_all_voters(shard) };
        is_complete
            && shard.replicas.iter().chain(directory.mirrors_of(shard.id)).all(|placed| {
                self.member(shard.id, placed.id).is_none_or(|place| !self.lost.contains(place))
                    && !self.cluster.machines[usize::from(placed.node.0)].is_dead
            })
    }

    pub(crate) fn may_lose_file(&self, place: Place) -> bool {
        let key = self.key_at(place);
        self.processes[place].is_up()
            && self.knows_directory(place)
            && self.may_be_lost(place)
            && self.may_destroy(key.0)
            && self.cluster.seen.served.contains(&key)
    }

    /// Deletes the data files of a machine that is down.
    pub(crate) fn wipe(&mut self, host: Place) {
        self.files_on(host).into_iter().for_each(|place| self.lost.lose(place));
    }

    /// Ends a node permanently, with all of its files.
    pub(crate) fn kill_node(&mut self) {
        let Some(host) = self.cluster.setup.dies.filter(|host| self.cluster.machines[*host].is_installed)
        else {
            return;
        };
        let directory = self.cluster.seen.directory.clone();
        // A dead node holds back the format of the directory that operations need, and a switch may choose it.
        let blocks_operation = (self.cluster.setup.has_operations() && !directory.is_upgraded())
            || self.is_running(Operation::Switch);
        if directory.is_complete
            && !blocks_operation
            && !self.cluster.faults.spares_files
            && directory.replicas_on(NodeId(host as u16)).all(|(it, _)| self.may_destroy(it.id))
        {
            self.record(Record::Fault { fault: Fault::Death, what: format!("machine {host}") });
            self.crash(host, true);
            self.wipe(host);
            let machine = &mut self.cluster.machines[host];
            (machine.is_installed, machine.is_dead) = (false, true);
        }
    }

    /// Ends each of these faults but a death or a lost disk, and lets the balancer run.
    pub(crate) fn end_directory_faults(&mut self) {
        let faults = &mut self.cluster.faults;
        (faults.unstartable, faults.muted, self.cluster.operator.settings.is_paused) = (None, None, false);
        faults.stale_until.clear();
        for host in 0..self.cluster.machines.len() {
            self.cluster.machines[host].trap = None;
            self.clock(host).heal();
            self.set_draining(host, false);
        }
    }
}
