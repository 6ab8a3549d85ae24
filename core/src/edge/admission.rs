//! The start and end of a connection, and the limits on new and unauthenticated ones.
//!
//! Invariant: a refused connection receives a numbered error, and is charged to no limit. Only a failed login
//! is charged.

use alloc::collections::BTreeMap;
use core::net::IpAddr;
use core::time::Duration;

use rand_chacha::rand_core::Rng;

use super::Edge;
use super::auth::User;
use super::connection::Connection;
use super::framing::Encoding;
use super::rate::{Payer, RateLimits, Source};
use super::refusal::Refusal;
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects, Transport};
use crate::types::ConnectionId;

/// The pause that is suggested when too many connections have not authenticated.
const UNAUTHENTICATED_RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Admission {
    /// What is known of the connections that open in this turn.
    pub(super) arriving: BTreeMap<ConnectionId, Arriving>,
    unauthenticated: u32,
    /// Has at most one entry per unauthenticated connection.
    unauthenticated_by_source: BTreeMap<Source, u32>,
}

#[derive(Debug, Default)]
pub(super) struct Arriving {
    source: Option<Source>,
    encoding: Encoding,
    commands: u16,
}

impl Admission {
    fn has_space(&self, source: Option<Source>, limits: &RateLimits) -> bool {
        let of_source = source.map(|source| self.unauthenticated_by_source.get(&source).map_or(0, |n| *n));
        limits.unauthenticated.is_none_or(|limit| self.unauthenticated < limit)
            && limits.address_unauthenticated.zip(of_source).is_none_or(|(limit, count)| count < limit)
    }

    fn count(&mut self, client: &mut Connection) {
        client.awaits_login = true;
        self.unauthenticated += 1;
        if let Some(source) = client.source {
            *self.unauthenticated_by_source.entry(source).or_default() += 1;
        }
    }

    /// Stops counting a connection that has authenticated or closed.
    pub(super) fn release(&mut self, client: &mut Connection) {
        if !core::mem::take(&mut client.awaits_login) {
            return;
        }
        self.unauthenticated -= 1;
        let Some(source) = client.source else { return };
        let count = self.unauthenticated_by_source.get_mut(&source).expect("counted");
        *count -= 1;
        if *count == 0 {
            self.unauthenticated_by_source.remove(&source);
        }
    }
}

impl Edge {
    /// Gives the address of a connection whose `Opened` event comes in the next turn. Without an address, the
    /// limits per address do not apply to it.
    pub fn set_client_address(&mut self, connection: ConnectionId, address: IpAddr) {
        self.admission.arriving.entry(connection).or_default().source = Some(address.into());
    }

    /// Gives the encoding of a [`Transport::WebSocket`] connection whose `Opened` event comes in the next turn.
    pub fn set_client_encoding(&mut self, connection: ConnectionId, encoding: Encoding) {
        self.admission.arriving.entry(connection).or_default().encoding = encoding;
    }

    /// Gives the number of commands of a [`Transport::Http`] connection whose `Opened` event comes in the next turn.
    /// It is closed when all are answered, or when its token is refused. The default is one.
    pub fn set_client_commands(&mut self, connection: ConnectionId, commands: u16) {
        self.admission.arriving.entry(connection).or_default().commands = commands;
    }

    /// Replaces the rate limits. The buckets of a rate that has changed start full.
    pub fn set_rate_limits(&mut self, limits: RateLimits) {
        self.rates.configure(limits, self.random.next_u64());
    }

