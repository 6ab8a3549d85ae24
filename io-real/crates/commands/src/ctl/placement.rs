//! `tigerctl shard` and `node`: changes of the directory, and the waits for their effect.

use std::io::{IsTerminal as _, stdin};
use std::time::Duration;

use tigerchat_core::directory::{NodeId, NodeState, Observed, balancer};
use tigerchat_core::errors::ErrorCode;
use tigerchat_node::audit::statement::Action;
use tigerchat_runtime::error::{Failure, joined};

use super::fleet::{Fleet, FleetError, Seen, primary};
use super::shards::{NO_COORDINATOR, reported};
use super::{reconcile, region, roster, terminal};
use crate::cli::placement::{NodeChange, ShardAdd};
use crate::{admin, audit, cli};

/// How long a cluster may take to become fit for a directory.
const FIT_WITHIN: Duration = Duration::from_secs(10);

/// Gives the cluster a directory, unless it has one.
pub(super) fn create_directory(
    fleet: &mut Fleet,
    shard: &cli::Shard,
    timeout: Duration,
    is_confirmed: bool,
) -> Result<(), Failure> {
    fleet.survey();
    if !fleet.directory().exists() {
        let is_held = || admin::require_current_release(shard).err().map(|error| error.to_string());
        fleet.wait_until(FIT_WITHIN.min(timeout), |nodes| unfit(nodes).or_else(is_held))?;
        if !is_confirmed && stdin().is_terminal() {
            terminal::confirm("Give the cluster a directory? That is permanent.")?;
        }
        if fleet.change(&Action::CreateDirectory)? {
            println!("created the directory: the existing rooms stay on shard 1");
        }
    }
    fleet.poll(timeout, &mut |fleet| {
        fleet.survey();
        Ok((!fleet.directory().is_complete).then(|| "the directory is being set up".into()))
    })?;
    Ok(())
}

pub(crate) fn add_shards(
    fleet: &mut Fleet,
    shard: &cli::Shard,
    args: &ShardAdd,
    is_confirmed: bool,
) -> Result<(), Failure> {
    let timeout = *args.wait.timeout;
    create_directory(fleet, shard, timeout, is_confirmed)?;
    let (after, has) = (fleet.directory().highest_shard.0, fleet.directory().data_shards().count() as u32);
    let count = args.total.map_or(args.count, |total| total.saturating_sub(has));
    if count > 0 {
        fleet.change(&Action::ShardAdd { after, count })?;
        let numbers: Vec<u32> = (after + 1..=after + count).collect();
        println!("added shard{} {}", if count == 1 { "" } else { "s" }, joined(&numbers, ", "));
    }
    fleet.poll(timeout, &mut |fleet| {
        let nodes = fleet.survey();
        let (directory, observed) = (fleet.directory(), reported(fleet.directory(), &nodes));
        // A repeated command waits for the shards that the first one added.
        let new = directory
            .data_shards()
            .filter(|it| it.id.0 > after || (count == 0 && directory.tenants_on(it.id).next().is_none()));
        let mut idle =
            new.filter(|it| observed.leader(it).is_none_or(|(_, leader)| leader.ranges_through == 0));
        Ok(match idle.next() {
            Some(shard) => {
                Some(format!("shard {} does not serve yet: all of its nodes must be up", shard.id.0))
            }
            None => (directory.highest_shard.0 < after + count)
                .then(|| "the nodes do not know the shards yet".into()),
        })
    })?;
    println!(
        "the cluster has {} shards: `tigerctl tenant create` gives them to a tenant",
        fleet.directory().data_shards().count()
    );
    Ok(())
}

