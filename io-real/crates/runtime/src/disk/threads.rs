//! The threads that all data files of a process share.
//!
//! Invariant: a task waits only for tasks that are running, never for one that is queued. So a full pool delays work, but
//! cannot deadlock.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use crate::thread;

/// Threads are started when none is idle, up to this number. One file uses at most four, so it takes 16 stuck files to
/// hold up another.
const THREADS_MAX: usize = 64;

pub(super) trait Task: Send + Sync {
    /// Does one piece of work. Returns whether the task is to run again, after those that wait. It must not panic.
    fn run(self: Arc<Self>) -> bool;
}

struct State {
    /// Each file has at most its share of the threads in here.
    queue: VecDeque<Arc<dyn Task>>,
    threads: usize,
    idle: usize,
}

static STATE: Mutex<State> = Mutex::new(State { queue: VecDeque::new(), threads: 0, idle: 0 });
static QUEUED: Condvar = Condvar::new();

fn lock() -> MutexGuard<'static, State> {
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn start(task: Arc<dyn Task>) {
    let mut state = lock();
    state.queue.push_back(task);
    if state.queue.len() > state.idle && state.threads < THREADS_MAX {
        match thread::spawn_named("disk", work) {
            Ok(_) => state.threads += 1,
            // The threads that exist get to the task later.
            Err(error) => assert!(state.threads > 0, "cannot start a disk thread: {error}"),
        }
    }
    drop(state);
    QUEUED.notify_one();
}

fn work() {
    let mut state = lock();
    loop {
        state.idle += 1;
        state =
            QUEUED.wait_while(state, |state| state.queue.is_empty()).unwrap_or_else(PoisonError::into_inner);
        state.idle -= 1;
        let task = state.queue.pop_front().expect("the wait is over");
        drop(state);
        // Dropping the last reference closes a file, which may block, so it happens without the lock.
        let again = Arc::clone(&task).run().then_some(task);
        state = lock();
        state.queue.extend(again);
    }
}
