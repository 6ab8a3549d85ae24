//! Table sizes beyond those of `format`, and the numbers that added rooms and lanes have in history.
//!
//! Invariant: all sizes follow from the forest's steps of growth. In history, the rooms of `format` come first,
//! then its lanes, and then the rooms and lanes of each step in order.

use alloc::vec::Vec;
use core::ops::Range;

use super::rows::{self, ROW_BYTES};
use super::{Managed, Table};
use crate::chat::{Chat, Done, Turn, checkpoint, tables};
use crate::errors::ErrorCode;
use crate::shard::limits::Limits;
use crate::store::forest::Forest;
use crate::store::pages::TableShape;
use crate::wire::rooms::Capacity;

const TABLE_MAX: u32 = 1 << 24;
/// The first sizes take at most one in this many of the spare blocks.
const FIRST_SHARE: u64 = 2;
/// The first sizes are halved up to this many times until they fit.
const HALVINGS: u32 = 16;

/// The slots that `table` has after `format` and after each step, as (table, slots, first number in history).
fn extents(forest: &Forest) -> impl Iterator<Item = (usize, Range<u32>, u32)> {
    let formatted = &forest.shape().tables;
    let first = [tables::ROOMS, tables::THREADS].map(|table| (table, formatted[table].slots));
    let (mut ends, mut next) = ([0; 2], 0);
    first.into_iter().chain(forest.steps()).filter_map(move |(table, slots)| {
        let (end, slots) = match table {
            tables::ROOMS => (&mut ends[0], slots),
            // The last row of that table is not a thread.
            tables::THREADS => (&mut ends[1], slots.saturating_sub(1)),
            _ => return None,
        };
        let (start, number) = (core::mem::replace(end, slots), next);
        next += slots - start;
        Some((table, start..slots, number))
    })
}

fn number_in(forest: &Forest, table: usize, slot: u32) -> u32 {
    let extent = extents(forest).find(|extent| extent.0 == table && extent.1.contains(&slot));
    extent.map(|(_, slots, number)| number + slot - slots.start).expect("the slot exists")
}

/// A room's number in history.
pub(in crate::chat) fn number(forest: &Forest, id: u32) -> u32 {
    if id < forest.shape().tables[tables::ROOMS].slots { id } else { number_in(forest, tables::ROOMS, id) }
}

/// The number in history of a thread slot's lane.
pub(in crate::chat) fn lane(forest: &Forest, slot: u32) -> u32 {
    number_in(forest, tables::THREADS, slot)
}

/// The room with this number in history, or `None` for a lane.
pub(in crate::chat) fn room_of(forest: &Forest, number: u32) -> Option<u32> {
    let mut rooms = extents(forest).filter(|extent| extent.0 == tables::ROOMS);
    rooms.find_map(|(_, slots, first)| slots.into_iter().nth(number.checked_sub(first)? as usize))
}

/// The limits of `format`, with the sizes that the forest has now.
pub(in crate::chat) fn current_limits(formatted: Limits, forest: &Forest) -> Limits {
    let Capacity { rooms, keys, threads, present, .. } = capacity(forest);
    Limits { rooms, keys, threads, present, ..formatted }
}

pub(super) fn capacity(forest: &Forest) -> Capacity {
    Capacity {
        rooms: forest.slots(tables::ROOMS),
        members: forest.slots(rows::MEMBERS),
        keys: forest.slots(tables::KEYS),
        threads: forest.slots(tables::THREADS).saturating_sub(1),
        present: forest.slots(tables::PEOPLE),
        annotations: forest.slots(rows::ANNOTATIONS),
        revocations: forest.slots(rows::REVOCATIONS),
    }
}

/// All tables for these sizes. `settings` is the number of rooms that can have settings.
pub(super) fn shapes(formatted: Limits, forest: &Forest, sizes: Capacity, settings: u32) -> Vec<TableShape> {
    let Capacity { rooms, members, keys, threads, present, annotations, revocations } = sizes;
    let limits = Limits { rooms, keys, threads, present, ..formatted };
    let mut shapes = tables::shapes(&limits, forest.shape().page_bytes as usize);
    shapes[tables::NAMES] = forest.shape().tables[tables::NAMES];
    let slots = [rooms, rooms, settings, members, annotations, revocations];
    shapes.extend(
        ROW_BYTES.into_iter().zip(slots).map(|(bytes, slots)| TableShape { slot_bytes: bytes as u32, slots }),
    );
    shapes
}

