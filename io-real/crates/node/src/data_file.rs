//! A replica's data file before it runs: its sizes, formatting it, and reading its superblock.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use tigerchat_core::chat::{Limits, shape_is_sane};
use tigerchat_core::errors::{Entry, ErrorCode};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::{Layout, SUPERBLOCK_ZONE};
use tigerchat_core::store::superblock::{OpenError, ShardConfig, Superblock};
use tigerchat_core::types::{ClusterId, ReplicaId};
use tigerchat_runtime::crypto::keys::{KeyError, MasterKey};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{InFile, InFileExt as _, numbered};
use tigerchat_runtime::shard::SHARD;

/// Why a data file cannot be used. The caller adds its path.
#[derive(Debug, thiserror::Error)]
pub enum DataFileError {
    #[error("expected a data file: {0}: create one with `tigerchat format`")]
    Missing(io::Error),
    #[error("cannot read: {0}")]
    Read(#[from] io::Error),
    #[error("{}", cut_short(*expected, *found))]
    CutShort { expected: u64, found: u64 },
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Sizes(#[from] UnfitSizes),
    #[error("expected a replica of cluster {expected}, found one of cluster {found}")]
    OtherCluster { expected: ClusterId, found: ClusterId },
    #[error(
        "expected --standby, or an initial replica of a shard whose membership has never changed, found replica \
         {replica} (initial replicas: {founders:?})"
    )]
    NotFounder { replica: u16, founders: Vec<u16> },
}

fn cut_short(expected: u64, found: u64) -> String {
    let Entry { message, action, .. } = ErrorCode::CutShort.entry();
    let what = format!("expected at least {expected} bytes, found {found}: {message} ({action})");
    numbered(ErrorCode::CutShort, what)
}

#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    #[error(transparent)]
    Sizes(#[from] InFile<UnfitSizes>),
    #[error(transparent)]
    Disk(#[from] InFile<disk::CreateError>),
}

/// A size preset. `format` allocates the fixed part; the rest grows with history and never shrinks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Size {
    /// For development: starts at 16 MiB and grows in steps of 4 MiB, up to 4 GiB.
    Dev,
    /// For production: starts at 1 GiB and grows in steps of 64 MiB, up to 1 TiB.
    Standard,
}

/// The default configuration of a replica for a size preset.
pub fn shard_config(cluster: ClusterId, replica: ReplicaId, size: Size) -> ShardConfig {
    let block_sectors = 16;
    let (limits, layout) = match size {
        Size::Dev => {
            let (wal_slots, slot_sectors) = (256, 16);
            let (blocks_max, grid_step) = (1 << 16, 64);
            (Limits::dev(), Layout { wal_slots, slot_sectors, block_sectors, blocks_max, grid_step })
        }
        Size::Standard => {
            let (wal_slots, slot_sectors) = (8192, 32);
            let (blocks_max, grid_step) = (1 << 24, 1024);
            (Limits::default(), Layout { wal_slots, slot_sectors, block_sectors, blocks_max, grid_step })
        }
    };
    ShardConfig { cluster, shard: SHARD, replica, pipeline: 8, sessions: 64, window: 8, layout, limits }
}

/// Checks that the file has its fixed part. Anything missing after that counts as damaged blocks, which peers repair.
pub fn check_length(expected: u64, found: u64) -> Result<(), DataFileError> {
    if found >= expected { Ok(()) } else { Err(DataFileError::CutShort { expected, found }) }
}

/// Decodes the superblock from the first bytes of a data file, up to [`SUPERBLOCK_ZONE`] of them.
pub fn superblock_in(zone: &[u8]) -> Result<Superblock, DataFileError> {
    Superblock::open(zone).map_err(|error| {
        // A short file is a truncated data file only if it has a valid copy of the superblock.
        let is_ours = Superblock::read_copies(zone).iter().any(Result::is_ok);
        let cut = check_length(SUPERBLOCK_ZONE as u64, zone.len() as u64);
        cut.err().filter(|_| is_ours).unwrap_or_else(|| error.into())
    })
}

/// Reads the superblock of a data file.
pub fn superblock_of(path: &Path) -> Result<Superblock, InFile<DataFileError>> {
    let mut zone = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SUPERBLOCK_ZONE as u64).read_to_end(&mut zone));
    read.map_err(DataFileError::Missing).and_then(|_| superblock_in(&zone)).in_file(path)
}

/// The configuration of the data file at `path`, which must belong to `cluster`, for another replica.
pub fn config_like(
    path: &Path,
    cluster: ClusterId,
    replica: ReplicaId,
) -> Result<ShardConfig, InFile<DataFileError>> {
    let config = superblock_of(path)?.config;
    if config.cluster != cluster {
        return Err(DataFileError::OtherCluster { expected: cluster, found: config.cluster }).in_file(path);
    }
    Ok(ShardConfig { replica, ..config })
}

