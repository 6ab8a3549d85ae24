//! A replica's data file before it runs: its sizes, formatting it, and reading its superblock.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use tigerchat_core::chat::{Limits, shape_is_sane};
use tigerchat_core::errors::{Entry, ErrorCode};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::{Layout, SUPERBLOCK_ZONE};
use tigerchat_core::store::superblock::{ShardConfig, Superblock};
use tigerchat_core::types::{Address, ClusterId, ReplicaId, ShardId};

use crate::crypto::keys::{self, MasterKey};
use crate::disk;

/// The only shard until there is a directory.
pub const SHARD: ShardId = ShardId(1);

/// What entries and blocks may be formatted with. The least holds three of the largest messages.
pub const UNITS_KIB: [usize; 4] = [64, 128, 256, 512];
/// Bytes of the largest payload that any shard sends.
pub const PAYLOAD_MAX: usize = UNITS_KIB[UNITS_KIB.len() - 1] * 1024;

/// Random bytes from the operating system.
pub fn entropy<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the operating system has randomness");
    bytes
}

/// Sizes of a data file. What it takes at once is made by `format`; the rest as history grows, and is never given back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Size {
    /// 16 MiB at once, then 4 MiB at a time, up to 4 GiB: for a developer's machine.
    Dev,
    /// 1 GiB at once, then 64 MiB at a time, up to 1 TiB: for production.
    Standard,
}

/// What `format` decides for a replica.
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

/// Whether a data file has as many bytes as it must have to be of use. What is missing behind them are damaged blocks, which
/// other replicas repair.
pub fn must_be_as_long(expected: u64, found: u64) -> Result<(), String> {
    if found >= expected {
        return Ok(());
    }
    let Entry { message, action, .. } = ErrorCode::CutShort.entry();
    let what = format!("expected at least {expected} bytes, found {found}: {message} ({action})");
    Err(keys::numbered(ErrorCode::CutShort, what))
}

/// What the first bytes of a data file say, up to [`SUPERBLOCK_ZONE`] of them.
pub fn superblock_in(zone: &[u8]) -> Result<Superblock, String> {
    Superblock::open(zone).map_err(|error| {
        // A short file may be anything; with a superblock it is what is left of one of ours.
        let is_ours = Superblock::read_copies(zone).iter().any(Result::is_ok);
        let cut = must_be_as_long(SUPERBLOCK_ZONE as u64, zone.len() as u64);
        cut.err().filter(|_| is_ours).unwrap_or_else(|| error.to_string())
    })
}

/// What the superblock of a data file says.
pub fn superblock_of(path: &Path) -> Result<Superblock, String> {
    let mut zone = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SUPERBLOCK_ZONE as u64).read_to_end(&mut zone));
    read.map_err(|error| {
        format!("{}: expected a data file: {error}: make one with `tigerchat format`", path.display())
    })?;
    superblock_in(&zone).map_err(|error| format!("{}: {error}", path.display()))
}

/// The same as another replica of the cluster has.
pub fn config_like(path: &Path, cluster: ClusterId, replica: ReplicaId) -> Result<ShardConfig, String> {
    let config = superblock_of(path)?.config;
    if config.cluster != cluster {
        let (path, found) = (path.display(), config.cluster);
        return Err(format!("{path}: expected a replica of cluster {cluster}, found one of {found}"));
    }
    Ok(ShardConfig { replica, ..config })
}

/// The members that another replica of a shard was formatted with, if this one is to be among them.
pub fn founders_like(path: &Path, replica: ReplicaId) -> Result<Members, String> {
    let members = superblock_of(path)?.members;
    if members.number == 0 && members.get(replica).is_some() {
        return Ok(members);
    }
    let first: Vec<u16> = members.ids().filter(|_| members.number == 0).map(|id| id.0).collect();
    Err(format!(
        "{}: expected --standby, or one of the first replicas of a shard that has not changed its members, found replica {} \
         (first ones: {first:?})",
        path.display(),
        replica.0
    ))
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
    "expected sizes that fit each other (an even number of log entries, {entries} at least, blocks no larger than entries, \
     three of the largest messages in a block, no more than 2^24 rooms and threads, 1 to 2^24 keys and present), found \
     {layout:?} with bodies of up to {} bytes, {} rooms, {} threads, {} keys and {} present",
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

/// The same, with the file's name in the error.
pub fn must_fit(path: &Path, config: &ShardConfig) -> Result<(), String> {
    check_sizes(config).map_err(|error| format!("{}: {error}", path.display()))
}

/// The master key that a new data file is sealed with. None if it is not to be: that has to be said, but of a developer's.
pub fn key_for(
    config: &ShardConfig,
    flag: Option<&Path>,
    is_unsealed: bool,
) -> Result<Option<MasterKey>, String> {
    if is_unsealed {
        return Ok(None);
    }
    match MasterKey::find(flag)? {
        None if !is_dev(config) => Err(keys::missing(
            &"expected a master key to seal the file with, found none (`tigerchat key make FILE` makes one; --unsealed \
              leaves the file as anybody can read it who has the disk)",
        )),
        key => Ok(key),
    }
}

/// Whether a file is one of those that nobody minds to lose, or to show. By how many blocks it grows can't be chosen
/// but by the size.
pub fn is_dev(config: &ShardConfig) -> bool {
    let dev = shard_config(config.cluster, config.replica, Size::Dev).layout;
    config.layout.grid_step == dev.grid_step
}

/// Makes a replica's data file, sealed if there is a key.
pub fn format(
    path: &Path,
    config: &ShardConfig,
    members: Members,
    key: Option<&MasterKey>,
) -> Result<(), String> {
    must_fit(path, config)?;
    let envelope = key.map(|key| key.envelope(config));
    let zone = Superblock { envelope, ..Superblock::format(config.clone(), members) }.zone();
    disk::format(path, &zone, config.layout.hot_size())
}

pub fn replica_address(replica: u16) -> Address {
    Address::Replica { shard: SHARD, replica: ReplicaId(replica) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_size_that_is_offered_can_be_made_and_has_the_sizes_that_its_help_says() {
        for (size, fixed, step, most) in [(Size::Dev, 16, 4, 4 << 10), (Size::Standard, 1024, 64, 1 << 20)] {
            let config = shard_config(ClusterId(1), ReplicaId(0), size);
            assert_eq!(must_fit(Path::new("file"), &config), Ok(()));
            let layout = config.layout;
            let mib = |bytes: u64| bytes >> 20;
            assert_eq!(mib(layout.hot_size()), fixed);
            assert_eq!(mib(layout.grid().file_size(1) - layout.hot_size()), step);
            assert_eq!(mib(layout.file_size_max() - layout.hot_size()), most);
        }
    }

    #[test]
    fn sizes_that_do_not_fit_each_other_are_refused_before_a_file_is_made() {
        let path = std::env::temp_dir().join(format!("tigerchat-test-sizes-{}", std::process::id()));
        let sound = shard_config(ClusterId(1), ReplicaId(0), Size::Dev);
        let odd = Layout { wal_slots: 255, ..sound.layout };
        let cramped = Layout { block_sectors: 1, ..sound.layout };
        for layout in [odd, cramped] {
            let config = ShardConfig { layout, ..sound.clone() };
            let error = format(&path, &config, Members::first(3, 2).expect("a majority"), None).unwrap_err();
            assert!(error.contains("expected sizes that fit each other"), "{error}");
            assert!(!path.exists());
        }
    }
}
