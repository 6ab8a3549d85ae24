//! A client whose driver is the simulator.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tigerchat_protocol::types::Instant;

use crate::ledger::{Ledger, RECENT_VIEWS};
use crate::runtime::{Entered, Runtime};
use crate::shared::{Shared, Turn};
use crate::{Client, Config, Failure, Output, QueuedWrite, Session};

/// The records beside an outbox: failed writes and copies of views.
#[derive(Clone, Debug)]
pub struct Records {
    /// The number of timelines that have a copy.
    recent_views: usize,
    texts: BTreeMap<String, String>,
}

impl Records {
    #[must_use]
    pub fn new(recent_views: usize) -> Self {
        Self { recent_views, texts: BTreeMap::new() }
    }
}

impl Default for Records {
    fn default() -> Self {
        Self::new(RECENT_VIEWS)
    }
}

/// A client with its tasks. Dropping it is a crash.
pub struct Process {
    client: Client,
    runtime: Runtime,
    records: RefCell<Records>,
}

impl Process {
    /// Starts a client on the `saved` outbox. A subscription pauses at `backlog` untaken updates.
    pub fn start(
        config: Config,
        seed: [u8; 32],
        now: Instant,
        mut saved: Vec<QueuedWrite>,
        records: Records,
        backlog: usize,
    ) -> Result<Self, Failure> {
        let ledger = Box::new(Ledger::open(&config, records.recent_views, &mut saved, &records.texts)?);
        let session = Session::new(config, seed, now, saved.clone())?;
        let runtime = Runtime::new(seed);

        // The client counts time from its creation, and so gets the time of the run.
        let _entered = runtime.enter(Duration::ZERO);
        let client = Client::new(Arc::new(Shared::new(session, saved, Some(ledger), backlog)));
        Ok(Self { client, runtime, records: records.into() })
    }

    /// Sets the time. The client, its views and [`Self::run_tasks`] may be used only while the result exists.
    pub fn enter(&self, now: Instant) -> Entered {
        self.runtime.enter(now.since(Instant(0)))
    }

    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The records that a crash would leave.
    #[must_use]
    pub fn records(&self) -> Records {
        self.records.borrow().clone()
    }

    /// Gives the session input. Its outputs are passed to the client, and returned for the store and the transport.
    pub fn input(&self, input: impl FnOnce(&mut Session)) -> Vec<Output> {
        let shared = self.client.shared();
        let mut inner = shared.lock();
        input(&mut inner.session);
        inner.check_owner();
        let Turn { batch, outputs, notices, .. } = inner.end_turn();
        drop(inner);

        for record in batch.before.iter().chain(&batch.after) {
            record.apply_to(&mut self.records.borrow_mut().texts);
        }
        batch.waiters.into_iter().for_each(|waiter| _ = waiter.send(()));

        notices.into_iter().for_each(|notice| shared.notify(notice));
        outputs.iter().for_each(|output| shared.report(output.clone()));
        outputs
    }

    /// Runs the tasks until all of them wait.
    pub fn run_tasks(&self) {
        self.runtime.run();
    }

    /// Whether a task is ready to run.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.runtime.has_work()
    }

    /// The number of tasks that have not ended.
    #[must_use]
    pub fn tasks(&self) -> usize {
        self.runtime.tasks()
    }

    /// The earliest timer of the session or a task.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let timer = self.runtime.next_timer().map(|time| Instant(0).after(time));
        timer.into_iter().chain(self.client.shared().lock().session.deadline()).min()
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.client.fmt(f)
    }
}