/// The initial members of the data file at `path`, which must include `replica`.
pub fn founders_like(path: &Path, replica: ReplicaId) -> Result<Members, InFile<DataFileError>> {
    let members = superblock_of(path)?.members;
    if members.number == 0 && members.get(replica).is_some() {
        return Ok(members);
    }
    let founders = members.ids().filter(|_| members.number == 0).map(|id| id.0).collect();
    Err(DataFileError::NotFounder { replica: replica.0, founders }).in_file(path)
}

#[derive(Debug, thiserror::Error)]
#[error("expected a replication quorum of {} to {replicas}, found {quorum}", replicas.min(&2))]
pub struct UnsafeQuorum {
    replicas: u8,
    quorum: u8,
}

/// The voters of a new shard. The quorum is a majority unless it is given.
pub fn founders(replicas: u8, quorum: Option<u8>) -> Result<Members, UnsafeQuorum> {
    let quorum = quorum.unwrap_or(replicas / 2 + 1);
    // A single copy would be lost with one disk.
    let is_durable = quorum > 1 || replicas == 1;
    Members::first(replicas, quorum).filter(|_| is_durable).ok_or(UnsafeQuorum { replicas, quorum })
}

#[derive(Debug, thiserror::Error)]
#[error(
    "expected sizes that fit each other (an even number of at least {entries} log entries, blocks no larger than \
     entries, space for three of the largest messages in a block, at most 2^24 rooms and threads, 1 to 2^24 keys and \
     presence entries), found {layout:?} with bodies of up to {} bytes, {} rooms, {} threads, {} keys and {} \
     presence entries",
    limits.body_max, limits.rooms, limits.threads, limits.keys, limits.present
)]
pub struct UnfitSizes {
    entries: u32,
    layout: Layout,
    limits: Limits,
}

/// Whether a shard's state can be kept in a file of these sizes.
pub fn check_sizes(config: &ShardConfig) -> Result<(), UnfitSizes> {
    let ShardConfig { limits, layout, pipeline, .. } = *config;
    // The log holds the entries in flight besides those that are not checkpointed yet.
    let entries = 2 * u32::from(pipeline);
    let fits = layout.wal_slots >= entries && limits.is_sane() && shape_is_sane(&limits, &layout);
    if fits { Ok(()) } else { Err(UnfitSizes { entries, layout, limits }) }
}

/// The master key that encrypts a new data file. Only a file of size `dev` may go without a key and without `--unsealed`.
pub fn key_for(
    config: &ShardConfig,
    flag: Option<&Path>,
    is_unsealed: bool,
) -> Result<Option<MasterKey>, KeyError> {
    if is_unsealed {
        return Ok(None);
    }
    match MasterKey::find(flag)? {
        None if !is_dev(config) => Err(KeyError::MissingForNewFile),
        key => Ok(key),
    }
}

/// Whether a file was formatted with `--size dev`. The growth step shows it, because no flag overrides that.
pub fn is_dev(config: &ShardConfig) -> bool {
    let dev = shard_config(config.cluster, config.replica, Size::Dev).layout;
    config.layout.grid_step == dev.grid_step
}

/// Whether a file is to be formatted at `path`. A dangling link or an unreadable folder is no reason for that.
pub fn is_absent(path: &Path) -> bool {
    path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

pub fn create_folder_of(path: &Path) -> Result<(), InFile<disk::CreateError>> {
    let Some(folder) = path.parent() else { return Ok(()) };
    disk::create_private_folder(folder).map_err(disk::CreateError::Create).in_file(folder)
}

/// Creates a replica's data file, encrypted if there is a key.
pub fn format(
    path: &Path,
    config: &ShardConfig,
    members: Members,
    key: Option<&MasterKey>,
) -> Result<(), CreateError> {
    check_sizes(config).in_file(path)?;
    let envelope = key.map(|key| key.envelope(config));
    let zone = Superblock { envelope, ..Superblock::format(config.clone(), members) }.zone();
    Ok(disk::format(path, &zone, config.layout.hot_size())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_size_preset_is_valid_and_matches_its_help() {
        for (size, fixed, step, most) in [(Size::Dev, 16, 4, 4 << 10), (Size::Standard, 1024, 64, 1 << 20)] {
            let config = shard_config(ClusterId(1), ReplicaId(0), size);
            check_sizes(&config).unwrap();
            let layout = config.layout;
            let mib = |bytes: u64| bytes >> 20;
            assert_eq!(mib(layout.hot_size()), fixed);
            assert_eq!(mib(layout.grid().file_size(1) - layout.hot_size()), step);
            assert_eq!(mib(layout.file_size_max() - layout.hot_size()), most);
        }
    }

    #[test]
    fn inconsistent_sizes_are_refused_before_formatting() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let sound = shard_config(ClusterId(1), ReplicaId(0), Size::Dev);
        let odd = Layout { wal_slots: 255, ..sound.layout };
        let cramped = Layout { block_sectors: 1, ..sound.layout };
        for layout in [odd, cramped] {
            let config = ShardConfig { layout, ..sound.clone() };
            let error = format(&path, &config, Members::first(3, 2).expect("a majority"), None).unwrap_err();
            assert!(error.to_string().contains("expected sizes that fit each other"), "{error}");
            assert!(!path.exists());
        }
    }
}
