//! The data file of a configured node: checked against the configuration, formatted on the first start, and replaced if lost.

use std::path::PathBuf;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use serde_json::{Value, json};
use tigerchat_core::directory::DirectoryLog;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::Fatal;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::sealing::KeyId;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::ReplicaId;
use tigerchat_node::config::Config;
use tigerchat_node::recovery::single_shard;
use tigerchat_node::{capacity, data_file};
use tigerchat_runtime::crypto::keys::{self, MasterKey};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, InFileExt as _, cannot, numbered};
use tigerchat_runtime::net::tls::Credentials;
use tigerchat_runtime::object;
use tigerchat_server::reactor::LoopError;
use tracing::{error, info, warn};

use super::volume;

/// What is at the configured path.
#[derive(Debug)]
pub(crate) struct Found {
    pub path: PathBuf,
    /// `None` if there is no file yet.
    pub superblock: Option<Superblock>,
    /// Present if the file is encrypted, or will be.
    pub key: Option<MasterKey>,
    /// The replica whose file is in the way, although `tigerctl replace` has removed it.
    replaced: Option<ReplicaId>,
}

/// Checks that the file, or the one to be formatted, fits the configuration. Changes nothing.
pub(crate) fn inspect(config: &Config, replica: ReplicaId) -> Result<Found, Failure> {
    let path = config.data_file(replica);
    if data_file::is_absent(&path) {
        let key = config.values.parsed::<bool>("storage.encrypt").then(|| config.master_key()).transpose()?;
        return Ok(Found { path, superblock: None, key, replaced: None });
    }
    let superblock = data_file::superblock_of(&path)?;
    let found = &superblock.config;
    if is_replaced(config, &superblock) {
        let key = config.values.parsed::<bool>("storage.encrypt").then(|| config.master_key()).transpose()?;
        return Ok(Found { path, superblock: None, key, replaced: Some(found.replica) });
    }
    if (found.cluster, found.replica) != (config.cluster, replica) {
        let cause = format!(
            "expected replica {} of cluster {} in {}, found replica {} of cluster {}",
            replica.0,
            config.cluster,
            path.display(),
            found.replica.0,
            found.cluster
        );
        return Err(config.values.conflict(&["storage.data_file", "cluster.id"], cause).into());
    }
    let key = superblock.envelope.map(|_| config.master_key()).transpose()?;
    keys::sealer(&superblock, key.as_ref()).in_file(&path)?;
    Ok(Found { path, superblock: Some(superblock), key, replaced: None })
}

/// Whether the file is of a replica that `tigerctl replace` has removed from this node.
fn is_replaced(config: &Config, superblock: &Superblock) -> bool {
    let (found, assigned) = (&superblock.config, config.assigned.get(&config.node.name));
    found.cluster == config.cluster
        && assigned.is_some_and(|id| found.replica.0 < *id)
        && config.nodes.iter().all(|node| node.replica != Some(found.replica))
}

/// The data file as the audit log records it. A restore raises the lineage, and a key rotation changes a key id.
pub(crate) fn describe(config: &Config) -> Value {
    let superblock = config.node.replica.and_then(|id| data_file::superblock_of(&config.data_file(id)).ok());
    json!(superblock.map(|superblock| object!({
        "replica": superblock.config.replica.0,
        "lineage": superblock.lineage,
        "master_key": superblock.envelope.map(|envelope| KeyId(&envelope.master).to_string()),
        "file_key": superblock.envelope.map(|envelope| HEXLOWER.encode(&envelope.check)),
    })))
}

/// The file of the replica that the node starts by itself, if there is one. The agent opens all others later, so a missing
/// key is reported now.
pub(crate) fn prepare_first(
    config: &Config,
    credentials: Option<&Arc<Credentials>>,
    log: &DirectoryLog,
) -> Result<Option<(PathBuf, Option<MasterKey>)>, Failure> {
    let first = super::agent::first_replica(config, log);
    if first.is_none() && config.node.replica.is_some() {
        config.master_key_for(None)?;
    }
    if let Some(replica) = first {
        single_shard::fork_own_file(config)?;
        if volume::is_missing(config, replica) && volume::must_wait(config, credentials, replica)? {
            error!("{}", volume::describe(config));
            return Ok(None);
        }
    }
    let prepared = first.map(|replica| prepare(config, replica)).transpose()?;
    if prepared.is_some() || log.directory().exists() {
        config.record_begun(log);
    }
    Ok(prepared)
}

/// Formats the file if there is none. Returns its path and master key.
fn prepare(config: &Config, replica: ReplicaId) -> Result<(PathBuf, Option<MasterKey>), Failure> {
    let Found { path, superblock, key, replaced } = inspect(config, replica)?;
    let (shard, file) = (config.shard(replica), path.display());
    if let Some(superblock) = superblock {
        if capacity::sizes(&superblock.config) != capacity::sizes(&shard) {
            warn!(%file, "the data file keeps the sizes that it was formatted with, which differ from [shard]");
        }
        if key.is_none() && config.values.parsed("storage.encrypt") {
            warn!(%file, "the data file is not encrypted: storage.encrypt applies to new files only");
        }
        return Ok((path, key));
    }
    if let Some(ReplicaId(old)) = replaced {
        let aside = disk::with_suffix(&path, &format!(".replaced-{old}"));
        disk::platform::rename_no_replace(&path, &aside).map_err(cannot("rename it", &path))?;
        warn!(file = %aside.display(), "moved the data file of the replaced replica {old} aside: it can be deleted");
    }
    capacity::check(&path, &shard)?;
    if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        let fail = |error| numbered(ErrorCode::CannotCreate, format_args!("{}: {error}", folder.display()));
        disk::create_private_folder(folder).map_err(fail)?;
    }
    let founders = Some(config.founders()?)
        .filter(|founders| founders.get(replica).is_some() && !config.expects_file(replica));
    info!(%file, bytes = shard.layout.hot_size(), "formatting a new data file");
    if founders.is_none() {
        info!(
            replica = replica.0,
            "this replica waits to be added by `tigerchat standby` or `tigerchat replace-replica`"
        );
    }
    data_file::format(&path, &shard, founders.unwrap_or_else(Members::unknown), key.as_ref())?;
    Ok((path, key))
}

/// Why the node stopped. If its replica cannot come back under its id, the steps that replace it.
pub(crate) fn explain(config: &Config, error: &LoopError) -> String {
    let (LoopError::Replica(Fatal::FormattedAnew | Fatal::FileOlder), Some(lost)) =
        (error, config.node.replica)
    else {
        return format!("the node stopped: {error}");
    };
    let (code, cause) = match error {
        LoopError::Replica(Fatal::FileOlder) => (ErrorCode::FileOlder, "its data file is an older copy"),
        _ => (ErrorCode::FormattedAnew, "its data file was lost"),
    };
    let (name, lost, new) = (&config.node.name, lost.0, config.next_replica());
    let old_file = config.data_file(ReplicaId(lost));
    numbered(
        code,
        format_args!(
            "replica {lost} cannot rejoin, because {cause} and lacks what it had acknowledged. Run `tigerctl replace {name}`, \
             and start this node again. Or give the node a new replica by hand:\n  \
             1. Set `replica = {new}` under [nodes.{name}] in every configuration, and send SIGHUP to the running nodes.\n  \
             2. Delete {} and start this node again.\n  \
             3. Run: tigerchat replace-replica --config operator/tigerchat.toml --lost {lost} --replica {new}",
            old_file.display()
        ),
    )
}
