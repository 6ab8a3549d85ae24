//! Connections between users and edges.
//!
//! Invariant: a connection delivers its bytes once and in order, or it breaks. A break loses what is in
//! flight, except perhaps the start of one message to the user. Each side learns of it independently, so the
//! connection may be half open for a while.
//!
//! An edge never receives partial messages, because `io-real` reassembles frames, lines and requests. It is
//! notified of how many of its bytes have been sent.

use std::collections::BTreeMap;
use std::time::Duration;

use tigerchat_core::io::Transport;
use tigerchat_core::types::{ConnectionId, Instant};

use crate::observe::history::clients::ClientEvent;
use crate::workload::users::Input;
use crate::world::network::Place;
use crate::world::process::Inbound;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// A message in flight on a connection.
#[derive(Debug)]
pub struct Crossing {
    pub(crate) connection: ConnectionId,
    what: InTransit,
}

#[derive(Debug)]
enum InTransit {
    /// To the edge.
    Connect,
    Input(Vec<u8>),
    HungUp,
    /// To the user.
    Accepted,
    Bytes(Vec<u8>),
    Closed,
}

#[derive(Debug)]
struct Connection {
    user: usize,
    transport: Transport,
    edge: Place,
    /// The life of the edge that was dialed.
    life: u64,
    latency: Duration,
    /// The time that the user takes to read one byte.
    per_byte: Duration,
    /// The user read slowly when it connected.
    was_slow: bool,
    user_holds: bool,
    edge_holds: bool,
    /// The connection is broken. Only close notifications arrive.
    broken: bool,
    /// It broke in mid-message, so the user gets part of the next one.
    in_part: bool,
    last_to_edge: Instant,
    last_to_user: Instant,
}

/// All connections that a user or an edge still holds.
#[derive(Debug)]
pub struct Connections {
    open: BTreeMap<ConnectionId, Connection>,
    /// The user of every connection so far. Their ids count from 1.
    dialed_by: Vec<usize>,
    /// `None` gives fixed latencies.
    random: Option<Random>,
}

impl Connections {
    /// Without `random`, all connections behave alike.
    #[must_use]
    pub fn new(random: Option<Random>) -> Self {
        Self { open: BTreeMap::new(), dialed_by: Vec::new(), random }
    }

    /// Whether the edge has accepted the connection and not closed it.
    #[must_use]
    pub fn edge_holds(&self, id: ConnectionId) -> bool {
        self.open.get(&id).is_some_and(|connection| connection.edge_holds)
    }

    /// The edge that serves a connection.
    #[must_use]
    pub(crate) fn edge_of(&self, id: ConnectionId) -> Option<Place> {
        self.open.get(&id).map(|connection| connection.edge)
    }

    /// The connections that an edge holds.
    pub(crate) fn held_by(&self, edge: Place) -> impl Iterator<Item = ConnectionId> {
        self.open.iter().filter(move |(_, it)| it.edge == edge && it.edge_holds).map(|(id, _)| *id)
    }

    /// The user that opened a connection, even one that has ended.
    pub(crate) fn user_of(&self, id: ConnectionId) -> Option<usize> {
        self.dialed_by.get(usize::try_from(id.0.checked_sub(1)?).ok()?).copied()
    }

    /// Whether an edge has yet to learn that a client is gone.
    #[must_use]
    pub fn has_ghosts(&self) -> bool {
        self.open.values().any(|connection| connection.edge_holds && !connection.user_holds)
    }

    /// Makes all readers fast. Data already in flight keeps its order.
    pub(crate) fn heal(&mut self) {
        self.open.values_mut().for_each(|connection| connection.per_byte = Duration::ZERO);
    }

    fn micros(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_micros(self.random.as_mut().map_or(least, |random| random.within(least..=most)))
    }

    fn chance(&mut self, of: Ppm) -> bool {
        self.random.as_mut().is_some_and(|random| random.chance(of))
    }

    fn drop_if_unheld(&mut self, id: ConnectionId) {
        if self.open.get(&id).is_some_and(|connection| !connection.user_holds && !connection.edge_holds) {
            self.open.remove(&id);
        }
    }
}

