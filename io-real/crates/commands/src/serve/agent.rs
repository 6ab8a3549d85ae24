//! The agent of a configured node, and the directory that it starts with.

use tigerchat_core::directory::agent::AgentConfig;
use tigerchat_core::directory::{Directory, DirectoryLog, NodeId};
use tigerchat_core::store::superblock::{ShardConfig, Superblock};
use tigerchat_core::types::{Address, EdgeId, ReplicaId, ShardId};
use tigerchat_node::config::{Config, Overrides};
use tigerchat_node::control::client::{fetch_directory, learn_replica_ids};
use tigerchat_node::recovery::{files, single_shard};
use tigerchat_node::{capacity, data_file};
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::shard::SHARD;
use tigerchat_runtime::thread;
use tigerchat_server::hosting::{AgentPlan, OnChange, Past, Store};

/// The cached directory, or that of the other nodes if it is newer: a recovery may have given up this node's replicas.
/// `config` gets its nodes.
pub(super) fn find_directory(config: &mut Config, overrides: &Overrides) -> Result<DirectoryLog, Failure> {
    let mut log = config.read_directory();
    if let Some(spare) = config.spare_after_recovery(log.directory()) {
        tracing::warn!(
            "the data folder is from before a recovery, so the replicas that it gave up do not start"
        );
        config.write_directory(spare.bytes())?;
        log = spare;
    }
    config.adopt(config.last_directory().directory());
    let credentials = config.unlisted_credentials(overrides)?;
    if let Some(credentials) = &credentials {
        let asked = config.clone();
        let learn_ids = || {
            if !log.directory().exists() {
                learn_replica_ids(config, credentials);
            }
        };
        let (fetched, ()) = thread::both(|| fetch_directory(&asked, credentials), learn_ids);
        let fetched = fetched.expect("a call does not panic");

        let is_newer = fetched.directory().supersedes(log.directory());
        log = if is_newer { fetched } else { log };
        if is_newer && let Err(error) = config.write_directory(log.bytes()) {
            let cause = format!("cannot store the directory in {}: {error}", config.state_folder().display());
            match config.node.replica {
                Some(_) => return Err(cause.into()),
                None => tracing::debug!("{cause}"),
            }
        }
    }
    single_shard::learn(config, credentials.as_ref().filter(|_| !log.directory().spreads))?;
    if log.directory().exists() {
        config.write_spare_directory(log.bytes());
        config.adopt(log.directory());
        delete_stray_file(config, log.directory());
    }
    Ok(log)
}

/// A node that started before it knew of the directory has formatted a replica of shard 1, which never joined.
fn delete_stray_file(config: &Config, directory: &Directory) {
    let Some((node, replica)) = config.node.id().zip(config.node.replica) else { return };
    let is_placed = directory.host_of(Address::Replica { shard: SHARD, replica }) == Some(node);
    let path = config.data_file(replica);
    // A mirror's superblock has no members either, and no commit number before its first checkpoint.
    let is_empty = |it: Superblock| {
        it.config.cluster == config.cluster
            && it.members.is_unknown()
            && !it.members.is_mirror()
            && it.commit == 0
    };
    if !is_placed
        && data_file::superblock_of(&path).is_ok_and(is_empty)
        && std::fs::remove_file(&path).is_ok()
    {
        tracing::info!(file = %path.display(), "deleted a data file that was never used");
    }
}

/// The replica of shard 1 that the node starts by itself. With a directory, or in a new cluster that others found, the
/// agent starts all.
pub(super) fn first_replica(config: &Config, log: &DirectoryLog) -> Option<ReplicaId> {
    let replica = config.node.replica.filter(|_| !log.directory().exists())?;
    let is_founder = replica.0 < config.values.parsed("shard.replicas");
    let waits = config.values.is_given("cluster.shards")
        && !is_founder
        && data_file::is_absent(&config.data_file(replica));
    (!waits).then_some(replica)
}

/// Only one node can write the audit log that a data folder has by default.
fn may_share_folder(config: &Config) -> bool {
    config.values.is_given("audit.folder") || config.has_other_node_begun_here()
}

/// The replicas whose files are in the data folder, without those that may be another node's.
fn own_files(config: &Config, directory: &Directory) -> Vec<(ShardId, ReplicaId)> {
    let may_share_folder = may_share_folder(config);

    let mut own = Vec::new();
    for (path, shard, id) in files::list(config) {
        let replica = ReplicaId(id);
        let has_own_name = path.file_name() == config.replica_file(shard, replica).file_name();
        let is_placed = directory.host_of(Address::Replica { shard, replica }).is_some();
        // The agent knows the replicas that are placed on this node.
        if has_own_name && !(may_share_folder && is_placed) {
            own.push((shard, replica));
        }
    }
    own
}

/// `first` is the configuration of the replica that runs already.
pub(super) fn plan(
    config: &Config,
    log: DirectoryLog,
    edge: EdgeId,
    first: Option<&ShardConfig>,
    on_change: OnChange,
) -> AgentPlan {
    let (nodes, tenants) = config.founding();
    let agent = AgentConfig {
        cluster: config.cluster,
        address: config.node.id().map_or(Address::Edge(edge), NodeId::address),
        nodes,
        tenants,
        shards: config.values.optional("cluster.shards"),
        sizes: config.sizes(),
        directory_sizes: config.directory_sizes(),
        first: first.map(|first| (first.replica, capacity::sizes(first))),
        memory_mib: config.memory_mib(),
        chunk: AgentPlan::CHUNK,
    };
    let past = Past {
        reached: config.begun().map_or((0, 0), |begun| begun.directory),
        forks: single_shard::plans(&config.recoveries),
        files: own_files(config, log.directory()),
        may_share_folder: may_share_folder(config),
    };
    let store: Box<dyn Store> = Box::new(config.clone());
    AgentPlan {
        config: agent,
        log,
        past,
        store: Some(store),
        loops: config.loops(),
        on_change: Some(on_change),
    }
}
