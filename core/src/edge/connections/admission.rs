//! The start and end of a connection, and the limits on new and unauthenticated ones.
//!
//! Invariant: a refused connection receives a numbered error, and is charged to no limit. Only a failed login
//! is charged.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::Connections;
use super::connection::Connection;
use super::rate::{RateLimiter, RateLimits, Source};
use crate::edge::api::{Refusal, Reply, ReplyTo, SessionInfo};
use crate::edge::auth::User;
use crate::edge::codec::Encoding;
use crate::edge::config::EdgeLimits;
use crate::edge::env::Env;
use crate::errors::ErrorCode;
use crate::io::{CloseCode, Transport};
use crate::types::ConnectionId;

/// The pause that is suggested when too many connections have not authenticated.
const UNAUTHENTICATED_RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// What is known of the connections that open in this turn.
    arriving: BTreeMap<ConnectionId, Arriving>,
    unauthenticated: u32,
    /// Has at most one entry per unauthenticated connection.
    unauthenticated_by_source: BTreeMap<Source, u32>,
}

#[derive(Debug, Default)]
pub(crate) struct Arriving {
    pub(crate) source: Option<Source>,
    pub(crate) encoding: Encoding,
    pub(crate) commands: u16,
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
    fn release(&mut self, client: &mut Connection) {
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

/// The refusal of a connection, and the code that closes it.
pub(crate) type Rejection = (Refusal, CloseCode);

impl Connections {
    pub(crate) fn arriving(&mut self, connection: ConnectionId) -> &mut Arriving {
        self.admission.arriving.entry(connection).or_default()
    }

    pub(crate) fn forget_arriving(&mut self) {
        self.admission.arriving.clear();
    }

    /// Adds a connection, which must then be accepted or closed. Fails if the edge takes no more.
    pub(crate) fn add(&mut self, env: &Env, id: ConnectionId, transport: Transport) -> Result<(), Rejection> {
        let Arriving { source, encoding, commands } = self.admission.arriving.remove(&id).unwrap_or_default();
        let mut client = Connection::new(id, transport, &env.config.limits, env.now.mono);
        (client.source, client.encoding, client.replies_left) = (source, encoding, commands.max(1));
        self.map.insert(id, client);
        if self.is_draining() {
            return Err((ErrorCode::GoingAway.into(), CloseCode::GOING_AWAY));
        }
        if self.len() > env.config.limits.connections as usize {
            return Err((ErrorCode::TooManyConnections.into(), CloseCode::TOO_MANY_CONNECTIONS));
        }
        Ok(())
    }

    /// Charges a new WebSocket or line connection to its address, or returns how long it must wait.
    pub(crate) fn throttle(
        &self,
        env: &Env,
        rates: &mut RateLimiter,
        connection: ConnectionId,
        has_token: bool,
    ) -> Option<Duration> {
        let (client, now) = (&self[&connection], env.now.mono);
        let login_wait = rates.command_wait(client.payer(), now).filter(|_| has_token);
        if let Some(wait) = login_wait.max(rates.connection_wait(client.source, now)) {
            return Some(wait);
        }
        let is_guest = client.transport == Transport::Line && env.config.demo;
        if !has_token && !is_guest && !self.admission.has_space(client.source, &rates.limits) {
            return Some(UNAUTHENTICATED_RETRY);
        }
        rates.charge_connection(client.source, now);
        None
    }

    /// Accepts a new connection, with its user if it is authenticated from the start.
    pub(crate) fn accept(&mut self, env: &Env, connection: ConnectionId, user: Option<User>) {
        let Some(client) = self.map.get_mut(&connection) else { return };
        if user.is_none() && client.transport != Transport::Http {
            self.admission.count(client);
        }
        self.holders.add(connection, client.transport, user.as_ref());
        self.logins.replace(&mut client.user, user);
        self.schedule_check(env, connection);
    }

    /// Ends a login, and answers it.
    pub(crate) fn confirm_login(
        &mut self,
        env: &mut Env,
        to: ReplyTo,
        user: &User,
        features: &'static [&'static str],
    ) {
        let Some(client) = self.map.get_mut(&to.connection) else { return };
        self.admission.release(client);
        client.is_guest = false;
        let session = SessionInfo {
            connection: to.connection,
            user: &user.name,
            expires: user.expires(),
            cluster: env.cluster(),
            recoveries: env.lineage().forks().len() as u64,
            regions: env.regions.clone(),
            time_ms: env.unix_ms(),
            limits: EdgeLimits { ping: client.ping, ..env.config.limits },
            features,
        };
        self.reply(env, to, &Reply::Session(session));
    }

    pub(crate) fn remove(&mut self, connection: ConnectionId) -> Option<Connection> {
        let mut client = self.map.remove(&connection)?;
        self.admission.release(&mut client);
        self.holders.remove(connection, client.user());
        self.logins.count(client.user(), -1);
        self.checks.set(connection, &mut client.check_at, None);
        if let Some(line) = &mut client.line {
            self.wakeups.set(connection, &mut line.wake_at, None);
        }
        Some(client)
    }
}
