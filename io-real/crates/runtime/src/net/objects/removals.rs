//! The threads that remove the objects of attachments.
//!
//! Invariant: the event loop only queues removals and collects their outcomes, so a store that hangs delays no message.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mio::Waker;
use tigerchat_core::edge::{Edge, Removal};

use super::{Objects, StoreError};
use crate::channel::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use crate::thread;

/// The requests that are in flight at once.
pub const THREADS: usize = 8;
/// Removals that wait. The edge offers a further one again in a later sweep.
const QUEUE: usize = 256;
/// Removing this object, which never exists, shows whether the store can be reached and accepts the credentials.
const PROBE: &str = "probe";
const PROBE_EVERY: Duration = Duration::from_secs(30);

/// A removal's ticket, and the number of its objects that may remain.
type Ended = (u64, usize);

#[derive(Debug)]
pub struct Removals {
    /// Dropping it ends the thread, after the removals that it has queued.
    queue: Option<SyncSender<Removal>>,
    outcomes: (Sender<Ended>, Receiver<Ended>),
    waker: Arc<Waker>,
    status: Arc<Status>,
}

#[derive(Debug, Default)]
pub struct Status {
    pub removed: AtomicU64,
    pub failed: AtomicU64,
    failure: Mutex<Option<String>>,
}

impl Status {
    /// Why the last removal has failed, if it has.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().expect("nothing panics with the lock").clone()
    }

    fn note(&self, error: Option<StoreError>) {
        let mut failure = self.failure.lock().expect("nothing panics with the lock");
        match (&*failure, &error) {
            (None, Some(error)) => tracing::warn!("the store of attachments fails: {error}"),
            (Some(_), None) => tracing::info!("the store of attachments works again"),
            _ => {}
        }
        *failure = error.map(|error| error.to_string());
    }
}

impl Removals {
    /// `waker` wakes the edge's loop when a removal has ended.
    pub fn new(waker: Arc<Waker>) -> Self {
        Self { queue: None, outcomes: channel::unbounded(), waker, status: Arc::default() }
    }

    /// Returns what the removals report to, if there is a store.
    pub fn configure(&mut self, store: Option<Arc<dyn Objects>>) -> Option<Arc<Status>> {
        self.queue = None;
        let store = store?;
        let (queue, queued) = channel::bounded::<Removal>(QUEUE);
        let (outcomes, waker, status) =
            (self.outcomes.0.clone(), Arc::clone(&self.waker), Arc::clone(&self.status));
        let run = move || {
            let mut pause = Duration::ZERO;
            loop {
                match queued.recv_timeout(std::mem::replace(&mut pause, PROBE_EVERY)) {
                    Ok(removal) => {
                        let _ =
                            outcomes.send((removal.ticket, remove_all(&*store, &removal.objects, &status)));
                        let _ = waker.wake();
                    }
                    Err(RecvTimeoutError::Timeout) => status.note(store.remove(PROBE).err()),
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        };
        match thread::spawn_named("attachments", run) {
            Ok(_) => self.queue = Some(queue),
            Err(error) => {
                self.status.note(Some(StoreError::Failed(format!("cannot start a thread: {error}"))));
            }
        }
        Some(Arc::clone(&self.status))
    }

    /// Tells the edge the outcomes so far. Call it before a turn.
    pub fn collect(&self, edge: &mut Edge) {
        self.outcomes.1.try_iter().for_each(|(ticket, failures)| edge.removal_ended(ticket, failures));
    }

    /// Starts the removals that the edge has offered in a turn.
    pub fn start(&self, edge: &mut Edge) {
        while let Some(removal) = edge.next_removal() {
            let (ticket, count) = (removal.ticket, removal.objects.len());
            if self.queue.as_ref().is_none_or(|queue| queue.try_send(removal).is_err()) {
                edge.removal_ended(ticket, count);
            }
        }
    }
}

/// Returns the number of objects that may remain. If the first round fails as a whole, the store is taken to be down.
fn remove_all(store: &dyn Objects, objects: &[String], status: &Status) -> usize {
    let (next, removed, has_failed) = (AtomicUsize::new(0), AtomicUsize::new(0), AtomicBool::new(false));
    let work = || {
        while let Some(object) = objects.get(next.fetch_add(1, Ordering::Relaxed)) {
            let Err(error) = store.remove(object) else {
                removed.fetch_add(1, Ordering::Relaxed);
                continue;
            };
            status.note(Some(error));
            has_failed.store(true, Ordering::Relaxed);
            if removed.load(Ordering::Relaxed) == 0 {
                return;
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..THREADS.min(objects.len()) {
            let _ = thread::spawn_scoped(scope, Box::new(work));
        }
        work();
    });
    if !has_failed.into_inner() {
        status.note(None);
    }
    let removed = removed.into_inner();
    status.removed.fetch_add(removed as u64, Ordering::Relaxed);
    status.failed.fetch_add((objects.len() - removed) as u64, Ordering::Relaxed);
    objects.len() - removed
}
