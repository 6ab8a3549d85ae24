//! Tasks that do a file's reads and its non-durable writes concurrently.
//!
//! Invariant: operations on the same bytes are carried out in order of submission, unless both only read.
//!
//! Queued operations on adjacent bytes form one *row*: one system call, one disk request and one wake-up of the event
//! loop. Those fixed costs exceed the cost of transferring a block. With io_uring, short reads form a row wherever they are.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{IoSlice, IoSliceMut};
use std::mem::discriminant;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use rustix::io::{preadv, pwritev};
use tigerchat_core::io::DiskOp;

use super::completions::{Completion, Completions};
use super::fault_log::FaultLog;
use super::threads::{self, Task};
use super::{Failed, guarded, platform, write};

/// A file's share of the threads, besides its commit task. It is enough to fetch a page's blocks in parallel.
pub(super) const THREADS: usize = 3;
/// The most operations in a row. A commit that reaches the disk after a row waits for all of it.
const ROW_MAX: usize = 8;
/// The most reads in a row that is scattered over the file.
pub(super) const SCATTERED_MAX: usize = 32;
/// The most bytes of a read in a scattered row.
const SHORT_READ_MAX: usize = 16 * 1024;

/// Bytes of the file that an operation touches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    from: u64,
    to: u64,
    pub(super) writes: bool,
}

impl Span {
    pub(super) fn of(op: &DiskOp) -> Self {
        let (from, len, writes) = match op {
            DiskOp::Read { offset, into, .. } => (*offset, into.len(), false),
            DiskOp::Write { offset, data, .. } => (*offset, data.len(), true),
            DiskOp::Discard { offset, len, .. } => {
                return Self { from: *offset, to: offset.saturating_add(*len), writes: true };
            }
            DiskOp::Sync { .. } => (0, 0, false),
        };
        Self { from, to: from.saturating_add(len as u64), writes }
    }

    pub(super) fn ends_by(&self, offset: u64) -> bool {
        self.to <= offset
    }

    pub(super) fn conflicts(&self, other: &Self) -> bool {
        (self.writes || other.writes) && self.from < other.to && other.from < self.to
    }
}

#[derive(Debug)]
struct Shared {
    file: Arc<File>,
    done: Completions,
    log: Arc<FaultLog>,
    span: tracing::Span,
    tasks_max: usize,
    state: Mutex<State>,
    /// Signals a completed operation.
    ended: Condvar,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<DiskOp>,
    /// The spans of all queued and running operations.
    busy: Vec<Span>,
    /// Tasks that are queued or running, and how many of them have not taken a row yet.
    tasks: usize,
    looking: usize,
    /// Rows that are being carried out.
    running: usize,
    /// Threads that wait for `ended`. A notification is a system call even if there are none.
    waiters: usize,
    /// Short reads form scattered rows.
    uses_ring: bool,
    /// A worker panicked, so an operation may have been left half done.
    has_failed: bool,
}

fn is_short_read(op: &DiskOp) -> bool {
    matches!(op, DiskOp::Read { into, .. } if into.len() <= SHORT_READ_MAX)
}

impl State {
    fn leaves_free(&self, span: Span) -> bool {
        !self.has_failed && !self.busy.iter().any(|busy| busy.conflicts(&span))
    }

    /// The oldest operation that is `wanted`, and those of its kind that can share its row. Queued operations never
    /// conflict, so they may leave the queue in any order.
    fn take_row(&mut self, wanted: impl Fn(&DiskOp) -> bool) -> Vec<DiskOp> {
        let first = self.queue.iter().position(wanted);
        let mut row = Vec::from_iter(first.and_then(|at| self.queue.remove(at)));
        if self.uses_ring && row.first().is_some_and(is_short_read) {
            while row.len() < SCATTERED_MAX
                && let Some(at) = self.queue.iter().position(is_short_read)
            {
                row.extend(self.queue.remove(at));
            }
            return row;
        }

        while let Some(last) = row.last().filter(|_| row.len() < ROW_MAX) {
            let end = Span::of(last).to;
            let follows = |op: &DiskOp| discriminant(op) == discriminant(last) && Span::of(op).from == end;
            let Some(at) = self.queue.iter().position(follows) else { break };
            row.extend(self.queue.remove(at));
        }
        row
    }
}

/// The workers of one file. Only its commit task submits writes.
#[derive(Clone, Debug)]
pub(super) struct Workers {
    shared: Arc<Shared>,
}

