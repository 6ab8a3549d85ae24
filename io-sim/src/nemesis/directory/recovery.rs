//! The loss of two nodes, and the steps of `tigerctl recover` for the shards whose quorum they had.
//!
//! Invariant: the operator recovers a shard only from its own copy of the directory, and from what the nodes within reach
//! report and store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::directory::{
    Directory, DirectoryLog, ForkSource, NodeId, RecoveryOrders, RecoveryPlanner, Refusal, Request,
};
use tigerchat_core::shard::lineage::{ForkPlan, Survivor};
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::{ShardId, TenantId};

use crate::faults::mix::Operation;
use crate::observe::mirrors::MirrorEvent;
use crate::observe::record::{Fault, Record};
use crate::operator::console::Console;
use crate::run::forks::new_fork_id;
use crate::workload::notices::Notice;
use crate::workload::residents;
use crate::workload::restrictions::Moderation;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};

/// The longest time for which the lost nodes commit alone before they stop, and stay away after the recovery.
const APART_MAX: Duration = Duration::from_secs(1);
/// Longer than a node takes to count as down.
const NOTICED: Duration = Duration::from_secs(2);
/// The chance that the nodes are lost in the middle of a split, in a run that has splits.
const DURING_SPLIT: Ppm = 300_000;
/// The chance that the lost nodes stop, and that one of those returns without its data.
const STOP: Ppm = 700_000;
const WIPED: Ppm = 300_000;
/// The share of lost shards that the operator gives up, as with `recover --empty`.
const RESTARTS_EMPTY: Ppm = 200_000;
/// Their clients, like the residents, can continue without any of their data.
const MODEL_TENANTS: [TenantId; 2] = [TenantId(4), TenantId(5)];

struct Accident {
    kept: Vec<Place>,
    lost: [Place; 2],
    /// The copy of the directory in the operator's folder.
    log: DirectoryLog,
    before: Arc<Directory>,
    /// The shards without a usable copy within reach. They wait for the lost nodes.
    left_out: BTreeSet<ShardId>,
}

