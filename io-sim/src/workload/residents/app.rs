//! An application on top of the production client session. It never retries a write, and never deduplicates.
//!
//! Every tenant has the same users and the same room names.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::client::{
    Backoff, Cause, Config, EntryKind, Failure, Json, Output, Position, Receipt, Session, Start, State,
    Ticket, Update,
};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{Instant, ShardId};
use tigerchat_core::wire::chat::Key;

use super::{BACKEND, NAMES, token};
use crate::observe::record::{ClientEvent, Entry, ListedRoom, Standing, User};
use crate::workload::client_codec::key_text;
use crate::world::clock::wall;
use crate::world::network::Place;
use crate::world::random::Random;

const OPEN_ROOMS: u64 = 8;
const PRIVATE_ROOMS: u32 = 4;
const BLOCKS_MAX: u32 = 12;
const LAST_ROOMS: u32 = 2;
/// With this many commands unanswered, a client waits.
const PENDING_MAX: usize = 24;

#[derive(Debug, PartialEq, Eq)]
enum Pending {
    Open(String),
    /// The opening of a room that gets a single message.
    OpenLast(String),
    Create {
        room: String,
        is_alone: bool,
    },
    Invite(String),
    Publish {
        room: String,
        body: String,
        /// The members as they were last sent.
        sent: Value,
    },
    List,
    Block,
    Changes,
}

/// A room that the user may enter.
#[derive(Default)]
struct Room {
    subscription: Option<Ticket>,
    position: Option<Position>,
}

pub(super) struct App {
    pub(super) user: User,
    pub(super) session: Session,
    pub(super) random: Random,
    /// The machines that the session chooses from.
    pub(super) edges: Vec<Place>,
    /// What is still to be recorded.
    pub(super) events: Vec<ClientEvent>,
    pub(super) first_publishes: BTreeMap<String, Value>,
    /// It begins nothing new.
    is_finishing: bool,
    is_connected: bool,
    pending: BTreeMap<Ticket, (Instant, Pending)>,
    rooms: BTreeMap<String, Room>,
    /// Its private rooms that the other user has not been added to.
    alone: BTreeSet<String>,
    created: u32,
    published: u32,
    blocked: u32,
    /// The backend's cursor.
    after: Value,
}

fn code_of(failure: &Failure) -> Option<ErrorCode> {
    failure.server_error()?.kind()
}

impl App {
    pub(super) fn new(user: User, edges: Vec<Place>, mut random: Random) -> Self {
        let (mut config, ms) = (Config::default(), Duration::from_millis);
        (config.edges, config.verify_chain) = (edges.len(), Some(user.tenant));
        config.reconnect = Backoff { first: ms(20), max: ms(200) };
        (config.reply_timeout, config.call_timeout) = (ms(*random.pick(&[1_000, 3_000])), ms(3_000));
        Self {
            user,
            session: Session::new(config, random.bytes(), Instant(0), Vec::new())
                .expect("its outbox is empty"),
            random,
            edges,
            events: Vec::new(),
            first_publishes: BTreeMap::new(),
            is_finishing: false,
            is_connected: false,
            pending: BTreeMap::new(),
            rooms: BTreeMap::new(),
            alone: BTreeSet::new(),
            created: 0,
            published: 0,
            blocked: 0,
            after: "start".into(),
        }
    }

    /// Describes a missing connection, or a command that has waited for at least `age`.
    pub(super) fn waits_for(&self, now: Instant, age: Duration) -> Option<String> {
        let oldest = self.pending.values().next().filter(|(since, _)| now.since(*since) >= age);
        let what = oldest.map(|(_, pending)| format!("{pending:?}"));
        let what = what.or_else(|| (!self.is_connected).then(|| "a connection".into()))?;
        Some(format!("{} waits for {what}", self.user))
    }

