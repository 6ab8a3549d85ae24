//! When a batch leaves: an edge's request, or a primary's entry.
//!
//! Invariant: a batch waits only behind another that is in flight, so an idle shard adds no delay. The exception is a
//! request that has only subscribers' read markers.
//!
//! A batch costs signatures and flushes however small it is. On a local network one small batch is therefore in flight
//! while the next collects. Over a long distance, small batches are spread evenly over the round trip. A busy edge
//! keeps a second request in flight, so that it has commands in every entry.

use core::time::Duration;

/// A batch of this many bytes, or of half the limit, outweighs its fixed cost.
const FULL: usize = 32 * 1024;

pub(crate) fn is_full(bytes: usize, limit: usize) -> bool {
    bytes >= FULL.min(limit / 2)
}

/// The time between two small batches in flight. `window` of them are allowed, and each takes `round_trip`.
pub(crate) fn spacing(least: Duration, round_trip: Duration, window: u32) -> Duration {
    least.max(round_trip / window)
}
