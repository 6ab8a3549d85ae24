//! A node's answer on the control channel, as an input of the verdict.

use data_encoding::BASE64;
use tigerchat_core::directory::Directory;
use tigerchat_core::directory::health::{EdgeState, Fact, NodeView, Presence, ReplicaState, ReplicaView};
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::types::ReplicaId;
use tigerchat_runtime::net::error::LinkError;

use crate::control::protocol::{NodeStatus, ReplicaStatus};

pub fn presence(directory: &Directory, answer: &Result<NodeStatus, LinkError>) -> Presence {
    let status = match answer {
        Ok(status) => status,
        Err(error) if error.rejection().is_some() => return Presence::Refuses(error.to_string()),
        Err(_) => return Presence::Down,
    };
    let bytes = status.health.as_ref().and_then(|text| BASE64.decode(text.as_bytes()).ok());
    let view = bytes.and_then(|bytes| NodeView::decode(&bytes).ok());
    let mut view = view.unwrap_or_else(|| of_older_release(directory, status));
    (view.is_draining, view.is_stopping) = (status.draining, status.stopping);
    view.facts.extend(status.audit_problem.clone().map(|cause| Fact::AuditUnavailable { cause }));
    for (text, remedy) in status.configuration_problems.iter().filter_map(|it| it.rsplit_once(": ")) {
        view.facts.push(Fact::Advice { text: text.into(), remedy: remedy.into() });
    }
    Presence::Up(view)
}

/// Releases before 0.1.2 send no view.
fn of_older_release(directory: &Directory, status: &NodeStatus) -> NodeView {
    let mut view = NodeView::default();
    if let Some(edge) = &status.edge {
        view.edge = if edge.ready { EdgeState::Ready } else { EdgeState::NoSession };
    }
    match status.decode_report() {
        _ if !directory.exists() => view.replicas.extend(status.replica.as_ref().map(only_replica)),
        Some(report) => view.replicas.extend(report.replicas.into_iter().map(ReplicaView::from)),
        None => view.facts.push(Fact::Outdated),
    }
    view
}

fn only_replica(status: &ReplicaStatus) -> ReplicaView {
    let (mut it, ids) =
        (ReplicaView::default(), |ids: &[u16]| Vec::from_iter(ids.iter().copied().map(ReplicaId)));
    it.state = match status.transfer {
        Some(_) => ReplicaState::Fetching,
        None if status.is_caught_up() => ReplicaState::CaughtUp,
        None if status.in_service => ReplicaState::CatchingUp,
        None => ReplicaState::Starting,
    };
    (it.shard, it.id, it.highest) = (FIRST_SHARD, ReplicaId(status.id), ReplicaId(status.highest));
    (it.view, it.leads, it.quorum) =
        (status.view, status.is_primary && status.in_service, status.quorum as u8);
    (it.voters, it.standbys, it.successors) =
        (ids(&status.voters), ids(&status.standbys), ids(&status.successors));
    // Such a primary does not report which members follow it, so their own reports decide.
    it.followers = [&it.voters[..], &it.standbys].concat();
    it
}
