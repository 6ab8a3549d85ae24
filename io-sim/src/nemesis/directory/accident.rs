//! An accident that replication cannot mask, after a run's ordinary end: missing volumes, or a lost quorum.
//!
//! Invariant: the operator recovers a shard only from what the nodes within reach report and store.

use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::directory::{
    Directory, DirectoryLog, ForkSource, NodeId, Observed, RecoveryOrders, RecoveryPlanner, Refusal, Request,
    Sighting,
};
use tigerchat_core::fork;
use tigerchat_core::shard::lineage::{ForkPlan, Survivor};
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::sealing::Sealing;
use tigerchat_core::types::{ClusterId, ShardId};
use tigerchat_core::vsr::replica::ShardConfig;

use crate::disk::offline::Offline;
use crate::observe::mirrors::MirrorEvent;
use crate::observe::record::{Fault, Phase, Record};
use crate::operator::key_rotation::named_keys;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};

/// The operator's pause between two steps, and the most steps.
const STEP: Duration = Duration::from_millis(200);
const STEPS_MAX: u32 = 300;
/// Longer than a node takes to count as down.
const NOTICED: Duration = Duration::from_secs(2);
/// The share of lost shards that the operator gives up, as with `recover --empty`.
const RESTARTS_EMPTY: Ppm = 200_000;

