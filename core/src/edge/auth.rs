//! Client authentication with static tokens. Signed tokens and permissions are not implemented yet.

use alloc::sync::Arc;
use alloc::vec::Vec;

use hashbrown::HashTable;

use super::TokenEntry;
use super::refusal::Refusal;
use crate::chat::check_new_user_name;
use crate::errors::ErrorCode;
use crate::types::TenantId;
use crate::wire::entry::Digest;

/// Tenant of the demo's users.
const DEMO_TENANT: TenantId = TenantId(1);
const DEMO: &[u8] = b"demo:";

/// An authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct User {
    pub(super) tenant: TenantId,
    /// Reference-counted, so that attributing a message does not copy the name.
    pub(super) name: Arc<str>,
    /// The key of the user's rate limit bucket.
    pub(super) bucket: u64,
}

impl User {
    fn new(tenant: TenantId, name: &str) -> Self {
        let identity: Vec<u8> = tenant.0.to_le_bytes().into_iter().chain(name.bytes()).collect();
        Self { tenant, name: name.into(), bucket: prefix(&Digest::of(&identity).0) }
    }

    /// A user of the demo. The error names what is wrong with the name.
    pub(super) fn demo(name: &str) -> Result<Self, &'static str> {
        check_new_user_name(name).map(|()| Self::new(DEMO_TENANT, name))
    }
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
    pub(super) fn authenticate(&self, token: &[u8]) -> Result<User, Refusal> {
        if self.config.demo
            && let Some(name) = token.strip_prefix(DEMO)
        {
            let name = core::str::from_utf8(name).map_err(|_| "the user name is not UTF-8");
            let user = name.and_then(User::demo);
            return user.map_err(|cause| Refusal::because(ErrorCode::Unauthenticated, cause));
        }
        let (digest, tokens) = (Digest::of(token).0, &self.config.tokens);
        let at = self.token_index.0.find(prefix(&digest), |at| tokens[*at].digest == digest);
        let entry = &tokens[*at.ok_or(ErrorCode::Unauthenticated)?];
        Ok(User::new(entry.tenant, &entry.user))
    }
}
