//! The dimensions of the forest that stores a shard's state.
//!
//! Invariant: the shape depends only on the limits and the file layout, which all replicas of a shard share,
//! because it determines what is written to which block (I34).

use super::messages::erase;
use super::tables::{self, records};
use crate::shard::limits::Limits;
use crate::store::forest::ForestShape;
use crate::store::layout::Layout;

/// Bytes of a table page: about one sector.
const PAGE_BYTES: usize = 4000;
/// Maximum number of block writes in flight.
const WRITES_IN_FLIGHT: u32 = 16;
/// One checkpoint processes `1 / ERASING_SHARE` of the erasure limit, and at least `ERASURES_PER_WORK_MIN` erasures.
const ERASING_SHARE: u32 = 16;
const ERASURES_PER_WORK_MIN: u32 = 4;
/// Maximum bytes by which a message's records exceed its command: the extra record fields and the thread entry.
const RECORD_OVERHEAD: u64 = 136;
/// Bytes of the smallest command that appends a message.
const COMMAND_BYTES_MIN: u64 = 68;
/// Typical record size in bytes, used to preallocate the memtable's record positions.
const RECORD_BYTES_TYPICAL: u64 = 256;

/// The forest shape for these limits and this data file layout.
#[must_use]
pub fn forest_shape(limits: &Limits, layout: &Layout) -> ForestShape {
    let grid = layout.grid();
    let interval = layout.interval_bytes();
    let entry = layout.entry_max() as u64;

    // The last entry of a checkpoint interval may exceed the interval's byte limit.
    let entries = interval + entry;
    let page_bytes = PAGE_BYTES.min(grid.body_max() / 2).max(tables::ROW_MAX);
    ForestShape {
        grid,
        rooms: limits.rooms + limits.threads,
        fan_out: limits.fan_out,
        record_max: records::record_max(limits.body_max),
        page_bytes: page_bytes as u32,
        tables: tables::shapes(limits, page_bytes),
        erasures_max: limits.erasures,
        erasures_per_work: (limits.erasures / ERASING_SHARE).max(ERASURES_PER_WORK_MIN),
        erasure_bytes: records::record_max(erase::BODY_MAX as u32),
        under_way: WRITES_IN_FLIGHT,
        interval_records: (interval / RECORD_BYTES_TYPICAL) as u32,
        interval_bytes: interval as u32,
        interval_bytes_max: entries + entries / COMMAND_BYTES_MIN * RECORD_OVERHEAD,
    }
}

/// Whether a shard with these limits can be kept in a data file with this layout.
#[must_use]
pub fn shape_is_sane(limits: &Limits, layout: &Layout) -> bool {
    layout.is_sane() && forest_shape(limits, layout).is_sane()
}
