//! Rate limits: token buckets per user, tenant and client address.
//!
//! Invariant: a refusal consumes no budget, and no client can cause another to be refused by filling a table.
//! A table that is short of space forgets the bucket that is closest to full.

use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use core::time::Duration;

use crate::types::Instant;

/// Number of buckets per table.
const BUCKETS: usize = 32 * 1024;
/// Number of places in a table where one key's bucket can be.
const WAYS: usize = 8;

/// The refill rate and capacity of a token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// The time in which one token is refilled.
    interval: Duration,
    burst: u32,
}

impl Rate {
    /// A bucket that holds `burst` tokens, but at least one, and gains `per_second` each second. Returns
    /// `None`, which means no limit, if `per_second` is zero.
    #[must_use]
    pub fn new(per_second: u32, burst: u32) -> Option<Self> {
        let nanos = |per_second| 1_000_000_000_u64.div_ceil(u64::from(per_second));
        (per_second > 0)
            .then(|| Self { interval: Duration::from_nanos(nanos(per_second)), burst: burst.max(1) })
    }

    /// A bucket that holds `count` tokens, and refills in a minute. Returns `None` if `count` is zero.
    #[must_use]
    pub fn per_minute(count: u32) -> Option<Self> {
        (count > 0).then(|| Self { interval: Duration::from_secs(60) / count, burst: count })
    }
}

/// An edge's rate limits. `None`, the default, means no limit.
///
/// Limits per address treat an IPv6 /64 as one address, and apply only to connections whose address was given
/// to [`Edge::set_client_address`](crate::edge::Edge::set_client_address).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RateLimits {
    /// Commands of one user, over all connections to this edge. Heartbeats and pings are free.
    pub user_commands: Option<Rate>,
    /// One user's own joins and leaves in one room. They add entries, although they need only the right to read.
    pub user_joins: Option<Rate>,
    /// One user's handshakes in one room, for the same reason.
    pub user_handshakes: Option<Rate>,
    /// One user's claims of key packages.
    pub user_claims: Option<Rate>,
    /// Commands of all users of one tenant.
    pub tenant_commands: Option<Rate>,
    /// Commands from one address, including failed logins and malformed commands.
    pub address_commands: Option<Rate>,
    /// New WebSocket and line connections from one address.
    pub address_connections: Option<Rate>,
    /// Maximum WebSocket and line connections that have not authenticated yet.
    pub unauthenticated: Option<u32>,
    /// The same for one address.
    pub address_unauthenticated: Option<u32>,
}

/// The commands that have limits of their own.
#[derive(Clone, Copy)]
pub(crate) enum Limited {
    Join,
    Handshake,
    Claim,
}

/// An IPv4 address or an IPv6 /64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source(pub(super) u64);

impl From<IpAddr> for Source {
    fn from(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            // In the IPv6 multicast range, which no client uses.
            IpAddr::V4(address) => u64::MAX << 32 | u64::from(address.to_bits()),
            IpAddr::V6(address) => (address.to_bits() >> 64) as u64,
        })
    }
}

/// The keys of the buckets that a command is charged to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Payer {
    pub(super) user: Option<u64>,
    pub(super) tenant: Option<u64>,
    pub(super) source: Option<Source>,
}

/// A set-associative table of buckets. A bucket is stored as the time at which it is full again (GCRA), so
/// nothing is refilled or expired periodically.
#[derive(Debug, Default)]
pub(crate) struct Buckets {
    rate: Option<Rate>,
    /// Keeps clients from choosing keys that compete with a given one.
    seed: u64,
    cells: Vec<(u64, Instant)>,
}

impl Buckets {
    /// Buckets keep their level unless the rate changes.
    pub(crate) fn configure(&mut self, rate: Option<Rate>, seed: u64) {
        if rate != self.rate {
            let cells = alloc::vec![(0, Instant(0)); if rate.is_some() { BUCKETS } else { 0 }];
            *self = Self { rate, seed, cells };
        }
    }

    /// The cell of `key`, or else the one that it would replace.
    fn cell(&self, key: u64) -> usize {
        // The finalizer of SplitMix64.
        let mut hash = key ^ self.seed;
        hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        let first = (hash >> 32) as usize % (BUCKETS / WAYS) * WAYS;
        // An unused cell is all zeros, and is not the bucket of key zero.
        let set = || (first..).zip(&self.cells[first..first + WAYS]);
        let own = set().find(|(_, (owner, full_at))| *owner == key && *full_at != Instant(0));
        own.or_else(|| set().min_by_key(|(_, (_, full_at))| *full_at)).expect("a set is not empty").0
    }