impl Workers {
    pub(super) fn new(file: Arc<File>, done: Completions, log: Arc<FaultLog>, tasks_max: usize) -> Self {
        let (span, state, ended) = (tracing::Span::current(), Mutex::default(), Condvar::new());
        Self { shared: Arc::new(Shared { file, done, log, span, tasks_max, state, ended }) }
    }

    /// Queues an operation behind all that conflict with it. It may not start before [`Self::wake`].
    pub(super) fn submit(&self, op: DiskOp) -> Result<(), Failed> {
        let span = Span::of(&op);
        let mut state = self.shared.wait_while_any(|busy| busy.conflicts(&span))?;
        state.busy.push(span);
        state.queue.push_back(op);
        Ok(())
    }

    /// Registers an operation for completion and queues it, or returns it if it would have to wait.
    pub(super) fn try_submit(&self, op: DiskOp) -> Option<DiskOp> {
        let span = Span::of(&op);
        let mut state = self.shared.lock();
        if !state.leaves_free(span) {
            return Some(op);
        }

        self.shared.done.register(std::slice::from_ref(&op));
        state.busy.push(span);
        state.queue.push_back(op);
        None
    }

    /// Lets short reads use io_uring.
    pub(super) fn use_ring(&self) {
        self.shared.lock().uses_ring = true;
    }

    /// Starts the queued operations.
    pub(super) fn wake(&self) {
        self.shared.wake_one(self.shared.lock());
    }

    /// Whether they work, and no operation that conflicts with `span` is in flight.
    pub(super) fn leave_free(&self, span: Span) -> bool {
        self.shared.lock().leaves_free(span)
    }

    /// Returns once no operation that conflicts with `span` is in flight.
    pub(super) fn wait_for(&self, span: Span) -> Result<(), Failed> {
        self.shared.wait_while_any(|busy| busy.conflicts(&span)).map(drop)
    }

    /// Returns once no write or discard is in flight.
    pub(super) fn finish_writes(&self) -> Result<(), Failed> {
        self.shared.wait_while_any(|busy| busy.writes).map(drop)
    }

    /// Returns once nothing touches the file any more, also after a failure.
    pub(super) fn finish(self) {
        let _ = guarded(&self.shared.span, || self.shared.wait_while_any(|_| true).map(drop));
        let mut state = self.shared.lock();
        state.queue.clear();
        while state.running > 0 {
            state = self.shared.wait(state);
        }
    }
}

impl Task for Shared {
    fn run(self: Arc<Self>) -> bool {
        let mut state = self.lock();
        state.looking -= 1;
        let row = state.take_row(|_| true);
        if !row.is_empty() {
            state = self.complete(state, row);
        }
        let has_more = !state.queue.is_empty();
        if has_more {
            state.looking += 1;
        } else {
            state.tasks -= 1;
        }
        has_more
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until a row may have ended.
    fn wait<'a>(&self, mut state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        state.waiters += 1;
        state = self.ended.wait(state).unwrap_or_else(PoisonError::into_inner);
        state.waiters -= 1;
        state
    }

    /// Starts one task if work is queued that none is about to take. That task starts the next.
    fn wake_one(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if !state.queue.is_empty() && state.looking == 0 && state.tasks < self.tasks_max {
            (state.tasks, state.looking) = (state.tasks + 1, 1);
            drop(state);
            threads::start(Arc::clone(self) as _);
        }
    }

    /// The caller carries out blocking operations that are still queued, because no thread may be free for them.
    fn wait_while_any(
        self: &Arc<Self>,
        blocks: impl Fn(&Span) -> bool,
    ) -> Result<MutexGuard<'_, State>, Failed> {
        let mut state = self.lock();
        while !state.has_failed && state.busy.iter().any(&blocks) {
            let row = state.take_row(|op| blocks(&Span::of(op)));
            state = if row.is_empty() { self.wait(state) } else { self.complete(state, row) };
        }
        if state.has_failed { Err(Failed) } else { Ok(state) }
    }

    /// Carries out a row without the lock.
    fn complete(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        row: Vec<DiskOp>,
    ) -> MutexGuard<'_, State> {
        state.running += 1;
        self.wake_one(state);
        let spans: Vec<Span> = row.iter().map(Span::of).collect();
        let outcome = guarded(&self.span, || {
            // Before their bytes count as free, so that an operation that waits for them completes later.
            self.done.put(carry_out(&self.file, row, &self.log));
            Ok(())
        });
        if outcome.is_err() {
            self.done.fail();
        }
        let mut state = self.lock();
        (state.running, state.has_failed) = (state.running - 1, state.has_failed || outcome.is_err());
        for span in spans {
            let at = state.busy.iter().position(|busy| *busy == span).expect("it is in flight");
            state.busy.swap_remove(at);
        }
        if state.waiters > 0 {
            self.ended.notify_all();
        }
        state
    }
}

