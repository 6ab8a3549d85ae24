//! Handling of client commands and their replies.
//!
//! Invariant: every command is answered exactly once, with its result or a numbered error, and a rejected
//! command has no effect. No input from one client can harm another.

use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::rand_core::Rng;

use super::auth::{User, write_expiry};
use super::command::{self, Method, NewMessage, Reading, RoomMethod, Since};
use super::connection::SubscriptionState;
use super::framing::Encoding;
use super::reads::{Asking, Purpose, Question};
use super::refusal::Refusal;
use super::session::{Waiter, Waiting};
use super::{Edge, JSON, PLAIN, text};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects, Transport};
use crate::types::{ClusterId, ConnectionId, Instant, ShardId};
use crate::wire::chat::{COMMANDS_MAX, Command as ChatCommand, KIND_MESSAGE, Key, Outcome, Publish, Query};
use crate::wire::codec::Reader;
use crate::wire::entry::REQUEST_HEADER;
use crate::wire::frame::Frame;
use crate::wire::page::PageQuery;
use crate::wire::presence::PresenceQuery;
use crate::wire::proto;
use crate::wire::rooms::{Action, Quotas, RoomCommand};

const _: () = assert!(COMMANDS_MAX > 0);

impl Edge {
    pub(super) fn drained(&mut self, connection: ConnectionId, bytes: usize) {
        let now = self.now.mono;
        if let Some(client) = self.connections.get_mut(&connection) {
            client.drained(bytes, now);
            self.touch(connection);
        }
    }

    /// Call after each reply. An HTTP request ends with its last.
    pub(super) fn close_if_http(&mut self, connection: ConnectionId, effects: &mut EdgeEffects) {
        self.count_reply(connection, CloseCode::DONE, effects);
    }

