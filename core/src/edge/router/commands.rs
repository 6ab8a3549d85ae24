//! The way of a command: from its codec through the rate limits and the authorization gate to its method.
//!
//! Invariant: every command is answered exactly once, with its result or a numbered error, and a rejected
//! command has no effect. No input from one client can harm another.

use super::Edge;
use crate::chat::is_long_name;
use crate::edge::api::{
    Command, Conditions, Consistency, InboxRange, Method, PeopleRequest, Refusal, Reply, ReplyTo, Request,
    Scope, Served,
};
use crate::edge::auth::{User, gate};
use crate::edge::codec::Format;
use crate::edge::connections::{Connections, Limited};
use crate::edge::fanout::NewSubscription;
use crate::edge::methods::Call;
use crate::edge::upstream::Waiting;
use crate::errors::ErrorCode;
use crate::io::{CloseCode, Transport};
use crate::types::{ConnectionId, ShardId};
use crate::wire::rooms::Subject;

impl Edge {
    /// Handles one frame or line, or `None` for one that was too long to read.
    pub(super) fn on_input(&mut self, connection: ConnectionId, bytes: Option<&[u8]>) {
        let now = self.env.now.mono;
        let Some(client) = self.connections.received(connection, now) else { return };
        let (Format { transport, encoding, .. }, payer) = (client.format(), client.payer());
        if transport == Transport::Line {
            return self.on_line(connection, bytes);
        }
        let Some(bytes) = bytes else {
            // The rest of a WebSocket stream cannot be parsed.
            let why = if transport == Transport::Http { CloseCode::DONE } else { CloseCode::PROTOCOL };
            return self.close_with(connection, ErrorCode::FrameTooLarge, why);
        };
        encoding.decode(bytes, &mut |id, mut command| {
            // An oversized frame is parsed too, so that the client learns which command failed.
            if bytes.len() > self.env.config.limits.frame as usize {
                command = Err(ErrorCode::FrameTooLarge.into());
            }
            // A ping over HTTP is no heartbeat, and its answer would tell whether a token is valid.
            if transport == Transport::Http || !matches!(command, Ok(Command { method: Method::Ping, .. })) {
                match self.rates.command_wait(payer, now) {
                    Some(wait) => command = Err(Refusal::rate_limited(wait)),
                    None => self.rates.charge_command(payer, now),
                }
            }
            let served = command.and_then(|command| self.serve(connection, id, command));
            if let Err(refusal) = served {
                self.connections.refuse(&mut self.env, connection, id, refusal);
            }
            if transport == Transport::Http {
                let why = served.err().map_or(CloseCode::DONE, |refusal| refusal.close_code());
                self.close_if_finished(connection, why);
            } else if served.is_err_and(|refusal| refusal.error == ErrorCode::TooManyConnections) {
                // A login beyond a share must not keep its place.
                self.close(connection, CloseCode::TOO_MANY_CONNECTIONS);
            }
        });
    }