impl World<'_> {
    pub(crate) fn run_accident(&mut self) {
        let mut random = Random::new(self.cluster.setup.seed, "cluster accident", 0);
        if self.stopped || !self.cluster.setup.has_accident {
            return;
        }
        self.enter(Phase::Accident);
        self.keep_only_residents();
        // One that was staged before the healing still waits for a view change, and would mend the accident's cuts.
        self.stale_primary = None;
        // The first of them is in every configuration, so a node without data finds the directory there.
        let mut kept: Vec<Place> = (0..self.cluster.setup.nodes.len())
            .filter(|it| self.cluster.machines[*it].is_installed)
            .collect();
        let mut take = || kept.remove(1 + random.index(kept.len() - 1));
        let lost = [take(), take()];
        match random.below(6) {
            _ if self.cluster.setup.standby_nodes > 0 => self.run_regions(&mut random),
            0 => self.lose_volumes(&[&kept[..], &lost].concat(), &mut random),
            1 if kept.len() == 1 => self.lose_volumes(&lost, &mut random),
            1 => self.lose_volumes(&lost[..1], &mut random),
            _ => self.lose_quorum(&kept, lost, &mut random),
        }
        self.run_for(Duration::from_secs(1));
        self.enter(Phase::Aftermath);
        self.bring_machines_back();
        self.settle_cluster();
        self.record_block_copies();
        if self.cluster.setup.standby_nodes > 0 {
            // A mirror counts as current while it is up to this far behind.
            self.run_for(Duration::from_secs(5));
            self.settle_cluster();
        }
        if !self.stopped {
            self.record(Record::End(Box::new(self.cluster_snapshot())));
        }
    }

    pub(super) fn bring_machines_back(&mut self) {
        self.network.heal_all();
        (0..self.hosts())
            .filter(|host| !self.processes[*host].is_up())
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|host| self.start(host));
    }

    fn lose_volumes(&mut self, places: &[Place], random: &mut Random) {
        self.record(Record::Fault { fault: Fault::MissingVolume, what: format!("machines {places:?}") });
        places.iter().for_each(|place| self.crash(*place, false));
        // With the cached directory left, only the data files were moved away.
        let (keeps_cache, mut volumes) = (random.chance(400_000), Vec::new());
        for &place in places {
            let image = |file: Place| Some((file, self.processes[file].disk.as_ref()?.image()));
            let files = Vec::from_iter(self.files_on(place).into_iter().filter_map(image));
            self.wipe(place);
            let machine = &mut self.cluster.machines[place];
            volumes.push((files, machine.cached.clone()));
            machine.cached.retain(|_| keeps_cache);
            self.start(place);
        }
        self.run_for(random.duration(&(Duration::from_millis(500)..=Duration::from_secs(4))));
        self.record(Record::Note("the volumes are back".into()));
        for (&place, (files, cached)) in places.iter().zip(volumes) {
            self.crash(place, false);
            self.wipe(place);
            for (file, image) in files {
                self.lost.reformat(file);
                self.processes[file].disk.as_mut().expect("replicas have disks").put_back(image);
            }
            self.cluster.machines[place].cached = cached;
            self.start(place);
        }
    }

    /// The two lost nodes are first cut off, so that they commit what the others lack. Sometimes they keep running.
    pub(super) fn lose_quorum(&mut self, kept: &[Place], lost: [Place; 2], random: &mut Random) {
        self.record(Record::Fault { fault: Fault::LostQuorum, what: format!("machines {lost:?}") });
        self.network.relapse(None);
        for (one, other) in kept.iter().flat_map(|one| lost.map(|other| (*one, other))) {
            self.set_cut(&[(one, other), (other, one)], true);
        }
        self.run_for(random.duration(&(Duration::ZERO..=Duration::from_secs(1))));
        let do_stop = random.chance(700_000);
        lost.into_iter().filter(|_| do_stop).for_each(|place| self.crash(place, true));
        self.run_for(NOTICED);
        let is_done = (0..STEPS_MAX).any(|_| {
            self.run_for(STEP);
            self.stopped || self.recover_next(kept, random)
        });
        if !is_done {
            return self
                .record(Record::Unsettled { placement: vec!["a recovery".into()], clients: Vec::new() });
        }
        self.run_for(random.duration(&(Duration::ZERO..=NOTICED)));
        self.record(Record::Note("the lost machines return".into()));
        for place in lost.into_iter().filter(|_| do_stop && random.chance(400_000)) {
            self.wipe(place);
            self.cluster.machines[place].cached.clear();
        }
        self.bring_machines_back();
    }

    /// What the operator learns by asking these nodes.
    pub(super) fn survey(&self, nodes: &[Place]) -> Observed {
        let sighting = |report| Sighting { silent: Duration::ZERO, up_for: Some(Duration::MAX), report };
        let answer = |place: &Place| Some((NodeId(*place as u16), sighting(self.agent(*place)?.report())));
        Observed { nodes: nodes.iter().filter_map(answer).collect(), barred: Vec::new() }
    }

    /// Takes the operator's next step. Returns whether every shard has a leader.
    fn recover_next(&mut self, kept: &[Place], random: &mut Random) -> bool {
        let agents: Option<Vec<_>> = kept.iter().map(|place| Some((*place, self.agent(*place)?))).collect();
        let Some(agents) = agents else { return false };
        let observed = self.survey(kept);
        let (_, agent) = *agents.iter().max_by_key(|(_, it)| it.directory().position()).expect("one is kept");
        let (directory, log): (_, DirectoryLog) = (agent.directory().clone(), agent.log().clone());
        let Some(shard) = directory.shards.values().find(|it| observed.leader(it).is_none()) else {
            return true;
        };
        let at_kept = shard.staying().filter(|it| kept.contains(&it.node.0.into())).count();
        if at_kept > 1 || !directory.forks_of(shard.id).is_empty() {
            return false;
        }
        let coordinator = agents.iter().find(|(_, agent)| agent.coordinates()).map(|(place, _)| *place);
        if shard.id != DIRECTORY && coordinator.is_none() {
            return false;
        }
        if let Ok(orders) = self.plan_recovery(log, kept, &[shard.id], random) {
            self.order_recovery(orders, coordinator);
        }
        false
    }

    /// Plans what `tigerctl recover` would, from the files on these nodes.
    pub(super) fn plan_recovery(
        &mut self,
        log: DirectoryLog,
        kept: &[Place],
        lost: &[ShardId],
        random: &mut Random,
    ) -> Result<RecoveryOrders, Refusal> {
        let directory = log.directory().clone();
        let mut new_id = || ClusterId(random.u64().into());
        let mut planner = RecoveryPlanner::new(log, self.survey(kept), lost, new_id(), 1)?;
        for &shard in lost.iter().filter(|shard| **shard != DIRECTORY) {
            if self.gives_up(&directory, shard) {
                planner.add(shard, new_id(), ForkSource::Empty)?;
                self.record(Record::RestartedEmpty(shard));
                continue;
            }

            let best = self.best_survivor(kept, shard, &directory.forks_of(shard));
            let (node, survivor) = best.expect("an accident leaves a copy");
            planner.add(shard, new_id(), ForkSource::InPlace(NodeId(node as u16), &survivor))?;
        }

        let orders = planner.finish()?;
        for &shard in lost.iter().filter(|_| directory.standby().is_some()) {
            let forks = directory.forks_of(shard).len() + 1;
            self.record(Record::Mirror(shard, MirrorEvent::Recovered { forks }));
        }
        Ok(orders)
    }

    /// Whether the operator restarts a lost shard without its data. Every attempt of one recovery decides the same.
    fn gives_up(&self, directory: &Directory, shard: ShardId) -> bool {
        let mut random = Random::new(self.cluster.setup.seed, "empty restart", shard.0.into());
        directory.is_upgraded() && directory.standby().is_none() && random.chance(RESTARTS_EMPTY)
    }

    /// Gives the first of these orders.
    pub(super) fn order_recovery(&mut self, orders: RecoveryOrders, coordinator: Option<Place>) {
        let recovery = orders.directory.as_ref().unwrap_or_else(|| &orders.shards[0]);
        let first_node = orders.directory.as_ref().map(|it| Place::from(it.nodes[0].0));
        let place = first_node.or(coordinator).expect("the directory is recovered first");

        let agent = self.agent_mut(place).expect("it runs");
        let answer = match recovery.plan.fork.shard {
            DIRECTORY => agent.recover_directory(recovery, orders.log),
            _ => agent.request(&Request::Recover(recovery.clone())).map(drop),
        };
        self.record(Record::Note(format!("the operator orders {recovery:?}: {answer:?}")));
        self.plan_turn(place, self.now);
    }

    pub(super) fn best_survivor(
        &self,
        kept: &[Place],
        shard: ShardId,
        forks: &[ForkPlan],
    ) -> Option<(Place, Survivor)> {
        let files = kept.iter().flat_map(|host| self.files_on(*host)).map(|place| &self.processes[place]);
        let survivors = files.filter(|file| file.shard == shard).filter_map(|file| {
            let disk = file.disk.as_ref()?;
            let sealing = file.sealing.as_ref().map(|it| Arc::new(named_keys(it, disk)) as Arc<dyn Sealing>);
            let survivor = fork::assess(sealing, &mut |offset, into| disk.read_now(offset, into).is_ok());
            Some((file.host, survivor.ok()?))
        });
        survivors.max_by_key(|(_, survivor)| survivor.rank(forks))
    }

    /// Forks a machine's file, if it has the source. Sometimes the power fails in the middle.
    pub(crate) fn fork_file(&mut self, host: Place, config: &ShardConfig, plan: &ForkPlan) {
        let Some(source) = plan.source.and_then(|id| self.file_on(host, (config.shard, id))) else { return };
        self.read_keys(source);
        let (crash, file) =
            (self.random.chance(300_000).then(|| self.random.below(9)), &mut self.processes[source]);
        let (disk, cipher) = (file.disk.as_mut().expect("it exists"), file.sealing.as_ref());
        let (sealing, envelope) =
            (cipher.map(|it| it.clone() as Arc<dyn Sealing>), cipher.map(|it| it.envelope()));
        let forked = fork::apply(
            &mut Offline { disk, left: crash.unwrap_or(u64::MAX), check: &|_, _| () },
            sealing,
            envelope,
            plan,
        );
        if crash.is_some() {
            let down = self.cluster.faults.duration();
            self.crash(host, true);
            return self.start_after(host, down);
        }
        forked.unwrap_or_else(|error| panic!("node {host} cannot fork {:?}: {error}", self.key_at(source)));
        self.rename_file(source, config);
    }

    /// Gives a former mirror's file to a new member, if it can be used. Returns false if the power fails in the middle.
    pub(crate) fn reuse_mirror(&mut self, source: Place, config: &ShardConfig) -> bool {
        let host = self.host_of(source);
        let forks = self.agent(host).expect("it runs").directory().forks_of(config.shard);
        let before = self.stored_log(source);
        let sealing = self.sealer_of(source);
        let crash = self.random.chance(200_000).then(|| self.random.below(9));

        let file = &mut self.processes[source];
        let envelope = file.sealing.as_ref().map(|it| it.envelope());
        let disk = file.disk.as_mut().expect("it exists");
        let offline = &mut Offline { disk, left: crash.unwrap_or(u64::MAX), check: &|_, _| () };
        let made = fork::make_successor(offline, sealing, envelope, config.replica, &forks);
        if let Some(file) = before.filter(|_| made == Ok(true)) {
            let head = self.stored_head(source);
            self.record(Record::Mirror(config.shard, MirrorEvent::Reused { file, head }));
        }

        if crash.is_some() {
            self.crash(host, true);
            self.start_after(host, STEP);
            return false;
        }
        if made.unwrap_or_else(|error| panic!("node {host} cannot reuse {:?}: {error}", self.key_at(source)))
        {
            self.rename_file(source, config);
        }
        true
    }

    /// Moves a file to the place of its new replica id.
    fn rename_file(&mut self, source: Place, config: &ShardConfig) {
        let target = self.format_file(self.host_of(source), config.clone(), Members::unknown());
        let [old, new] = self.processes.get_disjoint_mut([source, target]).expect("a fork has a new id");
        std::mem::swap(&mut old.disk, &mut new.disk);
        std::mem::swap(&mut old.sealing, &mut new.sealing);
        self.lost.lose(source);
    }
}
