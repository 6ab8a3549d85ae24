//! Each tenant's use and share, by the terms of its latest command. No outcome depends on them.

use alloc::vec::Vec;

use crate::chat::tables::Table;
use crate::chat::{Chat, Turn};
use crate::shard::map::SYSTEM;
use crate::wire::rooms::{Action, Quotas};
use crate::wire::shares::{Resource, Share, Terms};

/// The most tenants whose terms are kept.
const TENANTS_MAX: usize = 1 << 16;

impl Chat {
    pub(in crate::chat) fn note_terms(&mut self, turn: &Turn, action: &Action<'_>) {
        // A plain publish has no quotas, and an operator's command has neither.
        let has_quotas = turn.context.quotas != Quotas::default();
        if !has_quotas && turn.terms.is_none() {
            return;
        }

        let tenant = action.subject().tenant;
        let latest = (tenant, turn.table_terms(), turn.terms.unwrap_or(Terms::SOLE));
        match self.latest_terms.binary_search_by_key(&tenant, |it| it.0) {
            Ok(at) if has_quotas || !action.is_plain_publish() => self.latest_terms[at] = latest,
            Ok(at) => self.latest_terms[at].2 = latest.2,
            Err(at) if self.latest_terms.len() < TENANTS_MAX => self.latest_terms.insert(at, latest),
            Err(_) => {}
        }
    }

    /// The erased entries that no checkpoint has removed from history yet.
    #[must_use]
    pub fn pending_erasures(&self) -> u64 {
        self.forest.pending_erasures() as u64
    }

    /// The shares of all tenants that have rooms.
    #[must_use]
    pub fn shares(&self) -> Vec<Share> {
        let mut shares = Vec::new();
        for tenant in self.quotas.tenants_with_rooms().filter(|tenant| *tenant != SYSTEM) {
            let at = self.latest_terms.binary_search_by_key(&tenant, |it| it.0);
            let (_, of_tables, of_bytes) =
                at.map_or((tenant, Terms::REMOVED, Terms::REMOVED), |at| self.latest_terms[at]);
            for (table, resource) in [(Table::Rooms, Resource::Rooms), (Table::Present, Resource::Present)] {
                let (used, limit) = self.table_share(table, tenant, of_tables);
                shares.push(Share { tenant, resource, used, limit });
            }
            if self.stored.are_counted() {
                let used = self.stored.of_tenant(tenant);
                let size = if of_bytes.limits_tenant() { self.shared_bytes() } else { self.file_bytes() };
                let limit = of_bytes.of_tenant(size, self.stored.total - used);
                shares.push(Share { tenant, resource: Resource::Bytes, used, limit });
            }
        }
        shares
    }
}
