//! Client authentication and rights: static, demo and signed tokens.

mod cap;
mod claims;
mod condition;
pub(crate) mod gate;
mod lifetime;
mod user;

use alloc::sync::Arc;
use alloc::vec::Vec;

use hashbrown::HashTable;

pub use self::cap::{Cap, InvalidCap};
pub use self::claims::{Claims, TOKEN_LIFETIME_MAX, TokenError, TokenKeyId, TokenRules, TokenVerifier};
pub use self::condition::ClaimCondition;
pub(crate) use self::lifetime::Holders;
use self::lifetime::Revocations;
pub(crate) use self::user::User;
use self::user::prefix;
use super::api::Refusal;
use super::config::TokenEntry;
use super::env::{Env, TrueTime};
use crate::errors::ErrorCode;
use crate::types::TenantId;
use crate::wire::entry::Digest;

const DEMO: &[u8] = b"demo:";
const DEMO_SERVER: &[u8] = b"demo-server:";
const DEMO_RELAY: &[u8] = b"demo-relay:";
/// Maximum bytes of a signed token.
pub const SIGNED_TOKEN_MAX: usize = 16 * 1024;

/// The tokens that an edge accepts.
#[derive(Debug, Default)]
pub(crate) struct Auth {
    /// From a static token's digest to its position in the configured list. The time of a lookup depends only on the
    /// digest, which reveals nothing about any token.
    index: HashTable<usize>,
    verifier: Option<Arc<dyn TokenVerifier>>,
    revocations: Revocations,
    restricts_immutable: bool,
    restricts_device_removal: bool,
    /// The tenants whose users cannot change their own profiles.
    reserved_profiles: Vec<TenantId>,
}

impl Auth {
    /// Of several entries with one digest, the last counts.
    pub(crate) fn index_tokens(&mut self, tokens: &[TokenEntry]) {
        self.index = HashTable::with_capacity(tokens.len());
        for (at, TokenEntry { digest, .. }) in tokens.iter().enumerate() {
            let is_same = |other: &usize| tokens[*other].digest == *digest;
            self.index.entry(prefix(digest), is_same, |other| prefix(&tokens[*other].digest)).insert(at);
        }
    }

    pub(crate) fn set_verifier(&mut self, verifier: Option<Arc<dyn TokenVerifier>>) {
        self.verifier = verifier;
    }

    pub(crate) fn restrict_immutable(&mut self, is_on: bool) {
        self.restricts_immutable = is_on;
    }

    pub(crate) fn restrict_device_removal(&mut self, is_on: bool) {
        self.restricts_device_removal = is_on;
    }

    pub(crate) fn reserve_profiles(&mut self, tenants: &[TenantId]) {
        self.reserved_profiles = tenants.into();
    }

    /// Voids the signed tokens of a user, or of a whole tenant, that were issued before a time in Unix milliseconds.
    /// Returns whether that time is later than the known one.
    ///
    /// An `iat` in whole seconds counts as the start of its second. A token without `iat` counts as issued at the
    /// earliest time that its `exp` and the maximum lifetime allow.
    pub(crate) fn revoke(&mut self, env: &Env, tenant: TenantId, user: Option<&str>, before: u64) -> bool {
        self.revocations.note(tenant, user, before, env.unix_ms())
    }

    pub(crate) fn takes_signed_tokens(&self) -> bool {
        self.verifier.is_some()
    }

    /// Whether the key that signed a user's token has been removed.
    pub(crate) fn has_lost_key(&self, user: &User) -> bool {
        user.key().is_some_and(|key| self.verifier.as_ref().is_none_or(|verifier| !verifier.has_key(key)))
    }

    /// Checks that a token has not expired, been revoked or lost its key since it was accepted.
    pub(crate) fn check_in_force(&self, env: &Env, user: &User) -> Result<(), Refusal> {
        match user.validity() {
            _ if self.has_lost_key(user) => Err(Refusal::withdrawn()),
            Some(validity) if validity.expires <= env.unix_ms() => Err(ErrorCode::TokenExpired.into()),
            Some(validity) => self.revocations.check(user.tenant, user.subject(), validity),
            None => Ok(()),
        }
    }

    pub(crate) fn identify(&self, env: &Env, time: TrueTime, token: &[u8]) -> Result<User, Refusal> {
        let [of_user, of_server, of_relay] = [DEMO, DEMO_SERVER, DEMO_RELAY].map(|it| token.strip_prefix(it));
        if let Some(name) = of_user.or(of_server).or(of_relay).filter(|_| env.config.demo) {
            let name = core::str::from_utf8(name).map_err(|_| "the user name is not UTF-8");
            let user = name.and_then(|name| {
                if of_user.is_some() { User::demo(name) } else { User::demo_server(name, of_relay.is_some()) }
            });
            return user.map_err(|cause| Refusal::because(ErrorCode::Unauthenticated, cause));
        }
        let (digest, tokens) = (Digest::of(token).0, &env.config.tokens);
        match self.index.find(prefix(&digest), |at| tokens[*at].digest == digest) {
            Some(at) => Ok(User::new(tokens[*at].tenant, &tokens[*at].user)),
            None => self.identify_signed(env, time, token),
        }
    }

    fn identify_signed(&self, env: &Env, time: TrueTime, token: &[u8]) -> Result<User, Refusal> {
        let token = core::str::from_utf8(token).ok().filter(|token| token.contains('.'));
        let (token, verifier) = token.zip(self.verifier.as_ref()).ok_or(ErrorCode::Unauthenticated)?;
        if token.len() > SIGNED_TOKEN_MAX {
            return Err(TokenError::Invalid("the token is longer than 16 KiB").into());
        }
        let (claims, rules) = verifier.verify(token)?;
        let is_current = |now| claims.check_times(&rules, now).is_ok();
        if !is_current(env.unix_ms()) && time.may_be(&is_current) {
            return Err(Refusal::clock_uncertain());
        }
        let grant = claims.check(&rules, env.unix_ms())?;
        if let Some(validity) = grant.validity {
            self.revocations.check(rules.tenant, &grant.subject, validity)?;
        }
        Ok(User::with_grant(rules.tenant, grant))
    }
}
