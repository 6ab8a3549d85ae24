//! Identifiers and time types shared by all modules.
//!
//! Names follow `docs/glossary.md`: *config number*, *incarnation*, *lineage*, *room incarnation*
//! (a cursor's `epoch`) and *owner term*. Nothing else is called an epoch.

use core::fmt;

pub use tigerchat_protocol::types::{ClusterId, Instant, ShardId, TenantId};

/// Wall-clock time in nanoseconds since 1970-01-01 UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnixNanos(pub u64);

/// Both clocks, read once per turn.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    pub mono: Instant,
    pub wall: UnixNanos,
}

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
pub const RELEASE: u32 = 4;

/// The release at which every log starts, and the oldest that this build supports.
pub const FIRST_RELEASE: u32 = 1;