/// Whatever one call for the row leaves undone is retried singly, so each operation fails only for its own bytes.
fn carry_out(file: &File, mut row: Vec<DiskOp>, log: &FaultLog) -> Vec<Completion> {
    let is_done = attempt(file, &mut row);
    let complete = |(op, is_done): (DiskOp, bool)| {
        Some(match op {
            DiskOp::Read { token, into, .. } if is_done => (token, Ok(Some(into.seal()))),
            DiskOp::Read { token, offset, mut into } => {
                let read = file.read_exact_at(into.bytes_mut(), offset);
                (token, read.map(|()| Some(into.seal())).map_err(|error| log.read_failed(offset, &error)))
            }
            DiskOp::Write { token, offset, data, .. } if is_done => {
                log.write_succeeded(offset, data.len());
                (token, Ok(None))
            }
            DiskOp::Write { token, offset, data, .. } => {
                (token, write(file, offset, &data, log).map(|()| None))
            }
            DiskOp::Discard { token, offset, len } => {
                let discarded = platform::discard(file, offset, len);
                (token, discarded.map(|()| None).map_err(|error| log.discard_failed(offset, &error)))
            }
            DiskOp::Sync { .. } => return None,
        })
    };
    row.into_iter().zip(is_done).filter_map(complete).collect()
}

/// Tries a row with one call. Returns which of its operations are done.
fn attempt(file: &File, row: &mut [DiskOp]) -> [bool; SCATTERED_MAX] {
    let mut is_done = [false; SCATTERED_MAX];
    assert!(row.len() <= is_done.len(), "no row is longer");

    if row.windows(2).all(|pair| Span::of(&pair[0]).to == Span::of(&pair[1]).from) {
        let from = Span::of(&row[0]).from;
        let done_until = from + at_once(file, from, row).unwrap_or(0) as u64;
        is_done.iter_mut().zip(row).for_each(|(is_done, op)| *is_done = Span::of(op).to <= done_until);
    } else {
        #[cfg(target_os = "linux")]
        super::read_ring::read_all(file, row, &mut is_done);
    }
    is_done
}

