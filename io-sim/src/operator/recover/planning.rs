//! One `tigerctl recover` up to its question, and the record of what it has concluded.

use tigerchat_core::directory::Refusal;
use tigerchat_core::directory::commands::recover::{
    Location, LossWatch, Objection, PlanError, RecoveryPlan, Situation,
};
use tigerchat_core::types::{ReplicaId, ShardId};

use super::inquiry::{Look, Observation, WorldInquiry};
use super::{Rescue, is_inherited};
use crate::observe::conclusions::{Conclusion, Holder};
use crate::observe::record::Record;
use crate::world::World;
use crate::world::random::Random;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Flags {
    pub(super) shards: Vec<ShardId>,
    pub(super) empty: Vec<ShardId>,
    pub(super) reclaim: Option<String>,
    /// `--from`.
    pub(super) has_backup: bool,
}

fn lost_shards(looks: &[Look], wanted: &[ShardId]) -> Result<Vec<ShardId>, Refusal> {
    let mut watch = LossWatch::new(&looks[0].directory, wanted)?;
    for look in looks {
        if let Some(lost) = watch.look(&look.directory, &look.survey, look.asked_after)? {
            return Ok(lost);
        }
    }
    panic!("the watch for lost shards does not end");
}

/// What a plan keeps and gives up, according to its orders.
fn losses_of(plan: &RecoveryPlan, flags: &Flags, inquiry: &mut WorldInquiry<'_, '_>) -> Vec<Conclusion> {
    let mut conclusions = Vec::new();
    let region = plan.log.directory().active_region();
    if region != inquiry.rescue.log.directory().active_region() {
        conclusions.push(Conclusion::Reclaims { is_ordered: flags.reclaim.as_deref() == region });
    }

    for group in &plan.shards {
        let shard = group.shard();
        let copies = inquiry.usable_copies(shard);
        if group.plan.restarts_empty() {
            conclusions.push(Conclusion::RestartsEmpty { shard, is_ordered: flags.empty.contains(&shard) });
        }

        if group.plan.restarts_empty() || is_inherited(group) {
            conclusions.push(Conclusion::NoCopy { shard, copies });
        } else {
            let file = group.source.as_ref().filter(|it| it.location != Location::Backup);
            let source = file.map_or(Holder::Backup, |it| Holder::Replica(it.survivor.replica));
            conclusions.push(Conclusion::Continues { shard, source, copies });
        }
    }
    conclusions
}

impl World<'_> {
    pub(super) fn plan_recovery(
        &mut self,
        rescue: &Rescue,
        observation: &mut Observation,
        flags: &Flags,
        random: &mut Random,
    ) -> Result<RecoveryPlan, Objection> {
        let Observation { looks, serving, assessed } = observation;
        let mut inquiry =
            WorldInquiry { world: self, rescue, has_backup: flags.has_backup, assessed, random };
        let result = lost_shards(looks, &flags.shards).map_err(Objection::Other).and_then(|lost| {
            let situation = Situation {
                cluster: self.config.cluster,
                log: &rescue.log,
                survey: &looks.last().expect("the watch has ended").survey,
                lost: &lost,
                empty: &flags.empty,
                reclaim: flags.reclaim.as_deref(),
                saved_directory: flags.has_backup.then_some(&*rescue.before),
                next_replica: ReplicaId::default(),
            };
            situation.plan(&mut inquiry).map_err(|PlanError::Refused(objection)| objection)
        });

        let is_wanted = |shard| flags.shards.is_empty() || flags.shards.contains(&shard);
        let lost = |shard| Conclusion::Lost {
            shard,
            has_served: serving.contains(&shard),
            is_wanted: is_wanted(shard),
        };
        let conclusions = match &result {
            Ok(plan) => {
                plan.groups().map(|it| lost(it.shard())).chain(losses_of(plan, flags, &mut inquiry)).collect()
            }
            Err(Objection::NoCopy(shards)) => shards
                .iter()
                .map(|&shard| Conclusion::NoCopy { shard, copies: inquiry.usable_copies(shard) })
                .collect(),
            Err(_) => Vec::new(),
        };

        let answer =
            result.as_ref().map_or_else(|it| Refusal::from(it.clone()).to_string(), |_| "a plan".into());
        self.record(Record::Note(format!("recover with {flags:?}: {answer}")));
        conclusions.into_iter().for_each(|it| self.record(Record::Concluded(it)));
        result
    }
}
