//! The data file of a configured node: checked against the configuration, formatted on the first start, and replaced if lost.

use std::path::PathBuf;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::Fatal;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::ReplicaId;
use tracing::{info, warn};

use crate::commands::Failure;
use crate::config::Config;
use crate::crypto::keys::{self, MasterKey};
use crate::disk;
use crate::error::{InFileExt as _, numbered};
use crate::server::reactor::LoopError;
use crate::server::{capacity, data_file};

/// What is at the configured path.
#[derive(Debug)]
pub struct Found {
    pub path: PathBuf,
    /// `None` if there is no file yet.
    pub superblock: Option<Superblock>,
    /// Present if the file is encrypted, or will be.
    pub key: Option<MasterKey>,
}

/// Checks that the file, or the one to be formatted, fits the configuration. Changes nothing.
pub fn inspect(config: &Config, replica: ReplicaId) -> Result<Found, Failure> {
    let path = config.data_file(replica);
    // A dangling link or an unreadable folder is no reason to format.
    let is_absent = path.symlink_metadata().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound);
    if is_absent {
        let key = config.values.parsed::<bool>("storage.encrypt").then(|| config.master_key()).transpose()?;
        return Ok(Found { path, superblock: None, key });
    }
    let superblock = data_file::superblock_of(&path)?;
    let found = &superblock.config;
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
    Ok(Found { path, superblock: Some(superblock), key })
}

/// Formats the file if there is none. Returns its path and master key.
pub fn prepare(config: &Config, replica: ReplicaId) -> Result<(PathBuf, Option<MasterKey>), Failure> {
    let Found { path, superblock, key } = inspect(config, replica)?;
    let (shard, file) = (config.shard(replica), path.display());
    if let Some(superblock) = superblock {
        if (superblock.config.limits, superblock.config.layout) != (shard.limits, shard.layout) {
            warn!(%file, "the data file keeps the sizes that it was formatted with, which differ from [shard]");
        }
        if key.is_none() && config.values.parsed("storage.encrypt") {
            warn!(%file, "the data file is not encrypted: storage.encrypt applies to new files only");
        }
        return Ok((path, key));
    }
    capacity::check(&path, &shard)?;
    if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        let fail = |error| numbered(ErrorCode::CannotCreate, format_args!("{}: {error}", folder.display()));
        disk::create_private_folder(folder).map_err(fail)?;
    }
    let founders = Some(config.founders()?).filter(|founders| founders.get(replica).is_some());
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
pub fn explain(config: &Config, error: &LoopError) -> String {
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
            "replica {lost} cannot rejoin, because {cause} and lacks what it had acknowledged. Give the node a new replica:\n  \
             1. Set `replica = {new}` under [nodes.{name}] in every configuration, and send SIGHUP to the running nodes.\n  \
             2. Delete {} and start this node again.\n  \
             3. Run: tigerchat replace-replica --config operator/tigerchat.toml --lost {lost} --replica {new}",
            old_file.display()
        ),
    )
}
