//! A read marker that the shard resolves, so that its edge need not read first.
//!
//! Invariant: it is encoded as a [`Marker`] of epoch zero, which no room has. A shard that does not resolve it, such as
//! one of an earlier release, therefore refuses it with `epoch_mismatch`.

use super::Marker;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnresolvedMarker {
    /// `None` stands for the room's head.
    pub(crate) seq: Option<u64>,
    /// The newest op that the edge knew. A room that was created later is not the room that the client has read.
    pub(crate) known_op: u64,
    /// The Unix nanoseconds after which the head may have messages that the client did not mean.
    pub(crate) deadline: u64,
}

impl Marker {
    /// The encoding of a sequence, or of the room's head.
    pub(crate) fn seq_or_head(seq: Option<u64>) -> u64 {
        seq.map_or(u64::MAX, |seq| seq.min(u64::MAX - 1))
    }

    pub(crate) fn as_unresolved(self) -> Option<UnresolvedMarker> {
        let seq = (self.seq != u64::MAX).then_some(self.seq);
        (self.epoch == 0).then_some(UnresolvedMarker { seq, known_op: self.ordinal, deadline: self.own })
    }
}

impl UnresolvedMarker {
    pub(crate) fn encoded(self) -> Marker {
        Marker { epoch: 0, seq: Marker::seq_or_head(self.seq), ordinal: self.known_op, own: self.deadline }
    }
}
