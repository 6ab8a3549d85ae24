//! The life of a connection in all components: its opening, its logins and its end.

use alloc::vec::Vec;
use core::time::Duration;

use tigerchat_protocol::methods::Feature;

use super::Edge;
use crate::chat::is_long_name;
use crate::edge::api::{FEATURES, Floors, Login, Push, Refusal, Reply, ReplyTo, Right, Rights, Served};
use crate::edge::auth::User;
use crate::edge::codec::Format;
use crate::edge::connections::{Connection, Rejection};
use crate::edge::shards::Shard;
use crate::errors::ErrorCode;
use crate::io::{CloseCode, Transport};
use crate::types::{ConnectionId, ShardId, TenantId};

/// A revocation up to this age refuses the waiting writes in its user's name.
const RECENT_REVOCATION: Duration = Duration::from_secs(90);

impl Edge {
    pub(super) fn on_opened(&mut self, connection: ConnectionId, transport: Transport, token: Option<&[u8]>) {
        // A detached connection may still have this id.
        self.remove(connection);
        let opened = self.connections.add(&self.env, connection, transport);
        match opened.and_then(|()| self.first_user(connection, token)) {
            Ok(user) => self.connections.accept(&self.env, connection, user),
            Err((refusal, why)) => return self.close_with(connection, refusal, why),
        }
        self.watch_inbox(connection);
        if transport == Transport::Line {
            self.connections.line_opened(&mut self.env, connection);
        }
    }

    /// Decides on a new connection, and returns its user if it is authenticated from the start.
    fn first_user(
        &mut self,
        connection: ConnectionId,
        token: Option<&[u8]>,
    ) -> Result<Option<User>, Rejection> {
        if self.env.routing.map().is_none() && self.is_refused() {
            return Err((ErrorCode::TooManyEdges.into(), CloseCode::GOING_AWAY));
        }
        let (now, client) = (self.env.now.mono, &self.connections[&connection]);
        let (payer, is_request) = (client.payer(), client.transport() == Transport::Http);
        if is_request && self.rates.command_wait(payer, now).is_some() {
            // The command that follows is refused under its id, which does not reveal whether the token is valid.
            return Ok(token.and_then(|token| self.authenticate(token).ok()));
        }
        if !is_request
            && let Some(wait) =
                self.connections.throttle(&self.env, &mut self.rates, connection, token.is_some())
        {
            return Err((Refusal::rate_limited(wait), CloseCode::RATE_LIMITED));
        }
        let user = token.map(|token| self.authenticate(token)).transpose().map_err(|refusal| {
            self.rates.charge_command(payer, now);
            // The token is valid, but its tenant's shards are not ready.
            let waits = matches!(refusal.error, ErrorCode::TenantUnplaced | ErrorCode::Behind);
            (refusal, if waits { CloseCode::KEY_PENDING } else { refusal.close_code() })
        })?;
        let share = user.iter().try_for_each(|user| self.connections.check_share(&self.env, user));
        share.map(|()| user).map_err(|refusal| (refusal, CloseCode::TOO_MANY_CONNECTIONS))
    }

    /// Checks a token, that its tenant has shards and, if it is signed, that the tenant's revocations are loaded.
    fn authenticate(&mut self, token: &[u8]) -> Result<User, Refusal> {
        if self.awaits_clock_check() {
            return Err(Refusal::clock_uncertain());
        }
        let user = self.auth.identify(&self.env, self.true_time(), token)?;
        let home = self.env.routing.home(user.tenant)?;
        if user.expires().is_some() {
            self.shards.serve(user.tenant);
            if !self.open(home).upstream.support.is_loaded() {
                let cause = "the edge has not loaded the tenant's revocations yet";
                return Err(Refusal::because(ErrorCode::Behind, cause));
            }
        }
        Ok(user)
    }

