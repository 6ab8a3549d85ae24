//! The leader transfer that a primary has in progress, and the outcomes of its earlier ones.
//!
//! Invariant: every transfer that was started is either active or counted under exactly one outcome.

use crate::types::{Instant, ReplicaId};

/// One leader transfer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    pub(super) target: ReplicaId,
    /// The next view whose primary is `target`.
    pub(super) view: u64,
    /// When the primary gives up.
    pub(super) until: Instant,
}

/// How a transfer ended. Each outcome has a counter in [`HandOvers`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    Done,
    Refused,
    GivenUp,
}

/// Counts of the leader transfers that this replica started as primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HandOvers {
    /// All transfers started, including one that is still in progress.
    pub begun: u64,
    /// The target became the primary of the planned view.
    pub done: u64,
    /// The target declined.
    pub refused: u64,
    /// The transfer timed out, or a different view started.
    pub given_up: u64,
}

/// The active transfer and the counts of outcomes.
#[derive(Debug, Default)]
pub(in crate::vsr) struct LeaderTransfer {
    active: Option<Transfer>,
    /// The target of the active transfer was sent a `hand_over` within the resend timeout.
    sent: bool,
    totals: HandOvers,
}

impl LeaderTransfer {
    /// Starts a transfer. None may be active.
    pub(super) fn start(&mut self, transfer: Transfer) {
        debug_assert!(self.active.is_none(), "one transfer runs at a time");
        self.active = Some(transfer);
        self.sent = false;
        self.totals.begun += 1;
    }

    /// Ends the active transfer.
    pub(super) fn finish(&mut self, outcome: Outcome) {
        self.active = None;
        match outcome {
            Outcome::Done => self.totals.done += 1,
            Outcome::Refused => self.totals.refused += 1,
            Outcome::GivenUp => self.totals.given_up += 1,
        }

        let HandOvers { begun, done, refused, given_up } = self.totals;
        debug_assert!(begun == done + refused + given_up, "each transfer has exactly one outcome");
    }

    pub(in crate::vsr) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    pub(super) fn active(&self) -> Option<Transfer> {
        self.active
    }

    /// The active transfer, if its target is due to be sent a `hand_over`.
    pub(super) fn unsent(&self) -> Option<Transfer> {
        self.active.filter(|_| !self.sent)
    }

    /// Records that the target was sent a `hand_over`.
    pub(super) fn sent(&mut self) {
        self.sent = true;
    }

    /// Makes another `hand_over` due.
    pub(super) fn resend(&mut self) {
        self.sent = false;
    }

    pub(super) fn totals(&self) -> HandOvers {
        self.totals
    }
}
