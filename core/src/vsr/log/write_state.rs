//! How far the log is durable on this replica, and whether any entries still have to be written.

/// The durable op and the pending log writes.
#[derive(Debug, Default)]
pub(in crate::vsr) struct WriteState {
    durable_op: u64,
    /// An entry may be waiting to be written: look at the end of the turn.
    pending: bool,
    /// The disk refused a write, which is repeated only after [`Self::retry`].
    refused: bool,
}

impl WriteState {
    /// The op through which the log is durable here, without gaps.
    pub(in crate::vsr) fn durable_op(&self) -> u64 {
        self.durable_op
    }

    /// Records that everything through `op` is durable. Never lowers [`Self::durable_op`].
    pub(in crate::vsr) fn advance(&mut self, op: u64) {
        self.durable_op = self.durable_op.max(op);
    }

    /// Starts again from the checkpoint at `base`, because the log above it was replaced.
    pub(in crate::vsr) fn reset(&mut self, base: u64) {
        self.durable_op = base;
    }

    /// Records that an entry has to be written at the end of the turn.
    pub(in crate::vsr) fn defer(&mut self) {
        self.pending = true;
    }

    /// Returns whether any write was deferred, and clears that.
    pub(in crate::vsr) fn take_pending(&mut self) -> bool {
        core::mem::take(&mut self.pending)
    }

    #[cfg(test)]
    pub(in crate::vsr) fn is_pending(&self) -> bool {
        self.pending
    }

    /// Records that the disk refused a write.
    pub(in crate::vsr) fn refuse(&mut self) {
        self.refused = true;
    }

    /// Whether a refused write is waiting for [`Self::retry`].
    pub(in crate::vsr) fn is_refused(&self) -> bool {
        self.refused
    }

    /// Makes refused writes pending again. A timer calls this, so that a failing disk is not retried in a
    /// loop.
    pub(in crate::vsr) fn retry(&mut self) {
        self.pending |= core::mem::take(&mut self.refused);
    }
}
