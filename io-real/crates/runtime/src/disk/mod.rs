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
//! While that task has nothing to do, a lone durable write goes through the [`ring`] instead. Later operations wait for it, as
//! they would for the task, so there is still one flush at a time.
//!
//! A read of the grid goes straight to the workers and waits for no flush, unless a write of its bytes is in flight.
//!
//! The grid grows by whole steps, before the write that needs them. A full disk refuses that write or a later one.

mod blocking;
mod completions;
mod data_file;
mod fault_log;
mod files;
mod identity;
pub mod platform;
#[cfg(target_os = "linux")]
mod read_ring;
mod reader;
#[cfg_attr(not(target_os = "linux"), path = "no_ring.rs")]
mod ring;
#[cfg(test)]
mod tests;
mod threads;
mod workers;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use mio::{Registry, Waker};
use tigerchat_core::io::{DiskError, DiskOp, Token};
use tigerchat_core::pool::SharedBuffer;
use tigerchat_core::store::grid::GridShape;

pub use self::blocking::OnDisk;
pub(crate) use self::completions::Completion;
use self::completions::Completions;
pub use self::data_file::{
    CreateError, Mode, OpenError, begin_format, finish_format, format, ignore_file_size_signal, open,
};
use self::fault_log::FaultLog;
pub use self::files::{
    NewFile, create_private_folder, flush_folder_of, folder_of, private_file, private_folder, replace_file,
    replace_readable_file, with_suffix,
};
pub use self::identity::identity;
pub use self::reader::{DirectReader, open_read_only};
use self::ring::Ring;
use self::threads::Task;
use self::workers::{Span, Workers};
use crate::work::Work;

/// Longer writes come from a loop so busy that the commit task starts the next one sooner than the loop would.
const RING_WRITE_MAX: usize = 32 * 1024;

/// A data file that this process holds. Dropping it waits until the file is closed.
#[derive(Debug)]
pub struct Disk {
    batch: Vec<DiskOp>,
    commits: Arc<Commits>,
    ring: Option<Ring>,
    /// The bytes of the last write that was given to the ring.
    ring_span: Option<Span>,
    /// `None` once the file is being closed.
    workers: Option<Workers>,
    grid_offset: u64,
    is_closing: bool,
}

/// A durable write for the ring.
#[derive(Debug)]
struct Write {
    token: Token,
    offset: u64,
    data: SharedBuffer,
}

impl From<Write> for DiskOp {
    fn from(Write { token, offset, data }: Write) -> Self {
        Self::Write { token, offset, data, durable: true }
    }
}

/// The commit task.
#[derive(Debug)]
struct Commits {
    queue: Mutex<Queue>,
    closed: Condvar,
    /// Locked by the running task only. `None` once the file is closed.
    open: Mutex<Option<(Growing, Workers)>>,
    done: Completions,
    log: Arc<FaultLog>,
    span: tracing::Span,
}

