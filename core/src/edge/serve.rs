//! Handling of client commands and their replies.
//!
//! Invariant: every command is answered exactly once, with its result or a numbered error, and a rejected
//! command has no effect. No input from one client can harm another.

use alloc::vec::Vec;

use rand_chacha::rand_core::Rng;

use super::auth::User;
use super::command::{self, Method, NewMessage, Reading, RoomMethod, Since};
use super::connection::SubscriptionState;
use super::reads::{Purpose, Question};
use super::refusal::Refusal;
use super::session::{Waiter, Waiting};
use super::{Edge, JSON, PLAIN, text};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects, Transport};
use crate::types::{ConnectionId, Instant};
use crate::wire::chat::{
    COMMANDS_MAX, Command as ChatCommand, Erase, KIND_MESSAGE, Key, Outcome, Publish, Query,
};
use crate::wire::codec::Reader;
use crate::wire::frame::Frame;
use crate::wire::page::PageQuery;
use crate::wire::presence::PresenceQuery;

const _: () = assert!(COMMANDS_MAX > 0);

impl Edge {
    pub(super) fn drained(&mut self, connection: ConnectionId, bytes: usize) {
        let now = self.now.mono;
        if let Some(client) = self.connections.get_mut(&connection) {
            client.drained(bytes, now);
            self.touch(connection);
        }
    }

    pub(super) fn close_if_http(&mut self, connection: ConnectionId, effects: &mut EdgeEffects) {
        if self.connections.get(&connection).is_some_and(|client| client.transport == Transport::Http) {
            self.close(connection, CloseCode::DONE, effects);
        }
    }

    /// Handles one frame or line, or `None` for one that was too long to read.
    pub(super) fn on_input(
        &mut self,
        connection: ConnectionId,
        bytes: Option<&[u8]>,
        effects: &mut EdgeEffects,
    ) {
        let now = self.now.mono;
        let Some(client) = self.connections.get_mut(&connection) else { return };
        client.heard = now;
        let (transport, payer) = (client.transport, client.payer());
        if transport == Transport::Line {
            return self.on_line(connection, bytes, effects);
        }
        let Some(bytes) = bytes else {
            // The rest of a WebSocket stream cannot be parsed.
            self.send_error(connection, 0, ErrorCode::FrameTooLarge, effects);
            let why = if transport == Transport::Http { CloseCode::DONE } else { CloseCode::PROTOCOL };
            return self.close(connection, why, effects);
        };
        // An oversized frame is parsed too, so that the client learns which command failed.
        let (id, mut method) = command::parse_json(bytes);
        if bytes.len() > self.config.limits.frame as usize {
            method = Err(ErrorCode::FrameTooLarge.into());
        }
        // A ping over HTTP is no heartbeat, and its answer would tell whether a token is valid.
        if transport == Transport::Http || !matches!(method, Ok(Method::Ping)) {
            match self.rates.command_wait(payer, now) {
                Some(wait) => method = Err(Refusal::rate_limited(wait)),
                None => self.rates.charge_command(payer, now),
            }
        }
        let Err(refusal) = method.and_then(|method| self.serve(connection, id, method, effects)) else {
            return;
        };
        self.send_error(connection, id, refusal, effects);
        if transport == Transport::Http {
            let why = match refusal.error {
                ErrorCode::Unauthenticated => CloseCode::UNAUTHENTICATED,
                ErrorCode::RateLimited => CloseCode::RATE_LIMITED,
                _ => CloseCode::DONE,
            };
            self.close(connection, why, effects);
        }
    }

    /// The connection's user, or the error for a command that needs one.
    pub(super) fn user(&self, connection: ConnectionId) -> Result<User, ErrorCode> {
        let client = self.connections.get(&connection).ok_or(ErrorCode::NotConnected)?;
        // Over HTTP the token comes with the request.
        let is_request = client.transport == Transport::Http;
        client.user.clone().ok_or(if is_request {
            ErrorCode::Unauthenticated
        } else {
            ErrorCode::NotConnected
        })
    }

