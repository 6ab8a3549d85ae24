//! How much of each table every tenant and user fills, and the quotas on that.
//!
//! Invariant: the counts follow from the rows alone. The quotas come with each command, from the edge's
//! configuration, so replicas need not agree on a configuration.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use super::rows::Name;
use crate::chat::rooms::RoomId;
use crate::chat::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::types::TenantId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::chat) enum Table {
    Rooms,
    /// Counted against the creator of the room, who decides on its members.
    Members,
    Annotations,
    Threads,
    Present,
    Revocations,
}

type Counts = [u32; 6];

/// The tenants that are counted without allocation.
const TENANTS: usize = 64;

#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::chat) struct Usage {
    /// Sorted by tenant.
    tenants: Vec<(TenantId, Counts)>,
    users: BTreeMap<(TenantId, Name), Counts>,
    /// Each room's threads. Those of a deleted room are swept later, and no longer count.
    threads: Vec<u32>,
}

impl Usage {
    pub(super) fn new(rooms: u32) -> Self {
        Self {
            tenants: Vec::with_capacity(TENANTS),
            users: BTreeMap::new(),
            threads: vec![0; rooms as usize],
        }
    }

    fn find(&self, tenant: TenantId) -> Result<usize, usize> {
        self.tenants.binary_search_by_key(&tenant, |(tenant, _)| *tenant)
    }

    /// Counts rows in or out. An empty `user` counts for the tenant only.
    pub(in crate::chat) fn add(&mut self, table: Table, tenant: TenantId, user: &str, rows: i32) {
        let change = |counts: &mut Counts| {
            let count = &mut counts[table as usize];
            *count = count.checked_add_signed(rows).expect("only rows that were counted are removed");
        };
        let at = self.find(tenant).unwrap_or_else(|at| {
            self.tenants.insert(at, (tenant, Counts::default()));
            at
        });
        change(&mut self.tenants[at].1);
        if !user.is_empty() {
            let key = (tenant, Name::new(user));
            let counts = self.users.entry(key).or_default();
            change(counts);
            if *counts == Counts::default() {
                self.users.remove(&key);
            }
        }
    }

    pub(in crate::chat) fn tenants_with_rooms(&self) -> impl Iterator<Item = TenantId> {
        self.tenants.iter().filter(|(_, counts)| counts[Table::Rooms as usize] > 0).map(|(tenant, _)| *tenant)
    }

    pub(in crate::chat) fn add_threads(&mut self, tenant: TenantId, room: RoomId, threads: i32) {
        self.threads[room as usize] = self.threads[room as usize].saturating_add_signed(threads);
        self.add(Table::Threads, tenant, "", threads);
    }

    pub(super) fn forget_threads(&mut self, tenant: TenantId, room: RoomId) {
        self.add_threads(tenant, room, -self.threads[room as usize].cast_signed());
    }

    /// The same usage without the tenants that have no rows, for comparison.
    #[cfg(test)]
    pub(in crate::chat) fn trimmed(&self) -> Self {
        let tenants = self.tenants.clone().into_iter().filter(|(_, counts)| *counts != Counts::default());
        Self { tenants: tenants.collect(), users: self.users.clone(), threads: self.threads.clone() }
    }
}

impl Chat {
    /// Checks that the tenant, and the user unless empty, may have `rows` more rows in a table.
    pub(in crate::chat) fn check_quota(
        &self,
        turn: Turn,
        (table, rows): (Table, u32),
        tenant: TenantId,
        user: &str,
    ) -> Result<(), ErrorCode> {
        let (usage, quotas) = (&self.managed.usage, turn.context.quotas);
        let exceeds = |counts: Option<&Counts>, percent: u8| {
            let used = u64::from(counts.map_or(0, |counts| counts[table as usize]));
            used + u64::from(rows) > (u64::from(self.size_of(table)) * u64::from(percent)).div_ceil(100)
        };
        let has_user_quota = quotas.user_percent > 0 && !user.is_empty() && !turn.context.is_admin;
        let is_exceeded = (quotas.tenant_percent > 0
            && exceeds(usage.find(tenant).ok().map(|at| &usage.tenants[at].1), quotas.tenant_percent))
            || (has_user_quota && exceeds(usage.users.get(&(tenant, Name::new(user))), quotas.user_percent));
        if is_exceeded { Err(ErrorCode::QuotaExceeded) } else { Ok(()) }
    }
}
