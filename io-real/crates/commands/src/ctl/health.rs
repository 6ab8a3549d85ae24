//! The verdict on what a survey has found.

use tigerchat_core::directory::health::{self, Finding, Presence, Surveyed, Verdict};
use tigerchat_core::directory::{Directory, NodeId};
use tigerchat_runtime::stdout::printable;

use super::fleet::{Fleet, Seen};
use crate::cli;

fn surveyed(nodes: &[Seen]) -> Vec<Surveyed> {
    let presence = |node: &Seen| node.presence.clone().unwrap_or(Presence::Down);
    nodes.iter().map(|node| Surveyed::new(&node.name, node.replica_id.map(NodeId), presence(node))).collect()
}

pub(crate) fn of_cluster(directory: &Directory, nodes: &[Seen]) -> Verdict {
    health::assess(directory, &surveyed(nodes))
}

/// The cause, if no node answers.
pub(crate) fn all_silent(nodes: &[Seen]) -> Option<String> {
    health::all_silent(&surveyed(nodes)).map(|finding| finding.to_string())
}

/// Why a node is not ready. A drain is no reason, because waiting does not end it.
pub(crate) fn not_caught_up(directory: &Directory, name: &str, nodes: &[Seen]) -> Option<String> {
    let Some(node) = nodes.iter().find(|node| node.name == name) else {
        return Some(format!("node {name} was removed"));
    };
    if let Some(error) = &node.error {
        return Some(format!("waiting for node {name} to start ({error})"));
    }
    let verdict = of_cluster(directory, nodes);
    let finding = verdict.unready.get(name).filter(|it| it.cause != Finding::DRAINED)?;
    Some(if finding.remedy.contains("tigerctl wait") { finding.text.clone() } else { finding.to_string() })
}

/// The failed replicas and full disks, which hold the balancer up.
pub(crate) fn failures(fleet: &mut Fleet) -> Vec<String> {
    let nodes = fleet.survey();
    let unready = of_cluster(fleet.directory(), &nodes).unready.into_values();
    unready.filter(|it| matches!(it.cause, "replica_failed" | "disk_full")).map(|it| it.text).collect()
}

/// The problems and the advice with one of these causes, as lines for a terminal.
fn lines_about(causes: &[&str], directory: &Directory, nodes: &[Seen]) -> Vec<String> {
    let verdict = of_cluster(directory, nodes);
    let findings = verdict.problems.iter().chain(&verdict.advice).filter(|it| causes.contains(&it.cause));
    findings.map(|finding| printable(&finding.to_string())).collect()
}

/// The settings that differ between nodes, and the webhooks that therefore have no sender.
pub(crate) fn differences(directory: &Directory, nodes: &[Seen]) -> Vec<String> {
    lines_about(&[Finding::WEBHOOK_UNSENT, Finding::SETTINGS_DIFFER], directory, nodes)
}

pub(crate) fn warn_of_differences(fleet: &mut Fleet) {
    let nodes = fleet.survey();
    differences(fleet.directory(), &nodes).iter().for_each(|line| eprintln!("warning: {line}"));
}

/// Names the abandoned files of all shards, because a split may have moved a room since its file was abandoned. Without
/// keys, the nodes cannot be asked.
pub(crate) fn warn_of_abandoned_files(shard: &cli::Shard) {
    let Some(mut fleet) = shard.config.as_deref().and_then(|path| Fleet::load(path).ok()) else { return };
    for line in abandoned_files(&mut fleet) {
        eprintln!("warning: {line}");
    }
}

/// A line for each node that has abandoned files, or may have some.
pub(crate) fn abandoned_files(fleet: &mut Fleet) -> Vec<String> {
    let nodes = fleet.survey();
    let mut lines = lines_about(&[Finding::FILES_ABANDONED], fleet.directory(), &nodes);
    for node in nodes.iter().filter(|node| node.replica_id.is_some() && node.status.is_none()) {
        lines.push(format!(
            "node {} does not answer, so it was not checked for abandoned data files",
            node.name
        ));
    }
    lines
}
