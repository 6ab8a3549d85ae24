//! The description of a shard that storage, replication and edges share: members, quorums and limits.

pub(crate) mod batching;
pub(crate) mod fork_id;
pub mod limits;
pub mod lineage;
pub mod map;
pub mod membership;
pub mod quorum;
pub mod release;
pub mod splits;

/// The most log entries that can be in flight, whatever the configuration asks for.
pub const PIPELINE_MAX: usize = 16;

/// The most entry headers in the log suffix of a `do_view_change`, a `start_view` or a superblock.
pub const SUFFIX_MAX: usize = 24;

// The next primary must see every op that the previous one could have had in flight (H12). A backup whose
// head is X knows that everything up to X minus the pipeline is committed.
const _: () = assert!(SUFFIX_MAX >= PIPELINE_MAX);
