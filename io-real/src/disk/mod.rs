//! A data file and the threads that work on it.
//!
//! Invariant: a durable write completes after a flush that began after it was written. All durable writes that are waiting
//! when a flush begins share it (group commit).
//!
//! Durable writes and flushes run on the commit thread in order of arrival. Reads and other writes run on [`workers`], so a
//! commit waits neither for a checkpoint's blocks nor for a reader's. A `Sync` covers every write submitted before it. Only
//! the commit thread flushes, because the kernel reports a write-back error to just one of two concurrent flushes.
//!
//! The grid grows by whole steps, before the write that needs them. A full disk refuses that write or a later one.

mod completions;
mod data_file;
mod fault_log;
mod files;
pub mod platform;
mod reader;
#[cfg(test)]
mod tests;
mod workers;

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;

use mio::Waker;
use tigerchat_core::io::{DiskError, DiskOp, Token};
use tigerchat_core::store::grid::GridShape;

pub use self::completions::Completion;
use self::completions::Completions;
pub use self::data_file::{
    CreateError, Mode, OpenError, begin_format, finish_format, format, ignore_file_size_signal, open,
};
use self::fault_log::FaultLog;
pub use self::files::{NewFile, create_private_folder, flush_folder_of, private_file, private_folder};
pub use self::reader::{DirectReader, open_read_only};
use self::workers::{Span, Workers};

/// Batches that wait for the commit thread.
const BATCHES_MAX: usize = 1024;

/// A data file that this process holds.
#[derive(Debug)]
pub struct Disk {
    batch: Vec<DiskOp>,
    /// Batches that found the thread's queue full.
    waiting: VecDeque<Vec<DiskOp>>,
    to_thread: Option<SyncSender<Vec<DiskOp>>>,
    completions: Completions,
    thread: Option<JoinHandle<()>>,
}

/// The disk's threads cannot continue, and the replica must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Failed;

/// A file and its length.
#[derive(Debug)]
struct Growing {
    file: File,
    grid: GridShape,
    len: u64,
    log: Arc<FaultLog>,
}

impl Growing {
    /// Makes the file long enough for a write.
    fn grow_for(&mut self, offset: u64, len: usize) -> Result<(), DiskError> {
        let end = offset.saturating_add(len as u64);
        if end <= self.len {
            return Ok(());
        }
        let blocks = end.saturating_sub(self.grid.offset).div_ceil(self.grid.block_bytes() as u64);
        // Only the grid grows.
        if !self.grid.holds(blocks) {
            let error = io::Error::other("the offset is outside the file and its grid");
            return Err(self.log.write_failed("write", offset, &error));
        }
        let len = self.grid.file_size(blocks);
        let allocated = platform::allocate(&self.file, self.len, len);
        allocated.map_err(|error| self.log.write_failed("allocate", offset, &error))?;
        self.len = len;
        Ok(())
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        self.grow_for(offset, data.len())?;
        write(&self.file, offset, data, &self.log)
    }
}

fn write(file: &File, offset: u64, data: &[u8], log: &FaultLog) -> Result<(), DiskError> {
    file.write_all_at(data, offset).map_err(|error| log.write_failed("write", offset, &error))?;
    log.write_succeeded(offset, data.len());
    Ok(())
}

/// Whether a write failed for lack of space or for another reason.
fn refusal(error: &io::Error) -> DiskError {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
            DiskError::Full
        }
        _ => DiskError::Write,
    }
}

/// Starts a thread that logs in the caller's span, and calls `on_failure` if `work` fails or panics.
fn spawn(
    name: String,
    work: impl FnOnce() -> Result<(), Failed> + Send + 'static,
    on_failure: impl FnOnce() + Send + 'static,
) -> JoinHandle<()> {
    let span = tracing::Span::current();
    let run = move || {
        let outcome = catch_unwind(AssertUnwindSafe(|| span.in_scope(work)));
        if outcome.is_err() {
            tracing::error!(parent: &span, "a disk thread panicked; the replica stops");
        }
        if !matches!(outcome, Ok(Ok(()))) {
            on_failure();
        }
    };
    std::thread::Builder::new().name(name).spawn(run).expect("a thread can be started")
}

