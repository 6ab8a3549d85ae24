//! The *traces* of reactions that no longer count. They have the positions of the entries that still have the emoji,
//! and take the place of their reactions in the table of annotations.

use alloc::collections::BTreeSet;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{AnnotationRow, RoomId, records};
use crate::store::forest::Forest;
use crate::store::history::record::{Record, State};
use crate::wire::rooms::KIND_REACTION;

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct TraceRow {
    /// The room plus one.
    pub(crate) room: U32,
    /// The position of the message.
    pub(crate) message: U64,
    /// The positions of the entries that added and removed the reaction. Zero if one is not known, or is dealt with.
    pub(crate) entries: [U64; 2],
    /// The op that ended the reaction. Zero once the message is erased: `entries` then wait for their erasure.
    pub(crate) op: U64,
    /// Unless zero, all reactions to the erased message are hidden. None is after this position.
    pub(crate) hides_until: U64,
    /// Zeros, which include the user that every annotation has.
    pub(crate) padding: [u8; size_of::<AnnotationRow>() - 44],
}

impl TraceRow {
    pub(crate) fn new(room: RoomId, message: u64, entries: [u64; 2], op: u64) -> Self {
        let (room, message, entries) = ((room + 1).into(), message.into(), entries.map(U64::new));
        Self { room, message, entries, op: op.into(), hides_until: U64::ZERO, padding: [0; _] }
    }

    pub(crate) fn positions(&self) -> impl Iterator<Item = u64> + use<> {
        self.entries.map(U64::get).into_iter().filter(|position| *position > 0)
    }

    pub(crate) fn is_needed(&self) -> bool {
        self.op > 0 || self.hides_until > 0 || self.positions().next().is_some()
    }
}

/// Rooms, positions and slots.
pub(crate) type Places = BTreeSet<(RoomId, u64, u32)>;

#[derive(Default)]
pub(crate) struct Traces {
    /// The traces of messages that are not erased, by their message and by their op.
    pub(crate) kept: Places,
    pub(crate) by_age: BTreeSet<(u64, u32)>,
    /// The entries that wait for their erasure.
    pub(crate) waiting: Places,
    /// The messages whose reactions are all hidden.
    pub(crate) hiding: Places,
}

impl Traces {
    /// Whether the entry at a position waits to join the forest's pending erasures.
    pub(crate) fn awaits_erasure(&self, id: RoomId, position: u64) -> bool {
        slots_at(&self.waiting, id, position, position).next().is_some()
    }

    /// Whether a record is a reaction to an erased message, and still has its content.
    pub(crate) fn hides(&self, forest: &Forest, record: &Record<'_>) -> bool {
        let is_hidden = |id| {
            let message = super::base(forest, id).saturating_add(record.parent);
            self.awaits_erasure(id, record.seq)
                || slots_at(&self.hiding, id, message, message).next().is_some()
        };
        records::kind(record) == Some(KIND_REACTION)
            && record.state == State::Whole
            && super::room_of(forest, record.room).is_some_and(is_hidden)
    }

    /// Adds a row to the indexes, or removes it.
    pub(crate) fn index(&mut self, slot: u32, row: &TraceRow, is_in: bool) {
        fn set<T: Ord>(index: &mut BTreeSet<T>, key: T, is_in: bool) {
            if is_in {
                index.insert(key);
            } else {
                index.remove(&key);
            }
        }
        let (room, message) = (row.room.get() - 1, row.message.get());
        if row.op > 0 {
            set(&mut self.kept, (room, message, slot), is_in);
            set(&mut self.by_age, (row.op.get(), slot), is_in);
        } else {
            row.positions().for_each(|position| set(&mut self.waiting, (room, position, slot), is_in));
        }
        if row.hides_until > 0 {
            set(&mut self.hiding, (room, message, slot), is_in);
        }
    }
}

/// The slots that an index has for a room's positions from `first` to `last`.
pub(crate) fn slots_at(places: &Places, room: RoomId, first: u64, last: u64) -> impl Iterator<Item = u32> {
    places.range((room, first, 0)..=(room, last, u32::MAX)).map(|place| place.2)
}
