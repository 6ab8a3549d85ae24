//! What all views share: a state behind a lock, notifications, and the retries of the task that fills it.
//!
//! Invariant: the client is never called under a view's lock, because it calls the view under its own.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, watch};

use crate::shared::{Event, Inner, Listener};
use crate::{Client, Error, ErrorCode, Failure, Result, State, runtime};

const BACKOFF_FIRST: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// Whether a view has the server's data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ViewStatus {
    /// Nothing is loaded yet, or the view starts again after a replaced room, a recovery or a restore.
    #[default]
    Loading,
    /// Loaded. Offline, the view keeps its value, and catches up after the reconnect.
    Ready,
    /// The server's data is dropped. If the room, the thread or the access is missing, the view tries again at least
    /// every 10 s.
    Failed(Failure),
}

/// What an event means for a view.
#[derive(Default)]
pub(super) struct Effect {
    pub(super) is_changed: bool,
    /// The view's task may have something to do.
    pub(super) wakes: bool,
}

/// A view's state. It does no IO.
pub(super) trait Model: Send + 'static {
    type Value;

    fn value(&self) -> Self::Value;

    fn on_event(&mut self, event: Event<'_>) -> Effect;

    /// Marks the messages of these users, and of no others.
    fn set_blocked(&mut self, users: Arc<BTreeSet<String>>);

    /// Drops what came from the server.
    fn clear(&mut self, status: ViewStatus);
}

#[derive(Debug)]
pub(super) struct View<M> {
    model: Mutex<M>,
    /// True once the view has ended. Only the application's handles have receivers.
    changes: watch::Sender<bool>,
    pub(super) wake: Notify,
    failures: AtomicU32,
}

impl<M: Model> Listener for View<M> {
    fn on_event(&self, event: Event<'_>) {
        let Effect { is_changed, wakes } = self.lock().on_event(event);
        self.changes.send_if_modified(|_| is_changed);
        if wakes {
            self.wake.notify_one();
        }
    }
}

impl<M: Model> View<M> {
    pub(super) fn register(inner: &mut Inner, model: M) -> (Arc<Self>, watch::Receiver<bool>) {
        let (changes, mut receiver) = watch::channel(false);
        let view =
            Arc::new(Self { model: Mutex::new(model), changes, wake: Notify::new(), failures: 0.into() });
        inner.listeners.retain(|listener| listener.strong_count() > 0);
        inner.listeners.push(Arc::<Self>::downgrade(&view));
        receiver.mark_changed();
        (view, receiver)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, M> {
        self.model.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut M) -> T) -> T {
        let result = change(&mut self.lock());
        self.changes.send_modify(|_| {});
        result
    }

    pub(super) async fn next(&self, changes: &mut watch::Receiver<bool>) -> Option<M::Value> {
        let has_ended = *changes.borrow();
        if has_ended && !changes.has_changed().ok()? {
            return None;
        }
        changes.changed().await.ok()?;
        Some(self.lock().value())
    }

    /// Waits until the application has dropped the view.
    pub(super) async fn dropped(&self) {
        self.changes.closed().await;
    }

    /// Resets the backoff.
    pub(super) fn caught_up(&self) {
        self.failures.store(0, Relaxed);
    }

    /// Repeats `follow` until the view is dropped, or has failed permanently.
    pub(super) async fn run<F: Future<Output = Result<()>>>(&self, client: &Client, follow: impl Fn() -> F) {
        let attempts = async move {
            loop {
                if let Err(failure) = follow().await.or_else(|error| self.recover(failure_of(error))) {
                    return failure;
                }
                let _ = runtime::timeout(backoff(self.failures.fetch_add(1, Relaxed)), self.wake.notified())
                    .await;
            }
        };
        let failure = tokio::select! {
            biased;
            () = self.dropped() => return,
            failure = closed(client) => failure,
            failure = attempts => failure,
        };
        self.lock().clear(ViewStatus::Failed(failure));
        self.changes.send_replace(true);
    }

    /// Fails unless another attempt may succeed.
    fn recover(&self, failure: Failure) -> Result<(), Failure> {
        use ErrorCode::{
            Banned, ClusterReplaced, EpochMismatch, NotMember, ParentUnknown, PositionAhead, PositionGone,
            RoomDeleted, RoomUnknown, Unsupported,
        };
        let status = match failure.server_error().and_then(|error| error.kind()) {
            _ if matches!(failure, Failure::TimedOut | Failure::QueueFull) => return Ok(()),
            Some(ClusterReplaced | EpochMismatch | PositionAhead | PositionGone) => ViewStatus::Loading,
            Some(Banned | NotMember | ParentUnknown | RoomDeleted | RoomUnknown | Unsupported) => {
                ViewStatus::Failed(failure)
            }
            _ => return Err(failure),
        };
        self.change(|model| model.clear(status));
        Ok(())
    }
}

async fn closed(client: &Client) -> Failure {
    match client.state().wait_for(|state| matches!(state, State::Closed(_))).await.as_deref() {
        Ok(State::Closed(failure)) => failure.clone(),
        _ => Failure::Closed,
    }
}

/// The only other error of a client's call is a reply that cannot be parsed.
pub(super) fn failure_of(error: Error) -> Failure {
    if let Error::Failed(failure) = error {
        failure
    } else {
        Failure::Invalid("the server's reply has an unknown form")
    }
}

/// A random wait below a limit that doubles with each failure.
pub(super) fn backoff(failures: u32) -> Duration {
    let limit = BACKOFF_FIRST.saturating_mul(2_u32.saturating_pow(failures)).min(BACKOFF_MAX);
    limit * runtime::random() / u32::MAX
}
