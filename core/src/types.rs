//! Identifiers and time types shared by all modules.
//!
//! Names follow `docs/glossary.md`: *config number*, *incarnation*, *lineage*, *room incarnation*
//! (a cursor's `epoch`) and *owner term*. Nothing else is called an epoch.

use core::fmt;
use core::time::Duration;

/// Monotonic time in nanoseconds, from an arbitrary origin in this process or simulation run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(pub u64);

impl Instant {
    /// Adds a duration, saturating.
    #[must_use]
    pub fn after(self, after: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(after.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Subtracts a duration, saturating at zero.
    #[must_use]
    pub fn before(self, before: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(before.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// The first multiple of `period` after this. Timers that use it expire together.
    pub(crate) fn next_multiple(self, period: Duration) -> Self {
        let past = u128::from(self.0).checked_rem(period.as_nanos()).unwrap_or(0);
        Self(self.0 - past as u64).after(period)
    }

    /// The time from `earlier` to `self`; zero when `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// Wall-clock time in nanoseconds since 1970-01-01 UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnixNanos(pub u64);

/// Both clocks, read once per turn.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    pub mono: Instant,
    pub wall: UnixNanos,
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

/// A replica within its shard. A replaced disk is a new id; ids are never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId(pub u16);

/// The id of one process start of an edge. It is random, so that no two share one (H46). It is also
/// the client id of the edge's replication session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EdgeId(pub u64);

/// A client's connection to an edge. Unique within the edge's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// A tenant, which owns rooms, users, idempotency keys and quotas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantId(pub u32);

/// The sender or receiver of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Address {
    Replica { shard: ShardId, replica: ReplicaId },
    Edge(EdgeId),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replica { shard, replica } => write!(f, "s{}r{}", shard.0, replica.0),
            Self::Edge(EdgeId(id)) => write!(f, "e{id:x}"),
        }
    }
}

/// The newest release (version of the state machine's rules) that this build supports. See
/// `vsr/lifecycle/upgrade.rs`.
pub const RELEASE: u32 = 3;

/// The release at which every log starts, and the oldest that this build supports.
pub const FIRST_RELEASE: u32 = 1;
