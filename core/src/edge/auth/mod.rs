//! Client authentication and rights: static, demo and signed tokens.
//!
//! | module | job |
//! |---|---|
//! | `claims`, `cap` | what a signed token states, and the rules for it |
//! | `commands` | the acting user, the right that each method needs, `refresh` |
//! | `lifetime` | expiry and revocation |

mod cap;
mod claims;
mod commands;
mod lifetime;
#[cfg(test)]
mod tests;

use alloc::sync::Arc;
use alloc::vec::Vec;

use hashbrown::HashTable;

pub(super) use self::cap::Right;
pub use self::cap::{Cap, InvalidCap};
pub use self::claims::{Claims, TOKEN_LIFETIME_MAX, TokenError, TokenRules, TokenVerifier};
pub(super) use self::commands::write_expiry;
use self::lifetime::{Holders, Revocations};
use super::TokenEntry;
use super::refusal::Refusal;
use crate::chat::check_new_user_name;
use crate::errors::ErrorCode;
use crate::types::TenantId;
use crate::wire::entry::Digest;

/// Tenant of the demo's users.
const DEMO_TENANT: TenantId = TenantId(1);
const DEMO: &[u8] = b"demo:";
const DEMO_SERVER: &[u8] = b"demo-server:";
/// Maximum bytes of a signed token.
const SIGNED_MAX: usize = 16 * 1024;

/// An edge's state for signed tokens.
#[derive(Debug, Default)]
pub(super) struct Auth {
    verifier: Option<Arc<dyn TokenVerifier>>,
    pub(super) holders: Holders,
    revocations: Revocations,
}

impl Auth {
    pub(super) fn takes_signed_tokens(&self) -> bool {
        self.verifier.is_some()
    }
}

/// An authenticated user. Cloning does not allocate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct User {
    pub(super) tenant: TenantId,
    /// Reference-counted, so that attributing a message does not copy the name.
    pub(super) name: Arc<str>,
    /// The key of the user's rate limit bucket.
    pub(super) bucket: u64,
    /// A server token that acts as itself.
    pub(super) is_admin: bool,
    /// Absent for a user's static or demo token, which has all rights and does not expire.
    grant: Option<Arc<Grant>>,
}

/// What a token grants.
#[derive(Debug, PartialEq, Eq)]
struct Grant {
    /// The token's own user, also while it acts as another.
    subject: Arc<str>,
    is_server: bool,
    /// Absent for all rights.
    cap: Option<Arc<Cap>>,
    validity: Option<Validity>,
}

/// The life of a signed token, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Validity {
    /// The earliest time at which it may have been issued.
    issued: u64,
    /// The token has an `iat`.
    states_issue: bool,
    expires: u64,
}

impl User {
    fn new(tenant: TenantId, name: &str) -> Self {
        Self { tenant, name: name.into(), bucket: bucket(tenant, name), is_admin: false, grant: None }
    }

    fn with_grant(tenant: TenantId, grant: Grant) -> Self {
        let (name, is_admin) = (grant.subject.clone(), grant.is_server);
        Self { tenant, bucket: bucket(tenant, &name), name, is_admin, grant: Some(Arc::new(grant)) }
    }

    /// A user of the demo. The error names what is wrong with the name.
    pub(super) fn demo(name: &str) -> Result<Self, &'static str> {
        check_new_user_name(name).map(|()| Self::new(DEMO_TENANT, name))
    }

    fn demo_server(name: &str) -> Result<Self, &'static str> {
        let grant = Grant { subject: Self::demo(name)?.name, is_server: true, cap: None, validity: None };
        Ok(Self::with_grant(DEMO_TENANT, grant))
    }

    /// Whether the token has a right in a room. The room's own rules apply in addition.
    pub(super) fn may(&self, room: &str, right: Right) -> bool {
        let cap = self.grant.as_ref().and_then(|grant| grant.cap.as_ref());
        cap.is_none_or(|cap| cap.allows(room, right))
    }

    /// Whether the token has a right in every room, which a command for the whole tenant needs.
    pub(super) fn may_everywhere(&self, right: Right) -> bool {
        // Only the pattern `*` matches the empty name.
        self.may("", right)
    }

    /// The user that a server token names with `as`. The token's `cap` and expiry still apply.
    pub(super) fn acting_as(self, name: Option<&str>) -> Result<Self, Refusal> {
        let Some(name) = name else { return Ok(self) };
        if !self.is_admin {
            return Err(Refusal::because(
                ErrorCode::Forbidden,
                "`as` needs a server token that acts as itself",
            ));
        }
        check_new_user_name(name).map_err(|cause| Refusal::because(ErrorCode::UserNameInvalid, cause))?;
        Ok(Self { grant: self.grant, ..Self::new(self.tenant, name) })
    }

    /// When the token expires, in Unix milliseconds.
    pub(super) fn expires(&self) -> Option<u64> {
        self.validity().map(|validity| validity.expires)
    }

    fn validity(&self) -> Option<Validity> {
        self.grant.as_ref()?.validity
    }

    fn subject(&self) -> &str {
        self.grant.as_ref().map_or(&self.name, |grant| &grant.subject)
    }

    fn is_server(&self) -> bool {
        self.grant.as_ref().is_some_and(|grant| grant.is_server)
    }
}

