//! The orders that recover the directory or a shard, and the wait for their new groups.

use std::time::Duration;

use data_encoding::BASE64;
use serde_json::Value;
use tigerchat_core::directory::Recovery;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::lineage::{ForkPlan, Survivor};
use tigerchat_core::shard::map::{DIRECTORY, FIRST_SHARD};
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId};
use tigerchat_core::wire::entry::Digest;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::control::protocol::{NodeStatus, Request};
use tigerchat_node::recovery::order::Order;
use tigerchat_runtime::clock::system_time;
use tigerchat_runtime::crypto::entropy;

use super::survey::{self, Source, title};
use crate::ctl::fleet::{Fleet, FleetError, Seen};
use crate::ctl::shards::reported;

/// Bytes of the directory's log in one request.
const PIECE: usize = 256 * 1024;

fn new_id() -> ClusterId {
    ClusterId(u128::from_le_bytes(entropy()))
}

fn unix_seconds() -> u64 {
    system_time().as_secs()
}

fn impossible(cause: String) -> FleetError {
    FleetError::Refused(ErrorCode::RecoveryImpossible, cause)
}

fn placed(fleet: &Fleet, nodes: &[Seen], shard: ShardId, source: &Source) -> Result<Order, FleetError> {
    let directory = fleet.directory();
    let host = directory.node_named(&source.node).map(|node| (node.id, &source.survivor));
    let host = host.ok_or_else(|| impossible(format!("the directory does not list node {}", source.node)))?;
    let planned =
        Recovery::plan(directory, &reported(directory, nodes), (shard, new_id()), host, unix_seconds());
    let Recovery { mut plan, nodes, generation, .. } =
        planned.map_err(|it| FleetError::Refused(it.code, it.cause))?;
    plan.source.take_if(|_| source.is_uploaded || shard == DIRECTORY);
    Ok(Order::new(&plan, nodes.iter().map(|node| directory.nodes[node].name.clone()).collect(), generation))
}

pub(in crate::ctl) fn recover_directory(fleet: &mut Fleet, node: &str) -> Result<Order, FleetError> {
    let source = Source { node: node.into(), is_uploaded: false, survivor: Survivor::default() };
    let nodes = fleet.survey();
    let (order, log) = (placed(fleet, &nodes, DIRECTORY, &source)?, fleet.log().bytes().to_vec());
    for remote in fleet.remotes.iter_mut().filter(|remote| remote.name == node) {
        for (at, piece) in log.chunks(PIECE).enumerate() {
            let request = Request::OfferDirectory { offset: at * PIECE, piece: BASE64.encode(piece) };
            remote.ask::<Value>(&request).map_err(|error| FleetError::call(remote, error))?;
        }
    }
    let directory = Some(Digest::of(&log).to_string());
    fleet.act::<bool>(node, Action::Recover { order: order.clone(), directory }, drop)?;
    Ok(order)
}

pub(super) fn recover_shard(fleet: &mut Fleet, shard: ShardId, source: &Source) -> Result<Order, FleetError> {
    let nodes = fleet.survey();
    if !fleet.directory().exists() {
        return recover_single_shard(fleet, &nodes, source);
    }
    let order = placed(fleet, &nodes, shard, source)?;
    fleet.change(&Action::Recover { order: order.clone(), directory: None })?;
    Ok(order)
}

fn recover_single_shard(fleet: &mut Fleet, nodes: &[Seen], source: &Source) -> Result<Order, FleetError> {
    let members = nodes.iter().filter_map(Seen::replica).max_by_key(|it| it.highest);
    // A node whose replica was removed, or is only a standby, gets no vote by a recovery.
    let votes = |id: u16| {
        members.is_none_or(|it| {
            it.voters.is_empty() || id > it.highest || it.voters.contains(&id) || it.successors.contains(&id)
        })
    };
    let others = nodes.iter().filter(|node| node.name != source.node && node.replica_id.is_some_and(votes));
    let names: Vec<String> =
        [&source.node].into_iter().chain(others.map(|node| &node.name)).cloned().collect();
    let (earlier, highest) =
        (survey::earlier_forks(fleet, FIRST_SHARD), ReplicaId(fleet.config.next_replica()));
    let plan = ForkPlan::new((FIRST_SHARD, new_id()), &source.survivor, highest, names.len() as u8, &earlier);
    let mut plan =
        plan.ok_or_else(|| impossible("expected unused replica ids, and at most 7 voters".into()))?;
    plan.source.take_if(|_| source.is_uploaded);
    let order = Order::new(&plan, names, unix_seconds());
    let action = Action::Recover { order: order.clone(), directory: None };
    fleet.act::<bool>(&source.node, action.clone(), drop)?;
    for node in nodes.iter().filter(|node| node.name != source.node && node.status.is_some()) {
        // A node that misses this learns it from the source.
        let _ = fleet.act::<bool>(&node.name, action.clone(), drop);
    }
    if fleet.config.assign(&order.replica_ids()).is_ok() {
        // Only `init --add` relies on this copy.
        let _ = fleet.config.write_assigned();
    }
    Ok(order)
}

/// Waits until the new group has a leader, and a voter on each of its nodes that was up. Returns the others.
pub(super) fn wait(
    fleet: &mut Fleet,
    order: &Order,
    before: &[Seen],
    timeout: Duration,
) -> Result<Vec<String>, FleetError> {
    let was_up = |name: &&String| before.iter().any(|node| node.name == **name && node.status.is_some());
    let (shard, copies) = (ShardId(order.shard), order.nodes.iter().filter(was_up).count());
    fleet.poll(timeout, &mut |fleet| {
        let nodes = fleet.survey();
        let reports = survey::reports(fleet, &nodes, shard);
        Ok(match reports.iter().find(|it| it.id.0 >= order.first && it.leads_for.is_some()) {
            None => {
                Some(format!("{} starts on node {}, whose log shows any error", title(shard), order.nodes[0]))
            }
            Some(leader) if leader.voters.len() < copies => {
                Some(format!("{} serves, and has {} of {copies} copies", title(shard), leader.voters.len()))
            }
            // Without a directory the nodes restart, and their edges need a new session.
            Some(_) => {
                let lacks_session =
                    |it: &NodeStatus| !it.is_leaving() && it.edge.as_ref().is_some_and(|edge| !edge.ready);
                let waiting = nodes.iter().find(|node| node.status.as_ref().is_some_and(lacks_session));
                waiting
                    .filter(|_| !fleet.directory().exists())
                    .map(|node| format!("the edge of node {} connects", node.name))
            }
        })
    })?;
    Ok(order.nodes.iter().filter(|name| !was_up(name)).cloned().collect())
}
