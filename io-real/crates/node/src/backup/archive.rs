//! A backup's folder in either layout: one shard, or a cluster's shards with the directory.
//!
//! Invariant: the signature is checked first, and each shard is then opened against the checksums that were signed.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use litemap::LiteMap;
use tigerchat_core::directory::DirectoryLog;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::fork::reconcile::{Step, amend_backup};
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::types::{ClusterId, ShardId};
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::error::{Failure, InFileExt as _, cannot, numbered};
use tigerchat_runtime::input::parse::parse_hex;

use super::SUMS;
use super::cluster::{DIRECTORY, shard_folder};
use super::restore::Backup;
use super::trust::Trust;
use crate::backup::trust::BackupKeys;
use crate::config::Config;

/// The largest directory or list that is read.
const FILE_MAX: u64 = 256 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum ArchiveError {
    #[error("{}", numbered(ErrorCode::BackupIncomplete, format_args!(
        "expected the file `{}`, which is written last: the backup was interrupted, or another node has that file", .0)))]
    Unfinished(&'static str),
    #[error("expected the directory that {SUMS} lists, found a damaged one, or one of another backup")]
    Directory,
    #[error(
        "{}",
        numbered(ErrorCode::FormatUnfit, "the directory has a change that this release cannot apply")
    )]
    Newer,
    #[error("{}", numbered(ErrorCode::BackupIncomplete, format_args!("the backup lacks shard {}", .0)))]
    Lacks(u32),
    #[error("{}", numbered(ErrorCode::ConfigConflict, format_args!(
        "expected a backup of cluster {expected}, found one of cluster {found}")))]
    OtherCluster { expected: ClusterId, found: ClusterId },
}

#[derive(Debug)]
pub struct Archive {
    folder: PathBuf,
    trust: Trust,
    directory: Option<DirectoryLog>,
    /// The folder of each shard that is present, and the digest of its checksum file.
    shards: LiteMap<ShardId, (PathBuf, Digest)>,
}

pub fn has_many_shards(folder: &Path) -> bool {
    folder.join(DIRECTORY).exists() || folder.join(shard_folder(FIRST_SHARD)).exists()
}

impl Archive {
    pub fn open(folder: &Path, trust: Trust) -> Result<Self, Failure> {
        if !has_many_shards(folder) {
            let backup = Backup::open(folder, &trust, None)?;
            let mut shards = LiteMap::new();
            shards.insert(backup.superblock().config.shard, (folder.into(), backup.sums));
            return Ok(Self { folder: folder.into(), trust, directory: None, shards });
        }
        let (sums, bytes) =
            (String::from_utf8_lossy(&read(folder, SUMS)?).into_owned(), read(folder, DIRECTORY)?);
        trust.check_signature(folder, &sums)?;
        let listed = |name: &str| {
            let mut lines = sums.lines().filter_map(|line| line.split_once("  "));
            lines.find(|(_, file)| *file == name).and_then(|(digest, _)| parse_hex(digest)).map(Digest)
        };
        let is_intact = listed(DIRECTORY) == Some(Digest::of(&bytes));
        is_intact.then_some(()).ok_or(ArchiveError::Directory).in_file(folder)?;
        let log = DirectoryLog::decode(&bytes).map_err(|_| ArchiveError::Newer).in_file(folder)?;
        let mut shards = LiteMap::new();
        for shard in log.directory().data_shards() {
            let name = shard_folder(shard.id);
            if let Some(digest) = listed(&format!("{name}/{SUMS}")).filter(|_| folder.join(&name).exists()) {
                shards.insert(shard.id, (folder.join(name), digest));
            }
        }
        Ok(Self { folder: folder.into(), trust, directory: Some(log), shards })
    }

    /// Opens a backup of the cluster that this operator's configuration belongs to.
    pub fn of_cluster(folder: &Path, config: &Config, flags: &BackupKeys) -> Result<Self, Failure> {
        let archive = Self::open(folder, Trust::of_operator(flags, config))?;
        let (expected, found) = (config.cluster, archive.first()?.superblock().config.cluster);
        Ok((expected == found)
            .then_some(archive)
            .ok_or(ArchiveError::OtherCluster { expected, found })
            .in_file(folder)?)
    }

    pub fn directory(&self) -> Option<&DirectoryLog> {
        self.directory.as_ref()
    }

    /// See [`amend_backup`]. The backup's files stay as they are.
    pub fn amend_directory(&mut self, later: &DirectoryLog) -> Vec<Step> {
        self.directory.as_mut().map(|log| amend_backup(log, later)).unwrap_or_default()
    }

    pub fn has(&self, shard: ShardId) -> bool {
        self.shards.contains_key(&shard)
    }

    /// The shard with the lowest number, which is the only one if there is no directory.
    pub fn first(&self) -> Result<Backup, Failure> {
        self.shard(self.shards.keys().next().copied().unwrap_or(FIRST_SHARD))
    }

    pub fn shard(&self, shard: ShardId) -> Result<Backup, Failure> {
        let (folder, sums) =
            self.shards.get(&shard).ok_or(ArchiveError::Lacks(shard.0)).in_file(&self.folder)?;
        Ok(Backup::open(folder, &self.trust, Some(*sums))?)
    }
}

fn read(folder: &Path, name: &'static str) -> Result<Vec<u8>, Failure> {
    let (path, mut bytes) = (folder.join(name), Vec::new());
    path.exists().then_some(()).ok_or(ArchiveError::Unfinished(name)).in_file(folder)?;
    File::open(&path)
        .and_then(|file| file.take(FILE_MAX).read_to_end(&mut bytes))
        .map_err(cannot("read", &path))?;
    Ok(bytes)
}
