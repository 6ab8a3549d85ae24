//! The `[nodes]` section: every node and operator of the cluster, with its address, roles and public keys.

use std::net::SocketAddr;

use tigerchat_core::directory::{NodeEntry, NodeId, NodeState, PeerEntry};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::link::Grant;
use tigerchat_core::types::ReplicaId;
use tigerchat_runtime::crypto::signing::PublicKey;
use tigerchat_runtime::net::dialer::Target;
use tigerchat_runtime::net::endpoint::Endpoint;
use tigerchat_runtime::net::tls::TrustedNode;
use tigerchat_runtime::shard::{SHARD, replica_address};
use toml::de::{DeTable, DeValue};

use super::PEERS_PORT;
use super::agreement::Agreement::{Content, Own};
use super::error::{ConfigError, Origin, unknown};
use super::file::{ConfigFile, Entry, scalar};
use super::roles::{self, Role};
use super::settings::{Kind, is_node_name};
use super::table::Field;

/// The keys of a node's table, with their values and help.
pub(crate) const FIELDS: [Field; 7] = [
    (
        "address",
        Own,
        "HOST or HOST:PORT",
        "Where peers reach the node. The default port is 7877. An operator needs none.",
    ),
    (
        "roles",
        Content,
        "a list of \"replica\", \"edge\" and \"operator\"",
        "What the node runs, and what its keys allow.",
    ),
    (
        "replica",
        Own,
        "0 to 65535",
        "The id of its replica or, with [many shards](../operating/shards.md), of the node. Required with the role `replica`.",
    ),
    (
        "zone",
        Own,
        "1 to 63 of a-z, 0-9, - and _",
        "Its failure domain. The directory keeps a shard's replicas in different zones.",
    ),
    (
        "region",
        Own,
        "1 to 63 of a-z, 0-9, - and _",
        "Its [region](../operating/regions.md), `main` by default. It cannot change.",
    ),
    (
        "keys",
        Content,
        "a list of public keys of 64 hexadecimal digits",
        "The node's public key, and a second one during a rotation.",
    ),
    (
        "operator_role",
        Content,
        "viewer, moderator, maintainer, admin or a name under `[operator_roles]`",
        "Limits the [commands](../operating/security.md#operator-roles) of an operator. Without it, all are allowed.",
    ),
];

#[derive(Clone, Debug)]
pub struct Node {
    pub name: String,
    pub address: Option<Endpoint>,
    pub zone: Option<String>,
    pub region: Option<String>,
    pub replica: Option<ReplicaId>,
    pub edge: bool,
    pub operator: bool,
    /// An operator without one may do everything.
    pub role: Option<Role>,
    pub keys: Vec<PublicKey>,
    pub origin: Origin,
}

pub(crate) fn read(file: &ConfigFile, root: &DeTable<'_>) -> Result<Vec<Node>, ConfigError> {
    let section = file.entries(root).into_iter().find(|section| section.name == "nodes");
    let Some(Entry { value: DeValue::Table(table), .. }) = section else {
        let origin = section.map_or(Origin::file(&file.path), |section| section.origin);
        return Err(origin.error(ErrorCode::ConfigKeyMissing, "expected a table [nodes.NAME] for each node"));
    };
    let (mut nodes, operator_roles): (Vec<Node>, _) = (Vec::new(), roles::read(file, root)?);
    for entry in file.entries(table) {
        let node = Node::read(file, entry, &operator_roles)?;
        nodes.iter().try_for_each(|other| node.check_differs_from(other))?;
        nodes.push(node);
    }
    Ok(nodes)
}

/// Whether peers can connect to it: `0.0.0.0` and port 0 only make sense for listening.
pub fn is_reachable(address: &Endpoint) -> bool {
    address.port() != 0 && !address.socket().is_some_and(|socket: SocketAddr| socket.ip().is_unspecified())
}

