//! The nodes, edges and operators in the directory: `tigerctl config`, `node rotate-key`, and parts of `node add` and
//! `node remove`.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tigerchat_core::directory::health::UPDATE_KEYS;
use tigerchat_core::directory::{NodeId, PeerEntry};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::Collect as _;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::config::nodes::Node;
use tigerchat_node::config::tenant_keys::tables;
use tigerchat_node::control::configuration::{check_tenants, ensure_key, in_force, prepare_key, switch_key};
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::stdout::printable;

use super::fleet::{Fleet, FleetError};
use super::tenants;
use crate::cli::placement::RotateKey;

/// How long a command without `--timeout` waits for the nodes.
const ADOPTED_WITHIN: Duration = Duration::from_secs(30);
const STANDBY_WITHIN: Duration = Duration::from_secs(2);

pub(super) fn require_extended(fleet: &mut Fleet) -> Result<(), FleetError> {
    fleet.require_directory()?;
    if !fleet.directory().is_extended() {
        fleet.change(&Action::AwaitUpgrade)?;
    }
    Ok(())
}

/// Whether a command must wait for a node that has version `held` of the directory to get version `wanted`.
///
/// A node that has started, but has not been added, has no directory, and the others refuse its links.
pub(super) fn is_behind(fleet: &Fleet, name: &str, held: u64, wanted: u64) -> bool {
    let has_replicas = fleet.node(name).is_ok_and(|node| node.replica.is_some());
    let awaits_addition = held == 0 && has_replicas && fleet.directory().node_named(name).is_none();
    held < wanted && !awaits_addition
}

/// Waits until the nodes that are up have applied our version of the directory.
pub(super) fn await_adoption(fleet: &mut Fleet, timeout: Duration) -> Result<(), FleetError> {
    let version = fleet.directory().version;
    let mut look = |fleet: &mut Fleet| {
        let nodes = in_force(&mut fleet.remotes);
        let behind = nodes.into_iter().find(|(name, node)| is_behind(fleet, name, node.version, version));
        Ok(behind.map(|(name, node)| {
            format!("waiting for node {name} to apply the change. {}", node.problems.join(". "))
        }))
    };
    fleet.poll(timeout, &mut look).map(drop)
}

/// Waits until most nodes of the standby have our version of the directory, so that a promotion keeps it.
fn await_standby(fleet: &mut Fleet, timeout: Duration, advice: &str) -> Result<(), FleetError> {
    let version = fleet.directory().version;
    // A lost region cannot be promoted.
    let Some(standby) = fleet.directory().standby().filter(|it| it.lost.is_none()).cloned() else {
        return Ok(());
    };

    let mut look = |fleet: &mut Fleet| {
        let mut nodes = fleet.survey();
        nodes.retain(|node| node.replica_id.is_some_and(|id| standby.nodes.contains(&NodeId(id))));
        let current =
            nodes.iter().filter(|node| node.report.as_ref().is_some_and(|it| it.version >= version));
        Ok((2 * current.count() <= nodes.len())
            .then(|| format!("the standby {} lacks this change{advice}", standby.name)))
    };
    fleet.poll(timeout, &mut look).map(drop)
}

/// Call it after a change that may take access away. Such a change is urgent, so it is made even without the standby.
pub(super) fn report_standby(fleet: &mut Fleet) {
    if let Err(FleetError::TimedOut { obstacle, .. }) = await_standby(fleet, STANDBY_WITHIN, "") {
        println!(
            "warning: {obstacle}, and gets it when it is back. A promotion before that repeats the change only if it runs \
             from this folder, and otherwise the rejoin does"
        );
    }
}

/// Names the nodes whose files need an edit after a change.
pub(super) fn print_problems(fleet: &mut Fleet) -> Result<(), FleetError> {
    await_adoption(fleet, ADOPTED_WITHIN)?;
    for (_, node) in in_force(&mut fleet.remotes) {
        node.problems.iter().for_each(|problem| println!("{}", printable(problem)));
    }
    Ok(())
}

/// A node, edge or operator as it is in force.
pub(super) fn find(fleet: &Fleet, name: &str) -> Result<Node, FleetError> {
    let nodes = &fleet.config.nodes;
    nodes.iter().find(|node| node.name == name).cloned().ok_or_else(|| {
        if fleet.directory().roster.known.iter().any(|known| known.name == name) {
            let cause = format!(
                "node {name} was removed, and its id and key are not used again. To add its host again, delete \
                 [nodes.{name}] from this configuration, run `tigerchat init DIR --add` for it, and start it from the new folder"
            );
            return FleetError::Refused(ErrorCode::PlacementInvalid, cause);
        }
        let known: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
        FleetError::UnknownNode { name: name.into(), known: known.join(", ") }
    })
}

