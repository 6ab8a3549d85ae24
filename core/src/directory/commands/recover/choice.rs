//! The choice of the copy that a shard continues from.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Finding, Inquiry, Situation};
use crate::directory::RecoveryPlanner;
use crate::shard::lineage::Survivor;
use crate::types::{ReplicaId, ShardId};

/// A data file, as its node describes it.
#[derive(Clone, Debug)]
pub struct StoredFile {
    pub node: String,
    pub file: String,
    /// An earlier recovery has set it aside, so no replica runs on it.
    pub is_abandoned: bool,
    /// What a fork would keep, or why the file cannot be forked.
    pub survivor: Result<Survivor, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A data file that is forked on its node.
    InPlace {
        node: String,
    },
    /// A data file that is copied first, because it is in a lost region, belongs to another shard, or is due for deletion.
    Remote {
        node: String,
        file: String,
    },
    Backup,
}

#[derive(Clone, Debug)]
pub struct Candidate {
    pub location: Location,
    /// The shard that it is a copy of: the lost one, or one that the lost one was split from.
    pub of: ShardId,
    pub survivor: Survivor,
}

impl Candidate {
    /// Names it as the source of a shard.
    #[must_use]
    pub fn name(&self, shard: ShardId) -> String {
        let place = match &self.location {
            Location::InPlace { node } | Location::Remote { node, .. } => format!("node {node}"),
            Location::Backup => "the backup".into(),
        };
        if self.of == shard { place } else { format!("{place} (shard {} before the split)", self.of.0) }
    }
}

impl Situation<'_> {
    /// The best copy of a shard, or else of the nearest shard that had its rooms before a split.
    pub(super) fn best_copy<I: Inquiry>(
        &self,
        inquiry: &mut I,
        planner: Option<&RecoveryPlanner>,
        shard: ShardId,
    ) -> Result<Option<Candidate>, I::Error> {
        let own = self.candidates(inquiry, planner, shard, shard)?;
        if let Some(best) = self.best_of(inquiry, shard, own) {
            return Ok(Some(best));
        }

        let directory = self.directory();
        for split in directory.ancestry(shard) {
            // A backup that was taken while the rooms were frozen reaches past the fence, and still has them.
            let tentative = self.saved_directory.and_then(|it| it.open_split()?.shard.as_ref());
            let was_open = tentative.is_some_and(|it| it.id == split.to);

            let mut older = self.candidates(inquiry, planner, split.from, shard)?;
            older.retain(|it| {
                directory.predates(&it.survivor, &split) || (was_open && it.location == Location::Backup)
            });
            if let Some(mut best) = self.best_of(inquiry, split.from, older) {
                best.survivor = directory.inherit(shard, split.from, &best.survivor);
                return Ok(Some(best));
            }
        }
        Ok(None)
    }

    /// Whether a node has missed a replica's removal, and so deletes its file once the shard is recovered.
    pub(super) fn is_dropped(&self, shard: ShardId, replica: ReplicaId) -> bool {
        self.log.dropped().iter().any(|(_, key)| *key == (shard, replica))
    }

    /// The copies of the shard `of`, as sources of the shard `lost`. It shows those that cannot be used.
    fn candidates<I: Inquiry>(
        &self,
        inquiry: &mut I,
        planner: Option<&RecoveryPlanner>,
        of: ShardId,
        lost: ShardId,
    ) -> Result<Vec<Candidate>, I::Error> {
        let directory = self.directory();
        let running = self.survey.reports(directory, of);

        let mut candidates = Vec::new();
        for StoredFile { node, file, is_abandoned, survivor } in inquiry.files(of)? {
            let mut survivor = match survivor {
                Ok(survivor) => survivor,
                Err(cause) => {
                    inquiry.show(Finding::Unusable { shard: lost, node: &node, file: &file, cause: &cause });
                    continue;
                }
            };

            // A running replica knows of more commits than its file shows.
            if let Some(report) = running.iter().find(|it| it.id == survivor.replica && !is_abandoned) {
                survivor.committed = survivor.committed.max(report.commit.min(survivor.head));
            }

            let can_host = planner
                .is_none_or(|planner| directory.node_named(&node).is_some_and(|it| planner.can_host(it.id)));
            let is_dropped = !is_abandoned && self.is_dropped(of, survivor.replica);
            let location = if can_host && of == lost && !is_dropped {
                Location::InPlace { node }
            } else {
                Location::Remote { node, file }
            };
            candidates.push(Candidate { location, of, survivor });
        }

        // A backup from before the shard's first entry cannot be forked, and would only hide a copy from before the split.
        let saved = inquiry.backup(of)?.filter(|it| it.head > 0);
        candidates.extend(saved.map(|survivor| Candidate { location: Location::Backup, of, survivor }));
        Ok(candidates)
    }

    /// The longest log. Of equal ones, it takes one that needs no copying, and that leaves the mirrors what they are.
    fn best_of(
        &self,
        inquiry: &mut impl Inquiry,
        shard: ShardId,
        mut candidates: Vec<Candidate>,
    ) -> Option<Candidate> {
        let directory = self.directory();
        let earlier =
            if directory.exists() { directory.forks_of(shard) } else { inquiry.single_shard_forks() };
        let is_standby =
            |node: &str| directory.node_named(node).is_some_and(|it| directory.is_standby(it.id));
        let convenience = |location: &Location| match location {
            Location::Remote { .. } => 0,
            Location::Backup => 1,
            Location::InPlace { node } if is_standby(node) => 2,
            Location::InPlace { .. } => 3,
        };
        let rank =
            |it: &Candidate| (it.survivor.extent(&earlier), convenience(&it.location), it.survivor.committed);
        let at = (0..candidates.len()).max_by_key(|at| rank(&candidates[*at]))?;
        let mut best = candidates.swap_remove(at);

        // Another copy of the same log may know more of it to be committed.
        let same = candidates
            .iter()
            .filter(|it| !it.survivor.tail.is_empty() && it.survivor.tail == best.survivor.tail);
        let committed = same.map(|it| it.survivor.committed).fold(best.survivor.committed, u64::max);
        best.survivor.committed = committed;
        Some(best)
    }
}
