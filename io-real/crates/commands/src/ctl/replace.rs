//! `tigerctl replace`: a new replica for a node whose data file is lost.
//!
//! Invariant: the node gets its new id only after the shard has removed the old one. If the shard refuses, nothing has
//! changed, and the old disk could still return. Each step is derived from the cluster's state, so the command can be repeated.

use std::time::Duration;

use tigerchat_core::directory::Directory;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::ReplicaId;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::control::client::each;
use tigerchat_node::control::protocol::{Refusal, ReplicaStatus};
use tigerchat_runtime::error::{Failure, numbered};
use tigerchat_runtime::net::error::LinkError;

use super::fleet::{Fleet, FleetError, Seen, primary};
use super::health::not_caught_up;
use crate::admin;
use crate::cli::{self, ctl};

/// How long to wait for a primary, in case the lost node led.
const PRIMARY_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error("node {0} has no replica: an edge holds no data, so start it again")]
    NoReplica(String),
    #[error("node {0} is running with its data: stop it first, if you do want to discard that")]
    Running(String),
    #[error(
        "node {0} is running, and has other keys than this configuration: correct them, or stop the node if you do want \
         to discard its data"
    )]
    OtherKeys(String),
    #[error("replica {1} of node {0} is not a member of the shard: see `tigerctl status`")]
    NoMember(String, u16),
    #[error("no replica ids are left")]
    NoIds,
}

impl Refused {
    fn numbered(self) -> Failure {
        numbered(ErrorCode::ControlFailed, self).into()
    }
}

pub(crate) fn run(
    fleet: &mut Fleet,
    shard_args: &cli::Shard,
    args: &ctl::ReplaceNode,
) -> Result<(), Failure> {
    if fleet.directory().exists() {
        return Err(Refusal::placed_by_directory().into());
    }
    let (lost, name) = (&args.node, args.with.as_ref().unwrap_or(&args.node));
    let address =
        fleet.node(lost).and_then(|_| fleet.node(name))?.address.clone().expect("a node has an address");
    if fleet.survey().iter().any(|node| node.name == *lost && node.has_other_keys) {
        return Err(Refused::OtherKeys(lost.clone()).numbered());
    }

    let mut nodes = Vec::new();
    fleet.wait_until(PRIMARY_WITHIN, |seen| {
        nodes = seen.to_vec();
        primary(seen).is_none().then(|| "no replica leads, and a replacement needs a quorum".into())
    })?;
    let (_, shard) = primary(&nodes).expect("it was awaited");
    let (old, new) =
        plan(lost, name, &nodes, shard, fleet.config.next_replica()).map_err(Refused::numbered)?;
    if let Some(old) = old {
        admin::replace(shard_args, ReplicaId(old), ReplicaId(new), &address)?;
        println!("replica {old} of node {lost} is removed, and replica {new} on node {name} succeeds it");
    }
    announce(fleet, &Action::Replace { lost: lost.clone(), node: name.clone(), replica: new })?;
    if fleet.config.assign(&[(name.clone(), new)].into())? {
        // Only `init --add` relies on this copy. Other commands ask the nodes.
        let _ = fleet.config.write_assigned();
    }
    if lost != name {
        println!(
            "delete [nodes.{lost}] from every configuration and send SIGHUP, so that its key is no longer trusted"
        );
    }
    if args.no_wait {
        println!("start node {name}: `tigerctl wait {name}` returns when it votes");
        return Ok(());
    }
    fleet.wait_until(*args.timeout, |nodes| {
        let is_stale = |node: &Seen| node.name == *name && node.replica().is_some_and(|it| it.id != new);
        let restart = nodes.iter().any(is_stale).then(|| format!("waiting for node {name} to be restarted"));
        restart.or_else(|| not_caught_up(&Directory::default(), name, nodes))
    })?;
    println!("node {name} has caught up as replica {new}");
    Ok(())
}

/// The replica that is still to be removed, if there is one, and the new replica.
fn plan(
    lost: &str,
    name: &str,
    nodes: &[Seen],
    shard: &ReplicaStatus,
    unused: u16,
) -> Result<(Option<u16>, u16), Refused> {
    let node = |name: &str| nodes.iter().find(|node| node.name == name).expect("the name was checked");
    let id = |name: &str| node(name).replica_id.ok_or_else(|| Refused::NoReplica(name.into()));
    let (old, configured) = (id(lost)?, id(name)?);
    if shard.voters.contains(&old) {
        if node(lost).replica().is_some_and(|replica| replica.in_service) {
            return Err(Refused::Running(lost.into()));
        }
        let fresh = shard.highest.checked_add(1).ok_or(Refused::NoIds)?.max(unused);
        return Ok((Some(old), if lost == name { fresh } else { configured }));
    }
    if shard.successors.contains(&configured) || (lost != name && shard.voters.contains(&configured)) {
        return Ok((None, configured));
    }
    let is_unclaimed =
        |id: &&u16| lost == name && **id > old && nodes.iter().all(|node| node.replica_id != Some(**id));
    shard
        .successors
        .iter()
        .find(is_unclaimed)
        .map(|id| (None, *id))
        .ok_or(Refused::NoMember(lost.into(), old))
}

/// Tells the running nodes. One that is down learns the id from the others when it starts.
fn announce(fleet: &mut Fleet, action: &Action) -> Result<(), FleetError> {
    let results = each(&mut fleet.remotes, |remote| {
        remote.act::<()>(action.clone(), drop).map_err(|error| FleetError::call(remote, error))
    });
    let is_known = results.iter().any(Result::is_ok);
    let mut errors: Vec<FleetError> = results.into_iter().filter_map(Result::err).collect();
    errors
        .retain(|error| !is_known || matches!(error, FleetError::Call { source: LinkError::Refused(_), .. }));
    if errors.is_empty() { Ok(()) } else { Err(FleetError::Several(errors)) }
}
