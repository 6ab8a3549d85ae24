//! Handling of client commands and their replies.
//!
//! Invariant: every command is answered exactly once, with its result or a numbered error, and a rejected
//! command has no effect. No input from one client can harm another.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Unbounded};
use core::time::Duration;

use rand_chacha::rand_core::Rng;

use super::auth::User;
use super::command::{self, Asked, Method, Reading, Refused, Since};
use super::connection::{Connection, SubscriptionState};
use super::reads::Purpose;
use super::session::{Waiter, Waiting};
use super::{Edge, JSON, PLAIN, auth, text};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects, Transport};
use crate::types::{ConnectionId, Instant};
use crate::wire::chat::{
    AnswerHead, COMMANDS_MAX, Command as ChatCommand, Erase, KIND_MESSAGE, Key, Outcome, Publish, Query,
};
use crate::wire::codec::Reader;
use crate::wire::frame::Frame;
use crate::wire::page::PageQuery;

const _: () = assert!(COMMANDS_MAX > 0);

impl Edge {
    pub(super) fn opened(
        &mut self,
        connection: ConnectionId,
        transport: Transport,
        token: Option<&[u8]>,
        effects: &mut EdgeEffects,
    ) {
        let full = self.connections.len() >= self.config.limits.connections as usize;
        self.connections.insert(connection, Connection::new(transport, &self.config.limits, self.now.mono));
        if full {
            self.send_error(connection, 0, ErrorCode::TooManyConnections, 0, effects);
            return self.close(connection, CloseCode::TOO_MANY_CONNECTIONS, effects);
        }
        if self.session.is_refused() {
            self.send_error(connection, 0, ErrorCode::TooManyEdges, 0, effects);
            return self.close(connection, CloseCode::GOING_AWAY, effects);
        }
        let user = token.and_then(|token| auth::authenticate(&self.config, token));
        if token.is_some() && user.is_none() {
            self.send_error(connection, 0, ErrorCode::Unauthenticated, 0, effects);
            return self.close(connection, CloseCode::UNAUTHENTICATED, effects);
        }
        let client = self.connections.get_mut(&connection).expect("just made");
        client.user = user;
        if transport == Transport::Line && self.config.demo {
            self.guests += 1;
            let token = alloc::format!("demo:guest{}", self.guests);
            let client = self.connections.get_mut(&connection).expect("just made");
            client.user = auth::authenticate(&self.config, token.as_bytes());
            self.frame_for(connection, |out, _| text::text(out, "* welcome; type help"), effects);
        }
    }

    pub(super) fn closed(&mut self, connection: ConnectionId) {
        let Some(client) = self.connections.get(&connection) else { return };
        let rooms: Vec<usize> = client.subscriptions.iter().map(|one| one.room).collect();
        for room in rooms {
            self.unsubscribe(connection, room);
        }
        self.reads.forget(connection);
        self.connections.remove(&connection);
    }

    pub(super) fn drained(&mut self, connection: ConnectionId, bytes: usize) {
        let now = self.now.mono;
        if let Some(client) = self.connections.get_mut(&connection) {
            client.drained(bytes, now);
            self.touch(connection);
        }
    }

    pub(super) fn heard(&mut self, connection: ConnectionId) {
        if let Some(client) = self.connections.get_mut(&connection) {
            client.heard = self.now.mono;
        }
    }

    pub(super) fn close_if_http(&mut self, connection: ConnectionId, effects: &mut EdgeEffects) {
        if self.connections.get(&connection).is_some_and(|client| client.transport == Transport::Http) {
            self.close(connection, CloseCode::DONE, effects);
        }
    }

