//! The rows of edits and reactions, indexed by their message. Adding one allocates.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{Hash, Name, QuotaUsage, RoomId, Row as _, Slots, Table, Text, TraceRow, Traces, slots_at};
use crate::store::forest::Forest;
use crate::wire::rooms::EMOJI_MAX;

/// The group of a message's edits. Reactions are grouped by an odd hash of their user.
pub(crate) const EDITS: u32 = 0;
/// The bit of a row's `entry` that marks a reaction.
pub(crate) const REACTION: u64 = 1 << 63;

/// An edit of a message, or one user's reaction to it.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct AnnotationRow {
    /// The room plus one.
    pub(crate) room: U32,
    /// The position of the message.
    pub(crate) message: U64,
    /// The position of its entry, with [`REACTION`] for a reaction. Zero for a reaction from before release 3.
    pub(crate) entry: U64,
    /// The edit's idempotency key, or the emoji.
    pub(crate) detail: Text<EMOJI_MAX>,
    pub(crate) user: Name,
}

impl AnnotationRow {
    /// The position of its entry, or zero if that is not known.
    pub(crate) fn position(&self) -> u64 {
        self.entry.get() & !REACTION
    }

    /// The position of the edit. Zero for a reaction.
    pub(crate) fn edit_position(&self) -> u64 {
        if self.entry.get() & REACTION == 0 { self.entry.get() } else { 0 }
    }
}

pub(crate) struct Annotations {
    pub(crate) traces: Traces,
    pub(crate) slots: Slots,
    /// Room, position of the message, group and slot.
    index: BTreeSet<(RoomId, u64, u32, u32)>,
    seed: u64,
}

impl Annotations {
    pub(crate) fn new(forest: &Forest, seed: u64) -> Self {
        Self {
            traces: Traces::default(),
            slots: Slots::new(forest.slots(AnnotationRow::TABLE)),
            index: BTreeSet::new(),
            seed,
        }
    }

    /// The rows in use, without the traces that give way to new rows.
    pub(crate) fn len(&self) -> u32 {
        self.slots.taken() - self.traces.by_age.len() as u32
    }

    pub(crate) fn is_full(&self) -> bool {
        self.slots.is_full() && self.traces.by_age.is_empty()
    }

    pub(crate) fn restore(&mut self, slot: u32, row: &AnnotationRow) -> bool {
        self.slots.take_at(slot) && self.index.insert(self.key(slot, row))
    }

    pub(crate) fn insert(&mut self, forest: &mut Forest, usage: &mut QuotaUsage, row: &AnnotationRow) {
        if let Some(&(_, oldest)) = self.traces.by_age.first().filter(|_| self.slots.is_full()) {
            self.take_trace(forest, usage, oldest);
        }
        let slot = self.slots.take();
        self.index.insert(self.key(slot, row));
        row.put(forest, slot);
    }

    pub(crate) fn remove(&mut self, forest: &mut Forest, usage: &mut QuotaUsage, slot: u32) {
        let row = *AnnotationRow::at(forest, slot);
        self.index.remove(&self.key(slot, &row));
        self.slots.release(slot);
        AnnotationRow::clear(forest, slot);
        usage.add(Table::Annotations, super::room(forest, row.room.get() - 1).tenant, row.user.get(), -1);
    }

    /// Drops the rows that retention has made obsolete. An edit keeps its row as long as it is retained itself.
    pub(crate) fn expire(&mut self, forest: &mut Forest, usage: &mut QuotaUsage, id: RoomId, first: u64) {
        let slots = self.index.range((id, 0, 0, 0)..(id, first, 0, 0)).map(|key| key.3);
        let expired = slots.filter(|slot| AnnotationRow::at(forest, *slot).edit_position() < first);
        expired.collect::<Vec<u32>>().into_iter().for_each(|slot| self.remove(forest, usage, slot));
        for slot in slots_at(&self.traces.kept, id, 0, first.saturating_sub(1)).collect::<Vec<u32>>() {
            self.take_trace(forest, usage, slot);
        }
        let hiding = slots_at(&self.traces.hiding, id, 0, first);
        for slot in
            hiding.filter(|slot| TraceRow::at(forest, *slot).hides_until < first).collect::<Vec<u32>>()
        {
            let row = TraceRow { hides_until: U64::ZERO, ..self.take_trace(forest, usage, slot) };
            self.put_trace(forest, usage, slot, &row);
        }
    }

    /// Stores a trace in a free slot, unless it has no use.
    pub(crate) fn put_trace(
        &mut self,
        forest: &mut Forest,
        usage: &mut QuotaUsage,
        slot: u32,
        row: &TraceRow,
    ) {
        if row.is_needed() {
            assert!(self.restore_trace(forest, usage, slot, row), "the slot is free");
            row.put(forest, slot);
        }
    }

    pub(crate) fn restore_trace(
        &mut self,
        forest: &Forest,
        usage: &mut QuotaUsage,
        slot: u32,
        row: &TraceRow,
    ) -> bool {
        self.traces.index(slot, row, true);
        count_trace(forest, usage, row, 1);
        self.slots.take_at(slot)
    }

    pub(crate) fn take_trace(&mut self, forest: &mut Forest, usage: &mut QuotaUsage, slot: u32) -> TraceRow {
        let row = *TraceRow::at(forest, slot);
        self.traces.index(slot, &row, false);
        count_trace(forest, usage, &row, -1);
        self.slots.release(slot);
        TraceRow::clear(forest, slot);
        row
    }

    pub(crate) fn group(&self, user: &str) -> u32 {
        Hash::new(self.seed).bytes(user.as_bytes()).finish() | 1
    }

    fn key(&self, slot: u32, row: &AnnotationRow) -> (RoomId, u64, u32, u32) {
        let group = if row.edit_position() > 0 { EDITS } else { self.group(row.user.get()) };
        (row.room.get() - 1, row.message.get(), group, slot)
    }

    /// The slots of a message's groups `first` to `last`. Their order differs between replicas.
    pub(crate) fn slots_of(
        &self,
        room: RoomId,
        message: u64,
        (first, last): (u32, u32),
    ) -> impl Iterator<Item = u32> {
        self.index.range((room, message, first, 0)..=(room, message, last, u32::MAX)).map(|key| key.3)
    }
}

/// Only a trace that hides reactions counts against its tenant. Others give way, or are limited and end by themselves.
fn count_trace(forest: &Forest, usage: &mut QuotaUsage, row: &TraceRow, rows: i32) {
    if row.hides_until > 0 {
        usage.add(Table::Annotations, super::room(forest, row.room.get() - 1).tenant, "", rows);
    }
}
