//! Tests of the edge against a cluster.

mod control;
mod drain;
mod fairness;
mod fanout;
mod feed;
mod filter;
mod idle;
mod json;
mod lines;
mod negative_reads;
mod presence;
mod protocol;
mod rate_limits;
mod relay;
mod reload;
mod reordering;
mod resend;
mod shard_unavailable;
pub(crate) mod shards;
mod signals;
mod streams;
mod timeouts;
mod tokens;
mod webhooks;
