//! The paths from clients and relays to their sockets at the regions' edges.
//!
//! Invariant: as with TCP, frames arrive in order. A cut link holds them until it is mended, also after their sender has
//! crashed.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::types::{ClusterId, ConnectionId, Instant};

use super::{OWN, Relays, TENANT, peer};
use crate::observe::global::{GlobalEvent, REGIONS};
use crate::world::World;
use crate::world::sockets::{SocketInput, signed_token};

/// The id of a connection's `connect` command.
pub(super) const CONNECT: u64 = 1;
const PING: &str = "{}";
/// As in the relay: how long an edge may be silent, or without its shards.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The errors by which the relay recognizes an edge without its shards.
const SHARD_ERRORS: [&str; 6] =
    ["no_leader", "outcome_unknown", "behind", "going_away", "too_many_edges", "wrong_shard"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PipeId(u64);

/// One direction between two regions.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Route {
    pub(super) delay: Duration,
    pub(super) cut_until: Instant,
}

/// Frames with the time of their sending. `None` ends the connection.
#[derive(Debug, Default)]
struct InFlight(VecDeque<(Instant, Option<String>)>);

impl InFlight {
    fn next_at(&self, route: Route) -> Option<Instant> {
        self.0.front().map(|(sent, _)| sent.after(route.delay).max(route.cut_until))
    }

    fn take(&mut self, now: Instant, route: Route) -> Option<Option<String>> {
        self.next_at(route).filter(|at| *at <= now)?;
        self.0.pop_front().map(|(_, frame)| frame)
    }
}

#[derive(Debug, Default)]
struct Pipe {
    /// The client's region, and the edge's.
    from: usize,
    to: usize,
    /// It is opened when the first frame arrives.
    socket: Option<ConnectionId>,
    /// The cluster id that its login has named.
    cluster: Option<ClusterId>,
    /// The peer at its end has been restored since.
    is_orphaned: bool,
    /// The client has closed it, and reads no more.
    is_closed: bool,
    received_at: Instant,
    lacks_shard_since: Option<Instant>,
    to_edge: InFlight,
    to_client: InFlight,
}

#[derive(Debug, Default)]
pub(super) struct Wan {
    pub(super) routes: [[Route; REGIONS.len()]; REGIONS.len()],
    pipes: BTreeMap<PipeId, Pipe>,
    opened: u64,
}

impl Wan {
    pub(super) fn next_arrival(&self) -> Option<Instant> {
        let arrivals = self.pipes.values().flat_map(|pipe| {
            let at_client = pipe.to_client.next_at(self.routes[pipe.to][pipe.from]);
            [pipe.to_edge.next_at(self.routes[pipe.from][pipe.to]), at_client.filter(|_| !pipe.is_closed)]
        });
        arrivals.flatten().min()
    }
}

impl Pipe {
    fn collect(&mut self, now: Instant, world: &mut World<'_>) {
        while let Some(input) = self.socket.and_then(|it| world.read_socket(it)) {
            match input {
                SocketInput::Opened => {}
                SocketInput::Frame(frame) => self.to_client.0.push_back((now, Some(frame))),
                SocketInput::Closed => self.to_client.0.push_back((now, None)),
            }
        }
    }

    fn deliver(&mut self, frame: Option<String>, world: &mut World<'_>, user: usize) {
        let socket = *self.socket.get_or_insert_with(|| {
            let edge = world.some_edge();
            world.open_socket(user, edge)
        });
        match frame {
            Some(frame) => world.write_socket(socket, frame),
            None => world.close_socket(socket),
        }
    }

    /// Takes a frame for the client. Returns whether the client keeps the connection.
    fn examine(&mut self, now: Instant, frame: &Value) -> bool {
        if let Some(cluster) = frame["connect"]["cluster"].as_str() {
            self.cluster = Some(ClusterId(u128::from_str_radix(cluster, 16).expect("it is hexadecimal")));
        }
        if frame["id"].is_null() {
            return frame["push"]["going_away"].is_null();
        }

        let error = &frame["error"]["name"];
        let lacks_shard = frame["changes"]["partial"] == true || SHARD_ERRORS.iter().any(|it| error == it);
        self.lacks_shard_since = lacks_shard.then(|| self.lacks_shard_since.unwrap_or(now));
        self.lacks_shard_since.is_none_or(|since| now.since(since) <= TIMEOUT)
    }
}

