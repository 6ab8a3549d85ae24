//! A data file and the tasks that work on it, on [`threads`] that all files share.
//!
//! Invariant: a durable write completes after a flush that began after it was written. All durable writes that are waiting
//! when a flush begins share it (group commit).
//!
//! Durable writes and flushes run in the file's one commit task, in order of arrival. Reads and other writes run on
//! [`workers`], so a commit waits neither for a checkpoint's blocks nor for a reader's. A `Sync` covers every write submitted
//! before it. Only the commit task flushes, because the kernel reports a write-back error to just one of two concurrent
//! flushes. Different files flush in parallel.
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
mod threads;
mod workers;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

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
use self::threads::Task;
use self::workers::{Span, Workers};

/// A data file that this process holds. Dropping it waits until the file is closed.
#[derive(Debug)]
pub struct Disk {
    batch: Vec<DiskOp>,
    commits: Arc<Commits>,
    is_closing: bool,
}

/// The commit task.
#[derive(Debug)]
struct Commits {
    queue: Mutex<Queue>,
    closed: Condvar,
    /// Locked by the running task only. `None` once the file is closed.
    open: Mutex<Option<(Growing, Workers)>>,
    done: Completions,
    span: tracing::Span,
}

#[derive(Debug, Default)]
struct Queue {
    /// As many as the replica has in flight, which its pool limits.
    ops: Vec<DiskOp>,
    /// The task is queued or running.
    is_started: bool,
    is_closing: bool,
    is_closed: bool,
    has_failed: bool,
}

/// The file's tasks cannot continue, and the replica must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Failed;

/// A file and its length.
#[derive(Debug)]
struct Growing {
    file: Arc<File>,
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

/// Runs `work` so that it logs in `span`. A panic counts as a failure.
fn guarded(span: &tracing::Span, work: impl FnOnce() -> Result<(), Failed>) -> Result<(), Failed> {
    catch_unwind(AssertUnwindSafe(|| span.in_scope(work))).unwrap_or_else(|_| {
        tracing::error!(parent: span, "a disk thread panicked; the replica stops");
        Err(Failed)
    })
}

impl Disk {
    /// Its tasks wake the loop through `waker`, and log in the current `tracing` span.
    pub fn start(file: File, grid: GridShape, waker: Arc<Waker>) -> Self {
        let (done, log, file) = (Completions::new(waker), Arc::<FaultLog>::default(), Arc::new(file));
        // If the length is unknown, the whole file is allocated again, which changes nothing.
        let len = file.metadata().map_or(0, |data| data.len());
        let workers = Workers::new(Arc::clone(&file), done.clone(), Arc::clone(&log), workers::THREADS);
        let open = Mutex::new(Some((Growing { file, grid, len, log }, workers)));
        let (queue, closed, span) = (Mutex::default(), Condvar::new(), tracing::Span::current());
        Self {
            batch: Vec::new(),
            commits: Arc::new(Commits { queue, closed, open, done, span }),
            is_closing: false,
        }
    }

    pub fn submit(&mut self, op: DiskOp) {
        self.batch.push(op);
    }

    /// Hands over the operations of this turn.
    pub fn turn_ended(&mut self) {
        if !self.batch.is_empty() {
            self.hand_over();
        }
    }

    fn hand_over(&mut self) {
        self.commits.done.register(&self.batch);
        let mut queue = self.commits.lock();
        queue.ops.append(&mut self.batch);
        queue.is_closing = self.is_closing;
        let was_started = std::mem::replace(&mut queue.is_started, true);
        drop(queue);
        if !was_started {
            threads::start(Arc::clone(&self.commits) as _);
        }
    }

    /// The operations that have completed since the last call.
    pub fn completions(&self) -> Vec<Completion> {
        self.commits.done.take()
    }

    /// Returns at once. The file is closed, and its lock released, when every submitted operation has completed.
    pub fn close(mut self) {
        self.begin_close();
    }

    /// Returns when every submitted operation has completed, and the file is closed.
    pub fn stop(&mut self) {
        self.begin_close();
        drop(self.commits.closed.wait_while(self.commits.lock(), |queue| !queue.is_closed));
    }

    fn begin_close(&mut self) {
        if !std::mem::replace(&mut self.is_closing, true) {
            self.hand_over();
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if !self.is_closing {
            self.stop();
        }
    }
}

impl Commits {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Task for Commits {
    fn run(self: Arc<Self>) -> bool {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let mut queue = self.lock();
        // All turns that ended since the last run share the flush.
        let (ops, is_last, has_failed) = (std::mem::take(&mut queue.ops), queue.is_closing, queue.has_failed);
        drop(queue);
        if let Some((file, workers)) = open.as_mut().filter(|_| !has_failed)
            && guarded(&self.span, || commit(file, ops, &self.done, workers)).is_err()
        {
            self.lock().has_failed = true;
            self.done.fail();
        }
        if let Some((file, workers)) = open.take_if(|_| is_last) {
            workers.finish();
            // A worker's task may hold the descriptor a little longer.
            let _ = file.file.unlock();
        }
        drop(open);
        let mut queue = self.lock();
        if is_last {
            queue.is_closed = true;
            self.closed.notify_all();
            return false;
        }
        queue.is_started = !queue.ops.is_empty() || queue.is_closing;
        queue.is_started
    }
}

fn commit(file: &mut Growing, ops: Vec<DiskOp>, done: &Completions, workers: &Workers) -> Result<(), Failed> {
    let (mut completions, mut durable) = (Vec::with_capacity(ops.len()), Vec::new());
    for op in ops {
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
