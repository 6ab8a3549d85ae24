//! The configuration of a node or an operator.
//!
//! `settings` and `timeouts` define what can be set, `values` layers the file, the environment and flags, and `nodes` reads
//! the list of nodes. [`Config`] is the result, checked as a whole. `edge` derives the options of its edge, and `secrets` reads
//! the key files that it names. `tenants` reads the tenants, and `tokens` their keys and static tokens.
//! `roles` reads what operators may do, and `replica_ids` the ids of replaced nodes. `directory` caches the
//! directory of a cluster with many shards, and `roster` and `tenant_keys` join the file with it. `tenant_names` checks the
//! file's tenants against the cluster, and `agreement` lists what nodes compare with each other.

pub mod agreement;
mod attachments;
mod begun;
pub mod directory;
mod edge;
mod error;
mod file;
pub mod known_keys;
pub mod limits;
pub mod nodes;
mod redis;
#[cfg(test)]
mod reference;
pub(crate) mod replica_ids;
pub(crate) mod roles;
mod roster;
pub mod secrets;
pub mod settings;
mod table;
pub mod tenant_keys;
pub mod tenant_names;
pub mod tenants;
#[cfg(test)]
mod tests;
mod timeouts;
mod tokens;
mod values;
pub mod webhooks;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tigerchat_core::directory::Directory;
use tigerchat_core::edge::Regions;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::SECTOR;
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_core::types::{ClusterId, ReplicaId, TenantId};
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::input::parse::parse_cluster;
use tigerchat_runtime::net::dialer::Target;
use tigerchat_runtime::net::endpoint::Endpoint;

pub use self::error::{ConfigError, Origin};
pub use self::file::ConfigFile;
use self::limits::FormatLimits;
use self::nodes::Node;
use self::replica_ids::ReplicaIds;
use self::settings::SETTINGS;
use self::tenants::Tenant;
pub(crate) use self::timeouts::AllTimeouts;
pub use self::values::Overrides;
pub(crate) use self::values::Values;
use crate::backup::marker;
use crate::recovery::order::Order;
use crate::{capacity, data_file};

/// The name of the configuration file in a folder that `init` writes.
pub const FILE_NAME: &str = "tigerchat.toml";
pub const PEERS_PORT: u16 = 7877;
pub const CLIENTS_PORT: u16 = 7878;
pub const ADMIN_PORT: u16 = 7880;

#[derive(Clone, Debug)]
pub struct Config {
    pub cluster: ClusterId,
    /// This node's entry of `nodes`.
    pub node: Node,
    pub nodes: Vec<Node>,
    pub tenants: Vec<Tenant>,
    pub timeouts: AllTimeouts,
    pub values: Values,
    /// The replica ids in `nodes` that are not those of the file.
    pub assigned: ReplicaIds,
    /// The recoveries from before the cluster had a directory, as a starting node has learned them.
    pub recoveries: Vec<Order>,
    /// SHA-256 of the file's text.
    pub digest: Digest,
    /// The number of replicas that the adopted directory places on this node.
    placed: usize,
    /// The keys that the adopted directory has withdrawn, with those of its removed nodes.
    pub withdrawn: Vec<[u8; 32]>,
    /// The directory that was adopted when its generation began.
    adopted: Arc<Directory>,
    /// The tenants of the file that other nodes contradict. [`Self::adopt`] leaves them out.
    pub disputed: Vec<TenantId>,
    /// Whether a restore has made this cluster. `None` if this node has no marker, and has not learned it from other nodes.
    pub is_restored: Option<bool>,
    /// Whether the node [would have that marker](crate::control::restored::would_have_marker), as of its start.
    pub would_have_marker: bool,
    listed: Arc<Listed>,
    regions: Option<Regions>,
}

/// What the file itself lists.
#[derive(Debug)]
struct Listed {
    nodes: Vec<Node>,
    tenants: Vec<Tenant>,
}

/// The addresses that a node listens on. One is absent if the node lacks the role for it.
#[derive(Debug, PartialEq, Eq)]
pub struct Listen {
    pub peers: Option<Endpoint>,
    pub clients: Option<Endpoint>,
    pub line: Option<Endpoint>,
    pub line_tls: Option<Endpoint>,
    pub admin: Option<Endpoint>,
}

