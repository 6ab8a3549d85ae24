//! The state that the application's handles share with the driver task.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use tigerchat_core::client::{Output, Session};
use tigerchat_core::types::Instant;
use tokio::sync::{Notify, oneshot, watch};

use crate::{Failure, Json, Membership, Pending, QueuedWrite, Receipt, State, Ticket, Update};

type Outcome<T> = oneshot::Sender<Result<T, Failure>>;

#[derive(Debug)]
pub(crate) struct Shared {
    inner: Mutex<Inner>,
    /// Tells the driver that the session has new input.
    pub(crate) wake: Notify,
    pub(crate) state: watch::Sender<State>,
    pub(crate) inbox: watch::Sender<BTreeMap<String, Membership>>,
    /// Changes whenever the last unresolved write gets its outcome.
    pub(crate) drained: watch::Sender<()>,
    /// The number of untaken updates at which a subscription is paused.
    backlog_max: usize,
    origin: tokio::time::Instant,
}

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) session: Session,
    /// For each write, who waits for it to be stored, and who for its outcome.
    pub(crate) writes: BTreeMap<Ticket, (Option<oneshot::Sender<()>>, Outcome<Receipt>)>,
    pub(crate) calls: BTreeMap<Ticket, Outcome<Json>>,
    pub(crate) feeds: BTreeMap<Ticket, Feed>,
    pub(crate) recovered: Vec<(QueuedWrite, Pending<Receipt>)>,
}

/// The updates of a subscription that the application has yet to take.
#[derive(Debug, Default)]
pub(crate) struct Feed {
    pub(crate) updates: VecDeque<Result<Update, Failure>>,
    pub(crate) waker: Option<Waker>,
    pub(crate) is_paused: bool,
    pub(crate) has_ended: bool,
}

impl Feed {
    fn push(&mut self, update: Result<Update, Failure>) {
        if !self.has_ended {
            self.has_ended = update.is_err();
            self.updates.push_back(update);
            self.waker.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl Inner {
    pub(crate) fn track_write(&mut self, ticket: Ticket, is_stored: bool) -> Pending<Receipt> {
        let ((stored, on_stored), (outcome, on_outcome)) = (oneshot::channel(), oneshot::channel());
        self.writes.insert(ticket, (Some(stored), outcome));
        let pending = Pending::new(async { Ok(on_outcome.await.unwrap_or(Err(Failure::Closed))?) });
        if is_stored { pending } else { pending.stored_after(on_stored) }
    }
}

impl Shared {
    pub(crate) fn new(session: Session, saved: Vec<QueuedWrite>, backlog_max: usize) -> Self {
        let (writes, calls, feeds, recovered) = Default::default();
        let mut inner = Inner { session, writes, calls, feeds, recovered };
        for write in saved {
            let pending = inner.track_write(write.ticket, true);
            inner.recovered.push((write, pending));
        }
        Self {
            inner: Mutex::new(inner),
            wake: Notify::new(),
            state: watch::Sender::new(State::Connecting),
            inbox: watch::Sender::default(),
            drained: watch::Sender::default(),
            backlog_max,
            origin: tokio::time::Instant::now(),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives the session input, and has the driver act on it.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Inner) -> T) -> T {
        let result = change(&mut self.lock());
        self.wake.notify_one();
        result
    }

    pub(crate) fn now(&self) -> Instant {
        Instant(0).after(self.origin.elapsed())
    }

    pub(crate) fn tokio_time(&self, at: Instant) -> tokio::time::Instant {
        self.origin + at.since(Instant(0))
    }

    /// Passes an output to the task that waits for it.
    ///
    /// An application may call the client while it borrows a watched value, so those change without the lock.
    pub(crate) fn report(&self, output: Output) {
        match output {
            Output::Inbox(room, Some(state)) => self.inbox.send_modify(|rooms| _ = rooms.insert(room, state)),
            Output::Inbox(room, None) => self.inbox.send_modify(|rooms| _ = rooms.remove(&room)),
            Output::State(state) => {
                if matches!(state, State::Connected(_)) {
                    // Changes were missed meanwhile, and the edge pushes every unread room again.
                    self.inbox.send_if_modified(|rooms| !std::mem::take(rooms).is_empty());
                }
                self.state.send_replace(state);
            }
            output => self.resolve(&mut self.lock(), output),
        }
    }

    /// An application may have stopped waiting, so sends may fail.
    fn resolve(&self, inner: &mut Inner, output: Output) {
        match output {
            Output::Save(write) => {
                let stored = inner.writes.get_mut(&write.ticket).and_then(|(stored, _)| stored.take());
                let _ = stored.map(|stored| stored.send(()));
            }
            Output::Written(ticket, result) => {
                let _ = inner.writes.remove(&ticket).map(|(_, outcome)| outcome.send(result));
                if inner.writes.is_empty() {
                    self.drained.send_replace(());
                }
            }
            Output::Answered(ticket, result) => {
                let _ = inner.calls.remove(&ticket).map(|call| call.send(result));
            }
            Output::Room(ticket, update) => {
                let Some(feed) = inner.feeds.get_mut(&ticket) else { return };
                feed.push(update);
                if feed.updates.len() >= self.backlog_max && !std::mem::replace(&mut feed.is_paused, true) {
                    inner.session.set_paused(ticket, true);
                    self.wake.notify_one();
                }
            }
            _ => {}
        }
    }

    /// Ends the client and everything that waits for it, unless it has ended before.
    pub(crate) fn abort(&self, failure: &Failure) {
        self.lock().session.close();
        self.state.send_if_modified(|state| {
            let is_open = !matches!(state, State::Closed(_));
            if is_open {
                *state = State::Closed(failure.clone());
            }
            is_open
        });
        let inner = &mut *self.lock();
        for (_, outcome) in std::mem::take(&mut inner.writes).into_values() {
            let _ = outcome.send(Err(failure.clone()));
        }
        for call in std::mem::take(&mut inner.calls).into_values() {
            let _ = call.send(Err(failure.clone()));
        }
        inner.feeds.values_mut().for_each(|feed| feed.push(Err(failure.clone())));
        self.drained.send_replace(());
    }
}
