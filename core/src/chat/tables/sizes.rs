//! The sizes of the tables, and the numbers that rooms and lanes have in history.
//!
//! Invariant: all sizes follow from the forest's steps of growth. In history, the rooms of `format` come first,
//! then its lanes, and then the rooms and lanes of each step in order.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use super::{
    AnnotationRow, AuthorRow, BytesRow, Counters, DeletionRow, Details, GlobalRow, KeyRow, LongNameRow, Mark,
    MemberRow, NAMES, Origin, PersonRow, ROOM, ROOM_WITH_NAME, ROOMS, RULES, RevocationRow, Row as _,
    SettingsRow, StayRow, TenantRow, ThreadRow, change_shapes, has_changes,
};
use crate::chat::ids::RoomId;
use crate::shard::limits::{Limits, MARKS};
use crate::store::forest::Forest;
use crate::store::pages::TableShape;
use crate::wire::chat::ROOM_NAME_MAX;
use crate::wire::rooms::Capacity;
use crate::wire::rules::Rules;

pub(crate) const TABLE_MAX: u32 = 1 << 24;
/// Bytes of the largest row that `format` creates.
pub(crate) const ROW_MAX: usize = RULES + *MARKS.end() as usize * size_of::<Mark>();
const _: () = assert!(ROW_MAX >= ROOM_WITH_NAME && ROW_MAX >= size_of::<KeyRow>());

/// The table shapes for these limits and this page size, indexed by table number.
pub(crate) fn shapes(limits: &Limits, page_bytes: usize) -> Vec<TableShape> {
    let table = |slot_bytes: usize, slots| TableShape { slot_bytes: slot_bytes as u32, slots };
    let names = limits.rooms as usize * ROOM_NAME_MAX;
    let (room, names) =
        if limits.names { (ROOM, names.div_ceil(page_bytes) as u32) } else { (ROOM_WITH_NAME, 0) };

    vec![
        table(room, limits.rooms),
        KeyRow::shape(limits.keys),
        AuthorRow::shape(limits.keys),
        PersonRow::shape(limits.present),
        StayRow::shape(limits.present),
        Counters::shape(1),
        ThreadRow::shape(if limits.threads == 0 { 0 } else { limits.threads + 1 }),
        table(
            RULES + limits.marks as usize * size_of::<Mark>(),
            if limits.marks == 0 { 0 } else { limits.rooms },
        ),
        TenantRow::shape(limits.tenants),
        table(page_bytes, names),
    ]
}

/// Adds small tables that a feature needs at its first use. Tables never shrink, so a refusal at the limit would be final.
pub(crate) fn add_late(forest: &mut Forest, rules: &Rules, shapes: &[TableShape], share: u64) -> bool {
    if rules.late_tables_exceed_limit {
        forest.grow_past_limit(shapes, share)
    } else {
        forest.grow(forest.rooms(), shapes, share)
    }
}

/// All tables for these sizes. `settings` and `deletions` are as many as the rooms, unless they had to begin smaller.
pub(crate) fn extended_shapes(
    formatted: Limits,
    forest: &Forest,
    sizes: Capacity,
    [settings, deletions]: [u32; 2],
) -> Vec<TableShape> {
    let Capacity { rooms, members, keys, threads, present, annotations, revocations } = sizes;
    let limits = Limits { rooms, keys, threads, present, ..formatted };
    let mut shapes = shapes(&limits, forest.shape().page_bytes as usize);
    shapes[NAMES] = forest.shape().tables[NAMES];
    shapes.extend([
        Details::shape(rooms),
        Origin::shape(rooms),
        SettingsRow::shape(settings),
        MemberRow::shape(members),
        AnnotationRow::shape(annotations),
        RevocationRow::shape(revocations),
    ]);

    shapes.extend(Some(forest.slots(LongNameRow::TABLE)).filter(|slots| *slots > 0).map(LongNameRow::shape));
    shapes.extend(change_shapes(rooms, deletions).into_iter().filter(|_| deletions > 0));
    if forest.slots(BytesRow::TABLE) > 0 {
        add_bytes_shape(&mut shapes, rooms);
    }

    shapes.extend((forest.slots(GlobalRow::TABLE) > 0).then(|| GlobalRow::shape(rooms)));
    shapes
}

/// Tables are numbered without gaps, so those that a shard has not needed yet get one slot.
pub(crate) fn add_bytes_shape(shapes: &mut Vec<TableShape>, rooms: u32) {
    let optional = [LongNameRow::shape(1)].into_iter().chain(change_shapes(1, 1));
    let missing = optional.skip(shapes.len().saturating_sub(LongNameRow::TABLE));
    shapes.extend(missing.map(|shape| TableShape { slots: 1, ..shape }));
    shapes.push(BytesRow::shape(rooms));
}

