//! Simulated users: their calls, the replies that they receive, and the observations of both.
//!
//! They send the same bytes as real clients. Invariant: a call never changes its idempotency key. After a
//! timeout, a lost connection or a move to another edge, the user retries with it, and the history shows one
//! call.

mod replies;
mod requests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tigerchat_core::io::Transport;
use tigerchat_core::types::{ConnectionId, Instant, TenantId};
use tigerchat_core::wire::chat::Key;

pub(crate) use self::requests::{Mode, Request};
use crate::TENANT;
use crate::faults::{Drawn, Work};
use crate::observe::history::clients::ClientEvent;
use crate::observe::history::{Asked, CallId, UserId, Way, What};
use crate::observe::interner::Interner;
use crate::observe::situations::Situation;
use crate::workload::api::ApiClients;
use crate::workload::api::attachments::Store;
use crate::workload::applications::Applications;
use crate::workload::calls::ByCall;
use crate::workload::client_codec::{self, key_text};
use crate::workload::crowd::{Crowd, LOBBY};
use crate::workload::edge_options::EdgeOptions;
use crate::workload::erasures::Erasers;
use crate::workload::greed::Greed;
use crate::workload::keys::Keys;
use crate::workload::presence::{Roster, Style};
use crate::workload::reads::Readers;
use crate::workload::relays::Relays;
use crate::workload::tenants;
use crate::workload::views::Views;
use crate::workload::webhooks::Webhooks;
use crate::world::clock::wall;
use crate::world::connections::Connections;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};
use crate::world::sockets::Sockets;
use crate::world::{Event, World};

/// The timeout after which a user retries a call.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(400);
const CONNECT_ID: u32 = u32::MAX;
/// The most unanswered calls per user.
pub(crate) const IN_FLIGHT_MAX: u32 = 24;
/// Acknowledged publishes that a user keeps, to resend one much later.
const REMEMBERED: usize = 64;
/// The number of messages requested per page.
pub(crate) const PAGE: u32 = 8;
/// The share of reads that are linearizable.
const LINEARIZABLE: Ppm = 400_000;

/// All users of a run.
#[derive(Debug)]
pub struct Users {
    pub(crate) users: Vec<User>,
    /// The qualified names of the rooms that users publish to, by tenant.
    pub(crate) rooms: Vec<String>,
    calls: ByCall<Call>,
    /// Throttled calls that may now be resent.
    turn: Vec<CallId>,
    pub(crate) next_call: u64,
    work: Work,
    /// Calls that are still to be made.
    pub(crate) left: u32,
    /// Lines still to be sent. Line users do not wait for replies.
    lines: u32,
    /// The highest sequence number acknowledged to any user, by room.
    pub(crate) heads: BTreeMap<String, u64>,
    /// The generator of replies and page requests.
    readers: Readers,
    pub(crate) interner: Interner,
    pub(crate) erasers: Erasers,
    pub(crate) keys: Keys,
    pub(crate) applications: Applications,
    pub(crate) store: Option<Store>,
    pub(crate) crowd: Option<Crowd>,
    pub(crate) views: Option<Box<Views>>,
    pub(crate) api: Option<ApiClients>,
    pub(crate) greed: Option<Greed>,
    pub(crate) webhooks: Option<Webhooks>,
    pub(crate) edge_options: EdgeOptions,
    /// `None` also once it has ended.
    pub(crate) relays: Option<Box<Relays>>,
    pub(crate) sockets: Sockets,
    pub(crate) random: Random,
    pub operations: u64,
}

/// What kind of client a user has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Uses the full JSON protocol over WebSocket.
    App,
    /// Uses the line protocol and never retries.
    Line,
    /// Sends invalid requests.
    Hostile,
    /// Belongs to a crowd, and only subscribes.
    Visitor,
    /// Is a client of the reference model's workload.
    Model,
    /// Is a client session of a run with a directory.
    Resident,
    /// Uses the edge with the wrong shard map.
    Prober,
    /// Takes all that its shares allow.
    Greedy,
    /// Is a workload with its own client code, on [`Sockets`].
    Sockets,
}

