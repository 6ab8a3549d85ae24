//! The end of a signed token: expiry and revocation.
//!
//! Invariant: a connection is closed before the edge handles any event after its token's end (H56). Indexes find
//! the connections concerned, so nothing visits the others. A revocation has its user's [`StoredName`].

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use litemap::LiteMap;

use super::claims::TOKEN_LIFETIME_MAX;
use super::user::{User, Validity, bucket};
use crate::chat::StoredName;
use crate::clock::AHEAD_MAX;
use crate::edge::api::Refusal;
use crate::edge::env::Env;
use crate::errors::ErrorCode;
use crate::io::Transport;
use crate::types::{ConnectionId, Instant, Now, TenantId};

const FIRST: ConnectionId = ConnectionId(0);
const LAST: ConnectionId = ConnectionId(u64::MAX);
/// The fewest revocations of users at which outdated ones are removed.
const PRUNE_ABOVE: usize = 1024;

/// The open connections that have a signed token. Times are Unix milliseconds.
#[derive(Debug, Default)]
pub(crate) struct Holders {
    by_expiry: BTreeSet<(u64, ConnectionId)>,
    by_issue: BTreeSet<(TenantId, u64, ConnectionId)>,
    /// By a hash of the tenant and the token's subject.
    by_subject: BTreeSet<(u64, ConnectionId)>,
}

impl Holders {
    /// An HTTP request is authorized once, when it arrives, so it is not tracked.
    pub(crate) fn add(&mut self, connection: ConnectionId, transport: Transport, user: Option<&User>) {
        let user = user.filter(|_| transport != Transport::Http);
        let Some((user, validity)) = user.zip(user.and_then(User::validity)) else { return };
        self.by_expiry.insert((validity.expires, connection));
        self.by_issue.insert((user.tenant, validity.issued, connection));
        self.by_subject.insert((bucket(user.tenant, &StoredName::of(user.subject())), connection));
    }

    pub(crate) fn remove(&mut self, connection: ConnectionId, user: Option<&User>) {
        let Some((user, validity)) = user.zip(user.and_then(User::validity)) else { return };
        if self.by_expiry.remove(&(validity.expires, connection)) {
            self.by_issue.remove(&(user.tenant, validity.issued, connection));
            self.by_subject.remove(&(bucket(user.tenant, &StoredName::of(user.subject())), connection));
        }
    }

    /// When the next token expires. It follows the wall clock, also if that is stepped.
    pub(crate) fn deadline(&self, now: Now) -> Option<Instant> {
        let (expires, _) = self.by_expiry.first()?;
        Some(now.mono.after(Duration::from_millis(*expires).saturating_sub(Duration::from_nanos(now.wall.0))))
    }

    /// A connection whose token has expired.
    pub(crate) fn expired(&self, env: &Env) -> Option<ConnectionId> {
        self.by_expiry.first().filter(|(expires, _)| *expires <= env.unix_ms()).map(|(_, id)| *id)
    }

    /// The connections with a token of a user, or of a whole tenant, that was issued before a time.
    pub(crate) fn issued_before<'a>(
        &self,
        (tenant, user, before): (TenantId, Option<&str>, u64),
        user_of: impl Fn(&ConnectionId) -> Option<&'a User>,
    ) -> Vec<ConnectionId> {
        let Some(name) = user else {
            let earlier = self.by_issue.range((tenant, 0, FIRST)..(tenant, before, FIRST));
            return earlier.map(|(.., id)| *id).collect();
        };
        let is_revoked = |user: &User| {
            (user.tenant, &*StoredName::of(user.subject())) == (tenant, name)
                && user.validity().is_some_and(|validity| validity.issued < before)
        };
        let key = bucket(tenant, name);
        let held = self.by_subject.range((key, FIRST)..=(key, LAST)).map(|(_, id)| *id);
        held.filter(|id| user_of(id).is_some_and(is_revoked)).collect()
    }
}

/// For tenants and users, the time before which their tokens are void, in Unix milliseconds.
#[derive(Debug, Default)]
pub(crate) struct Revocations {
    tenants: LiteMap<TenantId, u64>,
    users: BTreeMap<(TenantId, Box<str>), u64>,
    prune_at: usize,
}

impl Revocations {
    pub(crate) fn check(&self, tenant: TenantId, subject: &str, validity: Validity) -> Result<(), Refusal> {
        let before =
            self.tenants.get(&tenant).max(self.users.get(&(tenant, (*StoredName::of(subject)).into())));
        let cause = "the token has no `iat`, so it may have been issued before a revocation";
        match before.filter(|before| validity.issued < **before) {
            Some(_) if validity.states_issue => Err(ErrorCode::TokenRevoked.into()),
            Some(_) => Err(Refusal::because(ErrorCode::TokenRevoked, cause)),
            None => Ok(()),
        }
    }

    /// Returns whether the time is later than the known one.
    pub(super) fn note(&mut self, tenant: TenantId, user: Option<&str>, before: u64, now: u64) -> bool {
        if self.users.len() >= self.prune_at {
            // Every token from before such a revocation has expired.
            let horizon = TOKEN_LIFETIME_MAX + Duration::from_secs(60);
            self.users.retain(|_, before| Duration::from_millis(now.saturating_sub(*before)) < horizon);
            self.prune_at = PRUNE_ABOVE.max(2 * self.users.len());
        }
        let known = match user {
            Some(user) => self.users.entry((tenant, user.into())).or_default(),
            None => self.tenants.entry(tenant).or_default(),
        };
        let is_later = before > *known;
        // An earlier time follows one in the future when the shard's time is reset.
        let is_ahead = Duration::from_millis(known.saturating_sub(now)) > AHEAD_MAX;
        *known = before.max(if is_ahead { now } else { *known });
        is_later
    }
}
