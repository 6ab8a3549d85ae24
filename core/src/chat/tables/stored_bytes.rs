//! The bytes that each room, tenant and user has stored.
//!
//! Invariant: the sums follow from the rows alone. A row names only its room's heaviest authors (Misra-Gries), so it
//! understates an author's bytes by at most a fifth of the room's.

use alloc::vec::Vec;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::user_sums::{UserSums, user_tag};
use super::{Row as _, require, room};
use crate::chat::ids::RoomId;
use crate::store::forest::Forest;
use crate::types::TenantId;
use crate::wire::codec::Malformed;

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct BytesRow {
    pub(crate) bytes: U64,
    authors: [Author; 4],
}

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Author {
    tag: U32,
    bytes: U64,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredBytes {
    pub(crate) total: u64,
    /// Sorted, and without zeros.
    tenants: Vec<(TenantId, u64)>,
    /// `None` if the shard lacks the table.
    users: Option<UserSums>,
}

impl StoredBytes {
    /// Counts in the rows that are not evicted. The forest has this many room slots in use.
    pub(crate) fn add_resident_rows(&mut self, forest: &Forest, rooms: u32) -> Result<(), Malformed> {
        if forest.slots(BytesRow::TABLE) == 0 {
            return Ok(());
        }

        self.users.get_or_insert_default();
        for (id, row) in BytesRow::resident_copies(forest) {
            let bytes = row.bytes.get();
            let named = row.authors.iter().fold(0, |sum, it| it.bytes.get().saturating_add(sum));
            require(id.0 < rooms && named <= bytes && bytes <= u64::MAX / 2 - self.total)?;
            self.add(room(forest, id).tenant, bytes.cast_signed());
            for Author { tag, bytes } in row.authors {
                self.set(&mut Author { tag, bytes: U64::ZERO }, bytes.get());
            }
        }
        Ok(())
    }

    /// Counts out the rows that are not evicted.
    pub(crate) fn remove_resident_rows(&mut self, forest: &Forest) {
        if !self.are_counted() {
            return;
        }

        for (id, row) in BytesRow::resident_copies(forest) {
            self.add(room(forest, id).tenant, -row.bytes.get().cast_signed());
            for mut author in row.authors {
                self.set(&mut author, 0);
            }
        }
    }

    pub(crate) fn are_counted(&self) -> bool {
        self.users.is_some()
    }

    pub(crate) fn of_tenant(&self, tenant: TenantId) -> u64 {
        self.find(tenant).map_or(0, |at| self.tenants[at].1)
    }

    pub(crate) fn of_user(&self, tenant: TenantId, user: &str) -> u64 {
        self.users.as_ref().map_or(0, |users| users.get(user_tag(tenant, user)))
    }

    /// Prefetches the room's row and the user's sums for [`Self::charge`].
    pub(crate) fn prefetch(&self, forest: &Forest, id: RoomId, tenant: TenantId, user: &str) {
        if let Some(users) = &self.users {
            forest.prefetch_slot(BytesRow::TABLE, id.0, size_of::<BytesRow>());
            users.prefetch(user_tag(tenant, user));
        }
    }

    pub(crate) fn charge(
        &mut self,
        forest: &mut Forest,
        id: RoomId,
        tenant: TenantId,
        user: &str,
        bytes: u64,
    ) {
        let row = BytesRow::at_mut(forest, id);
        let tag = user_tag(tenant, user);
        row.bytes += bytes;
        self.add(tenant, bytes.cast_signed());

        if let Some(own) = row.authors.iter_mut().find(|it| it.tag == tag) {
            return self.set(own, own.bytes.get() + bytes);
        }

        let least = row.authors.iter().fold(bytes, |least, it| least.min(it.bytes.get()));
        for author in &mut row.authors {
            self.set(author, author.bytes.get() - least);
        }
        if let Some(free) = row.authors.iter_mut().find(|it| it.bytes == 0) {
            free.tag = tag.into();
            self.set(free, bytes - least);
        }
    }

    /// Follows a cut that leaves `kept` of a room's `entries`. Only history has their sizes, so they count as equal.
    pub(crate) fn cut(&mut self, forest: &mut Forest, id: RoomId, kept: u64, entries: u64) {
        let rest = |bytes: U64| (u128::from(bytes.get()) * u128::from(kept) / u128::from(entries)) as u64;
        let tenant = room(forest, id).tenant;
        let row = BytesRow::at_mut(forest, id);
        self.add(tenant, -(row.bytes.get() - rest(row.bytes)).cast_signed());
        row.bytes = rest(row.bytes).into();
        for author in &mut row.authors {
            self.set(author, rest(author.bytes));
        }
    }

    fn find(&self, tenant: TenantId) -> Result<usize, usize> {
        self.tenants.binary_search_by_key(&tenant, |it| it.0)
    }

    fn add(&mut self, tenant: TenantId, bytes: i64) {
        let at = self.find(tenant).unwrap_or_else(|at| {
            self.tenants.insert(at, (tenant, 0));
            at
        });

        self.total = self.total.saturating_add_signed(bytes);
        self.tenants[at].1 = self.tenants[at].1.saturating_add_signed(bytes);
        if self.tenants[at].1 == 0 {
            self.tenants.remove(at);
        }
    }

    fn set(&mut self, author: &mut Author, bytes: u64) {
        if let Some(users) = &mut self.users {
            users.add(author.tag.get(), bytes.cast_signed() - author.bytes.get().cast_signed());
        }
        *author = Author { tag: if bytes == 0 { U32::ZERO } else { author.tag }, bytes: bytes.into() };
    }
}
