//! The memory and disk space that a shard's limits require.
//!
//! Invariant: limits that could not be served at full load are refused before the file exists, because they can
//! never be lowered.

mod memory_limit;

use std::path::Path;

use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::directory::Sizes;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_core::vsr::CACHED_MAX;
use tigerchat_core::vsr::edges::limit::{USUAL_EDGES, ceiling, memory_per_edge};
use tigerchat_runtime::error::{InFile, InFileExt as _};

use self::memory_limit::memory_limit;
use crate::data_file::{UnfitSizes, check_sizes};

const MIB: u64 = 1 << 20;
/// The most bytes that one row takes: in the pages of the state, in their copies during a checkpoint, and in the
/// indexes (`docs/operating/sizing.md`).
const ROOM: u64 = 847;
/// The same for formats in which room names have no table of their own.
const ROOM_WITH_NAME: u64 = 1026;
const KEY: u64 = 746;
const PRESENT: u64 = 326;
const THREAD: u64 = 180;
/// The usual number of entry-sized buffers in use at once, with up to [`USUAL_EDGES`] edges.
const BUFFERS: u64 = 256;
/// An idle TLS connection takes 13 KiB. The rest is for its share of the pools, and for its socket, which a container pays for too.
const CONNECTION: u64 = 32 << 10;
/// The memory of a process without replicas and clients.
const BASE_MIB: u64 = 64;
/// The default cache has at least one part for this many of the replicas' memory, because writes depend on cached rows.
const CACHE_FLOOR_SHARE: u64 = 7;

#[derive(Debug, thiserror::Error)]
pub enum CapacityError {
    #[error(transparent)]
    Sizes(#[from] UnfitSizes),
    #[error(
        "expected sizes that leave half of the file for messages, found tables that need {} MiB of at most {} MiB: \
         choose fewer rooms or keys, or a larger --size",
        tables / MIB, file / MIB
    )]
    Space { tables: u64, file: u64 },
    #[error(transparent)]
    Edges(#[from] TooManyEdges),
    #[error(
        "expected sizes that fit the {} MiB of memory of this machine or container, found sizes that need up to {} \
         MiB: {}",
        available / MIB, needed.div_ceil(MIB), breakdown(limits)
    )]
    Memory { available: u64, needed: u64, limits: Limits },
}

#[derive(Debug, thiserror::Error)]
#[error(
    "expected at most {most} edges, whose sessions fit in a checkpoint, found {found}: choose larger blocks"
)]
pub struct TooManyEdges {
    most: u16,
    found: u16,
}

pub(crate) fn check_edges(config: &ShardConfig) -> Result<(), TooManyEdges> {
    let most = ceiling(config);
    let found = config.sessions;
    if found <= most { Ok(()) } else { Err(TooManyEdges { most, found }) }
}

fn breakdown(limits: &Limits) -> String {
    let Limits { rooms, keys, present, threads, .. } = *limits;
    let rows = [
        (rooms, "rooms", ROOM),
        (keys, "keys", KEY),
        (present, "presence entries", PRESENT),
        (threads, "threads", THREAD),
    ];
    rows.map(|(count, name, bytes)| format!("{count} {name} take {} MiB", u64::from(count) * bytes / MIB))
        .join(", ")
}

/// The bytes of memory that a replica needs when its tables are full, without the index of its history.
pub fn memory(config: &ShardConfig) -> u64 {
    let Limits { rooms, keys, present, threads, .. } = config.limits;
    let room = if config.limits.names { ROOM } else { ROOM_WITH_NAME };
    let rows = [(rooms, room), (keys, KEY), (present, PRESENT), (threads, THREAD)];
    let tables: u64 = rows.iter().map(|(count, bytes)| u64::from(*count) * bytes).sum();
    // The messages of two checkpoint intervals, and their index.
    let messages = 3 * config.layout.interval_bytes();
    let cache = (CACHED_MAX * config.layout.grid().block_bytes()) as u64;
    let buffers = BUFFERS * config.layout.entry_max() as u64;
    let edge = memory_per_edge(config);
    tables + messages + cache + buffers + u64::from(config.sessions.saturating_sub(USUAL_EDGES)) * edge
}

/// A shard's sizes as the directory records them.
pub fn sizes(config: &ShardConfig) -> Sizes {
    Sizes::of(config, u32::try_from(memory(config).div_ceil(MIB)).unwrap_or(u32::MAX))
}

/// The memory for all replicas of a node. The rest is left to its edge and the operating system.
pub fn default_budget_mib() -> u64 {
    memory_limit().map_or(u32::MAX.into(), |bytes| bytes / MIB * 4 / 5)
}

/// The memory for block caches: a quarter of the replicas' budget. Above a floor, it takes none that replicas or
/// client connections may need.
pub fn default_cache_mib(budget_mib: u64, replicas_mib: u64, connections: u32) -> u64 {
    let unplanned = unplanned_mib(memory_limit(), replicas_mib, connections);
    unplanned.max(replicas_mib / CACHE_FLOOR_SHARE).min(budget_mib / 4)
}

