//! What the sizes of a shard ask of the machine that a replica of it runs on.
//!
//! The one law: **what could not be served when it is full is refused before there is a file**: sizes never change.

mod memory_limit;

use std::path::Path;

use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_core::vsr::CACHED_MAX;

use self::memory_limit::memory_limit;
use crate::server::launch::must_fit;

const MIB: u64 = 1 << 20;
/// Bytes that one of each takes at most: its rows in the pages of the state, copies of these while a checkpoint is made, and
/// what finds them (`docs/storage.md`, "What it costs").
const ROOM: u64 = 847;
/// The same where names of rooms have no table of their own.
const ROOM_WITH_NAME: u64 = 1026;
const KEY: u64 = 746;
const PRESENT: u64 = 326;
const THREAD: u64 = 180;
/// Buffers of the size of an entry that are in use at a time, as a rule.
const BUFFERS: u64 = 256;

/// Bytes of memory that a replica takes when its tables are full; the index of its history comes besides.
pub fn memory(config: &ShardConfig) -> u64 {
    let Limits { rooms, keys, present, threads, .. } = config.limits;
    let room = if config.limits.names { ROOM } else { ROOM_WITH_NAME };
    let rows = [(rooms, room), (keys, KEY), (present, PRESENT), (threads, THREAD)];
    let tables: u64 = rows.iter().map(|(count, bytes)| u64::from(*count) * bytes).sum();
    // Messages of two intervals, and where they lie.
    let messages = 3 * config.layout.interval_bytes();
    let cache = (CACHED_MAX * config.layout.grid().block_bytes()) as u64;
    tables + messages + cache + BUFFERS * config.layout.entry_max() as u64
}

/// The same, for people.
pub fn memory_shown(config: &ShardConfig) -> String {
    format!("{} MiB", memory(config).div_ceil(MIB))
}

/// Whether a replica of these sizes can do its work on this machine.
pub fn must_do(path: &Path, config: &ShardConfig) -> Result<(), String> {
    must_fit(path, config)?;
    let done = must_have_memory(config, memory_limit()).and_then(|()| must_leave_room(config));
    done.map_err(|why| format!("{}: {why}", path.display()))
}

fn must_leave_room(config: &ShardConfig) -> Result<(), String> {
    let chat = Chat::new(config.limits, &config.layout);
    let (set_aside, most) = (chat.forest().blocks_wanted(0), u64::from(config.layout.blocks_max));
    if set_aside > most / 2 {
        let block = config.layout.grid().block_bytes() as u64;
        return Err(format!(
            "expected sizes that leave half of the file for messages, found tables that need {} MiB of at most {}: fewer rooms \
             or keys, or a larger --size",
            set_aside * block / MIB,
            most * block / MIB
        ));
    }
    Ok(())
}

fn must_have_memory(config: &ShardConfig, here: Option<u64>) -> Result<(), String> {
    match here {
        Some(here) if memory(config) > here => {
            let Limits { rooms, keys, present, threads, .. } = config.limits;
            Err(format!(
                "expected sizes that fit the memory of this machine or container, {} MiB, found such as may take {}: {rooms} rooms take {} \
                 MiB, {keys} keys {}, {present} present {}, {threads} threads {}",
                here / MIB,
                memory_shown(config),
                u64::from(rooms) * ROOM / MIB,
                u64::from(keys) * KEY / MIB,
                u64::from(present) * PRESENT / MIB,
                u64::from(threads) * THREAD / MIB
            ))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::types::{ClusterId, ReplicaId};

    use super::*;
    use crate::server::launch::{Size, shard_config};

    const MANY: u32 = 4_000_000;

    fn with(size: Size, change: impl Fn(&mut Limits)) -> ShardConfig {
        let mut config = shard_config(ClusterId(1), ReplicaId(0), size);
        change(&mut config.limits);
        config
    }

    /// Bytes of virtual memory that this process has.
    #[cfg(target_os = "linux")]
    fn asked_for() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let size = status.lines().find_map(|line| line.strip_prefix("VmSize:")?.strip_suffix("kB"));
        1024 * size.unwrap().trim().parse::<u64>().unwrap()
    }

    /// Memory is measured for the whole process, so each table is far larger than what other tests allocate meanwhile. Copies
    /// of pages come later, and are up to half of the estimate.
    #[cfg(target_os = "linux")]
    fn each_row_takes_the_estimated_memory() {
        let few = with(Size::Dev, |_| {});
        for change in [
            |limits: &mut Limits| limits.rooms = MANY,
            |limits: &mut Limits| limits.keys = MANY,
            |limits: &mut Limits| limits.present = MANY,
            |limits: &mut Limits| limits.threads = MANY,
        ] {
            let many = with(Size::Dev, change);
            let said = memory(&many) - memory(&few);
            let before = asked_for();
            let chat = Chat::new(many.limits, &many.layout);
            let taken = asked_for() - before;
            assert!((said * 2 / 5..said).contains(&taken), "{said} said, {taken} taken: {:?}", many.limits);
            drop(chat);
        }
    }

    /// One test, because the large tables of the second part would disturb the measurement of the first.
    #[test]
    fn memory_is_estimated_and_sizes_that_could_not_be_served_are_refused() {
        #[cfg(target_os = "linux")]
        each_row_takes_the_estimated_memory();

        let path = Path::new("file");
        for size in [Size::Dev, Size::Standard] {
            assert_eq!(must_do(path, &with(size, |_| {})), Ok(()));
            assert_eq!(must_have_memory(&with(size, |_| {}), Some(1 << 30)), Ok(()));
        }
        let large = with(Size::Standard, |limits| limits.rooms = 3_000_000);
        let why = must_have_memory(&large, Some(1 << 30)).unwrap_err();
        assert!(why.contains("1024 MiB") && why.contains("3000000 rooms take 2423 MiB"), "{why}");
        assert_eq!(must_have_memory(&large, None), Ok(()), "who knows");
        let cramped = with(Size::Dev, |limits| limits.rooms = MANY);
        assert!(must_leave_room(&cramped).unwrap_err().contains("leave half of the file for messages"));
        let none = with(Size::Dev, |limits| limits.rooms = 0);
        assert!(must_do(path, &none).unwrap_err().contains("expected sizes that fit each other"));
    }
}
