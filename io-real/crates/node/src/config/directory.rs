//! What the configuration takes from the directory and gives to it: nodes, shard sizes, and the cached log.
//!
//! Invariant: the cache is replaced atomically, so it is always a prefix of the directory's log.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tigerchat_core::chat::Limits;
use tigerchat_core::directory::agent::Profile;
use tigerchat_core::directory::{Directory, DirectoryLog, NodeEntry, Sizes};
use tigerchat_core::fork::reconcile::plan_directory;
use tigerchat_core::order::Collect as _;
use tigerchat_core::shard::lineage::Lineage;
use tigerchat_core::shard::map::{DIRECTORY, FIRST_SHARD};
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId, TenantId};
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::disk;
use tigerchat_runtime::net::sockets::RESERVED_PER_LOOP;

use super::Config;
use super::edge::cores;
use super::nodes::Node;
use crate::capacity;
use crate::data_file::{Size, shard_config};
use crate::edge_options::CONNECTIONS_DEFAULT;

/// The cache is the magic, the version, the SHA-256 of the rest, the cluster's id and the log.
const FILE: &str = "directory.cache";
/// The end of the name of a replaced cache that has lost changes.
const LOST: &str = ".lost";
const MAGIC: &[u8; 8] = b"TCHATDIR";
const VERSION: u32 = 1;