/// Reads or writes a row of several operations with one call. Returns the number of bytes transferred.
fn at_once(file: &File, from: u64, row: &mut [DiskOp]) -> Option<usize> {
    let (mut reads, mut writes) = (Vec::new(), Vec::new());
    for op in row {
        match op {
            DiskOp::Read { into, .. } => reads.push(IoSliceMut::new(into.bytes_mut())),
            DiskOp::Write { data, .. } => writes.push(IoSlice::new(data)),
            DiskOp::Discard { .. } | DiskOp::Sync { .. } => {}
        }
    }
    match (reads.len(), writes.len()) {
        (2.., _) => preadv(file, &mut reads, from).ok(),
        (_, 2..) => pwritev(file, &writes, from).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::io::{DiskError, Token};
    use tigerchat_core::pool::{Class, Pool};

    use super::*;

    const BLOCK: usize = 4096;

    /// Makes operations on whole blocks. The token of each is its block's number, and so is each byte that it writes.
    struct Ops(Pool);

    impl Ops {
        fn new() -> Self {
            Self(Pool::new(&[Class { size: BLOCK, count: 16 }]))
        }

        fn read(&self, block: u8) -> DiskOp {
            let mut into = self.0.draft(BLOCK).unwrap();
            into.resize(BLOCK);
            DiskOp::Read { token: Token(block.into()), offset: u64::from(block) * BLOCK as u64, into }
        }

        fn write(&self, block: u8) -> DiskOp {
            let DiskOp::Read { token, offset, mut into } = self.read(block) else { unreachable!() };
            into.bytes_mut().fill(block);
            DiskOp::Write { token, offset, data: into.seal(), durable: false }
        }
    }

    /// The blocks of each row.
    fn rows(ops: Vec<DiskOp>) -> Vec<Vec<u64>> {
        let mut state = State { queue: ops.into(), ..State::default() };
        let rows = std::iter::from_fn(|| Some(state.take_row(|_| true)).filter(|row| !row.is_empty()));
        rows.map(|row| row.iter().map(|op| Span::of(op).from / BLOCK as u64).collect()).collect()
    }

    fn file_of(blocks: usize) -> File {
        let file = tempfile::tempfile().unwrap();
        file.set_len((blocks * BLOCK) as u64).unwrap();
        file
    }

    /// A token, and what was read.
    type Outcome = (u64, Result<Option<Vec<u8>>, DiskError>);

    fn outcomes(file: &File, row: Vec<DiskOp>) -> Vec<Outcome> {
        let plain =
            |(token, result): Completion| (token.0, result.map(|read| read.map(|read| read.to_vec())));
        carry_out(file, row, &FaultLog::default()).into_iter().map(plain).collect()
    }

    #[test]
    fn a_row_is_of_one_kind_without_a_gap_and_not_too_long() {
        let ops = Ops::new();
        let mixed = vec![ops.write(1), ops.read(4), ops.write(3), ops.write(7), ops.read(5), ops.write(2)];
        assert_eq!(rows(mixed), [&[1, 2, 3][..], &[4, 5], &[7]]);
        let many = (0..10).map(|block| ops.write(block)).collect();
        assert_eq!(rows(many), [&[0, 1, 2, 3, 4, 5, 6, 7][..], &[8, 9]]);
    }

    #[test]
    fn a_row_is_written_and_read_with_one_call() {
        let (ops, file) = (Ops::new(), file_of(4));
        let from = BLOCK as u64;
        assert_eq!(at_once(&file, from, &mut [ops.write(1), ops.write(2)]), Some(2 * BLOCK));
        assert_eq!(at_once(&file, from, &mut [ops.read(1), ops.read(2), ops.read(3)]), Some(3 * BLOCK));
        let read = outcomes(&file, (0..4).map(|block| ops.read(block)).collect());
        assert_eq!(
            read,
            [(0, 0), (1, 1), (2, 2), (3, 0)].map(|(at, fill)| (at, Ok(Some(vec![fill; BLOCK]))))
        );
    }

    #[test]
    fn scattered_reads_share_a_row_and_each_fails_for_its_own_bytes() {
        let ops = Ops::new();
        let file = file_of(4);
        outcomes(&file, vec![ops.write(1), ops.write(2), ops.write(3)]);

        let queue = [ops.read(3), ops.write(0), ops.read(9), ops.read(1)].into();
        let mut row = State { queue, uses_ring: true, ..State::default() }.take_row(|_| true);
        #[cfg(target_os = "linux")]
        let has_ring = io_uring::IoUring::new(1).is_ok();
        #[cfg(not(target_os = "linux"))]
        let has_ring = false;
        assert_eq!(attempt(&file, &mut row)[..3], [has_ring, false, has_ring]);

        let filled = |fill| Ok(Some(vec![fill; BLOCK]));
        assert_eq!(outcomes(&file, row), [(3, filled(3)), (9, Err(DiskError::Read)), (1, filled(1))]);
    }

    /// Without threads, a read never ends: it stands for workers that are all busy with slow reads.
    #[test]
    fn a_sync_waits_for_every_earlier_write_and_for_no_read() {
        let (ops, poll) = (Ops::new(), mio::Poll::new().unwrap());
        let done = Completions::new(Arc::new(mio::Waker::new(poll.registry(), mio::Token(0)).unwrap()));
        let workers = Workers::new(file_of(6).into(), done.clone(), Arc::default(), 0);
        let batch = [ops.read(0), ops.write(1), ops.read(3), ops.write(2), ops.write(5)];
        done.register(&batch);
        batch.into_iter().try_for_each(|op| workers.submit(op)).unwrap();
        assert_eq!(workers.finish_writes(), Ok(()));
        let completed: Vec<_> = done.take().iter().map(|(token, result)| (token.0, result.is_ok())).collect();
        assert_eq!(completed, [(1, true), (2, true), (5, true)]);
        assert_eq!(workers.shared.lock().queue.len(), 2, "the reads");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn of_a_row_that_ends_early_each_fails_for_its_own_bytes() {
        use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};

        let file = File::from(memfd_create("rows", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING).unwrap());
        file.set_len(2 * BLOCK as u64).unwrap();
        fcntl_add_seals(&file, SealFlags::GROW).unwrap();
        let ops = Ops::new();
        let written = outcomes(&file, vec![ops.write(1), ops.write(2)]);
        assert_eq!(written, [(1, Ok(None)), (2, Err(DiskError::Write))]);
        let read = outcomes(&file, vec![ops.read(1), ops.read(2)]);
        assert_eq!(read, [(1, Ok(Some(vec![1; BLOCK]))), (2, Err(DiskError::Read))]);
    }
}
