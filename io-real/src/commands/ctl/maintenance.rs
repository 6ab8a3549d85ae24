//! `tigerctl drain`, `undrain`, `wait` and `backup`.

use std::time::{Duration, SystemTime};

use serde_json::Value;

use super::fleet::{Fleet, FleetError, Seen, primary};
use super::health::{State, assess, not_caught_up};
use super::terminal::Progress;
use crate::cli::ctl;
use crate::cli::stdout::printable;
use crate::server::audit::statement::Action;

/// How long a drain may take beyond `--over`.
const DRAIN_GRACE: Duration = Duration::from_secs(30);

pub fn drain(fleet: &mut Fleet, args: &ctl::Drain) -> Result<(), FleetError> {
    let (name, over_ms) = (&args.node, args.over.as_millis() as u64);
    fleet.act::<()>(name, Action::Drain { over_ms, force: args.force }, drop)?;
    let mut still_leads = false;
    let took = fleet.wait_until(*args.over + DRAIN_GRACE, |nodes| {
        let node = nodes.iter().find(|node| node.name == *name).expect("the name was checked");
        let Some(status) = node.status.as_ref().filter(|status| status.draining) else {
            return Some(format!("node {name} has stopped, or was undrained"));
        };
        let clients = status.edge.as_ref().map_or(0, |edge| edge.connections);
        let has_moved = primary(nodes).is_some_and(|(leader, _)| leader.name != *name);
        // A forced drain may have no voter to transfer to.
        let can_take_over = |other: &Seen| {
            let stays = other.status.as_ref().is_some_and(|status| !status.is_leaving());
            stays && other.replica().is_some_and(|it| it.is_caught_up() && it.voters.contains(&it.id))
        };
        still_leads = !has_moved && node.replica().is_some_and(|replica| replica.is_primary);
        if clients > 0 {
            Some(format!("node {name} has {clients} clients left"))
        } else {
            (!has_moved && nodes.iter().any(can_take_over))
                .then(|| format!("leadership is moving off node {name}"))
        }
    })?;
    let leads = if still_leads { "still leads, because no other voter can" } else { "does not lead" };
    println!("node {name} is drained after {:.1} s: it has no clients, and {leads}", took.as_secs_f64());
    Ok(())
}

pub fn undrain(fleet: &mut Fleet, name: &str) -> Result<(), FleetError> {
    fleet.act::<()>(name, Action::Undrain, drop)?;
    println!("node {name} accepts clients and may lead");
    Ok(())
}

pub fn wait(fleet: &mut Fleet, node: Option<&str>, timeout: Duration) -> Result<(), FleetError> {
    let Some(name) = node else {
        let obstacle =
            |nodes: &[Seen]| Some(assess(nodes)).filter(|it| it.state != State::Healthy).map(|it| it.summary);
        fleet.wait_until(timeout, obstacle)?;
        println!("the cluster is healthy");
        return Ok(());
    };
    fleet.node(name)?;
    let mut target = None;
    let took = fleet.wait_until(timeout, |nodes| not_caught_up(name, nodes, &mut target))?;
    println!("node {name} has caught up after {:.1} s", took.as_secs_f64());
    Ok(())
}

pub fn backup(fleet: &mut Fleet, args: &ctl::Backup) -> Result<(), FleetError> {
    let now =
        || humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(':', "-").to_lowercase();
    let (action, mut progress) =
        (Action::Backup { name: args.name.clone().unwrap_or_else(now) }, Progress::new());
    let done: Value = fleet.act(&args.node, action, move |_| progress.show("copying the data file"))?;
    if args.json {
        println!("{done}");
    } else {
        let folder = printable(done["folder"].as_str().unwrap_or_default());
        println!("node {} wrote {folder}, signed with its key: copy it off that machine", args.node);
    }
    Ok(())
}
