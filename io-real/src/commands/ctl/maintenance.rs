//! `tigerctl drain`, `undrain` and `wait`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::fleet::{Fleet, FleetError, Seen, primary};
use super::health::{State, not_caught_up, of_cluster};
use super::shard_health;
use crate::cli::ctl;
use crate::server::audit::statement::Action;

/// How long a drain may take beyond `--over`.
const DRAIN_GRACE: Duration = Duration::from_secs(30);

pub fn drain(fleet: &mut Fleet, args: &ctl::Drain) -> Result<(), FleetError> {
    let (name, over_ms) = (&args.node, args.over.as_millis() as u64);
    fleet.act::<()>(name, Action::Drain { over_ms, force: args.force }, drop)?;
    let mut still_leads = false;
    let took = fleet.poll(*args.over + DRAIN_GRACE, &mut |fleet| {
        let (nodes, directory) = (fleet.survey(), fleet.directory());
        let status = nodes.iter().find(|node| node.name == *name).and_then(|node| node.status.as_ref());
        let Some(status) = status.filter(|status| status.draining) else {
            return Ok(Some(format!("node {name} has stopped, or was undrained")));
        };
        let clients = status.edge.as_ref().map_or(0, |edge| edge.connections);
        let is_moving;
        (is_moving, still_leads) = if directory.exists() {
            shard_health::leaderships(directory, name, &nodes)
        } else {
            leadership(name, &nodes)
        };
        Ok(if clients > 0 {
            Some(format!("node {name} has {clients} clients left"))
        } else {
            is_moving.then(|| format!("leadership is moving off node {name}"))
        })
    })?;
    let leads = if still_leads { "still leads, because no other voter can" } else { "does not lead" };
    println!("node {name} is drained after {:.1} s: it has no clients, and {leads}", took.as_secs_f64());
    Ok(())
}

/// Whether the leadership of a single shard is still to move off a draining node, and whether that node leads.
fn leadership(name: &str, nodes: &[Seen]) -> (bool, bool) {
    let has_moved = primary(nodes).is_some_and(|(leader, _)| leader.name != name);
    // A forced drain may have no voter to transfer to.
    let can_take_over = |other: &Seen| {
        let stays = other.status.as_ref().is_some_and(|status| !status.is_leaving());
        stays && other.replica().is_some_and(|it| it.is_caught_up() && it.voters.contains(&it.id))
    };
    let leads = |node: &Seen| node.name == name && node.replica().is_some_and(|replica| replica.is_primary);
    (!has_moved && nodes.iter().any(can_take_over), !has_moved && nodes.iter().any(leads))
}

pub fn undrain(fleet: &mut Fleet, name: &str) -> Result<(), FleetError> {
    fleet.act::<()>(name, Action::Undrain, drop)?;
    println!("node {name} accepts clients and may lead");
    Ok(())
}

pub fn wait(fleet: &mut Fleet, node: Option<&str>, timeout: Duration) -> Result<(), FleetError> {
    let Some(name) = node else {
        fleet.poll(timeout, &mut |fleet| {
            let nodes = fleet.survey();
            Ok(Some(of_cluster(fleet.directory(), &nodes))
                .filter(|it| it.state != State::Healthy)
                .map(|it| it.summary))
        })?;
        println!("the cluster is healthy");
        return Ok(());
    };
    fleet.node(name)?;
    let (mut target, mut targets) = (None, BTreeMap::new());
    let took = fleet.poll(timeout, &mut |fleet| {
        let (nodes, directory) = (fleet.survey(), fleet.directory());
        Ok(if directory.exists() {
            shard_health::not_caught_up(directory, name, &nodes, &mut targets)
        } else {
            not_caught_up(name, &nodes, &mut target)
        })
    })?;
    println!("node {name} has caught up after {:.1} s", took.as_secs_f64());
    Ok(())
}
