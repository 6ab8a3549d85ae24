//! The files of an audit log, and their writer.
//!
//! Invariant: a complete line is never changed or removed. After a crash or a failed write, only an unfinished last line is
//! cut off. If the last line is damaged, the writer leaves that log as evidence and begins another.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;
use tigerchat_core::order;
use tigerchat_runtime::clock::system_time;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::crypto::signing::Signer;
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{FileError, cannot};
use tigerchat_runtime::object;

use super::line::{self, Body, Head, KEY_ROTATED, LINE_MAX};

/// Disk space that is reserved ahead, so that an operator can still act when the disk is full.
const RESERVE: u64 = 1 << 20;

/// A file of a log: `LOG-SEQ.jsonl`, where `SEQ` is that of its first line. Names sort in the order of the lines.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileName {
    pub log: u64,
    pub first: u64,
}

impl FileName {
    pub fn parse(name: &str) -> Option<Self> {
        let (log, first) = name.strip_suffix(".jsonl")?.split_once('-')?;
        let parsed = Self { log: u64::from_str_radix(log, 16).ok()?, first: first.parse().ok()? };
        (parsed.to_string() == name).then_some(parsed)
    }

    pub fn log_id(&self) -> String {
        format!("{:016x}", self.log)
    }

    pub fn path(&self, folder: &Path) -> PathBuf {
        folder.join(self.to_string())
    }
}

impl std::fmt::Display for FileName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{:012}.jsonl", self.log_id(), self.first)
    }
}

/// The audit files in a folder, in order.
pub fn list(folder: &Path) -> io::Result<Vec<FileName>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        names.extend(entry?.file_name().to_str().and_then(FileName::parse));
    }
    order::sort(&mut names);
    Ok(names)
}

/// Visits each line with its newline. An unfinished line has none, and nor has a piece of one that is too long.
pub fn each_line(path: &Path, visit: &mut dyn FnMut(&[u8])) -> io::Result<()> {
    let (mut reader, mut line) = (BufReader::new(File::open(path)?), Vec::new());
    while reader.by_ref().take(LINE_MAX).read_until(b'\n', &mut line)? > 0 {
        visit(&line);
        line.clear();
    }
    Ok(())
}

#[derive(Debug)]
pub struct Event {
    pub name: &'static str,
    pub data: Value,
    pub time: SystemTime,
}

#[derive(Debug)]
pub struct Writer {
    pub signer: Signer,
    /// The lines of the last append that hold actions.
    pub actions: String,
    folder: PathBuf,
    cluster: String,
    node: String,
    /// A file of this size is continued in the next.
    file_bytes: u64,
    /// Absent until the first write and after a failed one: the next write starts from what is on disk.
    open: Option<Open>,
}

#[derive(Debug)]
struct Open {
    _lock: Lock,
    log: u64,
    /// With its length. Absent before a log's first line.
    file: Option<(File, u64)>,
    last: Option<Head>,
}

impl Open {
    /// Lines must not go to a file that was deleted or replaced, where nobody would find them.
    fn is_untouched(&self) -> bool {
        let is_as_left =
            |(file, len): &(File, u64)| file.metadata().is_ok_and(|now| now.nlink() > 0 && now.len() == *len);
        self.file.as_ref().is_none_or(is_as_left)
    }
}

/// A locked folder. Closing it would not unlock it while a child process that is being started shares the descriptor.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

impl Writer {
    pub fn new(folder: PathBuf, cluster: String, node: String, signer: Signer, file_bytes: u64) -> Self {
        Self { signer, actions: String::new(), folder, cluster, node, file_bytes, open: None }
    }

    /// Writes and flushes the events. Returns the last head.
    pub fn append(&mut self, events: Vec<Event>) -> Result<Option<Head>, FileError> {
        self.actions.clear();
        let result = self.try_append(events);
        result.map_err(cannot("append", &self.folder))
    }

