//! The arguments of `init`, `serve`, `check-config` and `probe`, and the options for logging.

use std::path::PathBuf;
use std::str::FromStr;

use clap::{ArgGroup, Args, ValueEnum};
use tigerchat_core::types::ClusterId;
use tigerchat_node::backup::trust::BackupKeys;
use tigerchat_node::config::nodes::is_reachable;
use tigerchat_node::config::settings::{Kind, SHARDS_MAX, is_node_name};
use tigerchat_node::config::{ADMIN_PORT, PEERS_PORT};
use tigerchat_node::data_file::Size;
use tigerchat_node::logging::{Format, Level};
use tigerchat_runtime::input::parse::parse_cluster;
use tigerchat_runtime::net::endpoint::Endpoint;

#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("hosts").args(["nodes", "edges"]).multiple(true).required(true)))]
#[command(group(clap::ArgGroup::new("sharded").args(["shards", "restore"])))]
#[command(group(clap::ArgGroup::new("opening").args(["backup_key", "signed_by", "unverified"]).multiple(true).requires("restore")))]
pub(crate) struct Init {
    /// The folder in which the nodes' folders are created.
    pub dir: PathBuf,
    /// A node with a replica and an edge. Give 1 to 7, or up to 64 with --shards; three survive the loss of one. HOST is a name or an IP address. With
    /// HOST:PORT, peers use PORT, clients PORT+1 and admin requests PORT+3 [default port: 7877].
    #[arg(long = "node", value_name = "NAME=HOST")]
    pub nodes: Vec<NamedHost>,
    /// A node with an edge only.
    #[arg(long = "edge", value_name = "NAME=HOST")]
    pub edges: Vec<NamedHost>,
    /// The first sizes of the data files. Most tables grow later, but the log's size and the file's limit are fixed.
    #[arg(long, value_enum, default_value_t = Size::Standard)]
    pub size: Size,
    /// The preset for timeouts: `wan` is for round trips of up to 150 ms.
    #[arg(long, value_name = "PRESET", value_parser = ["lan", "wan"], default_value = "lan")]
    pub timeouts: String,
    /// The cluster id of data files that exist already [default: a new id].
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    pub cluster: Option<ClusterId>,
    /// Create a directory and this many shards, which the cluster spreads over its nodes [default: one shard, no directory].
    #[arg(long, value_name = "NUMBER", value_parser = shard_count())]
    pub shards: Option<u32>,
    /// The replicas of each shard. Further nodes share the load, and take over from a dead one [default: 3, or one per node if
    /// there are fewer].
    #[arg(long, value_name = "NUMBER", requires = "sharded", value_parser = clap::value_parser!(u8).range(1..=7))]
    pub replicas: Option<u8>,
    /// The zone of a --node, such as a rack or data center. A shard's replicas are kept in different zones. Repeatable.
    #[arg(long = "zone", value_name = "NODE=ZONE", value_parser = zone)]
    pub zones: Vec<(String, String)>,
    /// The region of the new nodes. A cluster's first is `main` by default. With --add, a new name makes a standby region.
    #[arg(long, value_name = "NAME", value_parser = region)]
    pub region: Option<String>,
    /// Add nodes to the cluster in DIR, which must have the operator's folder.
    #[arg(long, conflicts_with_all = ["size", "timeouts", "cluster", "shards", "replicas"])]
    pub add: bool,
    /// Fill the nodes' folders with the data of this backup, a folder or `s3://BUCKET/PREFIX`. It decides
    /// the sizes and the shards.
    #[arg(long, value_name = "BACKUP", conflicts_with_all = ["add", "size", "shards"])]
    pub restore: Option<PathBuf>,
    /// With --restore: the operator's folder of the old cluster. Its keys open the backup, and its tenants and token keys
    /// are carried over.
    #[arg(long, value_name = "DIR", requires = "restore")]
    pub old_operator: Option<PathBuf>,
    /// With --restore: accept a backup that lacks some of its cluster's shards. Their rooms are lost.
    #[arg(long, requires = "restore")]
    pub partial: bool,
    #[command(flatten)]
    pub keys: BackupKeys,
}