    /// Takes a random step. Returns 1, or 0 if too much is unanswered.
    pub(super) fn step(&mut self, now: Instant) -> u32 {
        if self.user == BACKEND {
            let params =
                json!({"limit": self.random.pick(&[1, 3, 500]), "wait_ms": self.random.pick(&[0, 50])});
            self.read_changes(now, params);
            return 1;
        }
        if self.pending.len() >= PENDING_MAX || (self.rooms.is_empty() && self.pending.len() >= 2) {
            return 0;
        }
        let known = self.rooms.keys().nth(self.random.index(self.rooms.len().max(1))).cloned();
        match (self.random.below(100), known) {
            (0..12, _) if self.user.name == NAMES[0] && self.created < PRIVATE_ROOMS => self.create(now),
            (12..16, _) if !self.alone.is_empty() => {
                let room = self.alone.pop_first().expect("checked above");
                let params = json!({"room": room, "user": NAMES[1]});
                self.write(now, "member_set", &params, Pending::Invite(room));
            }
            (16..24, _) => self.list(now),
            (24..36, _) | (_, None) => {
                let room = format!("room{}", self.random.below(OPEN_ROOMS));
                self.call(now, "room_open", &json!({"room": room}), Pending::Open(room));
            }
            (36..52, Some(room)) => self.toggle_subscription(now, &room),
            (_, Some(room)) => self.publish(now, room),
        }
        1
    }

    /// Takes its last step: it opens new rooms, and publishes to each while it subscribes. No later message can then
    /// reveal a gap to the edge, so a subscriber that misses this one stays behind.
    pub(super) fn finish(&mut self, now: Instant) {
        self.is_finishing = true;
        for number in 0..if self.user == BACKEND { 0 } else { LAST_ROOMS } {
            let room = format!("last-{}{number}", self.user.name);
            self.call(now, "room_open", &json!({"room": room}), Pending::OpenLast(room));
        }
    }

    /// Sometimes blocks a user whom nobody else knows. Returns whether it has.
    pub(super) fn block(&mut self, now: Instant) -> bool {
        let may = self.user != BACKEND && self.blocked < BLOCKS_MAX && self.pending.len() < PENDING_MAX;
        let blocks = may && self.random.chance(150_000);
        if blocks {
            self.blocked += 1;
            let params = json!({"user": format!("{}-foe{}", self.user.name, self.blocked)});
            self.call(now, "block", &params, Pending::Block);
        }
        blocks
    }

    fn create(&mut self, now: Instant) {
        let (room, is_alone) = (format!("team{}", self.created), self.random.chance(400_000));
        self.created += 1;
        let (title, members) =
            (format!("t{}/{room}", self.user.tenant.0), &NAMES[1..if is_alone { 1 } else { 2 }]);
        let params = json!({"room": room, "kind": "private", "title": title, "members": members});
        self.write(now, "room_create", &params, Pending::Create { room, is_alone });
    }

    /// Lists its rooms, unless it is waiting for a list.
    pub(super) fn list(&mut self, now: Instant) {
        if self.user == BACKEND {
            self.read_changes(now, json!({}));
        }
        if self.pending.values().all(|(_, pending)| *pending != Pending::List) {
            self.events.push(ClientEvent::Listing);
            self.call(now, "rooms", &json!({}), Pending::List);
        }
    }

    fn read_changes(&mut self, now: Instant, mut params: Value) {
        if self.pending.values().all(|(_, pending)| *pending != Pending::Changes) {
            params["after"] = self.after.clone();
            self.call(now, "changes", &params, Pending::Changes);
        }
    }

    fn on_changes(&mut self, now: Instant, page: &Value) {
        let entry =
            |it: &Value| Some((it["room"].as_str()?.to_owned(), it["event"]["seq"].as_str()?.parse().ok()?));
        let entries = page["items"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|it| entry(it).unwrap_or((it.to_string(), 0)))
            .collect();
        self.events
            .push(ClientEvent::Changes { entries, is_last: page["more"] != true && page["partial"] != true });
        self.after = page["cursor"].clone();
        if self.is_finishing && page["more"] == true {
            self.read_changes(now, json!({}));
        }
    }

    fn publish(&mut self, now: Instant, room: String) {
        self.published += 1;
        let body = json!(format!("t{}/{}/{}", self.user.tenant.0, self.user.name, self.published));
        let (params, body) = (json!({"room": room, "body": body}), body.to_string());
        self.events.push(ClientEvent::Queued { room: room.clone(), body: body.clone() });
        self.write(now, "publish", &params, Pending::Publish { room, body, sent: params.clone() });
    }

