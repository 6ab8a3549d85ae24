//! The limits of pending erasures, and the shares of tenants and users in them.
//!
//! Invariant: once half of a resource is taken, an interval gives each tenant and user only a fraction of the rest. The
//! counts end with the interval, so no checkpoint has to store them.

use super::{Admits, Forest, ForestShape};
use crate::store::rows::{self, concat, notes_max, pack, unpack};

/// From release 3 on, the limits of the shape apply once for this many blocks of the grid.
const SCALE_BLOCKS: u64 = 1024;
const PENDING_SCALE_MAX: u64 = 128;
const PENDING_MAX: usize = 1 << 16;
const REWRITES_SCALE_MAX: u64 = 64;
/// A tenant and a user get one in this many of the places that are left, and at least that many.
const TENANT_SHARE: (u64, u64) = (4, 2);
const USER_SHARE: (u64, u64) = (16, 1);
/// A generous estimate of the bytes of rows that an erasure writes.
const ROW_BYTES: u64 = 512;

impl ForestShape {
    fn scaled(&self, limit: u32, most: u64) -> usize {
        limit as usize * (self.grid.blocks_max / SCALE_BLOCKS).clamp(1, most) as usize
    }

    /// Maximum number of pending erasures in a forest with or without rows.
    pub(super) fn pending_max(&self, has_rows: bool) -> usize {
        self.scaled(self.erasures_max, if has_rows { PENDING_SCALE_MAX } else { 1 }).min(PENDING_MAX)
    }

    /// The blocks that a checkpoint with rows examines for erased and expired text.
    pub(super) fn rewrites_max(&self) -> usize {
        self.scaled(self.erasures_per_work, REWRITES_SCALE_MAX)
    }
}

impl Forest {
    /// Maximum number of pending erasures.
    #[must_use]
    pub fn erasures_max(&self) -> usize {
        self.shape.pending_max(self.rows.is_enabled())
    }

    /// How many more erasures fit, if they are short of something that checkpoints free.
    pub(crate) fn scarce_erasures(&self) -> Option<u64> {
        let mut left = left_of_half(self.pending_erasures(), self.erasures_max());
        if self.admits == Admits::Erasures {
            let records = self.active.bytes() / self.shape.erasure_bytes.max(1) as usize;
            left = left.min(left_of_half(records, self.shape.erasures_max as usize));
        }
        if self.rows.bytes_left() < self.rows.budget() / 2 {
            left = left.min(self.rows.bytes_left() / ROW_BYTES);
        }
        (left < u64::MAX).then_some(left)
    }

    /// Counts an erasure against its tenant and its user. Returns false, and counts nothing, if either has had its share.
    pub(crate) fn claim_erasure(&mut self, tenant: u64, user: &str, needs_note: bool) -> bool {
        let notes = if needs_note { self.rows.note_count() } else { 0 };
        let left = left_of_half(notes, notes_max(&self.shape.grid));
        let left = left.min(self.scarce_erasures().unwrap_or(u64::MAX));
        if left == u64::MAX || !self.rows.is_enabled() {
            return true;
        }
        let (tenant, claims) = (tenant.to_le_bytes(), &mut self.erasures.claims);
        let user = concat(&[&tenant, user.as_bytes()]);
        let next = |key: &[u8], (share, least): (u64, u64)| {
            let count = rows::find(claims, key).map_or(0, |mut count| unpack::<1>(&mut count)[0]);
            (count < (left / share).max(least)).then_some(count + 1)
        };
        let Some((of_tenant, of_user)) = next(&tenant, TENANT_SHARE).zip(next(&user, USER_SHARE)) else {
            return false;
        };
        rows::insert(claims, &tenant, &[&pack(&[of_tenant])]);
        rows::insert(claims, &user, &[&pack(&[of_user])]);
        self.undo.record_claim(&tenant);
        self.undo.record_claim(&user);
        true
    }
}

/// What is left of a limit once half of it is used, and `u64::MAX` before.
fn left_of_half(used: usize, limit: usize) -> u64 {
    if 2 * used >= limit { limit.saturating_sub(used) as u64 } else { u64::MAX }
}