    /// Handles input that exceeded the size limit. An oversized line can be skipped; a WebSocket frame cannot.
    pub(super) fn overrun(&mut self, connection: ConnectionId, effects: &mut EdgeEffects) {
        self.heard(connection);
        self.send_error(connection, 0, ErrorCode::FrameTooLarge, 0, effects);
        match self.connections.get(&connection).map(|client| client.transport) {
            Some(Transport::WebSocket) => self.close(connection, CloseCode::PROTOCOL, effects),
            _ => self.close_if_http(connection, effects),
        }
    }

    /// Handles one complete frame or line from a client.
    pub(super) fn on_bytes(&mut self, connection: ConnectionId, bytes: &[u8], effects: &mut EdgeEffects) {
        self.heard(connection);
        let Some(client) = self.connections.get_mut(&connection) else { return };
        let transport = client.transport;
        let room = client.room.take();
        let asked = if bytes.len() > self.config.limits.frame as usize {
            // Recover the id, so that the client learns which command failed.
            let id = command::parse_json(bytes).map_or_else(|refused| refused.id, |asked| asked.id);
            Err(Refused { id, error: ErrorCode::FrameTooLarge })
        } else if transport == Transport::Line {
            command::parse_line(bytes, room.as_deref())
        } else {
            command::parse_json(bytes)
        };
        let refused = asked.and_then(|asked| {
            self.serve(connection, transport, asked, effects).map_err(|error| Refused { id: asked.id, error })
        });
        if let Some(client) = self.connections.get_mut(&connection)
            && client.room.is_none()
        {
            client.room = room;
        }
        if let Err(Refused { id, error }) = refused {
            self.send_error(connection, id, error, 0, effects);
            if transport == Transport::Http && error == ErrorCode::Unauthenticated {
                return self.close(connection, CloseCode::UNAUTHENTICATED, effects);
            }
            self.close_if_http(connection, effects);
        }
    }

    fn serve(
        &mut self,
        connection: ConnectionId,
        transport: Transport,
        asked: Asked<'_>,
        effects: &mut EdgeEffects,
    ) -> Result<(), ErrorCode> {
        let Asked { id, method } = asked;
        match method {
            Method::Ping => self.pong(connection, transport, id, effects),
            Method::Help => self.help(connection, effects),
            Method::Exit => {
                self.frame_for(connection, |out, _| text::text(out, "* bye"), effects);
                self.close(connection, CloseCode::DONE, effects);
            }
            // After a restore, rooms continue from an earlier head with the same epochs. The client's cursors
            // would skip messages, and its floor would block its reads (H53).
            Method::Connect { cluster: Some(cluster), .. } if cluster != self.config.cluster => {
                return Err(ErrorCode::ClusterReplaced);
            }
            Method::Connect { token, floor, .. } => {
                let token = token.bytes().ok_or(ErrorCode::Malformed)?;
                self.connect(connection, transport, id, &token, effects)?;
                if let Some(client) = self.connections.get_mut(&connection) {
                    client.floor = client.floor.max(floor);
                }
                self.close_if_http(connection, effects);
            }
            _ => {
                let client = self.connections.get(&connection).ok_or(ErrorCode::NotConnected)?;
                // Over HTTP the token comes with the request.
                let is_alone = transport == Transport::Http;
                let error = if is_alone { ErrorCode::Unauthenticated } else { ErrorCode::NotConnected };
                let user = client.user.clone().ok_or(error)?;
                return self.serve_user(connection, transport, &user, asked, effects);
            }
        }
        Ok(())
    }

