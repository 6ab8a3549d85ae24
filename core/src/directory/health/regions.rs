//! The findings about a standby region.

use alloc::format;
use alloc::string::String;

use super::{Finding, ReplicaState, ReplicaView, Surveyed};
use crate::directory::Directory;
use crate::directory::balancer::title;

const SEE_STATUS: &str = "see `tigerctl region status`";

/// What keeps all nodes of the standby region from being ready.
pub(super) fn of_standby(directory: &Directory) -> Option<Finding> {
    let standby = directory.standby()?;
    let name = &standby.name;
    if standby.lost.is_some() {
        let remedy = format!(
            "run `tigerctl region rejoin {name}` when it is back, or `tigerctl region remove {name}`"
        );
        return Some(Finding::degraded(
            "region_lost",
            &format!("a promotion has given up the region {name}"),
            &remedy,
        ));
    }
    let shard =
        directory.data_shards().find(|it| directory.mirrors_of(it.id).len() < it.staying().count())?;
    Some(Finding::degraded("mirror_behind", &format!("{} lacks a mirror", title(shard.id)), SEE_STATUS))
}

/// The remedy, if only the standby region answers.
pub(super) fn promotion(directory: &Directory, nodes: &[Surveyed]) -> Option<String> {
    let standby = directory.standby().filter(|it| it.lost.is_none())?;
    let mut up =
        nodes.iter().filter(|it| it.view().is_some()).filter_map(|it| directory.node_named(&it.name));
    up.all(|it| directory.is_standby(it.id))
        .then(|| format!("if the active region is lost, run `tigerctl region promote {}`", standby.name))
}

pub(super) fn of_mirror(mirror: &ReplicaView) -> Option<Finding> {
    let detail = if mirror.detail.is_empty() { String::new() } else { format!(" ({})", mirror.detail) };
    let text = format!("the mirror of {} is behind or out of contact{detail}", title(mirror.shard));
    (mirror.state != ReplicaState::CaughtUp).then(|| Finding::degraded("mirror_behind", &text, SEE_STATUS))
}

pub(super) fn unfinished(directory: &Directory) -> Option<Finding> {
    let shard = directory
        .shards
        .values()
        .rfind(|it| directory.is_displaced(it) || directory.is_handing_over(it.id))?;
    let text = format!("{} is moving to the region {}", title(shard.id), directory.active_region()?);
    Some(Finding::degraded("region_switching", &text, SEE_STATUS))
}