/// Why a cluster cannot get a directory now. Its group starts only when the nodes of all voters are up, and a lost one
/// could no longer be replaced by hand.
fn unfit(nodes: &[Seen]) -> Option<String> {
    if let Some(old) = nodes.iter().find(|node| node.status.is_some() && node.report.is_none()) {
        return Some(format!("node {} runs a release without many shards: upgrade it first", old.name));
    }
    let Some((_, shard)) = primary(nodes) else { return Some("no replica leads".into()) };
    let serves = |id: u16| nodes.iter().filter_map(Seen::replica).any(|it| it.id == id && it.is_caught_up());
    let absent = shard.voters.iter().find(|id| !serves(**id))?;
    Some(format!(
        "a directory needs all voters, and replica {absent} is down or behind: see `tigerctl status`"
    ))
}

pub(crate) fn remove_shard(fleet: &mut Fleet, shard: u32) -> Result<(), FleetError> {
    fleet.require_directory()?;
    let is_new = fleet.change(&Action::ShardRemove { shard })?;
    println!(
        "shard {shard} {}",
        if is_new { "is removed, and its nodes delete its files" } else { "was removed already" }
    );
    if fleet.directory().doubtful_tenant_ids().is_some() {
        println!("files that a lost history may have used are set aside instead: see `tigerctl status`");
    }
    Ok(())
}

pub(crate) fn add_node(fleet: &mut Fleet, args: &NodeChange) -> Result<(), Failure> {
    fleet.require_directory()?;
    let (name, node) = (&args.node, roster::wanted(fleet, &args.node)?);
    let Some(id) = node.id() else { return Ok(roster::add_peer(fleet, &node)?) };
    if !fleet.directory().nodes.contains_key(&id) && node.region() != region::active(fleet) {
        let cause =
            format!("node {name} is not in the active region: run `tigerctl region add {}`", node.region());
        return Err(FleetError::Refused(ErrorCode::PlacementInvalid, cause).into());
    }
    roster::set(fleet, &node)?;
    println!("node {name} is in the directory with the id {}", id.0);
    if !args.no_wait {
        fleet.poll(*args.timeout, &mut |fleet| {
            let is_up = fleet.coordinator_view().is_some_and(|observed| observed.live(id).is_some());
            Ok((!is_up).then(|| format!("waiting for node {name} to start and reach the others")))
        })?;
        println!("node {name} is up: `tigerctl rebalance --wait` returns when it has its share");
    }
    Ok(())
}

pub(crate) fn remove_node(fleet: &mut Fleet, args: &NodeChange) -> Result<(), FleetError> {
    let name = &args.node;
    fleet.require_directory()?;
    audit::save_log(fleet, name);
    if roster::is_peer(fleet, name) {
        return roster::remove_peer(fleet, name);
    }

    reconcile::require_settled(fleet, name)?;
    fleet.change(&Action::NodeRemove { node: name.clone() })?;
    if args.no_wait {
        println!("node {name} is being removed: the same command without --no-wait waits for that");
        return Ok(());
    }
    fleet.poll(*args.timeout, &mut |fleet| {
        let observed = fleet.coordinator_view();
        Ok(match (fleet.directory().node_named(name), observed) {
            (None, _) => None,
            (Some(_), None) => Some(NO_COORDINATOR.into()),
            (Some(node), _) if node.state == NodeState::Active => {
                return Err(FleetError::Refused(
                    ErrorCode::PlacementInvalid,
                    format!("`node add` has cancelled the removal of {name}"),
                ));
            }
            (Some(node), Some(observed)) => Some(still_on(fleet, node.id, &observed)),
        })
    })?;
    println!("node {name} is removed: stop it. Tables [nodes.{name}] no longer apply, and can stay");
    roster::report_standby(fleet);
    roster::print_problems(fleet)
}

/// What a node that is being removed still has, and what the balancer does next.
fn still_on(fleet: &Fleet, node: NodeId, observed: &Observed) -> String {
    let (directory, sighting) = (fleet.directory(), observed.live(node));
    let (replicas, clients) =
        (directory.replicas_on(node).count(), sighting.map_or(0, |it| it.report.clients));
    let plan = balancer::plan(directory, observed);
    let next = plan.next.map(|step| step.reason).or(plan.waits.last().cloned()).unwrap_or_default();
    format!("node {} has {replicas} replicas and {clients} clients left: {next}", directory.nodes[&node].name)
}