    /// Serves a command of any transport.
    pub(super) fn serve(&mut self, connection: ConnectionId, id: u64, mut command: Command<'_>) -> Served {
        let to = ReplyTo { connection, id, method: command.method };
        let is_http = |connections: &Connections| connections[&connection].transport() == Transport::Http;
        match &command.request {
            Request::Connect(login) => return self.connect(to, login, command.acting.as_deref()),
            // A bare heartbeat needs no reply.
            Request::Ping if id == 0 && !is_http(&self.connections) => return Ok(()),
            Request::Ping => return self.reply(to, &Reply::Empty),
            _ => {}
        }
        let (user, shard) = self.admit(connection, &mut command)?;
        let (user, room) = (&user, &*command.room);
        self.take_own_rate(user, &command)?;
        self.sweeps.check_store(shard, &command.request)?;
        let mut call = Call { conditions: command.conditions, ..self.call(shard, to, user, room) };
        match command.request {
            Request::Publish(message, mentions, attachments) => {
                call.publish(message, [mentions.as_deref(), attachments.as_deref()])
            }
            Request::Upload(upload) => self.upload(shard, to, user, room, command.conditions, &upload),
            Request::CancelUpload(id) => call.cancel_upload(&id),
            Request::Download(download, read) => call.download(download, read),
            Request::Forward(original) => self.find_original(to, user, &original, room),
            Request::RemoveFile(file, key, edit) => call.remove_file(file, key, edit),
            Request::Reactions(range, read) => call.reaction_page(&range, &read),
            Request::Edit { key, seq, body, mentions } => call.edit(key, seq, body, mentions),
            Request::People(request) => call.people(&request),
            Request::Global(request) => call.global(&request),
            Request::Erase { key, seq } => call.erase(key, seq),
            Request::React(reaction, key) => call.react(reaction, key),
            Request::History(range, read) => call.history(range, &read),
            Request::Receipt { seq, read } => call.receipt(seq, &read),
            Request::RoomOpen => call.open_room(Waiting::Reply(to.method)),
            Request::RoomCreate(room, key) => call.create_room(&room, key),
            Request::RoomUpdate { settings, kind, key } => call.update_room(&settings, kind, key),
            Request::RoomDelete(key) => call.delete_room(key),
            Request::RoomInfo(read) => call.room_info(&read),
            Request::DirectOpen { users, is_encrypted } => call.open_direct(&users, is_encrypted),
            Request::Encryption(request) => call.encryption(&request),
            Request::Member(change, key) => call.set_member(change, key),
            Request::Members(page, read) => call.member_page(page, &read),
            Request::Presence { page, read } => call.presence(page, &read),
            Request::Read { seq } => self.mark_read(shard, to, user, room, command.conditions, seq),
            Request::ReadThread { thread, seq } => call.mark_thread_read(thread, seq),
            Request::Revoke { user, key } => call.revoke(user.as_deref(), key),
            Request::Status => {
                let features = self.features(user);
                self.call(shard, to, user, room).status(features)
            }
            Request::Rooms(range, read) => self.list_rooms(to, user, range, &read),
            Request::Changes(range) => self.begin_poll(to, user, &range),
            Request::Subscribe { .. } | Request::Unsubscribe | Request::Attention { .. }
                if is_http(call.connections) =>
            {
                Err(Refusal::because(
                    ErrorCode::Unsupported,
                    "a subscription needs a WebSocket or an event stream",
                ))
            }
            Request::Subscribe { since, options } => {
                let check = self.shards.position_check(&self.env, (user.tenant, shard), &since);
                self.fanout(shard).subscribe(to, room, NewSubscription { since, options, check })
            }
            Request::Unsubscribe => self.fanout(shard).leave(to, room),
            Request::Attention { is_background } => self.fanout(shard).set_attention(to, room, is_background),
            Request::Signal { body } => self.signal(shard, to, user, room, body),
            Request::Refresh { token } => self.refresh(to, user, &token),
            Request::Whoami => self.identify(to, user),
            Request::Connect(_) | Request::Ping => unreachable!("they need no user"),
        }
    }

    fn mark_read(
        &mut self,
        shard: ShardId,
        to: ReplyTo,
        user: &User,
        room: &str,
        conditions: Conditions,
        seq: Option<u64>,
    ) -> Served {
        let subject = Subject { tenant: user.tenant, room, user: &user.name };
        let inboxes = &self.shards.get_mut(shard).inboxes;
        let from_feed = seq.and_then(|seq| self.rooms.feed_counts(inboxes, shard, subject, seq));
        Call { conditions, ..self.call(shard, to, user, room) }.mark_read(seq, from_feed)
    }

