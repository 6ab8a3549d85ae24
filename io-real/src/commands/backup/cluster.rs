//! The backup of a cluster with many shards: a folder for each shard, the directory's log, and one signed list of them all.
//!
//! Invariant: a restore writes nothing before the whole backup is verified, and names no file before all have been read back.
//! The directory comes last, and every node of the new cluster computes the same one.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use tigerchat_core::directory::{Directory, DirectoryLog, Founding, NodeEntry, ShardEntry};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::entry::Digest;

use super::restore::{Backup, Draft, check_signature};
use super::{SIGNATURE, SUMS};
use crate::cli::Restore;
use crate::cli::parse::parse_hex;
use crate::commands::Failure;
use crate::config::Config;
use crate::config::nodes::Node;
use crate::crypto::keys::MasterKey;
use crate::crypto::signing::{Signed, Signer};
use crate::disk;
use crate::error::{InFileExt as _, cannot, joined, numbered};

/// The file with the directory's log.
pub const DIRECTORY: &str = "directory";
const SHARD_PREFIX: &str = "shard-";
/// The largest directory or list that is read.
const FILE_MAX: u64 = 256 << 20;

#[derive(Debug, thiserror::Error)]
enum ClusterError {
    #[error(
        "expected the file `{0}`, which one node writes when all shards are backed up: copy it from there"
    )]
    Incomplete(&'static str),
    #[error("expected the directory that {SUMS} lists, found a damaged one, or one of another backup")]
    Directory,
    #[error(
        "{}",
        numbered(ErrorCode::FormatUnfit, "the directory has a change that this release cannot apply")
    )]
    Newer,
    #[error("expected shard {0} in {SUMS}")]
    Unlisted(u32),
    #[error("the backup lacks {}: copy each from the node that wrote it", joined(.0, ", "))]
    Missing(Vec<String>),
    #[error("{}", numbered(ErrorCode::CannotCreate, format_args!(
        "{} has data already, and restore never overwrites: use a node that was never started", .0.display())))]
    NotFresh(PathBuf),
}

pub fn shard_folder(shard: ShardId) -> String {
    format!("{SHARD_PREFIX}{}", shard.0)
}

pub fn shard_of_folder(name: &str) -> Option<ShardId> {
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

/// Restores one node: its replica of every shard if it is one of the new cluster's first voters, and the directory.
pub(super) fn restore(args: &Restore, config: &Config, key: Option<&MasterKey>) -> Result<(), Failure> {
    let (old, mut backups) = open(args)?;
    let (log, folder) = (found(config, old.directory())?, config.state_folder());
    let me = config.node.id().expect("the caller has checked it");
    let ours: Vec<_> = log.directory().replicas_on(me).map(|(shard, placed)| (shard.id, placed.id)).collect();
    let is_used = |&(shard, replica): &_| config.replica_file(shard, replica).symlink_metadata().is_ok();
    if ours.iter().any(is_used) || config.read_directory().directory().exists() {
        return Err(ClusterError::NotFresh(folder).into());
    }
    disk::create_private_folder(&folder).map_err(cannot("create", &folder))?;
    let mut drafts = Vec::new();
    for (shard, backup) in &mut backups {
        let Some(&(_, replica)) = ours.iter().find(|(ours, _)| ours == shard) else { continue };
        backup.set_members(config.founders()?);
        drafts.push(backup.draft(config.cluster, replica, key, config.replica_file(*shard, replica))?);
    }
    let count = drafts.len();
    drafts.into_iter().try_for_each(Draft::finish)?;
    config.write_directory(log.bytes()).map_err(cannot("store the directory", &folder))?;
    println!(
        "node {} has {count} of {} shards, and the directory {}: that digest must be the same on every node",
        config.node.name,
        backups.len(),
        Digest::of(log.bytes())
    );
    Ok(())
}

/// Verifies the list, the directory and every shard.
fn open(args: &Restore) -> Result<(DirectoryLog, Vec<(ShardId, Backup)>), Failure> {
    let from = &args.from;
    let (sums, bytes) = (String::from_utf8_lossy(&read(from, SUMS)?).into_owned(), read(from, DIRECTORY)?);
    check_signature(from, &sums, args)?;
    let listed = |name: &str| {
        let mut lines = sums.lines().filter_map(|line| line.split_once("  "));
        lines.find(|(_, file)| *file == name).and_then(|(digest, _)| parse_hex(digest)).map(Digest)
    };
    let is_intact = listed(DIRECTORY) == Some(Digest::of(&bytes));
    is_intact.then_some(()).ok_or(ClusterError::Directory).in_file(from)?;
    let log = DirectoryLog::decode(&bytes).map_err(|_| ClusterError::Newer).in_file(from)?;
    let folders = log.directory().data_shards().map(|shard| shard_folder(shard.id));
    let missing: Vec<String> = folders.filter(|folder| !from.join(folder).exists()).collect();
    missing.is_empty().then_some(()).ok_or(ClusterError::Missing(missing)).in_file(from)?;
    let open = |&ShardEntry { id, .. }: &ShardEntry| -> Result<_, Failure> {
        let folder = shard_folder(id);
        let digest = listed(&format!("{folder}/{SUMS}")).ok_or(ClusterError::Unlisted(id.0)).in_file(from)?;
        Ok((id, Backup::open(&from.join(folder), args, Some(digest))?))
    };
    let backups = log.directory().data_shards().map(open).collect::<Result<_, _>>()?;
    Ok((log, backups))
}

fn read(folder: &Path, name: &'static str) -> Result<Vec<u8>, Failure> {
    let (path, mut bytes) = (folder.join(name), Vec::new());
    path.exists().then_some(()).ok_or(ClusterError::Incomplete(name)).in_file(folder)?;
    let read =
        std::fs::File::open(&path).and_then(|file| io::copy(&mut io::Read::take(file, FILE_MAX), &mut bytes));
    read.map_err(cannot("read", &path))?;
    Ok(bytes)
}

/// The new cluster's directory. It depends only on the backup, and on what all configurations have in common.
fn found(config: &Config, old: &Directory) -> Result<DirectoryLog, Failure> {
    let (founders, mut nodes) =
        (config.founders()?, config.nodes.iter().filter_map(Node::entry).collect::<Vec<_>>());
    nodes.sort_by_key(|node: &NodeEntry| node.id);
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
    if log.directory().exists() { Ok(log) } else { Err(ClusterError::Newer.into()) }
}