impl Disk {
    /// Starts the threads. They wake the loop through `waker`, and log in the current `tracing` span.
    pub fn start(file: File, grid: GridShape, waker: Arc<Waker>) -> Self {
        let (to_thread, from_loop) = sync_channel(BATCHES_MAX);
        let (completions, log) = (Completions::new(waker), Arc::<FaultLog>::default());
        // If the length is unknown, the whole file is allocated again, which changes nothing.
        let len = file.metadata().map_or(0, |data| data.len());
        let shared = file.try_clone().expect("a file can be held twice");
        let workers = Workers::start(shared, completions.clone(), Arc::clone(&log), workers::THREADS);
        let mut file = Growing { file, grid, len, log };
        let (done, failed) = (completions.clone(), completions.clone());
        let thread = spawn(
            "disk".into(),
            move || commit(&mut file, &from_loop, &done, &workers),
            move || failed.fail(),
        );
        Self {
            batch: Vec::new(),
            waiting: VecDeque::new(),
            to_thread: Some(to_thread),
            completions,
            thread: Some(thread),
        }
    }

    pub fn submit(&mut self, op: DiskOp) {
        self.batch.push(op);
    }

    /// Hands over the operations of this turn.
    pub fn turn_ended(&mut self) {
        if !self.batch.is_empty() {
            self.completions.register(&self.batch);
            self.waiting.push_back(std::mem::take(&mut self.batch));
        }
        let Some(to_thread) = &self.to_thread else { return };
        while let Some(batch) = self.waiting.pop_front() {
            match to_thread.try_send(batch) {
                // A thread that has ended fails everything that is registered.
                Ok(()) | Err(TrySendError::Disconnected(_)) => {}
                Err(TrySendError::Full(batch)) => return self.waiting.push_front(batch),
            }
        }
    }

    /// The operations that have completed since the last call.
    pub fn completions(&self) -> Vec<Completion> {
        self.completions.take()
    }

    /// Returns when every submitted operation has completed.
    pub fn stop(&mut self) {
        self.turn_ended();
        if let Some(to_thread) = self.to_thread.take() {
            let _ = self.waiting.drain(..).try_for_each(|batch| to_thread.send(batch));
        }
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The commit thread.
fn commit(
    file: &mut Growing,
    from_loop: &Receiver<Vec<DiskOp>>,
    done: &Completions,
    workers: &Workers,
) -> Result<(), Failed> {
    while let Ok(batch) = from_loop.recv() {
        let mut completions = Vec::with_capacity(batch.len());
        let mut durable = Vec::new();
        // Batches that arrived meanwhile share the flush.
        for op in std::iter::once(batch).chain(from_loop.try_iter()).flatten() {
            carry_out(file, op, workers, &mut completions, &mut durable)?;
        }
        workers.wake();
        if !durable.is_empty() {
            // After a failed flush, a later one can succeed without having written the data (H31), so none follows.
            file.file.sync_data().map_err(|error| {
                tracing::error!(operation = "flush", %error, "a flush of the data file failed; the replica stops");
                Failed
            })?;
            completions.extend(durable.into_iter().map(|token| (token, Ok(None))));
        }
        done.put(completions);
    }
    Ok(())
}

fn carry_out(
    file: &mut Growing,
    op: DiskOp,
    workers: &Workers,
    completions: &mut Vec<Completion>,
    durable: &mut Vec<Token>,
) -> Result<(), Failed> {
    let span = Span::of(&op);
    match op {
        DiskOp::Write { token, offset, data, durable: true } => {
            workers.wait_for(span)?;
            match file.write(offset, &data) {
                Ok(()) => durable.push(token),
                Err(why) => completions.push((token, Err(why))),
            }
        }
        // The file grows in order of arrival; a full disk refuses the write that needs the space.
        DiskOp::Write { token, offset, ref data, .. } => match file.grow_for(offset, data.len()) {
            Ok(()) => workers.submit(op)?,
            Err(why) => completions.push((token, Err(why))),
        },
        DiskOp::Read { .. } | DiskOp::Discard { .. } => workers.submit(op)?,
        // A `Sync` also makes durable what was read. That needs no waiting: a read returns bytes of an earlier write, or bytes
        // that were in the file already, and the flush covers both.
        DiskOp::Sync { token } => {
            workers.finish_writes()?;
            durable.push(token);
        }
    }
    Ok(())
}