impl Init {
    /// Without a directory, every node has a replica.
    pub(crate) fn replica_count(&self) -> usize {
        let usual = if self.shards.is_some() { self.nodes.len().min(3) } else { self.nodes.len() };
        self.replicas.map_or(usual, usize::from)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Renew {
    /// The folder that was given to `init`. It must have the operator's folder.
    pub dir: PathBuf,
    /// The nodes to renew [default: all edges].
    #[arg(value_name = "NODE")]
    pub nodes: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct NamedHost {
    pub name: String,
    pub address: Endpoint,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidArgument {
    #[error("expected NAME=HOST or NAME=HOST:PORT, with a name of {}", Kind::NodeName)]
    Name,
    #[error(
        "expected a host name or an IP address that other nodes can reach, and optionally a port from 1 to 65532"
    )]
    Host,
    #[error("expected SECTION.NAME=VALUE, such as edge.max_connections=50000")]
    Assignment,
    #[error("expected NODE=ZONE, each of {}", Kind::NodeName)]
    Zone,
    #[error("expected {}", Kind::NodeName)]
    Region,
}

pub(crate) fn shard_count() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=i64::from(SHARDS_MAX))
}

pub(super) fn region(text: &str) -> Result<String, InvalidArgument> {
    is_node_name(text).then(|| text.into()).ok_or(InvalidArgument::Region)
}

fn zone(text: &str) -> Result<(String, String), InvalidArgument> {
    let parts = text.split_once('=').filter(|(node, zone)| is_node_name(node) && is_node_name(zone));
    parts.map(|(node, zone)| (node.into(), zone.into())).ok_or(InvalidArgument::Zone)
}

impl FromStr for NamedHost {
    type Err = InvalidArgument;

    fn from_str(text: &str) -> Result<Self, InvalidArgument> {
        let (name, host) =
            text.split_once('=').filter(|(name, _)| is_node_name(name)).ok_or(InvalidArgument::Name)?;
        let has_ports = |address: &Endpoint| address.port().checked_add(ADMIN_PORT - PEERS_PORT).is_some();
        let address =
            Endpoint::with_default_port(host, PEERS_PORT).ok().filter(is_reachable).filter(has_ports);
        Ok(Self { name: name.into(), address: address.ok_or(InvalidArgument::Host)? })
    }
}

#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// The node's configuration file.
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Override a setting of the file and the environment, such as `listen.clients=0.0.0.0:7878`. Repeatable.
    #[arg(long, value_name = "SECTION.NAME=VALUE", value_parser = assignment)]
    set: Vec<(String, String)>,
    #[command(flatten)]
    log: Log,
}

#[derive(Debug, Args)]
pub(crate) struct Probe {
    /// The node's admin port.
    #[arg(long, value_name = "HOST:PORT", env = "TIGERCHAT_LISTEN_ADMIN", default_value = "127.0.0.1:7880")]
    pub admin: Endpoint,
    /// Ask only whether its event loop runs. Use this where a failed check restarts the container.
    #[arg(long)]
    pub live: bool,
}

fn assignment(text: &str) -> Result<(String, String), InvalidArgument> {
    text.split_once('=').map(|(key, value)| (key.into(), value.into())).ok_or(InvalidArgument::Assignment)
}

impl Serve {
    /// The settings that flags override, by key.
    pub(crate) fn flags(&self) -> Vec<(String, String)> {
        let level =
            self.log.log_level.and_then(|level| level.to_possible_value()).map(|value| ("log.level", value));
        let format = self
            .log
            .log_format
            .and_then(|format| format.to_possible_value())
            .map(|value| ("log.format", value));
        let log = level.into_iter().chain(format).map(|(key, value)| (key.into(), value.get_name().into()));
        self.set.iter().cloned().chain(log).collect()
    }
}

#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Log {
    /// The least severe level that is logged to standard error [default: info].
    #[arg(long, value_enum, value_name = "LEVEL", env = "TIGERCHAT_LOG_LEVEL")]
    pub log_level: Option<Level>,
    /// Lines of text, or one JSON object per line [default: text].
    #[arg(long, value_enum, value_name = "FORMAT", env = "TIGERCHAT_LOG_FORMAT")]
    pub log_format: Option<Format>,
}
