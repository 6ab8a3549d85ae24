//! The row of an idempotency key, with its first result.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::Hash;
use crate::chat::ids::RoomId;
use crate::wire::chat::Key;
use crate::wire::entry::Digest;

/// The row has the [`name_tag`] of its room, by which it is still found after the room's deletion.
pub(crate) const NAMED: u8 = 1;
/// The command added no entry. `seq` is the room's head, and the salt begins with the room's epoch.
pub(crate) const NO_ENTRY: u8 = 2;
/// The result needs no room: that of a deletion, or that of a revocation, whose time is in place of the epoch.
pub(crate) const FINAL: u8 = 4;
pub(crate) const KEY_FLAGS: u8 = 7;

/// The bytes of the content digest that are compared.
pub(crate) const CONTENT: usize = 28;

/// A hash of a room's name. It is stored, so it must not change. Keys belong to their author, so a collision can
/// harm only the user who has made it.
pub(crate) fn name_tag(room: &str) -> u32 {
    Hash::new(0).bytes(room.as_bytes()).finish()
}

/// An existing room, as its keys know it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyScope {
    pub(crate) id: RoomId,
    pub(crate) base: u64,
    pub(crate) epoch: u64,
}

/// A key and its first result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct KeyRow {
    pub(crate) key: [u8; 16],
    /// The original message's salt. A retry through another edge has a different salt, so it is hashed with
    /// this one for comparison.
    pub(crate) salt: [u8; 16],
    /// Salted digest of everything that must be equal in a retry. Unless the row is [`NAMED`], `tag` is its rest.
    pub(crate) content: [u8; CONTENT],
    pub(crate) tag: U32,
    pub(crate) chain: Digest,
    pub(crate) op: U64,
    pub(crate) time: U64,
    pub(crate) seq: U64,
    pub(crate) index: U32,
    pub(crate) room: U32,
    /// Slot of the author, set by the table.
    pub(crate) author: [u8; 3],
    pub(crate) flags: u8,
}

impl KeyRow {
    /// Whether the message was erased, which clears its salt and content digest.
    pub(crate) fn is_erased(&self) -> bool {
        self.content == [0; CONTENT]
    }

    pub(crate) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// The number that begins the salt of a row without an entry.
    pub(crate) fn number(&self) -> u64 {
        u64::from_le_bytes(*self.salt.first_chunk().expect("16 bytes"))
    }

    /// Whether the key was used in this room, and not in an earlier one of its slot.
    pub(crate) fn is_of(&self, room: KeyScope) -> bool {
        let is_current =
            if self.has(NO_ENTRY) { self.number() == room.epoch } else { self.seq.get() > room.base };
        RoomId(self.room.get()) == room.id && is_current && !self.has(FINAL)
    }

    pub(super) fn author(&self) -> u32 {
        let [low, middle, high] = self.author;
        u32::from_le_bytes([low, middle, high, 0])
    }

    /// The time by which the key is aged: its own, or that of its commit if it has none.
    pub(super) fn unix_ms(&self) -> u64 {
        let key = Key(self.key);
        if key.is_opaque() { self.time.get() / 1_000_000 } else { key.unix_ms() }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_stored_tag_of_a_name_does_not_change() {
        assert_eq!(
            ["general", "a-name-of-more-than-one-word"].map(super::name_tag),
            [3_385_017_562, 1_573_588_145]
        );
    }
}