fn bucket(tenant: TenantId, name: &str) -> u64 {
    let identity: Vec<u8> = tenant.0.to_le_bytes().into_iter().chain(name.bytes()).collect();
    prefix(&Digest::of(&identity).0)
}

fn prefix(digest: &[u8; 32]) -> u64 {
    u64::from_le_bytes(*digest.first_chunk().expect("32 bytes"))
}

/// An index from a token's digest to its position in the configured list.
///
/// The time of a lookup depends only on the digest, which reveals nothing about any token.
#[derive(Debug)]
pub(super) struct TokenIndex(HashTable<usize>);

impl TokenIndex {
    /// Of several entries with one digest, the last counts.
    pub(super) fn new(tokens: &[TokenEntry]) -> Self {
        let mut table = HashTable::with_capacity(tokens.len());
        for (at, TokenEntry { digest, .. }) in tokens.iter().enumerate() {
            let is_same = |other: &usize| tokens[*other].digest == *digest;
            table.entry(prefix(digest), is_same, |other| prefix(&tokens[*other].digest)).insert(at);
        }
        Self(table)
    }
}

impl super::Edge {
    /// Sets or replaces the check of signed tokens. Without one they are refused. Clients that have already
    /// authenticated stay connected until their token expires.
    pub fn set_token_verifier(&mut self, verifier: Option<Arc<dyn TokenVerifier>>) {
        self.auth.verifier = verifier;
    }

    pub(super) fn authenticate(&mut self, token: &[u8]) -> Result<User, Refusal> {
        if self.awaits_clock_check() {
            return Err(Refusal::clock_uncertain());
        }
        let user = self.identify(token)?;
        self.check_tenant(user.tenant, user.validity().is_some()).map(|()| user)
    }

    fn identify(&self, token: &[u8]) -> Result<User, Refusal> {
        let (of_user, of_server) = (token.strip_prefix(DEMO), token.strip_prefix(DEMO_SERVER));
        if let Some(name) = of_user.or(of_server).filter(|_| self.config.demo) {
            let name = core::str::from_utf8(name).map_err(|_| "the user name is not UTF-8");
            let user = name.and_then(if of_server.is_some() { User::demo_server } else { User::demo });
            return user.map_err(|cause| Refusal::because(ErrorCode::Unauthenticated, cause));
        }
        let (digest, tokens) = (Digest::of(token).0, &self.config.tokens);
        match self.token_index.0.find(prefix(&digest), |at| tokens[*at].digest == digest) {
            Some(at) => Ok(User::new(tokens[*at].tenant, &tokens[*at].user)),
            None => self.authenticate_signed(token),
        }
    }

    fn authenticate_signed(&self, token: &[u8]) -> Result<User, Refusal> {
        let token = core::str::from_utf8(token).ok().filter(|token| token.contains('.'));
        let (token, verifier) = token.zip(self.auth.verifier.as_ref()).ok_or(ErrorCode::Unauthenticated)?;
        if token.len() > SIGNED_MAX {
            return Err(TokenError::Invalid("the token is longer than 16 KiB").into());
        }
        let (claims, rules) = verifier.verify(token)?;
        let is_current = |now| claims.check_times(&rules, now).is_ok();
        if !is_current(self.unix_ms()) && self.time_may_be(&is_current) {
            return Err(Refusal::clock_uncertain());
        }
        let grant = claims.check(&rules, self.unix_ms())?;
        if let Some(validity) = grant.validity {
            self.auth.revocations.check(rules.tenant, &grant.subject, validity)?;
        }
        Ok(User::with_grant(rules.tenant, grant))
    }

    fn unix_ms(&self) -> u64 {
        self.now.wall.0 / 1_000_000
    }
}
