//! What all views share: a state behind a lock, notifications, and the retries of the task that fills it.
//!
//! Invariant: the client is never called under a view's lock, because it calls the view under its own.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, watch};

use crate::ledger::ViewCopy;
use crate::shared::{Event, Inner, Listener};
use crate::{Client, Error, ErrorCode, Failure, Result, Ticket, runtime};

const BACKOFF_FIRST: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// The shortest time between two copies of a running view.
const COPY_INTERVAL: Duration = Duration::from_secs(1);

/// Whether a view has the server's data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ViewStatus {
    /// Nothing is loaded yet, or the view starts again after a replaced room, a recovery or a restore.
    #[default]
    Loading,
    /// Loaded, or showing a recent copy. Offline, the view keeps its value, and catches up after the reconnect.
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
    fn set_blocked(&mut self, _users: Arc<BTreeSet<String>>) {}

    /// What a later view can show until the server answers.
    fn copy(&self) -> Option<ViewCopy> {
        None
    }

    /// The room whose copies are void if the view loses access.
    fn room(&self) -> Option<&str> {
        None
    }

    /// The failed writes that have turned out to be committed.
    fn settled(&self) -> Vec<Ticket> {
        Vec::new()
    }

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
    /// It has changed since its last copy.
    needs_copy: AtomicBool,
    copy_due: Notify,
}

impl<M: Model> Listener for View<M> {
    fn on_event(&self, event: Event<'_>) {
        let Effect { is_changed, wakes } = self.lock().on_event(event);
        if is_changed {
            self.on_change();
        }
        if wakes {
            self.wake.notify_one();
        }
    }

    fn take_copy(&self) -> Option<ViewCopy> {
        self.needs_copy.swap(false, Relaxed).then(|| self.lock().copy())?
    }
}

impl<M: Model> View<M> {
    pub(super) fn register(inner: &mut Inner, model: M) -> (Arc<Self>, watch::Receiver<bool>) {
        let (changes, mut receiver) = watch::channel(false);
        let view = Arc::new(Self {
            model: Mutex::new(model),
            changes,
            wake: Notify::new(),
            failures: 0.into(),
            needs_copy: false.into(),
            copy_due: Notify::new(),
        });
        inner.listeners.add(Arc::<Self>::downgrade(&view));
        receiver.mark_changed();
        (view, receiver)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, M> {
        self.model.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut M) -> T) -> T {
        let result = change(&mut self.lock());
        self.on_change();
        result
    }

    fn on_change(&self) {
        self.needs_copy.store(true, Relaxed);
        self.copy_due.notify_one();
        self.changes.send_modify(|_| {});
    }

    /// Passes the client what must outlast the view.
    fn hand_over(&self, client: &Client) {
        client.shared().update(|inner| {
            self.take_copy().into_iter().for_each(|copy| inner.ledger().copies.keep(copy));
            let settled = self.lock().settled();
            settled.into_iter().for_each(|ticket| _ = inner.dismiss(ticket));
        });
    }

    /// It never returns.
    async fn keep_handing_over(&self, client: &Client) -> Failure {
        loop {
            self.copy_due.notified().await;
            runtime::sleep(COPY_INTERVAL).await;
            self.hand_over(client);
        }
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
                if let Err(failure) = follow().await.or_else(|error| self.recover(client, failure_of(error)))
                {
                    return failure;
                }
                let _ = runtime::timeout(backoff(self.failures.fetch_add(1, Relaxed)), self.wake.notified())
                    .await;
            }
        };
        let failure = tokio::select! {
            biased;
            () = self.dropped() => return self.hand_over(client),
            failure = client.closed() => failure,
            failure = attempts => failure,
            failure = self.keep_handing_over(client) => failure,
        };
        self.lock().clear(ViewStatus::Failed(failure));
        self.changes.send_replace(true);
    }

    /// Fails unless another attempt may succeed.
    fn recover(&self, client: &Client, failure: Failure) -> Result<(), Failure> {
        use ErrorCode::{
            Banned, ClusterReplaced, EpochMismatch, Forbidden, NotMember, ParentUnknown, PositionAhead,
            PositionGone, RoomDeleted, RoomUnknown, Unsupported,
        };
        let code = failure.server_error().and_then(|error| error.kind());
        if let Some(
            Banned | ClusterReplaced | EpochMismatch | Forbidden | NotMember | RoomDeleted | RoomUnknown,
        ) = code
        {
            self.forget_room(client);
        }

        let status = match code {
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

    fn forget_room(&self, client: &Client) {
        let Some(room) = self.lock().room().map(str::to_owned) else { return };
        client.shared().update(|inner| {
            inner.collect_copies();
            inner.ledger().copies.forget_room(&room);
        });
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
