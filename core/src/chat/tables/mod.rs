//! The forest's tables: their rows and their in-memory indexes. The layouts are in `docs/reference/chat-format.md`
//! and `rooms-format.md`.
//!
//! Invariant: the forest holds the complete state at all times. A command that changes a row in memory also
//! writes it here, and a free row is all zeros. A checkpoint therefore needs only the forest's pages.
//!
//! All tables count in [positions](super::ids).

mod annotations;
mod author_heap;
mod changes;
mod counters;
mod cuts;
mod global;
mod idle;
mod index;
mod key_row;
mod keys;
mod keys_ahead;
mod long_names;
mod members;
mod presence;
mod quotas;
pub(super) mod records;
mod retention;
mod revocations;
mod rooms;
mod sizes;
mod stored_bytes;
mod threads;
mod user_counts;
mod user_sums;

use zerocopy::little_endian::U16;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

pub(super) use self::{
    annotations::*, changes::*, counters::*, cuts::RecentCuts, global::*, idle::*, index::*, key_row::*,
    keys::*, long_names::*, members::*, presence::*, quotas::*, retention::*, revocations::*, rooms::*,
    sizes::*, stored_bytes::*, threads::*,
};
use super::ids::RoomId;
use super::names::StoredName;
use crate::store::forest::Forest;
use crate::store::pages::{Packing, TableShape};
use crate::store::sector::is_zero;
use crate::wire::chat::SHORT_NAME_MAX;
use crate::wire::codec::Malformed;

const ROOMS: usize = 0;
/// Retention rules and marks, one row per room.
pub(super) const RETENTION: usize = 7;
/// All room names, concatenated. Each row is a full page, so the bytes are contiguous.
pub(super) const NAMES: usize = 9;

/// The tables with a row for each room that is mostly zeros. The first 4 MB of each stay plain, for speed.
pub(crate) const PACKING: Packing = Packing {
    tables: 1 << RETENTION
        | 1 << Details::TABLE
        | 1 << Origin::TABLE
        | 1 << SettingsRow::TABLE
        | 1 << BytesRow::TABLE,
    verbatim_tables: 1 << GlobalRow::TABLE,
    plain_pages: 1024,
    dense_rooms: DENSE_ROOMS,
    is_inspected: None,
};
/// The most rooms for which an index is allocated in advance.
const DENSE_ROOMS: u32 = 1 << 18;

/// Numbers the tables whose rows have a fixed size, and gives each the type of its slots.
macro_rules! tables {
    ($($row:ident[$slot:ty] = $number:literal,)*) => {
        $(impl Row for $row {
            const TABLE: usize = $number;
            type Slot = $slot;
        })*
    };
}

tables! {
    KeyRow[u32] = 1,
    AuthorRow[u32] = 2,
    PersonRow[u32] = 3,
    StayRow[u32] = 4,
    Counters[u32] = 5,
    ThreadRow[u32] = 6,
    TenantRow[u32] = 8,
    // The extended tables, which `format` does not create.
    Details[RoomId] = 10,
    Origin[RoomId] = 11,
    SettingsRow[u32] = 12,
    MemberRow[u32] = 13,
    AnnotationRow[u32] = 14,
    RevocationRow[u32] = 15,
    LongNameRow[u32] = 16,
    ChangeRow[RoomId] = 17,
    DeletionRow[u32] = 18,
    HorizonRow[u32] = 19,
    BytesRow[RoomId] = 20,
    GlobalRow[RoomId] = 21,
}

/// A row that is read and changed in place.
pub(super) trait Row: FromBytes + IntoBytes + Immutable + KnownLayout + Sized + 'static {
    const TABLE: usize;
    /// [`RoomId`] for a table that has a row for each room.
    type Slot: From<u32> + Into<u32>;

    fn shape(slots: u32) -> TableShape {
        TableShape { slot_bytes: size_of::<Self>() as u32, slots }
    }

    fn at(forest: &Forest, slot: Self::Slot) -> &Self {
        debug_assert!(PACKING.tables >> Self::TABLE & 1 == 0, "a packed row is read with `copy_of`");
        Self::ref_from_bytes(forest.slot(Self::TABLE, slot.into()))
            .unwrap_or_else(|_| panic!("rows have the size of their table"))
    }

    /// A copy of a row, which may be packed.
    fn copy_of(forest: &Forest, slot: Self::Slot) -> Self {
        let mut row = Self::new_zeroed();
        forest.read_slot(Self::TABLE, slot.into(), row.as_mut_bytes());
        row
    }

    /// The slots that may be in use and are not evicted, in ascending order.
    fn resident_slots(forest: &Forest) -> impl Iterator<Item = u32> {
        forest.used_slots(Self::TABLE).filter(|slot| !forest.is_evicted(Self::TABLE, *slot))
    }

    /// Copies of the rows in use that are not evicted, in slot order.
    fn resident_copies(forest: &Forest) -> impl Iterator<Item = (Self::Slot, Self)> {
        let rows = Self::resident_slots(forest).map(|slot| (slot.into(), Self::copy_of(forest, slot.into())));
        rows.filter(|(_, row)| !is_zero(row.as_bytes()))
    }

    fn at_mut(forest: &mut Forest, slot: Self::Slot) -> &mut Self {
        Self::mut_from_bytes(forest.slot_mut(Self::TABLE, slot.into()))
            .unwrap_or_else(|_| panic!("rows have the size of their table"))
    }

    fn clear(forest: &mut Forest, slot: Self::Slot) {
        Self::at_mut(forest, slot).zero();
    }

    fn put(&self, forest: &mut Forest, slot: Self::Slot) {
        forest.slot_mut(Self::TABLE, slot.into()).copy_from_slice(self.as_bytes());
    }

    /// The row in a slot, unless that is free.
    fn get(forest: &Forest, slot: Self::Slot) -> Option<&Self> {
        Some(Self::at(forest, slot)).filter(|row| !is_zero(row.as_bytes()))
    }

    /// The rows in use, in slot order.
    fn all(forest: &Forest) -> impl Iterator<Item = (Self::Slot, &Self)> {
        forest.used_slots(Self::TABLE).filter_map(|slot| Some((slot.into(), Self::get(forest, slot.into())?)))
    }
}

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
pub(crate) struct Text<const N: usize> {
    bytes: [u8; N],
    len: U16,
}

/// A [`StoredName`].
pub(crate) type Name = Text<SHORT_NAME_MAX>;

impl Name {
    pub(super) fn of_user(user: &str) -> Self {
        Self::new(&*StoredName::of(user))
    }
}

impl<const N: usize> Text<N> {
    /// The caller has checked the length.
    pub(super) fn new(text: impl AsRef<[u8]>) -> Self {
        let text = text.as_ref();
        let mut bytes = [0; N];
        bytes[..text.len()].copy_from_slice(text);
        Self { bytes, len: U16::new(text.len() as u16) }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len.get()).min(N)]
    }

    /// The text, or nothing if it is not UTF-8.
    pub(super) fn get(&self) -> &str {
        core::str::from_utf8(self.bytes()).unwrap_or_default()
    }

    /// Whether it is UTF-8, with the right length and padding.
    pub(super) fn is_valid(&self) -> bool {
        *self == Self::new(self.get())
    }
}

pub(super) fn require(holds: bool) -> Result<(), Malformed> {
    if holds { Ok(()) } else { Err(Malformed) }
}
