//! The agents of a development cluster with many shards. Each of the three replica loops is a node, with a folder of its
//! own for its cached directory and its further data files.

use std::io;
use std::path::{Path, PathBuf};

use tigerchat_core::directory::agent::AgentConfig;
use tigerchat_core::directory::{DirectoryLog, NodeEntry, NodeId};
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_core::types::{Address, ClusterId, ReplicaId, ShardId, TenantId};
use tigerchat_core::vsr::replica::{ProtocolTimeouts, Timeouts};
use tigerchat_node::capacity;
use tigerchat_node::config::directory::{directory_sizes, read_cache, replica_file_name, write_cache};
use tigerchat_node::config::tenants::DEFAULT;
use tigerchat_node::data_file::{Size, shard_config};
use tigerchat_runtime::crypto::keys::MasterKey;
use tigerchat_runtime::disk::Mode;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::shard::SHARD;
use tigerchat_server::hosting::{AgentPlan, Past, Store};
use tigerchat_server::startup::ReplicaPlan;

use super::REPLICAS;

/// One node's files.
#[derive(Clone, Debug)]
pub(super) struct Folder {
    /// The folder of the whole cluster.
    pub(super) root: PathBuf,
    pub(super) cluster: ClusterId,
    pub(super) id: u16,
    pub(super) mode: Mode,
}

pub(super) fn first_file(root: &Path, id: u16) -> PathBuf {
    root.join(format!("replica-{id}.tigerchat"))
}

impl Folder {
    fn own(&self) -> PathBuf {
        self.root.join(format!("node-{}", self.id))
    }

    pub(super) fn cached(&self) -> DirectoryLog {
        read_cache(&self.own(), self.cluster)
    }
}

impl Store for Folder {
    fn path(&self, shard: ShardId, replica: ReplicaId) -> PathBuf {
        if (shard, replica.0) == (SHARD, self.id) {
            return first_file(&self.root, self.id);
        }
        self.own().join(replica_file_name(shard, replica))
    }

    fn store_directory(&self, log: &[u8]) -> io::Result<()> {
        write_cache(&self.own(), self.cluster, log)
    }

    fn key(&self, _is_encrypted: Option<bool>) -> Result<Option<MasterKey>, Failure> {
        Ok(None)
    }

    fn plan(&self) -> ReplicaPlan<'static> {
        let (timeouts, protocol) = (Timeouts::default(), ProtocolTimeouts::recommended());
        ReplicaPlan {
            mode: self.mode,
            hold_from: None,
            key: None,
            timeouts,
            protocol,
            memory_mib: capacity::default_budget_mib(),
            cache_mib: capacity::default_cache_mib(capacity::default_budget_mib(), 0, 0),
        }
    }
}

/// The number of shards: those that the folders have, or else those that are `asked` for.
pub(super) fn count(folders: &[Folder], asked: Option<u32>) -> Option<u32> {
    let newest = folders.iter().map(Folder::cached).max_by_key(|log| log.directory().version);
    let found = newest.map(|log| log.directory().data_shards().count() as u32).filter(|count| *count > 0);
    if let Some((found, asked)) = found.zip(asked).filter(|(found, asked)| found != asked) {
        tracing::warn!("the folder keeps its {found} shards: use another --dir for {asked}");
    }
    found.or(asked)
}

/// The plan of an agent without files. The loops of the cluster share the cores, so each node has one.
pub(super) fn agent(
    cluster: ClusterId,
    address: Address,
    shards: u32,
    first: Option<&ShardConfig>,
) -> AgentPlan {
    let node = |id| NodeEntry { id: NodeId(id), name: format!("node-{id}"), ..NodeEntry::default() };
    let config = AgentConfig {
        cluster,
        address,
        nodes: (0..REPLICAS).map(node).collect(),
        tenants: vec![(TenantId(1), DEFAULT.into())],
        shards: Some(shards),
        sizes: capacity::sizes(&shard_config(cluster, ReplicaId(0), Size::Dev)),
        directory_sizes: directory_sizes(),
        first: first.map(|first| (first.replica, capacity::sizes(first))),
        memory_mib: capacity::default_budget_mib(),
        chunk: AgentPlan::CHUNK,
    };
    AgentPlan {
        config,
        log: DirectoryLog::default(),
        past: Past::default(),
        store: None,
        loops: 1,
        on_change: None,
    }
}
