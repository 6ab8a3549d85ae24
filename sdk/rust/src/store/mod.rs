//! Stores for the outbox, and for the records beside it.

mod file;
mod record_files;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

pub use self::file::FileStore;
use crate::batch::StoreBatch;
use crate::{Change, QueuedWrite, Record, Ticket};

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
/// A store belongs to one client at a time. It must keep the text of `params` exactly, because the
/// server recognizes a retry by its bytes.
pub trait OutboxStore: Send + 'static {
    /// Returns the stored writes, in any order. It is called once, when the client starts.
    fn load(&mut self) -> io::Result<Vec<QueuedWrite>>;

    /// Makes the changes durable, in order. It runs on a thread that may block. After an error the client closes.
    fn apply(&mut self, changes: &[Change]) -> io::Result<()>;

    /// Deletes whatever it still holds of removed writes. It is called at a logout.
    fn purge(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// The place for failed writes and recent views. Without one, the client keeps them only in memory.
    fn records(&self) -> Option<Box<dyn RecordStore>>
    where
        Self: Sized,
    {
        None
    }
}

/// Texts under keys, which a client keeps beside its outbox. They contain users' messages.
pub trait RecordStore: Send + 'static {
    /// Returns all texts by their keys. It is called once, when the client starts.
    fn load(&mut self) -> io::Result<BTreeMap<String, String>>;

    /// Makes the change durable. It runs on a thread that may block. After an error the client closes.
    fn put(&mut self, record: &Record) -> io::Result<()>;
}

/// The two parts of a client's store.
pub(crate) struct Stores {
    pub(crate) outbox: Box<dyn OutboxStore>,
    pub(crate) records: Option<Box<dyn RecordStore>>,
}

impl Stores {
    pub(crate) fn apply(&mut self, batch: &StoreBatch) -> io::Result<()> {
        self.put(&batch.before)?;
        if !batch.changes.is_empty() {
            self.outbox.apply(&batch.changes)?;
        }
        self.put(&batch.after)?;

        if batch.purges { self.outbox.purge() } else { Ok(()) }
    }

    fn put(&mut self, records: &[Record]) -> io::Result<()> {
        let Some(store) = &mut self.records else { return Ok(()) };
        records.iter().try_for_each(|record| store.put(record))
    }
}

/// A store in memory. Clones share it, so writes outlive a client, though not the process.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    writes: Arc<Mutex<BTreeMap<Ticket, QueuedWrite>>>,
    records: MemoryRecords,
}

impl OutboxStore for MemoryStore {
    fn load(&mut self) -> io::Result<Vec<QueuedWrite>> {
        Ok(self.writes.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect())
    }

    fn apply(&mut self, changes: &[Change]) -> io::Result<()> {
        let mut writes = self.writes.lock().unwrap_or_else(PoisonError::into_inner);
        changes.iter().for_each(|change| change.apply_to(&mut writes));
        Ok(())
    }

    fn records(&self) -> Option<Box<dyn RecordStore>> {
        Some(Box::new(self.records.clone()))
    }
}

#[derive(Clone, Debug, Default)]
struct MemoryRecords(Arc<Mutex<BTreeMap<String, String>>>);

impl RecordStore for MemoryRecords {
    fn load(&mut self) -> io::Result<BTreeMap<String, String>> {
        Ok(self.0.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    fn put(&mut self, record: &Record) -> io::Result<()> {
        record.apply_to(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
        Ok(())
    }
}
