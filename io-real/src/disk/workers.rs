//! Threads that read and write one file side by side: whatever is read, and writes that need not be durable by themselves.
//!
//! The one law: **operations on the same bytes are carried out in the order in which they were submitted**: one that
//! touches bytes on which another is under way waits for that, unless both only read.
//!
//! What waits and lies side by side in the file is one *row*: one system call, one request to the disk, one wake-up of the
//! loop. These cost more than the bytes of a block do (`docs/performance.md`, "Cheaper checkpoints").

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::discriminant;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::JoinHandle;

use mio::Waker;
use rustix::io::{preadv, pwritev};
use tigerchat_core::io::{DiskError, DiskOp, Token};
use tigerchat_core::pool::Message;

use crate::disk::{Completion, discard, refusal};

/// Enough that a page's blocks come together, and that what a disk does at a time is not all in one thread's hands.
const THREADS: usize = 3;
/// Operations in a row at most: a commit that comes to the disk behind it waits for all of it.
const ROW_MAX: usize = 8;

/// Where completions go: the loop is woken once for all that it has not taken yet.
#[derive(Clone, Debug)]
pub(crate) struct Done {
    list: Arc<Mutex<Vec<Completion>>>,
    waker: Arc<Waker>,
}

impl Done {
    pub(crate) fn new(waker: Arc<Waker>) -> Self {
        Self { list: Arc::default(), waker }
    }

    pub(crate) fn take(&self) -> Vec<Completion> {
        std::mem::take(&mut *self.list.lock().expect("the disk's threads do not panic"))
    }

    /// An error: there is nobody left to wake.
    pub(crate) fn put(&self, completions: impl IntoIterator<Item = Completion>) -> io::Result<()> {
        let is_first = {
            let mut list = self.list.lock().expect("the loop does not panic");
            let was_empty = list.is_empty();
            list.extend(completions);
            was_empty && !list.is_empty()
        };
        if is_first { self.waker.wake() } else { Ok(()) }
    }
}

/// Bytes of the file that an operation touches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    from: u64,
    to: u64,
    writes: bool,
}

impl Span {
    pub(crate) fn of(op: &DiskOp) -> Self {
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

    fn conflicts(&self, other: &Self) -> bool {
        (self.writes || other.writes) && self.from < other.to && other.from < self.to
    }
}

#[derive(Debug)]
struct Shared {
    file: File,
    done: Done,
    state: Mutex<State>,
    /// There is something to do, or all is over.
    todo: Condvar,
    /// Something ended.
    ended: Condvar,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<DiskOp>,
    /// Of all that is queued or being carried out.
    busy: Vec<Span>,
    stopping: bool,
}

impl State {
    /// The operation that has waited longest, and those of its kind that lie behind it. None in the queue has to wait for
    /// another, so they may leave it in any order.
    fn take_row(&mut self) -> Vec<DiskOp> {
        let mut row = Vec::from_iter(self.queue.pop_front());
        while let Some(last) = row.last().filter(|_| row.len() < ROW_MAX) {
            let end = Span::of(last).to;
            let follows = |op: &DiskOp| discriminant(op) == discriminant(last) && Span::of(op).from == end;
            let Some(at) = self.queue.iter().position(follows) else { break };
            row.extend(self.queue.remove(at));
        }
        row
    }
}

/// See the module. One thread hands operations over.
#[derive(Debug)]
pub(crate) struct Workers {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Workers {
    pub(crate) fn start(file: File, done: Done) -> Self {
        let (todo, ended) = (Condvar::new(), Condvar::new());
        let shared = Arc::new(Shared { file, done, state: Mutex::default(), todo, ended });
        let thread = |number| {
            let shared = Arc::clone(&shared);
            let named = std::thread::Builder::new().name(format!("disk-{number}"));
            named.spawn(move || shared.work()).expect("a thread can be started")
        };
        let threads = (0..THREADS).map(thread).collect();
        Self { shared, threads }
    }

    /// It is carried out after everything on the same bytes that was handed over before, and perhaps not until
    /// [`Self::go_on`].
    pub(crate) fn hand_over(&self, op: DiskOp) {
        let span = Span::of(&op);
        let mut state = self.shared.wait_until(|state| !state.busy.iter().any(|busy| busy.conflicts(&span)));
        state.busy.push(span);
        state.queue.push_back(op);
    }

    /// Nothing more is handed over for now.
    pub(crate) fn go_on(&self) {
        self.shared.call_one(self.shared.lock());
    }

    /// Returns once nothing is under way on these bytes.
    pub(crate) fn wait_for(&self, span: Span) {
        drop(self.shared.wait_until(|state| !state.busy.iter().any(|busy| busy.conflicts(&span))));
    }