    /// Handles the methods that require authentication.
    fn serve_user(
        &mut self,
        connection: ConnectionId,
        transport: Transport,
        user: &User,
        asked: Asked<'_>,
        effects: &mut EdgeEffects,
    ) -> Result<(), ErrorCode> {
        let Asked { id, method } = asked;
        let tenant = user.tenant;
        match method {
            Method::RoomOpen { room } => {
                let command = ChatCommand::RoomOpen { tenant, room, user: &user.name };
                self.submit(connection, id, Waiting::RoomOpen, &command)
            }
            Method::Join { room } => self.join(connection, id, user, room),
            Method::Publish { .. } => self.publish(connection, id, user, method),
            Method::Erase { room, key, seq } => self.erase(connection, id, user, (room, key, seq), effects),
            Method::Subscribe { .. } | Method::Unsubscribe { .. } if transport == Transport::Http => {
                Err(ErrorCode::Unsupported)
            }
            Method::Subscribe { room, since } => {
                self.subscribe(connection, id, room, since, effects);
                Ok(())
            }
            Method::Unsubscribe { room } => self.leave(connection, id, user, room, effects),
            Method::History { room, thread, span, limit, read } => {
                let limit = Self::limit_of(limit);
                let query = Query::Page(PageQuery { tenant, room, thread, span, limit });
                self.read(connection, Purpose::History { id, thread }, &query, read, effects)
            }
            Method::Presence { room, read } => {
                let query = Query::Presence { tenant, room };
                self.read(connection, Purpose::Presence { id }, &query, read, effects)
            }
            Method::Floor => {
                let floor = self.connections.get(&connection).map_or(0, |client| client.floor);
                self.frame_for(connection, |out, _| write_floor(out, floor), effects);
                Ok(())
            }
            Method::Whoami => {
                self.frame_for(connection, |out, _| write_whoami(out, id, &user.name), effects);
                self.close_if_http(connection, effects);
                Ok(())
            }
            Method::Status => {
                self.status(connection, id, effects);
                Ok(())
            }
            Method::Ping | Method::Help | Method::Exit | Method::Connect { .. } => {
                unreachable!("served before it was asked who asks")
            }
        }
    }

    /// The line protocol's `join`: opens the room, and subscribes once it is open.
    fn join(&mut self, connection: ConnectionId, id: u32, user: &User, room: &str) -> Result<(), ErrorCode> {
        let at = self.rooms.find(user.tenant, room);
        let client = self.connections.get_mut(&connection).ok_or(ErrorCode::NotConnected)?;
        if at.is_some_and(|at| client.subscriptions.iter().any(|one| one.room == at)) {
            // Already joined: make it the target of `send`.
            client.room = Some(String::from(room));
            return Ok(());
        }
        let command = ChatCommand::RoomOpen { tenant: user.tenant, room, user: &user.name };
        self.submit(connection, id, Waiting::Join, &command)?;
        // Only after a successful submit: a rejected one has no outcome that would remove the name again.
        self.joining(connection, room);
        // The next `send` may already use the room, because it is ordered after the open.
        if let Some(client) = self.connections.get_mut(&connection) {
            client.room = Some(String::from(room));
        }
        Ok(())
    }

    fn publish(
        &mut self,
        connection: ConnectionId,
        id: u32,
        user: &User,
        method: Method<'_>,
    ) -> Result<(), ErrorCode> {
        let Method::Publish { room, key, parent, expect_seq, body, json } = method else {
            unreachable!("called for a publish");
        };
        if body.len() > self.config.limits.body as usize {
            return Err(ErrorCode::BodyTooLarge);
        }
        let key = key.unwrap_or_else(|| self.mint());
        let mut salt = [0; 16];
        self.random.fill_bytes(&mut salt);
        let publish = Publish {
            tenant: user.tenant,
            room,
            user: &user.name,
            key,
            kind: KIND_MESSAGE,
            parent,
            expect_seq,
            salt,
            content_type: if json { JSON } else { PLAIN },
            body,
        };
        self.submit(connection, id, Waiting::Publish, &ChatCommand::Publish(publish))
    }

