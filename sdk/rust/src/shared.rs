//! The state that the application's handles share with the driver task.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::Waker;

use tigerchat_protocol::client::{Notice, Output, Session};
use tigerchat_protocol::types::Instant;
use tokio::sync::{Notify, oneshot, watch};

use crate::batch::StoreBatch;
#[cfg(feature = "http")]
use crate::http::Access;
use crate::ledger::{FailedWrites, Ledger, ViewCopy};
use crate::{
    Failure, Json, Membership, Pending, QueuedWrite, Receipt, ServerError, State, Ticket, Update, runtime,
};

type Outcome<T> = oneshot::Sender<Result<T, Failure>>;
/// The channels that report when a command is stored, and its outcome.
type Waiters<T> = (Option<oneshot::Sender<()>>, Outcome<T>);
/// The users whom this user has blocked, once they are loaded.
pub(crate) type Blocked = watch::Receiver<Option<Arc<BTreeSet<String>>>>;

/// A view. It is called under the client's lock, so it must not call the client. The client knows views only through
/// this trait, so a program that opens none does not link their code.
pub(crate) trait Listener: Send + Sync {
    fn on_event(&self, event: Event<'_>);

    /// What the client should keep of the view, if it has changed since the last call.
    fn take_copy(&self) -> Option<ViewCopy>;
}

#[derive(Debug, Default)]
pub(crate) struct Listeners(Vec<Weak<dyn Listener>>);

impl Listeners {
    pub(crate) fn add(&mut self, listener: Weak<dyn Listener>) {
        self.0.retain(|listener| listener.strong_count() > 0);
        self.0.push(listener);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Arc<dyn Listener>> {
        self.0.iter().filter_map(Weak::upgrade)
    }

    pub(crate) fn broadcast(&self, event: Event<'_>) {
        self.iter().for_each(|listener| listener.on_event(event));
    }
}

/// The [`Ledger`]. The driver knows it only through this trait, so a program that has none does not link its code.
pub(crate) trait Keeper: fmt::Debug + Send {
    fn ledger(&mut self) -> &mut Ledger;

    /// The highest ticket in the store when the client started.
    fn last_ticket(&self) -> Ticket;

    /// At the first connection, withdraws the saved writes of other users.
    fn check_owner(&mut self, session: &mut Session);

    /// Takes note of a turn, and completes its batch.
    fn record(&mut self, turn: &mut Turn, listeners: &Listeners);

    /// Notifies the views and the application if the failed writes have changed.
    fn announce(&mut self, listeners: &Listeners);
}

/// What a session has produced since the driver last asked.
pub(crate) struct Turn {
    /// It must be durable before the outputs take effect.
    pub(crate) batch: StoreBatch,
    pub(crate) outputs: Vec<Output>,
    pub(crate) notices: Vec<Notice>,
    pub(crate) deadline: Option<Instant>,
}

/// The argument of [`Client::set_token`](crate::Client::set_token), on its way to the driver.
pub(crate) struct NewToken(pub(crate) String);

impl fmt::Debug for NewToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NewToken")
    }
}

/// What views learn from the client.
#[derive(Clone, Copy)]
pub(crate) enum Event<'a> {
    Output(&'a Output),
    Notice(&'a Notice),
    /// All failed writes of the user. It precedes the outcome of a write that it lists.
    Failed(&'a FailedWrites),
    /// Whether the whole client is in the background.
    Background(bool),
}

#[derive(Debug)]
pub(crate) struct Shared {
    inner: Mutex<Inner>,
    /// Tells the driver that the session has new input.
    pub(crate) wake: Notify,
    pub(crate) state: watch::Sender<State>,
    pub(crate) inbox: watch::Sender<BTreeMap<String, Membership>>,
    pub(crate) delays: watch::Sender<Vec<(Ticket, ServerError)>>,
    pub(crate) blocks_changed: watch::Sender<()>,
    /// Changes whenever the last unresolved write gets its outcome.
    pub(crate) drained: watch::Sender<()>,
    #[cfg(feature = "http")]
    pub(crate) access: Access,
    /// The edge whose address sorts first.
    pub(crate) address: OnceLock<String>,
    /// The number of untaken updates at which a subscription is paused.
    backlog_max: usize,
    origin: runtime::Instant,
}

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) session: Session,
    pub(crate) writes: BTreeMap<Ticket, Waiters<Receipt>>,
    pub(crate) calls: BTreeMap<Ticket, Waiters<Json>>,
    pub(crate) feeds: BTreeMap<Ticket, Feed>,
    pub(crate) recovered: Vec<(QueuedWrite, Pending<Receipt>)>,
    pub(crate) listeners: Listeners,
    pub(crate) new_token: Option<NewToken>,
    pub(crate) is_background: bool,
    keeper: Option<Box<dyn Keeper>>,
    /// Shared by all timelines.
    pub(crate) blocked: Weak<Blocked>,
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
    pub(crate) fn ledger(&mut self) -> &mut Ledger {
        self.keeper.get_or_insert_with(|| Box::<Ledger>::default()).ledger()
    }

    /// Brings the copies of all views up to date. The task of a view that was just dropped has yet to do so.
    pub(crate) fn collect_copies(&mut self) {
        if let Some(keeper) = &mut self.keeper {
            keeper.ledger().collect_copies(&self.listeners);
        }
    }

    pub(crate) fn announce_failed(&mut self) {
        if let Some(keeper) = &mut self.keeper {
            keeper.announce(&self.listeners);
        }
    }

    /// A driver calls it between the frames and the session's `advance`.
    pub(crate) fn check_owner(&mut self) {
        if let Some(keeper) = &mut self.keeper {
            keeper.check_owner(&mut self.session);
        }
    }

    pub(crate) fn end_turn(&mut self) -> Turn {
        let outputs = Vec::from_iter(std::iter::from_fn(|| self.session.poll()));
        for output in &outputs {
            if let Output::Written(ticket, Err(Failure::UserChanged)) = output {
                self.recovered.retain(|(write, _)| write.ticket != *ticket);
            }
        }

        let notices = self.session.take_notices();
        let mut turn =
            Turn { batch: StoreBatch::of(&outputs), outputs, notices, deadline: self.session.deadline() };

        if let Some(keeper) = &mut self.keeper {
            keeper.record(&mut turn, &self.listeners);
        }
        turn
    }

    pub(crate) fn track_write(&mut self, ticket: Ticket, is_stored: bool) -> Pending<Receipt> {
        let ((stored, on_stored), (outcome, on_outcome)) = (oneshot::channel(), oneshot::channel());
        self.writes.insert(ticket, (Some(stored), outcome));
        let pending = Pending::new(async { Ok(on_outcome.await.unwrap_or(Err(Failure::Closed))?) });
        let pending = pending.with_ticket(ticket);
        if is_stored { pending } else { pending.stored_after(on_stored) }
    }
}