#[derive(Debug, Default)]
struct Queue {
    /// As many as the replica has in flight, which its pool limits.
    ops: Vec<DiskOp>,
    /// What precedes them: a write that the ring did not complete, or the ring of a file that is being closed.
    unfinished: Option<(Write, io::Result<usize>)>,
    ring: Option<Ring>,
    /// The bytes of the writes that are queued here or that the running task has taken, oldest first.
    writes: Vec<Span>,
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

/// Whether the ring failed before it wrote, for a reason that is not the disk's.
fn is_unsupported(error: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, InvalidInput, Unsupported, WouldBlock};
    matches!(error.kind(), Interrupted | InvalidInput | Unsupported | WouldBlock)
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
        let open = Mutex::new(Some((Growing { file, grid, len, log: Arc::clone(&log) }, workers.clone())));
        let (queue, closed, span) = (Mutex::default(), Condvar::new(), tracing::Span::current());
        let commits = Arc::new(Commits { queue, closed, open, done, log, span });
        Self {
            batch: Vec::new(),
            commits,
            ring: None,
            ring_span: None,
            workers: Some(workers),
            grid_offset: grid.offset,
            is_closing: false,
        }
    }

    /// Whether [`Self::use_ring`] can work for this file and, if not, why.
    pub fn check_ring(file: &File) -> io::Result<()> {
        Ring::open(file).map(drop)
    }

    /// Lets durable writes use io_uring. Their completions wake the loop with `token`. After an error, threads do all the work.
    pub fn use_ring(&mut self, registry: &Registry, token: mio::Token) -> io::Result<()> {
        let open = self.commits.open.lock().unwrap_or_else(PoisonError::into_inner);
        let file =
            open.as_ref().map(|(growing, _)| Arc::clone(&growing.file)).ok_or(io::ErrorKind::NotFound)?;
        self.ring = Some(Ring::new(file, registry, token)?);
        self.workers.iter().for_each(Workers::use_ring);
        Ok(())
    }

    pub fn submit(&mut self, op: DiskOp) {
        self.batch.push(op);
    }

    /// Hands over the operations of this turn, unless they must wait for the ring.
    pub fn turn_ended(&mut self) {
        self.start_reads();
        if self.batch.is_empty() || self.ring.as_ref().is_some_and(Ring::is_busy) {
            return;
        }
        if let Some((write, ring)) = self.take_lone_write().zip(self.ring.as_mut())
            && let Err((write, error)) = ring.start(write)
        {
            self.give_up_ring(&error);
            self.batch.push(write.into());
        }
        if !self.batch.is_empty() {
            self.hand_over(None);
        }
    }

    /// Gives the workers the batch's reads of the grid that conflict with no earlier write.
    fn start_reads(&mut self) {
        let grid_offset = self.grid_offset;
        let reads_grid = |op: &DiskOp| matches!(op, DiskOp::Read { offset, .. } if *offset >= grid_offset);
        let Some(workers) = self.workers.as_ref().filter(|_| self.batch.iter().any(reads_grid)) else {
            return;
        };

        // A write leaves this list only after it has ended or reached the workers, which are checked later.
        let mut writes = self.commits.lock().writes.clone();
        writes.extend(self.ring_span.filter(|_| self.ring.as_ref().is_some_and(Ring::is_busy)));

        for op in std::mem::take(&mut self.batch) {
            let span = Span::of(&op);
            if reads_grid(&op) && !writes.iter().any(|write| write.conflicts(&span)) {
                self.batch.extend(workers.try_submit(op));
            } else {
                writes.extend(span.writes.then_some(span));
                self.batch.push(op);
            }
        }
        workers.wake();
    }

    /// The batch's only flush, if it is that of a write which has nothing to wait for and does not grow the file.
    fn take_lone_write(&mut self) -> Option<Write> {
        // Retries stay off the ring, where space that returns at the wrong moment looks like a failed flush.
        self.ring.as_ref().filter(|_| !self.commits.log.has_write_failed_lately())?;
        let flushes = |op: &DiskOp| matches!(op, DiskOp::Write { durable: true, .. } | DiskOp::Sync { .. });
        let is_short = |op: &DiskOp| matches!(op, DiskOp::Write { data, .. } if data.len() <= RING_WRITE_MAX);
        let at = self.batch.iter().position(flushes).filter(|at| is_short(&self.batch[*at]))?;
        let (span, queue) = (Span::of(&self.batch[at]), self.commits.lock());
        let mut others = self.batch[..at].iter().chain(&self.batch[at + 1..]);
        let is_alone = others.all(|other| !flushes(other) && !Span::of(other).conflicts(&span));
        if !is_alone || queue.is_started || queue.has_failed {
            return None;
        }
        // The task does not run, so nothing else holds this lock.
        let open = self.commits.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.as_ref().filter(|(file, workers)| span.ends_by(file.len) && workers.leave_free(span))?;
        let DiskOp::Write { token, offset, data, .. } = self.batch.remove(at) else {
            unreachable!("checked")
        };
        self.ring_span = Some(span);
        Some(Write { token, offset, data })
    }

    fn give_up_ring(&mut self, error: &io::Error) {
        tracing::warn!(parent: &self.commits.span, %error, "io_uring does not work for this file; threads take over");
        self.ring = None;
    }

    fn hand_over(&mut self, unfinished: Option<(Write, io::Result<usize>)>) {
        self.commits.done.register(&self.batch);
        let mut queue = self.commits.lock();
        queue.writes.extend(self.ring_span.filter(|_| unfinished.is_some()));
        queue.writes.extend(self.batch.iter().map(Span::of).filter(|span| span.writes));
        queue.ops.append(&mut self.batch);
        queue.unfinished = queue.unfinished.take().or(unfinished);
        queue.ring = self.ring.take_if(|_| self.is_closing);
        queue.is_closing = self.is_closing;
        let was_started = std::mem::replace(&mut queue.is_started, true);
        drop(queue);
        if !was_started {
            threads::start(Arc::clone(&self.commits) as _);
        }
    }

    /// The operations that have completed since the last call.
    pub fn completions(&mut self) -> Vec<Completion> {
        let mut completions = self.commits.done.take();
        match self.ring.as_mut().and_then(Ring::take) {
            Some((write, Ok(len))) if len == write.data.len() => {
                self.commits.span.in_scope(|| self.commits.log.write_succeeded(write.offset, len));
                completions.push((write.token, Ok(None)));
                self.turn_ended();
            }
            Some((write, result)) => {
                if let Some(error) = result.as_ref().err().filter(|error| is_unsupported(error)) {
                    self.give_up_ring(error);
                }
                self.hand_over(Some((write, result)));
            }
            None => {}
        }
        completions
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
            self.workers = None;
            self.hand_over(None);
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
        let (unfinished, ring) = (queue.unfinished.take(), queue.ring.take());
        let writes = queue.writes.len();
        drop(queue);
        let unfinished = ring.and_then(|mut ring| ring.wait()).or(unfinished);
        unfinished.iter().for_each(|(write, _)| self.done.register_token(write.token));
        if let Some((file, workers)) = open.as_mut().filter(|_| !has_failed)
            && guarded(&self.span, || {
                let repeated = unfinished.map_or(Ok(None), |it| finish(file, it, &self.done))?;
                commit(file, repeated.into_iter().chain(ops).collect(), &self.done, workers)
            })
            .is_err()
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
        queue.writes.drain(..writes);
        if is_last {
            queue.is_closed = true;
            self.closed.notify_all();
            return false;
        }
        queue.is_started = !queue.ops.is_empty() || queue.unfinished.is_some() || queue.is_closing;
        queue.is_started
    }
}

