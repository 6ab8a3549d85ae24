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
//! | [`diagnostics`] | what a replica reports about itself |

mod checkpoint;
pub mod diagnostics;
mod disk_token;
mod dispatch;
pub mod edges;
pub mod lifecycle;
pub(crate) mod log;
pub mod maintenance;
mod protocol_timeouts;
pub mod replica;
mod status;
#[cfg(test)]
mod tests;
mod timers;
mod transitions;
pub mod view;

pub use self::checkpoint::block_io::CACHED_MAX;
pub use self::edges::reads::LINEARIZABLE;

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
pub use crate::shard::{membership, quorum};
#[doc(hidden)]
pub use crate::{machine, offline};

/// Upper limit on the number of entries in flight, for any configuration.
pub const PIPELINE_MAX: usize = 16;

/// Maximum number of headers in the suffix of a `do_view_change`, a `start_view` and a superblock.
pub const SUFFIX_MAX: usize = 24;

// H12: an op that a primary could have had in flight must be visible to the next one. A backup whose head is X
// knows that everything up to X minus the pipeline is committed.
const _: () = assert!(SUFFIX_MAX >= PIPELINE_MAX);
