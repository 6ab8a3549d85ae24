//! The tasks of a recovery that the operator has confirmed.

use tigerchat_core::directory::commands::recover::{Location, NewGroup, RecoveryPlan, RecoveryTask};
use tigerchat_core::directory::{Directory, Recovery, Request};
use tigerchat_core::shard::lineage::ForkPlan;

use super::Rescue;
use crate::observe::conclusions::Conclusion;
use crate::observe::mirrors::MirrorEvent;
use crate::observe::record::Record;
use crate::operator::backup::shard::ShardBackup;
use crate::world::World;
use crate::world::network::Place;

fn recovery_of(group: &NewGroup, directory: &Directory) -> Recovery {
    let nodes = group.nodes.iter().map(|name| directory.node_named(name).expect("it is listed").id);
    Recovery::new(group.plan, nodes.collect(), group.generation)
}

impl World<'_> {
    /// The error says why the command has to be repeated. `None` if the run has stopped.
    pub(super) fn carry_out_recovery(
        &mut self,
        rescue: &mut Rescue,
        plan: &RecoveryPlan,
    ) -> Option<Result<(), String>> {
        self.record_confirmation(rescue, plan);
        for (task, group) in plan.tasks() {
            let shard = group.shard();
            let first = group.plan.first;
            let recovery = recovery_of(group, plan.log.directory());
            match task {
                RecoveryTask::Upload => {
                    let Some(backup) = self.source_to_upload(rescue, group) else {
                        return Some(Err(format!("the source of shard {} cannot be copied", shard.0)));
                    };
                    self.cluster.operations.uploads.insert((shard, first), backup);
                }
                RecoveryTask::OrderDirectory => self.order_directory(&recovery, plan.log.clone()),
                RecoveryTask::OrderShard => {
                    if let Err(refusal) = self.change_directory(&Request::Recover(recovery), |_| Ok(true))? {
                        return Some(Err(refusal.to_string()));
                    }
                }
                RecoveryTask::OrderSingleShard => unreachable!("the cluster has a directory"),
                RecoveryTask::Await => {
                    if !self.await_group(rescue, group, recovery.nodes[0].0.into())? {
                        return Some(Err(format!("the new group of shard {} cannot start", shard.0)));
                    }
                }
                RecoveryTask::Report => {
                    let nodes_up =
                        recovery.nodes.iter().filter(|it| rescue.nodes.contains(&it.0.into())).count();
                    self.record(Record::Concluded(Conclusion::Recovered { shard, first, nodes_up }));
                }
            }
        }
        Some(Ok(()))
    }

    /// The backup, or the file of a replica whose node has missed its removal. `None` if that file is damaged or has changed.
    fn source_to_upload(&self, rescue: &Rescue, group: &NewGroup) -> Option<ShardBackup> {
        let source = group.source.as_ref().expect("an upload has a source");
        if source.location == Location::Backup {
            return Some(rescue.backup[&group.shard()].clone());
        }

        let files = self.shard_files_on(&rescue.nodes, source.of);
        let file = files.into_iter().find(|it| self.id_at(*it) == source.survivor.replica)?;
        let backup = self.fetch_survivor(file)?;
        let copy = backup.survivor();
        (copy.view == source.survivor.view && copy.head == source.survivor.head).then_some(backup)
    }

    fn record_confirmation(&mut self, rescue: &Rescue, plan: &RecoveryPlan) {
        for group in plan.groups() {
            let shard = group.shard();
            if group.plan.restarts_empty() {
                self.record(Record::RestartedEmpty(shard));
            }
            if self.cluster.setup.standby_nodes > 0 {
                let forks = rescue.log.directory().forks_of(shard).len() + 1;
                self.record(Record::Mirror(shard, MirrorEvent::Recovered { forks }));
            }
        }
    }

    /// Returns false if the group's first node has refused or lost the order, or if the operator interrupts the wait
    /// because that node logs that it cannot fork its file.
    fn await_group(&mut self, rescue: &mut Rescue, group: &NewGroup, host: Place) -> Option<bool> {
        let is_own = |plan: &ForkPlan| plan.fork.shard == group.shard() && plan.first == group.plan.first;
        self.retry_step(|world| {
            world.update_rescue(rescue);
            let survey = world.ask_nodes(&rescue.nodes);
            let Some(obstacle) = group.obstacle(rescue.log.directory(), &survey) else { return Ok(true) };

            let lacks_order = world.agent(host).is_some_and(|it| group.has_lost_order(it.directory()));
            if lacks_order || world.cluster.faults.failed_forks.iter().any(is_own) {
                Ok(false)
            } else {
                Err(obstacle)
            }
        })
    }
}
