//! The primary's requests, from their admission to their execution.
//!
//! A request waits in the queue until it is put into a log entry, and is then in flight until that entry is
//! executed.
//!
//! Invariant: requests leave the queue in the order of their admission, and what is in flight is ordered by
//! op.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::pool::SharedBuffer;
use crate::shard::PIPELINE_MAX;
use crate::types::Instant;
use crate::wire::entry::REQUEST_HEADER;

/// A request that waits to be put into a log entry.
#[derive(Debug)]
pub(in crate::vsr) enum Pending {
    /// A request of an edge, which arrived at `arrived`.
    Request { client: u64, number: u64, payload: SharedBuffer, arrived: Instant },
    /// The members from the next entry on. An empty body makes an entry that changes nothing.
    Reconfigure { body: Vec<u8> },
    /// The end of a session whose lease has expired.
    Expire { client: u64, session: u64 },
    /// The switch to the next release, starting with the entry that carries it.
    Upgrade,
    /// A no-op entry that cuts expired messages, requests a purge or raises the limit on edges.
    Maintain { order: u64 },
}

impl Pending {
    /// The bytes that the request takes in an entry.
    pub(in crate::vsr) fn size(&self) -> usize {
        match self {
            Self::Request { payload, .. } => payload.len(),
            Self::Expire { .. } | Self::Upgrade | Self::Maintain { .. } => REQUEST_HEADER,
            Self::Reconfigure { body } => REQUEST_HEADER + body.len(),
        }
    }
}

/// An edge's request in an entry that has not been executed yet.
#[derive(Debug)]
struct InFlight {
    op: u64,
    client: u64,
    number: u64,
}

/// When an entry passed the stages that are reported as commit latency.
#[derive(Clone, Copy, Debug)]
pub(in crate::vsr) struct EntryTimes {
    op: u64,
    pub(in crate::vsr) prepared: Instant,
    /// When a quorum had acknowledged it. Equal to `prepared` until then.
    pub(in crate::vsr) committed: Instant,
}

/// The queued and in-flight requests. Empty unless the replica is the primary.
#[derive(Debug)]
pub(in crate::vsr) struct Pipeline {
    queue: VecDeque<Pending>,
    in_flight: VecDeque<InFlight>,
    entries: VecDeque<EntryTimes>,
    capacity: usize,
}

impl Pipeline {
    /// Allocates for `capacity` requests, queued and in flight together.
    pub(in crate::vsr) fn new(capacity: usize) -> Self {
        Self {
            queue: VecDeque::with_capacity(capacity),
            in_flight: VecDeque::with_capacity(capacity),
            entries: VecDeque::with_capacity(PIPELINE_MAX),
            capacity,
        }
    }

    pub(in crate::vsr) fn capacity(&self) -> usize {
        self.capacity
    }

    pub(in crate::vsr) fn grow(&mut self, capacity: usize) {
        assert!(capacity >= self.capacity, "the queue never shrinks");
        self.capacity = capacity;
        self.queue.reserve(capacity - self.queue.len());
        self.in_flight.reserve(capacity - self.in_flight.len());
    }

    /// Appends a request to the queue. Returns false, and drops it, if there is no capacity left.
    ///
    /// Requests in flight count only against a request of an edge, so they never block the primary's own requests.
    #[must_use]
    pub(in crate::vsr) fn enqueue(&mut self, pending: Pending) -> bool {
        let in_flight = if matches!(pending, Pending::Request { .. }) { self.in_flight.len() } else { 0 };
        if self.queue.len() + in_flight >= self.capacity {
            return false;
        }
        self.queue.push_back(pending);
        true
    }

    /// The queue, oldest first.
    pub(in crate::vsr) fn queued(&self) -> impl ExactSizeIterator<Item = &Pending> {
        self.queue.iter()
    }

    pub(in crate::vsr) fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Removes the queued requests that match.
    pub(in crate::vsr) fn discard(&mut self, matches: impl Fn(&Pending) -> bool) {
        self.queue.retain(|pending| !matches(pending));
    }

    /// The highest request number of `client` that is queued or in flight.
    pub(in crate::vsr) fn admitted(&self, client: u64) -> Option<u64> {
        let queued = self.queue.iter().filter_map(|pending| match pending {
            Pending::Request { client: of, number, .. } if *of == client => Some(*number),
            _ => None,
        });
        let in_flight = self.in_flight.iter().filter(|one| one.client == client).map(|one| one.number);
        queued.chain(in_flight).max()
    }

    /// Takes the oldest queued request, if it fits into `space` bytes.
    pub(in crate::vsr) fn pop(&mut self, space: usize) -> Option<Pending> {
        if self.queue.front()?.size() > space {
            return None;
        }
        self.queue.pop_front()
    }

    /// Records that a request of `client` went into the entry `op`.
    pub(in crate::vsr) fn on_batched(&mut self, op: u64, client: u64, number: u64) {
        self.in_flight.push_back(InFlight { op, client, number });
    }

    /// Starts timing the entry `op`.
    pub(in crate::vsr) fn on_prepared(&mut self, op: u64, now: Instant) {
        debug_assert!(self.entries.len() < PIPELINE_MAX, "the entries in flight are bounded");
        self.entries.push_back(EntryTimes { op, prepared: now, committed: now });
    }

    /// Records that these entries have reached a quorum.
    pub(in crate::vsr) fn on_committed(&mut self, ops: RangeInclusive<u64>, now: Instant) {
        for entry in self.entries.iter_mut().filter(|entry| ops.contains(&entry.op)) {
            entry.committed = now;
        }
    }

    /// Forgets the requests that were executed up to `op`, and returns the times of the oldest entry among
    /// them. Call it until it returns `None`.
    pub(in crate::vsr) fn retire(&mut self, op: u64) -> Option<EntryTimes> {
        while self.in_flight.front().is_some_and(|one| one.op <= op) {
            self.in_flight.pop_front();
        }
        if self.entries.front()?.op > op {
            return None;
        }
        self.entries.pop_front()
    }

    pub(in crate::vsr) fn requests_in_flight(&self) -> usize {
        self.in_flight.len()
    }

    pub(in crate::vsr) fn entries_in_flight(&self) -> usize {
        self.entries.len()
    }

    /// Drops everything at the end of a view. Edges resend their requests to the next primary.
    pub(in crate::vsr) fn clear(&mut self) {
        self.queue.clear();
        self.in_flight.clear();
        self.entries.clear();
    }
}