    fn try_append(&mut self, mut events: Vec<Event>) -> io::Result<Option<Head>> {
        let mut open =
            self.open.take().filter(Open::is_untouched).map_or_else(|| self.reopen(&mut events), Ok)?;
        let key = self.signer.public().to_string();
        if let Some(last) = open.last.as_ref().filter(|last| last.key != key) {
            let data = object!({"from": last.key, "to": key});
            events.insert(0, Event { name: KEY_ROTATED, data, time: SystemTime::now() });
        }
        let next = |last: &Option<Head>| last.as_ref().map_or(1, |last| last.seq + 1);
        let (name, mut text) = (FileName { log: open.log, first: next(&open.last) }, String::new());
        for Event { name: event, data, time } in events {
            let body = Body {
                seq: next(&open.last),
                time: humantime::format_rfc3339_millis(time.max(UNIX_EPOCH)).to_string(),
                event: event.into(),
                data,
                node: self.node.clone(),
                cluster: self.cluster.clone(),
                log: name.log_id(),
                prev: open.last.take().map_or_else(line::origin, |last| last.hash),
                key: key.clone(),
            };
            let (line, head) = body.seal(&self.signer);
            text += &line;
            if line::is_action(event) {
                self.actions += &line;
            }
            open.last = Some(head);
        }
        let (mut file, len) = match open.file.take() {
            Some((file, len)) if len < self.file_bytes => (file, len),
            _ => {
                let path = name.path(&self.folder);
                let file = disk::private_file().append(true).create_new(true).open(&path)?;
                disk::flush_folder_of(&path)?;
                (file, 0)
            }
        };
        file.write_all(text.as_bytes())?;
        file.sync_data()?;
        let len = len + text.len() as u64;
        disk::platform::reserve(&file, len, RESERVE.min(self.file_bytes));
        open.file = Some((file, len));
        Ok(self.open.insert(open).last.clone())
    }

    /// Finds the end of the newest log. What it had to repair goes to the front of `events`.
    fn reopen(&self, events: &mut Vec<Event>) -> io::Result<Open> {
        disk::create_private_folder(&self.folder)?;
        let lock = File::open(&self.folder)?;
        lock.try_lock().map_err(|_| io::Error::other("another process writes to this folder"))?;
        let lock = Lock(lock);
        let mut note = |name, data| events.insert(0, Event { name, data, time: SystemTime::now() });
        let names = list(&self.folder)?;
        for name in names.iter().rev() {
            let path = name.path(&self.folder);
            let file = disk::private_file().append(true).open(&path)?;
            let (len, (end, last)) = (file.metadata()?.len(), last_line(&file)?);
            if end < len {
                file.set_len(end)?;
                note("recovered", object!({"file": name.to_string(), "unfinished_bytes": len - end}));
            }
            if end == 0 {
                fs::remove_file(&path)?;
                continue;
            }
            let is_ours = |head: &Head| {
                head.node == self.node && head.log == name.log_id() && head.is_signed(&self.cluster)
            };
            if let Some(head) = Body::parse(&last).map(|(_, head)| head).filter(is_ours) {
                return Ok(Open { _lock: lock, log: name.log, file: Some((file, end)), last: Some(head) });
            }
            note("log_abandoned", object!({"file": name.to_string()}));
            break;
        }
        // Ids grow, also if the clock steps back, so that the newest log sorts last.
        let millis = system_time().as_millis() as u64;
        let by_clock = millis << 16 | u64::from(u16::from_le_bytes(entropy()));
        let log = by_clock.max(names.last().map_or(0, |name| name.log.saturating_add(1)));
        Ok(Open { _lock: lock, log, file: None, last: None })
    }
}

/// The end of the last complete line, and that line. If the file ends in more than a line's worth of other bytes, they
/// count as a damaged line.
fn last_line(file: &File) -> io::Result<(u64, Vec<u8>)> {
    let len = file.metadata()?.len();
    let start = len.saturating_sub(2 * LINE_MAX);
    let mut tail = vec![0; (len - start) as usize];
    file.read_exact_at(&mut tail, start)?;
    let after_newline = |bytes: &[u8]| bytes.iter().rposition(|byte| *byte == b'\n').map(|at| at + 1);
    let Some(end) = after_newline(&tail) else { return Ok((if start == 0 { 0 } else { len }, Vec::new())) };
    let begin = after_newline(&tail[..end - 1]).unwrap_or(0);
    Ok((start + end as u64, tail[begin..end].to_vec()))
}
