//! The witnesses that the nodes and the operator's folder have of the cluster's forks.

use serde_json::Value;
use tigerchat_core::chat::lost::LostKind;
use tigerchat_core::directory::commands::NodeAnswer;
use tigerchat_core::directory::{DirectoryLog, NodeState};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::fork::reconcile::{Evidence, Findings, OldFile, Unreadable, WitnessName};
use tigerchat_core::shard::lineage::ForkPoint;
use tigerchat_core::types::ShardId;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::control::client::Remote;
use tigerchat_node::control::protocol::Request;
use tigerchat_node::recovery::lost::{self, Witnesses};
use tigerchat_node::recovery::order::Order;
use tigerchat_runtime::error::{Failure, joined};
use tigerchat_runtime::net::error::LinkError;
use tigerchat_runtime::stdout::printable;

use super::saved::Saved;
use crate::ctl::fleet::{Fleet, FleetError, Seen, survey_of};
use crate::ctl::health::all_silent;

fn has_code(error: &LinkError, code: ErrorCode) -> bool {
    matches!(error, LinkError::Refused(message) if message.starts_with(&code.code().to_string()))
}

/// Refuses the removal of a running node that has witnesses, because no command could read them afterwards.
pub(in crate::ctl) fn require_settled(fleet: &mut Fleet, node: &str) -> Result<(), FleetError> {
    let survey = survey_of(&fleet.survey());
    let is_active = fleet.directory().node_named(node).is_some_and(|it| it.state == NodeState::Active);
    let mismatch = survey.nodes.iter().find(|it| it.name == node).and_then(NodeAnswer::key_mismatch);
    if let Some(cause) = mismatch.filter(|_| is_active) {
        return Err(FleetError::Refused(ErrorCode::LossUnsettled, cause));
    }

    let remote = fleet.remotes.iter_mut().find(|it| it.name == node);
    let Some(remote) = remote.filter(|_| survey.is_up(node) && is_active) else { return Ok(()) };

    let found: Witnesses = match remote.ask(&Request::Witnesses) {
        Ok(found) => found,
        // An older node has no witnesses. A forbidden removal is refused and audited when it is ordered.
        Err(error)
            if has_code(&error, ErrorCode::Unsupported) || has_code(&error, ErrorCode::CommandForbidden) =>
        {
            return Ok(());
        }
        Err(error) => return Err(FleetError::call(remote, error)),
    };

    let mut due = found.files.iter().map(|(_, it)| &it.file).chain(&found.directories);
    if let Some(file) = due.next() {
        let cause = format!(
            "{} on node {node} may show lost erasures and bans: run `tigerctl reconcile` first, and delete any file \
             that it cannot read",
            printable(file)
        );
        return Err(FleetError::Refused(ErrorCode::LossUnsettled, cause));
    }

    for file in &found.settled {
        println!("erasures do not reach {} on node {node}: delete it after the removal", printable(file));
    }
    Ok(())
}

/// Asks the nodes for their witnesses, and reads those. `old` are the files of a lost region.
pub(super) fn gather(
    fleet: &mut Fleet,
    nodes: &[Seen],
    old: Vec<OldFile>,
    mut saved: Option<Saved>,
) -> Result<Evidence, Failure> {
    if let Some(cause) = all_silent(nodes) {
        return Err(FleetError::Refused(ErrorCode::PeerUnreachable, cause).into());
    }

    let mut evidence = Evidence::new(old);
    for name in fleet.config.lost_directories() {
        let log = fleet.config.read_lost_directory(&name);
        evidence.add_directory(None, name, log);
    }

    let mut silent = Vec::new();
    let mut settled = Vec::new();
    for node in nodes.iter().filter(|node| node.replica_id.is_some()) {
        match fleet.remotes.iter_mut().find(|it| it.name == node.name && node.status.is_some()) {
            Some(remote) => match ask(remote, &mut evidence, &mut settled) {
                Ok(()) => {}
                Err(error) if has_code(&error, ErrorCode::Unsupported) => {
                    evidence.older_nodes.push(node.name.clone());
                }
                Err(error) => return Err(FleetError::call(remote, error).into()),
            },
            None => silent.push(&node.name),
        }
    }
    if !silent.is_empty() {
        println!(
            "run `tigerctl reconcile` if {} return with their data, which may show lost changes",
            joined(&silent, ", ")
        );
    }

    let directory = fleet.log().directory().clone();
    evidence.leave_out_older_nodes(&directory).map_err(FleetError::from)?;
    if !evidence.older_nodes.is_empty() {
        println!(
            "run `tigerctl reconcile` after the upgrade of {}, for the files that they may have set aside",
            joined(&evidence.older_nodes, ", ")
        );
    }

    evidence.read_files(&directory, |file, fork| read(fleet, file, fork, &mut saved))?;
    for file in settled.iter().filter(|_| saved.is_some()) {
        println!(
            "NOT SAVED: {} was reconciled before. Use `tigerchat export --file` before you delete it",
            printable(file)
        );
    }
    saved.map(Saved::finish).transpose()?;
    Ok(evidence)
}