    fn count_reply(&mut self, connection: ConnectionId, why: CloseCode, effects: &mut EdgeEffects) {
        let client = self.connections.get_mut(&connection);
        let Some(client) = client.filter(|client| client.transport == Transport::Http) else { return };
        client.replies_left = client.replies_left.saturating_sub(1);
        if client.replies_left == 0 || why == CloseCode::UNAUTHENTICATED {
            self.close(connection, why, effects);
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
        let (transport, encoding, payer) = (client.transport, client.encoding, client.payer());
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
        let translated = (encoding == Encoding::Protobuf).then(|| proto::command_to_json(bytes));
        let tenant = client.user.as_ref().map(|user| user.tenant);
        let route = |room: &str| Some(self.floor_name(self.route(tenant?, room).ok()?));
        let (id, mut method) = match &translated {
            None => command::parse_for(&route, bytes),
            Some(Ok(json)) => command::parse_for(&route, json),
            Some(Err(invalid)) => {
                let (id, field, cause) = invalid.explain();
                (id, Err(field.map_or(Refusal::malformed(cause), |field| Refusal::of_member(field, cause))))
            }
        };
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
        self.count_reply(connection, refusal.close_code(), effects);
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
        let (acting, method) = match method {
            Method::As(name, method) => (Some(name), *method),
            method => (None, method),
        };
        let acting = acting.as_deref();
        match method {
            Method::InRoom(room, method) => {
                let user = self.acting_user(connection, acting)?;
                user.authorize(&room, &method)?;
                let shard = self.route(user.tenant, &room)?;
                return self
                    .on_shard(shard, |edge| edge.serve_room(connection, id, user, &room, method, effects));
            }
            Method::InTenant(method) => {
                return self.serve_tenant(
                    (connection, id),
                    self.acting_user(connection, acting)?,
                    method,
                    effects,
                );
            }
            Method::As(..) => return Err(Refusal::of_member("as", "is given twice")),
            Method::Refresh { token } => self.refresh(connection, id, &token, effects)?,
            Method::Ping => self.pong(connection, id, effects),
            // After a restore or a fork, rooms continue from an earlier head with the same epochs. The client's
            // cursors would skip messages, and its floor would block its reads (H53).
            Method::Connect { token, cluster: Some(seen), .. } if seen != self.cluster => {
                let tenant = self.authenticate(token.as_bytes())?.tenant;
                self.send_replaced((connection, id), self.forks_since(tenant, seen)?.as_ref(), effects);
            }
            Method::Connect { token, floors, .. } => {
                self.connect(connection, id, (token.as_bytes(), acting), effects)?;
                for shard in
                    self.user(connection).map_or(Vec::new(), |user| self.shards_of(user.tenant).into())
                {
                    let floor = floors.of(self.floor_name(shard));
                    if let Some(client) = self.connections.get_mut(&connection) {
                        client.floors.raise(shard, floor);
                    }
                }
            }
            Method::Whoami => {
                let user = self.acting_user(connection, acting)?;
                self.frame_for(connection, |out, _| write_whoami(out, id, &user), effects);
            }
            Method::Status => {
                let home = self.home(self.user(connection)?.tenant)?;
                self.on_shard(home, |edge| edge.status(connection, id, effects));
            }
        }
        self.close_if_http(connection, effects);
        Ok(())
    }

    fn serve_room(
        &mut self,
        connection: ConnectionId,
        id: u64,
        user: User,
        room: &str,
        method: RoomMethod<'_>,
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let tenant = user.tenant;
        match method {
            RoomMethod::Open => {
                let command = ChatCommand::RoomOpen { tenant, room, user: &user.name };
                self.submit(connection, id, Waiting::RoomOpen, &user, Action::Plain(command))?;
            }
            RoomMethod::Publish(message) => self.publish(connection, id, &user, room, message)?,
            RoomMethod::Erase { key, seq } => {
                self.erase((connection, id), user, (room, key, seq), effects)?;
            }
            RoomMethod::Managed(method) => {
                self.serve_managed((connection, id), user, room, *method, effects)?;
            }
            RoomMethod::Subscribe { .. } | RoomMethod::Unsubscribe
                if self.connections[&connection].transport == Transport::Http =>
            {
                return Err(ErrorCode::Unsupported.into());
            }
            RoomMethod::Subscribe { since, counts, thread } => {
                self.subscribe(connection, id, room, (since, thread), counts, effects);
            }
            RoomMethod::Signal(body) => self.signal(connection, id, &user, (room, body), effects)?,
            RoomMethod::Unsubscribe => self.leave(connection, id, room, effects)?,
            RoomMethod::History { thread, span, limit, is_current, read } => {
                let query = Query::Page(PageQuery { tenant, room, thread, span, limit: limit.max(1) });
                let mut asking = user.asks(Question::Chat(query));
                asking.asker.iter_mut().for_each(|asker| asker.wants_annotations = is_current);
                self.read(connection, Purpose::History { id, thread, is_current }, asking, read, effects)?;
            }
            RoomMethod::Presence { page, read } => {
                let question = match &page {
                    Some((after, limit)) => {
                        Question::Presence(PresenceQuery { tenant, room, after, limit: *limit })
                    }
                    None => Question::Chat(Query::Presence { tenant, room }),
                };
                self.read(connection, Purpose::Presence { id }, user.asks(question), read, effects)?;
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
        self.submit(connection, id, Waiting::Publish, user, Action::Plain(ChatCommand::Publish(publish)))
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
        asking: Asking<'_>,
        read: Reading,
        effects: &mut EdgeEffects,
    ) -> Result<(), ErrorCode> {
        self.check_reader(connection)?;
        // A per-read floor applies only to that read, so an unreachable floor does not block later reads.
        let sees =
            (self.connections[&connection].floors.of(self.shard.id).max(read.floor), read.linearizable);
        self.ask(Some(connection), purpose, asking, sees, effects)
    }

    /// Whether a client may start another read.
    pub(super) fn check_reader(&self, connection: ConnectionId) -> Result<(), ErrorCode> {
        let client = self.connections.get(&connection).ok_or(ErrorCode::NotConnected)?;
        if client.queued >= self.config.limits.send_queue as usize {
            // The client requests faster than it reads.
            return Err(ErrorCode::Overloaded);
        }
        if client.questions >= self.config.limits.questions {
            Err(ErrorCode::TooManyInFlight)
        } else {
            Ok(())
        }
    }

    fn status(&mut self, connection: ConnectionId, id: u64, effects: &mut EdgeEffects) {
        let (view, primary) = (self.shard.session.view, self.shard.session.primary.0);
        // A filtered feed reports the ops that it leaves out only now and then.
        let acknowledged = if self.shard.interest.version > 0 { self.shard.signals.acknowledged } else { 0 };
        let (replicas, commit) =
            (self.shard.session.replicas.len() as u64, self.shard.feed.cursor.max(acknowledged));
        let cluster = self.cluster;
        let write = |out: &mut Vec<u8>, _| write_status(out, id, (view, primary), replicas, commit, cluster);
        self.frame_for(connection, write, effects);
    }

    /// Adds a user's context to an action. Fails if the shard might not understand the result.
    fn command_of<'a>(&self, user: &User, action: Action<'a>) -> Result<RoomCommand<'a>, ErrorCode> {
        let mut context = self.context(user.tenant, user.is_admin);
        let needs_rooms = match action {
            Action::Plain(ChatCommand::Publish(Publish { key, parent, .. })) => {
                if parent == 0 {
                    // It fills no table that has a quota, so the common command stays short.
                    context.quotas = Quotas::default();
                }
                key.is_opaque()
            }
            Action::Plain(ChatCommand::Erase(erase)) => erase.key.is_opaque(),
            Action::Plain(_) => false,
            _ => true,
        };
        let is_ready = self.has_rooms() || (!needs_rooms && (self.knows_shard() || !user.is_admin));
        if is_ready { Ok(RoomCommand { context, action }) } else { Err(ErrorCode::UpgradePending) }
    }

    /// Queues a command for the shard.
    pub(super) fn submit(
        &mut self,
        connection: ConnectionId,
        id: u64,
        what: Waiting,
        user: &User,
        action: Action<'_>,
    ) -> Result<(), ErrorCode> {
        let command = &self.command_of(user, action)?;
        let client = self.connections.get_mut(&connection).ok_or(ErrorCode::NotConnected)?;
        if client.in_flight >= self.config.limits.inflight {
            return Err(ErrorCode::TooManyInFlight);
        }
        if what != Waiting::Revoke && !crate::chat::is_room_id(action.subject().room) {
            return Err(ErrorCode::RoomNameInvalid);
        }
        if self.shard.session.is_refused() {
            return Err(ErrorCode::TooManyEdges);
        }
        if self.shard.session.is_full(self.now.mono) {
            return Err(ErrorCode::StorageFull);
        }
        if !self.shard.session.can_hold(command) {
            return Err(ErrorCode::BodyTooLarge);
        }
        let waiter = Waiter { connection, id, what };
        if !self.shard.session.push(command, waiter, self.now.mono, &self.shard.pool) {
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
        (token, acting): (&[u8], Option<&str>),
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let client = self.connections.get(&connection).ok_or(ErrorCode::NotConnected)?;
        let is_demo_line = self.config.demo && client.transport == Transport::Line;
        if client.user.is_some() && !client.is_guest && !(is_demo_line && client.subscriptions.is_empty()) {
            return Err(ErrorCode::AlreadyConnected.into());
        }
        let user = self.authenticate(token)?.acting_as(acting)?;
        self.log_in(connection, id, user.clone(), effects)?;
        // A guest of the demo may have subscribed before.
        self.end_forbidden_subscriptions(connection, &user, effects);
        Ok(())
    }

    /// Sets a connection's user and answers `connect`. Its presence in any rooms moves to the new user.
    pub(super) fn log_in(
        &mut self,
        connection: ConnectionId,
        id: u64,
        user: User,
        effects: &mut EdgeEffects,
    ) -> Result<(), ErrorCode> {
        let client = self.connections.get(&connection).ok_or(ErrorCode::NotConnected)?;
        let rooms: Vec<(ShardId, usize)> =
            client.subscriptions.iter().map(|one| (one.shard, one.room)).collect();
        if !rooms.is_empty() && client.user.as_ref().is_some_and(|previous| previous.tenant != user.tenant) {
            return Err(ErrorCode::AlreadyConnected);
        }
        self.unwatch_inbox(connection);
        let client = self.connections.get_mut(&connection).expect("looked at");
        let (name, ping, expires) = (user.name.clone(), client.ping, user.expires());
        self.auth.holders.remove(connection, client.user.as_ref());
        self.auth.holders.add(connection, client.transport, Some(&user));
        self.admission.release(client);
        client.is_guest = false;
        if let Some(previous) = client.user.replace(user).filter(|previous| previous.name != name) {
            for (shard, room) in rooms {
                self.on_shard(shard, |edge| {
                    edge.count_user(connection, room, &previous.name, false);
                    edge.count_user(connection, room, &name, true);
                    edge.confirm_again(connection, room);
                });
            }
        }
        self.watch_inbox(connection);
        let (limits, wall, cluster) = (self.config.limits, self.now.wall.0, self.cluster);
        let recoveries = self.lineage.forks().len() as u64;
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
                text::cluster(out, cluster);
                if recoveries > 0 {
                    text::number(text::member(out, "recoveries"), recoveries);
                }
                text::text(out, ",\"ping_ms\":");
                text::number(out, u64::try_from(ping.as_millis()).unwrap_or(u64::MAX));
                text::text(out, ",\"server_time\":");
                text::big(out, wall / 1_000_000);
                write_expiry(out, expires);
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
        (waiters, request): (Vec<Waiter>, &[u8]),
        since: Instant,
        effects: &mut EdgeEffects,
    ) {
        let (mut reader, mut commands) = (Reader::new(frame.body()), Reader::new(&request[REQUEST_HEADER..]));
        self.stats.requests += 1;
        self.measures.requests.record(self.now.mono.since(since));
        self.stats.commands += waiters.len() as u64;
        self.stats.request_nanos += u64::try_from(self.now.mono.since(since).as_nanos()).unwrap_or(u64::MAX);
        for waiter in &waiters {
            let Ok(outcome) = Outcome::decode(&mut reader) else {
                self.stats.ignored += 1;
                break;
            };
            self.shard.signals.acknowledged = self.shard.signals.acknowledged.max(outcome.op);
            let command = commands.clone();
            commands.long().expect("this edge encoded one for each waiter");
            self.tell(*waiter, &outcome, command, effects);
        }
        self.shard.session.recycle(waiters);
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

    /// Passes on the outcome of the command that `command` is at. Few outcomes need that to be decoded.
    fn tell(
        &mut self,
        waiter: Waiter,
        outcome: &Outcome,
        mut command: Reader<'_>,
        effects: &mut EdgeEffects,
    ) {
        let (Waiter { connection, id, what }, shard) = (waiter, self.shard.id);
        let mut action = || RoomCommand::decode(&mut command).expect("this edge encoded it").action;
        if outcome.error == Some(ErrorCode::TooManyPresent) {
            self.shard.presence.refused_at.get_or_insert(self.now.mono);
        }
        if what == Waiting::Nobody {
            return;
        }
        let Some(client) = self.connections.get_mut(&connection) else { return };
        client.in_flight = client.in_flight.saturating_sub(1);
        client.floors.raise(self.shard.id, outcome.op);
        client.opening_rooms = client.opening_rooms.saturating_sub(u32::from(what.opens_room()));
        // Lines are answered in order, so only the last one in flight can wait for a search.
        let may_search = client.transport != Transport::Line || client.in_flight == 0;
        if let Some(error) = outcome.error.filter(|_| what != Waiting::Enter) {
            let refused = match (error, action()) {
                (_, action) if self.doubts_refusal(outcome, &action) => Err(Refusal::clock_uncertain()),
                (ErrorCode::KeyTooOld, Action::Plain(ChatCommand::Publish(publish))) if may_search => {
                    self.begin_key_search((connection, id), &publish, effects)
                }
                (ErrorCode::SlowMode, _) => Err(Refusal::after(error, Duration::from_millis(outcome.seq))),
                _ => Err(Refusal::at(error, outcome.seq)),
            };
            let Err(refusal) = refused else { return };
            self.send_error(connection, id, refusal, effects);
            return self.close_if_http(connection, effects);
        }
        match what {
            Waiting::Publish => self.tell_published((connection, id), outcome, effects),
            Waiting::Create
            | Waiting::Direct
            | Waiting::Entry(_)
            | Waiting::Delete
            | Waiting::Read
            | Waiting::Revoke => {
                self.tell_managed((connection, id), what, (action().subject().room, outcome), effects);
            }
            Waiting::Erase => self.frame_for(
                connection,
                |out, transport| match transport {
                    Transport::Line => {
                        text::text(out, "* erased, as #");
                        text::number(out, outcome.seq);
                        text::text(out, " says");
                    }
                    _ => text::published(out, (id, "erase"), shard, outcome),
                },
                effects,
            ),
            Waiting::RoomOpen => {
                self.frame_for(connection, |out, _| write_room_open(out, id, shard, outcome), effects);
            }
            Waiting::Join => {
                if let Some(room) = self.line_state(connection).and_then(|line| line.room.clone()) {
                    self.subscribe(connection, id, &room, (Since::Now, 0), false, effects);
                }
            }
            Waiting::Enter | Waiting::Nobody => self.touch(connection),
        }
        self.close_if_http(connection, effects);
    }

    pub(super) fn tell_published(
        &mut self,
        (connection, id): (ConnectionId, u64),
        outcome: &Outcome,
        effects: &mut EdgeEffects,
    ) {
        let shard = self.shard.id;
        let write = |out: &mut Vec<u8>, transport| match transport {
            Transport::Line => {
                text::text(out, "* sent #");
                text::number(out, outcome.seq);
            }
            _ => text::published(out, (id, "publish"), shard, outcome),
        };
        self.frame_for(connection, write, effects);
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

fn write_whoami(out: &mut Vec<u8>, id: u64, user: &User) {
    out.push(b'{');
    text::id(out, id);
    text::text(out, "\"whoami\":{\"user\":");
    text::string(out, &user.name);
    write_expiry(out, user.expires());
    text::text(out, "}}");
}

fn write_status(
    out: &mut Vec<u8>,
    id: u64,
    (view, primary): (u64, u16),
    replicas: u64,
    commit: u64,
    cluster: ClusterId,
) {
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
    text::cluster(out, cluster);
    text::text(out, "}}");
}

fn write_room_open(out: &mut Vec<u8>, id: u64, shard: ShardId, outcome: &Outcome) {
    out.push(b'{');
    text::id(out, id);
    text::text(out, "\"room_open\":{\"epoch\":");
    text::big(out, outcome.epoch);
    text::op(out, shard, outcome.op);
    text::text(out, ",\"head\":");
    text::big(out, outcome.seq);
    text::text(out, ",\"chain\":\"");
    text::hex(out, &outcome.chain.0);
    text::text(out, "\"}}");
}
