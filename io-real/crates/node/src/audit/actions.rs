//! A file with the operator actions of all nodes: their lines from the audit logs, unchanged and each once.
//!
//! A line has its node's signature and its operator's, so it can be checked without its log. The file is a set that only
//! grows, and two of them merge in any order.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tigerchat_core::wire::entry::Digest;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::disk;

use super::files::each_line;
use super::line::{self, Body};

pub const ACTIONS_FILE: &str = "actions.jsonl";
/// Bytes of lines in one message. No action's line is longer.
pub(crate) const PAGE: usize = 128 * 1024;

/// How far another file has been read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// Changes whenever that file is opened, because it may be a new one.
    opening: u64,
    offset: u64,
}

#[derive(Debug)]
pub struct Actions {
    path: PathBuf,
    cluster: String,
    /// Absent until the first use, and after a failed write.
    open: Option<Open>,
}

#[derive(Debug)]
struct Open {
    file: File,
    end: Cursor,
    lines: BTreeSet<u128>,
    sum: u64,
}

fn fingerprint(line: &[u8]) -> u128 {
    u128::from_le_bytes(*Digest::of(line).0.first_chunk().expect("32 bytes"))
}

impl Open {
    fn new(path: &Path) -> io::Result<Self> {
        path.parent().map_or(Ok(()), disk::create_private_folder)?;
        let file = disk::private_file().append(true).create(true).open(path)?;
        disk::flush_folder_of(path)?;
        let end = Cursor { opening: u64::from_le_bytes(entropy()), offset: 0 };
        let (mut open, mut read) = (Self { file, end, lines: BTreeSet::new(), sum: 0 }, 0);
        each_line(path, &mut |line| {
            read += line.len() as u64;
            if line.ends_with(b"\n") {
                open.note(fingerprint(line));
                open.end.offset = read;
            }
        })?;
        open.file.set_len(open.end.offset)?;
        open.file.sync_data()?;
        Ok(open)
    }

    fn note(&mut self, fingerprint: u128) {
        if self.lines.insert(fingerprint) {
            self.sum = self.sum.wrapping_add(fingerprint as u64);
        }
    }
}

impl Actions {
    pub fn new(path: PathBuf, cluster: String) -> Self {
        Self { path, cluster, open: None }
    }

    fn take(&mut self) -> io::Result<Open> {
        let is_untouched = |open: &Open| {
            open.file.metadata().is_ok_and(|now| now.nlink() > 0 && now.len() == open.end.offset)
        };
        self.open.take().filter(is_untouched).map_or_else(|| Open::new(&self.path), Ok)
    }

    fn opened(&mut self) -> io::Result<&Open> {
        let open = self.take()?;
        Ok(self.open.insert(open))
    }

    /// The file's opening, and a number that is the same for files with the same lines.
    pub(crate) fn summary(&mut self) -> io::Result<(u64, u64)> {
        self.opened().map(|open| (open.end.opening, open.sum))
    }

    /// Appends and flushes the lines that are new. It skips any but signed actions of this cluster, so damage does not spread.
    pub fn add(&mut self, lines: &str) -> io::Result<()> {
        let (mut open, mut new) = (self.take()?, String::new());
        let is_action = |line: &str| {
            Body::parse(line.as_bytes())
                .is_some_and(|(body, head)| line::is_action(&body.event) && head.is_signed(&self.cluster))
        };
        for line in lines.split_inclusive('\n').filter(|line| line.len() <= PAGE) {
            let fingerprint = fingerprint(line.as_bytes());
            if !open.lines.contains(&fingerprint) && is_action(line) {
                open.note(fingerprint);
                new += line;
            }
        }
        if !new.is_empty() {
            open.file.write_all(new.as_bytes())?;
            open.file.sync_data()?;
            open.end.offset += new.len() as u64;
        }
        self.open = Some(open);
        Ok(())
    }

    /// The next lines for a reader whose own file has this sum, and the cursor after them. They are empty at the end.
    pub fn page(&mut self, after: Cursor, sum: u64) -> io::Result<(String, Cursor)> {
        let Open { file, end, sum: own, .. } = self.opened()?;
        let from = if after.opening == end.opening { after.offset.min(end.offset) } else { 0 };
        let from = if sum == *own { end.offset } else { from };
        let mut bytes = vec![0; (end.offset - from).min(PAGE as u64) as usize];
        file.read_exact_at(&mut bytes, from)?;
        bytes.truncate(first_page(&bytes));
        Ok((String::from_utf8_lossy(&bytes).into(), Cursor { offset: from + bytes.len() as u64, ..*end }))
    }
}

/// The length of the first lines that fit in a page.
pub(crate) fn first_page(lines: &[u8]) -> usize {
    let page = &lines[..lines.len().min(PAGE)];
    page.iter().rposition(|byte| *byte == b'\n').map_or(page.len(), |at| at + 1)
}