/// The sizes of the tables of settings and deletions.
pub(crate) fn side_sizes(forest: &Forest) -> [u32; 2] {
    [forest.slots(SettingsRow::TABLE), if has_changes(forest) { forest.slots(DeletionRow::TABLE) } else { 0 }]
}

/// Checks that the forest has the tables that its sizes imply. Call before any row is read.
pub(crate) fn check_shapes(formatted: Limits, forest: &Forest) -> bool {
    if forest.tables().count() == forest.shape().tables.len() {
        return forest.steps().next().is_none() && forest.rooms() == forest.shape().rooms;
    }
    let sizes = capacity(forest);
    let expected = extended_shapes(formatted, forest, sizes, side_sizes(forest));
    let has_sizes = sizes.to_array().into_iter().all(|size| size <= TABLE_MAX);
    has_sizes && forest.tables().eq(expected) && forest.rooms() == sizes.rooms + sizes.threads
}

/// The slots that `table` has after `format` and after each step, as (table, slots, first number in history).
fn extents(forest: &Forest) -> impl Iterator<Item = (usize, Range<u32>, u32)> {
    let formatted = &forest.shape().tables;
    let first = [ROOMS, ThreadRow::TABLE].map(|table| (table, formatted[table].slots));
    let mut ends = [0; 2];
    let mut next = 0;

    first.into_iter().chain(forest.steps()).filter_map(move |(table, slots)| {
        let (end, slots) = match table {
            ROOMS => (&mut ends[0], slots),
            // The last row of that table is not a thread.
            ThreadRow::TABLE => (&mut ends[1], slots.saturating_sub(1)),
            _ => return None,
        };
        let start = core::mem::replace(end, slots);
        let number = next;
        next += slots - start;
        Some((table, start..slots, number))
    })
}

fn number_in(forest: &Forest, table: usize, slot: u32) -> u32 {
    let extent = extents(forest).find(|extent| extent.0 == table && extent.1.contains(&slot));
    extent.map(|(_, slots, number)| number + slot - slots.start).expect("the slot exists")
}

/// A room's number in history.
pub(crate) fn number(forest: &Forest, id: RoomId) -> u32 {
    if id.0 < forest.shape().tables[ROOMS].slots {
        return id.0;
    }
    unchanged_lanes(forest).map_or_else(|| number_in(forest, ROOMS, id.0), |lanes| id.0 + lanes)
}

/// The number of lanes, unless they have grown. All added rooms then follow them, so no step has to be searched.
fn unchanged_lanes(forest: &Forest) -> Option<u32> {
    let slots = forest.slots(ThreadRow::TABLE);
    (slots == forest.shape().tables[ThreadRow::TABLE].slots).then(|| slots.saturating_sub(1))
}

/// The number in history of a thread slot's lane.
pub(crate) fn lane(forest: &Forest, slot: u32) -> u32 {
    number_in(forest, ThreadRow::TABLE, slot)
}

/// The room with this number in history, or `None` for a lane.
pub(crate) fn room_of(forest: &Forest, number: u32) -> Option<RoomId> {
    if number < forest.shape().tables[ROOMS].slots {
        return Some(RoomId(number));
    }
    if let Some(lanes) = unchanged_lanes(forest) {
        let added = forest.shape().tables[ROOMS].slots..forest.slots(ROOMS);
        return number.checked_sub(lanes).filter(|slot| added.contains(slot)).map(RoomId);
    }

    let mut rooms = extents(forest).filter(|extent| extent.0 == ROOMS);
    rooms.find_map(|(_, slots, first)| slots.into_iter().nth(number.checked_sub(first)? as usize)).map(RoomId)
}

/// The limits of `format`, with the sizes that the forest has now.
pub(crate) fn current_limits(formatted: Limits, forest: &Forest) -> Limits {
    let Capacity { rooms, keys, threads, present, .. } = capacity(forest);
    Limits { rooms, keys, threads, present, ..formatted }
}

pub(crate) fn capacity(forest: &Forest) -> Capacity {
    Capacity {
        rooms: forest.slots(ROOMS),
        members: forest.slots(MemberRow::TABLE),
        keys: forest.slots(KeyRow::TABLE),
        threads: forest.slots(ThreadRow::TABLE).saturating_sub(1),
        present: forest.slots(PersonRow::TABLE),
        annotations: forest.slots(AnnotationRow::TABLE),
        revocations: forest.slots(RevocationRow::TABLE),
    }
}
