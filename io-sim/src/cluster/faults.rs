//! The faults of a cluster run.
//!
//! Invariant: a replica is destroyed only if its shard has started, and has replaced every replica that was destroyed
//! before. Every other fault ends with healing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tigerchat_core::directory::{NodeId, ShardEntry};
use tigerchat_core::shard::map::{DIRECTORY, TenantShards};
use tigerchat_core::types::{Instant, ReplicaId, ShardId, TenantId};

use super::machine::Key;
use super::record::{Fault, Phase, Record};
use super::{Cluster, Event, OUTAGE};
use crate::world::network::Place;
use crate::world::random::Random;

/// Each run has about two thirds of these.
const KINDS: [Fault; 11] = [
    Fault::Crash,
    Fault::PowerLoss,
    Fault::CrashInAgent,
    Fault::Pause,
    Fault::Partition,
    Fault::LostDisk,
    Fault::StuckDisk,
    Fault::ReplicaStop,
    Fault::ShardDown,
    Fault::StaleDirectory,
    Fault::Disconnect,
];

pub(super) struct Faults {
    pub(super) random: Random,
    kinds: Vec<Fault>,
    /// The mean time between two faults.
    interval: Duration,
    /// The replicas whose data file was lost.
    pub(super) lost: BTreeSet<Key>,
    /// A shard whose replicas cannot be opened, and until when.
    unstartable: Option<(ShardId, Instant)>,
    /// What the probe's edge believes, while it runs.
    pub(super) wrong_tenants: Option<BTreeMap<TenantId, TenantShards>>,
}

impl Faults {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, "cluster faults", 0);
        let mut kinds: Vec<Fault> = KINDS.into_iter().filter(|_| random.chance(650_000)).collect();
        kinds.extend([Fault::ClockStep, Fault::WrongMap, Fault::Death, Fault::Death]);
        let interval = Duration::from_millis(*random.pick(&[250, 500, 1_000]));
        Self { random, kinds, interval, lost: BTreeSet::new(), unstartable: None, wrong_tenants: None }
    }

    pub(super) fn fails_to_start(&self, now: Instant, shard: ShardId) -> bool {
        self.unstartable.is_some_and(|(down, until)| down == shard && now < until)
    }

    /// How long a fault lasts. Some outlast the wait before a replica is replaced.
    fn duration(&mut self) -> Duration {
        let most = *self.random.pick(&[200, 1_000, 1_000, 5_000]);
        Duration::from_millis(self.random.within(20..=most))
    }
}

