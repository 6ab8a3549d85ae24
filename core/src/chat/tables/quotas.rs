//! How much of each table every tenant and user fills, and the quotas on that.
//!
//! Invariant: the counts follow from the rows alone. The quotas come with each command, from the edge's
//! configuration, so replicas need not agree on a configuration.

use alloc::vec::Vec;

use super::DENSE_ROOMS;
use super::user_counts::{UserCounts, UserKey};
use super::user_sums::{UserSums, user_tag};
use crate::chat::ids::RoomId;
use crate::chat::names::StoredName;
use crate::errors::ErrorCode;
use crate::sha256::Pieces;
use crate::store::forest::Forest;
use crate::types::TenantId;
use crate::wire::rooms::{Context, DIRECT};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Table {
    Rooms,
    /// Counted against the creator of the room, who decides on its members.
    Members,
    Annotations,
    Threads,
    Present,
    Revocations,
    /// Those among the rooms.
    DirectRooms,
}

impl Table {
    pub(crate) fn size(self, forest: &Forest) -> u32 {
        let sizes = super::capacity(forest);
        match self {
            Self::Rooms | Self::DirectRooms => sizes.rooms,
            Self::Members => sizes.members,
            Self::Annotations => sizes.annotations,
            Self::Threads => sizes.threads,
            Self::Present => sizes.present,
            Self::Revocations => sizes.revocations,
        }
    }
}

type Counts = [u32; 7];

/// The tenants that are counted without allocation.
const TENANTS: usize = 64;

