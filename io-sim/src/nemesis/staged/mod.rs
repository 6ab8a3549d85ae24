//! Faults in several steps, each timed by the state of the replicas.

pub(crate) mod abandoned_view;
pub(crate) mod quorum_crash;
pub(crate) mod stale_ack;
pub(crate) mod stale_primary;
