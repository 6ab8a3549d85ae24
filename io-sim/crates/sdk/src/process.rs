//! A client whose driver is the simulator.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tigerchat_protocol::types::Instant;

use crate::runtime::{Entered, Runtime};
use crate::shared::Shared;
use crate::{Client, Config, Failure, Output, QueuedWrite, Session};

/// A client with its tasks. Dropping it is a crash.
pub struct Process {
    client: Client,
    runtime: Runtime,
}

impl Process {
    /// Starts a client on the `saved` outbox. A subscription pauses at `backlog` untaken updates.
    pub fn start(
        config: Config,
        seed: [u8; 32],
        now: Instant,
        saved: Vec<QueuedWrite>,
        backlog: usize,
    ) -> Result<Self, Failure> {
        let session = Session::new(config, seed, now, saved.clone())?;
        let runtime = Runtime::new(seed);

        // The client counts time from its creation, and so gets the time of the run.
        let _entered = runtime.enter(Duration::ZERO);
        let client = Client::new(Arc::new(Shared::new(session, saved, backlog)));
        Ok(Self { client, runtime })
    }

    /// Sets the time. The client, its views and [`Self::run_tasks`] may be used only while the result exists.
    pub fn enter(&self, now: Instant) -> Entered {
        self.runtime.enter(now.since(Instant(0)))
    }

    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Gives the session input. Its outputs are passed to the client, and returned for the store and the transport.
    pub fn input(&self, input: impl FnOnce(&mut Session)) -> Vec<Output> {
        let shared = self.client.shared();
        let mut inner = shared.lock();
        input(&mut inner.session);
        let outputs = Vec::from_iter(std::iter::from_fn(|| inner.session.poll()));
        let notices = inner.session.take_notices();
        drop(inner);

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