pub(super) fn list(value: &DeValue<'_>) -> Option<Vec<String>> {
    let DeValue::Array(items) = value else { return None };
    items
        .iter()
        .map(|item| scalar(item.get_ref()))
        .collect::<Option<Vec<_>>>()
        .filter(|items| !items.is_empty())
}

impl Node {
    fn read(
        file: &ConfigFile,
        Entry { name, value, origin }: Entry<'_>,
        operator_roles: &[Role],
    ) -> Result<Self, ConfigError> {
        let (DeValue::Table(table), true) = (value, is_node_name(name)) else {
            let cause =
                format!("expected a table [nodes.NAME] with a name of {}, found {name:?}", Kind::NodeName);
            return Err(origin.error(ErrorCode::ConfigValueInvalid, cause));
        };
        let (mut address, mut replica, mut roles, mut keys, mut role) = (None, None, None, None, None);
        let (mut zone, mut region) = (None, None);
        for Entry { name: field, value, origin } in file.entries(table) {
            let Some((_, _, expected, _)) = FIELDS.iter().find(|(known, ..)| *known == field) else {
                return Err(unknown(&origin, field, FIELDS.iter().map(|(known, ..)| *known)));
            };
            // The value is not quoted: a private key may stand where the public one belongs.
            let invalid = || {
                origin.error(
                    ErrorCode::ConfigValueInvalid,
                    format!("nodes.{name}.{field}: expected {expected}"),
                )
            };
            let is_role = |role: &String| matches!(role.as_str(), "replica" | "edge" | "operator");
            let endpoint =
                |text: String| Endpoint::with_default_port(&text, PEERS_PORT).ok().filter(is_reachable);
            let parse_all = |keys: Vec<String>| keys.iter().map(|key| key.parse().ok()).collect();
            match field {
                "address" => address = Some(scalar(value).and_then(endpoint).ok_or_else(invalid)?),
                "replica" => {
                    replica = Some(
                        scalar(value).and_then(|id| id.parse().ok()).map(ReplicaId).ok_or_else(invalid)?,
                    );
                }
                "region" => {
                    region = Some(scalar(value).filter(|name| is_node_name(name)).ok_or_else(invalid)?);
                }
                "zone" => zone = Some(scalar(value).filter(|zone| is_node_name(zone)).ok_or_else(invalid)?),
                "roles" => {
                    roles = Some(list(value).filter(|roles| roles.iter().all(is_role)).ok_or_else(invalid)?);
                }
                "operator_role" => {
                    let find = |name: String| operator_roles.iter().find(|role| role.name == name).cloned();
                    role = Some(scalar(value).and_then(find).ok_or_else(invalid)?);
                }
                _ => keys = Some(list(value).and_then(parse_all).ok_or_else(invalid)?),
            }
        }
        let missing = |field: &str| {
            origin.error(ErrorCode::ConfigKeyMissing, format!("nodes.{name}.{field} is required"))
        };
        let (roles, keys) = (roles.ok_or_else(|| missing("roles"))?, keys.ok_or_else(|| missing("keys"))?);
        let [is_replica, edge, operator] =
            ["replica", "edge", "operator"].map(|role| roles.iter().any(|has| has == role));
        let node =
            Self { name: name.into(), address, zone, region, replica, edge, operator, role, keys, origin };
        node.check_roles(is_replica).map(|()| node)
    }

    fn check_roles(&self, is_replica: bool) -> Result<(), ConfigError> {
        let Self { name, origin, .. } = self;
        let missing =
            |field| origin.error(ErrorCode::ConfigKeyMissing, format!("nodes.{name}.{field} is required"));
        let lacks = |what, role| {
            origin.error(
                ErrorCode::ConfigConflict,
                format!("nodes.{name} has {what}, but not the role \"{role}\""),
            )
        };
        match (is_replica, self.replica) {
            (true, None) => Err(missing("replica")),
            (false, Some(_)) => Err(lacks("a replica id", "replica")),
            _ if self.role.is_some() && !self.operator => Err(lacks("an operator_role", "operator")),
            _ if (is_replica || self.edge) && self.address.is_none() => Err(missing("address")),
            _ => Ok(()),
        }
    }