    fn take_own_rate(&mut self, user: &User, command: &Command<'_>) -> Served {
        let (kind, cause) = match command.method {
            _ if user.is_admin => return Ok(()),
            Method::Handshake => (Limited::Handshake, "the user has sent too many handshakes to this room"),
            Method::KeyPackageClaim => (Limited::Claim, "the user has claimed too many key packages"),
            _ if gate::joins_or_leaves(user, &command.request) => {
                (Limited::Join, "the user has asked to join or leave this room too often")
            }
            _ => return Ok(()),
        };
        let taken = self.rates.take(kind, user.bucket_in(&command.room), self.env.now.mono);
        taken.map_err(|wait| Refusal { cause: Some(cause), ..Refusal::rate_limited(wait) })
    }

    /// Passes a command through the gate. Returns the user that it runs as, and its shard, which is opened if the
    /// command needs one.
    pub(super) fn admit(
        &mut self,
        connection: ConnectionId,
        command: &mut Command<'_>,
    ) -> Result<(User, ShardId), Refusal> {
        let user = gate::authorize(&self.auth, self.connections.user(connection)?, command)?;
        let shard = match command.method.row().scope {
            Scope::Connection => return Ok((user, self.env.config.shard)),
            Scope::Tenant => match command.request {
                Request::People(PeopleRequest::Export { from, .. }) => self.shard_of(user.tenant, from)?,
                _ => self.env.routing.home(user.tenant)?,
            },
            Scope::Room | Scope::Direct => self.env.routing.route(user.tenant, &command.room)?,
        };
        if let Some(seen) = command.seen_in {
            command.conditions.kept_op = self.shards.kept_op(&self.env, user.tenant, shard, seen)?;
        }
        // A replica of an earlier release would drop the whole request that has such a name.
        if !self.open(shard).upstream.support.rules().long_names && has_long_name(&user, &command.request) {
            return Err(Refusal::long_name_pending());
        }
        Ok((user, shard))
    }

    fn list_rooms(&mut self, to: ReplyTo, user: &User, range: InboxRange, read: &Consistency) -> Served {
        let ask = |edge: &mut Self, shard, gather| {
            edge.open(shard).inboxes.listed(user);
            edge.call(shard, to, user, "").rooms(range, read, gather)
        };
        let shards = match self.env.routing.shards_of(user.tenant) {
            &[only] => return ask(self, only, None),
            shards => shards.to_vec(),
        };
        self.connections[&to.connection].check_read(&self.env.config.limits)?;
        let gather = Some(self.gathers.next_number());
        let pending = shards.into_iter().filter(|shard| ask(self, *shard, gather).is_ok()).count();
        let client = self.connections.get_mut(&to.connection).filter(|_| pending > 0);
        client.ok_or(if read.fails_fast { ErrorCode::Behind } else { ErrorCode::Overloaded })?.begin_read();
        self.gathers.start(&self.env, to, user.clone(), range.limit, pending);
        Ok(())
    }

    pub(super) fn reply(&mut self, to: ReplyTo, reply: &Reply<'_>) -> Served {
        self.connections.reply(&mut self.env, to, reply);
        Ok(())
    }

    /// Ends a later step of a command: sends its refusal, and closes an HTTP request that has all its replies.
    pub(super) fn conclude(&mut self, connection: ConnectionId, id: u64, served: Served) {
        if let Err(refusal) = served {
            self.connections.refuse(&mut self.env, connection, id, refusal);
        }
        self.close_if_finished(connection, CloseCode::DONE);
    }

    fn close_if_finished(&mut self, connection: ConnectionId, why: CloseCode) {
        if self.connections.get(&connection).is_some_and(|client| client.is_finished(why)) {
            self.close(connection, why);
        }
    }
}

fn has_long_name(user: &User, request: &Request<'_>) -> bool {
    is_long_name(&user.name)
        || match request {
            Request::RoomCreate(room, _) => room.members.keys().any(|name| is_long_name(name)),
            Request::DirectOpen { users, .. } => users.iter().any(|name| is_long_name(name)),
            Request::Member(change, _) => is_long_name(&change.user),
            Request::Revoke { user, .. } => user.as_deref().is_some_and(is_long_name),
            _ => false,
        }
}