/// Completes a write that the ring has ended, or returns it to be repeated.
///
/// The ring does not say whether the write or its flush failed. Only a write can exceed the size limit. A lack of space is
/// the write's if it recurs without a flush. Any other error may be a failed flush, which must not be followed by another (H31).
fn finish(
    file: &mut Growing,
    (write, result): (Write, io::Result<usize>),
    done: &Completions,
) -> Result<Option<DiskOp>, Failed> {
    let outcome = match result {
        Ok(len) if len == write.data.len() => Ok(None),
        Err(error) if !is_unsupported(&error) && error.kind() != io::ErrorKind::FileTooLarge => {
            let full = DiskError::Full;
            if refusal(&error) != full || file.write(write.offset, &write.data) != Err(full) {
                return Err(flush_failed(&error));
            }
            Err(full)
        }
        _ => return Ok(Some(write.into())),
    };
    done.put(vec![(write.token, outcome)]);
    Ok(None)
}

fn flush_failed(error: &io::Error) -> Failed {
    tracing::error!(operation = "flush", %error, "a flush of the data file failed; the replica stops");
    Failed
}

fn commit(file: &mut Growing, ops: Vec<DiskOp>, done: &Completions, workers: &Workers) -> Result<(), Failed> {
    let (mut completions, mut durable) = (Vec::with_capacity(ops.len()), Vec::new());
    for op in ops {
        carry_out(file, op, workers, &mut completions, &mut durable)?;
    }
    workers.wake();
    if !durable.is_empty() {
        Work::Flush.count();
        // After a failed flush, a later one can succeed without having written the data (H31), so none follows.
        file.file.sync_data().map_err(|error| flush_failed(&error))?;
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