impl Chat {
    /// The sizes of the tables. Those of release 2 are zero until it is in force.
    #[must_use]
    pub fn capacity(&self) -> Capacity {
        capacity(&self.forest)
    }

    /// The rows in use in each table.
    #[must_use]
    pub fn occupancy(&self) -> Capacity {
        let usage = self.usage();
        Capacity {
            rooms: usage.rooms,
            members: self.managed.members.len(),
            keys: usage.keys,
            threads: usage.threads,
            present: usage.present,
            annotations: self.managed.annotations.len(),
            revocations: self.managed.revocations.len(),
        }
    }

    pub(super) fn size_of(&self, table: Table) -> u32 {
        let sizes = self.capacity();
        match table {
            Table::Rooms => sizes.rooms,
            Table::Members => sizes.members,
            Table::Annotations => sizes.annotations,
            Table::Threads => sizes.threads,
            Table::Present => sizes.present,
            Table::Revocations => sizes.revocations,
        }
    }

    /// Adds the tables of release 2, as large as the free space allows, up to sizes in proportion to the rooms.
    pub(in crate::chat) fn add_tables(&mut self) {
        // The spare space is the same until the next checkpoint.
        if self.managed.refused_at.replace(self.forest.number()) == Some(self.forest.number()) {
            return;
        }
        let rooms = self.limits.rooms;
        for halvings in 0..=HALVINGS {
            let size =
                |per_room: u32, most: u32| (rooms.saturating_mul(per_room).min(most) >> halvings).max(1);
            let (members, annotations, revocations) = (size(16, 1 << 20), size(8, 1 << 20), size(1, 1 << 16));
            let sizes = Capacity { members, annotations, revocations, ..self.capacity() };
            let shapes = shapes(self.formatted, &self.forest, sizes, size(1, TABLE_MAX));
            if self.forest.grow(self.forest.rooms(), &shapes, FIRST_SHARE) {
                let usage = core::mem::take(&mut self.managed.usage);
                self.managed = Managed { usage, ..Managed::new(&self.forest, self.seed) };
                return;
            }
        }
    }

    /// Raises the sizes of tables. It copies them and rebuilds their indexes, which pauses the shard about as long
    /// as restoring them from a checkpoint does.
    pub(in crate::chat) fn grow(&mut self, turn: Turn, wanted: Capacity) -> Done {
        let (before, wanted) = (self.capacity(), wanted.to_array());
        let mut sizes = before.to_array();
        for (size, wanted) in sizes.iter_mut().zip(wanted).filter(|(_, wanted)| *wanted > 0) {
            if !(*size..=TABLE_MAX).contains(&wanted) {
                return Err(turn.refused(ErrorCode::CapacityInvalid));
            }
            *size = wanted;
        }
        let sizes = Capacity::from_array(sizes);
        if sizes.rooms + sizes.threads > TABLE_MAX {
            return Err(turn.refused(ErrorCode::CapacityInvalid));
        }
        // Asking for rooms also makes up for a table of settings that began smaller.
        let settings = if wanted[0] > 0 { sizes.rooms } else { self.forest.slots(rows::SETTINGS) };
        if sizes == before && settings == self.forest.slots(rows::SETTINGS) {
            return Ok(turn.outcome());
        }
        let shapes = shapes(self.formatted, &self.forest, sizes, settings);
        if !self.forest.grow(sizes.rooms + sizes.threads, &shapes, 1) {
            return Err(turn.refused(ErrorCode::CapacityUnfit));
        }
        if before.threads > 0 && sizes.threads > before.threads {
            let hand = tables::hand(&self.forest, before.threads).unwrap_or(0);
            tables::clear(&mut self.forest, tables::THREADS, before.threads);
            tables::put_hand(&mut self.forest, sizes.threads, hand);
        }
        self.clear_indexes();
        checkpoint::reindex(self).expect("the rows were valid before they were copied");
        Ok(turn.outcome())
    }
}
