//! An outbox in a file: a header line, then one line of JSON for each batch of changes.
//!
//! Invariant: a line is flushed before the next is written, so only the last can be torn, and nothing has acted on
//! that one.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::record_files::RecordFiles;
use super::{Change, OutboxStore, RecordStore};
use crate::{QueuedWrite, Ticket};

const HEADER: &[u8] = b"tigerchat outbox 1\n";
/// The file is rewritten when it has grown by its own size and this many bytes.
const SLACK: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Record {
    /// The write as JSON in a string, because its parameters may contain line breaks.
    Save(String),
    Remove(Ticket),
}

/// A durable store in files that only their owner can read: the outbox in `PATH`, and failed writes and recent views in
/// `PATH.record-*`. `PATH.lock` keeps a second client out.
#[derive(Debug)]
pub struct FileStore {
    path: PathBuf,
    file: File,
    writes: BTreeMap<Ticket, QueuedWrite>,
    /// The bytes that may be appended before the next rewrite.
    allowance: usize,
    _lock: File,
}

impl FileStore {
    /// Opens the file, or creates it in an existing folder. It never overwrites a file that is not an outbox.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        Self::open_unnamed(path.as_ref()).map_err(|error| named(path.as_ref(), &error))
    }

    fn open_unnamed(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let lock = private().create(true).open(sibling(&path, ".lock"))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                io::Error::new(ErrorKind::ResourceBusy, "another client uses this outbox")
            }
            TryLockError::Error(error) => error,
        })?;
        let writes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => BTreeMap::new(),
            content => replay(&content?)?,
        };
        let (file, allowance) = rewrite(&path, &writes)?;
        Ok(Self { path, file, writes, allowance, _lock: lock })
    }

    /// Of several queued erasures only the last counts, so that they share one rewrite.
    fn ends_erasure(&self, change: &Change) -> bool {
        let Change::Remove(ticket) = change else { return false };
        let is_erasure = |write: &QueuedWrite| write.method == "erase";

        self.writes.get(ticket).is_some_and(is_erasure)
            && self.writes.values().filter(|write| is_erasure(write)).all(|write| write.ticket <= *ticket)
    }

    fn append(&mut self, changes: &[Change]) -> io::Result<()> {
        // An earlier line may have the text that the user has erased.
        let ends_erasure = changes.iter().any(|change| self.ends_erasure(change));

        changes.iter().for_each(|change| change.apply_to(&mut self.writes));
        let line = encode(changes)?;
        if ends_erasure || line.len() > self.allowance {
            (self.file, self.allowance) = rewrite(&self.path, &self.writes)?;
            return Ok(());
        }
        self.allowance -= line.len();
        self.file.write_all(&line)?;
        self.file.sync_data()
    }
}

impl OutboxStore for FileStore {
    fn load(&mut self) -> io::Result<Vec<QueuedWrite>> {
        Ok(self.writes.values().cloned().collect())
    }

    fn apply(&mut self, changes: &[Change]) -> io::Result<()> {
        self.append(changes).map_err(|error| named(&self.path, &error))
    }

    fn purge(&mut self) -> io::Result<()> {
        // Any line then causes a rewrite.
        self.allowance = 0;
        self.apply(&[])
    }

    fn records(&self) -> Option<Box<dyn RecordStore>> {
        Some(Box::new(RecordFiles::beside(&self.path)))
    }
}

pub(super) fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

pub(super) fn sibling(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true);
    options
}

fn encode(changes: &[Change]) -> serde_json::Result<Vec<u8>> {
    let record = |change: &Change| match change {
        Change::Save(write) => serde_json::to_string(write).map(Record::Save),
        Change::Remove(ticket) => Ok(Record::Remove(*ticket)),
    };
    let mut line = serde_json::to_vec(&changes.iter().map(record).collect::<Result<Vec<_>, _>>()?)?;
    line.push(b'\n');
    Ok(line)
}

fn decode(line: &[u8]) -> serde_json::Result<Vec<Change>> {
    let change = |record| match record {
        Record::Save(write) => serde_json::from_str(&write).map(Change::Save),
        Record::Remove(ticket) => Ok(Change::Remove(ticket)),
    };
    serde_json::from_slice::<Vec<Record>>(line)?.into_iter().map(change).collect()
}

fn replay(content: &[u8]) -> io::Result<BTreeMap<Ticket, QueuedWrite>> {
    let invalid = |what: String| io::Error::new(ErrorKind::InvalidData, what);
    let batches = content.strip_prefix(HEADER).or(content.is_empty().then_some(content));
    let batches = batches.ok_or_else(|| invalid("the file is not an outbox; choose another path".into()))?;
    let (mut writes, mut lines) =
        (BTreeMap::new(), (2..).zip(batches.split_inclusive(|byte| *byte == b'\n')).peekable());
    while let Some((number, line)) = lines.next() {
        match decode(line) {
            Ok(changes) => changes.iter().for_each(|change| change.apply_to(&mut writes)),
            Err(_) if lines.peek().is_none() => {}
            Err(_) => {
                return Err(invalid(format!("line {number} is damaged; move the file away to start over")));
            }
        }
    }
    Ok(writes)
}

/// Replaces the file atomically. Returns it, and the bytes that may be appended to it.
fn rewrite(path: &Path, writes: &BTreeMap<Ticket, QueuedWrite>) -> io::Result<(File, usize)> {
    let saves: Vec<Change> = writes.values().cloned().map(Change::Save).collect();
    // The empty batch keeps damage to the others from being taken for a torn last line.
    let content = [HEADER, &encode(&saves)?, &encode(&[])?].concat();
    Ok((replace(path, &sibling(path, ".new"), &content)?, content.len() + SLACK))
}

/// Gives a file this content, atomically and durably.
pub(super) fn replace(path: &Path, temporary: &Path, content: &[u8]) -> io::Result<File> {
    let mut file = private().create(true).truncate(true).open(temporary)?;
    file.write_all(content)?;
    file.sync_all()?;

    fs::rename(temporary, path)?;
    sync_folder_of(path)?;
    Ok(file)
}

pub(super) fn sync_folder_of(path: &Path) -> io::Result<()> {
    path.parent().filter(|_| cfg!(unix)).map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}
