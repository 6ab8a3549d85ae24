//! The main event loop: the links, disks and deadlines around one [`Node`] of replicas, and the agent. [`Hosting`] has
//! further loops, and [`Host`] the edge.
//!
//! After a wake-up the edge has its turn, and then the replicas have theirs, so that a request is prepared and a commit
//! delivered without another poll. Links are written before clients, with one write per socket and one flush per file.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant as StdInstant};

use mio::{Events, Poll, Token, Waker};
use tigerchat_core::directory::NodeEntry;
use tigerchat_core::directory::agent::Profile;
use tigerchat_core::directory::health::{EdgeState, NodeView};
use tigerchat_core::edge::{Edge, TokenEntry};
use tigerchat_core::io::Fatal;
use tigerchat_core::node::{Node, NodeEvent};
use tigerchat_core::types::{Now, ReplicaId, TenantId};
use tigerchat_gateway as gateway;
use tigerchat_gateway::Listeners;
use tigerchat_node::admin::SharedReport;
use tigerchat_node::control::Control;
use tigerchat_node::control::on_loop::{Job, OnLoop};
use tigerchat_node::edge_options::EdgeOptions;
use tigerchat_node::health::Observer;
use tigerchat_runtime::clock::Timekeeper;
use tigerchat_runtime::net::dialer::Target;
use tigerchat_runtime::net::frame_decoder::Receiver;
use tigerchat_runtime::net::peers::{self, Arrived, PeerOptions, Peers};
use tigerchat_runtime::net::redis::RedisBus;
use tigerchat_runtime::net::tls::Credentials;

use super::front::host::Host;
use super::front::{self, Front};
use super::hosting::seats::{self, Seats};
use super::hosting::{AgentPlan, Hosting};
use super::monitor::Monitor;
use super::outside::{Outside, REPORT_AFTER, REPORT_EVERY, aligned_origin, monotonic, read_time};
use super::startup::Opened;

const WAKE: Token = Token(0);
const PEERS: Token = Token(1);
const DISKS: Token = Token(2);
/// How long a stopping process waits for a leader transfer, which has a shorter timeout of its own by default.
const LEAVING: Duration = Duration::from_secs(2);

type Watch<'a> = &'a mut dyn FnMut(&Node, Option<&Edge>);

/// Stops or reconfigures a loop from another thread.
#[derive(Clone, Debug)]
pub struct Handle {
    stop: Arc<AtomicBool>,
    abort: Arc<AtomicBool>,
    pending: Arc<Mutex<Pending>>,
    waker: Arc<Waker>,
}

/// A new configuration for a running loop, already checked.
#[derive(Debug, Default)]
pub struct Reload {
    pub nodes: Option<Nodes>,
    pub tokens: Vec<TokenEntry>,
    pub edge: Option<EdgeOptions>,
}

/// The part of a configuration that a directory changes too.
#[derive(Debug)]
pub struct Nodes {
    pub credentials: Option<Arc<Credentials>>,
    pub targets: Vec<Target>,
    /// The nodes and tenants for the agent.
    pub founding: (Vec<NodeEntry>, Vec<(TenantId, String)>),
    pub profile: Profile,
}

#[derive(Debug, Default)]
struct Pending {
    nodes: Option<Nodes>,
    reload: Option<Reload>,
    replicas: Option<Vec<ReplicaId>>,
    /// The reload comes from the files, and not only from the directory.
    is_signalled: bool,
}

impl Handle {
    pub fn stop(&self) {
        self.stop.store(true, Ordering::SeqCst);
        let _ = self.waker.wake();
    }

    /// Ends the loop at once, without a leader transfer or a drain.
    pub fn abort(&self) {
        self.abort.store(true, Ordering::SeqCst);
        let _ = self.waker.wake();
    }

    pub fn reload(&self, mut reload: Reload) {
        let mut pending = self.pending();
        pending.nodes = reload.nodes.take();
        pending.reload = Some(reload);
        pending.is_signalled = true;
        let _ = self.waker.wake();
    }

    /// A reload that the directory has caused.
    pub fn set_tenants(&self, mut reload: Reload) {
        let mut pending = self.pending();
        (pending.nodes, pending.reload) = (reload.nodes.take(), Some(reload));
        let _ = self.waker.wake();
    }