/// The same as the operator's file wants it. A file that has only withdrawn keys has missed a rotation.
pub(super) fn wanted(fleet: &Fleet, name: &str) -> Result<Node, FleetError> {
    let current = find(fleet, name)?;
    let is_same = |node: &Node| node.name == name && node.replica == current.replica;
    let Some(mut node) = fleet.config.listed_nodes().into_iter().find(is_same) else { return Ok(current) };
    node.keys.retain(|key| current.keys.contains(key));
    Ok(if node.keys.is_empty() { Node { keys: current.keys, ..node } } else { node })
}

pub(super) fn set(fleet: &mut Fleet, node: &Node) -> Result<(), FleetError> {
    if node.entry().is_none() {
        require_extended(fleet)?;
    }

    let is_known = fleet.directory().roster.known.iter().any(|it| it.name == node.name);
    if fleet.change(&addition(node))? && is_known {
        report_standby(fleet);
    }
    Ok(())
}

pub(super) fn addition(node: &Node) -> Action {
    let (name, keys, edge) =
        (node.name.clone(), node.keys.iter().map(ToString::to_string).collect(), node.edge);
    if let Some(entry) = node.entry() {
        Action::NodeAdd { node: name, id: entry.id.0, zone: entry.zone, address: entry.address, keys, edge }
    } else {
        let PeerEntry { address, role, .. } = node.peer().unwrap_or_default();
        Action::PeerAdd { node: name, address, keys, edge, operator: node.operator, role }
    }
}

/// Lists an edge or operator, and waits until the nodes trust it.
pub(crate) fn add_peer(fleet: &mut Fleet, node: &Node) -> Result<(), FleetError> {
    set(fleet, node)?;
    println!("{} {} is in the directory", node.roles().join(" and "), node.name);
    await_adoption(fleet, ADOPTED_WITHIN)
}

/// Whether the name is that of an edge-only node or an operator, now or formerly.
pub(super) fn is_peer(fleet: &Fleet, name: &str) -> bool {
    let known = fleet.config.known_keys(fleet.directory());
    fleet.directory().node_named(name).is_none()
        && known.iter().any(|it| it.name == name && it.node.is_none())
}

pub(super) fn remove_peer(fleet: &mut Fleet, name: &str) -> Result<(), FleetError> {
    require_extended(fleet)?;
    fleet.change(&Action::PeerRemove { node: name.into() })?;
    report_standby(fleet);
    await_adoption(fleet, ADOPTED_WITHIN)?;
    println!("{name} is removed, and its keys are withdrawn");
    Ok(())
}

/// Lists a second key, has the node change to it, and withdraws the first. An interrupted run can be repeated.
pub(crate) fn rotate_key(fleet: &mut Fleet, path: &Path, args: &RotateKey) -> Result<(), Failure> {
    require_extended(fleet)?;
    let (name, timeout, mut node) = (&args.node, *args.wait.timeout, find(fleet, &args.node)?);
    let is_own = *name == fleet.config.node.name && node.address.is_none();
    if node.address.is_none() && (!is_own || args.to.is_some()) {
        let cause = format!(
            "an operator rotates only its own key, in place: change [nodes.{name}], and run `node add`"
        );
        return Err(FleetError::Refused(ErrorCode::PlacementInvalid, cause).into());
    }
    let refuses_unsafe: bool = fleet.config.values.parsed("node.refuse_unsafe");
    let needs_standby = refuses_unsafe && !args.without_standby;
    if needs_standby && node.replica.is_some() {
        require_no_lost_region(fleet)?;
    }

    let new = match &args.to {
        Some(file) => ensure_key(file)?,
        None if is_own => prepare_key(&fleet.config)?,
        None => fleet.act::<String>(name, Action::KeyPrepare, drop)?.parse()?,
    };
    node.keys.retain(|key| *key != new);
    node.keys.push(new);
    set_keys(fleet, &node)?;
    if needs_standby {
        let advice =
            format!(", so a promotion would lock {name} out: start its nodes, or give --without-standby");
        await_standby(fleet, timeout, &advice)?;
    }
    await_adoption(fleet, timeout)?;
    match &args.to {
        Some(file) => {
            println!("install {} as the key file of node {name}, and send it SIGHUP", file.display());
        }
        None if is_own => {
            switch_key(&fleet.config)?;
            *fleet = Fleet::load(path)?;
        }
        None => drop(fleet.act::<Value>(name, Action::KeySwitch, drop)?),
    }
    if args.no_wait {
        println!("then the same command without --no-wait withdraws the old key");
        return Ok(());
    }
    fleet.poll(timeout, &mut |fleet| {
        let has_changed =
            is_own || in_force(&mut fleet.remotes).iter().any(|(_, it)| it.key == new.to_string());
        Ok((!has_changed)
            .then(|| format!("node {name} does not use its new key yet. If that lasts, see its log")))
    })?;
    set_keys(fleet, &Node { keys: vec![new], ..node.clone() })?;

    println!(
        "{name} has the key {new}. Its old key is withdrawn, and still verifies receipts and audit logs"
    );
    Ok(report_rotation(fleet, &node)?)
}

