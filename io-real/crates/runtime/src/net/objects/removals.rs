//! The threads that look up and remove the objects of attachments, and probe their store.
//!
//! Invariant: the event loop only queues jobs and collects their outcomes, so a store that hangs delays no message.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use mio::Waker;
use tigerchat_core::edge::{Edge, LookedUp, Lookup, Removal};
use tigerchat_core::types::ClusterId;

use super::{Objects, Probed, StoreError};
use crate::channel::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use crate::thread;

/// The requests that are in flight at once.
pub const THREADS: usize = 8;
/// Jobs that wait. The edge offers a further one again in a later sweep.
const QUEUE: usize = 256;
const PROBE_EVERY: Duration = Duration::from_secs(30);
/// The pause after a probe has failed, which doubles up to the usual pause.
const PROBE_RETRY: Duration = Duration::from_secs(1);
/// The longest wait for a job, after which credentials and markers are kept up to date.
const UPKEEP_EVERY: Duration = Duration::from_secs(1);
/// A thorough probe writes, which adds a version in a versioned bucket. So only one probe in this many is thorough.
const THOROUGH_EVERY: u32 = 120;

#[derive(Debug)]
enum Job {
    LookUp(Lookup),
    Remove(Removal),
}

#[derive(Debug)]
enum Ended {
    LookedUp { ticket: u64, results: Option<Vec<LookedUp>> },
    Removed { ticket: u64, failures: usize, locked: Vec<String> },
}

#[derive(Debug)]
pub struct Removals {
    /// Dropping it ends the thread, after the jobs that it has queued.
    queue: Option<SyncSender<Job>>,
    outcomes: (Sender<Ended>, Receiver<Ended>),
    waker: Arc<Waker>,
    /// A copy of the list in `status`, so that a turn takes no lock.
    abandoned: Vec<ClusterId>,
    status: Arc<Status>,
}

#[derive(Debug, Default)]
pub struct Status {
    pub removed: AtomicU64,
    pub failed: AtomicU64,
    findings: Mutex<Findings>,
    /// The histories that the forks which the edge knows have replaced.
    abandoned: Mutex<Vec<ClusterId>>,
}

/// What the requests to the store have shown.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// The edge and its store, for messages.
    pub name: String,
    pub is_public: bool,
    /// The store's last refusal to remove a version.
    pub kept_version: String,
    /// Why the credentials could not be renewed. The last ones may still be valid.
    pub renewal_failure: Option<String>,
    probe_failure: Option<String>,
    sweep_failure: Option<String>,
}

impl Findings {
    /// Why the last probe or the last request of a sweep has failed, if one has.
    pub fn failure(&self) -> Option<&str> {
        self.probe_failure.as_deref().or(self.sweep_failure.as_deref())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics with the lock")
}

impl Status {
    pub fn findings(&self) -> Findings {
        lock(&self.findings).clone()
    }

    fn note(&self, change: &dyn Fn(&mut Findings)) {
        let mut findings = lock(&self.findings);
        let has_failed = findings.failure().is_some();
        change(&mut findings);

        match findings.failure() {
            Some(error) if !has_failed => tracing::warn!("the store of attachments fails: {error}"),
            None if has_failed => tracing::info!("the store of attachments works again"),
            _ => {}
        }
    }
}

impl Removals {
    /// `waker` wakes the edge's loop when a job has ended.
    pub fn new(waker: Arc<Waker>) -> Self {
        Self {
            queue: None,
            outcomes: channel::unbounded(),
            waker,
            abandoned: Vec::new(),
            status: Arc::default(),
        }
    }

    /// Returns what the jobs report to, if there is a store.
    pub fn configure(&mut self, store: Option<Arc<dyn Objects>>) -> Option<Arc<Status>> {
        self.queue = None;
        let worker = Worker {
            store: store?,
            status: Arc::clone(&self.status),
            light_probes: 0,
            retry: PROBE_RETRY,
            marked: Vec::new(),
        };
        self.status.note(&|it| it.name = worker.store.name());

        let (queue, jobs) = channel::bounded(QUEUE);
        let outcomes = self.outcomes.0.clone();
        let waker = Arc::clone(&self.waker);
        match thread::spawn_named("attachments", move || worker.run(&jobs, &outcomes, &waker)) {
            Ok(_) => self.queue = Some(queue),
            Err(error) => {
                self.status.note(&|it| it.probe_failure = Some(format!("cannot start a thread: {error}")));
            }
        }
        Some(Arc::clone(&self.status))
    }

    /// Gives the edge the outcomes so far. Call it before a turn.
    pub fn collect(&self, edge: &mut Edge) {
        for ended in self.outcomes.1.try_iter() {
            match ended {
                Ended::LookedUp { ticket, results } => edge.lookup_ended(ticket, results),
                Ended::Removed { ticket, failures, locked } => {
                    edge.removal_ended_with(ticket, failures, locked);
                }
            }
        }
    }

    /// Starts the jobs that the edge has offered in a turn.
    pub fn start(&mut self, edge: &mut Edge) {
        if edge.abandoned_histories().ne(self.abandoned.iter().copied()) {
            self.abandoned = edge.abandoned_histories().collect();
            lock(&self.status.abandoned).clone_from(&self.abandoned);
        }

        while let Some(lookup) = edge.next_lookup() {
            let ticket = lookup.ticket;
            if !self.enqueue(Job::LookUp(lookup)) {
                edge.lookup_ended(ticket, None);
            }
        }

        while let Some(removal) = edge.next_removal() {
            let ticket = removal.ticket;
            let count = removal.objects.len();
            if !self.enqueue(Job::Remove(removal)) {
                edge.removal_ended(ticket, count);
            }
        }
    }