    pub(super) fn serve(
        &mut self,
        connection: ConnectionId,
        id: u64,
        method: Method<'_>,
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        match method {
            Method::InRoom(room, method) => return self.serve_room(connection, id, &room, method, effects),
            Method::Ping => self.pong(connection, id, effects),
            // After a restore, rooms continue from an earlier head with the same epochs. The client's cursors
            // would skip messages, and its floor would block its reads (H53).
            Method::Connect { cluster: Some(cluster), .. } if cluster != self.config.cluster => {
                return Err(ErrorCode::ClusterReplaced.into());
            }
            Method::Connect { token, floor, .. } => {
                self.connect(connection, id, token.as_bytes(), effects)?;
                if let Some(client) = self.connections.get_mut(&connection) {
                    client.floor = client.floor.max(floor);
                }
            }
            Method::Whoami => {
                let user = self.user(connection)?;
                self.frame_for(connection, |out, _| write_whoami(out, id, &user.name), effects);
            }
            Method::Status => {
                self.user(connection)?;
                self.status(connection, id, effects);
            }
        }
        self.close_if_http(connection, effects);
        Ok(())
    }

    fn serve_room(
        &mut self,
        connection: ConnectionId,
        id: u64,
        room: &str,
        method: RoomMethod<'_>,
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let user = self.user(connection)?;
        let tenant = user.tenant;
        match method {
            RoomMethod::Open => {
                let command = ChatCommand::RoomOpen { tenant, room, user: &user.name };
                self.submit(connection, id, Waiting::RoomOpen, &command)?;
            }
            RoomMethod::Publish(message) => self.publish(connection, id, &user, room, message)?,
            RoomMethod::Erase { key, seq } => self.erase(connection, id, &user, (room, key, seq), effects)?,
            RoomMethod::Subscribe { .. } | RoomMethod::Unsubscribe
                if self.connections[&connection].transport == Transport::Http =>
            {
                return Err(ErrorCode::Unsupported.into());
            }
            RoomMethod::Subscribe { since, counts } => {
                self.subscribe(connection, id, room, since, counts, effects);
            }
            RoomMethod::Unsubscribe => self.leave(connection, id, room, effects)?,
            RoomMethod::History { thread, span, limit, read } => {
                let query = Query::Page(PageQuery { tenant, room, thread, span, limit: limit.max(1) });
                self.read(connection, Purpose::History { id, thread }, Question::Chat(query), read, effects)?;
            }
            RoomMethod::Presence { page, read } => {
                let question = match &page {
                    Some((after, limit)) => {
                        Question::Presence(PresenceQuery { tenant, room, after, limit: *limit })
                    }
                    None => Question::Chat(Query::Presence { tenant, room }),
                };
                self.read(connection, Purpose::Presence { id }, question, read, effects)?;
            }
        }
        Ok(())
    }

