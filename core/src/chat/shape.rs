//! The forest that a shard's state is kept in.
//!
//! The one law: **its shape follows from limits and layout**, which all replicas of a shard have in common, and from
//! nothing else: what is written where follows from it (I34).

use super::erase;
use super::history;
use super::tables;
use crate::shard::limits::Limits;
use crate::store::forest::ForestShape;
use crate::store::layout::Layout;

/// Bytes of a page: about a sector.
const PAGE_BYTES: usize = 4000;
/// Blocks that may be on their way to the disk.
const UNDER_WAY: u32 = 16;
/// This part of the erasures that may wait is done by one checkpoint, and so many at least.
const ERASING_SHARE: u32 = 16;
const ERASED_LEAST: u32 = 4;
/// Bytes by which the records of a message may exceed the command that brought it: what the command says once and
/// records say beside it, and the place in its thread.
const RECORD_BEYOND: u64 = 136;
/// Bytes of the shortest command that brings a message.
const COMMAND_LEAST: u64 = 68;
/// Bytes that a message is taken to have, when memory is set aside for places of messages.
const USUAL_RECORD: u64 = 256;

/// The shape of the forest for such limits in such a data file.
#[must_use]
pub fn forest_shape(limits: &Limits, layout: &Layout) -> ForestShape {
    let grid = layout.grid();
    let (interval, entry) = (layout.interval_bytes(), layout.entry_max() as u64);
    // The last entry of an interval may go beyond its bytes.
    let entries = interval + entry;
    let page_bytes = PAGE_BYTES.min(grid.body_max() / 2).max(tables::ROW_MAX);
    ForestShape {
        grid,
        rooms: limits.rooms + limits.threads,
        fan_out: limits.fan_out,
        record_max: history::record_max(limits.body_max),
        page_bytes: page_bytes as u32,
        tables: tables::shapes(limits, page_bytes),
        erasures_max: limits.erasures,
        erasures_per_work: (limits.erasures / ERASING_SHARE).max(ERASED_LEAST),
        erasure_bytes: history::record_max(erase::BODY_MAX as u32),
        under_way: UNDER_WAY,
        interval_records: (interval / USUAL_RECORD) as u32,
        interval_bytes: interval as u32,
        interval_bytes_max: entries + entries / COMMAND_LEAST * RECORD_BEYOND,
    }
}

/// Whether a shard with these limits can be kept in a data file with this layout.
#[must_use]
pub fn shape_is_sane(limits: &Limits, layout: &Layout) -> bool {
    layout.is_sane() && forest_shape(limits, layout).is_sane()
}
