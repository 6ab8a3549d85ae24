//! The operator of `tigerctl recover`: it chooses the flags, reads each plan, and repeats a command that has failed.
//!
//! Invariant: every plan, order and wait is that of the production code, which learns only what the nodes within reach
//! report and store.

mod inquiry;
mod planning;
mod tasks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tigerchat_core::directory::commands::recover::{LossWatch, NewGroup, Objection, RecoveryPlan};
use tigerchat_core::directory::{Directory, DirectoryLog, NodeId};
use tigerchat_core::shard::lineage::ForkPlan;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::ShardId;

use self::inquiry::Observation;
use self::planning::Flags;
use super::backup::shard::ShardBackup;
use crate::observe::record::Record;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::Random;

/// How often the operator watches the cluster and gives the command.
const ROUNDS_MAX: u32 = 10;
/// Later rounds count as a step that starves.
const ROUNDS_UNDER_FAULTS: u32 = 2;

/// What the operator has after an accident.
pub(crate) struct Rescue {
    /// The nodes within reach.
    pub(crate) nodes: Vec<Place>,
    /// The backup for `--from`.
    pub(crate) backup: BTreeMap<ShardId, ShardBackup>,
    /// The shards whose files cannot be read while the operator plans. Those that the backup lacks restart empty.
    pub(crate) unreadable: BTreeSet<ShardId>,
    /// The shards that wait for the lost nodes.
    pub(crate) left_out: BTreeSet<ShardId>,
    /// The copy of the directory in the operator's folder.
    log: DirectoryLog,
    before: Arc<Directory>,
}

impl Rescue {
    /// A shard's last fork since the accident.
    fn new_fork(&self, shard: ShardId) -> Option<ForkPlan> {
        let earlier = self.before.forks_of(shard).len();
        self.log.directory().forks_of(shard)[earlier..].last().copied()
    }
}

/// Whether a source is a copy of another shard, from before a split. The operator rather waits for the lost nodes.
fn is_inherited(group: &NewGroup) -> bool {
    group.source.as_ref().is_some_and(|it| it.of != group.shard())
}

impl World<'_> {
    /// Call it when all nodes but these are lost.
    pub(crate) fn begin_rescue(&self, nodes: Vec<Place>) -> Rescue {
        let log = DirectoryLog::decode(&self.cluster.seen.log).expect("an agent has stored it");
        let before = log.directory().clone();
        Rescue {
            nodes,
            backup: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            left_out: BTreeSet::new(),
            log,
            before,
        }
    }

    /// Gives the command until no shard needs it. `None` if the run has stopped.
    pub(crate) fn recover_shards(&mut self, rescue: &mut Rescue, random: &mut Random) -> Option<()> {
        for round in 0..ROUNDS_MAX {
            if round >= ROUNDS_UNDER_FAULTS {
                self.suspend_faults(2 * LossWatch::OBSERVED_FOR, "a repeated recovery");
            }

            let mut observation = self.watch_for_loss(rescue)?;
            self.try_careless_commands(rescue, &mut observation, random);
            if let Some(plan) = self.find_acceptable_plan(rescue, &mut observation, random)
                && let Err(cause) = self.carry_out_recovery(rescue, &plan)?
            {
                self.record(Record::Note(format!("recover fails: {cause}")));
            }

            self.retry_step(|world| world.check_new_groups(rescue))?;
            if self.shards_in_need(rescue).is_empty() {
                return Some(());
            }
        }
        panic!("{:?} are not recovered after {ROUNDS_MAX} commands", self.shards_in_need(rescue));
    }

    /// Dry runs with flags that are mostly wrong. If one is not refused, the checker judges its plan.
    fn try_careless_commands(&mut self, rescue: &Rescue, observation: &mut Observation, random: &mut Random) {
        let mut commands =
            vec![Flags::default(), Flags { reclaim: Some("elsewhere".into()), ..Flags::default() }];
        for shard in rescue.log.directory().data_shards().map(|it| it.id) {
            let alone = Flags { shards: vec![shard], ..Flags::default() };
            commands.push(Flags { empty: vec![shard], has_backup: true, ..alone.clone() });
            commands.push(alone);
        }

        for flags in commands {
            _ = self.plan_recovery(rescue, observation, &flags, random);
        }
    }

    /// Follows the advice of each refusal, and leaves out the shards whose replicas can come back, as the manual says.
    fn find_acceptable_plan(
        &mut self,
        rescue: &mut Rescue,
        observation: &mut Observation,
        random: &mut Random,
    ) -> Option<RecoveryPlan> {
        let directory = rescue.log.directory();
        let given_up = directory.standby().filter(|_| directory.is_lost(NodeId(rescue.nodes[0] as u16)));
        let mut flags =
            Flags { reclaim: given_up.map(|it| it.name.clone()), has_backup: true, ..Flags::default() };

        // Each pass names fewer shards, or more of them as empty.
        loop {
            let needed = self.shards_in_need(rescue);
            let mut next = flags.clone();
            let mut waiting = Vec::new();
            match self.plan_recovery(rescue, observation, &flags, random) {
                // Its orders would wait for a coordinator.
                Ok(plan) if plan.directory.is_none() && needed.contains(&DIRECTORY) => return None,
                Ok(plan) if plan.groups().all(|it| needed.contains(&it.shard()) && !is_inherited(it)) => {
                    return Some(plan);
                }
                Ok(plan) => waiting.extend(plan.groups().filter(|it| is_inherited(it)).map(NewGroup::shard)),
                Err(Objection::NoCopy(shards)) => {
                    next.empty.extend(shards.iter().filter(|it| rescue.unreadable.contains(it)));
                    waiting.extend(shards.iter().filter(|it| !rescue.unreadable.contains(it)));
                }
                Err(Objection::OtherSide { source, .. }) => waiting.push(source),
                Err(Objection::Other(_)) => return None,
            }

            rescue.left_out.extend(waiting.into_iter().filter(|it| needed.contains(it)));
            next.shards = self.shards_in_need(rescue);
            next.empty.retain(|it| next.shards.contains(it));
            if next.shards.is_empty() || next == flags {
                return None;
            }
            flags = next;
        }
    }

    /// The shards whose majority is on the lost nodes, or whose fork has failed.
    fn shards_in_need(&self, rescue: &Rescue) -> Vec<ShardId> {
        let directory = rescue.log.directory();
        let observed = self.survey(&rescue.nodes);

        let mut needed = Vec::new();
        for entry in directory.shards.values().filter(|it| !rescue.left_out.contains(&it.id)) {
            let near = entry.replicas.iter().filter(|it| rescue.nodes.contains(&it.node.0.into()));
            let is_needed = match rescue.new_fork(entry.id) {
                Some(plan) => self.cluster.faults.failed_forks.contains(&plan),
                // A move places a replica that has no vote yet.
                None if entry.is_moving() && observed.leader(entry).is_some() => false,
                None => 2 * near.count() <= entry.replicas.len(),
            };
            needed.extend(is_needed.then_some(entry.id));
        }
        needed
    }

    /// Succeeds when the directory records that each new group has served, unless its fork has failed.
    fn check_new_groups(&self, rescue: &mut Rescue) -> Result<(), String> {
        self.update_rescue(rescue);
        let directory = rescue.log.directory();
        for &shard in directory.shards.keys() {
            let fork = rescue.new_fork(shard).filter(|it| !self.cluster.faults.failed_forks.contains(it));
            if fork.is_some_and(|plan| !directory.is_established(shard, plan.first)) {
                return Err(format!("the new group of shard {} starts", shard.0));
            }
        }
        Ok(())
    }
}