    fn enqueue(&self, job: Job) -> bool {
        self.queue.as_ref().is_some_and(|queue| queue.try_send(job).is_ok())
    }
}

struct Worker {
    store: Arc<dyn Objects>,
    status: Arc<Status>,
    /// The probes that are left before the next thorough one.
    light_probes: u32,
    retry: Duration,
    /// The abandoned histories whose markers were checked since the last thorough probe.
    marked: Vec<ClusterId>,
}

impl Worker {
    /// The first probe precedes all jobs, because it writes the markers that they read.
    fn run(mut self, jobs: &Receiver<Job>, outcomes: &Sender<Ended>, waker: &Waker) {
        loop {
            let pause = self.probe();
            let next_probe = Instant::now() + pause;

            while let Some(left) = next_probe.checked_duration_since(Instant::now()) {
                self.renew_credentials();
                self.mark_abandoned();
                let ended = match jobs.recv_timeout(left.min(UPKEEP_EVERY)) {
                    Ok(Job::LookUp(lookup)) => self.look_up(lookup),
                    Ok(Job::Remove(removal)) => self.remove(&removal),
                    Err(RecvTimeoutError::Timeout) => continue,
                    Err(RecvTimeoutError::Disconnected) => return,
                };
                let _ = outcomes.send(ended);
                let _ = waker.wake();
            }
        }
    }

    fn renew_credentials(&self) {
        let failure = self.store.renew_credentials();
        self.status.note(&|it| {
            if let (Some(cause), None) = (&failure, &it.renewal_failure) {
                tracing::warn!("cannot renew the credentials for the store of attachments: {cause}");
            }
            it.renewal_failure.clone_from(&failure);
        });
    }

    /// After a failure, it waits for a probe to succeed.
    fn mark_abandoned(&mut self) {
        let abandoned = lock(&self.status.abandoned).clone();
        if abandoned == self.marked || self.status.findings().probe_failure.is_some() {
            return;
        }

        match abandoned.iter().try_for_each(|history| self.store.mark_abandoned(*history)) {
            Ok(()) => self.marked = abandoned,
            Err(error) => self.status.note(&|it| it.probe_failure = Some(error.to_string())),
        }
    }

    /// Returns the pause before the next probe.
    fn probe(&mut self) -> Duration {
        let is_thorough = self.light_probes == 0 || self.status.findings().failure().is_some();
        match self.store.probe(is_thorough) {
            Ok(Probed::Readable) => self.light_probes = self.light_probes.saturating_sub(1),
            Ok(Probed::Usable { is_public }) => {
                self.light_probes = THOROUGH_EVERY - 1;
                self.retry = PROBE_RETRY;
                self.marked.clear();
                self.status.note(&|it| {
                    it.is_public = is_public;
                    it.probe_failure = None;
                    it.sweep_failure = None;
                });
            }
            Err(error) => {
                self.status.note(&|it| it.probe_failure = Some(error.to_string()));
                let pause = self.retry;
                self.retry = PROBE_EVERY.min(2 * pause);
                return pause;
            }
        }
        PROBE_EVERY
    }

    fn look_up(&self, Lookup { ticket, objects, removals }: Lookup) -> Ended {
        let read =
            |object: String| self.store.first_line(&object).map(|content| LookedUp { object, content });
        let results: Result<Vec<_>, _> = objects.into_iter().map(read).collect();

        if let Err(error) = &results {
            self.status.note(&|it| it.sweep_failure = Some(error.to_string()));
            self.status.failed.fetch_add(removals as u64, Ordering::Relaxed);
        }
        Ended::LookedUp { ticket, results: results.ok() }
    }

    /// If the first round fails as a whole, the store is taken to be down.
    fn remove(&self, Removal { ticket, objects, .. }: &Removal) -> Ended {
        let next = AtomicUsize::new(0);
        let removed = AtomicUsize::new(0);
        let locked = Mutex::new(Vec::new());
        let work = || {
            while let Some(object) = objects.get(next.fetch_add(1, Ordering::Relaxed)) {
                match self.store.remove(object) {
                    Ok(()) => {
                        removed.fetch_add(1, Ordering::Relaxed);
                    }
                    Err(StoreError::VersionKept(cause)) => {
                        self.status.note(&|it| it.kept_version.clone_from(&cause));
                        lock(&locked).push(object.clone());
                    }
                    Err(error) => {
                        self.status.note(&|it| it.sweep_failure = Some(error.to_string()));
                        if removed.load(Ordering::Relaxed) == 0 {
                            return;
                        }
                    }
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..THREADS.min(objects.len()) {
                let _ = thread::spawn_scoped(scope, Box::new(work));
            }
            work();
        });

        let removed = removed.into_inner();
        let locked = std::mem::take(&mut *lock(&locked));
        let failures = objects.len() - removed - locked.len();
        if failures == 0 {
            self.status.note(&|it| it.sweep_failure = None);
        }

        self.status.removed.fetch_add(removed as u64, Ordering::Relaxed);
        self.status.failed.fetch_add((objects.len() - removed) as u64, Ordering::Relaxed);
        Ended::Removed { ticket: *ticket, failures, locked }
    }
}
