//! The rows of the tables of release 2. The layout is in `docs/reference/rooms-format.md`.
//!
//! Invariant: a free row is all zeros, and a row in use is not. Rows are changed in place.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::store::forest::Forest;
use crate::store::sector::is_zero;
use crate::wire::chat::{ROOM_NAME_MAX, USER_NAME_MAX};
use crate::wire::rooms::{EMOJI_MAX, META_MAX, Role, RoomKind, TITLE_MAX};

pub(in crate::chat) const DETAILS: usize = 10;
pub(in crate::chat) const ORIGINS: usize = 11;
pub(in crate::chat) const SETTINGS: usize = 12;
pub(in crate::chat) const MEMBERS: usize = 13;
pub(in crate::chat) const ANNOTATIONS: usize = 14;
pub(in crate::chat) const REVOCATIONS: usize = 15;

/// Up to `N` bytes, padded with zeros.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
    PartialOrd,
    Ord,
)]
#[repr(C)]
pub(in crate::chat) struct Text<const N: usize> {
    bytes: [u8; N],
    len: U16,
}

pub(in crate::chat) type Name = Text<USER_NAME_MAX>;

impl<const N: usize> Text<N> {
    /// The caller has checked the length.
    pub(in crate::chat) fn new(text: impl AsRef<[u8]>) -> Self {
        let (text, mut bytes) = (text.as_ref(), [0; N]);
        bytes[..text.len()].copy_from_slice(text);
        Self { bytes, len: U16::new(text.len() as u16) }
    }

    pub(in crate::chat) fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len.get()).min(N)]
    }

    /// The text, or nothing if it is not UTF-8.
    pub(in crate::chat) fn get(&self) -> &str {
        core::str::from_utf8(self.bytes()).unwrap_or_default()
    }

    /// Whether it is UTF-8, with the right length and padding.
    pub(in crate::chat) fn is_valid(&self) -> bool {
        *self == Self::new(self.get())
    }
}

/// The room allows no edit, erasure, retention or deletion.
pub(in crate::chat) const IMMUTABLE: u8 = 1;
/// The slot has no room.
pub(in crate::chat) const DELETED: u8 = 2;
/// The room's name is in its [`Origin`].
pub(in crate::chat) const RENAMED: u8 = 4;
/// Entries are removed once every member has read them.
pub(in crate::chat) const UNTIL_READ: u8 = 8;
/// The room's [`Settings`] have a limit in bytes.
pub(in crate::chat) const BY_BYTES: u8 = 16;
pub(in crate::chat) const ALL_FLAGS: u8 = 31;

/// What release 2 adds to each room's row. All zeros is an open room that has only messages.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(in crate::chat) struct Details {
    pub(in crate::chat) kind: u8,
    pub(in crate::chat) flags: u8,
    /// The slot of its [`Settings`] plus one, or zero.
    pub(in crate::chat) settings: U32,
    /// The number of its [`Member`] rows.
    pub(in crate::chat) members: U32,
    pub(in crate::chat) slow_s: U32,
    /// The last position of the slot's previous room.
    pub(in crate::chat) base: U64,
    /// The number of its entries that are not messages.
    pub(in crate::chat) others: U64,
    /// The position and time of its last message. They are kept only while it has members.
    pub(in crate::chat) last_message: U64,
    pub(in crate::chat) last_time: U64,
    /// The position of its last erasure entry.
    pub(in crate::chat) last_erasure: U64,
}

impl Details {
    pub(in crate::chat) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    pub(in crate::chat) fn set(&mut self, flag: u8, is_on: bool) {
        self.flags = if is_on { self.flags | flag } else { self.flags & !flag };
    }

    pub(in crate::chat) fn kind(&self) -> RoomKind {
        RoomKind::from_code(self.kind).unwrap_or(RoomKind::Private)
    }
}

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(in crate::chat) struct Origin {
    /// The name of a room that the packed table of names cannot hold: its slot is reused or was added.
    pub(in crate::chat) name: Text<ROOM_NAME_MAX>,
    /// The user whose quota the room and its members count against, if any.
    pub(in crate::chat) creator: Name,
}

/// The number of chunks into which retention by bytes divides a room.
pub(in crate::chat) const CHUNKS: usize = 8;

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(in crate::chat) struct Chunk {
    /// Its first position. Zero if it is unused.
    pub(in crate::chat) from: U64,
    pub(in crate::chat) bytes: U64,
}

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(in crate::chat) struct Settings {
    /// The room plus one.
    pub(in crate::chat) room: U32,
    pub(in crate::chat) retain_bytes: U64,
    /// Newest first.
    pub(in crate::chat) chunks: [Chunk; CHUNKS],
    pub(in crate::chat) title: Text<TITLE_MAX>,
    pub(in crate::chat) meta: Text<META_MAX>,
}