#[derive(Debug)]
pub(crate) struct User {
    pub(crate) id: UserId,
    pub(crate) tenant: TenantId,
    pub(crate) name: String,
    pub(crate) kind: Kind,
    /// The connection to the edge that serves it.
    pub(crate) attachment: Option<Attachment>,
    /// The highest op whose effects it has seen. It sends this when it connects.
    pub(crate) floor: u64,
    pub(crate) in_flight: Vec<CallId>,
    pub(crate) subscriptions: BTreeMap<String, Subscription>,
    pub(crate) tracks_presence: bool,
    pub(crate) presence_style: Style,
    /// The users of each room with an active subscription, if it tracks presence.
    pub(crate) rosters: BTreeMap<String, Roster>,
    pub(crate) remembered: Vec<Message>,
    /// It knows that its rooms are open.
    opened: bool,
    pub(crate) breaks_at: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct Attachment {
    pub(crate) connection: ConnectionId,
    /// The edge has accepted the connection.
    pub(crate) open: bool,
    /// The bytes of an incomplete frame.
    partial: Vec<u8>,
    /// A line user is in its room.
    pub(crate) joined: bool,
}

/// What reaches a user over its connection.
#[derive(Debug)]
pub(crate) enum Input<'a> {
    Opened,
    Bytes(&'a [u8]),
    Closed,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Subscription {
    epoch: u64,
    pub(crate) next: u64,
    /// Active on the current connection.
    pub(crate) live: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(crate) call: CallId,
    pub(crate) room: String,
    pub(crate) key: Key,
    /// The message that it replies to, or 0.
    pub(crate) parent: u64,
    pub(crate) body: Vec<u8>,
}

#[derive(Clone, Debug)]
struct Call {
    user: usize,
    what: Request,
    asked: Instant,
    attempts: u32,
    /// It was sent on the current connection and is not answered yet.
    owed: bool,
    /// The edge throttled it. It is resent when another call of its kind completes.
    waits: bool,
    answered: bool,
}

impl User {
    pub(crate) fn new(id: u32, name: String, kind: Kind) -> Self {
        Self {
            id: UserId(id),
            tenant: TENANT,
            name,
            kind,
            attachment: None,
            floor: 0,
            in_flight: Vec::new(),
            subscriptions: BTreeMap::new(),
            tracks_presence: false,
            presence_style: Style::default(),
            rosters: BTreeMap::new(),
            remembered: Vec::new(),
            opened: true,
            breaks_at: None,
        }
    }

    fn is_connected(&self) -> bool {
        self.attachment.as_ref().is_some_and(|attachment| attachment.open)
    }
}

impl Users {
    #[must_use]
    pub fn new(drawn: &Drawn, seed: u64) -> Self {
        Self::sample(drawn, seed, false)
    }

    /// With `has_mix`, it samples none of the workloads that a mix can name.
    pub(crate) fn sample(drawn: &Drawn, seed: u64, has_mix: bool) -> Self {
        let work = drawn.work;
        let mut random = Random::new(seed, "users", 0);
        let mut kinds = vec![Kind::App; work.users.into()];
        kinds.extend(work.line.then_some(Kind::Line));
        kinds.extend(work.hostile.then_some(Kind::Hostile));
        let tenants = tenants::sample(drawn, seed);
        let user = |(id, kind): (u32, Kind)| {
            let (tenant, number) = if kind == Kind::App { (id % tenants, id / tenants) } else { (0, id) };
            User {
                tenant: tenants::nth(tenant),
                opened: kind != Kind::App,
                tracks_presence: kind == Kind::App,
                breaks_at: drawn.breaks.map(|mean| Instant(0).after(random.waiting(mean))),
                ..User::new(id, format!("user{number}"), kind)
            }
        };
        let mut users: Vec<User> = (0..).zip(kinds).map(user).collect();
        let rooms_of = |tenant| {
            (0..work.rooms).map(move |room| tenants::qualified(tenants::nth(tenant), &format!("room{room}")))
        };
        let keys = Keys::new(seed, users.len());
        let crowd = Crowd::sample(drawn, seed, &mut users);
        let edge_options = EdgeOptions::sample(drawn, seed, crowd.is_some());
        Style::sample_all(seed, edge_options, &mut users);
        let is_plain = crowd.is_none() && !has_mix && !drawn.is_large();
        let has_views = is_plain && Views::are_drawn(drawn, seed);
        let api = if is_plain && !has_views { ApiClients::sample(drawn, seed, &mut users) } else { None };
        let mut all = Self {
            webhooks: Webhooks::sample(drawn, seed, api.is_some()).filter(|_| crowd.is_none()),
            greed: api.as_ref().and_then(|api| Greed::sample(drawn, seed, api, &mut users)),
            api,
            views: None,
            keys,
            applications: Applications::default(),
            store: None,
            crowd,
            edge_options,
            users,
            rooms: (0..tenants).flat_map(rooms_of).collect(),
            calls: ByCall::default(),
            turn: Vec::new(),
            next_call: 1,
            work,
            left: work.operations,
            lines: work.operations / 6,
            heads: BTreeMap::new(),
            readers: Readers::new(seed),
            interner: Interner::default(),
            erasers: Erasers::new(drawn, seed),
            random: Random::new(seed, "users", 1),
            relays: None,
            sockets: Sockets::default(),
            operations: 0,
        };
        if has_views {
            Views::add_to(&mut all, drawn, drawn.shape.edges.into(), has_mix, seed);
        }
        all
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.users.len()
    }

    /// Whether a scenario controls the users.
    fn are_scripted(&self) -> bool {
        self.work.users == 0
    }

    /// Whether all calls have been made and answered, and all subscriptions have caught up.
    #[must_use]
    pub fn are_done(&self) -> bool {
        self.left == 0
            && self.applications.are_done()
            && self.relays.is_none()
            && self.users.iter().all(|user| self.is_served(user))
            && self.crowd.as_ref().is_none_or(|crowd| crowd.is_done(&self.users))
            && self.views.as_deref().is_none_or(Views::are_done)
            && self.api.as_ref().is_none_or(ApiClients::are_done)
            && self.greed.as_ref().is_none_or(Greed::is_done)
    }

    pub(crate) fn have_their_rooms(&self) -> bool {
        self.users.iter().all(|user| user.opened || (user.is_connected() && user.in_flight.is_empty()))
    }

    /// Whether a subscriber has yet to receive this message.
    pub(crate) fn is_awaited(&self, tenant: TenantId, room: &str, seq: u64) -> bool {
        let subscribers = self.users.iter().filter(|user| matches!(user.kind, Kind::App));
        let mut subscriptions = subscribers.flat_map(|user| &user.subscriptions);
        subscriptions.any(|(name, it)| it.next <= seq && tenants::split(name) == (tenant, room))
    }

    fn is_served(&self, user: &User) -> bool {
        let head = |room: &String| self.heads.get(room).copied().unwrap_or(0);
        let through = |(room, it): (&String, &Subscription)| it.live && it.next > head(room);
        match user.kind {
            Kind::App => {
                user.is_connected() && user.in_flight.is_empty() && user.subscriptions.iter().all(through)
            }
            Kind::Line => user.attachment.as_ref().is_some_and(|attachment| attachment.joined),
            Kind::Hostile
            | Kind::Visitor
            | Kind::Model
            | Kind::Resident
            | Kind::Prober
            | Kind::Greedy
            | Kind::Sockets => true,
        }
    }

    /// The users present in each room. Only connections that the edge also holds count, because a close may
    /// still be in flight on a slow link.
    #[must_use]
    pub(crate) fn connected(&self, connections: &Connections) -> Vec<(String, Vec<String>)> {
        let held = |user: &User| {
            user.attachment.as_ref().is_some_and(|attachment| connections.edge_holds(attachment.connection))
        };
        let is_here = |user: &User, room: &String| match user.kind {
            _ if !held(user) => false,
            Kind::App | Kind::Visitor => user.subscriptions.get(room).is_some_and(|it| it.live),
            Kind::Line => {
                self.rooms.first() == Some(room) && user.attachment.as_ref().is_some_and(|it| it.joined)
            }
            Kind::Hostile | Kind::Model | Kind::Resident | Kind::Prober | Kind::Greedy | Kind::Sockets => {
                false
            }
        };
        let present = |room: &String| {
            self.users.iter().filter(|user| is_here(user, room)).map(|user| user.name.clone()).collect()
        };
        let lobby = self.crowd.as_ref().map(|_| LOBBY.to_owned());
        self.rooms.iter().chain(&lobby).map(|room| (room.clone(), present(room))).collect()
    }

    /// The positions in `rooms` of the rooms of a user's tenant.
    pub(crate) fn rooms_of(&self, user: usize) -> Range<usize> {
        let count = usize::from(self.work.rooms);
        let first = (self.users[user].tenant.0 - TENANT.0) as usize * count;
        first..first + count
    }

    /// Whether a user may name this room: it belongs to the user's tenant.
    pub(crate) fn has_access(&self, user: usize, room: &str) -> bool {
        tenants::split(room).0 == self.users[user].tenant
    }

    /// Whether a user is waiting for its subscription to a room to begin or end.
    pub(crate) fn is_changing_subscription(&self, user: usize, room: &str) -> bool {
        self.users[user].in_flight.iter().any(|call| match &self.calls[call].what {
            Request::Subscribe { room: of, .. } | Request::Resume(of) | Request::Unsubscribe(of) => {
                of == room
            }
            _ => false,
        })
    }

    /// Records that a message was acknowledged at this sequence number.
    pub(crate) fn note_head(&mut self, room: &str, seq: u64) {
        self.heads.entry(room.to_owned()).and_modify(|head| *head = seq.max(*head)).or_insert(seq);
    }

    /// Begins a call, which is sent once there is a connection.
    fn begin(&mut self, user: usize, what: Request, now: Instant) -> CallId {
        let call = CallId(self.next_call);
        self.next_call += 1;
        let new = Call { user, what, asked: now, attempts: 0, owed: false, waits: false, answered: false };
        self.calls.insert(call, new);
        self.users[user].in_flight.push(call);
        call
    }

    /// Completes a call, if its user is still waiting for it.
    fn finish(&mut self, user: usize, call: CallId) -> Option<Request> {
        let in_flight = &mut self.users[user].in_flight;
        let at = in_flight.iter().position(|one| *one == call)?;
        in_flight.remove(at);
        let Call { what, answered, .. } = self.calls.remove(&call)?;
        let waits =
            |other: &&CallId| self.calls[*other].waits && self.calls[*other].what.is_read() == what.is_read();
        if let Some(next) = self.users[user].in_flight.iter().find(waits).copied() {
            // Each reply releases a different throttled call.
            self.calls.get_mut(&next).expect("checked above").waits = false;
            self.turn.push(next);
        }
        let is_incidental = matches!(what, Request::Resume(_) | Request::Presence { .. })
            || self.users[user].kind == Kind::Visitor;
        if !answered && !is_incidental {
            self.operations += 1;
        }
        Some(what)
    }

    /// Chooses a user's next call.
    fn choose(&mut self, user: usize, now: Instant) -> Request {
        let rooms = self.rooms_of(user);
        let room = self.random.pick(&self.rooms[rooms]).clone();
        let subscribed = self.users[user].subscriptions.contains_key(&room);
        let busy = self.is_changing_subscription(user, &room);
        let head = self.heads.get(&room).copied().unwrap_or(0);
        match self.random.below(100) {
            0..70 => Request::Publish(self.message(user, room, now)),
            70..85 => self.read(room, head),
            85..97 if !subscribed && !busy => {
                let mode = match self.random.below(3) {
                    0 => Mode::Now,
                    1 => Mode::Since(self.random.within(0..=head)),
                    _ => Mode::Last(self.random.within(1..=10)),
                };
                Request::Subscribe { room, mode }
            }
            97.. if subscribed && !busy => Request::Unsubscribe(room),
            _ => self.read(room, 0),
        }
    }

    fn read(&mut self, room: String, head: u64) -> Request {
        let (from, linearizable) = (self.random.within(0..=head), self.random.chance(LINEARIZABLE));
        let plain = Asked { thread: 0, way: Way::From(from), limit: PAGE };
        let known = self.heads.get(&room).copied().unwrap_or(0);
        let asked = self.readers.page(&room, known).unwrap_or(plain);
        Request::History { room, asked, linearizable }
    }

    pub(crate) fn message(&mut self, user: usize, room: String, now: Instant) -> Message {
        let key = Key::new(wall(now).0 / 1_000_000, self.random.bytes());
        let key = self.key_for(user, &room, key);
        // Most messages are short. Some make an entry span several sectors.
        let most = if self.random.chance(self.work.long) { 600 } else { 40 };
        let filler: String = (b'a'..=b'z').cycle().take(self.random.index(most)).map(char::from).collect();
        let text = format!("{}/{}/{filler}", self.users[user].name, self.next_call);
        let body = if self.users[user].kind == Kind::Line { text } else { client_codec::json_body(&text) };
        let head = self.heads.get(&room).copied().unwrap_or(0);
        let parent = if self.users[user].kind == Kind::App { self.readers.parent(head) } else { 0 };
        Message { call: CallId(self.next_call), room, key, parent, body: body.into_bytes() }
    }

    /// The newest publish that a user is waiting for.
    pub(crate) fn last_publish_in_flight(&self, user: usize) -> Option<&Message> {
        self.users[user].in_flight.iter().rev().find_map(|call| match &self.calls[call].what {
            Request::Publish(message) => Some(message),
            _ => None,
        })
    }
}

impl World<'_> {
    /// Schedules each user's first timer.
    pub(crate) fn begin_users(&mut self) {
        self.users
            .api
            .iter_mut()
            .filter(|_| self.users.greed.is_some())
            .for_each(ApiClients::note_tenant_shares);
        self.begin_model();
        let visitors = self.users.crowd.as_ref().map_or(0..0, |crowd| crowd.visitors.clone());
        for user in 0..self.users.count() {
            self.identify(user);
            // The first visitor's timer drives the whole crowd.
            if visitors.contains(&user) && user != visitors.start {
                continue;
            }
            let at = self.soon(Duration::from_millis(100));
            self.schedule(at, Event::User(user));
        }
    }

    pub(crate) fn identify(&mut self, user: usize) {
        let User { id, tenant, name, .. } = &self.users.users[user];
        self.observe_client(ClientEvent::Identified { user: *id, tenant: *tenant, name: name.clone() });
    }

    /// Handles a user's timer: reconnects, retries and makes new calls.
    pub(crate) fn wake_user(&mut self, user: usize) {
        match self.users.users[user].kind {
            Kind::Resident => return self.wake_resident(user),
            Kind::Prober => return,
            Kind::Visitor => return self.wake_crowd(),
            Kind::Greedy => return self.wake_greedy(user),
            Kind::Model => return self.wake_model(user),
            Kind::Sockets => return self.wake_socket_user(user),
            _ => {}
        }
        let busy = self.users.left > 0;
        let think_time = self.users.work.think;
        let think_time = if self.healed { think_time / 4 } else { think_time };
        let pause = if busy { self.users.random.waiting(think_time) } else { Duration::from_millis(150) };
        let again = self.now.after(pause + Duration::from_micros(1));
        self.schedule(again, Event::User(user));
        if self.users.users[user].breaks_at.is_some_and(|at| at <= self.now) {
            self.break_user_connection(user);
        }
        match (&self.users.users[user].attachment, self.users.users[user].kind) {
            (None, _) => self.connect_to_any_edge(user),
            (Some(Attachment { open: false, .. }), _)
            | (
                _,
                Kind::Visitor | Kind::Model | Kind::Resident | Kind::Prober | Kind::Greedy | Kind::Sockets,
            ) => {}
            (Some(_), Kind::App) => self.act(user),
            (Some(_), Kind::Line) => self.type_line(user),
            (Some(_), Kind::Hostile) => self.send_garbage(user),
        }
    }

    pub(crate) fn break_user_connection(&mut self, user: usize) {
        let mean = self.drawn.breaks.filter(|_| !self.healed);
        let next = mean.map(|mean| self.now.after(self.users.random.waiting(mean)));
        self.users.users[user].breaks_at = next;
        if next.is_none() {
            return;
        }
        if let Some(connection) =
            self.users.users[user].attachment.as_ref().map(|attachment| attachment.connection)
        {
            self.break_connection(connection);
        }
    }

    pub(crate) fn connect_to_any_edge(&mut self, user: usize) {
        if let Some(edge) = self.own_edge(user) {
            return self.settle(user, edge);
        }
        let edges = self.edge_places.iter().copied();
        let up: Vec<Place> = edges.filter(|place| self.processes[*place].is_up()).collect();
        if !up.is_empty() {
            let edge = *self.users.random.pick(&up);
            self.settle(user, edge);
        }
    }

    /// Connects to an edge. The user resumes its work when the edge accepts.
    pub(crate) fn settle(&mut self, user: usize, edge: Place) {
        let line = self.users.users[user].kind == Kind::Line || self.is_model_terminal(user);
        let connection = self.dial(user, edge, if line { Transport::Line } else { Transport::WebSocket });
        let attachment = Attachment { connection, open: false, partial: Vec::new(), joined: false };
        self.users.users[user].attachment = Some(attachment);
    }

    /// Closes a user's connection, if it has one. Its calls and subscriptions resume on the next.
    pub(crate) fn disconnect(&mut self, user: usize) {
        if let Some(connection) =
            self.users.users[user].attachment.as_ref().map(|attachment| attachment.connection)
        {
            self.hang_up(connection);
        }
        self.on_disconnect(user);
    }

    /// Closes a user's connection, and abandons its calls and subscriptions.
    pub(crate) fn quit(&mut self, user: usize) {
        self.disconnect(user);
        self.users.users[user].subscriptions.clear();
        for call in std::mem::take(&mut self.users.users[user].in_flight) {
            self.users.calls.remove(&call);
        }
    }

    /// Handles the loss of the connection, which ends all live subscriptions.
    pub(crate) fn on_disconnect(&mut self, user: usize) {
        self.users.users[user].attachment = None;
        self.users.users[user].rosters.clear();
        let id = self.users.users[user].id;
        let mut lost = Vec::new();
        for (room, it) in &mut self.users.users[user].subscriptions {
            if std::mem::take(&mut it.live) {
                lost.push(room.clone());
            }
        }
        for room in lost {
            self.observe(What::Unsubscribed { user: id, room: room.clone() });
            self.observe(What::Left { user: id, room });
        }
        for call in self.users.users[user].in_flight.clone() {
            let Some(Call { what, owed, .. }) = self.users.calls.get_mut(&call) else { continue };
            *owed = false;
            match what.clone() {
                Request::Resume(_) | Request::Presence { .. } => {
                    self.users.finish(user, call);
                }
                Request::Unsubscribe(room) => {
                    self.users.finish(user, call);
                    self.users.users[user].subscriptions.remove(&room);
                }
                _ => {}
            }
        }
    }

    /// Handles input from a connection.
    pub(crate) fn on_input(&mut self, user: usize, connection: ConnectionId, input: Input<'_>) {
        if let (Kind::Prober, Input::Bytes(bytes)) = (self.users.users[user].kind, &input) {
            return self.on_probe_output(connection, bytes);
        }
        if self.users.users[user].kind == Kind::Sockets {
            return self.on_socket_input(user, connection, &input);
        }
        let Some(attachment) = self.users.users[user]
            .attachment
            .as_mut()
            .filter(|attachment| attachment.connection == connection)
        else {
            return;
        };
        let is_closed = matches!(input, Input::Closed);
        match input {
            Input::Opened => {
                attachment.open = true;
                self.greet(user, connection);
            }
            Input::Closed => self.on_disconnect(user),
            Input::Bytes(bytes) => {
                let rest = if attachment.partial.is_empty() {
                    self.listen(user, bytes)
                } else {
                    attachment.partial.extend_from_slice(bytes);
                    let input = std::mem::take(&mut attachment.partial);
                    self.listen(user, &input)
                };
                if let Some(attachment) = &mut self.users.users[user].attachment {
                    attachment.partial = rest;
                }
                self.probe_erased(user);
            }
        }
        match self.users.users[user].kind {
            Kind::Resident => self.after_session_input(user, is_closed),
            Kind::Model if is_closed => self.on_model_close(user),
            _ => {}
        }
    }

    /// Authenticates, then resumes subscriptions and calls.
    fn greet(&mut self, user: usize, connection: ConnectionId) {
        let User { tenant, name, kind, floor, opened, .. } = &self.users.users[user];
        match kind {
            Kind::App | Kind::Visitor => {
                let (id, token) = (CONNECT_ID, tenants::token(*tenant, name));
                let connect = format!(r#"{{"id":{id},"connect":{{"token":"{token}","floor":"{floor}"}}}}"#);
                let first_time = !opened && self.users.users[user].in_flight.is_empty();
                self.send_input(connection, connect.into_bytes());
                if first_time {
                    for room in self.users.rooms_of(user) {
                        self.users.begin(user, Request::Open(self.users.rooms[room].clone()), self.now);
                    }
                }
                let rooms: Vec<String> = self.users.users[user].subscriptions.keys().cloned().collect();
                for room in rooms {
                    self.users.begin(user, Request::Resume(room), self.now);
                }
                self.users.users[user].in_flight.clone().into_iter().for_each(|call| self.ask(call));
            }
            Kind::Line => {
                let login = format!("login demo:{name}");
                self.send_input(connection, login.into_bytes());
                self.type_line(user);
            }
            Kind::Hostile => self.send_garbage(user),
            Kind::Resident => self.on_session_open(user),
            Kind::Model => self.on_model_open(user),
            Kind::Greedy => self.on_greedy_open(user),
            Kind::Prober | Kind::Sockets => {}
        }
    }

    /// Sends or resends a call.
    pub(crate) fn ask(&mut self, call: CallId) {
        let Some(user) = self.users.calls.get(&call).map(|call| call.user) else { return };
        let Some(attachment) =
            self.users.users[user].attachment.as_ref().filter(|attachment| attachment.open)
        else {
            return;
        };
        let (connection, request) = (attachment.connection, self.users.encode(call));
        match &self.users.calls[&call].what {
            Request::Subscribe { room, .. } | Request::Resume(room) => {
                self.observe_subscribe(user, room.clone());
            }
            Request::Publish(_) => {
                let user = self.users.users[user].id;
                self.observe_client(ClientEvent::PublishSent { user, connection, call });
            }
            _ => {}
        }
        if let Some(call) = self.users.calls.get_mut(&call) {
            (call.asked, call.owed, call.waits) = (self.now, true, false);
            call.attempts += 1;
        }
        self.send_input(connection, request.into_bytes());
    }

    pub(crate) fn retry_overdue(&mut self, user: usize) {
        let overdue = |call: &&CallId| {
            let Some(Call { what, asked, owed, .. }) = self.users.calls.get(call) else { return false };
            // Never resend a subscription request on the same connection: the duplicate would be rejected.
            let once =
                matches!(what, Request::Subscribe { .. } | Request::Resume(_) | Request::Unsubscribe(_));
            self.now.since(*asked) > TIMEOUT && !(once && *owed)
        };
        let overdue: Vec<CallId> = self.users.users[user].in_flight.iter().filter(overdue).copied().collect();
        overdue.into_iter().for_each(|call| self.ask(call));
    }

    fn act(&mut self, user: usize) {
        self.retry_overdue(user);
        if self.drawn.is_large() && self.users.users[user].opened {
            self.stay_in_room(user);
        }
        for _ in 0..self.users.work.burst {
            let one = &self.users.users[user];
            if !one.opened || one.in_flight.len() >= IN_FLIGHT_MAX as usize || self.users.left == 0 {
                return;
            }
            self.users.left -= 1;
            self.start_random_call(user);
        }
    }

    fn start_random_call(&mut self, user: usize) {
        let now = self.now;
        if self.users.random.chance(self.users.work.again) && !self.users.users[user].remembered.is_empty() {
            return self.send_again(user);
        }
        if self.erase_again(user) {
            return;
        }
        let wanted = self.users.some_erasure(user, now).or_else(|| self.users.some_conflict(user));
        let wanted = wanted.or_else(|| self.users.some_churn(user));
        let wanted = wanted.unwrap_or_else(|| self.users.choose(user, now));
        if std::mem::take(&mut self.users.keys.crossed_tenants) {
            self.situations.reach(Situation::SameKeyInTwoTenants);
        }
        self.make_call(user, wanted);
    }

    /// Resends a publish that was acknowledged long ago, as the same call with the same key.
    pub(crate) fn send_again(&mut self, user: usize) {
        let message = self.users.random.pick(&self.users.users[user].remembered).clone();
        self.repeat(user, message.call, Request::Publish(message));
    }

    pub(crate) fn repeat(&mut self, user: usize, call: CallId, what: Request) {
        let again =
            Call { user, what, asked: self.now, attempts: 0, owed: false, waits: false, answered: true };
        self.users.calls.insert(call, again);
        let in_flight = &mut self.users.users[user].in_flight;
        if !in_flight.contains(&call) {
            in_flight.push(call);
        }
        self.ask(call);
    }

    pub(crate) fn make_call(&mut self, user: usize, wanted: Request) {
        let call = self.users.begin(user, wanted.clone(), self.now);
        let (id, author) = (self.users.users[user].id, self.users.users[user].name.clone());
        match wanted {
            Request::Erase(erasure) => self.observe_erasure(user, &erasure),
            Request::Publish(Message { room, key, parent, body, .. }) => {
                self.observe(What::Published { user: id, call, room, author, key, parent, body });
            }
            Request::History { room, asked, linearizable } => {
                self.observe(What::HistoryCalled { user: id, call, room, asked, linearizable });
            }
            _ => {}
        }
        self.ask(call);
    }

    /// Joins the room until that succeeds, then occasionally publishes without tracking the outcome.
    fn type_line(&mut self, user: usize) {
        let Some(attachment) = &self.users.users[user].attachment else { return };
        let (connection, joined) = (attachment.connection, attachment.joined);
        let room = self.users.rooms[0].clone();
        if !joined {
            return self.send_input(connection, format!("join {room}").into_bytes());
        }
        if self.users.left == 0 || self.users.lines == 0 || !self.users.random.chance(300_000) {
            return;
        }
        self.users.lines -= 1;
        let Message { call, room, key, parent, body } = self.users.message(user, room, self.now);
        self.users.next_call += 1;
        let (id, author) = (self.users.users[user].id, self.users.users[user].name.clone());
        let line = format!("send-key {} {}", key_text(key), String::from_utf8_lossy(&body));
        self.observe(What::Published { user: id, call, room, author, key, parent, body });
        self.observe_client(ClientEvent::PublishSent { user: id, connection, call });
        self.send_input(connection, line.into_bytes());
    }

    /// Sends an invalid request, which must not affect any user.
    fn send_garbage(&mut self, user: usize) {
        let Some(connection) =
            self.users.users[user].attachment.as_ref().map(|attachment| attachment.connection)
        else {
            return;
        };
        let garbage = client_codec::garbage(&mut self.users.random);
        self.send_input(connection, garbage);
    }
}
