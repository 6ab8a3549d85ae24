//! Stores for the outbox.

mod file;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

pub use self::file::FileStore;
use crate::{QueuedWrite, Ticket};

/// A change to the outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a write, or replaces the one with its ticket.
    Save(QueuedWrite),
    /// Removes a write whose outcome is known.
    Remove(Ticket),
}

impl Change {
    fn apply_to(&self, writes: &mut BTreeMap<Ticket, QueuedWrite>) {
        match self {
            Self::Save(write) => writes.insert(write.ticket, write.clone()),
            Self::Remove(ticket) => writes.remove(ticket),
        };
    }
}

/// Where a client keeps its unresolved writes, so that a later client can finish them.
///
/// A store belongs to one user, and to one client at a time. It must keep the text of `params` exactly, because the
/// server recognizes a retry by its bytes.
pub trait OutboxStore: Send + 'static {
    /// Returns the stored writes, in any order. It is called once, when the client starts.
    fn load(&mut self) -> io::Result<Vec<QueuedWrite>>;

    /// Makes the changes durable, in order. It runs on a thread that may block. After an error the client closes.
    fn apply(&mut self, changes: &[Change]) -> io::Result<()>;
}

/// A store in memory. Clones share it, so writes outlive a client, though not the process.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore(Arc<Mutex<BTreeMap<Ticket, QueuedWrite>>>);

impl OutboxStore for MemoryStore {
    fn load(&mut self) -> io::Result<Vec<QueuedWrite>> {
        Ok(self.0.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect())
    }

    fn apply(&mut self, changes: &[Change]) -> io::Result<()> {
        let mut writes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        changes.iter().for_each(|change| change.apply_to(&mut writes));
        Ok(())
    }
}
