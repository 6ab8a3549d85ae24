//! Revocations of tokens. The shard only stores them; edges enforce them.
//!
//! Invariant: a revocation is dropped only after every token that it covers has expired, or when one of its whole
//! tenant covers them. From release 3 on, neither a quota nor a full table refuses one.

use alloc::vec::Vec;

use crate::chat::names::is_alias;
use crate::chat::tables::{Name, RevocationRow, Revocations, Row as _, Table};
use crate::chat::{Chat, Done, NEVER_FULL, Turn};
use crate::errors::ErrorCode;
use crate::types::TenantId;
use crate::wire::chat::Outcome;
use crate::wire::rooms::{ShardEvent, Subject};

/// A table that is half full is swept after this many new rows, so that expired ones do not make it grow.
const SWEEP_EVERY: u32 = 64;
/// A full table merges one in this many of a tenant's rows.
const MERGED_PART: usize = 64;
/// A repeated revocation outlasts the longest token, which is valid for 30 days.
const REPEAT_KEPT_MS: u64 = 31 * 86_400_000;

impl Chat {
    pub(in crate::chat) fn revoke(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        keep_s: u32,
        feed: &mut Vec<u8>,
    ) -> Done {
        let now = (turn.now / 1_000_000).max(1);
        let user = self.admit_revocation(turn, subject, feed).map_err(|error| turn.refused(error))?;
        self.put_revocation(subject.tenant, user, now, now + 1_000 * u64::from(keep_s), feed);
        Ok(Outcome { time: turn.now, ..turn.outcome() })
    }

    /// Repeats a revocation that a fork has lost. Tokens that were issued after it stay valid.
    pub(in crate::chat) fn revoke_again(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        before_ms: u64,
        feed: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        let user = self.admit_revocation(turn, subject, feed)?;
        let slot = self.revocations.index.get(&(subject.tenant, user));
        let current = slot.map_or(1, |slot| RevocationRow::at(&self.forest, *slot).before.get());
        let before = before_ms.min(turn.now / 1_000_000).max(current);
        self.put_revocation(subject.tenant, user, before, before + REPEAT_KEPT_MS, feed);
        Ok(())
    }

    /// Checks a revocation, and makes space for its row.
    fn admit_revocation(
        &mut self,
        turn: Turn,
        Subject { tenant, user, .. }: Subject<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<Name, ErrorCode> {
        if !turn.context.is_admin {
            return Err(ErrorCode::Forbidden);
        }

        // An operator who repeats a lost revocation has only the alias of a long name.
        if !(user.is_empty() || is_alias(user.as_bytes()) && turn.rules.long_names) {
            turn.check_user(user)?;
        }

        let key = (tenant, Name::of_user(user));
        let now = (turn.now / 1_000_000).max(1);
        if !self.revocations.index.contains_key(&key) {
            let rows = self.revocations.len();
            let is_due = turn.rules.revocations_always_fit
                && rows.is_multiple_of(SWEEP_EVERY)
                && 2 * rows >= Table::Revocations.size(&self.forest);
            if is_due || self.check_revocation(turn, tenant).is_err() {
                self.drop_revocations(&|row| row.until.get() <= now);
            }
            if turn.rules.revocations_always_fit && self.revocations.slots.is_full() {
                self.merge_revocations(feed);
            }
            self.check_revocation(turn, tenant)?;
        }
        Ok(key.1)
    }

    fn put_revocation(&mut self, tenant: TenantId, user: Name, before: u64, until: u64, feed: &mut Vec<u8>) {
        let slot = self.revocations.index.get(&(tenant, user)).copied().unwrap_or_else(|| {
            let slot = self.revocations.slots.take();
            self.revocations.index.insert((tenant, user), slot);
            self.quotas.add(Table::Revocations, tenant, "", 1);
            slot
        });

        let row = RevocationRow::at_mut(&mut self.forest, slot);
        let until = row.until.get().max(until);
        *row = RevocationRow { tenant: tenant.0.into(), before: before.into(), until: until.into(), user };
        ShardEvent::Revoked { tenant, user: user.get(), before_ms: before }.encode(feed).expect(NEVER_FULL);
    }

    /// Replaces the oldest rows of the tenant that has the most by one for all its users. That also ends its other
    /// tokens of that age, which have usually expired.
    fn merge_revocations(&mut self, feed: &mut Vec<u8>) {
        let Some(tenant) = self.quotas.heaviest(Table::Revocations) else { return };
        let rows =
            || RevocationRow::all(&self.forest).map(|(_, row)| row).filter(|row| row.tenant == tenant.0);

        // The tenant's own row is always among them.
        let age = |row: &RevocationRow| if row.user.bytes().is_empty() { 0 } else { row.before.get() };
        let mut ages: Vec<u64> = rows().map(age).collect();
        ages.sort_unstable();

        let Some(&last) = ages.get((ages.len() / MERGED_PART).max(1)) else { return };
        let (before, until) = rows()
            .filter(|row| age(row) <= last)
            .fold((0, 0), |(before, until), row| (row.before.get().max(before), row.until.get().max(until)));

        self.drop_revocations(&|row| row.tenant == tenant.0 && age(row) <= last);
        self.put_revocation(tenant, Name::of_user(""), before, until, feed);
    }

    /// Makes later revocations cover the tokens that were issued until `now`, in Unix milliseconds.
    pub(in crate::chat) fn set_revocations_back(&mut self, now: u64, feed: &mut Vec<u8>) {
        for (&(tenant, user), &slot) in &self.revocations.index {
            let lead = RevocationRow::at(&self.forest, slot).before.get().saturating_sub(now);
            if lead > 0 {
                let row = RevocationRow::at_mut(&mut self.forest, slot);
                row.before = now.into();
                row.until = row.until.get().saturating_sub(lead).into();
                ShardEvent::Revoked { tenant, user: user.get(), before_ms: now }
                    .encode(feed)
                    .expect(NEVER_FULL);
            }
        }
    }

    fn check_revocation(&self, turn: Turn, tenant: TenantId) -> Result<(), ErrorCode> {
        if self.revocations.slots.is_full() {
            return Err(ErrorCode::TooManyRevocations);
        }
        if turn.rules.revocations_always_fit {
            Ok(())
        } else {
            self.check_table_quota(turn, Table::Revocations, tenant, "")
        }
    }

    pub(in crate::chat) fn drop_revocations(&mut self, is_dropped: &dyn Fn(&RevocationRow) -> bool) {
        let Revocations { slots, index } = &mut self.revocations;
        index.retain(|(tenant, _), slot| {
            let is_kept = !is_dropped(RevocationRow::at(&self.forest, *slot));
            if !is_kept {
                slots.release(*slot);
                RevocationRow::clear(&mut self.forest, *slot);
                self.quotas.add(Table::Revocations, *tenant, "", -1);
            }
            is_kept
        });
    }
}
