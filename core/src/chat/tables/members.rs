//! A user's state in a room, in the layout of the [legacy](crate::chat::legacy) table of members.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::Name;
use crate::chat::ids::StoredRoom;
use crate::wire::rooms::Role;

/// The user was a reader of this open room and has left it. That does not end the restriction.
pub(crate) const STAYS_READER: u8 = 0x80;
/// The member's marker is only the position at which they joined.
pub(crate) const HAS_NOT_READ: u8 = 0x40;
pub(crate) const MEMBER_FLAGS: u8 = STAYS_READER | HAS_NOT_READ;

/// A user who is a member of a room, or is banned, muted or slowed down there.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct MemberRow {
    pub(crate) room: StoredRoom,
    /// The role, and the flags.
    pub(crate) role: u8,
    pub(crate) muted_until: U64,
    pub(crate) joined: U64,
    /// The position of the read marker.
    pub(crate) read: U64,
    /// See [`crate::wire::rooms::Membership::seen`].
    pub(crate) seen: U64,
    /// The number of the user's messages, and the position and time of the last.
    pub(crate) own: U64,
    pub(crate) last_own: U64,
    pub(crate) last_time: U64,
    pub(crate) user: Name,
}

impl MemberRow {
    pub(crate) fn role(&self) -> Role {
        Role::from_code(self.role & !MEMBER_FLAGS).unwrap_or_default()
    }

    pub(crate) fn has(&self, flag: u8) -> bool {
        self.role & flag != 0
    }

    pub(crate) fn set(&mut self, flag: u8, is_on: bool) {
        self.role = if is_on { self.role | flag } else { self.role & !flag };
    }

    /// The end of the mute that edges and clients see. A reader who has left counts as muted.
    pub(crate) fn shown_mute(&self) -> u64 {
        if self.has(STAYS_READER) { u64::MAX } else { self.muted_until.get() }
    }
}