    /// Returns once nothing is under way.
    pub(crate) fn wait_for_all(&self) {
        drop(self.shared.wait_until(|state| state.busy.is_empty()));
    }
}

impl Drop for Workers {
    /// Everything that was handed over is done before.
    fn drop(&mut self) {
        self.shared.lock().stopping = true;
        self.shared.todo.notify_all();
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the disk's threads do not panic")
    }

    /// Wakes a thread if something waits for one. That one calls the next.
    fn call_one(&self, state: MutexGuard<'_, State>) {
        let waits = !state.queue.is_empty();
        drop(state);
        if waits {
            self.todo.notify_one();
        }
    }

    fn wait_until(&self, is_so: impl Fn(&State) -> bool) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        while !is_so(&state) {
            // What it waits for may be in the queue still.
            self.todo.notify_one();
            state = self.ended.wait(state).expect("the disk's threads do not panic");
        }
        state
    }

    fn work(&self) {
        loop {
            let is_idle = |state: &mut State| state.queue.is_empty() && !state.stopping;
            let waits = self.todo.wait_while(self.lock(), is_idle);
            let mut state = waits.expect("the disk's threads do not panic");
            let row = state.take_row();
            if row.is_empty() {
                return;
            }
            self.call_one(state);
            let spans: Vec<Span> = row.iter().map(Span::of).collect();
            // Before their bytes count as free: who waits for them may complete after these.
            let heard = self.done.put(carry_out(&self.file, row));
            let mut state = self.lock();
            for span in spans {
                let at = state.busy.iter().position(|busy| *busy == span).expect("it is under way");
                state.busy.swap_remove(at);
            }
            drop(state);
            self.ended.notify_all();
            if heard.is_err() {
                return;
            }
        }
    }
}

/// What a row does not get done at once is done by itself: so each operation fails for its own bytes and no others.
fn carry_out(file: &File, mut row: Vec<DiskOp>) -> Vec<Completion> {
    let from = Span::of(&row[0]).from;
    let done_until = from + at_once(file, from, &mut row).unwrap_or(0) as u64;
    let complete = |op: DiskOp| {
        let is_done = Span::of(&op).to <= done_until;
        Some(match op {
            DiskOp::Read { token, into, .. } if is_done => (token, Ok(Some(into.seal()))),
            DiskOp::Read { token, offset, into } => read(file, token, offset, into),
            DiskOp::Write { token, .. } if is_done => (token, Ok(None)),
            DiskOp::Write { token, offset, data, .. } => {
                (token, file.write_all_at(&data, offset).map(|()| None).map_err(|error| refusal(&error)))
            }
            DiskOp::Discard { token, offset, len } => {
                (token, discard(file, offset, len).map(|()| None).map_err(|error| refusal(&error)))
            }
            DiskOp::Sync { .. } => return None,
        })
    };
    row.into_iter().filter_map(complete).collect()
}

/// Reads or writes a row of several with one call; says how many bytes that was.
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

/// Behind the end of the file there is nothing to read: the replica takes that for damage.
fn read(file: &File, token: Token, offset: u64, mut into: tigerchat_core::pool::Draft) -> Completion {
    let read = file.read_exact_at(into.bytes_mut(), offset);
    let read: Result<Option<Message>, DiskError> = match read {
        Ok(()) => Ok(Some(into.seal())),
        Err(_) => Err(DiskError::Read),
    };
    (token, read)
}

#[cfg(test)]
mod tests {
    use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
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
        let rows = std::iter::from_fn(|| Some(state.take_row()).filter(|row| !row.is_empty()));
        rows.map(|row| row.iter().map(|op| Span::of(op).from / BLOCK as u64).collect()).collect()
    }

    /// Zeros, so many blocks of them, and never more.
    fn file_of(blocks: usize) -> File {
        let file = File::from(memfd_create("rows", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING).unwrap());
        file.set_len((blocks * BLOCK) as u64).unwrap();
        fcntl_add_seals(&file, SealFlags::GROW).unwrap();
        file
    }

    /// A token, and what was read.
    type Outcome = (u64, Result<Option<Vec<u8>>, DiskError>);

    fn outcomes(file: &File, row: Vec<DiskOp>) -> Vec<Outcome> {
        let plain =
            |(token, result): Completion| (token.0, result.map(|read| read.map(|read| read.to_vec())));
        carry_out(file, row).into_iter().map(plain).collect()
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
    fn of_a_row_that_ends_early_each_fails_for_its_own_bytes() {
        let (ops, file) = (Ops::new(), file_of(2));
        let written = outcomes(&file, vec![ops.write(1), ops.write(2)]);
        assert_eq!(written, [(1, Ok(None)), (2, Err(DiskError::Write))]);
        let read = outcomes(&file, vec![ops.read(1), ops.read(2)]);
        assert_eq!(read, [(1, Ok(Some(vec![1; BLOCK]))), (2, Err(DiskError::Read))]);
    }
}
