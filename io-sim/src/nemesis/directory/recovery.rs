//! The loss of two nodes, which return after the operator has recovered the shards whose quorum they had.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tigerchat_core::directory::Request;
use tigerchat_core::directory::agent::Agent;
use tigerchat_core::types::{ShardId, TenantId};

use crate::faults::mix::Operation;
use crate::observe::record::{Fault, Record};
use crate::operator::backup::shard::ShardBackup;
use crate::operator::console::Console;
use crate::workload::notices::Notice;
use crate::workload::residents;
use crate::workload::restrictions::Moderation;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};

/// The longest time for which the lost nodes commit alone before they stop, and stay away after the recovery.
const APART_MAX: Duration = Duration::from_secs(1);
/// The chance that the nodes are lost in the middle of a split, in a run that has splits.
const DURING_SPLIT: Ppm = 300_000;
/// The chance that the lost nodes stop, and that one of those returns without its data.
const STOP: Ppm = 700_000;
const WIPED: Ppm = 300_000;
/// The chance that the operator has a backup, and its greatest age.
const BACKED_UP: Ppm = 400_000;
const BACKUP_AGE_MAX: Duration = Duration::from_millis(500);
/// The share of shards whose surviving files cannot be read, of those that can continue without them.
const UNREADABLE: Ppm = 300_000;
/// The chance that the operator reaches the standby region, if the lost nodes have stopped.
const REACHES_MIRRORS: Ppm = 500_000;
/// The chance that the lost nodes add a shard, in a run that allows it.
const ADDS_SHARD: Ppm = 600_000;
/// The wait for their coordinator. It must end while the other node still counts as live.
const ELECTION_MAX: Duration = Duration::from_secs(1);
/// Their clients, like the residents, can continue without any of their data.
const MODEL_TENANTS: [TenantId; 2] = [TenantId(4), TenantId(5)];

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
        let has_backup = random.chance(BACKED_UP) && !meets_split;
        let backup = if has_backup { self.back_up_before_loss(random)? } else { BTreeMap::new() };

        self.record(Record::Fault { fault: Fault::LostQuorum, what: format!("machines {lost:?}") });
        self.separate(&lost, &kept);
        let mut rescue = self.begin_rescue(kept.clone());
        rescue.unreadable = self.choose_unreadable(&backup, random);
        rescue.backup = backup;

        if kept.len() == 1 && random.chance(ADDS_SHARD) {
            self.add_lost_shard(lost);
        }
        if let Some(moderation) = &mut moderation {
            moderation.restrict(&mut Console::new(self, &lost));
        }
        if !meets_split {
            self.run_for(random.duration(&(Duration::ZERO..=APART_MAX)));
        }
        if random.chance(STOP) || meets_split {
            self.hold_down(&lost);
            let standby = self.nodes_in(self.active_region().other());
            if random.chance(REACHES_MIRRORS) && !standby.iter().any(|it| self.is_victim(*it)) {
                rescue.nodes.extend(standby);
            }
        }

        self.recover_shards(&mut rescue, random)?;
        Console::new(self, &rescue.nodes).reconcile_once();
        self.run_for(random.duration(&(Duration::ZERO..=APART_MAX)));

        self.wipe_some(lost, &kept, random);
        self.reunite(&lost, &kept);
        if rescue.nodes != kept {
            // A shard that has continued from a mirror moves back to the active region.
            self.await_regions()?;
        }
        self.await_redundancy().then_some(())?;
        self.repeat_lost_changes(&[], moderation.filter(|_| rescue.left_out.is_empty()));
        self.end_operation(Operation::Recovery, None);
        split.map_or(Some(()), |split| self.finish_split(split))
    }

    /// Asks the lost nodes for a shard, once. They then have files that the recovered directory does not list.
    fn add_lost_shard(&mut self, lost: [Place; 2]) {
        // A split or a switch would give out the id again, and the checkers would take both shards for one.
        if self.cluster.setup.splits > 0 || self.cluster.setup.standby_nodes > 0 {
            return;
        }

        let coordinator =
            |world: &Self| lost.into_iter().find(|it| world.agent(*it).is_some_and(Agent::coordinates));
        self.run_while(self.now.after(ELECTION_MAX), |world| coordinator(world).is_none());
        let Some(host) = coordinator(self) else { return };

        let sizes = self.agent(host).expect("it coordinates").config().sizes.clone();
        let answer = self.request_at(host, &Request::AddShards { count: 1, sizes });
        self.record(Record::Note(format!("the lost nodes are asked for a shard: {answer:?}")));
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
    fn wipe_some(&mut self, lost: [Place; 2], kept: &[Place], random: &mut Random) {
        let observed = self.survey(kept);
        let directory = self.cluster.seen.directory.clone();
        if directory.open_split().is_some()
            || directory.shards.values().any(|it| observed.leader(it).is_none())
        {
            return;
        }

        for host in lost {
            if random.chance(WIPED) && self.cluster.machines[host].is_held_down && self.may_be_lost(host) {
                self.record(Record::Note(format!("machine {host} has lost its data")));
                self.wipe(host);
                self.cluster.machines[host].cached.clear();
            }
        }
    }

    /// Backs up the shards that have a leader, and lets the backup age.
    fn back_up_before_loss(&mut self, random: &mut Random) -> Option<BTreeMap<ShardId, ShardBackup>> {
        let shards = self.cluster.seen.directory.data_shards();
        let backup = shards.filter_map(|it| Some((it.id, self.back_up_shard(it.id)?))).collect();
        self.run_for(random.duration(&(Duration::ZERO..=BACKUP_AGE_MAX)));
        self.await_redundancy().then_some(backup)
    }

    /// Some of the shards that are in the backup, or that may restart empty.
    fn choose_unreadable(
        &self,
        backup: &BTreeMap<ShardId, ShardBackup>,
        random: &mut Random,
    ) -> BTreeSet<ShardId> {
        let directory = &self.cluster.seen.directory;
        let may_be_empty = |shard: ShardId| {
            directory.standby().is_none()
                && directory
                    .tenants_on(shard)
                    .all(|it| residents::owns(it.id) || MODEL_TENANTS.contains(&it.id))
        };

        let shards = directory.data_shards().map(|it| it.id);
        shards
            .filter(|it| (backup.contains_key(it) || may_be_empty(*it)) && random.chance(UNREADABLE))
            .collect()
    }
}