    fn toggle_subscription(&mut self, now: Instant, name: &str) {
        let room = self.rooms.get_mut(name).expect("it is known");
        if let Some(ticket) = room.subscription.take() {
            self.session.unsubscribe(ticket);
            return self.events.push(ClientEvent::Unsubscribed { room: name.into() });
        }
        let after = room.position.or_else(|| self.random.chance(600_000).then(Position::default));
        let ticket = self.session.subscribe(name, after.map_or(Start::Now, Start::After).into());
        room.subscription = Some(ticket.expect("it is not subscribed"));
        self.events.push(ClientEvent::Subscribing { room: name.into(), after: after.map(|it| it.seq) });
        // This message commits while the edge is still asking for the room's events.
        if self.is_finishing || self.random.chance(500_000) {
            self.publish(now, name.into());
        }
    }

    /// Adds a room that the user may enter, and sometimes subscribes to it.
    fn learn(&mut self, now: Instant, room: &str) {
        if !self.is_finishing && !self.rooms.contains_key(room) {
            self.rooms.insert(room.into(), Room::default());
            if self.random.chance(500_000) {
                self.toggle_subscription(now, room);
            }
        }
    }

    fn write(&mut self, now: Instant, method: &str, params: &Value, pending: Pending) {
        let ticket = self.session.write(method, Json::of(params).expect("it is JSON"));
        self.pending.insert(ticket.expect("the outbox has space"), (now, pending));
    }

    fn call(&mut self, now: Instant, method: &str, params: &Value, pending: Pending) {
        let ticket = self.session.call(now, method, Json::of(params).expect("it is JSON"));
        self.pending.insert(ticket.expect("few calls are pending"), (now, pending));
    }

    pub(super) fn on_output(&mut self, now: Instant, output: Output) {
        match output {
            Output::NeedToken if self.user == BACKEND => {
                let claims =
                    json!({"sub": BACKEND.name, "server": true, "exp": wall(now).0 / 1_000_000_000 + 3_000});
                self.session.on_token(now, Ok(format!("2.{claims}")));
            }
            Output::NeedToken => self.session.on_token(now, Ok(token(self.user))),
            Output::Save(write) => {
                if let Some((_, Pending::Publish { sent, .. })) = self.pending.get_mut(&write.ticket) {
                    sent["key"] = write.key.map(|key| key_text(Key(key))).into();
                }
            }
            Output::Written(ticket, result) => self.on_written(now, ticket, result),
            Output::Answered(ticket, result) => match (self.resolve(ticket), result) {
                // The checker reads the result from the shards.
                (Pending::Block, _) => {}
                (Pending::Open(room), Ok(_)) => self.learn(now, &room),
                (Pending::OpenLast(room), Ok(_)) => {
                    self.rooms.insert(room.clone(), Room::default());
                    self.toggle_subscription(now, &room);
                }
                (Pending::Changes, Ok(page)) => self.on_changes(now, &page.parse().expect("it is JSON")),
                (Pending::Changes, Err(failure)) if code_of(&failure) == Some(ErrorCode::ClusterReplaced) => {
                    self.events.push(ClientEvent::CursorReplaced);
                    self.after = "start".into();
                    self.read_changes(now, json!({}));
                }
                (_, Ok(answer)) => self.on_list(now, &answer.parse().expect("it is JSON")),
                (_, Err(Failure::TimedOut)) => {}
                (_, Err(failure)) if failure.server_error().is_some_and(|error| error.temporary) => {}
                (pending, Err(failure)) => self.fail(format!("{pending:?}: {failure}")),
            },
            Output::Room(ticket, update) => self.on_update(ticket, update),
            Output::Inbox(room, state) => {
                let standing = state.map(|state| Standing { head: state.head, unread: state.unread });
                self.events.push(ClientEvent::RoomChanged { room: room.clone(), standing });
                self.learn(now, &room);
            }
            Output::State(State::Connected(connected)) => {
                self.is_connected = true;
                self.events.push(ClientEvent::Cluster { id: connected.cluster.to_string() });
                self.events.push(ClientEvent::Connected { machine: self.edges[connected.edge] });
            }
            Output::State(state @ (State::Closed(_) | State::Reconnecting(Cause::Protocol))) => {
                self.fail(format!("its session: {state:?}"));
            }
            Output::State(_) => self.is_connected = false,
            _ => {}
        }
    }

