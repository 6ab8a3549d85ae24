//! Replication: one Viewstamped Replication group per shard (Liskov and Cowling 2012, with later
//! corrections). `docs/internals/vsr/README.md` describes the protocol. Invariants (I..) are listed in
//! `docs/internals/invariants.md` and hazards (H..) in `docs/internals/hazards.md`.
//!
//! | module | concern |
//! |---|---|
//! | [`replica`], `dispatch`, `status`, `timers`, `protocol_timeouts` | the replica's state, and where each event goes |
//! | `log` | appending, committing and repairing entries |
//! | [`view`] | failure detection, view changes and leader transfer |
//! | [`lifecycle`] | bootstrap, recovery, reconfiguration and upgrades |
//! | `checkpoint` | checkpoints, grid blocks and state transfer |
//! | [`maintenance`] | scrubbing, key rotation and reclaiming space |
//! | [`edges`] | sessions, reads and the feed of committed events |
//! | `mirror` | copies outside the membership, and the handover to them |
//! | [`diagnostics`] | what a replica reports about itself |

mod buffers;
mod checkpoint;
pub mod diagnostics;
mod disk_token;
mod dispatch;
pub mod edges;
pub mod lifecycle;
pub(crate) mod log;
pub mod maintenance;
pub(crate) mod mirror;
mod ping;
mod protocol_timeouts;
pub mod replica;
mod status;
#[cfg(test)]
mod tests;
mod timers;
mod transitions;
pub mod view;

pub use self::checkpoint::caches::{CACHED_MAX, CacheBudget, CacheUsage};

// Paths that release 0.1.0 published.
#[doc(hidden)]
pub use self::diagnostics::{load, marks};
#[doc(hidden)]
pub use self::edges::sessions;
#[doc(hidden)]
pub use self::lifecycle::upgrade as release;
#[doc(hidden)]
pub use self::maintenance::scrub;
#[doc(hidden)]
pub use self::view::{abdication, clock, leader_transfer as hand_over};
#[doc(hidden)]
pub use crate::shard::{PIPELINE_MAX, SUFFIX_MAX, membership, quorum};
#[doc(hidden)]
pub use crate::wire::flags::query::LINEARIZABLE;
#[doc(hidden)]
pub use crate::{machine, offline};
