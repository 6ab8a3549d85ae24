//! The backup of a cluster with many shards: a folder for each shard, the directory's log, and one signed list of them all.
//!
//! Invariant: a restore writes nothing before the whole backup is verified, and names no file before all have been read back.
//! The directory comes last, and every node of the new cluster computes the same one.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use tigerchat_core::directory::{Directory, DirectoryLog, Founding, NodeEntry};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order;
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::crypto::signing::{Signed, Signer};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, cannot, joined, numbered};

use super::archive::{Archive, ArchiveError};
use super::restore::{Backup, Draft};
use super::{SIGNATURE, SUMS, marker};
use crate::config::Config;
use crate::config::nodes::Node;
use crate::data_file;

/// The file with the directory's log.
pub(crate) const DIRECTORY: &str = "directory";
const SHARD_PREFIX: &str = "shard-";

#[derive(Debug, thiserror::Error)]
enum ClusterError {
    #[error("{}", numbered(ErrorCode::BackupIncomplete, format_args!(
        "the backup lacks {}: copy each from the node that wrote it, if one did. With --partial, they begin empty", joined(.0, ", "))))]
    Missing(Vec<String>),
    #[error("{}", numbered(ErrorCode::CannotCreate, format_args!(
        "{} has data already, and restore never overwrites: use a node that was never started", .0.display())))]
    NotFresh(PathBuf),
}

pub fn shard_folder(shard: ShardId) -> String {
    format!("{SHARD_PREFIX}{}", shard.0)
}

pub(crate) fn shard_of_folder(name: &str) -> Option<ShardId> {
    name.strip_prefix(SHARD_PREFIX)?.parse().ok().map(ShardId)
}

/// Completes a backup. `shards` has the digest of each shard's checksum file.
pub fn write(
    folder: &Path,
    log: &DirectoryLog,
    shards: &[(ShardId, Digest)],
    signer: &Signer,
) -> io::Result<()> {
    let mut sums = format!("{}  {DIRECTORY}\n", Digest::of(log.bytes()));
    for (shard, digest) in shards {
        writeln!(sums, "{digest}  {}/{SUMS}", shard_folder(*shard)).expect("a String is never full");
    }
    disk::create_private_folder(folder)?;
    let signature = signer.sign(Signed::Sums(&sums));
    for (name, bytes) in
        [(DIRECTORY, log.bytes()), (SIGNATURE, signature.as_bytes()), (SUMS, sums.as_bytes())]
    {
        let mut file = disk::private_file().create_new(true).open(folder.join(name))?;
        file.write_all(bytes)?;
        file.sync_all()?;
    }
    disk::flush_folder_of(&folder.join(SUMS)).and_then(|()| disk::flush_folder_of(folder))
}

/// Restores these nodes. With `partial`, the shards that the backup lacks begin empty.
pub fn restore(archive: &Archive, nodes: &[Config], partial: bool) -> Result<(), Failure> {
    let old = archive.directory().expect("the caller has checked it").directory();
    let (present, missing): (Vec<_>, Vec<_>) =
        old.data_shards().map(|shard| shard.id).partition(|shard| archive.has(*shard));
    if !missing.is_empty() && !partial {
        return Err(ClusterError::Missing(missing.into_iter().map(shard_folder).collect()).into());
    }
    let mut backups = Vec::new();
    for shard in present {
        let mut backup = archive.shard(shard)?;
        backup.set_members(nodes[0].founders()?);
        backups.push((shard, backup));
    }

    let old = old.with_empty_shards(&missing);
    nodes.iter().try_for_each(|config| restore_node(config, &old, &backups))
}

/// Writes a node's replica of every shard if it is one of the new cluster's first voters, and the directory.
fn restore_node(config: &Config, old: &Directory, backups: &[(ShardId, Backup)]) -> Result<(), Failure> {
    let (log, folder, key) = (found(config, old)?, config.state_folder(), config.master_key_for(None)?);
    let me = config.node.id().expect("the caller has checked it");
    let ours: Vec<_> = log.directory().replicas_on(me).map(|(shard, placed)| (shard.id, placed.id)).collect();
    let is_used = |&(shard, replica): &_| config.replica_file(shard, replica).symlink_metadata().is_ok();
    if ours.iter().any(is_used) || config.read_directory().directory().exists() {
        return Err(ClusterError::NotFresh(folder).into());
    }
    disk::create_private_folder(&folder).map_err(cannot("create", &folder))?;
    let (mut drafts, mut empty) = (Vec::new(), Vec::new());
    for shard in old.data_shards() {
        let Some(&(_, replica)) = ours.iter().find(|(ours, _)| *ours == shard.id) else { continue };
        let path = config.replica_file(shard.id, replica);
        match backups.iter().find(|(id, _)| *id == shard.id) {
            Some((_, backup)) => {
                drafts.push(backup.draft(Some((config.cluster, replica)), key.as_ref(), path)?);
            }
            None => empty.push((
                path,
                shard.sizes.config(config.cluster, shard.id, replica).map_err(|_| ArchiveError::Newer)?,
            )),
        }
    }
    let count = drafts.len();
    marker::write_for(config)?;
    drafts.into_iter().try_for_each(Draft::finish)?;
    for (path, shard) in empty {
        data_file::format(&path, &shard, config.founders()?, key.as_ref())?;
        println!("{}: shard {} is not in the backup, and begins empty", path.display(), shard.shard.0);
    }
    config.write_directory(log.bytes()).map_err(cannot("store the directory", &folder))?;
    config.record_restored();
    println!(
        "node {} has {count} of {} shards, and the directory {}: that digest must be the same on every node",
        config.node.name,
        old.data_shards().count(),
        Digest::of(log.bytes())
    );
    Ok(())
}

/// The new cluster's directory. It depends only on the backup, and on what all configurations have in common.
fn found(config: &Config, old: &Directory) -> Result<DirectoryLog, Failure> {
    let (founders, mut nodes) =
        (config.founders()?, config.nodes.iter().filter_map(Node::entry).collect::<Vec<_>>());
    order::sort_by_key(&mut nodes, |node: &NodeEntry| node.id);
    let founding = Founding {
        nodes,
        voters: founders.voters().collect(),
        highest: founders.highest,
        first_sizes: config.sizes(),
        directory_sizes: config.directory_sizes(),
        shards: None,
        memory_mib: 0,
    };
    let mut log = DirectoryLog::default();
    log.append(1, &founding.restoring(old)?.encode());
    if log.directory().exists() { Ok(log) } else { Err(ArchiveError::Newer.into()) }
}