    pub(super) fn connect(&mut self, to: ReplyTo, login: &Login<'_>, acting: Option<&str>) -> Served {
        // After a restore or a fork, rooms continue from an earlier head with the same epochs. The client's
        // cursors would skip messages, and its floor would block its reads (H53).
        if let Some(seen) = login.cluster.filter(|seen| *seen != self.env.cluster()) {
            let tenant = self.authenticate(login.token.as_bytes())?.tenant;
            self.send_replaced(to.connection, to.id, self.shards.forks_since(&self.env, tenant, seen)?);
            return Ok(());
        }
        if !self.connections[&to.connection].may_log_in(self.env.config.demo) {
            return Err(ErrorCode::AlreadyConnected.into());
        }
        let user = self.authenticate(login.token.as_bytes())?.acting_as(acting)?;
        // An edge that has yet to learn of the other shards would answer for the first alone.
        let knows_shards = self.env.routing.map().is_some_and(|map| !map.is_migrating);
        let is_other = |(shard, _): &(ShardId, u64)| *shard != self.env.config.shard;
        if !knows_shards && login.cluster.is_some() && login.floors.others().iter().any(is_other) {
            return Err(Refusal::because(ErrorCode::Behind, "this edge does not know all shards yet"));
        }
        self.log_in(to, &user)?;
        // A guest of the demo may have subscribed before.
        self.end_forbidden_subscriptions(to.connection, &user);
        let mut client = self.connections.get_mut(&to.connection).ok_or(ErrorCode::NotConnected)?;
        if self.env.routing.doubts(user.tenant, &login.floors) {
            client.floors = Floors::default();
            client.floors.is_bare = true;
            return Ok(());
        }
        for &shard in self.env.routing.shards_of(user.tenant) {
            client.floors.raise(shard, login.floors.of(self.env.routing.floor_name(shard)));
        }
        Ok(())
    }

    /// Sets a connection's user and answers `connect`. Its presence in any rooms moves to the new user.
    pub(super) fn log_in(&mut self, to: ReplyTo, user: &User) -> Served {
        let (connection, rooms) = (to.connection, self.rooms_of(to.connection));
        if !rooms.is_empty() && self.connections.user(connection)?.tenant != user.tenant {
            return Err(ErrorCode::AlreadyConnected.into());
        }
        let has_long_names =
            |shard| self.shards.upstream(shard).is_some_and(|it| it.support.rules().long_names);
        if is_long_name(&user.name)
            && (self.shards.has_lenient_shard(&self.env, user.tenant)
                || !rooms.iter().all(|it| has_long_names(it.0)))
        {
            return Err(Refusal::long_name_pending());
        }
        if self.connections[&connection].user().is_none_or(|previous| previous.bucket != user.bucket) {
            self.connections.check_share(&self.env, user)?;
        }
        self.unwatch_inbox(connection);
        let previous = self.connections.replace_user(connection, user.clone());
        if let Some(previous) = previous.filter(|previous| previous.name != user.name) {
            for (shard, room) in rooms {
                self.open(shard);
                self.fanout(shard).change_user(connection, room, &previous, user);
            }
        }
        self.watch_inbox(connection);
        let features = self.features(user);
        self.connections.confirm_login(&mut self.env, to, user, features);
        Ok(())
    }

