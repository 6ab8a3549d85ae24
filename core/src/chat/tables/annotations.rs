//! Edits and reactions: their entries, and the table that finds them from their message.
//!
//! Invariant: every retained edit has a row, so erasing a message erases all of its edits. No edit or reaction
//! follows the erasure of its message.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::rows::{self, Annotation, Name, Row as _, Text};
use super::{Refusal, Table, number};
use crate::chat::index::{Hash, Slots};
use crate::chat::rooms::RoomId;
use crate::chat::{Chat, Turn, tables};
use crate::errors::ErrorCode;
use crate::store::history::Key as HistoryKey;
use crate::wire::chat::{Key, Outcome, Publish};
use crate::wire::rooms::EMOJI_MAX;

/// Maximum reactions of one user to one message.
const OWN_REACTIONS_MAX: usize = 16;
/// A message has at most one edit for this many erasures that can be pending, so that it can always be erased.
const ERASURES_PER_EDIT: u32 = 4;
/// The group of a message's edits. Reactions are grouped by an odd hash of their user.
const EDITS: u32 = 0;

pub(super) struct Annotations {
    slots: Slots,
    /// Room, position of the message, group and slot.
    index: BTreeSet<(RoomId, u64, u32, u32)>,
    seed: u64,
}

impl Annotations {
    pub(super) fn new(limit: u32, seed: u64) -> Self {
        Self { slots: Slots::new(limit), index: BTreeSet::new(), seed }
    }

    pub(super) fn len(&self) -> u32 {
        self.slots.taken()
    }

    pub(super) fn restore(&mut self, slot: u32, row: &Annotation) -> bool {
        self.slots.take_at(slot) && self.index.insert(self.key(slot, row))
    }

    fn group(&self, user: &str) -> u32 {
        Hash::new(self.seed).bytes(user.as_bytes()).finish() | 1
    }

    fn key(&self, slot: u32, row: &Annotation) -> (RoomId, u64, u32, u32) {
        let group = if row.edit.get() > 0 { EDITS } else { self.group(row.user.get()) };
        (row.room.get() - 1, row.message.get(), group, slot)
    }

    /// The slots of a message's groups `first` to `last`. Their order differs between replicas.
    fn slots_of(&self, room: RoomId, message: u64, (first, last): (u32, u32)) -> impl Iterator<Item = u32> {
        self.index.range((room, message, first, 0)..=(room, message, last, u32::MAX)).map(|key| key.3)
    }
}

impl Chat {
    fn edits(&self, id: RoomId, message: u64) -> impl Iterator<Item = &Annotation> {
        self.managed
            .annotations
            .slots_of(id, message, (EDITS, EDITS))
            .map(|slot| Annotation::at(&self.forest, slot))
    }

    pub(in crate::chat) fn edit_count(&self, id: RoomId, message: u64) -> usize {
        self.edits(id, message).count()
    }

    pub(super) fn is_annotated(&self, id: RoomId, message: u64) -> bool {
        self.managed.annotations.slots_of(id, message, (0, u32::MAX)).next().is_some()
    }

    /// The position of a message's latest edit.
    pub(super) fn last_edit(&self, id: RoomId, message: u64) -> Option<u64> {
        self.edits(id, message).map(|row| row.edit.get()).max()
    }

    /// A message's reactions with their counts and whether `user` is among them, the most frequent first.
    pub(super) fn reactions(&self, id: RoomId, message: u64, user: &str) -> Vec<(&str, u32, bool)> {
        let mut counts: BTreeMap<&str, (u32, bool)> = BTreeMap::new();
        for slot in self.managed.annotations.slots_of(id, message, (EDITS + 1, u32::MAX)) {
            let row = Annotation::at(&self.forest, slot);
            let (count, is_own) = counts.entry(row.detail.get()).or_default();
            (*count, *is_own) = (*count + 1, *is_own || row.user.bytes() == user.as_bytes());
        }
        let mut all: Vec<_> =
            counts.into_iter().map(|(emoji, (count, is_own))| (emoji, count, is_own)).collect();
        all.sort_by_key(|(_, count, _)| core::cmp::Reverse(*count));
        all
    }

    /// Checks the message of an edit or a reaction, which the edge read at `epoch` and `head`. Returns its position.
    fn target(&self, id: RoomId, seq: u64, (epoch, head): (u64, u64)) -> Result<u64, Refusal> {
        let (room, details) = (tables::room(&self.forest, id), rows::details(&self.forest, id));
        let (base, first) = (details.base.get(), self.first(id));
        let position = base.saturating_add(seq);
        if epoch != room.epoch {
            Err(ErrorCode::EpochMismatch.into())
        } else if position < first {
            Err(Refusal(ErrorCode::PositionGone, first - base))
        } else if position > room.head {
            Err(Refusal(ErrorCode::PositionAhead, room.head - base))
        } else if details.last_erasure.get() > base.saturating_add(head) {
            Err(ErrorCode::RoomChanged.into())
        } else {
            Ok(position)
        }
    }