    pub(super) fn opened(
        &mut self,
        connection: ConnectionId,
        transport: Transport,
        token: Option<&[u8]>,
        effects: &mut EdgeEffects,
    ) {
        // A detached connection may still have this id.
        self.remove_connection(connection);
        let Arriving { source, encoding, commands } =
            self.admission.arriving.remove(&connection).unwrap_or_default();
        let admitted = self.admit(transport, source, token);
        let mut client = Connection::new(transport, &self.config.limits, self.now.mono);
        (client.source, client.encoding, client.replies_left) = (source, encoding, commands);
        match admitted {
            Ok(user) => {
                if user.is_none() && transport != Transport::Http {
                    self.admission.count(&mut client);
                }
                self.auth.holders.add(connection, transport, user.as_ref());
                client.user = user;
                self.connections.insert(connection, client);
                self.watch_inbox(connection);
                self.schedule_check(connection);
                if transport == Transport::Line {
                    self.line_opened(connection, effects);
                }
            }
            Err((refusal, why)) => {
                self.connections.insert(connection, client);
                self.send_error(connection, 0, refusal, effects);
                self.close(connection, why, effects);
            }
        }
    }

    /// Decides on a new connection, and returns its user if it is authenticated from the start.
    fn admit(
        &mut self,
        transport: Transport,
        source: Option<Source>,
        token: Option<&[u8]>,
    ) -> Result<Option<User>, (Refusal, CloseCode)> {
        if self.drain.is_some() {
            return Err((ErrorCode::GoingAway.into(), CloseCode::GOING_AWAY));
        }
        if self.connections.len() >= self.config.limits.connections as usize {
            return Err((ErrorCode::TooManyConnections.into(), CloseCode::TOO_MANY_CONNECTIONS));
        }
        if self.shards.map.is_none() && self.is_refused() {
            return Err((ErrorCode::TooManyEdges.into(), CloseCode::GOING_AWAY));
        }
        let (now, payer) = (self.now.mono, Payer { user: None, tenant: None, source });
        let limited = |wait| Err((Refusal::rate_limited(wait), CloseCode::RATE_LIMITED));
        let login_wait = token.and_then(|_| self.rates.command_wait(payer, now));
        let is_request = transport == Transport::Http;
        if is_request && login_wait.is_some() {
            // The command that follows is refused under its id, which does not reveal whether the token is valid.
            return Ok(token.and_then(|token| self.authenticate(token).ok()));
        }
        if let Some(wait) = login_wait.max(self.rates.connection_wait(source, now).filter(|_| !is_request)) {
            return limited(wait);
        }
        let is_guest = transport == Transport::Line && self.config.demo;
        let awaits_login = token.is_none() && !is_guest && !is_request;
        if awaits_login && !self.admission.has_space(source, &self.rates.limits) {
            return limited(UNAUTHENTICATED_RETRY);
        }
        if !is_request {
            self.rates.charge_connection(source, now);
        }
        token.map(|token| self.authenticate(token)).transpose().map_err(|refusal| {
            self.rates.charge_command(payer, now);
            // The token is valid, but its tenant's shards are not ready.
            let waits = matches!(refusal.error, ErrorCode::TenantUnplaced | ErrorCode::Behind);
            (refusal, if waits { CloseCode::KEY_PENDING } else { refusal.close_code() })
        })
    }

    /// Handles the loss of a client's socket. Lines that it has sent are still executed.
    pub(super) fn closed(&mut self, connection: ConnectionId) {
        match self.connections.get_mut(&connection) {
            Some(client) if client.line.as_ref().is_some_and(|line| !line.input.is_empty()) => {
                client.detach();
                self.input_ended(connection);
            }
            _ => self.remove_connection(connection),
        }
    }

    pub(super) fn remove_connection(&mut self, connection: ConnectionId) {
        let last_room = |client: &Connection| client.subscriptions.last().map(|one| one.room);
        while let Some(room) = self.connections.get(&connection).and_then(last_room) {
            self.unsubscribe(connection, room);
        }
        self.unwatch_inbox(connection);
        let Some(mut client) = self.connections.remove(&connection) else { return };
        if client.questions > 0 {
            self.each_shard(|edge| edge.shard.reads.forget(|reader, _| reader == Some(connection)));
            self.forget_gathers(connection);
        }
        self.admission.release(&mut client);
        self.auth.holders.remove(connection, client.user.as_ref());
        self.checks.set(connection, &mut client.check_at, None);
        if let Some(line) = &mut client.line {
            self.wakeups.set(connection, &mut line.wake_at, None);
        }
    }
}