    /// The time until the bucket has a token.
    pub(crate) fn wait(&self, key: Option<u64>, now: Instant) -> Duration {
        let (Some(rate), Some(key)) = (self.rate, key) else { return Duration::ZERO };
        let (owner, full_at) = self.cells[self.cell(key)];
        let debt = if owner == key { full_at.since(now) } else { Duration::ZERO };
        debt.saturating_sub(rate.interval * (rate.burst - 1))
    }

    pub(crate) fn take(&mut self, key: Option<u64>, now: Instant) {
        let (Some(rate), Some(key)) = (self.rate, key) else { return };
        let at = self.cell(key);
        let (owner, full_at) = self.cells[at];
        let full_at = if owner == key { full_at.max(now) } else { now };
        self.cells[at] = (key, full_at.after(rate.interval));
    }
}

#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    pub(super) limits: RateLimits,
    users: Buckets,
    /// By [`Limited`].
    kinds: [Buckets; 3],
    tenants: Buckets,
    sources: Buckets,
    connections: Buckets,
}

impl RateLimiter {
    pub(crate) fn configure(&mut self, limits: RateLimits, seed: u64) {
        self.limits = limits;
        self.users.configure(limits.user_commands, seed);
        for (buckets, rate) in
            self.kinds.iter_mut().zip([limits.user_joins, limits.user_handshakes, limits.user_claims])
        {
            buckets.configure(rate, seed);
        }
        self.tenants.configure(limits.tenant_commands, seed);
        self.sources.configure(limits.address_commands, seed);
        self.connections.configure(limits.address_connections, seed);
    }

    /// How long a command must wait, if it is over a limit.
    pub(crate) fn command_wait(&self, payer: Payer, now: Instant) -> Option<Duration> {
        let of_source = self.sources.wait(payer.source.map(|source| source.0), now);
        let wait = self.users.wait(payer.user, now).max(self.tenants.wait(payer.tenant, now)).max(of_source);
        (!wait.is_zero()).then_some(wait)
    }

    pub(crate) fn charge_command(&mut self, payer: Payer, now: Instant) {
        self.users.take(payer.user, now);
        self.tenants.take(payer.tenant, now);
        self.sources.take(payer.source.map(|source| source.0), now);
    }

    /// Charges a command that has a limit of its own. The error is how long it must wait.
    pub(crate) fn take(&mut self, kind: Limited, bucket: u64, now: Instant) -> Result<(), Duration> {
        let wait = self.kinds[kind as usize].wait(Some(bucket), now);
        if !wait.is_zero() {
            return Err(wait);
        }
        self.kinds[kind as usize].take(Some(bucket), now);
        Ok(())
    }

    /// How long a new connection must wait, if it is over the limit.
    pub(super) fn connection_wait(&self, source: Option<Source>, now: Instant) -> Option<Duration> {
        Some(self.connections.wait(source.map(|source| source.0), now)).filter(|wait| !wait.is_zero())
    }

    pub(super) fn charge_connection(&mut self, source: Option<Source>, now: Instant) {
        self.connections.take(source.map(|source| source.0), now);
    }
}

pub(super) fn address_of(Source(bits): Source) -> IpAddr {
    if bits >> 32 == u64::from(u32::MAX) {
        Ipv4Addr::from_bits(bits as u32).into()
    } else {
        Ipv6Addr::from_bits(u128::from(bits) << 64).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_keys_neither_block_a_new_key_nor_free_a_heavy_one() {
        let (mut buckets, now) = (Buckets::default(), Instant(5));
        buckets.configure(Rate::new(1, 3), 7);
        (0..3).for_each(|_| buckets.take(Some(0), now));
        for key in 1..4 * BUCKETS as u64 {
            assert_eq!(buckets.wait(Some(key), now), Duration::ZERO);
            buckets.take(Some(key), now);
        }
        assert_eq!(buckets.wait(Some(0), now), Duration::from_secs(1));
        assert_eq!(buckets.cells.len(), BUCKETS);
    }

    #[test]
    fn an_ipv6_network_is_one_source_and_a_mapped_address_is_its_ipv4_address() {
        let source = |text: &str| Source::from(text.parse::<IpAddr>().unwrap());
        assert_eq!(source("2001:db8:0:1::1"), source("2001:db8:0:1:ffff::2"));
        assert_ne!(source("2001:db8:0:1::1"), source("2001:db8:0:2::1"));
        assert_eq!(source("::ffff:192.0.2.1"), source("192.0.2.1"));
        assert_ne!(source("::ffff:192.0.2.1"), source("::ffff:192.0.2.2"));
    }
}
