//! Replication: one Viewstamped Replication group per shard (Liskov, Cowling 2012, with the corrections that
//! practice has shown to be needed). The protocol is drawn in `docs/protocol.md`, its invariants are numbered in
//! `docs/invariants.md`.
//!
//! One file per concern, all of them `impl Replica`:
//!
//! | | |
//! |---|---|
//! | the whole | [`replica`] (state, events), `hearing` (which frames count, and where they go), `status` and `stages` (which leads to which) |
//! | the normal case | `normal` (requests, prepares, acknowledgements), `early` (prepares that overtook others), `commit` (execute, reply), `room` (in the log, beside checkpoints) |
//! | who leads | `view_change`, `detector` (timeouts from what was measured), `abdication`, `hand_over`, `clock` |
//! | edges | `leases` (of sessions), `edges` (what they are told), `relay` (for those that the primary does not reach), `feed` (followers), `reads` |
//! | what lies on disk | `checkpoint`, `compare` (checkpoints with those of the others), `blocks` (of the grid, read and repaired), `space`, `freeing` (of a full grid), `scrub`, `rotation` (of the file's key), `wiping` and `discard` (of free blocks) |
//! | who was away | `recovery` (opening), `recall` (what the others heard), `repair` (of the log), `sync` (state transfer) |
//! | the shard | `birth`, `reconfigure` (members), `release` (by whose rules) |
//!
//! Leaves without a replica: `shown` (of a log, for a new view), `journal`, `interval`, `pace` (of a checkpoint's work),
//! `membership`, `quorum`, `sessions`, `timers`, `superblock` (the writer). `load` tells how full the queues are, `marks` tells
//! the swarm which rare branches were reached, `waits` tells a person what a replica waits for.

pub mod abdication;
mod birth;
mod blocks;
mod checkpoint;
pub mod clock;
mod commit;
mod compare;
mod detector;
mod discard;
mod early;
mod edges;
mod feed;
mod freeing;
pub mod hand_over;
mod hearing;
mod held;
mod interval;
mod journal;
mod leases;
pub mod load;
pub mod machine;
pub mod marks;
pub mod membership;
mod normal;
pub mod offline;
mod pace;
pub mod quorum;
pub(crate) mod reads;
pub use self::blocks::CACHED_MAX;
pub use self::reads::LINEARIZABLE;
mod recall;
mod reconfigure;
mod recovery;
pub(crate) mod relay;
pub mod release;
mod repair;
pub mod replica;
mod room;
mod rotation;
pub mod scrub;
pub mod sessions;
mod shown;
pub(crate) mod space;
mod stages;
mod status;
mod superblock;
mod sync;
#[cfg(test)]
mod tests;
mod timers;
mod tokens;
mod view_change;
mod waits;
mod wiping;

/// Most entries that may be in flight, whatever the configuration says.
pub const PIPELINE_MAX: usize = 16;

/// Headers in the suffix of a do_view_change, a start_view and a superblock.
pub const SUFFIX_MAX: usize = 24;

// H12: an op that a primary could have had in flight must be visible to the next one. A backup whose head is X
// knows that everything up to X minus the pipeline is committed.
const _: () = assert!(SUFFIX_MAX >= PIPELINE_MAX);
