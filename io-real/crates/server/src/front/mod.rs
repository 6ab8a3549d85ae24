//! The side of a node that faces clients: the edge, with its gateway and webhooks. [`host`] gives it a thread.

pub(crate) mod host;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::{Poll, Registry, Waker};
use tigerchat_core::clock::ClockState;
use tigerchat_core::edge::Edge;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::{
    Clients, Clock, DiskOp, EdgeEffect, EdgeEvent, Fatal, FileId, Io, Network, Storage,
};
use tigerchat_core::node::{Node, NodeEvent};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{Address, Now, ShardId};
use tigerchat_core::wire::frame::Frame;
use tigerchat_gateway::turn::{ClientEvent, Turn};
use tigerchat_gateway::{Gateway, Listeners};
use tigerchat_node::admin::{EdgeProbes, SharedReport};
use tigerchat_node::edge_options::EdgeOptions;
use tigerchat_runtime::net::objects::removals::Removals;
use tigerchat_runtime::net::webhooks::Senders;

use crate::mailbox::Item;
use crate::outside::{REPORT_EVERY, monotonic, read_time};
use crate::services::Services;

/// How long clients get to read their last frames when the loop ends.
const GOODBYE: Duration = Duration::from_millis(500);
/// The edge learns at once of this many completed writes, which costs less than another wake-up.
const FEW_WRITES: usize = 32;
/// It learns of more within this time, together with whatever else arrives.
const WRITES_REPORTED: Duration = Duration::from_millis(1);
/// The time between two slices of fan-out while the sockets have a backlog, behind which every reply would wait.
const BACKLOG_PAUSE: Duration = Duration::from_millis(2);

/// What the edge has for the links.
#[derive(Debug)]
enum Output {
    Frame { from: Address, to: Address, frame: Frame },
    Members(ShardId, Box<Members>),
}

impl Item for Output {
    fn may_be_lost(&self) -> bool {
        matches!(self, Self::Frame { .. })
    }
}

#[derive(Debug)]
pub(crate) struct Front {
    pub(crate) services: Services,
    /// It has the edge and no replica.
    node: Node,
    io: EdgeIo,
    started: Instant,
    turn: Turn,
    webhooks: Senders,
    removals: Removals,
    /// The time over which a stopping edge disconnects its clients.
    drain: Duration,
    /// A socket is ready, another thread has woken the loop, or the edge was changed.
    has_input: bool,
    /// A turn has run since the sockets were written.
    has_output: bool,
    is_refused: bool,
}

#[derive(Debug)]
struct EdgeIo {
    now: Now,
    clock: ClockState,
    gateway: Gateway,
    outputs: Vec<Output>,
}

/// What a [`Front`] starts with.
pub(crate) struct Plan {
    pub(crate) edge: Edge,
    pub(crate) listeners: Listeners,
    pub(crate) options: EdgeOptions,
    pub(crate) report: SharedReport,
    pub(crate) started: Instant,
}

impl Front {
    fn new(plan: Plan, registry: &Registry, waker: &Arc<Waker>) -> io::Result<Self> {
        let Plan { edge, listeners, options, report, started } = plan;
        let probes = Box::new(EdgeProbes(report));
        let gateway =
            Gateway::start(listeners, options.gateway.clone(), options.loops, probes, registry, waker)?;
        let (now, clock) = read_time(started);
        let mut front = Self {
            services: Services::default(),
            node: Node::new(),
            io: EdgeIo { now, clock, gateway, outputs: Vec::new() },
            started,
            turn: Turn::default(),
            webhooks: Senders::new(Arc::clone(waker)),
            removals: Removals::new(Arc::clone(waker)),
            drain: Duration::ZERO,
            has_input: true,
            has_output: false,
            is_refused: false,
        };
        front.node.set_edge(edge);
        front.configure(options);
        Ok(front)
    }

    pub(crate) fn configure(&mut self, options: EdgeOptions) {
        let edge = edge_of(&mut self.node);
        options.apply(edge);
        self.services.configure(&options);
        self.webhooks.configure(&options.webhooks, edge);
        self.services.store = self.removals.configure(options.attachments.map(|(_, store)| store));
        self.io.gateway.reconfigure(options.gateway);
        self.drain = options.drain;
    }

    pub(crate) fn edge(&self) -> &Edge {
        self.node.edge().expect("set at the start")
    }

    /// The edge, and the time for calls to it. The main loop's time may be before the edge's last turn.
    pub(crate) fn edge_mut(&mut self) -> (&mut Edge, Now) {
        (edge_of(&mut self.node), read_time(self.started).0)
    }

