//! The event loop: the sockets, disks and deadlines around one [`Node`].
//!
//! Each wake-up is one turn. Everything that arrived goes to the node together, and everything that it produces goes out
//! together, with one write per socket and one flush per file.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant as StdInstant, SystemTime, UNIX_EPOCH};

use mio::{Events, Poll, Token, Waker};
use tigerchat_core::chat::Chat;
use tigerchat_core::edge::{Bus, Edge, TokenEntry};
use tigerchat_core::io::{
    Clients, Clock, DiskOp, EdgeEffect, EdgeEvent, Effects, Event, Fatal, FileId, Io, Network, Storage,
};
use tigerchat_core::node::{Node, NodeEvent};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{Address, Instant, Now, ShardId, UnixNanos};
use tigerchat_core::vsr::replica::Replica;
use tigerchat_core::wire::frame::Frame;

use super::admin::SharedReport;
use super::control::Control;
use super::control::on_loop::{Job, OnLoop};
use super::edge_options::EdgeOptions;
use super::metrics;
use crate::disk::{Completion, Disk};
use crate::gateway::turn::{ClientEvent, Turn};
use crate::gateway::{self, Gateway, Listeners};
use crate::net::dialer::Target;
use crate::net::frame_decoder::Receiver;
use crate::net::peers::{self, Arrived, PeerOptions, Peers};
use crate::net::tls::Credentials;
use crate::net::webhooks::Senders;

const WAKE: Token = Token(0);
const PEERS: Token = Token(1);
/// The greatest age of what `/metrics` shows, and the longest sleep of the loop.
const REPORT_EVERY: Duration = Duration::from_millis(500);
/// How long clients get to read their last frames when the loop ends.
const GOODBYE: Duration = Duration::from_millis(500);
/// How long a stopping process waits for a leader transfer, which has a shorter timeout of its own by default.
const LEAVING: Duration = Duration::from_secs(2);

/// Stops or reconfigures a loop from another thread.
#[derive(Clone, Debug)]
pub struct Handle {
    stop: Arc<AtomicBool>,
    abort: Arc<AtomicBool>,
    reload: Arc<Mutex<Option<Reload>>>,
    waker: Arc<Waker>,
}

/// A new configuration for a running loop, already checked.
#[derive(Debug, Default)]
pub struct Reload {
    pub peers: Option<(Option<Arc<Credentials>>, Vec<Target>)>,
    pub tokens: Vec<TokenEntry>,
    pub edge: Option<EdgeOptions>,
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