/// A lost region learns of its promotion from a node whose key it knows. Without one, it continues to serve.
fn require_no_lost_region(fleet: &Fleet) -> Result<(), FleetError> {
    let Some(lost) = fleet.directory().standby().filter(|it| it.lost.is_some()) else { return Ok(()) };

    let name = &lost.name;
    let cause = format!(
        "{name} has not rejoined, and needs a key that it knows to learn of the promotion: run `tigerctl region rejoin \
         {name}` or `tigerctl region remove {name}` first, or give --without-standby"
    );
    Err(FleetError::Refused(ErrorCode::RegionNotReady, cause))
}

/// Prints what still depends on the withdrawn key.
fn report_rotation(fleet: &mut Fleet, rotated: &Node) -> Result<(), FleetError> {
    println!("a backup that the old key has signed now needs --signed-by with that key");
    if rotated.address.is_none() {
        println!(
            "warning: copies of this folder no longer work. Replace them now, or give each place an operator of its own, \
             above all a standby region (docs/operating/regions.md)"
        );
    }
    if rotated.replica.is_some() || rotated.operator {
        warn_of_absent_nodes(fleet);
    }

    report_standby(fleet);
    print_problems(fleet)
}

fn warn_of_absent_nodes(fleet: &mut Fleet) {
    let nodes = fleet.survey();
    let absent = Vec::from_iter(nodes.iter().filter(|it| it.status.is_none()).map(|it| it.name.as_str()));
    if !absent.is_empty() {
        println!(
            "warning: no answer from {}. If a node finds no key that it knows when it returns, {UPDATE_KEYS}",
            printable(&absent.join(", "))
        );
    }
}

/// Leaves the rest of a node's entry as it is.
fn set_keys(fleet: &mut Fleet, node: &Node) -> Result<(), FleetError> {
    let keys = node.keys.iter().map(ToString::to_string).collect();
    fleet.change(&Action::NodeKeys { node: node.name.clone(), keys }).map(drop)
}

/// Gives the directory what only files have so far.
pub(crate) fn import(fleet: &mut Fleet) -> Result<(), Failure> {
    require_extended(fleet)?;
    check_tenants(&fleet.config, None, fleet.directory())?;
    let (config, directory) = (fleet.config.clone(), fleet.directory().clone());
    for node in &config.nodes {
        if node.replica.is_none() && !directory.roster.peers.contains_key(&node.name) {
            add_peer(fleet, node)?;
        }
    }
    for tenant in config.listed_tenants() {
        let name = &tenant.name;
        if directory.tenant(tenant.id).is_none() {
            println!(
                "tenant {name} is left out, because it has no shards: run `tigerctl tenant create {name}`"
            );
        } else if tenants::lacking(fleet, tenant)? > 0 {
            println!(
                "tenant {name} is left out, because this file lacks some of its keys: see `tigerctl config show`"
            );
        } else if directory.roster.tenants.get(&tenant.id).is_none_or(|keys| keys.is_copy) {
            tenants::set_keys(fleet, tenant)?;
        }
    }
    Ok(await_adoption(fleet, ADOPTED_WITHIN)?)
}

/// Prints the tenants and nodes as tables of a configuration file.
pub(crate) fn show(fleet: &mut Fleet) -> Result<(), FleetError> {
    // Nodes that have missed a rotation refuse this operator, and need these tables to accept it again.
    let cached = fleet.config.read_directory();
    if !fleet.directory().exists() && cached.directory().exists() {
        eprintln!(
            "warning: no node has supplied the directory, so this is the last copy that this folder has seen"
        );
        fleet.assume(cached);
    }
    fleet.require_directory()?;

    let (directory, nodes) = (fleet.directory(), &fleet.config.nodes);
    let source = |is_held| if is_held { "" } else { "# From configuration files.\n" };
    let mut parts = vec![format!("# Version {} of the directory.\n", directory.version)];
    for tenant in &directory.tenants {
        let keys = directory.roster.tenants.get(&tenant.id);
        let text =
            tables(tenant.id, &tenant.name, keys.map_or("", |keys| &keys.settings)).unwrap_or_default();
        parts.push(format!("{}{text}", source(keys.is_some_and(|keys| !keys.is_copy))));
    }
    parts.extend(nodes.iter().filter_map(|node| node.role.as_ref()?.to_toml()).collect_set());
    for node in nodes {
        let is_held =
            directory.node_named(&node.name).is_some() || directory.roster.peers.contains_key(&node.name);
        parts.push(format!("{}{}", source(is_held), node.to_toml()));
    }
    let is_current = |key| nodes.iter().flat_map(|node| &node.keys).any(|current| current.to_bytes() == key);
    for former in directory.roster.known.iter().filter(|known| !is_current(known.key)) {
        parts.push(format!(
            "# A former key of {}: {}",
            former.name,
            data_encoding::HEXLOWER.encode(&former.key)
        ));
    }
    parts.join("\n").lines().for_each(|line| println!("{}", printable(line)));
    Ok(())
}