impl Config {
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
        if let Some(new) = DirectoryLog::decode(log).ok().filter(|it| it.directory().position().0 > 0) {
            self.keep_if_lost(&self.read_directory(), &new)?;
        }
        write_cache(&self.state_folder(), self.cluster, log)
    }

    /// Keeps a copy that is about to be replaced, if a recovery has given up changes of it that matter.
    fn keep_if_lost(&self, old: &DirectoryLog, new: &DirectoryLog) -> io::Result<()> {
        if plan_directory(old, new, None).is_empty() {
            return Ok(());
        }
        let name = format!("directory-{:016x}{LOST}", Digest::of(old.bytes()).short());
        replace_file(&self.state_folder(), &name, &encode(old.bytes(), self.cluster))
    }

    /// The names of the copies that were kept so.
    pub fn lost_directories(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.state_folder()).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter(|name| name.starts_with("directory-") && name.ends_with(LOST)).collect()
    }

    fn lost_directory_path(&self, name: &str) -> Option<PathBuf> {
        self.lost_directories().iter().any(|it| it == name).then(|| self.state_folder().join(name))
    }

    /// It is empty if it cannot be read.
    pub fn read_lost_directory(&self, name: &str) -> DirectoryLog {
        self.lost_directory_path(name).map(|path| read_log(&path, self.cluster)).unwrap_or_default()
    }

    pub(crate) fn forget_lost_directory(&self, name: &str) -> io::Result<()> {
        self.lost_directory_path(name).map_or(Ok(()), std::fs::remove_file)
    }

    /// The folder and name of the copy that outlives the data volume. It only tells the node whom to ask and trust.
    fn spare_copy(&self) -> (PathBuf, String) {
        (self.values.folder().join("."), format!("{}.directory", self.node.name))
    }

    pub fn read_spare_directory(&self) -> DirectoryLog {
        let (folder, name) = self.spare_copy();
        read_log(&folder.join(name), self.cluster)
    }

    /// The cached log or, without one, the spare copy.
    pub fn last_directory(&self) -> DirectoryLog {
        Some(self.read_directory())
            .filter(|log| log.directory().exists())
            .unwrap_or_else(|| self.read_spare_directory())
    }

    /// The spare copy, if it shows that the volume with `cached` is from before a recovery.
    pub fn spare_after_recovery(&self, cached: &Directory) -> Option<DirectoryLog> {
        let is_later =
            |spare: &Directory| spare.supersedes(cached) && recoveries(spare) != recoveries(cached);
        Some(self.read_spare_directory()).filter(|spare| cached.exists() && is_later(spare.directory()))
    }

    /// Updates the spare copy if the configuration's folder is writable: when the nodes or tenants have changed, and always
    /// once there has been a recovery.
    pub fn write_spare_directory(&self, log: &[u8]) {
        let (spare, (folder, name)) = (self.read_spare_directory(), self.spare_copy());
        let Some(new) = DirectoryLog::decode(log).ok().filter(|_| !spare.bytes().starts_with(log)) else {
            return;
        };
        if let Err(error) = self.keep_if_lost(&spare, &new) {
            tracing::warn!("cannot keep a copy of the directory that has lost changes: {error}");
            return;
        }

        let (old, new) = (spare.directory(), new.directory());
        let has_changed = (&old.nodes, &old.tenants, &old.roster) != (&new.nodes, &new.tenants, &new.roster);
        if (has_changed || recoveries(new) != recoveries(&Directory::default()))
            && let Err(error) = replace_file(&folder, &name, &encode(log, self.cluster))
        {
            tracing::debug!("cannot keep a copy of the directory beside the configuration: {error}");
        }
    }

    pub fn can_write_spare_directory(&self) -> bool {
        let (folder, name) = self.spare_copy();
        !folder.join(name).is_dir() && tempfile::NamedTempFile::new_in(folder).is_ok()
    }

    /// What the agent needs beyond [`Self::founding`]. It reads the tenants' key files.
    pub fn agent_profile(&self) -> Profile {
        let edges = self.nodes.iter().filter(|node| node.edge && node.replica.is_none());
        let mut profile = Profile::default();
        profile.name.clone_from(&self.node.name);
        profile.region = self.node.region().into();
        profile.holds_release = self.values.parsed("storage.hold_release");
        profile.edges = edges.map(|node| node.name.clone()).collect();
        profile.keys = self.known_keys(&Directory::default());
        if self.node.edge && self.disputed.is_empty() {
            let tenants: Option<Vec<_>> =
                self.listed.tenants.iter().map(|it| Some((it.id, it.public_part().ok()?))).collect();
            profile.tenants = tenants.map(|tenants| tenants.into_iter().collect_map());
        }
        profile
    }

    /// The nodes and tenants that a directory starts with.
    pub fn founding(&self) -> (Vec<NodeEntry>, Vec<(TenantId, String)>) {
        let tenants = self.tenants.iter().map(|tenant| (tenant.id, tenant.name.clone()));
        // A directory begins with the region of the first node. `region add` brings the other.
        let first = self
            .nodes
            .iter()
            .filter(|node| node.replica.is_some())
            .min_by_key(|node| node.replica)
            .map(Node::region);
        let nodes = self
            .nodes
            .iter()
            .filter(|node| Some(node.region()) == first || Some(self.node.region()) != first);
        (nodes.filter_map(Node::entry).collect(), tenants.collect())
    }

    /// The memory that this node's replicas may take together.
    pub fn memory_mib(&self) -> u64 {
        self.values.optional("storage.memory_mib").unwrap_or_else(capacity::default_budget_mib)
    }

    /// The most memory that this node's block caches may take together.
    pub fn cache_mib(&self) -> u64 {
        self.values.optional("storage.cache_mib").unwrap_or_else(|| {
            let configured = self.values.optional("edge.max_connections");
            let connections = if self.node.edge { configured.unwrap_or(CONNECTIONS_DEFAULT) } else { 0 };
            capacity::default_cache_mib(self.memory_mib(), self.hosting_mib(), connections)
        })
    }

    /// The replicas that this node has or may get at the first start, in a cluster with a directory.
    fn hosted(&self) -> usize {
        let new = self.values.optional::<usize>("cluster.shards").filter(|_| self.node.replica.is_some());
        new.map_or(0, |shards| shards + 1).max(self.placed)
    }

    /// The memory of this node's replicas at their configured sizes, with the cache if its size is set.
    pub(super) fn hosting_mib(&self) -> u64 {
        let replicas = self.hosted().max(self.node.replica.is_some().into());
        let cache = self.values.optional::<u64>("storage.cache_mib").filter(|_| replicas > 0).unwrap_or(0);
        (replicas as u64 * u64::from(self.sizes().memory_mib) + cache).min(self.memory_mib())
    }

    /// The file descriptors of the replicas and their loops, in a cluster with a directory.
    pub(super) fn hosting_descriptors(&self) -> u64 {
        let replicas = self.hosted();
        replicas as u64 + RESERVED_PER_LOOP * self.loops().min(replicas) as u64
    }

    /// The number of event loops for replicas, the main loop included.
    pub fn loops(&self) -> usize {
        self.values.optional("node.loops").unwrap_or_else(cores)
    }
}

fn recoveries(directory: &Directory) -> (u64, Lineage) {
    (directory.position().0, directory.lineage())
}

pub fn replica_file_name(shard: ShardId, replica: ReplicaId) -> String {
    format!("shard-{}-replica-{}.tigerchat", shard.0, replica.0)
}

pub fn read_cache(folder: &Path, cluster: ClusterId) -> DirectoryLog {
    read_log(&folder.join(FILE), cluster)
}

fn read_log(path: &Path, cluster: ClusterId) -> DirectoryLog {
    let log = match std::fs::read(path) {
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
    replace_file(folder, FILE, &encode(log, cluster))
}

/// Replaces a file, in a folder that may not exist yet.
pub(super) fn replace_file(folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    disk::create_private_folder(folder)?;
    disk::replace_file(&folder.join(name), bytes)
}

/// The directory's group has one room and one author, and every replica is its own only client.
pub fn directory_sizes() -> Sizes {
    let limits = Limits { rooms: 32, keys: 1024, present: 16, threads: 16, tenants: 4, ..Limits::default() };
    let dev = shard_config(ClusterId(0), ReplicaId(0), Size::Dev);
    capacity::sizes(&ShardConfig { shard: DIRECTORY, sessions: 16, limits, ..dev })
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