    fn leave(
        &mut self,
        connection: ConnectionId,
        id: u32,
        user: &User,
        room: &str,
        effects: &mut EdgeEffects,
    ) -> Result<(), ErrorCode> {
        let at = self.rooms.find(user.tenant, room).ok_or(ErrorCode::NotSubscribed)?;
        let client = self.connections.get(&connection).ok_or(ErrorCode::NotConnected)?;
        let subscription =
            client.subscriptions.iter().find(|one| one.room == at).ok_or(ErrorCode::NotSubscribed)?;
        if let SubscriptionState::Opening { id, .. } = subscription.state {
            // The pending subscribe needs an answer too.
            self.send_error(connection, id, ErrorCode::NotSubscribed, 0, effects);
        }
        self.unsubscribe(connection, at);
        let write = |out: &mut Vec<u8>, transport| write_unsubscribed(out, transport, id, room);
        self.frame_for(connection, write, effects);
        Ok(())
    }

    pub(super) fn read(
        &mut self,
        connection: ConnectionId,
        purpose: Purpose,
        query: &Query<'_>,
        read: Reading,
        effects: &mut EdgeEffects,
    ) -> Result<(), ErrorCode> {
        let client = self.connections.get(&connection).ok_or(ErrorCode::NotConnected)?;
        if client.queued >= self.config.limits.send_queue as usize {
            // The client requests faster than it reads.
            return Err(ErrorCode::Overloaded);
        }
        // A per-read floor applies only to that read, so an unreachable floor does not block later reads.
        let sees = (client.floor.max(read.floor), read.linearizable);
        self.reads.admit(connection, self.config.limits.questions)?;
        self.ask(connection, purpose, query, sees, effects)
    }

    fn status(&mut self, connection: ConnectionId, id: u32, effects: &mut EdgeEffects) {
        let (view, primary) = (self.session.view, self.session.primary.0);
        let (replicas, commit) = (self.session.replicas.len() as u64, self.feed.cursor);
        let write = |out: &mut Vec<u8>, _| write_status(out, id, view, primary, replicas, commit);
        self.frame_for(connection, write, effects);
        self.close_if_http(connection, effects);
    }

    /// Queues a command for the shard.
    pub(super) fn submit(
        &mut self,
        connection: ConnectionId,
        id: u32,
        what: Waiting,
        command: &ChatCommand<'_>,
    ) -> Result<(), ErrorCode> {
        let client = self.connections.get_mut(&connection).ok_or(ErrorCode::NotConnected)?;
        if client.in_flight >= self.config.limits.inflight {
            return Err(ErrorCode::TooManyInFlight);
        }
        let (ChatCommand::RoomOpen { room, .. }
        | ChatCommand::Publish(Publish { room, .. })
        | ChatCommand::Erase(Erase { room, .. })) = *command
        else {
            return Err(ErrorCode::Internal);
        };
        if !crate::chat::is_room_name(room) {
            return Err(ErrorCode::RoomNameInvalid);
        }
        if self.session.is_full(self.now.mono) {
            return Err(ErrorCode::StorageFull);
        }
        if !self.session.can_hold(command) {
            return Err(ErrorCode::BodyTooLarge);
        }
        let waiter = Waiter { connection, id, what };
        if !self.session.push(command, waiter, self.now.mono, &self.pool) {
            return Err(ErrorCode::Overloaded);
        }
        client.in_flight += 1;
        Ok(())
    }

    /// Generates an idempotency key for a line client that gave none. Such a command is not safe for the client
    /// to retry.
    pub(super) fn mint(&mut self) -> Key {
        let mut random = [0; 10];
        self.random.fill_bytes(&mut random);
        Key::new(self.now.wall.0 / 1_000_000, random)
    }

    /// Records the room of a pending `join`.
    fn joining(&mut self, connection: ConnectionId, room: &str) {
        if let Some(client) = self.connections.get_mut(&connection) {
            client.joining.push_back(String::from(room));
        }
    }