    pub fn set_nodes(&self, nodes: Nodes) {
        self.pending().nodes = Some(nodes);
        let _ = self.waker.wake();
    }

    /// Gives an edge without a directory the replicas of a changed configuration.
    pub fn set_replicas(&self, replicas: Vec<ReplicaId>) {
        self.pending().replicas = Some(replicas);
        let _ = self.waker.wake();
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().expect("nothing panics with the lock")
    }
}

/// Why a loop ended without being asked to.
#[derive(Debug, thiserror::Error)]
pub enum LoopError {
    #[error("{0}")]
    Replica(Fatal),
    #[error("cannot poll its sockets: {0}: start it again")]
    Poll(io::Error),
    #[error("a thread that serves clients has ended: start it again")]
    Gateway,
}

#[derive(Debug)]
pub struct Reactor {
    poll: Poll,
    node: Node,
    outside: Outside,
    handle: Handle,
    hosting: Hosting,
    pub timekeeper: Timekeeper,
    arrived: Vec<Arrived>,
    events: Vec<NodeEvent<'static>>,
    control: Option<OnLoop>,
    /// The edge has been drained, because the node is being removed.
    is_retired: bool,
    /// The edge had clients or was not draining, when it was last observed.
    serves_clients: bool,
    monitor: Monitor,
    report: SharedReport,
    observer: Observer,
    /// When the metrics were written, unless the node's readiness has changed since.
    reported: Option<StdInstant>,
}

