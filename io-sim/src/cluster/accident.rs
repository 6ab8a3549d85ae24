//! An accident that replication cannot mask, after a run's ordinary end: missing volumes, or a lost quorum.
//!
//! Invariant: the operator recovers a shard only from what the nodes within reach report and store.

use std::collections::BTreeMap;
use std::time::Duration;

use tigerchat_core::directory::{DirectoryLog, NodeId, Observed, Recovery, Request, Sighting};
use tigerchat_core::fork;
use tigerchat_core::io::DiskError;
use tigerchat_core::shard::lineage::{ForkPlan, Survivor};
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::store::rotation::DataFile;
use tigerchat_core::types::{ClusterId, Instant, ShardId};

use super::Cluster;
use super::record::{Fault, Phase, Record};
use crate::disk::Disk;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};

const CHANCE: Ppm = 350_000;
/// The operator's pause between two steps, and the most steps.
const STEP: Duration = Duration::from_millis(200);
const STEPS_MAX: u32 = 300;
/// Longer than a node takes to count as down.
const NOTICED: Duration = Duration::from_secs(2);

/// A stopped replica's file. The process crashes when no operations are left.
struct Offline<'a> {
    disk: &'a mut Disk,
    left: u64,
}

impl Offline<'_> {
    fn spend(&mut self) -> Result<&mut Disk, DiskError> {
        self.left = self.left.checked_sub(1).ok_or(DiskError::Write)?;
        Ok(self.disk)
    }
}

impl DataFile for Offline<'_> {
    fn size(&mut self) -> Result<u64, DiskError> {
        Ok(self.disk.reach())
    }
    fn read(&mut self, offset: u64, into: &mut [u8]) -> Result<(), DiskError> {
        self.disk.read_now(offset, into)
    }
    fn write(&mut self, offset: u64, sectors: &[u8]) -> Result<(), DiskError> {
        self.spend().map(|disk| disk.write_now(offset, sectors))
    }
    fn flush(&mut self) -> Result<(), DiskError> {
        self.spend().map(Disk::flush_now)
    }
}