/// Adds a node's witnesses to `evidence`, and the files that an earlier command has settled to `settled`.
fn ask(remote: &mut Remote, evidence: &mut Evidence, settled: &mut Vec<String>) -> Result<(), LinkError> {
    let orders: Vec<Order> = remote.ask(&Request::Recoveries)?;
    if orders.len() > evidence.first_forks.len() {
        let fork = |it: &Order| Some((it.plan().ok()?, ForkPoint::recovered(it.op, it.generation)));
        evidence.first_forks = orders.iter().filter_map(fork).collect();
    }

    let found: Witnesses = remote.ask(&Request::Witnesses)?;
    settled.extend(found.settled.iter().map(|file| format!("{file} on node {}", remote.name)));
    for name in found.directories {
        let bytes = remote.fetch(&Request::LostDirectory { name: name.clone() })?;
        evidence.add_directory(Some(&remote.name), name, DirectoryLog::decode(&bytes).unwrap_or_default());
    }
    for (shard, assessed) in found.files {
        let survivor = assessed.survivor();
        evidence.add_abandoned(&remote.name, assessed.file, ShardId(shard), survivor);
    }
    Ok(())
}

/// Has a node search its file, and saves the lost entries.
fn read(
    fleet: &mut Fleet,
    old: &OldFile,
    fork: ForkPoint,
    saved: &mut Option<Saved>,
) -> Result<Findings, Failure> {
    let OldFile { shard, node, name: file, .. } = old;
    let ForkPoint { op, last_kept, time } = fork;
    let action =
        Action::LostExport { file: file.clone(), fork: [op, last_kept, time], entries: saved.is_some() };
    let mut changes = Vec::new();
    let mut entries = 0_u64;

    let mut take = |mut line: Value| -> Result<(), Failure> {
        if line.get("reapply").is_some() {
            let cause =
                || FleetError::Refused(ErrorCode::Unsupported, format!("node {node} needs a newer tigerctl"));
            let change = lost::parse_change(&line).ok_or_else(cause)?;
            let is_change = !matches!(
                change.kind,
                LostKind::Device
                    | LostKind::DeviceWrite
                    | LostKind::Devices
                    | LostKind::Other
                    | LostKind::UndatedProfiles
            );
            changes.push(change);
            if !is_change {
                return Ok(());
            }
        } else {
            entries += 1;
        }
        line["shard"] = shard.0.into();
        saved.as_mut().map_or(Ok(()), |saved| saved.add(&line))
    };

    let mut taken = Ok(());
    let last = fleet.act::<u64>(node, action, |line| {
        if line.is_object() && taken.is_ok() {
            taken = take(line);
        }
    });
    taken?;
    let last = match last {
        Ok(last) => last,
        Err(error) => return Ok(Err(Unreadable(error.to_string()))),
    };

    let ops = last.saturating_sub(op);
    if saved.is_some() {
        let noun = if entries == 1 { "entry" } else { "entries" };
        println!("shard {} lost {entries} {noun} in {ops} ops after op {op}", shard.0);
    } else if ops > 0 {
        println!("shard {}: {} on node {node} has {ops} ops after op {op}", shard.0, printable(file));
    }
    Ok(Ok(changes))
}

pub(super) fn settle(fleet: &mut Fleet, witnesses: &[WitnessName]) -> Result<(), Failure> {
    for WitnessName { node, name } in witnesses {
        match node {
            Some(node) => drop(fleet.act::<Value>(node, Action::LostSettle { file: name.clone() }, drop)?),
            None => lost::settle(&fleet.config, name)?,
        }
    }
    Ok(())
}
