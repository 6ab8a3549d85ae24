//! The fill levels of a replica's queues and tables, for monitoring.
//!
//! Invariant: each has a named limit, and overload causes an error, never growth (I21).

use crate::machine::Machine;
use crate::shard::PIPELINE_MAX;
use crate::vsr::checkpoint::block_io::{FETCHES_MAX, SERVED_MAX};
use crate::vsr::edges::feed::RING;
use crate::vsr::edges::reads::{QUERIES_MAX, READS_MAX};
use crate::vsr::log::reorder_buffer::ReorderBuffer;
use crate::vsr::log::repair::{BUDGET, READS};
use crate::vsr::replica::Replica;

// Paths that release 0.1.0 published.
#[doc(hidden)]
pub use crate::metrics::Load;

/// The number of entries in [`Replica::loads`].
pub const LOADS: usize = 16;

impl<M: Machine> Replica<M> {
    /// The maximum number of buffers that an idle replica keeps: the newest entries, which peers may
    /// request, the feed's frames and its last `do_view_change`.
    #[must_use]
    pub fn keeps_at_rest(&self) -> usize {
        let (_, pieces) = self.feed.holds();
        2 * usize::from(self.config.pipeline) + 1 + pieces + 1
    }

    /// All queues and tables that grow with input, always in the same order.
    #[must_use]
    pub fn loads(&self) -> [Load; LOADS] {
        let sessions = self.edges_max();
        let requests = self.pipeline.capacity();
        let (followers, pieces) = self.feed.holds();
        let asked = self.repair.requests_in_flight();
        let slots = self.repair.reads_in_flight();
        let (fetched, served) = self.blocks.holds();
        let (received, senders) = self.windows.holds();
        let load = |what, holds, limit| Load { what, holds, limit };
        [
            load("requests that wait", self.pipeline.queued().len(), requests),
            load("requests in flight", self.pipeline.requests_in_flight(), requests),
            load("entries in flight", self.pipeline.entries_in_flight(), PIPELINE_MAX),
            load("sessions", self.sessions.iter().count(), sessions),
            load("leases", self.edges.last_seen.len(), sessions),
            load(
                "early prepares",
                self.reorder_buffer.len(),
                ReorderBuffer::capacity(self.config.pipeline.into()),
            ),
            load("entries asked for", asked, BUDGET + 1),
            load("slots being read", slots, READS),
            load("blocks being fetched", fetched, FETCHES_MAX),
            load("blocks being read for peers", served, SERVED_MAX),
            load("queries that wait for blocks", self.reads.parked(), QUERIES_MAX),
            load("reads that wait", self.reads.waiting(), READS_MAX),
            load("followers", followers, self.followers_max()),
            load("frames that the feed remembers", pieces, RING),
            load("senders whose frames count once", received, senders),
            load("edges whose requests are passed on", self.edges.relay.holds(), sessions),
        ]
    }
}