impl World<'_> {
    /// A user dials an edge.
    pub(crate) fn dial(&mut self, user: usize, edge: Place, transport: Transport) -> ConnectionId {
        self.connections.dialed_by.push(user);
        let id = ConnectionId(self.connections.dialed_by.len() as u64);
        let latency = self.connections.micros(100, 2_000);
        let per_byte = if !self.healed && self.connections.chance(self.drawn.slow_readers) {
            self.connections.micros(5, 50)
        } else {
            Duration::ZERO
        };
        let connection = Connection {
            user,
            transport,
            edge,
            life: self.processes[edge].life,
            latency,
            per_byte,
            was_slow: !per_byte.is_zero(),
            user_holds: true,
            edge_holds: false,
            broken: false,
            in_part: false,
            last_to_edge: self.now,
            last_to_user: self.now,
        };
        self.connections.open.insert(id, connection);
        self.send_to_edge(id, InTransit::Connect);
        id
    }

    /// Sends a frame's payload, or a line without its terminator, to the edge.
    pub(crate) fn send_input(&mut self, id: ConnectionId, bytes: Vec<u8>) {
        self.send_to_edge(id, InTransit::Input(bytes));
    }

    /// The user closes the connection.
    pub(crate) fn hang_up(&mut self, id: ConnectionId) {
        self.send_to_edge(id, InTransit::HungUp);
        if let Some(connection) = self.connections.open.get_mut(&id) {
            connection.user_holds = false;
        }
        self.connections.drop_if_unheld(id);
    }

    /// Sends bytes from an edge to a client.
    pub(crate) fn write_to_user(&mut self, place: Place, id: ConnectionId, bytes: Vec<u8>) {
        if self.connections.open.get(&id).is_some_and(|connection| connection.edge == place) {
            self.send_to_user(id, InTransit::Bytes(bytes));
        }
    }

    pub(crate) fn close_from_edge(&mut self, place: Place, id: ConnectionId) {
        let Some(connection) = self.connections.open.get_mut(&id) else { return };
        if connection.edge == place {
            connection.edge_holds = false;
            let healthy = connection.user_holds && !connection.broken && !connection.was_slow;
            let user = self.users.users[connection.user].id;
            if let Some(code) = self.processes[place].close_code(id) {
                self.observe_client(ClientEvent::Closed { user, code, healthy });
            }
            self.send_to_user(id, InTransit::Closed);
        }
    }

    /// Closes the connections of an edge whose process has ended.
    pub(crate) fn edge_gone(&mut self, place: Place) {
        let held = self.connections.open.iter().filter(|(_, connection)| connection.edge == place);
        let held: Vec<ConnectionId> = held.map(|(id, _)| *id).collect();
        for id in held {
            if let Some(connection) = self.connections.open.get_mut(&id) {
                connection.edge_holds = false;
            }
            self.send_to_user(id, InTransit::Closed);
            self.connections.drop_if_unheld(id);
        }
    }

    /// Breaks a connection. Each side learns of it later, the edge possibly much later.
    pub(crate) fn break_connection(&mut self, id: ConnectionId) {
        let in_part = self.connections.chance(self.drawn.in_part);
        let Some(connection) = self.connections.open.get_mut(&id).filter(|one| !one.broken) else { return };
        (connection.broken, connection.in_part) = (true, in_part);
        let late = self.connections.chance(self.drawn.half_open);
        let edge_learns = self.connections.micros(0, if late { 3_000_000 } else { 20_000 });
        let user_learns = self.connections.micros(0, 200_000);
        let crossing = |what| Event::Crossing(Crossing { connection: id, what });
        self.schedule(self.now.after(edge_learns), crossing(InTransit::HungUp));
        self.schedule(self.now.after(user_learns), crossing(InTransit::Closed));
    }

    pub(crate) fn break_connections(&mut self, edge: Place) {
        Vec::from_iter(self.connections.held_by(edge)).into_iter().for_each(|id| self.break_connection(id));
    }

    /// Delivers a message at the other end.
    pub(crate) fn cross(&mut self, crossing: Crossing) {
        let Crossing { connection: id, what } = crossing;
        match what {
            InTransit::Connect | InTransit::Input(_) | InTransit::HungUp => self.arrive_at_edge(id, what),
            InTransit::Accepted | InTransit::Bytes(_) | InTransit::Closed => self.arrive_at_user(id, what),
        }
        self.connections.drop_if_unheld(id);
    }

    fn arrive_at_edge(&mut self, id: ConnectionId, what: InTransit) {
        let place =
            self.connections.open.get(&id).filter(|_| matches!(what, InTransit::Connect)).map(|it| it.edge);
        let is_early = place.is_some_and(|place| self.is_terminal_early(place, id));
        let Some(connection) = self.connections.open.get_mut(&id) else { return };
        let place = connection.edge;
        let listens = self.processes[place].is_up() && self.processes[place].life == connection.life;
        let is_unverified =
            || self.processes[place].clock.as_ref().is_some_and(|clock| clock.borrow().is_unverified());
        match what {
            InTransit::Connect if connection.broken => {}
            InTransit::Connect if listens && !is_early && !is_unverified() => {
                connection.edge_holds = true;
                let transport = connection.transport;
                self.choose_encoding(place, id);
                self.inform(place, Inbound::Opened { connection: id, transport });
                self.send_to_user(id, InTransit::Accepted);
            }
            // The edge is down, so the connection is refused.
            InTransit::Connect => self.send_to_user(id, InTransit::Closed),
            InTransit::Input(bytes) if connection.edge_holds && !connection.broken && listens => {
                self.inform(place, Inbound::Said { connection: id, bytes });
            }
            InTransit::HungUp => {
                let held = std::mem::take(&mut connection.edge_holds);
                if held && listens {
                    self.inform(place, Inbound::Closed { connection: id });
                }
            }
            _ => {}
        }
    }

    fn arrive_at_user(&mut self, id: ConnectionId, what: InTransit) {
        let Some(connection) = self.connections.open.get_mut(&id) else { return };
        let (user, place) = (connection.user, connection.edge);
        let listens = self.processes[place].is_up() && self.processes[place].life == connection.life;
        match what {
            InTransit::Accepted if connection.user_holds && !connection.broken => {
                self.on_input(user, id, Input::Opened);
            }
            InTransit::Bytes(mut bytes) if connection.user_holds => {
                if std::mem::take(&mut connection.in_part) {
                    bytes.truncate(bytes.len() / 2);
                } else if connection.broken {
                    return;
                }
                if connection.edge_holds && listens {
                    self.inform(place, Inbound::Drained { connection: id, bytes: bytes.len() });
                }
                self.on_input(user, id, Input::Bytes(&bytes));
            }
            InTransit::Closed if std::mem::take(&mut connection.user_holds) => {
                self.on_input(user, id, Input::Closed);
            }
            _ => {}
        }
    }

    fn send_to_edge(&mut self, id: ConnectionId, what: InTransit) {
        let jitter = self.connections.micros(0, 300);
        let Some(connection) = self.connections.open.get_mut(&id) else { return };
        let at = self.now.after(connection.latency + jitter).max(connection.last_to_edge);
        connection.last_to_edge = at;
        self.schedule(at, Event::Crossing(Crossing { connection: id, what }));
    }

    fn send_to_user(&mut self, id: ConnectionId, what: InTransit) {
        let jitter = self.connections.micros(0, 300);
        let Some(connection) = self.connections.open.get_mut(&id) else { return };
        let len = if let InTransit::Bytes(bytes) = &what { bytes.len() } else { 0 };
        let reading = connection.per_byte * u32::try_from(len).expect("bytes of one turn");
        let at = self.now.after(connection.latency + jitter).max(connection.last_to_user).after(reading);
        connection.last_to_user = at;
        self.schedule(at, Event::Crossing(Crossing { connection: id, what }));
    }
}
