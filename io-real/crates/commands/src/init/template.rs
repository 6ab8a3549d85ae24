//! The text of the files that `init` writes.

use std::fmt::Write as _;

use litemap::LiteMap;
use tigerchat_core::directory::Directory;
use tigerchat_core::order::Collect as _;
use tigerchat_core::types::ClusterId;
use tigerchat_node::config::nodes::Node;
use tigerchat_node::config::{ADMIN_PORT, CLIENTS_PORT, Config, PEERS_PORT};
use tigerchat_node::data_file::Size;
use tigerchat_runtime::net::endpoint::Endpoint;

use super::InitError;
use super::certificates::{CERTIFICATE, KEY};
use super::tenants::Tenants;
use crate::cli;

pub(crate) const TOKENS: &str =
    "# One line per token: USER SHA256. `tigerchat token USER --append-to FILE` adds one.\n";

/// The sections that all nodes have in common, each with its comment.
const SHARED: [(&str, &str); 3] = [
    ("shard", "# The same on all nodes. Used only when a data file is formatted.\n"),
    ("peers", ""),
    ("timeouts", ""),
];

/// What all nodes of a cluster have in common.
#[derive(Debug)]
pub(crate) struct Shared {
    pub cluster: ClusterId,
    pub tenants: Tenants,
    pub settings: LiteMap<&'static str, String>,
    /// The operator's file has `node.refuse_unsafe`. Otherwise its tenants may be unsafe, and the cluster may go back to
    /// 0.1.2, so a node gets none of the safe settings that are newer.
    pub refuses_unsafe: bool,
}

impl Shared {
    pub(crate) fn new(cluster: ClusterId, args: &cli::Init) -> Self {
        let size = if args.size == Size::Dev { "dev" } else { "standard" };
        let settings = [
            ("shard.replicas", args.replica_count().to_string()),
            ("shard.size", size.into()),
            ("timeouts.preset", args.timeouts.clone()),
        ];
        let shards = args.shards.map(|count| ("cluster.shards", count.to_string()));
        Self {
            cluster,
            tenants: Tenants::new(),
            refuses_unsafe: true,
            settings: settings.into_iter().chain(shards).collect_lite_map(),
        }
    }

    pub(crate) fn has_shards(&self) -> bool {
        self.settings.contains_key("cluster.shards")
    }

    pub(crate) fn of(config: &Config, directory: &Directory) -> Result<Self, InitError> {
        let mut settings = config.values.given().map(|(key, text)| (key, text.into())).collect_lite_map();
        if directory.exists() {
            // With this setting, a new node formats only what the directory places on it.
            settings.entry("cluster.shards").or_insert_with(|| "1".into());
        }
        let refuses_unsafe = config.values.parsed("node.refuse_unsafe");
        Ok(Self {
            cluster: config.cluster,
            tenants: Tenants::of(config, directory)?,
            settings,
            refuses_unsafe,
        })
    }