    fn connect(
        &mut self,
        connection: ConnectionId,
        transport: Transport,
        id: u32,
        token: &[u8],
        effects: &mut EdgeEffects,
    ) -> Result<(), ErrorCode> {
        let demo_guest = self.config.demo && transport == Transport::Line;
        let client = self.connections.get(&connection).ok_or(ErrorCode::NotConnected)?;
        if client.user.is_some() && !(demo_guest && client.subscriptions.is_empty()) {
            return Err(ErrorCode::AlreadyConnected);
        }
        let Some(user) = auth::authenticate(&self.config, token) else {
            return Err(ErrorCode::Unauthenticated);
        };
        let (name, ping) = (user.name.clone(), client.ping);
        self.connections.get_mut(&connection).expect("looked at").user = Some(user);
        let (limits, wall, cluster) = (self.config.limits, self.now.wall.0, self.config.cluster);
        self.frame_for(
            connection,
            |out, transport| {
                if transport == Transport::Line {
                    text::text(out, "* you are ");
                    return text::text(out, &name);
                }
                out.push(b'{');
                text::id(out, id);
                text::text(out, "\"connect\":{\"session\":");
                text::big(out, connection.0);
                text::text(out, ",\"user\":");
                text::string(out, &name);
                text::text(out, ",\"cluster\":\"");
                text::hex(out, &cluster.0.to_be_bytes());
                text::text(out, "\",\"ping_ms\":");
                text::number(out, u64::try_from(ping.as_millis()).unwrap_or(u64::MAX));
                text::text(out, ",\"server_time\":");
                text::big(out, wall / 1_000_000);
                for (limit, value) in [
                    (",\"limits\":{\"frame\":", limits.frame),
                    (",\"body\":", limits.body),
                    (",\"inflight\":", limits.inflight),
                    (",\"questions\":", limits.questions),
                    (",\"rooms\":", limits.subscriptions),
                ] {
                    text::text(out, limit);
                    text::number(out, u64::from(value));
                }
                text::text(out, "}}}");
            },
            effects,
        );
        Ok(())
    }

    /// Answers a ping that has an id or came over HTTP. A bare heartbeat needs no reply.
    fn pong(&mut self, connection: ConnectionId, transport: Transport, id: u32, effects: &mut EdgeEffects) {
        if id > 0 || transport == Transport::Http {
            self.frame_for(
                connection,
                |out, _| {
                    out.push(b'{');
                    text::id(out, id);
                    text::text(out, "\"ping\":{}}");
                },
                effects,
            );
            self.close_if_http(connection, effects);
        }
    }

    fn help(&mut self, connection: ConnectionId, effects: &mut EdgeEffects) {
        const LINES: [&str; 15] = [
            "login TOKEN [FLOOR] log in; FLOOR is the number that `floor` printed on another connection",
            "floor               print your read floor; pass it to the next login to never see older state",
            "join ROOM           join a room, creating it if necessary",
            "send TEXT           send a message to the room you joined last",
            "send-key KEY TEXT   send with an idempotency key (32 hexadecimal digits); safe to retry",
            "reply SEQ TEXT      reply to message SEQ, in its thread",
            "erase N             erase the content of your message N",
            "users               list the users in the room",
            "history [N]         show the last N messages",
            "history from SEQ [N]     show N messages starting at SEQ; also before SEQ, around SEQ",
            "history since TIME [N]   the same by Unix time in nanoseconds; also until TIME",
            "thread SEQ [N]      show the last N replies to message SEQ",
            "thread SEQ from N   show replies starting at the N-th; also before, around, since, until",
            "leave [ROOM]        leave a room",
            "exit                close the connection",
        ];
        for line in LINES {
            self.frame_for(connection, |out, _| text::text(out, line), effects);
        }
    }

    /// Handles the shard's reply to a request: sends each waiter its outcome.
    pub(super) fn answered(
        &mut self,
        frame: &Frame,
        waiters: Vec<Waiter>,
        since: Instant,
        effects: &mut EdgeEffects,
    ) {
        let mut reader = Reader::new(frame.body());
        self.stats.requests += 1;
        self.stats.commands += waiters.len() as u64;
        self.stats.request_nanos += u64::try_from(self.now.mono.since(since).as_nanos()).unwrap_or(u64::MAX);
        for waiter in &waiters {
            let Ok(outcome) = Outcome::decode(&mut reader) else {
                self.stats.ignored += 1;
                break;
            };
            self.tell(*waiter, &outcome, effects);
        }
        self.session.recycle(waiters);
    }

