//! The actions on edges, operators and keys, as requests to the directory.
//!
//! Invariant: every node takes these entries as if they were in its configuration, so they pass the same checks.

use tigerchat_core::directory::{Directory, NodeEntry, NodeState, PeerEntry, Request};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use tigerchat_runtime::crypto::jwt::Keyring;
use tigerchat_runtime::crypto::signing::PublicKey;

use super::changes::{check_name, invalid};
use super::protocol::Refusal;
use super::service::authorize;
use crate::audit::statement::{Action, Statement};
use crate::config::Config;
use crate::config::nodes::{Node, is_reachable};
use crate::config::tenants::Tenant;

/// `None` for an action of another kind. It may read key files.
pub(super) fn request(
    statement: &Statement,
    config: &Config,
    directory: &Directory,
) -> Result<Option<Request>, Refusal> {
    let find = |name: &str| config.nodes.iter().find(|node| node.name == name);
    Ok(Some(match statement.action.clone() {
        Action::PeerAdd { node: name, address, keys, edge, operator, role } => {
            check_name(&name, "a node's name")?;
            role.iter().try_for_each(|(name, _)| check_name(name, "a role's name"))?;
            let is_valid = address.parse().is_ok_and(|address| is_reachable(&address));
            if !(is_valid || (address.is_empty() && !edge)) || !(operator || (edge && role.is_none())) {
                return Err(invalid(
                    "expected an operator, or an edge with an address that others can reach",
                ));
            }
            let mut peer = PeerEntry::default();
            peer.keys = own_keys(config, &name, &keys)?;
            (peer.name, peer.address, peer.is_edge, peer.is_operator, peer.role) =
                (name, address, edge, operator, role);
            Request::SetPeer(peer)
        }
        Action::PeerRemove { node: name } => {
            if name == statement.operator {
                return Err(invalid("an operator cannot remove itself: ask another one"));
            }
            if find(&name).is_none_or(|node| node.operator) {
                authorize(
                    find(&statement.operator).ok_or_else(|| unknown(&statement.operator))?,
                    &["node-add"],
                )?;
            }
            // A key that has gone to another name since is not this one's to withdraw.
            let others = || config.nodes.iter().filter(|node| node.name != name).flat_map(|node| &node.keys);
            let known =
                config.known_keys(directory).into_iter().filter(|it| it.name == name).map(|it| it.key);
            let keys: Vec<_> = known.filter(|key| others().all(|other| other.to_bytes() != *key)).collect();
            if keys.is_empty() {
                return Err(unknown(&name));
            }
            Request::RemovePeer { name, keys }
        }
        Action::NodeKeys { node, keys } => node_keys(config, directory, &node, &keys)?,
        Action::TenantKeys { tenant, name, settings } => {
            tenant_keys(config, TenantId(tenant), name, &settings).map_err(|error| Refusal {
                code: ErrorCode::ConfigConflict.code(),
                message: error.to_string(),
            })?
        }
        _ => return Ok(None),
    }))
}

fn unknown(name: &str) -> Refusal {
    invalid(format!("the directory has no node {name:?}"))
}

fn node_keys(
    config: &Config,
    directory: &Directory,
    name: &str,
    keys: &[String],
) -> Result<Request, Refusal> {
    let keys = own_keys(config, name, keys)?;
    match directory.node_named(name) {
        Some(node) if node.state == NodeState::Active => {
            Ok(Request::AddNode(NodeEntry { keys, ..node.clone() }))
        }
        Some(_) => Err(invalid(format!("node {name} is being removed"))),
        None => {
            let listed = || config.nodes.iter().find(|node| node.name == name).and_then(Node::peer);
            let mut peer =
                directory.roster.peers.get(name).cloned().or_else(listed).ok_or_else(|| unknown(name))?;
            peer.keys = keys;
            Ok(Request::SetPeer(peer))
        }
    }
}

/// Reads keys, which no other name may have.
fn own_keys(config: &Config, name: &str, keys: &[String]) -> Result<Vec<[u8; 32]>, Refusal> {
    let keys: Vec<PublicKey> =
        keys.iter().map(|key| key.parse().map_err(invalid)).collect::<Result<_, _>>()?;
    match config.nodes.iter().find(|node| node.name != name && node.keys.iter().any(|key| keys.contains(key)))
    {
        Some(other) => Err(invalid(format!("{} has the same key", other.name))),
        None if keys.is_empty() => Err(invalid("expected a key")),
        None => Ok(keys.into_iter().map(PublicKey::to_bytes).collect()),
    }
}

fn tenant_keys(
    config: &Config,
    id: TenantId,
    name: String,
    settings: &str,
) -> Result<Request, tigerchat_runtime::error::Failure> {
    let (tenant, mut config) = (Tenant::from_public(id, &name, settings)?, config.clone());
    let keys = tenant.public_part()?;
    config.tenants.retain(|other| other.id != id);
    for other in &mut config.tenants {
        other.is_copy = false;
        // A node without an edge need not have the key files.
        other.keys.retain(|key| key.digest().is_ok_and(|digest| digest.is_some()));
    }
    config.tenants.push(tenant);
    config.keyring(&Keyring::default())?;
    Ok(Request::SetTenant { id, name, keys })
}
