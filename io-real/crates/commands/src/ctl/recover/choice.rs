//! The choice of the copy that a shard continues from.

use tigerchat_core::directory::RecoveryPlanner;
use tigerchat_core::shard::lineage::Survivor;
use tigerchat_core::types::ShardId;
use tigerchat_node::backup::archive::Archive;
use tigerchat_node::backup::restore::Backup;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::stdout::printable;

use super::survey::{self, Source, title};
use crate::ctl::fleet::{Fleet, Seen};

pub(super) enum Location {
    /// A data file that is forked on its node.
    InPlace {
        node: String,
    },
    /// A data file that is copied first, because it is in a lost region or belongs to another shard.
    Remote {
        node: String,
        file: String,
    },
    Backup(Box<Backup>),
}

pub(super) struct Candidate {
    pub(super) location: Location,
    /// The shard that it is a copy of: the lost one, or one that the lost one was split from.
    pub(super) of: ShardId,
    pub(super) survivor: Survivor,
}

impl Candidate {
    /// Names it as the source of a shard.
    pub(super) fn name(&self, shard: ShardId) -> String {
        let place = match &self.location {
            Location::InPlace { node } | Location::Remote { node, .. } => format!("node {node}"),
            Location::Backup(_) => "the backup".into(),
        };
        if self.of == shard { place } else { format!("{place} (shard {} before the split)", self.of.0) }
    }
}

/// Where copies are looked for.
pub(super) struct Search<'a> {
    pub(super) nodes: &'a [Seen],
    pub(super) archive: Option<&'a Archive>,
    /// `None` in a cluster without a directory.
    pub(super) planner: Option<&'a RecoveryPlanner>,
}

impl Search<'_> {
    /// The best copy of a shard, or else of the nearest shard that had its rooms before a split.
    pub(super) fn best(&self, fleet: &mut Fleet, shard: ShardId) -> Result<Option<Candidate>, Failure> {
        let own = self.candidates(fleet, shard, shard)?;
        if let Some(best) = best_of(fleet, shard, own) {
            return Ok(Some(best));
        }

        for split in fleet.directory().ancestry(shard) {
            // A backup that was taken while the rooms were frozen reaches past the fence, and still has them.
            let saved = self.archive.and_then(Archive::directory);
            let was_open = saved
                .and_then(|log| log.directory().open_split()?.shard.as_ref())
                .is_some_and(|it| it.id == split.to);

            let mut older = self.candidates(fleet, split.from, shard)?;
            older.retain(|it| {
                fleet.directory().predates(&it.survivor, &split)
                    || (was_open && matches!(it.location, Location::Backup(_)))
            });
            if let Some(mut best) = best_of(fleet, split.from, older) {
                best.survivor = fleet.directory().inherit(shard, split.from, &best.survivor);
                return Ok(Some(best));
            }
        }
        Ok(None)
    }

    /// The copies of the shard `of`, as sources of the shard `lost`. It prints those that cannot be used.
    fn candidates(&self, fleet: &mut Fleet, of: ShardId, lost: ShardId) -> Result<Vec<Candidate>, Failure> {
        let (sources, unusable) = survey::sources(fleet, self.nodes, of)?;
        unusable.iter().for_each(|line| println!("{}: {}", title(lost), printable(line)));

        let mut candidates = Vec::new();
        for Source { node, file, survivor } in sources {
            let can_host = self.planner.is_none_or(|planner| {
                fleet.directory().node_named(&node).is_some_and(|it| planner.can_host(it.id))
            });
            let location = if can_host && of == lost {
                Location::InPlace { node }
            } else {
                Location::Remote { node, file }
            };
            candidates.push(Candidate { location, of, survivor });
        }

        if let Some(archive) = self.archive.filter(|archive| archive.has(of)) {
            let backup = Box::new(archive.shard(of)?);
            let survivor = backup.verify()?.survivor;
            candidates.push(Candidate { location: Location::Backup(backup), of, survivor });
        }
        Ok(candidates)
    }
}

/// The longest log. Of equal ones, it takes one that needs no copying, and that leaves the mirrors what they are.
fn best_of(fleet: &mut Fleet, shard: ShardId, mut candidates: Vec<Candidate>) -> Option<Candidate> {
    let earlier = survey::earlier_forks(fleet, shard);
    let directory = fleet.directory();
    let is_standby = |node: &str| directory.node_named(node).is_some_and(|it| directory.is_standby(it.id));
    let convenience = |location: &Location| match location {
        Location::Remote { .. } => 0,
        Location::Backup(_) => 1,
        Location::InPlace { node } if is_standby(node) => 2,
        Location::InPlace { .. } => 3,
    };
    let rank =
        |it: &Candidate| (it.survivor.extent(&earlier), convenience(&it.location), it.survivor.committed);
    let at = (0..candidates.len()).max_by_key(|at| rank(&candidates[*at]))?;
    let mut best = candidates.swap_remove(at);

    // Another copy of the same log may know more of it to be committed.
    let same =
        candidates.iter().filter(|it| !it.survivor.tail.is_empty() && it.survivor.tail == best.survivor.tail);
    let committed = same.map(|it| it.survivor.committed).fold(best.survivor.committed, u64::max);
    best.survivor.committed = committed;
    Some(best)
}
