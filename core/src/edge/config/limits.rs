//! An edge's resource limits, and the buffer pool that they need.

use alloc::vec::Vec;
use core::time::Duration;

use crate::pool::Class;

/// Size in bytes of the buffers that collect long replies to one client. A short reply takes a smaller buffer.
pub(crate) const GATHER: usize = 4096;

/// Maximum bytes of an encoded query.
pub(crate) const QUERY: usize = 512;
/// Maximum reads in flight. The last slot is reserved for a barrier.
pub(crate) const READS_MAX: usize = 1024;

/// The number of connections that the smallest pool is sized for.
const POOL_CONNECTIONS: u32 = 10_000;
/// The number of connections beyond which the pool does not grow. Its free lists are allocated up front.
const POOL_CONNECTIONS_MAX: u32 = 2_000_000;

/// An edge's resource limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EdgeLimits {
    pub connections: u32,
    /// Maximum bytes of one client frame or line.
    pub frame: u32,
    pub body: u32,
    /// Maximum commands in flight per connection.
    pub inflight: u32,
    /// Maximum concurrent reads (history, presence, erasure lookups) per connection.
    pub questions: u32,
    /// Maximum subscriptions per connection.
    pub subscriptions: u32,
    /// Bytes queued for one connection above which its subscriptions fall back to reading from history.
    pub send_queue: u32,
    /// Maximum bytes of one request to the shard: the shard's entry size minus headers.
    pub request: u32,
    /// Maximum requests in flight to the shard: the session's window.
    pub window: u8,
    pub ping: Duration,
}

impl EdgeLimits {
    /// Bytes queued for one connection above which it is closed. This leaves space for pages requested before
    /// the send queue filled up, but not for a client that keeps requesting and never reads.
    #[must_use]
    pub fn unread(&self) -> usize {
        16 * self.send_queue as usize
    }

    /// Default limits for a shard with entries of at most `entry_max` bytes and this session window.
    #[must_use]
    pub fn for_shard(entry_max: usize, window: u8) -> Self {
        let request = u32::try_from(entry_max - crate::wire::entry::ENTRY_HEADER).unwrap_or(u32::MAX);
        Self {
            connections: 10_000,
            frame: 64 * 1024,
            body: 16 * 1024,
            inflight: 1024,
            questions: 16,
            subscriptions: 200,
            send_queue: 256 * 1024,
            request,
            window,
            ping: Duration::from_secs(25),
        }
    }

    /// The classes of one shard's own pool: its queries, and its requests and filters. The network may hold some of each.
    pub(crate) fn shard_classes(&self) -> [Class; 2] {
        let size = (self.request as usize).max(2 * QUERY);
        [
            Class { size: QUERY, count: READS_MAX + 64 },
            Class { size, count: 4 * usize::from(self.window) + 24 },
        ]
    }

    /// The buffer pool classes that an edge with these limits needs.
    ///
    /// The classes for client output grow in proportion to `connections`, from 10,000 up to two million. Each
    /// class has `frames` extra buffers for shard frames that the network holds. Short replies use the
    /// smallest class, which has enough for one per client; pages use 4 KiB buffers. The sizes are closely
    /// spaced so that unread output pins little more memory than its length.
    #[must_use]
    pub fn pool_classes(&self, frames: usize) -> Vec<Class> {
        let requests = 4 * usize::from(self.window) + 8;
        let request = self.request as usize + crate::wire::entry::ENTRY_HEADER;
        let slot = request.next_multiple_of(4096);
        let connections = self.connections.clamp(POOL_CONNECTIONS, POOL_CONNECTIONS_MAX);
        let scaled = |count: u64| (count * u64::from(connections) / u64::from(POOL_CONNECTIONS)) as usize;
        let mut classes = alloc::vec![
            Class { size: 512, count: scaled(16 * 1024) + frames },
            Class { size: 1024, count: scaled(4096) + frames },
            Class { size: 2048, count: scaled(2048) + frames },
            Class { size: GATHER, count: scaled(4096) + frames },
            Class { size: 8 * 1024, count: scaled(512) + frames },
            Class { size: 20 * 1024, count: scaled(256) + frames },
        ];
        classes.retain(|class| class.size < slot);
        classes.push(Class { size: slot, count: requests + 64 + frames });
        classes
    }
}
