//! The filter of a feed: a bitmap of hashed keys, with which an edge names the events that it needs.
//!
//! Invariant: a filter may pass events that nobody needs, but never drops one whose key it has.

use super::attention::LABEL;
use super::codec::Reader;
use super::people::PERSON;
use super::rooms::event::{DELETED, MEMBER, REVOKED};
use super::signal::{BatchHead, Signal};
use crate::types::TenantId;

/// The largest bitmap, in bytes. Its size is a power of two.
pub(crate) const FILTER_MAX: usize = 32 * 1024;

/// The hash of something that an edge can ask for. Its bit is the hash modulo the size of the bitmap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FilterKey(u32);

impl FilterKey {
    /// FNV-1a, mixed so that the low bits depend on all input.
    const fn of(kind: u8, tenant: TenantId, name: &[u8]) -> Self {
        const PRIME: u64 = 0x0100_0000_01b3;
        let (mut hash, mut at) =
            ((0xcbf2_9ce4_8422_2325 ^ ((tenant.0 as u64) << 8 | kind as u64)).wrapping_mul(PRIME), 0);
        while at < name.len() {
            (hash, at) = ((hash ^ name[at] as u64).wrapping_mul(PRIME), at + 1);
        }
        Self(((hash ^ hash >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32)
    }

    /// The changes of all members.
    pub(crate) const MEMBERS: Self = Self::of(0, TenantId(0), b"");

    /// All events and signals of a room.
    pub(crate) fn room(tenant: TenantId, room: &str) -> Self {
        Self::of(1, tenant, room.as_bytes())
    }

    /// The changes of a user's memberships.
    pub(crate) fn user(tenant: TenantId, user: &str) -> Self {
        Self::of(2, tenant, user.as_bytes())
    }

    /// All events of a tenant.
    pub(crate) fn tenant(tenant: TenantId) -> Self {
        Self::of(3, tenant, b"")
    }

    fn place(self, bitmap: &[u8]) -> (usize, u8) {
        ((self.0 as usize / 8) & (bitmap.len() - 1), 1 << (self.0 % 8))
    }

    pub(crate) fn set(self, bitmap: &mut [u8]) {
        let (byte, bit) = self.place(bitmap);
        bitmap[byte] |= bit;
    }

    fn is_in(self, bitmap: &[u8]) -> bool {
        let (byte, bit) = self.place(bitmap);
        bitmap[byte] & bit != 0
    }
}

pub(crate) fn is_bitmap(bytes: &[u8]) -> bool {
    bytes.len().is_power_of_two() && bytes.len() <= FILTER_MAX
}

/// The size of an event, and the keys that pass it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EventKeys {
    pub(crate) size: usize,
    /// `None` for the rare events that every edge gets: revocations, deletions, and repaired blocks without a user's name.
    keys: Option<[FilterKey; 4]>,
}

impl EventKeys {
    /// The keys of each event of a feed frame.
    pub(crate) fn all(events: &[u8]) -> impl Iterator<Item = Self> {
        let mut reader = Reader::new(events);
        core::iter::from_fn(move || reader.long().ok())
            .map(|event| Self { size: 4 + event.len(), keys: keys_of(event) })
    }

    pub(crate) fn passes(&self, bitmap: &[u8]) -> bool {
        self.keys.is_none_or(|keys| keys.iter().any(|key| key.is_in(bitmap)))
    }
}

/// Every event begins with its kind, its tenant and a name.
fn keys_of(event: &[u8]) -> Option<[FilterKey; 4]> {
    let mut fields = Reader::new(event);
    let (kind, tenant) = (fields.u8().ok()?, TenantId(fields.u32().ok()?));
    let (room, all) = (FilterKey::of(1, tenant, fields.short().ok()?), FilterKey::tenant(tenant));
    match kind {
        DELETED | REVOKED => None,
        PERSON => {
            let user = fields.short().ok().filter(|user| !user.is_empty())?;
            Some([if user == LABEL.as_bytes() { room } else { FilterKey::of(2, tenant, user) }; 4])
        }
        MEMBER => Some([room, all, FilterKey::of(2, tenant, fields.short().ok()?), FilterKey::MEMBERS]),
        _ => Some([room, all, room, all]),
    }
}

/// Whether a batch has a signal for a room of the filter.
pub(crate) fn passes_signals(batch: &[u8], bitmap: &[u8]) -> bool {
    let mut reader = Reader::new(batch.get(BatchHead::SIZE..).unwrap_or_default());
    core::iter::from_fn(|| Signal::decode(&mut reader).ok())
        .any(|it| FilterKey::room(it.tenant, it.room).is_in(bitmap))
}
