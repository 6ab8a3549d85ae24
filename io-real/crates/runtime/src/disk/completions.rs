//! The results of disk operations, on their way from the disk's threads to the event loop.
//!
//! Invariant: every operation completes exactly once. When a flush fails or a thread panics, all pending and later
//! operations complete with [`DiskError::Fsync`], which stops the replica.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mio::Waker;
use tigerchat_core::io::{DiskError, DiskOp, Token};
use tigerchat_core::pool::SharedBuffer;

pub(crate) type Completion = (Token, Result<Option<SharedBuffer>, DiskError>);

/// The loop is woken once for all completions that it has not taken yet.
#[derive(Clone, Debug)]
pub(super) struct Completions {
    state: Arc<Mutex<State>>,
    waker: Arc<Waker>,
}

#[derive(Debug, Default)]
struct State {
    /// In order of submission, so a completed operation is usually near the front.
    pending: VecDeque<Token>,
    ready: Vec<Completion>,
    has_failed: bool,
}

impl Completions {
    pub(super) fn new(waker: Arc<Waker>) -> Self {
        Self { state: Arc::default(), waker }
    }

    /// Registers operations before they are handed to a thread.
    pub(super) fn register(&self, ops: &[DiskOp]) {
        let token = |op: &DiskOp| match *op {
            DiskOp::Read { token, .. }
            | DiskOp::Write { token, .. }
            | DiskOp::Sync { token }
            | DiskOp::Discard { token, .. } => token,
        };
        self.update(|state| state.pending.extend(ops.iter().map(token)));
    }

    pub(super) fn register_token(&self, token: Token) {
        self.update(|state| state.pending.push_back(token));
    }

    pub(super) fn put(&self, completions: Vec<Completion>) {
        self.update(|state| {
            for completion in completions {
                // After a failure it is no longer pending.
                if let Some(at) = state.pending.iter().position(|token| *token == completion.0) {
                    state.pending.remove(at);
                    state.ready.push(completion);
                }
            }
        });
    }

    /// Fails all pending and later operations.
    pub(super) fn fail(&self) {
        self.update(|state| state.has_failed = true);
    }

    pub(super) fn take(&self) -> Vec<Completion> {
        std::mem::take(&mut self.lock().ready)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut guard = self.lock();
        let state = &mut *guard;
        let was_empty = state.ready.is_empty();
        change(state);
        if state.has_failed {
            state.ready.extend(state.pending.drain(..).map(|token| (token, Err(DiskError::Fsync))));
        }
        let is_first = was_empty && !state.ready.is_empty();
        drop(guard);
        if is_first {
            // If this fails, the loop takes the completions at its next deadline.
            let _ = self.waker.wake();
        }
    }
}
