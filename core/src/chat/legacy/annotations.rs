//! The table of edits and reactions, indexed by their message. Only release 2 adds to it.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::chat::StoredName;
use crate::chat::ids::{MessageId, Position, RoomId, StoredRoom};
use crate::chat::tables::{
    self, AnnotationRow, Demand, Hash, Name, QuotaUsage, Row as _, Slots, Table, Text,
};
use crate::errors::ErrorCode;
use crate::shard::limits::Limits;
use crate::store::forest::Forest;
use crate::wire::chat::Publish;

/// The group of a message's edits. Reactions are grouped by an odd hash of their user.
const EDITS: u32 = 0;
/// A message's edits are erased all at once, so it may have one edit for this many erasures that can be pending.
const ERASURES_PER_EDIT: u32 = 4;

pub(crate) struct Annotations {
    pub(crate) slots: Slots,
    /// Room, position of the message, group and slot.
    index: BTreeSet<(RoomId, u64, u32, u32)>,
    seed: u64,
}

impl Annotations {
    pub(crate) fn new(forest: &Forest, seed: u64) -> Self {
        Self { slots: Slots::new(forest.slots(AnnotationRow::TABLE)), index: BTreeSet::new(), seed }
    }

    pub(crate) fn len(&self) -> u32 {
        self.slots.taken()
    }

    pub(crate) fn restore(&mut self, slot: u32, row: &AnnotationRow) -> bool {
        self.slots.take_at(slot) && self.index.insert(self.key(slot, row))
    }

    /// Checks that the table, and the quotas in it, have space for another row.
    pub(crate) fn check_space(
        &self,
        forest: &Forest,
        usage: &QuotaUsage,
        demand: Demand<'_>,
    ) -> Result<(), ErrorCode> {
        if self.slots.is_full() {
            return Err(ErrorCode::TooManyAnnotations);
        }
        demand.check_quota(forest, usage, Table::Annotations)
    }

    /// Checks that a message may have another edit.
    pub(crate) fn check_edit_count(&self, message: MessageId, limits: &Limits) -> Result<(), ErrorCode> {
        let most = (limits.erasures / ERASURES_PER_EDIT) as usize;
        if self.edit_slots(message).count() < most { Ok(()) } else { Err(ErrorCode::MessageLimit) }
    }

    /// Adds the edit at a position with its idempotency key or, for [`Position::NONE`], a reaction with its emoji.
    pub(crate) fn add(
        &mut self,
        forest: &mut Forest,
        usage: &mut QuotaUsage,
        entry: &Publish<'_>,
        message: MessageId,
        edit: Position,
        detail: &[u8],
    ) {
        let row = AnnotationRow {
            room: StoredRoom::of(message.room),
            message: message.position.0.into(),
            edit: edit.0.into(),
            detail: Text::new(detail),
            user: Name::of_user(entry.user),
        };

        let slot = self.slots.take();
        self.index.insert(self.key(slot, &row));
        row.put(forest, slot);
        usage.add(Table::Annotations, entry.tenant, entry.user, 1);
    }

    pub(crate) fn remove(&mut self, forest: &mut Forest, usage: &mut QuotaUsage, slot: u32) {
        let row = *AnnotationRow::at(forest, slot);
        self.index.remove(&self.key(slot, &row));
        self.slots.release(slot);
        AnnotationRow::clear(forest, slot);
        usage.add(Table::Annotations, tables::room(forest, row.room.id()).tenant, row.user.get(), -1);
    }

    /// Drops the rows that retention has made obsolete. An edit keeps its row as long as it is retained itself.
    pub(crate) fn expire(&mut self, forest: &mut Forest, usage: &mut QuotaUsage, id: RoomId, first: u64) {
        let slots = self.index.range((id, 0, 0, 0)..(id, first, 0, 0)).map(|key| key.3);
        let expired = slots.filter(|slot| AnnotationRow::at(forest, *slot).edit < first);
        expired.collect::<Vec<u32>>().into_iter().for_each(|slot| self.remove(forest, usage, slot));
    }

    fn group(&self, user: &str) -> u32 {
        Hash::new(self.seed).bytes(user.as_bytes()).finish() | 1
    }

    fn key(&self, slot: u32, row: &AnnotationRow) -> (RoomId, u64, u32, u32) {
        let group = if row.edit > 0 { EDITS } else { self.group(row.user.get()) };
        (row.room.id(), row.message.get(), group, slot)
    }

    /// The slots of a message's edits and reactions.
    pub(crate) fn all_slots(&self, message: MessageId) -> impl Iterator<Item = u32> {
        self.slots_of(message, EDITS, u32::MAX)
    }

    pub(crate) fn edit_slots(&self, message: MessageId) -> impl Iterator<Item = u32> {
        self.slots_of(message, EDITS, EDITS)
    }

    pub(crate) fn reaction_slots(&self, message: MessageId) -> impl Iterator<Item = u32> {
        self.slots_of(message, EDITS + 1, u32::MAX)
    }

    /// The slots of one user's reactions to a message.
    pub(crate) fn own_slots(&self, forest: &Forest, message: MessageId, user: &str) -> Vec<u32> {
        let user = &*StoredName::of(user);
        let group = self.group(user);
        self.slots_of(message, group, group)
            .filter(|slot| AnnotationRow::at(forest, *slot).user.get() == user)
            .collect()
    }

    /// The slots of a message's groups `first` to `last`. Their order differs between replicas.
    fn slots_of(&self, message: MessageId, first: u32, last: u32) -> impl Iterator<Item = u32> {
        let MessageId { room, position: Position(position) } = message;
        self.index.range((room, position, first, 0)..=(room, position, last, u32::MAX)).map(|key| key.3)
    }
}
