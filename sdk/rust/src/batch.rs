//! The changes that one turn of a client makes to its store.

use std::collections::BTreeMap;

use tigerchat_protocol::client::Output;
use tokio::sync::oneshot;

use crate::{QueuedWrite, Ticket};

/// A change to the outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a write, or replaces the one with its ticket.
    Save(QueuedWrite),
    /// Removes a write whose outcome is known.
    Remove(Ticket),
}

/// A change to the records beside the outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Any text without a line break.
    pub key: String,
    /// The new text, or `None` to delete the record.
    pub value: Option<String>,
}

impl Record {
    pub(crate) fn apply_to(&self, records: &mut BTreeMap<String, String>) {
        match &self.value {
            Some(value) => records.insert(self.key.clone(), value.clone()),
            None => records.remove(&self.key),
        };
    }
}

/// Changes in the order in which they become durable. A crash thus leaves a write that moves between the outbox and
/// the records in both, and never in neither.
#[derive(Debug, Default)]
pub(crate) struct StoreBatch {
    /// The records of the writes that fail.
    pub(crate) before: Vec<Record>,
    pub(crate) changes: Vec<Change>,
    /// All other changes of records.
    pub(crate) after: Vec<Record>,
    /// The user has logged out.
    pub(crate) purges: bool,
    /// They are notified when it is durable.
    pub(crate) waiters: Vec<oneshot::Sender<()>>,
}

impl StoreBatch {
    pub(crate) fn of(outputs: &[Output]) -> Self {
        let change = |output: &Output| match output {
            Output::Save(write) => Some(Change::Save(write.clone())),
            Output::Remove(ticket) => Some(Change::Remove(*ticket)),
            _ => None,
        };
        Self { changes: outputs.iter().filter_map(change).collect(), ..Self::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.before.is_empty() && self.changes.is_empty() && self.after.is_empty() && !self.purges
    }
}
