//! Tests of the edge against a cluster.

mod fairness;
mod feed;
mod protocol;
mod relay;
mod reload;
mod reordering;
mod resend;
mod shard_unavailable;
mod timeouts;