    pub fn reload(&self, reload: Reload) {
        *self.reload.lock().expect("nothing panics with the lock") = Some(reload);
        let _ = self.waker.wake();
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
    /// The data file of each replica.
    files: BTreeMap<Address, FileId>,
    arrived: Vec<Arrived>,
    turn: Turn,
    webhooks: Senders,
    control: Option<OnLoop>,
    /// How often replicas ping each other.
    ping: Duration,
    /// The time over which a stopping edge disconnects its clients.
    drain: Duration,
    monitor: metrics::Monitor,
    report: SharedReport,
    /// When the report was written, and the readiness of the node and of its edge in it.
    reported: Option<(StdInstant, [Option<&'static str>; 2])>,
}

/// Everything that is not the node.
#[derive(Debug)]
struct Outside {
    started: StdInstant,
    now: Now,
    disks: BTreeMap<FileId, Disk>,
    peers: Peers,
    gateway: Option<Gateway>,
    stopped: Option<Fatal>,
}

impl Clock for Outside {
    fn now(&self) -> Now {
        self.now
    }
}

impl Network for Outside {
    fn send(&mut self, from: Address, to: Address, frame: Frame) {
        self.peers.send(from, to, frame);
    }
}

impl Storage for Outside {
    fn submit(&mut self, file: FileId, op: DiskOp) {
        if let Some(disk) = self.disks.get_mut(&file) {
            disk.submit(op);
        }
    }

    fn turn_ended(&mut self) {
        self.disks.values_mut().for_each(Disk::turn_ended);
        self.peers.flush();
    }
}

impl Io for Outside {
    fn clients(&mut self) -> &mut dyn Clients {
        self.gateway.as_mut().expect("an edge comes with a gateway")
    }

    fn members_changed(&mut self, shard: ShardId, members: &Members) {
        self.peers.members_changed(shard, members);
    }

    fn stop(&mut self, _file: FileId, why: Fatal) {
        self.stopped = Some(why);
    }
}

/// Reads both clocks. Monotonic time counts from the start of the loop.
fn read_clocks(started: StdInstant) -> Now {
    let mono = Instant(u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX));
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now { mono, wall: UnixNanos(u64::try_from(wall.as_nanos()).unwrap_or(u64::MAX)) }
}

impl Reactor {
    /// A loop without state machines: see [`Self::add_replica`] and [`Self::add_edge`].
    pub fn new(peers: PeerOptions, report: SharedReport) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKE)?);
        let peers = Peers::new(peers, poll.registry(), PEERS, Arc::clone(&waker))?;
        let started = StdInstant::now();
        let now = read_clocks(started);
        Ok(Self {
            poll,
            node: Node::new(),
            webhooks: Senders::new(Arc::clone(&waker)),
            outside: Outside { started, now, disks: BTreeMap::new(), peers, gateway: None, stopped: None },
            handle: Handle { stop: Arc::default(), abort: Arc::default(), reload: Arc::default(), waker },
            control: None,
            files: BTreeMap::new(),
            arrived: Vec::new(),
            turn: Turn::default(),
            ping: Duration::ZERO,
            drain: Duration::ZERO,
            monitor: metrics::Monitor::default(),
            report,
            reported: None,
        })
    }

    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    pub fn waker(&self) -> Arc<Waker> {
        Arc::clone(&self.handle.waker)
    }

    pub fn now(&self) -> Now {
        self.outside.now
    }

    /// `effects` are those of opening the replica.
    pub fn add_replica(
        &mut self,
        receiver: Receiver,
        disk: Disk,
        replica: Replica<Chat>,
        effects: Effects,
        ping: Duration,
    ) {
        let file = FileId(u32::try_from(self.files.len()).expect("few replicas"));
        self.ping = ping;
        self.files.insert(receiver.address, file);
        self.outside.peers.add_receiver(receiver);
        self.outside.disks.insert(file, disk);
        self.node.add_replica(file, replica, effects, &mut self.outside);
    }

    pub fn add_edge(
        &mut self,
        receiver: Receiver,
        mut edge: Edge,
        listeners: Listeners,
        options: EdgeOptions,
    ) -> io::Result<()> {
        options.apply(&mut edge);
        self.webhooks.configure(&options.webhooks, &mut edge);
        let (report, registry, waker) = (Arc::clone(&self.report), self.poll.registry(), &self.handle.waker);
        self.outside.gateway =
            Some(Gateway::start(listeners, options.gateway, options.loops, report, registry, waker)?);
        self.drain = options.drain;
        self.outside.peers.add_receiver(receiver);
        self.node.set_edge(edge);
        Ok(())
    }

    /// Has the replicas that were added sign receipts with the node's key.
    pub fn set_receipt_key(&mut self, credentials: Option<Arc<Credentials>>) {
        self.node.set_receipt_key(credentials.map(|key| key as _).as_ref());
    }

    /// Gives the edge an external bus, which wakes the loop with [`Self::waker`].
    pub fn set_bus(&mut self, bus: Arc<dyn Bus>) {
        if let Some(edge) = self.node.edge_mut() {
            edge.set_bus(Some(bus));
        }
    }

    pub fn set_control(&mut self, control: Arc<Control>, on_loop: OnLoop) {
        self.outside.peers.set_supervisor(control);
        self.control = Some(on_loop);
    }

    /// Runs until it is stopped or fails.
    pub fn run(mut self, every_turn: impl FnMut(&Node)) -> Result<(), LoopError> {
        let result = self.turns(Events::with_capacity(1024), every_turn);
        self.shut_down();
        result
    }

    fn turns(&mut self, mut events: Events, mut every_turn: impl FnMut(&Node)) -> Result<(), LoopError> {
        let mut leaving: Option<StdInstant> = None;
        while leaving.is_none_or(|end| self.is_leaving(end)) && !self.handle.abort.load(Ordering::SeqCst) {
            self.poll(&mut events, self.timeout())?;
            // Taken first, so that a job runs after any reload that preceded it.
            let jobs = self.control.as_ref().map(OnLoop::take_jobs).unwrap_or_default();
            self.apply_reload();
            self.gather(&events);
            self.one_turn(jobs, leaving.is_some());
            self.update_report(leaving.is_some());
            every_turn(&self.node);
            if let Some(why) = self.outside.stopped {
                return Err(LoopError::Replica(why));
            }
            if self.outside.gateway.as_ref().is_some_and(Gateway::has_failed) {
                return Err(LoopError::Gateway);
            }
            if leaving.is_none() && self.handle.stop.load(Ordering::SeqCst) {
                leaving = Some(StdInstant::now() + LEAVING);
                self.node.give_up_lead(&mut self.outside);
                self.outside.peers.flush();
                if let Some(edge) = self.node.edge_mut() {
                    edge.begin_drain(self.outside.now, self.drain);
                }
            }
        }
        Ok(())
    }

    /// Whether a stopping node still has a leader transfer or clients to finish with.
    fn is_leaving(&self, transfer_end: StdInstant) -> bool {
        (self.node.is_handing_over() && StdInstant::now() < transfer_end)
            || self.node.edge().is_some_and(|edge| !edge.is_drained())
    }

    fn poll(&mut self, events: &mut Events, timeout: Duration) -> Result<(), LoopError> {
        match self.poll.poll(events, Some(timeout)) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(LoopError::Poll(error)),
            _ => Ok(()),
        }
    }

    fn timeout(&self) -> Duration {
        if self.reported.is_none() {
            return Duration::ZERO;
        }
        let mono = read_clocks(self.outside.started).mono;
        let node = self.node.deadline().map(|at| at.since(mono));
        let clients = self.outside.gateway.as_ref().and_then(Gateway::deadline);
        let sockets = self.outside.peers.deadline().into_iter().chain(clients).min();
        let sockets = sockets.map(|at| at.saturating_duration_since(StdInstant::now()));
        // The edge learns soon what its sockets took, together with whatever else arrives.
        let drained = (!self.turn.events.is_empty()).then_some(Duration::from_millis(1));
        node.into_iter().chain(sockets).chain(drained).fold(REPORT_EVERY, Duration::min)
    }

    fn apply_reload(&mut self) {
        let reload = self.handle.reload.lock().expect("nothing panics with the lock").take();
        let Some(Reload { peers, tokens, edge: options }) = reload else { return };
        if let Some((credentials, targets)) = peers {
            self.set_receipt_key(credentials.clone());
            self.outside.peers.reconfigure(credentials, targets);
        }
        let count = self.node.edge().map(|_| tokens.len());
        if let Some((edge, gateway)) = self.node.edge_mut().zip(self.outside.gateway.as_ref()) {
            edge.set_tokens(tokens);
            if let Some(options) = options {
                options.apply(edge);
                self.webhooks.configure(&options.webhooks, edge);
                gateway.reconfigure(options.gateway);
                self.drain = options.drain;
            }
        }
        tracing::info!(tokens = count, "configuration reloaded");
    }

    fn gather(&mut self, events: &Events) {
        let Outside { peers, gateway, .. } = &mut self.outside;
        for event in events {
            match (event.token(), &mut *gateway) {
                (PEERS, _) => peers.incoming(),
                (Token(gateway::FIRST_TOKEN..), Some(gateway)) => gateway.ready(event),
                (Token(token @ peers::FIRST_TOKEN..peers::LAST_TOKEN), _) => peers.ready(token),
                _ => {}
            }
        }
        peers.tick(self.poll.registry());
        peers.take_arrived(&mut self.arrived);
        if let Some((gateway, edge)) = gateway.as_mut().zip(self.node.edge_mut()) {
            gateway.begin_turn(&mut self.turn);
            self.turn.announce(edge);
            self.webhooks.collect(edge);
        }
    }

    /// Hands everything that arrived to the node, and carries out its effects.
    fn one_turn(&mut self, jobs: Vec<Job>, is_stopping: bool) {
        self.outside.now = read_clocks(self.outside.started);
        self.run_jobs(jobs, is_stopping);
        let mut stored: Vec<(FileId, Completion)> = Vec::new();
        for (file, disk) in &self.outside.disks {
            stored.extend(disk.completions().into_iter().map(|completion| (*file, completion)));
        }
        let stored = stored
            .into_iter()
            .map(|(file, (token, result))| NodeEvent::Replica(file, Event::Stored { token, result }));
        let arrived = self.arrived.drain(..).flat_map(|arrived| peer_events(&self.files, arrived)).flatten();
        let from_clients = self.turn.edge_events().map(NodeEvent::Edge);
        self.node.turn(&mut self.outside, stored.chain(arrived).chain(from_clients));
        if let Some((gateway, edge)) = self.outside.gateway.as_mut().zip(self.node.edge_mut()) {
            let ended = self.turn.events.iter().filter(|(_, event)| *event == ClientEvent::InputEnded);
            ended.for_each(|(connection, _)| edge.input_ended(*connection));
            gateway.end_turn(&mut self.turn, |connection| edge.accepts_input(connection));
            self.webhooks.start(edge);
        }
        if let Some(control) = &mut self.control {
            control.after_turn(&mut self.node, &mut self.outside);
        }
    }

    fn run_jobs(&mut self, jobs: Vec<Job>, is_stopping: bool) {
        let Some(control) = &mut self.control else { return };
        control.is_stopping = is_stopping;
        for effect in control.run(jobs, &mut self.node, &mut self.outside.peers, self.outside.now) {
            match effect {
                EdgeEffect::Client { to, bytes } => self.outside.clients().send(to, bytes),
                EdgeEffect::Close { to, why } => self.outside.clients().close(to, why),
                EdgeEffect::Send { .. } => unreachable!("jobs only close connections"),
            }
        }
    }

    fn update_report(&mut self, is_stopping: bool) {
        let behind =
            self.monitor.after_turn(&self.node, self.outside.now.mono, self.outside.started.elapsed());
        let problems =
            [metrics::not_ready(&self.node, self.ping).or(behind), metrics::edge_not_ready(&self.node)];
        let is_draining = self.control.as_ref().is_some_and(OnLoop::is_draining);
        let problems = if is_draining { [Some("the node is drained"); 2] } else { problems };
        let problems = if is_stopping { [Some("the node is stopping"); 2] } else { problems };
        if self.reported.is_some_and(|(at, before)| before == problems && at.elapsed() < REPORT_EVERY) {
            return;
        }
        let (now, mut report) =
            (StdInstant::now(), self.report.lock().expect("nothing panics with the lock"));
        self.reported = Some((now, problems));
        (report.at, [report.not_ready, report.edge_not_ready]) = (Some(now), problems);
        report.metrics = Some(Arc::new(self.monitor.collect(&self.node, &self.outside.peers, self.ping)));
    }

    /// Sends clients away, and lets the disks finish.
    fn shut_down(&mut self) {
        self.update_report(true);
        self.node.shutdown(&mut self.outside);
        if let Some(gateway) = self.outside.gateway.take() {
            gateway.stop(&mut self.poll, GOODBYE);
        }
        self.outside.disks.values_mut().for_each(Disk::stop);
    }
}

