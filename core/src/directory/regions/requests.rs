//! An operator's requests about regions. Each names the state that it wants, so it can be repeated.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{RegionChange, ShardCopy, Standby};
use crate::directory::balancer::title;
use crate::directory::requests::{Refusal, add_node, check_texts, invalid};
use crate::directory::{Directory, NodeEntry, Observed};
use crate::errors::ErrorCode;
use crate::shard::map::DIRECTORY;
use crate::types::ClusterId;

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RegionRequest {
    /// `active` names the region of the other nodes, unless that has a name.
    Add {
        active: String,
        nodes: Vec<NodeEntry>,
    },
    Remove,
    Switch,
    /// The id must be random.
    Promote(ClusterId),
    Rejoin,
}

fn not_ready<T>(cause: String) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::RegionNotReady, cause))
}

impl RegionRequest {
    pub(in crate::directory) fn resolve(
        &self,
        name: &str,
        directory: &Directory,
        observed: &Observed,
    ) -> Result<Option<RegionChange>, Refusal> {
        let is_active = directory.active_region() == Some(name);
        let standby = match (self, directory.standby()) {
            (Self::Add { active, nodes }, _) => return add(directory, (active, name), nodes),
            (Self::Remove | Self::Rejoin, _) if is_active => {
                return invalid(format!("{name} is the active region"));
            }
            (Self::Remove, None) => return Ok(None),
            (_, None) => return invalid("the cluster has no standby region: run `tigerctl region add`"),
            (_, Some(it)) if !is_active && it.name != name => {
                return invalid(format!(
                    "expected the region {} or {}, found {name:?}",
                    directory.regions.active, it.name
                ));
            }
            (_, Some(standby)) => standby,
        };
        let unsettled = directory
            .shards
            .values()
            .find(|it| directory.is_displaced(it) || directory.is_handing_over(it.id));
        match (self, unsettled) {
            (Self::Switch | Self::Promote(_), _) if !is_active && standby.lost.is_some() => {
                not_ready(format!("{name} was given up by a promotion: run `tigerctl region rejoin {name}`"))
            }
            (Self::Switch, _) if !is_active => switch(directory, observed),
            (Self::Promote(id), _) if standby.lost.is_none() && (!is_active || unsettled.is_some()) => {
                promote(directory, observed, standby, (name, *id))
            }
            (Self::Remove, Some(shard)) => not_ready(format!("{} has not left {name} yet", title(shard.id))),
            (Self::Remove, None) => Ok(Some(RegionChange::Remove)),
            (Self::Rejoin, _) => Ok(standby.lost.map(|_| RegionChange::Rejoin)),
            _ => Ok(None),
        }
    }
}

fn add(
    directory: &Directory,
    (active, name): (&str, &str),
    nodes: &[NodeEntry],
) -> Result<Option<RegionChange>, Refusal> {
    let active = directory.active_region().unwrap_or(active);
    check_texts([active, name])?;
    if name == active {
        return invalid(format!("{name} is the active region: `tigerctl node add` adds a node to it"));
    }
    if let Some(other) = directory.standby().filter(|it| it.name != name) {
        return invalid(format!("a cluster has one standby region, and this one has {}", other.name));
    }
    let mut new = Vec::new();
    for node in nodes.iter().filter(|node| !directory.is_standby(node.id)) {
        add_node(directory, node)?;
        if directory.nodes.contains_key(&node.id) {
            return invalid(format!("node {} is in the region {active}, and cannot change it", node.name));
        }
        new.push(node.clone());
    }
    let needed = directory.shards.values().map(|shard| shard.staying().count()).max().unwrap_or(0);
    if directory.standby().is_none() && new.len() < needed {
        let cause = format!("a shard's {needed} mirrors need {needed} nodes, and {name} has {}", new.len());
        return Err(Refusal::new(ErrorCode::PlacementImpossible, cause));
    }
    Ok((!new.is_empty()).then(|| RegionChange::Add { active: active.into(), name: name.into(), nodes: new }))
}

/// Only the shards that have to move need their mirrors, so an unfinished switch can always be taken back.
fn switch(directory: &Directory, observed: &Observed) -> Result<Option<RegionChange>, Refusal> {
    let is_settled = directory.shards.values().all(|it| !directory.is_displaced(it));
    for shard in directory.data_shards().filter(|_| is_settled) {
        let ShardCopy { current, wanted, .. } = ShardCopy::of(directory, observed, shard);
        if current < wanted {
            return not_ready(format!("{} has {current} of {wanted} mirrors caught up", title(shard.id)));
        }
    }
    Ok(Some(RegionChange::Switch))
}

fn promote(
    directory: &Directory,
    observed: &Observed,
    standby: &Standby,
    (name, id): (&str, ClusterId),
) -> Result<Option<RegionChange>, Refusal> {
    let is_other = |node| directory.is_standby(node) != (standby.name == name);
    if let Some(node) = directory.nodes.values().find(|it| is_other(it.id) && observed.live(it.id).is_some())
    {
        let cause = format!(
            "node {} of the other region answers: stop it, or run `tigerctl region switch {name}`, which loses nothing",
            node.name
        );
        return Err(Refusal::new(ErrorCode::RegionAnswers, cause));
    }
    if directory.shards[&DIRECTORY].replicas.iter().any(|it| is_other(it.node)) {
        return Err(Refusal::new(
            ErrorCode::DirectoryUnavailable,
            "the directory is still in the other region",
        ));
    }
    Ok(Some(RegionChange::Promote { name: name.into(), id }))
}
