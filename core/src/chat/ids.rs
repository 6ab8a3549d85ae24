//! The numbers that name rooms and entries. Each has its own type, so that the compiler rejects a mix-up.
//!
//! A room's slot is reused after deletion, but history cannot reuse a number. Stored data therefore counts in
//! *positions*, which continue where the slot's previous room ended. Clients see *sequences*, which begin at 1 in each
//! room: position = the room's base + sequence.

use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::types::TenantId;

/// A room's slot. A new room takes the lowest slot that a deleted room has left, or else the next unused slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RoomId(pub(crate) u32);

impl RoomId {
    /// The room's entry at a position.
    pub(crate) fn at(self, position: Position) -> MessageId {
        MessageId { room: self, position }
    }

    /// The room's index in a vector that has an element for each slot.
    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }

    /// The form in a row's key, which sorts by slot.
    pub(crate) fn to_be_bytes(self) -> [u8; 4] {
        self.0.to_be_bytes()
    }
}

impl From<u32> for RoomId {
    fn from(slot: u32) -> Self {
        Self(slot)
    }
}

impl From<RoomId> for u32 {
    fn from(id: RoomId) -> Self {
        id.0
    }
}

/// A room in a table whose rows could otherwise be all zeros, which marks a free row. It stores the slot plus one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(transparent)]
pub(crate) struct StoredRoom(U32);

impl StoredRoom {
    pub(crate) fn of(id: RoomId) -> Self {
        Self((id.0 + 1).into())
    }

    /// The room of a row that is in use. For a free row, it is a slot that no shard has.
    pub(crate) fn id(self) -> RoomId {
        RoomId(self.0.get().wrapping_sub(1))
    }
}

/// An entry's number in history and in the keys of rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position(pub(crate) u64);

impl Position {
    /// What a row stores in place of a position that it lacks. It is before every entry.
    pub(crate) const NONE: Self = Self(0);

    pub(crate) fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// An entry's number as clients see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Seq(pub(crate) u64);

/// A message, or another entry of a room. A shard never gives the same id to two entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageId {
    pub(crate) room: RoomId,
    pub(crate) position: Position,
}

/// A user of a tenant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Person<'a> {
    pub(crate) tenant: TenantId,
    pub(crate) user: &'a str,
}

/// A hash that stands for a [`Person`] in the author index. Several users may have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AuthorId(pub(crate) u64);
