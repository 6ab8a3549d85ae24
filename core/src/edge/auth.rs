//! Client authentication with static tokens. Signed tokens and permissions are not implemented yet.

use alloc::sync::Arc;

use crate::chat::is_user_name;
use crate::types::TenantId;
use crate::wire::entry::Digest;

use super::EdgeConfig;

/// Tenant of the demo's users.
const DEMO_TENANT: TenantId = TenantId(1);
const DEMO: &[u8] = b"demo:";

/// An authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct User {
    pub(super) tenant: TenantId,
    /// Reference-counted, so that attributing a message does not copy the name.
    pub(super) name: Arc<str>,
}

/// Looks up a token. Compares its digest with every entry in constant time.
pub(super) fn authenticate(config: &EdgeConfig, token: &[u8]) -> Option<User> {
    if config.demo
        && let Some(name) = token.strip_prefix(DEMO)
    {
        let name = core::str::from_utf8(name).ok().filter(|name| is_user_name(name))?;
        return Some(User { tenant: DEMO_TENANT, name: name.into() });
    }
    let digest = Digest::of(token).0;
    let mut found = None;
    for entry in &config.tokens {
        let differs = entry.digest.iter().zip(digest).fold(0, |differs, (a, b)| differs | (a ^ b));
        if differs == 0 {
            found = Some(entry);
        }
    }
    found.map(|entry| User { tenant: entry.tenant, name: entry.user.as_str().into() })
}
