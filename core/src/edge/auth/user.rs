//! An authenticated user, and what their token grants.

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::cap::Cap;
use super::claims::TokenKeyId;
use crate::chat::check_new_user_name;
use crate::edge::api::{Refusal, Right};
use crate::errors::ErrorCode;
use crate::order::Collect as _;
use crate::types::TenantId;
use crate::wire::entry::Digest;

/// Tenant of the demo's users.
const DEMO_TENANT: TenantId = TenantId(1);

/// An authenticated user. Cloning does not allocate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) tenant: TenantId,
    /// Reference-counted, so that attributing a message does not copy the name.
    pub(crate) name: Arc<str>,
    /// The key of the user's rate limit bucket.
    pub(crate) bucket: u64,
    /// A server token that acts as itself.
    pub(crate) is_admin: bool,
    /// Absent for a user's static or demo token, which has all rights and does not expire.
    grant: Option<Arc<Grant>>,
}

/// What a token grants.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    /// The token's own user, also while it acts as another.
    pub(super) subject: Arc<str>,
    pub(super) is_server: bool,
    pub(super) is_relay: bool,
    /// Absent for all rights.
    pub(super) cap: Option<Arc<Cap>>,
    pub(super) validity: Option<Validity>,
    pub(super) key: Option<TokenKeyId>,
}

/// The life of a signed token, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Validity {
    /// The earliest time at which it may have been issued.
    pub(super) issued: u64,
    /// The token has an `iat`.
    pub(super) states_issue: bool,
    pub(super) expires: u64,
}

impl User {
    pub(super) fn new(tenant: TenantId, name: &str) -> Self {
        Self { tenant, name: name.into(), bucket: bucket(tenant, name), is_admin: false, grant: None }
    }

    pub(super) fn with_grant(tenant: TenantId, grant: Grant) -> Self {
        let (name, is_admin) = (grant.subject.clone(), grant.is_server);
        Self { tenant, bucket: bucket(tenant, &name), name, is_admin, grant: Some(Arc::new(grant)) }
    }

    /// A user of the demo. The error names what is wrong with the name.
    pub(crate) fn demo(name: &str) -> Result<Self, &'static str> {
        check_new_user_name(name).map(|()| Self::new(DEMO_TENANT, name))
    }

    pub(super) fn demo_server(name: &str, is_relay: bool) -> Result<Self, &'static str> {
        let grant = Grant {
            subject: Self::demo(name)?.name,
            is_server: true,
            is_relay,
            cap: None,
            validity: None,
            key: None,
        };
        Ok(Self::with_grant(DEMO_TENANT, grant))
    }

    /// Whether the token has a right in a room. The room's own rules apply in addition.
    pub(crate) fn may(&self, room: &str, right: Right) -> bool {
        let cap = self.grant.as_ref().and_then(|grant| grant.cap.as_ref());
        cap.is_none_or(|cap| cap.allows(room, right))
    }

    /// The patterns of the rooms that the token may read, separated by spaces.
    pub(crate) fn readable_patterns(&self) -> Cow<'static, str> {
        let cap = self.grant.as_ref().and_then(|grant| grant.cap.as_ref());
        cap.map_or("*".into(), |cap| cap.patterns(Right::Read).collect::<Vec<_>>().join(" ").into())
    }

    /// The key of the bucket for the user's joins and leaves in a room.
    pub(crate) fn bucket_in(&self, room: &str) -> u64 {
        self.bucket ^ bucket(self.tenant, room).rotate_left(1)
    }

    /// Whether the token has a right in every room, which a command for the whole tenant needs.
    pub(super) fn may_everywhere(&self, right: Right) -> bool {
        // Only the pattern `*` matches the empty name.
        self.may("", right)
    }

    pub(super) fn may_anywhere(&self, right: Right) -> bool {
        let cap = self.grant.as_ref().and_then(|grant| grant.cap.as_ref());
        cap.is_none_or(|cap| cap.patterns(right).next().is_some())
    }

    /// The user that a server token names with `as`. The token's `cap` and expiry still apply.
    pub(crate) fn acting_as(self, name: Option<&str>) -> Result<Self, Refusal> {
        let Some(name) = name else { return Ok(self) };
        if !self.is_admin {
            let cause = "`as` needs a server token that acts as itself";
            return Err(Refusal::because(ErrorCode::Forbidden, cause));
        }
        check_new_user_name(name).map_err(|cause| Refusal::because(ErrorCode::UserNameInvalid, cause))?;
        Ok(Self { grant: self.grant, ..Self::new(self.tenant, name) })
    }

    /// The same user with the grant of a newer token.
    pub(crate) fn refreshed(self, new: Self) -> Result<Self, Refusal> {
        if (self.tenant, self.subject(), self.is_server()) != (new.tenant, new.subject(), new.is_server()) {
            let cause = "the new token must have the same user, tenant and `server` claim as the current one";
            return Err(Refusal::because(ErrorCode::Forbidden, cause));
        }
        Ok(Self { grant: new.grant, ..self })
    }

    /// The members of this user's direct room with `others`.
    pub(crate) fn together_with<'a>(&'a self, others: &'a [Cow<'_, str>]) -> BTreeSet<&'a str> {
        others.iter().map(|name| &**name).chain((!self.is_admin).then_some(&*self.name)).collect_set()
    }

    /// When the token expires, in Unix milliseconds.
    pub(crate) fn expires(&self) -> Option<u64> {
        self.validity().map(|validity| validity.expires)
    }

    pub(super) fn validity(&self) -> Option<Validity> {
        self.grant.as_ref()?.validity
    }

    pub(super) fn key(&self) -> Option<TokenKeyId> {
        self.grant.as_ref()?.key
    }

    pub(super) fn subject(&self) -> &str {
        self.grant.as_ref().map_or(&self.name, |grant| &grant.subject)
    }

    pub(super) fn is_relay(&self) -> bool {
        self.is_admin && self.grant.as_ref().is_some_and(|grant| grant.is_relay)
    }

    pub(super) fn is_server(&self) -> bool {
        self.grant.as_ref().is_some_and(|grant| grant.is_server)
    }
}

pub(super) fn bucket(tenant: TenantId, name: &str) -> u64 {
    let identity: Vec<u8> = tenant.0.to_le_bytes().into_iter().chain(name.bytes()).collect();
    prefix(&Digest::of(&identity).0)
}

pub(super) fn prefix(digest: &[u8; 32]) -> u64 {
    u64::from_le_bytes(*digest.first_chunk().expect("32 bytes"))
}