impl Config {
    pub fn load(path: &Path, overrides: &Overrides) -> Result<Self, ConfigError> {
        let file = ConfigFile::read(path)?;
        let root = file.parse()?;
        let (values, nodes) = (Values::new(&file, &root, overrides)?, nodes::read(&file, &root)?);
        let name = values.text("node.name");
        let Some(node) = nodes.iter().find(|node| node.name == name).cloned() else {
            let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
            let cause =
                format!("node.name: expected one of the [nodes] ({}), found {name:?}", names.join(", "));
            return Err(values.conflict(&["node.name"], cause));
        };
        let cluster = parse_cluster(values.text("cluster.id")).expect("checked against its kind");
        let tenants = tenants::read(&file, &root)?;
        let (timeouts, digest) = (AllTimeouts::from_values(&values)?, Digest::of(file.text().as_bytes()));
        let mut config = Self {
            listed: Arc::new(Listed { nodes: nodes.clone(), tenants: tenants.clone() }),
            disputed: Vec::new(),
            is_restored: None,
            would_have_marker: false,
            cluster,
            node,
            nodes,
            tenants,
            timeouts,
            values,
            assigned: ReplicaIds::new(),
            recoveries: Vec::new(),
            digest,
            placed: 0,
            regions: None,
            withdrawn: Vec::new(),
            adopted: Arc::default(),
        };
        if config.nodes.iter().all(|node| node.replica.is_none())
            && !config.last_directory().directory().exists()
        {
            let cause = "expected at least one node with the role \"replica\": `tigerctl config show` prints their tables";
            return Err(config.nodes[0].origin.error(ErrorCode::ConfigConflict, cause));
        }
        config.is_restored = marker::exists(&config).then_some(true);
        config.read_assigned()?;
        config.founders()?;
        config.check_edge()?;
        config.regions = config.read_regions()?;
        config.check_redis()?;
        config.check_attachments()?;
        config.check_sizes()?;
        config.check_addresses()?;
        Ok(config)
    }

    pub fn listen(&self) -> Listen {
        let listen = |key: &str, is_used: bool, default: Option<Endpoint>| {
            self.values.optional(key).or(default).filter(|_| is_used)
        };
        let Node { address, replica, edge, .. } = &self.node;
        let own_host = |port| address.as_ref().map(|address| address.with_port(port));
        Listen {
            peers: listen("listen.peers", replica.is_some(), address.clone()),
            clients: listen("listen.clients", *edge, own_host(CLIENTS_PORT)),
            line: listen("listen.line", *edge, None),
            line_tls: listen("listen.line_tls", *edge, None),
            admin: listen("listen.admin", replica.is_some() || *edge, own_host(ADMIN_PORT)),
        }
    }

    /// The other nodes that have a replica.
    pub fn targets(&self) -> Vec<Target> {
        self.nodes.iter().filter(|node| node.name != self.node.name).filter_map(Node::target).collect()
    }

    pub fn replicas(&self) -> Vec<ReplicaId> {
        self.nodes.iter().filter_map(|node| node.replica).collect()
    }

    /// The lowest replica id above all that the configuration knows of.
    pub fn next_replica(&self) -> u16 {
        let above = self.nodes.iter().filter_map(|node| Some(node.replica?.0.saturating_add(1)));
        above.fold(self.values.parsed("shard.replicas"), u16::max)
    }

    /// The default name has the replica's id in it, so a node that is given a new id starts with a new file.
    pub fn data_file(&self, replica: ReplicaId) -> PathBuf {
        let default = || self.values.folder().join(format!("data/replica-{}.tigerchat", replica.0));
        self.values.path("storage.data_file").unwrap_or_else(default)
    }

    pub fn audit_folder(&self) -> PathBuf {
        self.values.path("audit.folder").unwrap_or_else(|| self.state_folder().join("audit"))
    }