/// A user who is a member of a room, or is banned, muted or slowed down there.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(in crate::chat) struct Member {
    /// The room plus one.
    pub(in crate::chat) room: U32,
    pub(in crate::chat) role: u8,
    pub(in crate::chat) muted_until: U64,
    pub(in crate::chat) joined: U64,
    /// The position of the read marker.
    pub(in crate::chat) read: U64,
    /// See [`crate::wire::rooms::Membership::seen`].
    pub(in crate::chat) seen: U64,
    /// The number of the user's messages, and the position and time of the last.
    pub(in crate::chat) own: U64,
    pub(in crate::chat) last_own: U64,
    pub(in crate::chat) last_time: U64,
    pub(in crate::chat) user: Name,
}

impl Member {
    pub(in crate::chat) fn role(&self) -> Role {
        Role::from_code(self.role).unwrap_or_default()
    }
}

/// An edit of a message, or one user's reaction to it.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(in crate::chat) struct Annotation {
    /// The room plus one.
    pub(in crate::chat) room: U32,
    /// The position of the message.
    pub(in crate::chat) message: U64,
    /// The position of the edit. Zero for a reaction.
    pub(in crate::chat) edit: U64,
    /// The edit's idempotency key, or the emoji.
    pub(in crate::chat) detail: Text<EMOJI_MAX>,
    pub(in crate::chat) user: Name,
}

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(in crate::chat) struct Revocation {
    pub(in crate::chat) tenant: U32,
    /// Unix milliseconds, both. After `until`, every revoked token has expired.
    pub(in crate::chat) before: U64,
    pub(in crate::chat) until: U64,
    /// Empty for the whole tenant.
    pub(in crate::chat) user: Name,
}

pub(in crate::chat) trait Row:
    FromBytes + IntoBytes + Immutable + KnownLayout + Sized
{
    const TABLE: usize;

    fn at(forest: &Forest, slot: u32) -> &Self {
        Self::ref_from_bytes(forest.slot(Self::TABLE, slot))
            .unwrap_or_else(|_| panic!("rows have the size of their table"))
    }

    fn at_mut(forest: &mut Forest, slot: u32) -> &mut Self {
        Self::mut_from_bytes(forest.slot_mut(Self::TABLE, slot))
            .unwrap_or_else(|_| panic!("rows have the size of their table"))
    }

    fn clear(forest: &mut Forest, slot: u32) {
        Self::at_mut(forest, slot).zero();
    }

    /// The rows in use, in slot order.
    fn all<'a>(forest: &'a Forest) -> impl Iterator<Item = (u32, &'a Self)>
    where
        Self: 'a,
    {
        let rows = forest.used_slots(Self::TABLE).map(|slot| (slot, Self::at(forest, slot)));
        rows.filter(|(_, row)| !is_zero(row.as_bytes()))
    }
}

macro_rules! rows {
    ($($row:ty = $table:ident),*) => {
        $(impl Row for $row { const TABLE: usize = $table; })*

        /// The bytes of a row of each table, from [`DETAILS`] on.
        pub(in crate::chat) const ROW_BYTES: [usize; 6] = [$(size_of::<$row>()),*];
    };
}

rows!(
    Details = DETAILS,
    Origin = ORIGINS,
    Settings = SETTINGS,
    Member = MEMBERS,
    Annotation = ANNOTATIONS,
    Revocation = REVOCATIONS
);

/// A room's details, also in a shard without that table.
pub(in crate::chat) fn details(forest: &Forest, id: u32) -> Details {
    if forest.slots(DETAILS) > 0 { *Details::at(forest, id) } else { Details::new_zeroed() }
}

/// What is subtracted from a room's positions to get its sequences.
pub(in crate::chat) fn base(forest: &Forest, id: u32) -> u64 {
    details(forest, id).base.get()
}

pub(in crate::chat) fn settings(forest: &Forest, id: u32) -> Option<&Settings> {
    details(forest, id).settings.get().checked_sub(1).map(|slot| Settings::at(forest, slot))
}

/// The user whose quota a room counts against, or the empty name.
pub(in crate::chat) fn creator(forest: &Forest, id: u32) -> Name {
    if forest.slots(ORIGINS) > 0 { Origin::at(forest, id).creator } else { Name::new_zeroed() }
}