    fn publish(
        &mut self,
        connection: ConnectionId,
        id: u64,
        user: &User,
        room: &str,
        message: NewMessage<'_>,
    ) -> Result<(), ErrorCode> {
        let NewMessage { key, parent, expect_seq, body, json } = message;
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

    pub(super) fn leave(
        &mut self,
        connection: ConnectionId,
        id: u64,
        room: &str,
        effects: &mut EdgeEffects,
    ) -> Result<(), ErrorCode> {
        let at = self.subscribed_room(connection, room).ok_or(ErrorCode::NotSubscribed)?;
        let client = self.connections.get(&connection).ok_or(ErrorCode::NotConnected)?;
        let subscription =
            client.subscriptions.iter().find(|one| one.room == at).ok_or(ErrorCode::NotSubscribed)?;
        if let SubscriptionState::Opening { id, .. } = subscription.state {
            // The pending subscribe needs an answer too.
            self.send_error(connection, id, ErrorCode::NotSubscribed, effects);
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
        question: Question<'_>,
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
        if client.questions >= self.config.limits.questions {
            return Err(ErrorCode::TooManyInFlight);
        }
        self.ask(Some(connection), purpose, question, sees, effects)
    }

    fn status(&mut self, connection: ConnectionId, id: u64, effects: &mut EdgeEffects) {
        let (view, primary) = (self.session.view, self.session.primary.0);
        let (replicas, commit) = (self.session.replicas.len() as u64, self.feed.cursor);
        let write = |out: &mut Vec<u8>, _| write_status(out, id, view, primary, replicas, commit);
        self.frame_for(connection, write, effects);
    }

    /// Queues a command for the shard.
    pub(super) fn submit(
        &mut self,
        connection: ConnectionId,
        id: u64,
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
        client.opening_rooms += u32::from(what.opens_room());
        self.busy.note(connection, client, self.now.mono);
        Ok(())
    }

    /// Generates an idempotency key for a client that gave none. Such a command is not safe to retry.
    pub(super) fn mint(&mut self) -> Key {
        let mut random = [0; 10];
        self.random.fill_bytes(&mut random);
        Key::new(self.now.wall.0 / 1_000_000, random)
    }

    fn connect(
        &mut self,
        connection: ConnectionId,
        id: u64,
        token: &[u8],
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let client = self.connections.get(&connection).ok_or(ErrorCode::NotConnected)?;
        let is_demo_line = self.config.demo && client.transport == Transport::Line;
        if client.user.is_some() && !client.is_guest && !(is_demo_line && client.subscriptions.is_empty()) {
            return Err(ErrorCode::AlreadyConnected.into());
        }
        let user = self.authenticate(token)?;
        Ok(self.log_in(connection, id, user, effects)?)
    }

    /// Sets a connection's user and answers `connect`. Its presence in any rooms moves to the new user.
    pub(super) fn log_in(
        &mut self,
        connection: ConnectionId,
        id: u64,
        user: User,
        effects: &mut EdgeEffects,
    ) -> Result<(), ErrorCode> {
        let client = self.connections.get_mut(&connection).ok_or(ErrorCode::NotConnected)?;
        let rooms: Vec<usize> = client.subscriptions.iter().map(|one| one.room).collect();
        if !rooms.is_empty() && client.user.as_ref().is_some_and(|previous| previous.tenant != user.tenant) {
            return Err(ErrorCode::AlreadyConnected);
        }
        let (name, ping) = (user.name.clone(), client.ping);
        self.admission.release(client);
        client.is_guest = false;
        if let Some(previous) = client.user.replace(user).filter(|previous| previous.name != name) {
            for room in rooms {
                self.count_user(connection, room, &previous.name, false);
                self.count_user(connection, room, &name, true);
            }
        }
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
    fn pong(&mut self, connection: ConnectionId, id: u64, effects: &mut EdgeEffects) {
        if id > 0
            || self.connections.get(&connection).is_some_and(|client| client.transport == Transport::Http)
        {
            self.frame_for(
                connection,
                |out, _| {
                    out.push(b'{');
                    text::id(out, id);
                    text::text(out, "\"ping\":{}}");
                },
                effects,
            );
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
        client.opening_rooms = client.opening_rooms.saturating_sub(u32::from(what.opens_room()));
        if what == Waiting::Enter {
            return self.touch(connection);
        }
        self.send_error(connection, id, error, effects);
        self.close_if_http(connection, effects);
    }

    fn tell(&mut self, waiter: Waiter, outcome: &Outcome, effects: &mut EdgeEffects) {
        let Waiter { connection, id, what } = waiter;
        if outcome.error == Some(ErrorCode::TooManyPresent) {
            self.presence.refused_at.get_or_insert(self.now.mono);
        }
        if what == Waiting::Nobody {
            return;
        }
        let Some(client) = self.connections.get_mut(&connection) else { return };
        client.in_flight = client.in_flight.saturating_sub(1);
        client.floor = client.floor.max(outcome.op);
        client.opening_rooms = client.opening_rooms.saturating_sub(u32::from(what.opens_room()));
        if let Some(error) = outcome.error.filter(|_| what != Waiting::Enter) {
            self.send_error(connection, id, Refusal::at(error, outcome.seq), effects);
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
                if let Some(room) = self.line_state(connection).and_then(|line| line.room.clone()) {
                    self.subscribe(connection, id, &room, Since::Now, false, effects);
                }
            }
            Waiting::Enter | Waiting::Nobody => self.touch(connection),
        }
        self.close_if_http(connection, effects);
    }
}

fn write_unsubscribed(out: &mut Vec<u8>, transport: Transport, id: u64, room: &str) {
    if transport == Transport::Line {
        text::text(out, "* left ");
        return text::text(out, room);
    }
    out.push(b'{');
    text::id(out, id);
    text::text(out, "\"unsubscribe\":{}}");
}

fn write_whoami(out: &mut Vec<u8>, id: u64, name: &str) {
    out.push(b'{');
    text::id(out, id);
    text::text(out, "\"whoami\":{\"user\":");
    text::string(out, name);
    text::text(out, "}}");
}

fn write_status(out: &mut Vec<u8>, id: u64, view: u64, primary: u16, replicas: u64, commit: u64) {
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

fn write_room_open(out: &mut Vec<u8>, id: u64, outcome: &Outcome) {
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
