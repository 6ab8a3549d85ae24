//! The watch that finds the shards without a quorum.

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use crate::directory::commands::{Survey, title};
use crate::directory::requests::invalid;
use crate::directory::{Directory, Refusal};
use crate::errors::ErrorCode;
use crate::shard::map::{DIRECTORY, FIRST_SHARD};
use crate::types::ShardId;

#[derive(Debug)]
pub struct LossWatch {
    /// The shards that `--shard` names.
    wanted: Vec<ShardId>,
    /// The shards that have had no quorum in any look that counts.
    lost: Vec<ShardId>,
}

impl LossWatch {
    /// A shard counts as lost only if no quorum answers for this long, which outlasts a restart.
    pub const OBSERVED_FOR: Duration = Duration::from_secs(3);
    pub const LOOK_EVERY: Duration = Duration::from_millis(250);

    /// Watches the `wanted` shards, or all if there are none. It includes the directory, which every recovery needs.
    pub fn new(directory: &Directory, wanted: &[ShardId]) -> Result<Self, Refusal> {
        let mut lost: Vec<ShardId> = directory.shards.keys().copied().collect();
        lost.extend(lost.is_empty().then_some(FIRST_SHARD));
        if let Some(ShardId(shard)) = wanted.iter().find(|shard| !lost.contains(shard)) {
            return invalid(format!("there is no shard {shard}"));
        }

        lost.retain(|shard| wanted.is_empty() || *shard == DIRECTORY || wanted.contains(shard));
        Ok(Self { wanted: wanted.to_vec(), lost })
    }

    /// Takes in a survey that began `asked_after` the watch did. Returns the shards to recover, with the directory first,
    /// or `None` if it needs another look.
    pub fn look(
        &mut self,
        directory: &Directory,
        survey: &Survey,
        asked_after: Duration,
    ) -> Result<Option<Vec<ShardId>>, Refusal> {
        if survey.hosts().next().is_none() {
            survey.require_known_keys()?;
            let cause =
                "no node with replicas answers: start the nodes that are left, also those without data";
            return Err(Refusal::new(ErrorCode::PeerUnreachable, cause));
        }
        // A primary keeps its claim for a moment after its peers have failed.
        if asked_after < Self::OBSERVED_FOR / 2 {
            return Ok(None);
        }

        self.lost.retain(|shard| !survey.can_elect(directory, *shard));
        let named = self.wanted.iter().copied().find(|shard| !self.lost.contains(shard));
        if let Some(serving) = named.map(title).or_else(|| self.lost.is_empty().then(|| "every shard".into()))
        {
            let cause =
                format!("a quorum of {serving} answers, so nothing was changed: see `tigerctl status`");
            return Err(Refusal::new(ErrorCode::QuorumAnswers, cause));
        }
        Ok((asked_after >= Self::OBSERVED_FOR).then(|| self.lost.clone()))
    }
}
