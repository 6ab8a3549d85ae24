//! Monotonic time, and the identifiers that clients see.

use core::fmt;
use core::time::Duration;

/// Monotonic time in nanoseconds, from an arbitrary origin in this process or simulation run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(pub u64);

impl Instant {
    /// Adds a duration, saturating.
    #[must_use]
    #[inline]
    pub fn after(self, after: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(after.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Subtracts a duration, saturating at zero.
    #[must_use]
    #[inline]
    pub fn before(self, before: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(before.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// The first multiple of `period` after this. Timers that use it expire together.
    #[doc(hidden)]
    pub fn next_multiple(self, period: Duration) -> Self {
        let past = u128::from(self.0).checked_rem(period.as_nanos()).unwrap_or(0);
        Self(self.0 - past as u64).after(period)
    }

    /// The time from `earlier` to `self`; zero when `earlier` is later.
    #[must_use]
    #[inline]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// A cluster's id, generated randomly at `format`. Every frame and every sector is bound to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ClusterId(pub u128);

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A shard: one replication group. Shard numbers are never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u32);

/// A tenant, which owns rooms, users, idempotency keys and quotas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantId(pub u32);