/// What replicas and connections leave of `limit` bytes. An unknown limit leaves nothing.
fn unplanned_mib(limit: Option<u64>, replicas_mib: u64, connections: u32) -> u64 {
    let planned = (replicas_mib + BASE_MIB) * MIB + u64::from(connections) * CONNECTION;
    limit.unwrap_or(0).saturating_sub(planned) / MIB
}

/// The client connections that fit in the memory that replicas leave to an edge.
pub(crate) fn connections(replicas_mib: u64) -> u32 {
    memory_limit().map_or(u32::MAX, |limit| {
        let left = limit.saturating_sub((replicas_mib + BASE_MIB) * MIB).max(limit / 10);
        u32::try_from(left / CONNECTION).unwrap_or(u32::MAX)
    })
}

/// [`memory`], formatted for output.
pub fn memory_shown(config: &ShardConfig) -> String {
    format!("{} MiB", memory(config).div_ceil(MIB))
}

/// Checks that a replica with these sizes can run on this machine.
pub fn check(path: &Path, config: &ShardConfig) -> Result<(), InFile<CapacityError>> {
    check_sizes(config).map_err(CapacityError::from).in_file(path)?;
    check_edges(config).map_err(CapacityError::from).in_file(path)?;
    check_memory(config, memory_limit()).and_then(|()| check_space(config)).in_file(path)
}

fn check_space(config: &ShardConfig) -> Result<(), CapacityError> {
    let chat = Chat::new(config.limits, &config.layout);
    let (reserved, most) = (chat.forest().blocks_wanted(0), u64::from(config.layout.blocks_max));
    if reserved > most / 2 {
        let block = config.layout.grid().block_bytes() as u64;
        return Err(CapacityError::Space { tables: reserved * block, file: most * block });
    }
    Ok(())
}

fn check_memory(config: &ShardConfig, available: Option<u64>) -> Result<(), CapacityError> {
    let needed = memory(config);
    match available {
        Some(available) if needed > available => {
            Err(CapacityError::Memory { available, needed, limits: config.limits })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::types::{ClusterId, ReplicaId};

    use super::*;
    use crate::data_file::{Size, shard_config};

    const MANY: u32 = 4_000_000;

    fn with(size: Size, change: impl Fn(&mut Limits)) -> ShardConfig {
        let mut config = shard_config(ClusterId(1), ReplicaId(0), size);
        change(&mut config.limits);
        config
    }

    /// Bytes of virtual memory that this process has.
    #[cfg(target_os = "linux")]
    fn virtual_memory() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let size = status.lines().find_map(|line| line.strip_prefix("VmSize:")?.strip_suffix("kB"));
        1024 * size.unwrap().trim().parse::<u64>().unwrap()
    }

    /// Copies of pages come later, and are up to half of the estimate.
    #[test]
    #[cfg(target_os = "linux")]
    fn each_row_takes_the_estimated_memory() {
        if !crate::own_process::is_own_process() {
            return;
        }
        let few = with(Size::Dev, |_| {});
        for change in [
            |limits: &mut Limits| limits.rooms = MANY,
            |limits: &mut Limits| limits.keys = MANY,
            |limits: &mut Limits| limits.present = MANY,
            |limits: &mut Limits| limits.threads = MANY,
        ] {
            let many = with(Size::Dev, change);
            let estimated = memory(&many) - memory(&few);
            let before = virtual_memory();
            let chat = Chat::new(many.limits, &many.layout);
            let taken = virtual_memory() - before;

            // A room's packed rows also come later, when they are written.
            let least = if many.limits.rooms == MANY { estimated / 5 } else { estimated * 2 / 5 };
            assert!(
                (least..estimated).contains(&taken),
                "{estimated} estimated, {taken} taken: {:?}",
                many.limits
            );
            drop(chat);
        }
    }

    #[test]
    fn the_default_cache_takes_no_memory_that_is_planned_otherwise() {
        assert_eq!(unplanned_mib(Some(2 << 30), 443, 100_000), 0);
        assert_eq!(unplanned_mib(Some(2 << 30), 443, 32_000), 541);
        assert_eq!(unplanned_mib(None, 443, 0), 0);
        assert_eq!(default_cache_mib(100, 0, 0), 25);
        assert_eq!(default_cache_mib(1_600, 443, u32::MAX), 63, "the floor");
    }

    #[test]
    fn sizes_that_could_not_be_served_are_refused() {
        let path = Path::new("file");
        for size in [Size::Dev, Size::Standard] {
            check(path, &with(size, |_| {})).unwrap();
            check_memory(&with(size, |_| {}), Some(1 << 30)).unwrap();
        }
        let large = with(Size::Standard, |limits| limits.rooms = 3_000_000);
        let why = check_memory(&large, Some(1 << 30)).unwrap_err().to_string();
        assert!(why.contains("1024 MiB") && why.contains("3000000 rooms take 2423 MiB"), "{why}");
        check_memory(&large, None).expect("an unknown limit refuses nothing");
        let cramped = with(Size::Dev, |limits| limits.rooms = MANY);
        assert!(
            check_space(&cramped).unwrap_err().to_string().contains("leave half of the file for messages")
        );
        let none = with(Size::Dev, |limits| limits.rooms = 0);
        assert!(check(path, &none).unwrap_err().to_string().contains("expected sizes that fit each other"));
    }
}
