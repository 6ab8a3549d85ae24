//! A read marker that the shard resolves, so that its edge need not read first.
//!
//! Invariant: it is encoded as a [`Marker`] of epoch zero, which no room has. A shard that does not resolve it, such as
//! one of an earlier release, therefore refuses it with `epoch_mismatch`.

use super::Marker;

/// The flag beside the known op that encodes [`UnresolvedMarker::avoids_blocks`].
const AVOIDS_BLOCKS: u64 = 1 << 63;
/// The flag beside the known op that puts [`UnresolvedMarker::feed_counts`] in place of the deadline.
const HAS_FEED_COUNTS: u64 = 1 << 62;
const KNOWN_OP_MAX: u64 = HAS_FEED_COUNTS - 1;

/// What an edge has seen of a room on its feed, from a marker on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FeedCounts {
    /// The number of messages up to the marker.
    pub(crate) ordinal: u64,
    /// The number of entries that it has seen after the marker.
    pub(crate) entries: u64,
    /// The user's own messages among those entries.
    pub(crate) own: u64,
}

impl FeedCounts {
    /// `None` if a number is too large.
    fn packed(self) -> Option<u64> {
        let fits = self.ordinal < 1 << 32 && self.entries < 1 << 20 && self.own < 1 << 12;
        fits.then_some(self.ordinal << 32 | self.entries << 12 | self.own)
    }

    fn unpack(bits: u64) -> Self {
        Self { ordinal: bits >> 32, entries: (bits >> 12) & 0xf_ffff, own: bits & 0xfff }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnresolvedMarker {
    /// `None` stands for the room's head.
    pub(crate) seq: Option<u64>,
    /// The newest op that the edge knew. A room that was created later is not the room that the client has read.
    pub(crate) known_op: u64,
    /// The Unix nanoseconds after which the head may have messages that the client did not mean.
    pub(crate) deadline: u64,
    /// The op must read no block of history for this marker. A replica without peers would stop at a damaged block.
    pub(crate) avoids_blocks: bool,
    /// Only for a marker with a sequence, which needs no deadline. They are of the room that existed at `known_op`.
    pub(crate) feed_counts: Option<FeedCounts>,
}

impl Marker {
    /// The encoding of a sequence, or of the room's head.
    pub(crate) fn seq_or_head(seq: Option<u64>) -> u64 {
        seq.map_or(u64::MAX, |seq| seq.min(u64::MAX - 1))
    }

    pub(crate) fn as_unresolved(self) -> Option<UnresolvedMarker> {
        let seq = (self.seq != u64::MAX).then_some(self.seq);
        (self.epoch == 0).then_some(UnresolvedMarker {
            seq,
            known_op: self.ordinal & KNOWN_OP_MAX,
            deadline: self.own,
            avoids_blocks: self.ordinal & AVOIDS_BLOCKS != 0,
            feed_counts: (self.ordinal & HAS_FEED_COUNTS != 0).then(|| FeedCounts::unpack(self.own)),
        })
    }
}

impl UnresolvedMarker {
    pub(crate) fn encoded(self) -> Marker {
        let flag = if self.avoids_blocks { AVOIDS_BLOCKS } else { 0 };
        let counts = self.feed_counts.and_then(FeedCounts::packed);
        let ordinal = self.known_op.min(KNOWN_OP_MAX) | flag | counts.map_or(0, |_| HAS_FEED_COUNTS);
        Marker { epoch: 0, seq: Marker::seq_or_head(self.seq), ordinal, own: counts.unwrap_or(self.deadline) }
    }
}
