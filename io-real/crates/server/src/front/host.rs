//! Where the [`Front`] runs: on the main loop or, with more than one edge loop, on a thread of its own.
//!
//! Invariant: frames never wait for the lock. The main loop takes it to change or observe the edge, and then waits for at
//! most one turn.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mio::event::Event;
use mio::{Events, Poll, Registry, Token, Waker};
use tigerchat_core::io::EdgeEvent;
use tigerchat_runtime::net::peers::Peers;
use tigerchat_runtime::thread::{self, JoinHandle};

use super::{Front, Output, Plan};
use crate::mailbox::{Item, Mailbox};

impl Item for EdgeEvent<'static> {
    fn may_be_lost(&self) -> bool {
        true
    }
}

/// The main loop's end of the front.
#[derive(Debug)]
pub(crate) struct Host {
    /// What the links and replicas have for the edge.
    pub(crate) events: Vec<EdgeEvent<'static>>,
    outputs: Vec<Output>,
    shared: Arc<Shared>,
    /// That of the thread, which gives it back when it ends.
    poll: Option<Poll>,
    thread: Option<JoinHandle<Poll>>,
}

#[derive(Debug)]
struct Shared {
    front: Mutex<Front>,
    /// Held while waiting for the front. A busy thread would otherwise take that lock again before the main loop wakes up.
    queue: Mutex<()>,
    inbox: Arc<Mailbox<EdgeEvent<'static>>>,
    outbox: Arc<Mailbox<Output>>,
    /// The edge's readiness has changed, or its drain has ended.
    has_news: AtomicBool,
    is_stopped: AtomicBool,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Front> {
        let _first = self.queue.lock();
        self.front.lock().expect("the edge has panicked, which ends the process")
    }

    fn run(&self, poll: &mut Poll) -> io::Result<()> {
        let (mut ready, mut events, mut timeout, mut known) =
            (Events::with_capacity(1024), Vec::new(), Duration::ZERO, None);
        while !self.is_stopped.load(Ordering::SeqCst) {
            match poll.poll(&mut ready, Some(if self.inbox.may_sleep() { timeout } else { Duration::ZERO })) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => self.inbox.take(&mut events),
            }
            let mut front = self.lock();
            ready.iter().for_each(|event| front.ready(event));
            front.read();
            front.run_turn(&mut events);
            front.write();
            self.outbox.post(&mut front.io.outputs);
            if front.io.gateway.has_failed() {
                break;
            }
            let edge = front.edge();
            let state = [edge.is_ready(), edge.has_newest_features(), edge.is_drained()];
            if known.replace(state) != Some(state) {
                self.has_news.store(true, Ordering::SeqCst);
                self.outbox.waker.wake()?;
            }
            timeout = front.timeout();
        }
        Ok(())
    }
}

impl Host {
    /// `registry` and `main` are those of the main loop.
    pub(crate) fn new(plan: Plan, registry: &Registry, main: &Arc<Waker>) -> io::Result<Self> {
        let poll = (plan.options.loops > 1).then(Poll::new).transpose()?;
        let (registry, waker) = match &poll {
            Some(poll) => (poll.registry(), Arc::new(Waker::new(poll.registry(), Token(0))?)),
            None => (registry, Arc::clone(main)),
        };
        let front = Mutex::new(Front::new(plan, registry, &waker)?);
        let (inbox, outbox) = (Mailbox::new(waker), Mailbox::new(Arc::clone(main)));
        let (queue, has_news, is_stopped) = Default::default();
        let shared = Arc::new(Shared { front, queue, inbox, outbox, has_news, is_stopped });
        Ok(Self { events: Vec::new(), outputs: Vec::new(), shared, poll, thread: None })
    }

    /// Starts the thread, if it is to have one. Until then the edge serves nobody, and can be given its shards.
    pub(crate) fn spawn(&mut self) -> io::Result<()> {
        let Some(mut poll) = self.poll.take() else { return Ok(()) };
        let shared = Arc::clone(&self.shared);
        self.thread = Some(thread::spawn_named("edge", move || {
            if let Err(error) = shared.run(&mut poll) {
                tracing::error!("the edge's loop cannot poll: {error}");
            }
            poll
        })?);
        Ok(())
    }

