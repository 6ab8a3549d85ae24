//! A device's keys and texts in SQLite. The Node.js store has the same format.

use std::fs::OpenOptions;
use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use rusqlite::Connection;

use super::error::Result;
use crate::{Records, Text, Write};

/// A write-ahead log would keep erased texts and used keys.
const SCHEMA: &str = "
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA journal_mode = TRUNCATE;
PRAGMA synchronous = FULL;
PRAGMA secure_delete = ON;
BEGIN EXCLUSIVE;
CREATE TABLE IF NOT EXISTS records (key TEXT PRIMARY KEY, value TEXT);
CREATE TABLE IF NOT EXISTS texts (room TEXT, seq INTEGER, message INTEGER, text TEXT, PRIMARY KEY (room, seq));
CREATE INDEX IF NOT EXISTS edits ON texts (room, message);
COMMIT;";

/// One file, which one program uses at a time.
#[derive(Debug)]
pub struct Store(Connection);

fn integer(seq: u64) -> i64 {
    seq.try_into().unwrap_or(i64::MAX)
}

impl Store {
    /// Creates the file if needed, so that only its owner can read it.
    pub fn open(path: impl AsRef<Path>) -> Result<Self> {
        let mut options = OpenOptions::new();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        // Closing an existing file would release this process's lock on it.
        match options.write(true).create_new(true).open(&path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error.into()),
            _ => {}
        }
        let connection = Connection::open(path)?;
        connection.busy_timeout(Duration::ZERO)?;
        connection.execute_batch(SCHEMA)?;
        Ok(Self(connection))
    }

    /// Deletes all keys and texts, also those of a locked store. It cannot be undone, and the server does not learn of it.
    pub fn clear(&mut self) -> Result<()> {
        let transaction = self.0.transaction()?;
        transaction.execute_batch("DELETE FROM records; DELETE FROM texts;")?;
        Ok(transaction.commit()?)
    }

    pub(super) fn records(&self) -> Result<Records> {
        Ok(self
            .0
            .prepare("SELECT key, value FROM records")?
            .query_map((), |row| Ok((row.get(0)?, row.get(1)?)))?
            .collect::<Result<_, _>>()?)
    }

    pub(super) fn texts(&self, room: &str, range: RangeInclusive<u64>) -> Result<Vec<Text>> {
        let mut query =
            self.0.prepare("SELECT text FROM texts WHERE room = ? AND seq BETWEEN ? AND ? ORDER BY seq")?;
        let rows = query.query_map((room, integer(*range.start()), integer(*range.end())), |row| {
            row.get::<_, String>(0)
        })?;
        rows.map(|row| Ok(serde_json::from_str(&row?)?)).collect()
    }

    pub(super) fn apply(&mut self, writes: &[Write]) -> Result<()> {
        let it = self.0.transaction()?;
        for write in writes {
            match write {
                Write::Put { key, value } => it.execute("REPLACE INTO records VALUES (?, ?)", (key, value)),
                Write::Delete { prefix } => {
                    it.execute("DELETE FROM records WHERE key BETWEEN ?1 AND ?1 || char(127)", [prefix])
                }
                Write::Text { text } => it.execute(
                    "REPLACE INTO texts VALUES (?, ?, ?, ?)",
                    (&text.room, integer(text.seq), integer(text.message), serde_json::to_string(text)?),
                ),
                Write::Erase { room, seq } => it.execute(
                    "DELETE FROM texts WHERE (room = ?1 AND seq = ?2) OR (room = ?1 AND message = ?2)",
                    (room, integer(*seq)),
                ),
                Write::Confirm { room, seq, time } => it.execute(
                    "DELETE FROM texts WHERE room = ? AND seq = ? AND text ->> 'time' <> ?",
                    (room, integer(*seq), time),
                ),
                Write::Drop { room, from, to } => it.execute(
                    "DELETE FROM texts WHERE room = ? AND seq BETWEEN ? AND ?",
                    (room, integer(*from), integer(*to)),
                ),
            }?;
        }
        Ok(it.commit()?)
    }
}