impl Reactor {
    /// A loop without state machines: see [`Self::add_replica`] and [`Self::add_edge`].
    pub fn new(peers: PeerOptions, report: SharedReport) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKE)?);
        let peers = Peers::new(peers, poll.registry(), PEERS, Arc::clone(&waker))?;
        let started = aligned_origin();
        let (now, clock) = read_time(started);
        let seats = Seats::new(Arc::clone(&waker), (poll.registry().try_clone()?, DISKS));
        Ok(Self {
            poll,
            node: Node::new(),
            outside: Outside { started, now, clock, seats, peers, front: None },
            hosting: Hosting::new(Arc::clone(&waker)),
            handle: Handle { stop: Arc::default(), abort: Arc::default(), pending: Arc::default(), waker },
            timekeeper: Timekeeper::default(),
            control: None,
            arrived: Vec::new(),
            events: Vec::new(),
            is_retired: false,
            serves_clients: false,
            monitor: Monitor::new(now.mono),
            report,
            observer: Observer::default(),
            reported: None,
        })
    }

    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    pub fn waker(&self) -> Arc<Waker> {
        Arc::clone(&self.handle.waker)
    }

    /// Wakes the loop that runs the edge.
    pub fn edge_waker(&self) -> Arc<Waker> {
        self.outside.front.as_ref().map_or_else(|| self.waker(), Host::waker)
    }

    fn change_front(&self) -> Option<MutexGuard<'_, Front>> {
        self.outside.front.as_ref().map(Host::change)
    }

    pub fn now(&self) -> Now {
        self.outside.now
    }

    /// `ping` is how often replicas ping each other.
    pub(crate) fn add_replica(&mut self, opened: Opened, ping: Duration) {
        self.hosting.ping = ping;
        self.hosting.add(opened, &mut self.node, &mut self.outside);
    }

    /// Call it after [`Self::add_replica`] and [`Self::add_edge`].
    pub fn set_agent(&mut self, plan: AgentPlan) -> io::Result<()> {
        self.hosting.set_agent(plan, &mut self.node, &mut self.outside)
    }

    pub(crate) fn add_edge(
        &mut self,
        receiver: Receiver,
        mut edge: Edge,
        listeners: Listeners,
        options: EdgeOptions,
    ) -> io::Result<()> {
        edge.align_ticks();
        let shard = edge.config().shard;
        if let Some(local) = self.node.replicas().map(|(_, it)| it.config()).find(|it| it.shard == shard) {
            edge.prefer_replica(local.replica);
        }
        let (report, started) = (Arc::clone(&self.report), self.outside.started);
        let plan = front::Plan { edge, listeners, options, report, started };
        self.outside.front = Some(Host::new(plan, self.poll.registry(), &self.handle.waker)?);
        self.outside.peers.add_receiver(receiver);
        Ok(())
    }

    /// Has all replicas sign receipts with the node's key.
    pub fn set_receipt_key(&mut self, credentials: Option<Arc<Credentials>>) {
        self.hosting.set_receipt_key(credentials.map(|key| key as _), &mut self.node, &mut self.outside);
    }

    /// Gives the edge an external bus, which wakes it with [`Self::edge_waker`].
    pub fn set_bus(&mut self, bus: Arc<RedisBus>) {
        if let Some(mut front) = self.change_front() {
            front.services.redis = Some(Arc::clone(&bus));
            front.edge_mut().0.set_bus(Some(bus));
        }
    }

    pub fn set_control(&mut self, control: Arc<Control>, on_loop: OnLoop) {
        self.report.lock().expect("nothing panics with the lock").survey.control = Arc::downgrade(&control);
        self.outside.peers.set_supervisor(control);
        self.hosting.recorder = Some(on_loop.recorder.clone());
        self.control = Some(on_loop);
    }

    /// Runs until it is stopped or fails. `watch` is called after each turn, unless the edge's own thread is in one of its.
    pub fn run(mut self, mut watch: impl FnMut(&Node, Option<&Edge>)) -> Result<(), LoopError> {
        let result = self.turns(Events::with_capacity(1024), &mut watch);
        self.shut_down();
        result
    }

    fn turns(&mut self, mut events: Events, watch: Watch<'_>) -> Result<(), LoopError> {
        self.outside.front.iter_mut().try_for_each(Host::spawn).map_err(LoopError::Poll)?;
        let mut leaving: Option<StdInstant> = None;
        while leaving.is_none_or(|end| self.is_leaving(end)) && !self.handle.abort.load(Ordering::SeqCst) {
            let timeout = self.timeout();
            self.poll(&mut events, timeout)?;
            self.hosting.awake();
            // Taken first, so that a job runs after any reload that preceded it.
            let jobs = self.control.as_ref().map(OnLoop::take_jobs).unwrap_or_default();
            self.apply_reload();
            self.gather(&events);
            let outcome = self.one_turn(jobs, leaving.is_some());
            self.monitor.record_turn(self.outside.now.mono, self.outside.started.elapsed());
            self.observe(leaving.is_some(), false, watch);
            outcome?;
            if self.outside.front.as_mut().is_some_and(Host::has_failed) {
                return Err(LoopError::Gateway);
            }
            if leaving.is_none() && self.handle.stop.load(Ordering::SeqCst) {
                leaving = Some(StdInstant::now() + LEAVING);
                self.hosting.give_up_lead(&mut self.node, &mut self.outside);
                self.outside.peers.flush();
                self.change_front().into_iter().for_each(|mut front| front.begin_drain());
                self.observe(true, true, watch);
            }
        }
        Ok(())
    }

    /// Whether a stopping node still has a leader transfer or clients to finish with.
    fn is_leaving(&self, transfer_end: StdInstant) -> bool {
        (self.hosting.is_handing_over(&self.node) && StdInstant::now() < transfer_end) || self.serves_clients
    }

    fn poll(&mut self, events: &mut Events, timeout: Duration) -> Result<(), LoopError> {
        match self.poll.poll(events, Some(timeout)) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(LoopError::Poll(error)),
            _ => Ok(()),
        }
    }

    fn timeout(&mut self) -> Duration {
        if self.reported.is_none() || !self.hosting.may_sleep() {
            return Duration::ZERO;
        }
        let mono = monotonic(self.outside.started);
        let node = self
            .node
            .deadline()
            .into_iter()
            .chain(self.hosting.deadline(self.outside.peers.is_sharded()))
            .min()
            .map(|at| at.since(mono));
        let links = self.outside.peers.deadline().map(|at| at.saturating_duration_since(StdInstant::now()));
        let clients = self.outside.front.as_mut().and_then(Host::timeout);
        [node, links, clients].into_iter().flatten().fold(REPORT_EVERY, Duration::min)
    }

    fn apply_reload(&mut self) {
        let Pending { nodes, reload, replicas, is_signalled } = std::mem::take(&mut *self.handle.pending());
        if let Some(Nodes { credentials, targets, founding: (nodes, tenants), profile }) = nodes {
            self.set_receipt_key(credentials.clone());
            self.outside.peers.reconfigure(credentials, targets);
            if let Some(agent) = self.hosting.agent() {
                agent.reconfigure(nodes, tenants);
                agent.set_profile(profile);
            }
        }
        if let Some(replicas) = replicas
            && let Some(mut front) = self.change_front()
        {
            let (edge, now) = front.edge_mut();
            edge.set_replicas(now, &replicas);
        }

        let Some(Reload { tokens, edge: options, .. }) = reload else { return };
        let count = self.outside.front.as_ref().map(|_| tokens.len());
        if let Some(mut front) = self.change_front() {
            front.edge_mut().0.set_tokens(tokens);
            options.into_iter().for_each(|options| front.configure(options));
        }
        let what =
            if is_signalled { "configuration reloaded" } else { "the cluster has changed the tenants" };
        tracing::info!(tokens = count, "{what}");
    }

    fn gather(&mut self, events: &Events) {
        let Outside { peers, front, .. } = &mut self.outside;
        for event in events {
            match (event.token(), &mut *front) {
                (PEERS, _) => peers.incoming(),
                (WAKE | Token(gateway::FIRST_TOKEN..), Some(front)) => front.ready(event),
                (Token(token @ peers::FIRST_TOKEN..peers::LAST_TOKEN), _) => peers.ready(token),
                _ => {}
            }
        }
        peers.tick(self.poll.registry());
    }

    /// Hands over everything that arrived, and carries out the effects.
    fn one_turn(&mut self, jobs: Vec<Job>, is_stopping: bool) -> Result<(), LoopError> {
        (self.outside.now, self.outside.clock) = read_time(self.outside.started);
        self.run_jobs(jobs, is_stopping);
        let is_draining = is_stopping || self.control.as_ref().is_some_and(OnLoop::is_draining);
        let Self { node, outside, hosting, arrived, .. } = self;
        hosting.take_messages(node, outside)?;
        outside.peers.take_arrived(arrived);
        self.timekeeper.turn(hosting.agent().as_deref(), arrived, &mut outside.peers);
        self.dispatch();
        self.hosting.tick(is_draining, &mut self.node, &mut self.outside);
        self.edge_turn(true);
        self.replica_turn();
        if self.edge_turn(false) || !self.events.is_empty() {
            self.replica_turn();
        }
        let Outside { front, peers, .. } = &mut self.outside;
        front.iter_mut().for_each(|front| front.write(peers));
        if let Some(control) = &mut self.control {
            control.after_turn(&mut self.node, &mut self.outside);
        }
        self.follow_retirement(is_draining);
        self.hosting.after_turn(&mut self.node, &mut self.outside)
    }

    /// Sorts the frames that have arrived, from links or from this process, by their receivers.
    fn dispatch(&mut self) {
        let Self { outside, hosting, arrived, events, .. } = self;
        outside.peers.take_arrived(arrived);
        arrived.drain(..).for_each(|arrived| hosting.dispatch(arrived, outside, events));
        hosting.post();
    }

    /// Returns whether the edge has sent frames.
    fn edge_turn(&mut self, reads: bool) -> bool {
        self.dispatch();
        let Outside { front, peers, .. } = &mut self.outside;
        front.as_mut().is_some_and(|front| front.exchange(reads, peers))
    }

    /// It also writes the links.
    fn replica_turn(&mut self) {
        self.dispatch();
        self.outside.seats.completions(&mut self.events);
        let mut events = self.events.drain(..);
        seats::contain(&mut self.node, &mut self.outside, &mut |node, outside| {
            node.turn(outside, events.by_ref());
        });
    }

    /// Sends the clients away from a node that is being removed or has been, and admits them again if that is taken back.
    fn follow_retirement(&mut self, is_draining: bool) {
        let is_retired = self.hosting.is_retired() || self.observer.is_withdrawn;
        if std::mem::replace(&mut self.is_retired, is_retired) == is_retired {
            return;
        }
        if self.hosting.is_retired() {
            tracing::info!("this node is being removed and has no replica left: it can be stopped");
        }
        match self.change_front().filter(|_| !is_draining) {
            Some(mut front) if self.is_retired => front.begin_drain(),
            Some(mut front) => front.edge_mut().0.end_drain(),
            None => {}
        }
    }

    fn run_jobs(&mut self, jobs: Vec<Job>, is_stopping: bool) {
        if jobs.is_empty() {
            return;
        }
        self.observe(is_stopping, true, &mut |_, _| {});
        let control = self.control.as_mut().expect("it gave the jobs");
        control.is_stopping = is_stopping;
        let mut front = self.outside.front.as_ref().map(Host::change);
        let (edge, now) = front.as_deref_mut().map(Front::edge_mut).unzip();
        let (agent, now) = (self.hosting.agent(), now.unwrap_or(self.outside.now));
        let effects = control.run(jobs, (&self.node, edge), agent, &mut self.outside.peers, now);
        if let Some(front) = &mut front {
            front.close(effects);
        }
    }

    /// Publishes this node's view and its metrics if they are due. `is_asked` makes the view due.
    fn observe(&mut self, is_stopping: bool, is_asked: bool, watch: Watch<'_>) {
        let is_late = |reported: Option<StdInstant>| reported.is_none_or(|at| at.elapsed() >= REPORT_AFTER);
        let waits = is_asked || is_stopping || is_late(self.reported);
        let mut front = self.outside.front.as_ref().and_then(|front| front.observe(waits));
        if front.is_none() && self.outside.front.is_some() {
            return;
        }
        let uptime = self.monitor.uptime();
        let awaits_keys = front.as_mut().is_some_and(|front| front.services.awaits_keys(uptime));
        let edge = front.as_deref().map(Front::edge);
        self.serves_clients = edge.is_some_and(|edge| !edge.is_drained());
        let (now, agent, mut view) = (self.outside.now.mono, self.hosting.agent(), NodeView::default());
        (view.is_stopping, view.is_retired) = (is_stopping, self.is_retired);
        view.is_draining = self.control.as_ref().is_some_and(OnLoop::is_draining);
        view.awaits_directory = self.outside.peers.is_sharded() && !self.node.has_directory();
        view.edge = self.observer.edge(edge, now);
        if view.edge == EdgeState::Ready && awaits_keys {
            view.edge = EdgeState::AwaitsKeys;
        }
        if is_asked || self.observer.is_due(&view, now) {
            let mut report = self.report.lock().expect("nothing panics with the lock");
            let was_ready = report.not_ready.is_none();
            self.observer.publish(view, (&self.node, edge), agent.as_deref(), now, &mut report);
            self.reported.take_if(|_| was_ready != report.not_ready.is_none());
            self.hosting.clients = edge.map_or(0, |edge| edge.stats().connections);
        }
        watch(&self.node, edge);
        if !is_late(self.reported) {
            return;
        }
        let mut metrics = self.monitor.collect(&self.node, edge, &self.outside, &self.hosting);
        front.iter().for_each(|front| front.services.collect(&mut metrics));
        let (now, placement) = (StdInstant::now(), self.hosting.placement().map(Arc::new));
        let mut report = self.report.lock().expect("nothing panics with the lock");
        (self.reported, report.at) = (Some(now), Some(now));
        (report.metrics, report.placement) = (Some(Arc::new(metrics)), placement);
        report
            .facts
            .insert("services", front.map(|front| front.services.facts(front.edge())).unwrap_or_default());
    }

    /// Sends clients away, and lets the disks finish.
    fn shut_down(&mut self) {
        self.observe(true, true, &mut |_, _| {});
        self.outside.front.take().into_iter().for_each(|front| front.stop(&mut self.poll));
        self.hosting.stop(&mut self.outside);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loop_that_cannot_poll_fails_with_the_cause() {
        let mut reactor = Reactor::new(PeerOptions::default(), SharedReport::default()).unwrap();
        // The operating system refuses to wait for zero events.
        let error = reactor.turns(Events::with_capacity(0), &mut |_, _| panic!("no turn")).unwrap_err();
        assert!(error.to_string().starts_with("cannot poll its sockets: "), "{error}");
    }
}
