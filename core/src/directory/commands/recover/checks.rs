//! The reasons for which a recovery is refused.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use super::{Choice, Location, Situation};
use crate::directory::Refusal;
use crate::directory::commands::title;
use crate::errors::ErrorCode;
use crate::types::ShardId;

/// Why there is no plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Objection {
    NoCopy(Vec<ShardId>),
    /// The file of `source` may be the only copy of `other`, which was split off from it and is not being recovered.
    OtherSide {
        source: ShardId,
        other: ShardId,
    },
    Other(Refusal),
}

impl From<Objection> for Refusal {
    fn from(objection: Objection) -> Self {
        match objection {
            Objection::NoCopy(shards) => {
                let numbers: Vec<String> = shards.iter().map(|it| it.0.to_string()).collect();
                impossible(format!(
                    "no usable copy of shard {} was found, so nothing was changed: start a node that has one, give --from with a \
                     backup, name the other shards with --shard, or give the data up with --empty {}",
                    numbers.join(", shard "),
                    numbers.join(" --empty ")
                ))
            }
            Objection::OtherSide { source, other } => impossible(format!(
                "the file of {} is from before a split, and may be the only copy of shard {1} too: start that shard's \
                 nodes, or add --shard {1}",
                title(source),
                other.0
            )),
            Objection::Other(refusal) => refusal,
        }
    }
}

pub(super) fn impossible(cause: String) -> Refusal {
    Refusal::new(ErrorCode::RecoveryImpossible, cause)
}

/// The promoted region may only be out of reach, so giving it up takes an explicit order.
pub(super) fn check_reclaim(needed: Option<&str>, ordered: Option<&str>) -> Result<(), Refusal> {
    let cause = match needed {
        _ if needed == ordered => return Ok(()),
        Some(region) => format!(
            "only {region} answers, which a promotion has given up: start a node of the other region, even without its \
             data, or give that region up with --reclaim {region}"
        ),
        None => "--reclaim applies only while no node of a promoted region answers: leave it out".into(),
    };
    Err(impossible(cause))
}

impl Situation<'_> {
    /// A file from before a split gives up the other side's rooms when it is forked. It may be their only copy, unless that
    /// side has a quorum or is recovered too.
    pub(super) fn check_other_sides(&self, choices: &[Choice]) -> Result<(), Objection> {
        let directory = self.directory();
        let is_left_out = |shard: &ShardId| {
            choices.iter().all(|it| it.shard != *shard) && !self.survey.can_elect(directory, *shard)
        };

        for other in directory.data_shards().map(|it| it.id).filter(is_left_out) {
            for split in directory.ancestry(other) {
                let choice = choices.iter().find(|it| it.shard == split.from);
                let Some(source) = choice.and_then(|it| it.source.as_ref()) else { continue };

                let ends_original = match source.location {
                    Location::InPlace { .. } => true,
                    Location::Remote { .. } => self.is_dropped(source.of, source.survivor.replica),
                    Location::Backup => false,
                };
                if ends_original && directory.predates(&source.survivor, &split) {
                    return Err(Objection::OtherSide { source: split.from, other });
                }
            }
        }
        Ok(())
    }

    /// Version 0.1.2 recovers a shard only from its own backup, or from a file that stays on its node.
    pub(super) fn require_support(&self, choices: &[Choice]) -> Result<(), Refusal> {
        let is_new = |choice: &&Choice| {
            let source = choice.source.as_ref();
            source.is_none_or(|it| it.of != choice.shard || matches!(it.location, Location::Remote { .. }))
        };
        let old_node = self.survey.hosts().find(|node| node.version == "0.1.2");

        match choices.iter().find(is_new).zip(old_node) {
            Some((choice, node)) => Err(impossible(format!(
                "version 0.1.2 cannot recover {} in this way: upgrade node {} first",
                title(choice.shard),
                node.name
            ))),
            None => Ok(()),
        }
    }
}
