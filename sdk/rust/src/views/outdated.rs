//! The messages of a timeline that must be read again, because entries do not tell their new state.

use std::collections::BTreeSet;

use super::message::Message;

/// The marks are resolved only before a read, so they also cover a page that is in flight.
#[derive(Debug, Default)]
pub(super) struct Outdated {
    pub(super) seqs: BTreeSet<u64>,
    /// All messages up to this one.
    pub(super) up_to: u64,
    /// All messages that have replies.
    pub(super) has_parents: bool,
}

impl Outdated {
    pub(super) fn is_empty(&self) -> bool {
        self.seqs.is_empty() && self.up_to == 0 && !self.has_parents
    }

    pub(super) fn includes(&self, seq: u64, message: &Message) -> bool {
        seq <= self.up_to || self.seqs.contains(&seq) || (self.has_parents && message.replies > 0)
    }
}