    fn on_written(&mut self, now: Instant, ticket: Ticket, result: Result<Receipt, Failure>) {
        match (self.resolve(ticket), result) {
            (Pending::Publish { room, body, mut sent }, Ok(receipt)) => {
                // With a condition, a shard looks for the key before it looks for the room.
                if self.first_publishes.len().is_multiple_of(2) {
                    sent["epoch"] = receipt.epoch.into();
                }
                self.first_publishes.entry(room.clone()).or_insert(sent);

                self.note_op(receipt.shard, receipt.op);
                self.events.push(ClientEvent::Acknowledged { room, body, seq: receipt.seq });
            }
            (Pending::Create { room, is_alone }, Ok(receipt)) => {
                self.note_op(receipt.shard, receipt.op);
                self.events.push(ClientEvent::Created { room: room.clone() });
                self.learn(now, &room);
                self.alone.extend(is_alone.then_some(room));
            }
            (_, Ok(_)) => {}
            (Pending::Publish { room, body, .. }, Err(failure)) => {
                if matches!(failure, Failure::Uncertain(_)) {
                    self.events.push(ClientEvent::Uncertain { body: body.clone() });
                }
                self.on_refusal(room, &body, &failure);
            }
            (Pending::Invite(room), Err(failure)) => self.on_refusal(room, "an invitation", &failure),
            (pending, Err(failure)) => self.fail(format!("{pending:?}: {failure}")),
        }
    }

    fn note_op(&mut self, shard: u32, op: u64) {
        self.events.push(ClientEvent::Logged { shard: ShardId(shard), op });
    }

    /// Forgets a room that the user can no longer enter. The checkers decide whether a fork explains that.
    fn on_refusal(&mut self, room: String, command: &str, failure: &Failure) {
        let what = format!("{command} in {room}: {failure}");
        if !matches!(
            code_of(failure),
            Some(
                ErrorCode::RoomUnknown
                    | ErrorCode::RoomDeleted
                    | ErrorCode::EpochMismatch
                    | ErrorCode::NotMember
            )
        ) {
            return self.fail(what);
        }

        // A subscription must end by itself.
        self.rooms.retain(|name, known| *name != room || known.subscription.is_some());
        self.events.push(ClientEvent::Missing { room, what });
    }

    fn resolve(&mut self, ticket: Ticket) -> Pending {
        self.pending.remove(&ticket).expect("a command has one outcome").1
    }

    fn fail(&mut self, what: String) {
        self.events.push(ClientEvent::Failed { what });
    }

    fn on_list(&mut self, now: Instant, answer: &Value) {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let number =
            |value: &Value| value.as_u64().or_else(|| value.as_str()?.parse().ok()).expect("a number");
        let listed = |room: &Value| ListedRoom {
            room: text(&room["room"]),
            title: text(&room["title"]),
            standing: Standing { head: number(&room["head"]), unread: number(&room["unread"]) },
        };
        let rooms: Vec<ListedRoom> = answer["rooms"].as_array().expect("a list").iter().map(listed).collect();
        self.events.push(ClientEvent::Listed { rooms: rooms.clone(), is_partial: answer["partial"] == true });
        rooms.iter().for_each(|listed| self.learn(now, &listed.room));
    }

    fn on_update(&mut self, ticket: Ticket, update: Result<Update, Failure>) {
        let subscribed = self.rooms.iter_mut().find(|(_, room)| room.subscription == Some(ticket));
        let (name, state) = subscribed.expect("only live subscriptions report");
        let room = name.clone();

        match update {
            Ok(Update::Subscribed { next, .. }) => self.events.push(ClientEvent::Subscribed { room, next }),
            Ok(Update::Entry(entry)) => {
                state.position = Some(entry.position());
                self.note_op(entry.shard, entry.op);

                let shard = ShardId(entry.shard);
                let is_message = entry.kind == EntryKind::Message;
                let body = entry.body.map(|body| body.to_string()).unwrap_or_default();
                let entry = Entry { seq: entry.seq, author: entry.author, is_message, body };
                self.events.push(ClientEvent::Received { room, shard, entry });
            }
            Ok(Update::Discontinuity(cause)) => {
                state.position = None;
                self.events.push(ClientEvent::Discontinued { room: room.clone(), cause });
                self.events.push(ClientEvent::Interrupted { room });
            }
            Err(failure) => {
                *state = Room::default();
                self.events.push(ClientEvent::Unsubscribed { room: room.clone() });
                self.on_refusal(room, "a subscription", &failure);
            }
            Ok(_) => {}
        }
    }
}