/// A frame goes to its receiver. The loss of a replica concerns our replica of its shard, and the edge.
fn peer_events<'a>(files: &BTreeMap<Address, FileId>, arrived: Arrived) -> [Option<NodeEvent<'a>>; 2] {
    match arrived {
        Arrived::Frame { from, to, frame } => match files.get(&to) {
            Some(file) => [Some(NodeEvent::Replica(*file, Event::Received { from, frame })), None],
            None => [Some(NodeEvent::Edge(EdgeEvent::Received { from, frame })), None],
        },
        Arrived::Reset(peer) => {
            let ours = files.iter().find(|(address, _)| {
                matches!((**address, peer), (Address::Replica { shard, .. }, Address::Replica { shard: of, .. }) if shard == of)
            });
            let for_replica = ours.map(|(_, file)| NodeEvent::Replica(*file, Event::PeerReset(peer)));
            [for_replica, Some(NodeEvent::Edge(EdgeEvent::PeerReset(peer)))]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loop_that_cannot_poll_fails_with_the_cause() {
        let mut reactor = Reactor::new(PeerOptions::default(), SharedReport::default()).unwrap();
        // The operating system refuses to wait for zero events.
        let error = reactor.turns(Events::with_capacity(0), |_| panic!("no turn")).unwrap_err();
        assert!(error.to_string().starts_with("cannot poll its sockets: "), "{error}");
    }
}