    pub(crate) fn render(&self, node: &Node, all: &[&Node]) -> String {
        let shards = self
            .settings
            .get("cluster.shards")
            .map(|count| format!("shards = {count}\n"))
            .unwrap_or_default();
        let mut text = format!(
            "# TigerChat configuration of \"{0}\". Paths are relative to this file.\n\
             # docs/reference/configuration.md lists all settings; `tigerchat check-config` validates them.\n\n\
             [cluster]\nid = \"{1}\"\n{shards}\n[node]\nname = \"{0}\"\nkey_file = \"node.key\"\n",
            node.name, self.cluster
        );
        for (name, value, _) in safe_node(node) {
            if self.refuses_unsafe {
                let _ = writeln!(text, "{name} = {value}");
            }
        }
        if let Some([peers, clients, admin]) = ports(node) {
            // Defaults are shown as comments, so that they follow when the node's address changes.
            let mark = if peers.port() == PEERS_PORT { "# " } else { "" };
            text += "\n[listen]\n";
            if node.replica.is_some() {
                let _ = writeln!(text, "# peers = \"{peers}\"");
            }
            let _ = writeln!(text, "{mark}clients = \"{clients}\"\n{mark}admin = \"{admin}\"");
        }
        if let Some(replica) = node.replica {
            let data_file = format!("# data_file = \"data/replica-{}.tigerchat\"", replica.0);
            let _ = writeln!(text, "\n[storage]\n{data_file}\nmaster_key_file = \"master.key\"");
        }
        if node.edge {
            text += "\n[edge]\ntokens_file = \"tokens\"\n";
            for (name, value, _) in SAFE_EDGE {
                // A node that joins or restores an older cluster must not refuse the rooms that its application creates.
                let is_newer =
                    name.starts_with("global_") || matches!(name, "close_removed_tokens" | "upload_shares");
                if !is_newer || self.refuses_unsafe {
                    let _ = writeln!(text, "{name} = {value}");
                }
            }
            if let Some(mode) = self.settings.get("edge.webhooks") {
                text +=
                    "# \"send\" if this cluster replaces the original, or \"hold\" if it is a test copy.\n";
                let _ = writeln!(text, "webhooks = \"{mode}\"");
            }
            let _ = writeln!(text, "\n[tls]\ncertificate_file = \"{CERTIFICATE}\"\nkey_file = \"{KEY}\"");
            text += "\n[log]\nlevel = \"info\"\nformat = \"text\"\n";
        }
        for (section, comment) in SHARED {
            let lines = self.settings.iter().filter_map(|(key, value)| {
                let name = key.strip_prefix(section)?.strip_prefix('.')?;
                let value = value.parse().map_or_else(|_| value.as_str().into(), toml::Value::Integer);
                Some(format!("{name} = {value}\n"))
            });
            let lines: String = lines.collect();
            if !lines.is_empty() {
                let _ = write!(text, "\n{comment}[{section}]\n{lines}");
            }
        }
        text += self.tenants.tables(node.operator);
        let roles = all.iter().filter_map(|node| node.role.as_ref()?.to_toml()).collect_set();
        text.extend(roles.iter().map(|table| format!("\n{table}")));
        text += if self.has_shards() {
            "\n# Nodes and operators, with their public keys. The directory supplies later changes."
        } else {
            "\n# Every node and operator of the cluster, with its public keys. Keep these tables the same everywhere."
        };
        all.iter().fold(text, |text, node| format!("{text}\n{}", node.to_toml()))
    }
}

/// The settings under `[edge]` whose default is that of an earlier release: name, safe value, and what is allowed without.
pub(crate) const SAFE_EDGE: [(&str, &str, &str); 8] = [
    ("close_removed_tokens", "true", "a client stays connected after its static token is removed"),
    ("device_removal", "\"all_rooms\"", "a token for one room can remove its user's devices"),
    ("fair_shares", "true", "one user can take all connections, or fill the data file"),
    ("global_prefix", "\"global:\"", "a local room can take the name of a global room"),
    ("global_rooms", "\"server\"", "any user can create rooms in the peers' regions"),
    ("immutable_rooms", "\"server\"", "any user can make messages permanent"),
    ("joins_per_minute", "6", "a user who may only read can add any number of entries"),
    ("upload_shares", "true", "one user can use up a tenant's space for attachments"),
];

/// The settings under `[node]` whose default is that of an earlier release, in the form of [`SAFE_EDGE`].
pub(crate) fn safe_node(node: &Node) -> Vec<(&'static str, &'static str, &'static str)> {
    let mut settings = vec![("refuse_unsafe", "true", "settings that expose users' data are accepted")];
    if node.replica.is_some() {
        settings.push(("max_downtime", "\"30d\"", "a boot with wrong clocks can expire messages"));
    }
    settings
}

/// A node's addresses for peers, clients and admin requests. The ports keep their distance, so nodes can share a host.
pub(crate) fn ports(node: &Node) -> Option<[Endpoint; 3]> {
    let address = node.address.as_ref()?;
    let shifted = |default: u16| address.with_port(address.port().saturating_add(default - PEERS_PORT));
    Some([PEERS_PORT, CLIENTS_PORT, ADMIN_PORT].map(shifted))
}

/// An address that both nodes would use.
pub(crate) fn shared_port(node: &Node, other: &Node) -> Option<Endpoint> {
    let theirs = ports(other)?;
    let is_same = |a: &Endpoint, b: &Endpoint| a == b || (a.socket().is_some() && a.socket() == b.socket());
    ports(node)?.into_iter().find(|ours| theirs.iter().any(|theirs| is_same(ours, theirs)))
}