impl Cluster<'_> {
    pub(super) fn inject_fault(&mut self) {
        if self.phase != Phase::Faults {
            return;
        }
        let Faults { random, kinds, interval, .. } = &mut self.faults;
        let (fault, place, wait) =
            (*random.pick(kinds), random.index(self.setup.probe()), random.waiting(*interval));
        self.after(wait, Event::Fault);
        let time = self.faults.duration();
        let (until, key) = (self.now.after(time), self.some_replica(place));
        let Some(process) = &mut self.machines[place].process else { return };
        // Without a directory, a process exits with its only replica.
        let key = key.filter(|_| process.routes.exists());
        let mut what = format!("machine {place}, for {time:?}");
        match (fault, key) {
            (Fault::Crash | Fault::PowerLoss, _) => return self.crash(place, fault),
            (Fault::CrashInAgent, _) => return process.trap = Some(self.faults.random.below(3) as u32),
            (Fault::Death, _) => return self.kill_node(),
            (Fault::WrongMap, _) => return self.begin_probe(),
            (Fault::Pause, _) => process.paused_until = until,
            (Fault::StaleDirectory, _) => self.network.stale_until[place] = until,
            (Fault::Partition, _) => what = format!("{}, for {time:?}", self.partition(place, until)),
            (Fault::ClockStep, _) => what = self.step_clocks(),
            (Fault::Disconnect, _) => self.break_connections(place),
            (Fault::ShardDown, Some((shard, _))) => what = self.take_down(shard, until),
            (Fault::StuckDisk, Some(key)) => {
                self.machines[place].files.get_mut(&key).expect("it runs").stalled_until = until;
                what = format!("{key:?} on {what}");
            }
            (Fault::ReplicaStop, Some(key)) => {
                self.fail_replica(place, key, None);
                what = format!("{key:?} on machine {place}");
            }
            (Fault::LostDisk, Some(key)) if self.may_destroy(key.0) && self.seen.served.contains(&key) => {
                self.fail_replica(place, key, None);
                self.machines[place].files.remove(&key);
                self.faults.lost.insert(key);
                what = format!("{key:?} on machine {place}");
            }
            _ => return,
        }
        self.record(Record::Fault { fault, what });
    }

    fn some_replica(&mut self, place: Place) -> Option<Key> {
        let replicas = &self.machines[place].process.as_ref()?.replicas;
        (!replicas.is_empty()).then(|| self.faults.random.pick(replicas).key)
    }

    pub(super) fn crash(&mut self, place: Place, fault: Fault) {
        let time = self.faults.duration();
        self.record(Record::Fault { fault, what: format!("machine {place}, for {time:?}") });
        self.end_process(place, fault == Fault::PowerLoss);
        self.after(time, Event::Start(place));
    }

    /// Cuts a machine and perhaps a second off from the others, in one direction or both.
    fn partition(&mut self, place: Place, until: Instant) -> String {
        let places = self.machines.len();
        let side = [
            place,
            if self.faults.random.chance(300_000) { self.faults.random.index(places) } else { place },
        ];
        let (sends, receives) =
            *self.faults.random.pick(&[(false, false), (false, false), (true, false), (false, true)]);
        for (inside, outside) in side.into_iter().flat_map(|it| (0..places).map(move |other| (it, other))) {
            if !side.contains(&outside) && !sends {
                self.network.cut(inside, outside, until);
            }
            if !side.contains(&outside) && !receives {
                self.network.cut(outside, inside, until);
            }
        }
        format!("machines {side:?}, which can send: {sends}, and receive: {receives}")
    }

    /// Takes all replicas of a shard down: their frames are lost, their disks are stuck, or they fail to start.
    fn take_down(&mut self, shard: ShardId, until: Instant) -> String {
        let (way, mut running) = (self.faults.random.below(3), Vec::new());
        for (place, machine) in self.machines.iter_mut().enumerate() {
            let has_directory = machine.process.as_ref().is_some_and(|process| process.routes.exists());
            for (key, disk) in machine.files.iter_mut().filter(|(key, _)| key.0 == shard) {
                disk.stalled_until = if way == 1 { until } else { disk.stalled_until };
                running.extend(has_directory.then_some((place, *key)));
            }
        }
        if way == 0 {
            self.network.muted = Some((shard, until));
        } else if way == 2 {
            self.faults.unstartable = Some((shard, until));
            running.into_iter().for_each(|(place, key)| self.fail_replica(place, key, None));
        }
        let how = ["loses its frames", "has stuck disks", "fails to start"][way as usize];
        format!("shard {} {how}, for {:?}", shard.0, until.since(self.now))
    }

    /// Takes the directory or another shard down, in a cluster that has healed.
    pub(super) fn begin_outage(&mut self) {
        let shards: Vec<ShardId> = self.seen.directory.shards.keys().copied().collect();
        let shard = if self.is_stopped { DIRECTORY } else { *self.faults.random.pick(&shards) };
        self.enter(Phase::Outage(shard));
        let what = self.take_down(shard, self.now.after(OUTAGE));
        self.record(Record::Fault { fault: Fault::ShardDown, what });
    }

    /// Whether all replicas that format a shard have taken part in a view.
    pub(super) fn has_started(&self, shard: &ShardEntry) -> bool {
        (0..shard.founders).all(|id| self.seen.served.contains(&(shard.id, ReplicaId(id.into()))))
    }

    fn may_destroy(&self, shard: ShardId) -> bool {
        let directory = &self.seen.directory;
        let Some(shard) = directory.shards.get(&shard).filter(|_| directory.is_complete) else {
            return false;
        };
        self.has_started(shard)
            && shard.replicas.iter().all(|placed| {
                !self.faults.lost.contains(&(shard.id, placed.id))
                    && !self.machines[usize::from(placed.node.0)].is_dead
            })
    }

    /// Ends a node permanently, with all of its files.
    fn kill_node(&mut self) {
        let Some(place) = self.setup.dies.filter(|place| self.machines[*place].is_installed) else { return };
        let directory = self.seen.directory.clone();
        if directory.is_complete
            && directory.replicas_on(NodeId(place as u16)).all(|(it, _)| self.may_destroy(it.id))
        {
            self.record(Record::Fault { fault: Fault::Death, what: format!("machine {place}") });
            self.end_process(place, true);
            (self.machines[place].is_installed, self.machines[place].is_dead) = (false, true);
        }
    }

    /// Ends every fault but a death or a lost disk, and lets the balancer run.
    pub(super) fn heal(&mut self) {
        self.network.heal();
        (self.faults.unstartable, self.operator.settings.is_paused) = (None, false);
        for place in 0..self.setup.probe() {
            if let Some(process) = &mut self.machines[place].process {
                (process.paused_until, process.trap) = (Instant(0), None);
            }
            self.machines[place].clock.heal();
            self.set_draining(place, false);
            self.start(place);
        }
        // An operation on a stuck disk completes only when its stall was to end.
        let stalls =
            self.machines.iter().flat_map(|machine| machine.files.values().map(|disk| disk.stalled_until));
        self.faults_end = stalls.fold(self.now, Instant::max);
    }
}
