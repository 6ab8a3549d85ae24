//! Runs with several tenants, whose rooms and users have the same names.
//!
//! Invariant: the workload and all observations use *qualified* room names: `room0` in the first tenant and
//! `t2/room0` in the second. Every checker therefore keeps tenants apart. Only the wire has local names.

use tigerchat_core::edge::TokenEntry;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::entry::Digest;

use crate::TENANT;
use crate::faults::Drawn;
use crate::world::random::{Ppm, Random};

/// The share of runs with several tenants.
const SEVERAL: Ppm = 300_000;
/// The most tenants in a run.
const TENANTS_MAX: u32 = 3;
/// The most users in a tenant other than the first.
const USERS_MAX: u32 = 4;

/// The qualified name of a tenant's room. No valid room name contains a slash.
#[must_use]
pub fn qualified(tenant: TenantId, room: &str) -> String {
    if tenant == TENANT { room.to_owned() } else { format!("t{}/{room}", tenant.0) }
}

/// The tenant and local name of a room, or `None` if it belongs to the first tenant.
#[must_use]
pub fn split_qualifier(room: &str) -> Option<(TenantId, &str)> {
    let (tenant, local) = room.strip_prefix('t')?.split_once('/')?;
    Some((TenantId(tenant.parse().ok()?), local))
}

/// The tenant and local name of a room.
#[must_use]
pub fn split(room: &str) -> (TenantId, &str) {
    split_qualifier(room).unwrap_or((TENANT, room))
}

/// The name that a user of `tenant` sends for a room.
pub(crate) fn local(tenant: TenantId, room: &str) -> &str {
    split_qualifier(room).filter(|(of, _)| *of == tenant).map_or(room, |(_, local)| local)
}

/// The number of tenants in a run. Drills and scenarios have one.
pub(crate) fn sample(drawn: &Drawn, seed: u64) -> u32 {
    let mut random = Random::new(seed, "tenants", 0);
    let users = u32::from(drawn.work.users);
    if drawn.drill.is_some() || !(2..=2 * USERS_MAX).contains(&users) || !random.chance(SEVERAL) {
        return 1;
    }
    if users > TENANTS_MAX && random.chance(300_000) { TENANTS_MAX } else { 2 }
}

/// The tenant at this index.
pub(crate) fn nth(index: u32) -> TenantId {
    TenantId(TENANT.0 + index)
}

/// A user's token. The first tenant uses demo tokens.
pub(crate) fn token(tenant: TenantId, name: &str) -> String {
    if tenant == TENANT { format!("demo:{name}") } else { format!("t{}:{name}", tenant.0) }
}

/// The static tokens of the users of all other tenants.
pub(crate) fn token_entries() -> Vec<TokenEntry> {
    let entry = |tenant, user: String| TokenEntry {
        tenant,
        digest: Digest::of(token(tenant, &user).as_bytes()).0,
        user,
    };
    let of_tenant = |index| (0..USERS_MAX).map(move |user| entry(nth(index), format!("user{user}")));
    (1..TENANTS_MAX).flat_map(of_tenant).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qualified_names_split_into_their_parts() {
        for tenant in [TENANT, TenantId(2), TenantId(31)] {
            for room in ["room0", "t2", "tea"] {
                assert_eq!(split(&qualified(tenant, room)), (tenant, room));
                assert_eq!(local(tenant, &qualified(tenant, room)), room);
            }
        }
        assert_eq!(local(TENANT, "t2/room0"), "t2/room0", "a scenario may send an invalid name");
    }
}