/// A digest in place of a user's name, because each room may have its own creator.
fn user_key(table: Table, tenant: TenantId, user: &str) -> UserKey {
    let mut pieces = Pieces::new();
    pieces.put(&[table as u8]);
    pieces.put(&tenant.0.to_le_bytes());
    pieces.put(StoredName::of(user).as_bytes());
    *pieces.finalize().first_chunk().expect("32 bytes")
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct QuotaUsage {
    /// Sorted by tenant.
    tenants: Vec<(TenantId, Counts)>,
    /// By [`user_key`].
    users: UserCounts,
    present: UserSums,
    /// Each room's threads in the table, up to the last room that has had one.
    /// Those of a deleted room are swept later, and no longer count.
    threads: Vec<u32>,
}

impl QuotaUsage {
    pub(crate) fn new(rooms: u32) -> Self {
        Self {
            tenants: Vec::with_capacity(TENANTS),
            users: UserCounts::default(),
            present: UserSums::default(),
            threads: Vec::with_capacity(rooms.min(DENSE_ROOMS) as usize),
        }
    }

    fn find(&self, tenant: TenantId) -> Result<usize, usize> {
        self.tenants.binary_search_by_key(&tenant, |(tenant, _)| *tenant)
    }

    /// Counts rows in or out. An empty `user` counts for the tenant only.
    pub(crate) fn add(&mut self, table: Table, tenant: TenantId, user: &str, rows: i32) {
        let change = |count: &mut u32| {
            *count = count.checked_add_signed(rows).expect("only rows that were counted are removed");
        };
        let at = self.find(tenant).unwrap_or_else(|at| {
            self.tenants.insert(at, (tenant, Counts::default()));
            at
        });

        change(&mut self.tenants[at].1[table as usize]);
        if table == Table::Present {
            self.present.add(user_tag(tenant, &StoredName::of(user)), rows.into());
        } else if !user.is_empty() {
            let key = user_key(table, tenant, user);
            let mut count = self.users.get(&key);
            change(&mut count);
            self.users.set(key, count);
        }
    }

    pub(crate) fn add_room(&mut self, tenant: TenantId, name: &str, creator: &str, rooms: i32) {
        self.add(Table::Rooms, tenant, creator, rooms);
        if name.starts_with(DIRECT) {
            self.add(Table::DirectRooms, tenant, creator, rooms);
        }
    }

    /// Counts an existing room in or out, unless its origin is evicted.
    pub(crate) fn add_resident_room(&mut self, forest: &Forest, id: RoomId, rooms: i32) {
        if let Some(name) = super::resident_name(forest, id) {
            self.add_room(super::room(forest, id).tenant, name, super::creator(forest, id).get(), rooms);
        }
    }

    /// Forgets all counts but those of rooms. No member or annotation may be counted.
    pub(crate) fn keep_only_rooms(&mut self) {
        for (_, counts) in &mut self.tenants {
            let all = core::mem::take(counts);
            for table in [Table::Rooms, Table::DirectRooms] {
                counts[table as usize] = all[table as usize];
            }
        }

        self.tenants.retain(|(_, counts)| *counts != Counts::default());
        self.present = UserSums::default();
        self.threads.clear();
    }

    /// The tenant that has the most rows in a table.
    pub(crate) fn heaviest(&self, table: Table) -> Option<TenantId> {
        self.tenants.iter().max_by_key(|(_, counts)| counts[table as usize]).map(|(tenant, _)| *tenant)
    }

    pub(crate) fn tenants_with_rooms(&self) -> impl Iterator<Item = TenantId> {
        self.tenants.iter().filter(|(_, counts)| counts[Table::Rooms as usize] > 0).map(|(tenant, _)| *tenant)
    }

    pub(crate) fn add_threads(&mut self, tenant: TenantId, room: RoomId, threads: i32) {
        self.threads.resize(self.threads.len().max(room.index() + 1), 0);
        self.threads[room.index()] = self.threads[room.index()].saturating_add_signed(threads);
        self.add(Table::Threads, tenant, "", threads);
    }

    pub(crate) fn forget_threads(&mut self, tenant: TenantId, room: RoomId) {
        let threads = self.threads.get_mut(room.index()).map_or(0, core::mem::take);
        self.add(Table::Threads, tenant, "", -threads.cast_signed());
    }

    /// The same usage without the tenants that have no rows, for comparison.
    #[cfg(test)]
    pub(crate) fn trimmed(&self) -> Self {
        let tenants = self.tenants.clone().into_iter().filter(|(_, counts)| *counts != Counts::default());
        let rooms = self.threads.iter().rposition(|threads| *threads > 0).map_or(0, |last| last + 1);
        Self {
            tenants: tenants.collect(),
            users: self.users.clone(),
            present: self.present.clone(),
            threads: self.threads[..rooms].to_vec(),
        }
    }

    /// The rows of a table that count against a tenant, or against one of its users.
    pub(crate) fn used(&self, table: Table, tenant: TenantId, user: Option<&str>) -> u32 {
        match user {
            Some(user) if table == Table::Present => {
                self.present.get(user_tag(tenant, &StoredName::of(user))) as u32
            }
            Some(user) => self.users.get(&user_key(table, tenant, user)),
            None => self.find(tenant).map_or(0, |at| self.tenants[at].1[table as usize]),
        }
    }
}

/// A command's request for rows of a table.
#[derive(Clone, Copy)]
pub(crate) struct Demand<'a> {
    pub(crate) context: Context,
    pub(crate) tenant: TenantId,
    /// The user whose quota the rows count against, or the empty name.
    pub(crate) user: &'a str,
    pub(crate) rows: u32,
}

impl Demand<'_> {
    /// Checks that the rows keep the tenant and the user within their percentages of a table.
    pub(crate) fn check_quota(
        self,
        forest: &Forest,
        usage: &QuotaUsage,
        table: Table,
    ) -> Result<(), ErrorCode> {
        let Self { context: Context { quotas, is_admin }, tenant, user, rows } = self;
        let exceeds = |user: Option<&str>, percent: u8| {
            let most = || (u64::from(table.size(forest)) * u64::from(percent)).div_ceil(100);
            percent > 0 && u64::from(usage.used(table, tenant, user)) + u64::from(rows) > most()
        };

        let is_exceeded = exceeds(None, quotas.tenant_percent)
            || (!user.is_empty() && !is_admin && exceeds(Some(user), quotas.user_percent));
        if is_exceeded { Err(ErrorCode::QuotaExceeded) } else { Ok(()) }
    }
}
