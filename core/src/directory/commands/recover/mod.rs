//! The decisions of `tigerctl recover`. A driver feeds a [`LossWatch`], makes a [plan](Situation::plan), has it confirmed,
//! and carries out its [tasks](RecoveryPlan::tasks).
//!
//! Invariant: no group changes before the whole plan is known to be possible, and every source is on its node. The plan is
//! derived from the cluster's state, so the command can be repeated.

mod checks;
mod choice;
mod lost;
mod orders;
#[cfg(test)]
mod tests;

use alloc::format;
use alloc::vec::Vec;

pub use self::checks::Objection;
use self::checks::{check_reclaim, impossible};
pub use self::choice::{Candidate, Location, StoredFile};
pub use self::lost::LossWatch;
pub use self::orders::{NewGroup, RecoveryPlan, RecoveryTask};
use super::{Survey, title};
use crate::directory::{Directory, DirectoryLog, RecoveryPlanner, Refusal};
use crate::shard::lineage::{ForkPlan, Survivor};
use crate::shard::map::DIRECTORY;
use crate::types::{ClusterId, ReplicaId, ShardId};

/// What planning needs from the operator's machine. None of it changes the cluster.
pub trait Inquiry {
    type Error;

    /// A shard's data files on the nodes that have answered, except uploads.
    fn files(&mut self, shard: ShardId) -> Result<Vec<StoredFile>, Self::Error>;

    /// What the backup in `--from` has of a shard.
    fn backup(&mut self, shard: ShardId) -> Result<Option<Survivor>, Self::Error>;

    /// The forks of a cluster without a directory, oldest first.
    fn single_shard_forks(&mut self) -> Vec<ForkPlan>;

    fn random_id(&mut self) -> ClusterId;

    fn unix_seconds(&self) -> u64;

    fn show(&mut self, finding: Finding<'_>);
}

/// What the operator sees before the question, or before a refusal.
#[derive(Clone, Copy, Debug)]
pub enum Finding<'a> {
    /// The directory continues from the operator's copy.
    Directory {
        reclaimed_region: Option<&'a str>,
    },
    Unusable {
        shard: ShardId,
        node: &'a str,
        file: &'a str,
        cause: &'a str,
    },
    Continues {
        shard: ShardId,
        source: &'a Candidate,
    },
    RestartsEmpty(ShardId),
}

#[derive(Debug)]
pub enum PlanError<E> {
    Refused(Objection),
    Inquiry(E),
}

impl<E> From<Refusal> for PlanError<E> {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(Objection::Other(refusal))
    }
}

/// The recovery of a shard that holds rooms.
#[derive(Debug)]
struct Choice {
    shard: ShardId,
    /// `None` if it restarts empty.
    source: Option<Candidate>,
}

/// The result of the watch, and the command's flags.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    /// The id in the configuration.
    pub cluster: ClusterId,
    /// It is empty in a cluster without a directory.
    pub log: &'a DirectoryLog,
    /// The watch's last survey.
    pub survey: &'a Survey,
    pub lost: &'a [ShardId],
    pub empty: &'a [ShardId],
    pub reclaim: Option<&'a str>,
    /// The directory of the backup in `--from`.
    pub saved_directory: Option<&'a Directory>,
    /// In a cluster without a directory, an id above those of the configuration.
    pub next_replica: ReplicaId,
}

impl Situation<'_> {
    fn directory(&self) -> &Directory {
        self.log.directory()
    }

    pub fn plan<I: Inquiry>(&self, inquiry: &mut I) -> Result<RecoveryPlan, PlanError<I::Error>> {
        if let Some(ShardId(shard)) = self.empty.iter().find(|it| !self.lost.contains(it)) {
            let cause = format!("--empty names shard {shard}, which is not among the shards to recover");
            return Err(impossible(cause).into());
        }

        self.survey.require_known_keys()?;

        let planner = self.planner(inquiry)?;
        let reclaimed_region = planner.as_ref().and_then(RecoveryPlanner::reclaimed_region);
        check_reclaim(reclaimed_region, self.reclaim)?;
        if self.lost.contains(&DIRECTORY) {
            // It needs no file, but a node that could not follow a recovery refuses the question.
            inquiry.files(DIRECTORY).map_err(PlanError::Inquiry)?;
            inquiry.show(Finding::Directory { reclaimed_region });
        }

        let choices = self.choose(inquiry, planner.as_ref())?;
        self.check_other_sides(&choices).map_err(PlanError::Refused)?;
        self.require_support(&choices)?;
        Ok(match planner {
            Some(planner) => self.plan_groups(inquiry, planner, choices)?,
            None => self.plan_single_shard(inquiry, choices)?,
        })
    }

    /// `None` in a cluster without a directory.
    fn planner(&self, inquiry: &mut impl Inquiry) -> Result<Option<RecoveryPlanner>, Refusal> {
        if !self.directory().exists() {
            return Ok(None);
        }
        let observed = self.survey.observed(self.directory());
        RecoveryPlanner::new(
            self.cluster,
            self.log.clone(),
            observed,
            self.lost,
            inquiry.random_id(),
            inquiry.unix_seconds(),
        )
        .map(Some)
    }

    /// Finds the best copy of each shard, and shows what it has.
    fn choose<I: Inquiry>(
        &self,
        inquiry: &mut I,
        planner: Option<&RecoveryPlanner>,
    ) -> Result<Vec<Choice>, PlanError<I::Error>> {
        let mut choices = Vec::new();
        let mut without_copy = Vec::new();
        for &shard in self.lost.iter().filter(|shard| **shard != DIRECTORY) {
            let source = self.best_copy(inquiry, planner, shard).map_err(PlanError::Inquiry)?;
            match (&source, self.empty.contains(&shard)) {
                (Some(source), false) => inquiry.show(Finding::Continues { shard, source }),
                (Some(source), true) => {
                    let name = source.name(shard);
                    let cause =
                        format!("{name} has a copy of {}: leave out --empty {}", title(shard), shard.0);
                    return Err(impossible(cause).into());
                }
                (None, true) => inquiry.show(Finding::RestartsEmpty(shard)),
                (None, false) => without_copy.push(shard),
            }
            choices.push(Choice { shard, source });
        }

        if without_copy.is_empty() {
            Ok(choices)
        } else {
            Err(PlanError::Refused(Objection::NoCopy(without_copy)))
        }
    }
}
