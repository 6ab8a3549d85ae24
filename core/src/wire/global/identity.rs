//! The identity of a room, with which each batch of release 4 ends.
//!
//! Invariant: release 3 accepts and ignores it, as an item of state without facts or as deletions by no region.

use alloc::vec;
use alloc::vec::Vec;

use zerocopy::IntoBytes as _;
use zerocopy::little_endian::U64;

use super::batch::IS_IDENTITY;
use super::{Batch, Intent, Item, ItemHead, KIND_STATE, Place};

/// The kinds of record. Lower numbers are regions that have deleted a room.
const CREATION: u8 = 0x80;
const MERGED_ID: u8 = 0x81;
const HEAD_SEQ: u8 = 0x82;
const HEAD_TAG: u8 = 0x83;
const EXTRA_STATE: u8 = 0x84;
const PARTIAL: u8 = 0x85;

#[derive(Clone, Debug)]
pub(crate) struct RoomIdentity {
    /// The fingerprint of the room's creation, or zero if it is unknown. `None` in a batch of release 3.
    pub(crate) creation: Option<U64>,
    /// The id of this copy, and then those of the equal creations that it has merged with.
    pub(crate) ids: Vec<U64>,
    /// In a batch: the place of a peer that has all of the source's copy.
    pub(crate) head: Place,
    /// In a batch: the source knows of erasures, members or settings that only its state carries.
    pub(crate) has_extra_state: bool,
    /// In a batch: the source has only a part of the members and settings.
    pub(crate) is_partial: bool,
}

impl RoomIdentity {
    /// Enough for each region to create the room twice, as after a restore.
    pub(crate) const IDS_MAX: usize = 8;

    /// All that release 3 knows of a room.
    pub(crate) fn bare(id: U64) -> Self {
        Self {
            creation: None,
            ids: vec![id],
            head: Place::default(),
            has_extra_state: false,
            is_partial: false,
        }
    }

    pub(crate) fn of(batch: &Batch<'_>) -> Self {
        let records = if batch.intent == Intent::Entries {
            let last = batch.items().last().filter(|it| it.head.kind == KIND_STATE && it.has(IS_IDENTITY));
            last.unwrap_or_default().content
        } else {
            batch.rest
        };

        let mut identity = Self::bare(batch.head.after.room);
        for &[number @ .., kind] in records.as_chunks::<9>().0 {
            match kind {
                CREATION => identity.creation = Some(U64::from_bytes(number)),
                MERGED_ID => identity.add(U64::from_bytes(number)),
                HEAD_SEQ => identity.head.seq = U64::from_bytes(number),
                HEAD_TAG => identity.head.tag = U64::from_bytes(number),
                EXTRA_STATE => identity.has_extra_state = true,
                PARTIAL => identity.is_partial = true,
                _ => {}
            }
        }
        identity
    }

    /// Adds an id, unless it is known or the list is full.
    pub(crate) fn add(&mut self, id: U64) {
        if self.ids.len() < Self::IDS_MAX && !self.ids.contains(&id) {
            self.ids.push(id);
        }
    }

    pub(crate) fn shares_id(&self, other: &Self) -> bool {
        self.ids.iter().any(|id| other.ids.contains(id))
    }

    pub(crate) fn can_merge(&self, other: &Self) -> bool {
        self.creation.is_some_and(|creation| creation != 0)
            && self.creation == other.creation
            && self.ids.len() + other.ids.len() <= Self::IDS_MAX
    }

    /// Appends it to the rest of a batch. `end` is the place of the last item.
    pub(crate) fn encode(&self, intent: Intent, end: Place, rest: &mut Vec<u8>) {
        let mut records = Vec::new();
        let mut put = |number: U64, kind: u8| {
            records.extend_from_slice(number.as_bytes());
            records.push(kind);
        };

        put(self.creation.unwrap_or_default(), CREATION);
        for id in &self.ids[1..] {
            put(*id, MERGED_ID);
        }
        put(self.head.seq, HEAD_SEQ);
        put(self.head.tag, HEAD_TAG);
        if self.has_extra_state {
            put(U64::ZERO, EXTRA_STATE);
        }
        if self.is_partial {
            put(U64::ZERO, PARTIAL);
        }

        if intent == Intent::Entries {
            let head = ItemHead { place: end, flags: IS_IDENTITY, ..ItemHead::default() };
            Item { head, content: &records, ..Item::default() }.encode(rest).expect("a Vec is never full");
        } else {
            rest.extend_from_slice(&records);
        }
    }
}
