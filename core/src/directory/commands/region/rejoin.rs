//! The checks before the files of a lost region are cut back by a rejoin, or given up by its removal.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{has_lost_region, not_ready};
use crate::directory::commands::{NodeAnswer, Survey};
use crate::directory::health::UPDATE_KEYS;
use crate::directory::requests::invalid;
use crate::directory::{Directory, NodeId, NodeReport, Observed, Refusal};
use crate::shard::map::DIRECTORY;
use crate::types::ShardId;

/// Whether the region has yet to rejoin. If not, the command only waits for its mirrors.
pub fn is_due(directory: &Directory, region: &str) -> Result<bool, Refusal> {
    if directory.active_region() == Some(region) {
        return invalid(format!("{region} is the active region"));
    }
    Ok(has_lost_region(directory))
}

fn lost_nodes<'a>(directory: &Directory, survey: &'a Survey) -> Vec<&'a NodeAnswer> {
    let is_lost = |node: &&NodeAnswer| node.replica_id.is_some_and(|id| directory.is_lost(NodeId(id)));
    survey.nodes.iter().filter(is_lost).collect()
}

/// The lost nodes that answer, and may not have learned of the promotion. See [`stopped_nodes`] for `version`.
#[must_use]
pub fn unaware_nodes<'a>(directory: &Directory, survey: &'a Survey, version: u64) -> Vec<&'a NodeAnswer> {
    let may_write = |report: &NodeReport| report.version < version || !report.replicas.is_empty();
    let mut nodes = lost_nodes(directory, survey);
    nodes.retain(|it| it.report.as_ref().is_some_and(may_write));
    nodes
}

/// The names of the lost nodes that answer, once they are a majority and have stopped their replicas. The error says what
/// to wait for. `version` is that of the directory when the command began.
pub fn stopped_nodes(
    directory: &Directory,
    survey: &Survey,
    region: &str,
    version: u64,
) -> Result<Vec<String>, String> {
    if let Some(node) = unaware_nodes(directory, survey, version).first() {
        return Err(format!(
            "node {} has not learned of the promotion: it must reach the active region. If all keys there have changed, \
             {UPDATE_KEYS}",
            node.name
        ));
    }

    let nodes = lost_nodes(directory, survey);
    let up = Vec::from_iter(nodes.iter().filter(|it| it.report.is_some()).map(|it| it.name.clone()));
    if 2 * up.len() <= nodes.len() {
        // A minority with other keys is no obstacle: its files are kept, and the rejoin may repeat its lost rotation.
        let mismatch = nodes.iter().find_map(|it| it.key_mismatch());
        let too_few = format!("{} of the {} nodes of {region} answer: start them", up.len(), nodes.len());
        return Err(mismatch.unwrap_or(too_few));
    }
    Ok(up)
}

/// Checks that each shard whose old files are to be cut back has a leader. The error says what to wait for.
pub fn require_leaders(directory: &Directory, observed: &Observed) -> Result<(), String> {
    let mut cut = directory.data_shards().filter(|it| directory.mirror_terms(it.id).cuts_on_rejoin());
    let Some(shard) = cut.find(|it| observed.leader(it).is_none()) else { return Ok(()) };
    Err(format!(
        "shard {} has no leader, so its old files may be the only copy: start its nodes or recover it",
        shard.id.0
    ))
}

/// Whether the lost region's files with this number are of a shard that the active region lacks. The active region may
/// have given the number to a new shard, which has no file in the lost region.
#[must_use]
pub fn is_lost_shard(directory: &Directory, shard: ShardId) -> bool {
    directory.shards.get(&shard).is_none_or(|entry| {
        directory.may_share_number(shard) && !directory.placed(entry).any(|it| directory.is_lost(it.node))
    })
}

/// The shards whose old files are read: those that have forked, and then those that only the lost region knows. `stored`
/// are the shards of that region's files.
#[must_use]
pub fn shards_to_read(directory: &Directory, stored: &[ShardId]) -> Vec<ShardId> {
    let mut shards = Vec::from_iter(directory.data_shards().map(|it| it.id));
    for shard in stored {
        if *shard != DIRECTORY && !shards.contains(shard) {
            shards.push(*shard);
        }
    }

    shards.retain(|shard| {
        directory.promoted_at(*shard).is_some()
            || (stored.contains(shard) && is_lost_shard(directory, *shard))
    });
    shards
}

/// Checks that a majority of a shard's old files is readable. Only then does one of them have every acknowledged op.
pub fn require_old_files(
    directory: &Directory,
    shard: ShardId,
    readable: usize,
    is_partial: bool,
) -> Result<(), Refusal> {
    let all = directory.mirrors_of(shard).len();
    if 2 * readable <= all && !is_lost_shard(directory, shard) && !is_partial {
        return Err(not_ready(format!(
            "{readable} of the {all} old files of shard {} can be read, so lost erasures and bans could be missed: \
             start the other nodes, correct their keys if they run, or give --partial",
            shard.0
        )));
    }
    Ok(())
}

/// Refuses the removal of a lost region that can rejoin, because no command reads its files afterwards.
pub fn check_removal(directory: &Directory, survey: &Survey, region: &str) -> Result<(), Refusal> {
    let nodes = lost_nodes(directory, survey);
    let up = nodes.iter().filter(|node| node.report.is_some() || node.has_other_keys).count();
    let is_standby = directory.standby().is_some_and(|it| it.name == region);

    if is_standby && 2 * up > nodes.len() {
        return Err(not_ready(format!(
            "{region} may have the only copy of lost messages, erasures and bans: run `tigerctl region rejoin {region}` \
             first, or stop its nodes to give those up"
        )));
    }
    Ok(())
}