impl Shared {
    pub(crate) fn new(
        mut session: Session,
        saved: Vec<QueuedWrite>,
        keeper: Option<Box<dyn Keeper>>,
        backlog_max: usize,
        #[cfg(feature = "http")] access: Access,
    ) -> Self {
        keeper.iter().for_each(|keeper| session.skip_tickets(keeper.last_ticket()));
        let mut inner = Inner {
            session,
            writes: BTreeMap::new(),
            calls: BTreeMap::new(),
            feeds: BTreeMap::new(),
            recovered: Vec::new(),
            listeners: Listeners::default(),
            new_token: None,
            is_background: false,
            keeper,
            blocked: Weak::new(),
        };
        for write in saved.into_iter().filter(|write| write.method != "read") {
            let pending = inner.track_write(write.ticket, true);
            inner.recovered.push((write, pending));
        }
        Self {
            inner: Mutex::new(inner),
            address: OnceLock::new(),
            wake: Notify::new(),
            state: watch::Sender::new(State::Connecting),
            inbox: watch::Sender::default(),
            delays: watch::Sender::default(),
            blocks_changed: watch::Sender::default(),
            drained: watch::Sender::default(),
            #[cfg(feature = "http")]
            access,
            backlog_max,
            origin: runtime::Instant::now(),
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

    pub(crate) fn tokio_time(&self, at: Instant) -> runtime::Instant {
        self.origin + at.since(Instant(0))
    }

    pub(crate) fn notify(&self, notice: Notice) {
        match &notice {
            Notice::Delayed(ticket, error) => self.set_delay(*ticket, Some(error.clone())),
            Notice::BlocksChanged => self.blocks_changed.send_replace(()),
            _ => {}
        }
        self.lock().listeners.broadcast(Event::Notice(&notice));
    }

    fn set_delay(&self, ticket: Ticket, error: Option<ServerError>) {
        self.delays.send_if_modified(|delays| {
            let old = delays.iter().position(|(it, _)| *it == ticket).map(|at| delays.remove(at));
            let is_changed = old.is_some() || error.is_some();
            delays.extend(error.map(|error| (ticket, error)));
            is_changed
        });
    }

    /// Passes an output to the task that waits for it.
    ///
    /// An application may call the client while it borrows a watched value, so those change without the lock.
    pub(crate) fn report(&self, output: Output) {
        #[cfg(feature = "http")]
        self.access.files().observe(&output);
        if matches!(output, Output::Save(_) | Output::Written(..) | Output::Inbox(..) | Output::State(_)) {
            let inner = &mut *self.lock();
            inner.announce_failed();
            inner.listeners.broadcast(Event::Output(&output));
        }
        if let Output::Written(ticket, _) = output {
            self.set_delay(ticket, None);
        }
        match output {
            Output::Inbox(room, Some(state)) => self.inbox.send_modify(|rooms| _ = rooms.insert(room, state)),
            Output::Inbox(room, None) => self.inbox.send_modify(|rooms| _ = rooms.remove(&room)),
            Output::State(state) => {
                let is_connected = matches!(state, State::Connected(_));
                if is_connected {
                    // Changes were missed meanwhile, and the edge pushes every unread room again.
                    self.inbox.send_if_modified(|rooms| !std::mem::take(rooms).is_empty());
                }
                self.state.send_replace(state);
                if is_connected {
                    self.blocks_changed.send_replace(());
                }
            }
            output => self.resolve(&mut self.lock(), output),
        }
    }

    /// An application may have stopped waiting, so sends may fail.
    fn resolve(&self, inner: &mut Inner, output: Output) {
        match output {
            Output::Save(write) => {
                let stored = inner.writes.get_mut(&write.ticket).and_then(|(stored, _)| stored.take());
                let stored = stored.or_else(|| inner.calls.get_mut(&write.ticket)?.0.take());
                let _ = stored.map(|stored| stored.send(()));
            }
            Output::Written(ticket, result) => {
                let _ = inner.writes.remove(&ticket).map(|(_, outcome)| outcome.send(result));
                if inner.writes.is_empty() {
                    self.drained.send_replace(());
                }
            }
            Output::Answered(ticket, result) => {
                let _ = inner.calls.remove(&ticket).map(|(_, call)| call.send(result));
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
        #[cfg(feature = "http")]
        self.access.files().close();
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
        for (_, call) in std::mem::take(&mut inner.calls).into_values() {
            let _ = call.send(Err(failure.clone()));
        }
        inner.feeds.values_mut().for_each(|feed| feed.push(Err(failure.clone())));
        self.drained.send_replace(());
    }
}