    /// The members that the shard began with.
    pub fn founders(&self) -> Result<Members, ConfigError> {
        let (replicas, key) = (self.values.parsed("shard.replicas"), "shard.replication_quorum");
        data_file::founders(replicas, self.values.optional(key)).map_err(|error| {
            self.values.conflict(&[key], format!("{key} is unsafe with shard.replicas = {replicas}: {error}"))
        })
    }

    /// The sizes that a new data file is formatted with.
    pub fn shard(&self, replica: ReplicaId) -> ShardConfig {
        let values = &self.values;
        let sectors = |key| values.optional::<u32>(key).map(|kib| kib * 1024 / SECTOR as u32);
        let limits = FormatLimits {
            retain_messages: values.parsed("shard.retain_messages"),
            retain_age: values.parsed("shard.retain_age"),
            threads: values.optional("shard.threads"),
            rooms: values.optional("shard.rooms"),
            keys: values.optional("shard.keys"),
            present: values.optional("shard.present"),
            edges: values.optional("shard.edges"),
            log_entries: values.optional("shard.log_entries"),
            file_max: values.optional("shard.file_max_gib"),
            entry_size: sectors("shard.entry_kib"),
            block_size: sectors("shard.block_kib"),
        };
        let mut config = data_file::shard_config(self.cluster, replica, values.choice("shard.size"));
        limits.apply(&mut config);
        config
    }

    /// Checks that `new` may replace this configuration in a running node. Returns the changed settings that take effect
    /// only after a restart.
    pub fn check_reload(&self, new: &Self) -> Result<Vec<&'static str>, ConfigError> {
        let has_changed = |key: &&str| self.values.get(key) != new.values.get(key);
        if let Some(key) = ["cluster.id", "node.name", "peers.security"].into_iter().find(has_changed) {
            return Err(new
                .values
                .conflict(&[key], format!("{key} cannot change while the node runs: restart it")));
        }
        if (self.node.replica, self.node.edge) != (new.node.replica, new.node.edge) {
            let cause = "the node's own roles and replica id cannot change while it runs: restart it";
            return Err(new.node.origin.error(ErrorCode::ConfigConflict, cause));
        }
        self.check_tenant_ids(new)?;
        let fixed = SETTINGS.iter().filter(|setting| !setting.reloads()).map(|setting| setting.key);
        let moved = (self.listen() != new.listen() && self.node.address != new.node.address)
            .then_some("its own address");
        Ok(fixed.filter(has_changed).chain(moved).collect())
    }

    fn check_sizes(&self) -> Result<(), ConfigError> {
        let shard = self.shard(ReplicaId(0));
        capacity::check_edges(&shard)
            .map_err(|error| self.values.conflict(&["shard.edges"], format!("shard.edges: {error}")))?;
        data_file::check_sizes(&shard).map_err(|error| {
            let sizes = ["log_entries", "block_kib", "entry_kib", "rooms", "threads", "file_max_gib"];
            let keys = sizes.map(|name| format!("shard.{name}"));
            self.values.conflict(&keys.each_ref().map(String::as_str), format!("[shard]: {error}"))
        })
    }

    fn check_addresses(&self) -> Result<(), ConfigError> {
        let Listen { peers, clients, line, line_tls, admin } = self.listen();
        if self.values.text("peers.security") == "plain" {
            let addresses = self.nodes.iter().filter_map(|node| node.address.as_ref());
            if let Some(address) = addresses.chain(&peers).find(|address| !address.is_loopback()) {
                let cause =
                    format!("peers.security = \"plain\" is limited to loopback addresses, found {address}");
                return Err(self.values.conflict(&["peers.security"], cause));
            }
        }
        let all = [
            ("listen.peers", peers),
            ("listen.clients", clients),
            ("listen.line", line),
            ("listen.line_tls", line_tls),
            ("listen.admin", admin),
        ];
        for (at, (key, address)) in all.iter().enumerate() {
            let Some(address) = address.as_ref().filter(|address| address.port() != 0) else { continue };
            if let Some((other, _)) = all[..at].iter().find(|(_, other)| other.as_ref() == Some(address)) {
                return Err(self
                    .values
                    .conflict(&[key, other], format!("{other} and {key} are both {address}")));
            }
        }
        Ok(())
    }
}