impl Cluster<'_> {
    pub(super) fn run_accident(&mut self) {
        let mut random = Random::new(self.setup.seed, "cluster accident", 0);
        if self.is_stopped || !random.chance(CHANCE) {
            return;
        }
        self.enter(Phase::Accident);
        // The first of them is in every configuration, so a node without data finds the directory there.
        let mut kept: Vec<Place> =
            (0..self.setup.nodes.len()).filter(|it| self.machines[*it].is_installed).collect();
        let mut take = || kept.remove(1 + random.index(kept.len() - 1));
        let lost = [take(), take()];
        match random.below(6) {
            0 => self.lose_volumes(&[&kept[..], &lost].concat(), &mut random),
            1 if kept.len() == 1 => self.lose_volumes(&lost, &mut random),
            1 => self.lose_volumes(&lost[..1], &mut random),
            _ => self.lose_quorum(&kept, lost, &mut random),
        }
        self.run_for(Duration::from_secs(1));
        self.enter(Phase::Aftermath);
        self.heal();
        self.settle();
        if !self.is_stopped {
            self.record(Record::End(Box::new(self.snapshot())));
        }
    }

    fn lose_volumes(&mut self, places: &[Place], random: &mut Random) {
        self.record(Record::Fault { fault: Fault::MissingVolume, what: format!("machines {places:?}") });
        places.iter().for_each(|place| self.end_process(*place, false));
        // With the cached directory left, only the data files were moved away.
        let (keeps_cache, mut volumes) = (random.chance(400_000), Vec::new());
        for &place in places {
            let machine = &mut self.machines[place];
            self.faults.lost.extend(machine.files.keys());
            volumes.push((std::mem::take(&mut machine.files), machine.cached.clone()));
            machine.cached.retain(|_| keeps_cache);
            self.start(place);
        }
        self.run_for(random.duration(&(Duration::from_millis(500)..=Duration::from_secs(4))));
        self.record(Record::Note("the volumes are back".into()));
        for (&place, volume) in places.iter().zip(volumes) {
            self.end_process(place, false);
            let machine = &mut self.machines[place];
            self.faults.lost.extend(machine.files.keys());
            (machine.files, machine.cached) = volume;
            self.start(place);
        }
    }

    /// The two lost nodes are first cut off, so that they commit what the others lack. Sometimes they keep running.
    fn lose_quorum(&mut self, kept: &[Place], lost: [Place; 2], random: &mut Random) {
        self.record(Record::Fault { fault: Fault::LostQuorum, what: format!("machines {lost:?}") });
        for (one, other) in kept.iter().flat_map(|one| lost.map(|other| (*one, other))) {
            self.network.cut(one, other, Instant(u64::MAX));
            self.network.cut(other, one, Instant(u64::MAX));
        }
        self.run_for(random.duration(&(Duration::ZERO..=Duration::from_secs(1))));
        let do_stop = random.chance(700_000);
        lost.into_iter().filter(|_| do_stop).for_each(|place| self.end_process(place, true));
        self.run_for(NOTICED);
        let is_done = (0..STEPS_MAX).any(|_| {
            self.run_for(STEP);
            self.is_stopped || self.recover_next(kept, random)
        });
        if !is_done {
            return self
                .record(Record::Unsettled { placement: vec!["a recovery".into()], clients: Vec::new() });
        }
        self.run_for(random.duration(&(Duration::ZERO..=NOTICED)));
        self.record(Record::Note("the lost machines return".into()));
        for place in lost.into_iter().filter(|_| do_stop && random.chance(400_000)) {
            let machine = &mut self.machines[place];
            self.faults.lost.extend(std::mem::take(&mut machine.files).into_keys());
            machine.cached.clear();
        }
        self.heal();
    }

    /// Takes the operator's next step. Returns whether every shard has a leader.
    fn recover_next(&mut self, kept: &[Place], random: &mut Random) -> bool {
        let agents: Option<Vec<_>> =
            kept.iter().map(|place| Some((*place, self.machines[*place].agent()?))).collect();
        let Some(agents) = agents else { return false };
        let sighting = |report| Sighting { silent: Duration::ZERO, up_for: Some(Duration::MAX), report };
        let nodes: BTreeMap<_, _> =
            agents.iter().map(|(place, it)| (NodeId(*place as u16), sighting(it.report()))).collect();
        let observed = Observed { nodes, barred: Vec::new() };
        let (newest, agent) =
            *agents.iter().max_by_key(|(_, it)| it.directory().position()).expect("one is kept");
        let (directory, log): (_, DirectoryLog) = (agent.directory().clone(), agent.log().clone());
        let Some(shard) = directory.shards.values().find(|it| observed.leader(it).is_none()) else {
            return true;
        };
        let at_kept = shard.staying().filter(|it| kept.contains(&it.node.0.into())).count();
        if at_kept > 1 || !directory.forks_of(shard.id).is_empty() {
            return false;
        }
        let coordinator = agents.iter().find(|(_, agent)| agent.coordinates()).map(|(place, _)| *place);
        let (place, (source, survivor)) = match (shard.id, coordinator) {
            (DIRECTORY, _) => (newest, (newest, Survivor::default())),
            (shard, Some(place)) => (place, self.best_survivor(kept, shard)),
            (_, None) => return false,
        };
        let fork = (shard.id, ClusterId(random.u64().into()));
        let Ok(recovery) = Recovery::plan(&directory, &observed, fork, (NodeId(source as u16), &survivor), 1)
        else {
            return false;
        };
        let agent = &mut self.machines[place].process.as_mut().expect("it runs").agent;
        let answer = match shard.id {
            DIRECTORY => agent.recover_directory(&recovery, log),
            _ => agent.request(&Request::Recover(recovery.clone())).map(drop),
        };
        self.record(Record::Note(format!("the operator orders {recovery:?}: {answer:?}")));
        self.plan_turn(place, self.now);
        false
    }

    fn best_survivor(&self, kept: &[Place], shard: ShardId) -> (Place, Survivor) {
        let files =
            kept.iter().flat_map(|place| self.machines[*place].files.iter().map(move |file| (*place, file)));
        let survivors = files.filter(|(_, (key, _))| key.0 == shard).filter_map(|(place, (_, disk))| {
            Some((place, fork::assess(None, &mut |offset, into| disk.read_now(offset, into).is_ok()).ok()?))
        });
        survivors.max_by_key(|(_, survivor)| survivor.rank(&[])).expect("two nodes cannot have all replicas")
    }

    /// Forks a machine's file, if it has the source. Sometimes the power fails in the middle.
    pub(super) fn fork_file(&mut self, place: Place, plan: &ForkPlan) {
        let (shard, files) = (plan.fork.shard, &mut self.machines[place].files);
        let Some(source) = plan.source.map(|id| (shard, id)).filter(|key| files.contains_key(key)) else {
            return;
        };
        let crash = self.random.chance(300_000).then(|| self.random.below(9));
        let disk = files.get_mut(&source).expect("it exists");
        let forked = fork::apply(&mut Offline { disk, left: crash.unwrap_or(u64::MAX) }, None, None, plan);
        if crash.is_some() {
            return self.crash(place, Fault::PowerLoss);
        }
        forked.unwrap_or_else(|error| panic!("node {place} cannot fork {source:?}: {error}"));
        let disk = files.remove(&source).expect("it exists");
        files.insert((shard, plan.first), disk);
    }
}
