//! The file that carries a node's time over a restart of its process.
//!
//! Invariant: it counts only in the boot that wrote it. So it needs no flush, and a cluster whose machines were off
//! starts with their system clocks.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use crate::channel::{self, Receiver, RecvTimeoutError, Sender};
use crate::disk;
use crate::thread;

const FILE: &str = "clock";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// A smaller change is not written, in nanoseconds.
const PRECISION: u64 = 200_000_000;
/// The pause after a failed write. A new node's folder may not exist yet.
const RETRY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct AnchorFile {
    stored: Option<i64>,
    writer: Sender<i64>,
}

impl AnchorFile {
    /// `None` if the system does not identify its boots.
    pub(super) fn open(folder: &Path) -> Option<Self> {
        let (boot, path) = (fs::read_to_string(BOOT_ID).ok()?.trim().to_owned(), folder.join(FILE));
        let stored =
            fs::read_to_string(&path).ok().and_then(|text| text.strip_prefix(&boot)?.trim().parse().ok());
        let (writer, anchors) = channel::unbounded();
        thread::spawn_named("clock", move || keep(&path, &boot, &anchors)).ok()?;
        Some(Self { stored, writer })
    }

    pub(super) fn stored(&self) -> Option<i64> {
        self.stored
    }

    /// It does not block.
    pub(super) fn store(&mut self, anchor: i64) {
        if self.stored.is_none_or(|stored| stored.abs_diff(anchor) > PRECISION) {
            self.stored = Some(anchor);
            let _ = self.writer.send(anchor);
        }
    }
}

fn keep(path: &Path, boot: &str, anchors: &Receiver<i64>) {
    let mut unwritten = None;
    loop {
        match anchors.recv_timeout(unwritten.map_or(Duration::MAX, |_| RETRY)) {
            Ok(anchor) => unwritten = Some(anchor),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if unwritten.is_some_and(|anchor| write(path, &format!("{boot} {anchor}\n")).is_ok()) {
            unwritten = None;
        } else {
            // An outdated anchor would undo a confirmed step.
            let _ = fs::remove_file(path);
        }
    }
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    let _ = fs::remove_file(&new);
    disk::private_file().write(true).create(true).open(&new)?.write_all(text.as_bytes())?;
    fs::rename(new, path)
}