    /// The features that all shards of a user's tenant have.
    pub(super) fn features(&self, user: &User) -> &'static [&'static str] {
        if self.shards.has_lenient_shard(&self.env, user.tenant) {
            return &[];
        }
        let has_store = self.env.attachments.as_ref().is_some_and(|it| it.limits(user.tenant).is_some());
        let is_upgraded = !self.shards.has_shard_before_release_4(&self.env, user.tenant);
        let first = if is_upgraded { 0 } else { Feature::Conditions as usize };
        &FEATURES[first..FEATURES.len() - usize::from(!has_store)]
    }

    /// Replaces a connection's token. After a refusal the previous token stays in force.
    pub(super) fn refresh(&mut self, to: ReplyTo, user: &User, token: &str) -> Served {
        let user = user.clone().refreshed(self.authenticate(token.as_bytes())?)?;
        self.connections.replace_user(to.connection, user.clone());
        self.end_forbidden_subscriptions(to.connection, &user);
        self.identify(to, &user)
    }

    #[cold]
    pub(super) fn identify(&mut self, to: ReplyTo, user: &User) -> Served {
        let rights =
            Rights { tenant: user.tenant, is_admin: user.is_admin, readable: &user.readable_patterns() };
        self.reply(to, &Reply::Identity { user: &user.name, expires: user.expires(), rights })
    }

    fn end_forbidden_subscriptions(&mut self, connection: ConnectionId, user: &User) {
        for (shard, room) in self.rooms_of(connection) {
            if !user.may(&self.rooms.name(room), Right::Read) {
                self.fanout(shard).forbid(connection, room);
            }
        }
    }

    fn rooms_of(&self, connection: ConnectionId) -> Vec<(ShardId, usize)> {
        self.connections[&connection].cursors.subscriptions.iter().map(|one| (one.shard, one.room)).collect()
    }

    /// Voids the signed tokens that were issued before a time, and closes their connections. It is idempotent.
    pub(super) fn on_revocation(&mut self, tenant: TenantId, user: Option<&str>, before_ms: u64) {
        if self.auth.revoke(&self.env, tenant, user, before_ms) {
            let user_of = |id: &ConnectionId| self.connections[id].user();
            for connection in self.connections.holders().issued_before((tenant, user, before_ms), user_of) {
                self.close_with(connection, ErrorCode::TokenRevoked, CloseCode::TOKEN_REVOKED);
                self.shards.iter_mut().for_each(|shard| shard.upstream.drop_waiting_writes(connection));
            }

            // An edge that starts also learns of old revocations, which precede all its writes.
            let age = Duration::from_millis(self.env.unix_ms().saturating_sub(before_ms));
            if let Some(user) = user.filter(|_| age < RECENT_REVOCATION) {
                for shard in self.shards.iter_mut() {
                    shard.upstream.session.note_revocation(tenant, user, self.env.now.mono);
                }
            }
        }
    }

    fn watch_inbox(&mut self, connection: ConnectionId) {
        let Some(user) = inbox_user(&self.connections[&connection]) else { return };
        for &shard in self.env.routing.shards_of(user.tenant) {
            let Shard { inboxes, upstream, .. } = self.shards.open(&self.env, &self.rooms, shard);
            inboxes.watch(upstream, connection, user);
        }
    }

    fn unwatch_inbox(&mut self, connection: ConnectionId) {
        let Some(user) = self.connections.get(&connection).and_then(inbox_user) else { return };
        for &shard in self.env.routing.shards_of(user.tenant) {
            if self.shards.upstream(shard).is_some() {
                self.shards.get_mut(shard).inboxes.unwatch(connection, user);
            }
        }
    }

    /// Handles the loss of a client's socket. Lines that it has sent are still executed.
    pub(super) fn on_closed(&mut self, connection: ConnectionId) {
        if !self.connections.detach(&self.env, connection) {
            self.remove(connection);
        }
    }

    pub(super) fn send_away(&mut self, connection: ConnectionId) {
        self.connections.push(&mut self.env, connection, "", Push::GoingAway);
        self.close(connection, CloseCode::GOING_AWAY);
    }

    pub(super) fn close_with(&mut self, connection: ConnectionId, error: impl Into<Refusal>, why: CloseCode) {
        self.connections.refuse(&mut self.env, connection, 0, error);
        self.close(connection, why);
    }

    pub(super) fn close(&mut self, connection: ConnectionId, why: CloseCode) {
        self.connections.close_socket(&mut self.env, connection, why);
        self.remove(connection);
    }

    fn remove(&mut self, connection: ConnectionId) {
        let last = |client: &Connection| client.cursors.subscriptions.last().map(|one| (one.shard, one.room));
        while let Some((shard, room)) = self.connections.get(&connection).and_then(last) {
            self.fanout(shard).unsubscribe(connection, room);
        }
        self.unwatch_inbox(connection);
        if self.connections.remove(connection).is_some_and(|client| client.is_reading()) {
            self.shards.forget_reads(&|reader, _| reader == Some(connection));
            self.gathers.forget(&mut self.shards, connection);
            self.polls.forget(&mut self.shards, connection);
        }
    }
}

/// The user whose memberships the edge follows for a connection.
pub(super) fn inbox_user(client: &Connection) -> Option<&User> {
    let Format { transport, encoding, .. } = client.format();
    client.user().filter(|user| transport != Transport::Http && !encoding.is_stream() && !user.is_admin)
}