impl Relays {
    pub(super) fn open_pipe(&mut self, from: usize, to: usize) -> PipeId {
        self.wan.opened += 1;
        let id = PipeId(self.wan.opened);
        self.wan.pipes.insert(id, Pipe { from, to, received_at: self.now, ..Pipe::default() });
        id
    }

    /// Logs in with a token that has these claims.
    pub(super) fn connect(&mut self, from: usize, to: usize, claims: Value) -> PipeId {
        let id = self.open_pipe(from, to);
        let login = json!({"id": CONNECT, "connect": {"token": signed_token(TENANT, claims)}});
        self.send(id, Some(login.to_string()));
        id
    }

    /// With `None`, the client closes the connection.
    pub(super) fn send(&mut self, id: PipeId, frame: Option<String>) {
        let pipe = self.wan.pipes.get_mut(&id).expect("it is open");
        pipe.is_closed = frame.is_none();
        pipe.to_edge.0.push_back((self.now, frame));
    }

    /// The next frame other than a ping, parsed and as text, or `Some(None)` if the connection has ended or is given up.
    pub(super) fn receive(&mut self, id: PipeId) -> Option<Option<(Value, String)>> {
        loop {
            let pipe = self.wan.pipes.get_mut(&id).expect("it is open");
            let Some(arrival) = pipe.to_client.take(self.now, self.wan.routes[pipe.to][pipe.from]) else {
                return (self.now.since(pipe.received_at) > TIMEOUT).then_some(None);
            };
            pipe.received_at = self.now;

            let Some(text) = arrival else { return Some(None) };
            if text != PING {
                let frame = serde_json::from_str(&text).expect("it is JSON");
                return Some(pipe.examine(self.now, &frame).then_some((frame, text)));
            }
            self.send(id, Some(text));
        }
    }

    /// Records what an edge has answered about a room, unless it was that of a peer before its restore.
    pub(super) fn record_answer(&mut self, id: PipeId, room: &str, event: GlobalEvent) {
        let Pipe { to: region, cluster, is_orphaned, .. } = self.wan.pipes[&id];
        if let Some(cluster) = cluster.filter(|_| !is_orphaned) {
            let event = self.copies(region).borrow_mut().attribute(room, cluster, event);
            self.record(region, event);
        }
    }

    pub(super) fn close_connections_to(&mut self, peer: usize) {
        for pipe in self.wan.pipes.values_mut().filter(|it| it.to == peer) {
            pipe.is_orphaned = true;
            pipe.to_client.0.push_back((self.now, None));
        }
    }

    pub(super) fn close_own_sockets(&mut self, own: &mut World<'_>) {
        let pipes = std::mem::take(&mut self.wan.pipes).into_values();
        pipes
            .filter(|it| it.to == OWN)
            .filter_map(|it| it.socket)
            .for_each(|socket| own.close_socket(socket));
    }

    /// Takes what the edges have sent.
    pub(super) fn collect_frames(&mut self, own: &mut World<'_>) {
        for pipe in self.wan.pipes.values_mut().filter(|it| !it.is_orphaned) {
            match self.peers.get_mut(&pipe.to) {
                Some(peer) => pipe.collect(self.now, &mut peer.world),
                None => pipe.collect(self.now, own),
            }
        }
    }

    /// Gives the edges what has reached their regions.
    pub(super) fn deliver_frames(&mut self, own: &mut World<'_>, user: usize) {
        self.wan.pipes.retain(|_, pipe| {
            while let Some(frame) = pipe.to_edge.take(self.now, self.wan.routes[pipe.from][pipe.to]) {
                match self.peers.get_mut(&pipe.to) {
                    _ if pipe.is_orphaned => {}
                    Some(peer) => pipe.deliver(frame, &mut peer.world, peer::USER),
                    None => pipe.deliver(frame, own, user),
                }
            }
            !pipe.is_closed || !pipe.to_edge.0.is_empty()
        });
    }
}
