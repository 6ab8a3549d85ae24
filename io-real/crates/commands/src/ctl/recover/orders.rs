//! The orders that recover the directory or a shard, and the wait for their new groups.

use std::time::Duration;

use data_encoding::BASE64;
use serde_json::Value;
use tigerchat_core::directory::{DirectoryLog, ForkSource, Recovery, RecoveryPlanner, Refusal};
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

use super::Step;
use super::choice::{Candidate, Location};
use super::survey::{self, title};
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

pub(super) fn impossible(cause: String) -> FleetError {
    FleetError::Refused(ErrorCode::RecoveryImpossible, cause)
}

fn refused(refusal: Refusal) -> FleetError {
    FleetError::Refused(refusal.code, refusal.cause)
}

/// `None` in a cluster without a directory.
pub(super) fn planner(
    fleet: &Fleet,
    nodes: &[Seen],
    lost: &[ShardId],
) -> Result<Option<RecoveryPlanner>, FleetError> {
    if !fleet.directory().exists() {
        return Ok(None);
    }
    let observed = reported(fleet.directory(), nodes);
    RecoveryPlanner::new(fleet.config.cluster, fleet.log().clone(), observed, lost, new_id(), unix_seconds())
        .map(Some)
        .map_err(refused)
}

/// See [`RecoveryOrders`](tigerchat_core::directory::RecoveryOrders).
pub(super) struct Orders {
    pub(super) directory: Option<Order>,
    log: DirectoryLog,
    /// One for each step.
    pub(super) shards: Vec<Order>,
}

impl Orders {
    pub(super) fn plan(
        fleet: &mut Fleet,
        nodes: &[Seen],
        planner: Option<RecoveryPlanner>,
        steps: &[Step],
    ) -> Result<Self, FleetError> {
        require_support(nodes, steps)?;
        let Some(mut planner) = planner else {
            let order = plan_single_shard(fleet, nodes, steps[0].source.as_ref())?;
            return Ok(Self { directory: None, log: DirectoryLog::default(), shards: vec![order] });
        };

        let directory = fleet.directory();
        for step in steps {
            let source = match &step.source {
                Some(Candidate { location: Location::InPlace { node }, survivor, .. }) => {
                    ForkSource::InPlace(directory.node_named(node).expect("it can host").id, survivor)
                }
                Some(other) => ForkSource::Upload(&other.survivor),
                None => ForkSource::Empty,
            };
            planner.add(step.shard, new_id(), source).map_err(refused)?;
        }

        let planned = planner.finish().map_err(refused)?;
        Ok(Self {
            directory: planned.directory.map(|it| Order::of(&it, directory)),
            shards: planned.shards.iter().map(|it| Order::of(it, directory)).collect(),
            log: planned.log,
        })
    }

    pub(super) fn give(
        &self,
        fleet: &mut Fleet,
        nodes: &[Seen],
        timeout: Duration,
    ) -> Result<(), FleetError> {
        if !self.log.directory().exists() {
            return order_single_shard(fleet, nodes, &self.shards[0]);
        }
        if let Some(order) = &self.directory {
            order_directory(fleet, order, &self.log)?;
            wait(fleet, order, nodes, timeout)?;
        }
        for order in &self.shards {
            fleet.change(&Action::Recover { order: order.clone(), directory: None })?;
        }
        Ok(())
    }
}

/// Version 0.1.2 recovers a shard only from its own backup, or from a file that stays on its node.
fn require_support(nodes: &[Seen], steps: &[Step]) -> Result<(), FleetError> {
    let is_new = |step: &&Step| {
        step.source
            .as_ref()
            .is_none_or(|it| it.of != step.shard || matches!(it.location, Location::Remote { .. }))
    };
    let is_old = |node: &&Seen| {
        node.replica_id.is_some() && node.status.as_ref().is_some_and(|it| it.version == "0.1.2")
    };
    match steps.iter().find(is_new).zip(nodes.iter().find(is_old)) {
        Some((step, node)) => Err(impossible(format!(
            "version 0.1.2 cannot recover {} in this way: upgrade node {} first",
            title(step.shard),
            node.name
        ))),
        None => Ok(()),
    }
}