    /// The front, if it runs on the main loop.
    fn inline(&mut self) -> Option<(&mut Front, &mut Vec<EdgeEvent<'static>>)> {
        let shared = self.thread.is_none().then(|| Arc::get_mut(&mut self.shared))??;
        Some((shared.front.get_mut().ok()?, &mut self.events))
    }

    pub(crate) fn waker(&self) -> Arc<Waker> {
        Arc::clone(&self.shared.inbox.waker)
    }

    /// The front, which has a turn after the change.
    pub(crate) fn change(&self) -> MutexGuard<'_, Front> {
        let mut front = self.shared.lock();
        front.has_input = true;
        if self.thread.is_some() {
            // If this fails, the turn follows at the next deadline.
            let _ = self.shared.inbox.waker.wake();
        }
        front
    }

    /// The front for reading. Unless there is a reason to wait, it is `None` while its thread is in a turn.
    pub(crate) fn observe(&self, waits: bool) -> Option<MutexGuard<'_, Front>> {
        let has_news = self.shared.has_news.swap(false, Ordering::SeqCst);
        if waits || has_news { Some(self.shared.lock()) } else { self.shared.front.try_lock().ok() }
    }

    /// Notes an event of the main loop's poll that may concern clients.
    pub(crate) fn ready(&mut self, event: &Event) {
        self.inline().into_iter().for_each(|(front, _)| front.ready(event));
    }

    /// How long the main loop may sleep.
    pub(crate) fn timeout(&mut self) -> Option<Duration> {
        match self.inline() {
            Some((front, _)) => Some(front.timeout()),
            None => (!self.shared.outbox.may_sleep()).then_some(Duration::ZERO),
        }
    }

    /// Gives the edge its events, with `reads` also those of clients, and sends its frames. Returns whether it had any.
    pub(crate) fn exchange(&mut self, reads: bool, peers: &mut Peers) -> bool {
        let Some((front, events)) = self.inline() else {
            self.shared.inbox.post(&mut self.events);
            self.shared.outbox.take(&mut self.outputs);
            return send(&mut self.outputs, peers);
        };
        let reads = reads && (!front.turn.events.is_empty() || front.timeout().is_zero());
        if reads {
            front.read();
        }
        if reads || !events.is_empty() {
            front.run_turn(events);
        }
        send(&mut front.io.outputs, peers)
    }

    /// Writes to the clients on the main loop.
    pub(crate) fn write(&mut self, peers: &mut Peers) {
        if let Some((front, _)) = self.inline().filter(|(front, _)| front.has_output) {
            front.write();
            if send(&mut front.io.outputs, peers) {
                peers.flush();
            }
        }
    }

    /// Whether a thread has ended, which leaves clients unserved.
    pub(crate) fn has_failed(&mut self) -> bool {
        self.thread.as_ref().is_some_and(JoinHandle::is_finished)
            || self.inline().is_some_and(|(front, _)| front.io.gateway.has_failed())
    }

    /// Frames that found a queue between the threads full.
    pub(crate) fn dropped(&self) -> u64 {
        self.shared.inbox.dropped() + self.shared.outbox.dropped()
    }

    pub(crate) fn stop(self, main: &mut Poll) {
        self.shared.is_stopped.store(true, Ordering::SeqCst);
        let _ = self.shared.inbox.waker.wake();
        let mut own = self.thread.and_then(|thread| thread.join().ok()).or(self.poll);
        if let Some(front) = Arc::into_inner(self.shared).and_then(|shared| shared.front.into_inner().ok()) {
            front.stop(own.as_mut().unwrap_or(main));
        }
    }
}

fn send(outputs: &mut Vec<Output>, peers: &mut Peers) -> bool {
    let has_any = !outputs.is_empty();
    for output in outputs.drain(..) {
        match output {
            Output::Frame { from, to, frame } => peers.send(from, to, frame),
            Output::Members(shard, members) => peers.members_changed(shard, &members),
        }
    }
    has_any
}
