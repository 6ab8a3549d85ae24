//! What a backup last sent in a `prepare_ok`, and whether it owes the primary another.

use super::spare_acks::Deferral;

/// A backup's last acknowledgement.
#[derive(Debug, Default)]
pub(in crate::vsr) struct AckState {
    acknowledged: u64,
    op_limit: u64,
    /// Acknowledge even if nothing is new, because the primary does not seem to know.
    due: bool,
    pub(super) deferral: Deferral,
}

impl AckState {
    /// A new primary knows nothing of this backup, so an acknowledgement is due. The soft op limit is kept.
    pub(in crate::vsr) fn begin_view(&mut self) {
        self.acknowledged = 0;
        self.due = true;
    }

    /// Asks for an acknowledgement even if no further op has become durable.
    pub(in crate::vsr) fn request(&mut self) {
        self.due = true;
    }

    /// Returns whether an acknowledgement was asked for, and clears the request.
    pub(in crate::vsr) fn take_due(&mut self) -> bool {
        core::mem::take(&mut self.due)
    }

    /// Records a `prepare_ok` for `op` that reported `op_limit`.
    pub(in crate::vsr) fn sent(&mut self, op: u64, op_limit: u64) {
        self.acknowledged = op;
        self.op_limit = op_limit;
    }

    /// The op last acknowledged in this view, or zero.
    pub(in crate::vsr) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// The soft op limit last reported, in any view.
    pub(in crate::vsr) fn op_limit(&self) -> u64 {
        self.op_limit
    }
}
