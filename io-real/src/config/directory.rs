//! What the configuration takes from the directory and gives to it: nodes, shard sizes, and the cached log.
//!
//! Invariant: the cache is replaced atomically, so it is always a prefix of the directory's log.

use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use tigerchat_core::chat::Limits;
use tigerchat_core::directory::{Directory, DirectoryLog, NodeEntry, NodeState, Sizes};
use tigerchat_core::shard::map::{DIRECTORY, FIRST_SHARD};
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId, TenantId};
use tigerchat_core::wire::entry::Digest;

use super::nodes::Node;
use super::{Config, Origin};
use crate::crypto::signing::PublicKey;
use crate::disk;
use crate::net::sockets::RESERVED_PER_LOOP;
use crate::server::capacity;
use crate::server::data_file::{Size, shard_config};

/// The cache is the magic, the version, the SHA-256 of the rest, the cluster's id and the log.
const FILE: &str = "directory.cache";
const MAGIC: &[u8; 8] = b"TCHATDIR";
const VERSION: u32 = 1;

impl Config {
    /// Adds the directory's nodes that the file lacks, and drops those that it has removed. The file wins for the address
    /// and keys of a node that both have. Call it again with each new version.
    pub fn adopt(&mut self, directory: &Directory) {
        let is_removed = |node: &Node| {
            let entry = node.id().and_then(|id| directory.nodes.get(&id));
            entry.is_some_and(|entry| entry.state == NodeState::Removed)
        };
        self.placed = self.node.id().map_or(0, |id| directory.replicas_on(id).count());
        let own = &self.node.name;
        self.nodes
            .retain(|node| node.name == *own || (node.origin != Origin::Directory && !is_removed(node)));
        let listed = directory.nodes.values().filter(|entry| entry.state != NodeState::Removed);
        for new in listed.filter_map(adopted) {
            let clashes = |node: &Node| {
                node.name == new.name
                    || node.replica == new.replica
                    || node.keys.iter().any(|key| new.keys.contains(key))
            };
            if !self.nodes.iter().any(clashes) {
                self.nodes.push(new);
            }
        }
    }

    /// The data file of one of this node's replicas.
    pub fn replica_file(&self, shard: ShardId, replica: ReplicaId) -> PathBuf {
        if shard == FIRST_SHARD && self.node.replica == Some(replica) {
            return self.data_file(replica);
        }
        self.state_folder().join(replica_file_name(shard, replica))
    }

    /// The sizes of a new shard.
    pub fn sizes(&self) -> Sizes {
        capacity::sizes(&self.shard(ReplicaId(0)))
    }

    /// The sizes of the directory's own group.
    pub fn directory_sizes(&self) -> Sizes {
        directory_sizes()
    }

    /// The cached log. It is empty if there is none, or none that can be used: the other nodes supply it again.
    pub fn read_directory(&self) -> DirectoryLog {
        read_cache(&self.state_folder(), self.cluster)
    }

    /// Replaces the cached log by what [`DirectoryLog::bytes`] returned.
    pub fn write_directory(&self, log: &[u8]) -> io::Result<()> {
        write_cache(&self.state_folder(), self.cluster, log)
    }

    /// The nodes and tenants that a directory starts with.
    pub fn founding(&self) -> (Vec<NodeEntry>, Vec<(TenantId, String)>) {
        let tenants = self.tenants.iter().map(|tenant| (tenant.id, tenant.name.clone()));
        (self.nodes.iter().filter_map(Node::entry).collect(), tenants.collect())
    }

    /// The memory that this node's replicas may take together.
    pub fn memory_mib(&self) -> u64 {
        self.values.optional("storage.memory_mib").unwrap_or_else(capacity::default_budget_mib)
    }

    /// The file descriptors of the replicas and their loops, in a cluster with a directory.
    pub(super) fn hosting_descriptors(&self) -> u64 {
        let new = self.values.optional::<usize>("cluster.shards").filter(|_| self.node.replica.is_some());
        let replicas = new.map_or(0, |shards| shards + 1).max(self.placed);
        replicas as u64 + RESERVED_PER_LOOP * self.loops().min(replicas) as u64
    }

    /// The number of event loops for replicas, the main loop included.
    pub fn loops(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        self.values.optional("node.loops").unwrap_or_else(cores)
    }
}

pub fn replica_file_name(shard: ShardId, replica: ReplicaId) -> String {
    format!("shard-{}-replica-{}.tigerchat", shard.0, replica.0)
}

pub fn read_cache(folder: &Path, cluster: ClusterId) -> DirectoryLog {
    let path = folder.join(FILE);
    let log = match std::fs::read(&path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return DirectoryLog::default();
        }
        Err(error) => Err(error.to_string()),
        Ok(bytes) => decode(&bytes, cluster).map_err(String::from),
    };
    log.unwrap_or_else(|cause| {
        tracing::warn!(file = %path.display(), "ignoring the cached directory: {cause}");
        DirectoryLog::default()
    })
}

pub fn write_cache(folder: &Path, cluster: ClusterId, log: &[u8]) -> io::Result<()> {
    disk::create_private_folder(folder)?;
    let (mut file, path) = (tempfile::NamedTempFile::new_in(folder)?, folder.join(FILE));
    file.write_all(&encode(log, cluster))?;
    file.as_file().sync_all()?;
    file.persist(&path)?;
    disk::flush_folder_of(&path)
}

/// The directory's group has one room and one author, and every replica is its own only client.
pub fn directory_sizes() -> Sizes {
    let limits = Limits { rooms: 32, keys: 1024, present: 16, threads: 16, tenants: 4, ..Limits::default() };
    let dev = shard_config(ClusterId(0), ReplicaId(0), Size::Dev);
    capacity::sizes(&ShardConfig { shard: DIRECTORY, sessions: 16, limits, ..dev })
}

fn adopted(entry: &NodeEntry) -> Option<Node> {
    Some(Node {
        name: entry.name.clone(),
        address: Some(entry.address.parse().ok()?),
        zone: Some(entry.zone.clone()).filter(|zone| !zone.is_empty()),
        replica: Some(ReplicaId(entry.id.0)),
        edge: entry.has_edge,
        operator: false,
        role: None,
        keys: entry.keys.iter().filter_map(PublicKey::from_bytes).collect(),
        origin: Origin::Directory,
    })
}

fn encode(log: &[u8], cluster: ClusterId) -> Vec<u8> {
    let body = [&cluster.0.to_le_bytes(), log].concat();
    [&MAGIC[..], &VERSION.to_le_bytes(), &Digest::of(&body).0, &body].concat()
}

fn decode(bytes: &[u8], cluster: ClusterId) -> Result<DirectoryLog, &'static str> {
    let rest = bytes.strip_prefix(MAGIC).ok_or("it is another kind of file")?;
    let rest = rest.strip_prefix(&VERSION.to_le_bytes()).ok_or("its format is unknown")?;
    let is_intact = |(digest, body): &(&[u8; 32], &[u8])| Digest::of(body).0 == **digest;
    let (_, body) = rest.split_first_chunk().filter(is_intact).ok_or("it is damaged")?;
    let log = body.strip_prefix(&cluster.0.to_le_bytes()).ok_or("it belongs to another cluster")?;
    DirectoryLog::decode(log).map_err(|_| "it has a change that this release cannot apply")
}
