//! Revocations of tokens. The shard only stores them; edges enforce them.
//!
//! Invariant: a revocation is dropped only after every token that it covers has expired.

use alloc::vec::Vec;

use crate::chat::tables::{Name, RevocationRow, Revocations, Row as _, Table};
use crate::chat::{Chat, Done, NEVER_FULL, Turn};
use crate::errors::ErrorCode;
use crate::types::TenantId;
use crate::wire::chat::Outcome;
use crate::wire::rooms::{ShardEvent, Subject};

impl Chat {
    pub(in crate::chat) fn revoke(
        &mut self,
        turn: Turn,
        Subject { tenant, user, .. }: Subject<'_>,
        keep_s: u32,
        feed: &mut Vec<u8>,
    ) -> Done {
        if !turn.context.is_admin {
            return Err(turn.refused(ErrorCode::Forbidden));
        }
        if !user.is_empty() {
            turn.check_user(user).map_err(|error| turn.refused(error))?;
        }
        let (key, now) = ((tenant, Name::of_user(user)), (turn.now / 1_000_000).max(1));
        let slot = match self.revocations.index.get(&key) {
            Some(slot) => *slot,
            None => {
                if self.check_revocation(turn, tenant).is_err() {
                    self.expire_revocations(now);
                }
                self.check_revocation(turn, tenant).map_err(|error| turn.refused(error))?;
                let slot = self.revocations.slots.take();
                self.revocations.index.insert(key, slot);
                self.quotas.add(Table::Revocations, tenant, "", 1);
                slot
            }
        };
        let row = RevocationRow::at_mut(&mut self.forest, slot);
        let until = row.until.get().max(now + 1_000 * u64::from(keep_s));
        *row =
            RevocationRow { tenant: tenant.0.into(), before: now.into(), until: until.into(), user: key.1 };
        ShardEvent::Revoked { tenant, user: key.1.get(), before_ms: now }.encode(feed).expect(NEVER_FULL);
        Ok(Outcome { time: turn.now, ..turn.outcome() })
    }

    /// Makes later revocations cover the tokens that were issued until `now`, in Unix milliseconds.
    pub(in crate::chat) fn set_revocations_back(&mut self, now: u64, feed: &mut Vec<u8>) {
        for (&(tenant, user), &slot) in &self.revocations.index {
            let lead = RevocationRow::at(&self.forest, slot).before.get().saturating_sub(now);
            if lead > 0 {
                let row = RevocationRow::at_mut(&mut self.forest, slot);
                (row.before, row.until) = (now.into(), row.until.get().saturating_sub(lead).into());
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
        self.check_quota(turn, (Table::Revocations, 1), tenant, "")
    }

    fn expire_revocations(&mut self, now: u64) {
        let Revocations { slots, index } = &mut self.revocations;
        index.retain(|(tenant, _), slot| {
            let is_kept = RevocationRow::at(&self.forest, *slot).until.get() > now;
            if !is_kept {
                slots.release(*slot);
                RevocationRow::clear(&mut self.forest, *slot);
                self.quotas.add(Table::Revocations, *tenant, "", -1);
            }
            is_kept
        });
    }
}
