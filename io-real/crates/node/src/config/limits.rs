//! The limits of a shard, which the flags of `format` or the `shard` settings give.

use clap::Args;
use tigerchat_core::store::layout::SECTOR;
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_core::wire::retention::FOREVER;
use tigerchat_runtime::shard::UNITS_KIB;

use super::settings::EDGES_MAX;
use crate::retention::{Age, Count};

/// Overrides of the size preset.
#[derive(Debug, Args)]
#[command(next_help_heading = "Limits (the same for all replicas of the shard)")]
pub struct FormatLimits {
    /// How many of the newest messages each room keeps: a number, or `forever`. `tigerchat retention set` overrides it.
    #[arg(long, value_name = "NUMBER", default_value = "forever")]
    pub(crate) retain_messages: Count,
    /// The maximum age of messages: 30s, 15m, 12h, 90d, 8w, or `forever`. `tigerchat retention set` overrides it.
    #[arg(long, value_name = "AGE", default_value = "forever")]
    pub(crate) retain_age: Age,
    /// The limit on threads before shard release 3. Later releases have none [default: depends on --size].
    #[arg(long, value_name = "NUMBER")]
    pub threads: Option<u32>,
    /// Initial capacity for rooms, at up to 1 KiB of memory each [default: 100000; 4096 with `--size dev`].
    #[arg(long, value_name = "NUMBER")]
    pub rooms: Option<u32>,
    /// How many of the newest idempotency keys are kept to recognize retries, for at most a day, at up to 0.75 KiB of
    /// memory each [default: 262144; 32768 with `--size dev`].
    #[arg(long, value_name = "NUMBER")]
    pub keys: Option<u32>,
    /// Initial capacity for presence entries (one per user, room and edge), at up to 0.33 KiB of memory each
    /// [default: 65536; 8192 with `--size dev`].
    #[arg(long, value_name = "NUMBER")]
    pub present: Option<u32>,
    /// Maximum number of edges and operator commands that use the shard at once: up to 256, or 1024 with a --block-size of
    /// 128 or more [default: 64].
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=i64::from(EDGES_MAX)))]
    pub edges: Option<u16>,
    /// The capacity of the log in entries, an even number. At most half are replayed after a restart. Each takes
    /// --entry-size of disk space at once [default: 8192; 256 with `--size dev`].
    #[arg(long, value_name = "NUMBER")]
    pub(crate) log_entries: Option<u32>,
    /// Maximum size of history and tables. At the limit, new data is refused until retention or erasure frees space
    /// [default: 1024; 4 with `--size dev`].
    #[arg(long, value_name = "GIB")]
    pub(crate) file_max: Option<u32>,
    /// Maximum size of a log entry (one batch of requests): 64, 128, 256 or 512 [default: 128; 64 with `--size dev`].
    #[arg(long, value_name = "KIB", value_parser = sectors_of_kib)]
    pub(crate) entry_size: Option<u32>,
    /// The size of a block, the unit in which history and tables are read and repaired: 64, 128, 256 or 512, and at
    /// most --entry-size. Larger blocks mean smaller indexes, but larger cold reads, cache and growth steps [default: 64].
    #[arg(long, value_name = "KIB", value_parser = sectors_of_kib)]
    pub(crate) block_size: Option<u32>,
}

#[derive(Debug, thiserror::Error)]
#[error("expected one of {UNITS_KIB:?}, found {0}")]
struct InvalidKib(String);

fn sectors_of_kib(text: &str) -> Result<u32, InvalidKib> {
    let kib = text.parse().ok().filter(|kib| UNITS_KIB.contains(kib));
    kib.map(|kib| (kib * 1024 / SECTOR) as u32).ok_or_else(|| InvalidKib(text.into()))
}

impl FormatLimits {
    pub fn apply(&self, ShardConfig { limits, layout, sessions, .. }: &mut ShardConfig) {
        *sessions = self.edges.unwrap_or(*sessions);
        let rule = |rule| if rule == FOREVER { 0 } else { rule };
        limits.room_messages = rule(self.retain_messages.0);
        limits.room_age_s = rule(self.retain_age.0);
        limits.threads = self.threads.unwrap_or(limits.threads);
        limits.rooms = self.rooms.unwrap_or(limits.rooms);
        limits.keys = self.keys.unwrap_or(limits.keys);
        limits.present = self.present.unwrap_or(limits.present);
        layout.wal_slots = self.log_entries.unwrap_or(layout.wal_slots);
        let of_size = u64::from(layout.blocks_max) * layout.grid().block_bytes() as u64;
        let file_max = self.file_max.map_or(of_size, |gib| u64::from(gib) << 30);
        layout.slot_sectors = self.entry_size.unwrap_or(layout.slot_sectors);
        layout.block_sectors = self.block_size.unwrap_or(layout.block_sectors);
        layout.blocks_max = u32::try_from(file_max / layout.grid().block_bytes() as u64).unwrap_or(u32::MAX);
    }
}