    pub(crate) fn begin_drain(&mut self) {
        let (drain, (edge, now)) = (self.drain, self.edge_mut());
        edge.begin_drain(now, drain);
    }

    /// Carries out the effects of closing connections between turns.
    pub(crate) fn close(&mut self, effects: Vec<EdgeEffect>) {
        for effect in effects {
            match effect {
                EdgeEffect::Client { to, bytes } => self.io.gateway.send(to, bytes),
                EdgeEffect::Close { to, why } => self.io.gateway.close(to, why),
                EdgeEffect::Send { .. } => unreachable!("closing a connection sends no frame"),
            }
        }
    }

    fn ready(&mut self, event: &Event) {
        self.has_input = true;
        self.io.gateway.ready(event);
    }

    /// How long its loop may sleep.
    fn timeout(&self) -> Duration {
        if self.has_input {
            return Duration::ZERO;
        }
        let edge = self.node.deadline().map(|at| at.since(monotonic(self.started)));
        let sockets = self.io.gateway.deadline().map(|at| at.saturating_duration_since(Instant::now()));
        let writes = (!self.turn.events.is_empty()).then_some(WRITES_REPORTED);
        [edge, sockets, writes].into_iter().flatten().fold(REPORT_EVERY, Duration::min)
    }

    /// Collects the input of clients, webhooks and the store.
    fn read(&mut self) {
        let (edge, mut effects) = (edge_of(&mut self.node), Vec::new());
        self.has_input = false;
        self.io.gateway.begin_turn(&mut self.turn);
        self.turn.announce(edge);
        self.webhooks.collect(edge);
        self.removals.collect(edge);
        self.services.disconnect_withdrawn(edge, self.started, &mut effects);
        self.close(effects);
    }

    /// Gives the edge what was read, and the events of the links.
    fn run_turn(&mut self, events: &mut Vec<EdgeEvent<'static>>) {
        (self.io.now, self.io.clock) = read_time(self.started);
        let of_links: std::vec::Drain<'_, EdgeEvent<'_>> = events.drain(..);
        self.node.turn(&mut self.io, of_links.chain(self.turn.edge_events()).map(NodeEvent::Edge));
        let edge = edge_of(&mut self.node);
        let ended = self.turn.events.iter().filter(|(_, event)| *event == ClientEvent::InputEnded);
        ended.for_each(|(connection, _)| edge.input_ended(*connection));
        self.io.gateway.end_turn(&mut self.turn, |connection| edge.accepts_input(connection));
        self.webhooks.start(edge);
        self.removals.start(edge);
        self.has_output = true;
        match (std::mem::replace(&mut self.is_refused, edge.is_refused()), self.is_refused) {
            (false, true) => tracing::warn!("{}", ErrorCode::TooManyEdges),
            (true, false) => tracing::info!("the shard has a session for this edge now"),
            _ => {}
        }
    }

    fn write(&mut self) {
        self.io.gateway.write(&mut self.turn);
        if (1..=FEW_WRITES).contains(&self.turn.events.len()) {
            self.run_turn(&mut Vec::new());
            self.io.gateway.write(&mut self.turn);
        }
        self.has_output = false;

        let pause = if self.io.gateway.has_backlog() { BACKLOG_PAUSE } else { Duration::ZERO };
        edge_of(&mut self.node).set_slice_pause(pause);
    }

    /// Sends the clients away. `poll` is the one that their sockets are registered with.
    fn stop(mut self, poll: &mut Poll) {
        (self.io.now, self.io.clock) = read_time(self.started);
        self.node.shutdown(&mut self.io);
        self.io.gateway.stop(poll, GOODBYE);
    }
}

fn edge_of(node: &mut Node) -> &mut Edge {
    node.edge_mut().expect("set at the start")
}

impl Clock for EdgeIo {
    fn now(&self) -> Now {
        self.now
    }

    fn clock_state(&self) -> Option<ClockState> {
        Some(self.clock)
    }
}

impl Network for EdgeIo {
    fn send(&mut self, from: Address, to: Address, frame: Frame) {
        self.outputs.push(Output::Frame { from, to, frame });
    }
}

impl Storage for EdgeIo {
    fn submit(&mut self, _: FileId, _: DiskOp) {
        unreachable!("an edge has no file")
    }

    fn turn_ended(&mut self) {}
}

impl Io for EdgeIo {
    fn clients(&mut self) -> &mut dyn Clients {
        &mut self.gateway
    }

    fn members_changed(&mut self, shard: ShardId, members: &Members) {
        self.outputs.push(Output::Members(shard, Box::new(members.clone())));
    }

    fn stop(&mut self, _: FileId, _: Fatal) {
        unreachable!("an edge has no file")
    }
}