impl World<'_> {
    pub(crate) fn run_recovery(&mut self, random: &mut Random) -> Option<()> {
        self.await_redundancy().then_some(())?;
        let nodes = self.active_nodes();
        let lost = self.choose_lost_pair(&nodes, random);
        let kept = Vec::from_iter(nodes.iter().copied().filter(|it| !lost.contains(it)));

        let meets_split = random.chance(DURING_SPLIT) && self.cluster.setup.mix.does(Operation::Split);
        let split = if meets_split { self.split_partly(random) } else { None };
        // The moderator needs a quorum of every shard on the lost nodes.
        let is_moderated = kept.len() == 1 && !meets_split;
        let mut moderation =
            is_moderated.then(|| Moderation::begin(&mut Console::new(self, &nodes))).flatten();
        self.await_redundancy().then_some(())?;

        self.announce(Notice::Begun(Operation::Recovery));
        self.record(Record::Fault { fault: Fault::LostQuorum, what: format!("machines {lost:?}") });
        self.separate(&lost, &kept);
        let log = DirectoryLog::decode(&self.cluster.seen.log).expect("an agent has stored it");
        let before = log.directory().clone();
        let mut accident = Accident { kept, lost, log, before, left_out: BTreeSet::new() };

        if let Some(moderation) = &mut moderation {
            moderation.restrict(&mut Console::new(self, &lost));
        }
        if !meets_split {
            self.run_for(random.duration(&(Duration::ZERO..=APART_MAX)));
        }
        if random.chance(STOP) || meets_split {
            self.hold_down(&lost);
        }
        self.run_for(NOTICED);

        self.retry_step(|world| world.recover_next(&mut accident, random))?;
        Console::new(self, &accident.kept).reconcile_once();
        self.run_for(random.duration(&(Duration::ZERO..=APART_MAX)));

        self.wipe_some(&accident, random);
        self.reunite(&lost, &accident.kept);
        self.await_redundancy().then_some(())?;
        self.repeat_lost_changes(&[], moderation.filter(|_| accident.left_out.is_empty()));
        self.end_operation(Operation::Recovery, None);
        split.map_or(Some(()), |split| self.finish_split(split))
    }

    /// Two nodes, which have the quorum of a tenant's shard if possible.
    fn choose_lost_pair(&self, nodes: &[Place], random: &mut Random) -> [Place; 2] {
        // The only copy that is left must be intact.
        let victim = nodes.iter().copied().find(|it| self.is_victim(*it));
        // It is in every configuration, so a node without data finds the directory there.
        let first = nodes.iter().copied().find(|it| Some(*it) != victim);
        let others = || nodes.iter().copied().filter(move |it| Some(*it) != first);

        let mut pairs = Vec::from_iter(others().flat_map(|one| others().map(move |other| [one, other])));
        pairs.retain(|pair| pair[0] < pair[1] && victim.is_none_or(|it| pair.contains(&it)));

        let directory = &self.cluster.seen.directory;
        let tenant = directory.tenant(self.choose_tenant(random)).expect("it is listed");
        let replicas = &directory.shards[random.pick(&tenant.shards)].replicas;
        let has_replica = |host: &Place| replicas.iter().any(|it| Place::from(it.node.0) == *host);
        let quorums = Vec::from_iter(pairs.iter().copied().filter(|pair| pair.iter().all(has_replica)));
        *random.pick(if quorums.is_empty() { &pairs } else { &quorums })
    }

    /// Wipes some of the lost nodes that have stopped, if every shard serves without them.
    fn wipe_some(&mut self, accident: &Accident, random: &mut Random) {
        let observed = self.survey(&accident.kept);
        let directory = self.cluster.seen.directory.clone();
        if directory.open_split().is_some()
            || directory.shards.values().any(|it| observed.leader(it).is_none())
        {
            return;
        }

        for host in accident.lost {
            if random.chance(WIPED) && self.cluster.machines[host].is_held_down && self.may_be_lost(host) {
                self.record(Record::Note(format!("machine {host} has lost its data")));
                self.wipe(host);
                self.cluster.machines[host].cached.clear();
            }
        }
    }

    /// Gives the operator's next order. Succeeds when no shard needs one, and each new group has had a leader.
    fn recover_next(&mut self, accident: &mut Accident, random: &mut Random) -> Result<(), String> {
        for &host in &accident.kept {
            let agent = self.agent(host).ok_or_else(|| format!("node {host} is down"))?;
            if agent.directory().supersedes(accident.log.directory()) {
                accident.log = agent.log().clone();
            }
        }
        let directory = accident.log.directory().clone();
        let observed = self.survey(&accident.kept);

        let mut result = Ok(());
        for entry in directory.shards.values() {
            let shard = entry.id;
            let forks = directory.forks_of(shard);
            let fork = forks[accident.before.forks_of(shard).len()..].last();
            if let Some(plan) = fork.filter(|it| !self.cluster.faults.failed_forks.contains(it)) {
                if !directory.is_established(shard, plan.first) {
                    result = Err(format!("the new group of shard {} starts", shard.0));
                }
                continue;
            }
            if directory.can_elect(&observed, entry) || accident.left_out.contains(&shard) {
                continue;
            }

            // The manual says to wait for replicas that can come back.
            let near = entry.replicas.iter().filter(|it| accident.kept.contains(&it.node.0.into()));
            if fork.is_none() && 2 * near.count() > entry.replicas.len() {
                continue;
            }
            if shard != DIRECTORY && self.newest_coordinator().is_none() {
                return Err("no node coordinates".into());
            }
            if shard != DIRECTORY && self.best_survivor(&accident.kept, shard, &forks).is_none() {
                self.record(Record::Note(format!("shard {} has no usable copy within reach", shard.0)));
                accident.left_out.insert(shard);
                continue;
            }

            let orders = self.plan_recovery(accident.log.clone(), &accident.kept, &[shard], random);
            self.order_recovery(orders.map_err(|refusal| refusal.to_string())?);
            return Err(format!("the recovery of shard {} is ordered", shard.0));
        }
        result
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
        let now_s = self.operator_time().as_secs();
        let mut planner = RecoveryPlanner::new(
            self.config.cluster,
            log,
            self.survey(kept),
            lost,
            new_fork_id(random),
            now_s,
        )?;
        for &shard in lost.iter().filter(|shard| **shard != DIRECTORY) {
            if self.gives_up(&directory, shard) {
                planner.add(shard, new_fork_id(random), ForkSource::Empty)?;
                self.record(Record::RestartedEmpty(shard));
                continue;
            }

            let best = self.best_survivor(kept, shard, &directory.forks_of(shard));
            let (node, survivor) = best.expect("the caller has found a copy");
            planner.add(shard, new_fork_id(random), ForkSource::InPlace(NodeId(node as u16), &survivor))?;
        }

        let orders = planner.finish()?;
        let has_mirrors = self.cluster.setup.standby_nodes > 0;
        for &shard in lost.iter().filter(|_| has_mirrors) {
            let forks = directory.forks_of(shard).len() + 1;
            self.record(Record::Mirror(shard, MirrorEvent::Recovered { forks }));
        }
        Ok(orders)
    }

    /// Whether the operator restarts a lost shard without its data. Every attempt of one recovery decides the same.
    fn gives_up(&self, directory: &Directory, shard: ShardId) -> bool {
        let mut random = Random::new(self.cluster.setup.seed, "empty restart", shard.0.into());
        directory.standby().is_none()
            && directory.tenants_on(shard).all(|it| residents::owns(it.id) || MODEL_TENANTS.contains(&it.id))
            && random.chance(RESTARTS_EMPTY)
    }

    /// Gives the first of these orders.
    pub(super) fn order_recovery(&mut self, orders: RecoveryOrders) {
        match &orders.directory {
            Some(recovery) => self.order_directory(recovery, orders.log),
            None => _ = self.submit(&Request::Recover(orders.shards[0].clone())),
        }
    }

    /// The most advanced file of a shard on these nodes, and its node.
    pub(super) fn best_survivor(
        &self,
        nodes: &[Place],
        shard: ShardId,
        forks: &[ForkPlan],
    ) -> Option<(Place, Survivor)> {
        let files =
            nodes.iter().flat_map(|host| self.files_on(*host)).filter(|it| self.shard_at(*it) == shard);
        let survivors = files.filter_map(|file| Some((self.host_of(file), self.assess_file(file)?)));
        survivors.max_by_key(|(_, survivor)| survivor.rank(forks))
    }
}