    /// Answers a waiter with an error, because no outcome will be delivered.
    pub(super) fn give_up(&mut self, waiter: Waiter, error: ErrorCode, effects: &mut EdgeEffects) {
        let Waiter { connection, id, what } = waiter;
        let Some(client) = self.connections.get_mut(&connection).filter(|_| what != Waiting::Nobody) else {
            return;
        };
        client.in_flight = client.in_flight.saturating_sub(1);
        if what == Waiting::Join {
            client.joining.pop_front();
        }
        self.send_error(connection, id, error, 0, effects);
        self.close_if_http(connection, effects);
    }

    fn tell(&mut self, waiter: Waiter, outcome: &Outcome, effects: &mut EdgeEffects) {
        let Waiter { connection, id, what } = waiter;
        if what == Waiting::Nobody {
            if outcome.error == Some(ErrorCode::TooManyPresent) {
                self.presence_refused_at.get_or_insert(self.now.mono);
            }
            return;
        }
        let Some(client) = self.connections.get_mut(&connection) else { return };
        client.in_flight = client.in_flight.saturating_sub(1);
        client.floor = client.floor.max(outcome.op);
        let joined = if what == Waiting::Join { client.joining.pop_front() } else { None };
        if let Some(error) = outcome.error {
            self.send_error(connection, id, error, outcome.seq, effects);
            return self.close_if_http(connection, effects);
        }
        match what {
            Waiting::Publish => self.frame_for(
                connection,
                |out, transport| match transport {
                    Transport::Line => {
                        text::text(out, "* sent #");
                        text::number(out, outcome.seq);
                    }
                    _ => text::published(out, id, "publish", outcome),
                },
                effects,
            ),
            Waiting::Erase => self.frame_for(
                connection,
                |out, transport| match transport {
                    Transport::Line => {
                        text::text(out, "* erased, as #");
                        text::number(out, outcome.seq);
                        text::text(out, " says");
                    }
                    _ => text::published(out, id, "erase", outcome),
                },
                effects,
            ),
            Waiting::RoomOpen => {
                self.frame_for(connection, |out, _| write_room_open(out, id, outcome), effects);
            }
            Waiting::Join => {
                if let Some(room) = joined {
                    self.subscribe(connection, id, &room, Since::Now, effects);
                }
            }
            Waiting::Nobody => {}
        }
        self.close_if_http(connection, effects);
    }

    pub(super) fn present(
        &mut self,
        connection: ConnectionId,
        id: u32,
        head: &AnswerHead,
        reader: Reader<'_>,
        effects: &mut EdgeEffects,
    ) {
        if let Some(error) = head.error {
            self.send_error(connection, id, error, 0, effects);
        } else {
            self.frame_for(
                connection,
                |out, transport| write_present(out, transport, id, head, reader),
                effects,
            );
        }
        self.close_if_http(connection, effects);
    }