    pub fn check_differs_from(&self, other: &Self) -> Result<(), ConfigError> {
        let shared = if self.keys.iter().any(|key| other.keys.contains(key)) {
            "key"
        } else if self.replica.is_some() && self.replica == other.replica {
            "replica id"
        } else if self.replica.is_some() && other.replica.is_some() && self.address == other.address {
            "address"
        } else {
            return Ok(());
        };
        let cause =
            format!("nodes {} and {} have the same {shared}: each needs its own", other.name, self.name);
        Err(self.origin.error(ErrorCode::ConfigConflict, cause))
    }

    pub fn roles(&self) -> Vec<&'static str> {
        let roles = [("replica", self.replica.is_some()), ("edge", self.edge), ("operator", self.operator)];
        roles.into_iter().filter_map(|(role, has)| has.then_some(role)).collect()
    }

    /// Its id in a directory, if it can host replicas.
    pub fn id(&self) -> Option<NodeId> {
        self.replica.map(|replica| NodeId(replica.0))
    }

    /// The node as a directory lists it, if it can host replicas.
    pub fn entry(&self) -> Option<NodeEntry> {
        Some(NodeEntry {
            id: self.id()?,
            name: self.name.clone(),
            zone: self.zone.clone().unwrap_or_default(),
            address: self.address.as_ref()?.to_string(),
            keys: self.keys.iter().map(|key| key.to_bytes()).collect(),
            has_edge: self.edge,
            state: NodeState::Active,
        })
    }

    /// The same for an edge-only node or an operator.
    pub fn peer(&self) -> Option<PeerEntry> {
        let mut peer = PeerEntry::default();
        (peer.name, peer.is_edge, peer.is_operator) = (self.name.clone(), self.edge, self.operator);
        peer.address = self.address.as_ref().map(ToString::to_string).unwrap_or_default();
        peer.keys = self.keys.iter().map(|key| key.to_bytes()).collect();
        peer.role = self
            .role
            .as_ref()
            .map(|it| (it.name.clone(), it.commands.iter().map(|it| (*it).into()).collect()));
        self.replica.is_none().then_some(peer)
    }

    pub fn trusted(&self) -> TrustedNode {
        let replicas = self.replica.map(|replica| (SHARD, replica)).into_iter().collect();
        let grant = Grant { replicas, edge: self.edge, operator: self.operator };
        TrustedNode { name: self.name.clone(), keys: self.keys.clone(), grant }
    }

    /// The node as something to connect to, if it has a replica.
    pub(crate) fn target(&self) -> Option<Target> {
        let replicas = vec![replica_address(self.replica?.0)];
        Some(Target { node: self.name.clone(), endpoint: self.address.clone()?, replicas })
    }

    #[must_use]
    pub fn region(&self) -> &str {
        self.region.as_deref().unwrap_or("main")
    }

    /// Its table in a configuration file. Names, addresses and keys have no characters that TOML would need escaped.
    pub fn to_toml(&self) -> String {
        let address = self.address.as_ref().map(|address| format!("address = \"{address}\"\n"));
        let replica = self.replica.map(|replica| format!("replica = {}\n", replica.0));
        let keys: Vec<String> = self.keys.iter().map(ToString::to_string).collect();
        let (address, replica) = (address.unwrap_or_default(), replica.unwrap_or_default());
        let role =
            self.role.as_ref().map(|role| format!("operator_role = \"{}\"\n", role.name)).unwrap_or_default();
        let region = self.region.as_ref().map(|name| format!("region = \"{name}\"\n")).unwrap_or_default();
        let zone = self.zone.as_ref().map(|zone| format!("zone = \"{zone}\"\n")).unwrap_or_default();
        format!(
            "[nodes.{}]\n{address}{region}{zone}roles = {:?}\n{role}{replica}keys = {keys:?}\n",
            self.name,
            self.roles()
        )
    }
}
