//! A read marker that the shard resolves, so that its edge need not read first.
//!
//! Invariant: it is encoded as a [`Marker`] of epoch zero, which no room has. A shard that does not resolve it, such as
//! one of an earlier release, therefore refuses it with `epoch_mismatch`.

use super::Marker;

/// The flag beside the known op that encodes [`UnresolvedMarker::avoids_blocks`].
const AVOIDS_BLOCKS: u64 = 1 << 63;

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
            known_op: self.ordinal & !AVOIDS_BLOCKS,
            deadline: self.own,
            avoids_blocks: self.ordinal & AVOIDS_BLOCKS != 0,
        })
    }
}

impl UnresolvedMarker {
    pub(crate) fn encoded(self) -> Marker {
        let flag = if self.avoids_blocks { AVOIDS_BLOCKS } else { 0 };
        let ordinal = self.known_op.min(!AVOIDS_BLOCKS) | flag;
        Marker { epoch: 0, seq: Marker::seq_or_head(self.seq), ordinal, own: self.deadline }
    }
}