    /// Pings silent clients and closes those that timed out. Returns the shortest ping interval in use.
    pub(super) fn check_clients(&mut self, effects: &mut EdgeEffects) -> Duration {
        let (now, mut shortest_ping) = (self.now.mono, self.config.limits.ping);
        if self
            .presence_refused_at
            .take_if(|since| now.since(*since) >= self.timeouts.presence_retry)
            .is_some()
        {
            self.report_presence();
        }
        self.report_rest();
        for waiter in self.session.overdue(now) {
            self.give_up(waiter, ErrorCode::OutcomeUnknown, effects);
        }
        let mut after = ConnectionId(0);
        let mut sign = [None, None];
        // Look up each connection afresh, because handling one may remove it.
        while let Some((connection, client)) = self.connections.range_mut((Excluded(after), Unbounded)).next()
        {
            let connection = *connection;
            after = connection;
            if client.queued == 0 {
                client.drained = now;
            }
            if now.since(client.drained) >= self.timeouts.client_stuck {
                self.close(connection, CloseCode::SLOW_CONSUMER, effects);
            } else if client.user.is_none() && now.since(client.opened) >= self.timeouts.client_login {
                self.send_error(connection, 0, ErrorCode::Unauthenticated, 0, effects);
                self.close(connection, CloseCode::UNAUTHENTICATED, effects);
            } else if client.transport == Transport::WebSocket {
                let (silent, ping) = (now.since(client.heard), client.ping);
                shortest_ping = shortest_ping.min(ping);
                if silent >= ping * 2 + Duration::from_secs(5) {
                    self.close(connection, CloseCode::IDLE, effects);
                } else if silent >= ping && now.since(client.pinged) >= ping {
                    client.pinged = now;
                    let write = |out: &mut Vec<u8>, _| text::text(out, "{}");
                    self.frame_for_many(connection, &mut sign, write, effects);
                }
            }
        }
        shortest_ping
    }
}

fn write_unsubscribed(out: &mut Vec<u8>, transport: Transport, id: u32, room: &str) {
    if transport == Transport::Line {
        text::text(out, "* left ");
        return text::text(out, room);
    }
    out.push(b'{');
    text::id(out, id);
    text::text(out, "\"unsubscribe\":{}}");
}

fn write_floor(out: &mut Vec<u8>, floor: u64) {
    text::text(out, "* floor ");
    text::number(out, floor);
    text::text(out, ": `login TOKEN ");
    text::number(out, floor);
    text::text(out, "` on any edge shows nothing older");
}

fn write_whoami(out: &mut Vec<u8>, id: u32, name: &str) {
    out.push(b'{');
    text::id(out, id);
    text::text(out, "\"whoami\":{\"user\":");
    text::string(out, name);
    text::text(out, "}}");
}

fn write_status(out: &mut Vec<u8>, id: u32, view: u64, primary: u16, replicas: u64, commit: u64) {
    out.push(b'{');
    text::id(out, id);
    text::text(out, "\"status\":{\"view\":");
    text::big(out, view);
    text::text(out, ",\"primary\":");
    text::number(out, u64::from(primary));
    text::text(out, ",\"replicas\":");
    text::number(out, replicas);
    text::text(out, ",\"commit\":");
    text::big(out, commit);
    text::text(out, "}}");
}

fn write_room_open(out: &mut Vec<u8>, id: u32, outcome: &Outcome) {
    out.push(b'{');
    text::id(out, id);
    text::text(out, "\"room_open\":{\"epoch\":");
    text::big(out, outcome.epoch);
    text::text(out, ",\"op\":");
    text::big(out, outcome.op);
    text::text(out, ",\"head\":");
    text::big(out, outcome.seq);
    text::text(out, ",\"chain\":\"");
    text::hex(out, &outcome.chain.0);
    text::text(out, "\"}}");
}

fn write_present(
    out: &mut Vec<u8>,
    transport: Transport,
    id: u32,
    head: &AnswerHead,
    mut reader: Reader<'_>,
) {
    if transport == Transport::Line {
        text::text(out, "* here:");
        while let Ok(name) = reader.short_str() {
            out.push(b' ');
            text::text(out, name);
        }
        return;
    }
    out.push(b'{');
    text::id(out, id);
    text::text(out, "\"presence\":{\"users\":[");
    let mut first = true;
    while let Ok(name) = reader.short_str() {
        if !core::mem::take(&mut first) {
            out.push(b',');
        }
        text::string(out, name);
    }
    text::text(out, if head.more { "],\"more\":true}}" } else { "],\"more\":false}}" });
}