/// Gives the directory a new group in this node's region.
pub(in crate::ctl) fn recover_directory(fleet: &mut Fleet, node: &str) -> Result<(), FleetError> {
    let nodes = fleet.survey();
    let log = fleet.log().clone();
    let directory = log.directory();
    let host = directory
        .node_named(node)
        .ok_or_else(|| impossible(format!("the directory does not list node {node}")))?;

    let first = (host.id, &Survivor::default());
    let planned =
        Recovery::plan(directory, &reported(directory, &nodes), (DIRECTORY, new_id()), first, unix_seconds());
    let mut recovery = planned.map_err(refused)?;
    recovery.plan.source = None;
    order_directory(fleet, &Order::of(&recovery, directory), &log)
}

fn order_directory(fleet: &mut Fleet, order: &Order, log: &DirectoryLog) -> Result<(), FleetError> {
    let node = &order.nodes[0];
    for remote in fleet.remotes.iter_mut().filter(|remote| remote.name == *node) {
        for (at, piece) in log.bytes().chunks(PIECE).enumerate() {
            let request = Request::OfferDirectory { offset: at * PIECE, piece: BASE64.encode(piece) };
            remote.ask::<Value>(&request).map_err(|error| FleetError::call(remote, error))?;
        }
    }
    let directory = Some(Digest::of(log.bytes()).to_string());
    fleet.act::<bool>(node, Action::Recover { order: order.clone(), directory }, drop)?;

    // A survey would not ask this node for its directory if ours counts its region as lost.
    fleet.follow(node);
    Ok(())
}

fn plan_single_shard(
    fleet: &mut Fleet,
    nodes: &[Seen],
    source: Option<&Candidate>,
) -> Result<Order, FleetError> {
    let location = source.map(|it| &it.location);
    let first = if let Some(Location::InPlace { node }) = location {
        node
    } else {
        let host = nodes.iter().find(|node| node.replica_id.is_some() && node.status.is_some());
        &host.expect("the survey has found one").name
    };

    let members = nodes.iter().filter_map(Seen::replica).max_by_key(|it| it.highest);
    // A node whose replica was removed, or is only a standby, gets no vote by a recovery.
    let votes = |id: u16| {
        members.is_none_or(|it| {
            it.voters.is_empty() || id > it.highest || it.voters.contains(&id) || it.successors.contains(&id)
        })
    };
    let others = nodes.iter().filter(|node| node.name != *first && node.replica_id.is_some_and(votes));
    let names: Vec<String> = [first].into_iter().chain(others.map(|node| &node.name)).cloned().collect();
    let (earlier, highest) =
        (survey::earlier_forks(fleet, FIRST_SHARD), ReplicaId(fleet.config.next_replica()));
    let survivor = source.map(|it| it.survivor).unwrap_or_default();
    let plan = ForkPlan::new((FIRST_SHARD, new_id()), &survivor, highest, names.len() as u8, &earlier);
    let mut plan =
        plan.ok_or_else(|| impossible("expected unused replica ids, and at most 7 voters".into()))?;
    match location {
        Some(Location::InPlace { .. }) => {}
        Some(_) => plan.source = None,
        None => plan.source = Some(plan.first),
    }
    Ok(Order::new(&plan, names, unix_seconds()))
}

fn order_single_shard(fleet: &mut Fleet, nodes: &[Seen], order: &Order) -> Result<(), FleetError> {
    let first = &order.nodes[0];
    let action = Action::Recover { order: order.clone(), directory: None };
    fleet.act::<bool>(first, action.clone(), drop)?;
    for node in nodes.iter().filter(|node| node.name != *first && node.status.is_some()) {
        // A node that misses this learns it from the source.
        let _ = fleet.act::<bool>(&node.name, action.clone(), drop);
    }
    if fleet.config.assign(&order.replica_ids()).is_ok() {
        // Only `init --add` relies on this copy.
        let _ = fleet.config.write_assigned();
    }
    Ok(())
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
