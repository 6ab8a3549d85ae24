//! What a loop reports about itself as metrics.
//!
//! Invariant: the loop only copies numbers into a [`Snapshot`]. The thread that answers a request encodes it, and makes the system
//! calls that could block.

mod edge;
mod host;
mod placement;
mod replica;
mod snapshot;
mod verdict;

pub use self::edge::collect_edge;
pub(crate) use self::edge::collect_held_webhook;
pub use self::host::Host;
pub use self::placement::Placement;
pub use self::replica::{collect_replica, quorum_contact};
pub use self::snapshot::{Snapshot, Value, encode};
pub(crate) use self::verdict::{collect_facts, collect_verdict};