    fn check_annotation(&self, turn: Turn, entry: &Publish<'_>) -> Result<(), ErrorCode> {
        if self.managed.annotations.slots.is_full() {
            return Err(ErrorCode::TooManyAnnotations);
        }
        self.check_quota(turn, (Table::Annotations, 1), entry.tenant, entry.user)
    }

    fn add_annotation(
        &mut self,
        id: RoomId,
        entry: &Publish<'_>,
        (message, edit): (u64, u64),
        detail: &[u8],
    ) {
        let (room, detail, user) = ((id + 1).into(), Text::new(detail), Name::new(entry.user));
        let row = Annotation { room, message: message.into(), edit: edit.into(), detail, user };
        let annotations = &mut self.managed.annotations;
        let slot = annotations.slots.take();
        annotations.index.insert(annotations.key(slot, &row));
        *Annotation::at_mut(&mut self.forest, slot) = row;
        self.managed.usage.add(Table::Annotations, entry.tenant, entry.user, 1);
    }

    fn remove_annotation(&mut self, slot: u32) {
        let (row, annotations) = (*Annotation::at(&self.forest, slot), &mut self.managed.annotations);
        annotations.index.remove(&annotations.key(slot, &row));
        annotations.slots.release(slot);
        Annotation::clear(&mut self.forest, slot);
        let tenant = tables::room(&self.forest, row.room.get() - 1).tenant;
        self.managed.usage.add(Table::Annotations, tenant, row.user.get(), -1);
    }

    pub(super) fn edit(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        read_at: (u64, u64),
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        self.writer(turn, id, entry.user)?;
        self.require_mutable(id)?;
        let message = self.target(id, entry.parent, read_at)?;
        if self.edit_count(id, message) >= (self.limits.erasures / ERASURES_PER_EDIT) as usize {
            return Err(ErrorCode::MessageLimit.into());
        }
        self.check_annotation(turn, entry).and(self.check_entry(turn, entry))?;
        self.add_annotation(id, entry, (message, tables::room(&self.forest, id).head + 1), &entry.key.0);
        Ok(self.append(turn, entry, id, feed))
    }

    pub(super) fn react(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        read_at: (u64, u64),
        (emoji, is_on): (&str, bool),
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        self.writer(turn, id, entry.user)?;
        if !(1..=EMOJI_MAX).contains(&emoji.len()) {
            return Err(ErrorCode::Malformed.into());
        }
        let (message, annotations) = (self.target(id, entry.parent, read_at)?, &self.managed.annotations);
        let (group, row) = (annotations.group(entry.user), |slot: &u32| Annotation::at(&self.forest, *slot));
        let own = annotations.slots_of(id, message, (group, group));
        let own: Vec<u32> = own.filter(|slot| row(slot).user.get() == entry.user).collect();
        let existing = own.iter().copied().find(|slot| row(slot).detail.get() == emoji);
        if existing.is_some() == is_on {
            return Ok(self.unchanged(turn, id));
        }
        self.check_entry(turn, entry)?;
        match existing {
            Some(slot) => self.remove_annotation(slot),
            None if own.len() >= OWN_REACTIONS_MAX => return Err(ErrorCode::MessageLimit.into()),
            None => {
                self.check_annotation(turn, entry)?;
                self.add_annotation(id, entry, (message, 0), emoji.as_bytes());
            }
        }
        Ok(self.append(turn, entry, id, feed))
    }

    /// Erases a message's edits and drops its reactions. The caller has checked that the forest can erase them.
    pub(in crate::chat) fn erase_annotations(&mut self, id: RoomId, message: u64) {
        let (tenant, room) = (tables::room(&self.forest, id).tenant, number(&self.forest, id));
        for slot in self.managed.annotations.slots_of(id, message, (0, u32::MAX)).collect::<Vec<u32>>() {
            let row = *Annotation::at(&self.forest, slot);
            if let (seq @ 1.., Ok(key)) = (row.edit.get(), row.detail.bytes().try_into()) {
                assert!(self.forest.erase(HistoryKey { room, seq }), "the caller checked the limit");
                self.dedup.erase(&mut self.forest, (id, seq), (tenant, row.user.get()), Key(key));
            }
            self.remove_annotation(slot);
        }
    }

    /// Drops the rows that retention has made obsolete. An edit keeps its row as long as it is retained itself.
    pub(in crate::chat) fn expire_annotations(&mut self, id: RoomId, first: u64) {
        let slots = self.managed.annotations.index.range((id, 0, 0, 0)..(id, first, 0, 0)).map(|key| key.3);
        let expired: Vec<u32> =
            slots.filter(|slot| Annotation::at(&self.forest, *slot).edit.get() < first).collect();
        expired.into_iter().for_each(|slot| self.remove_annotation(slot));
    }
}
