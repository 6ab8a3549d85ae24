//! The open connections: their users, their output and their timers.
//!
//! Invariant: nothing here closes a connection by itself. It reports the reason, and the router closes the connection
//! in every component.

mod admission;
mod connection;
mod drain;
mod lines;
mod liveness;
mod map;
mod rate;
mod shares;
mod timers;

use alloc::vec::Vec;
use core::ops::{Deref, DerefMut};

use self::admission::Admission;
pub(crate) use self::admission::Rejection;
pub use self::connection::ConnectionInfo;
pub(crate) use self::connection::{Connection, share};
use self::drain::Drain;
pub(crate) use self::lines::LineState;
pub use self::map::ConnectionMap;
pub(crate) use self::map::hash_connection;
pub(crate) use self::rate::{Buckets, Limited, RateLimiter};
pub use self::rate::{Rate, RateLimits};
use self::shares::Logins;
use self::timers::Timers;
use super::api::{Output, Push, Refusal, Reply, ReplyTo};
use super::auth::{Holders, User};
use super::cursors::{Cursors, Subscription};
use super::env::Env;
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffect, Transport};
use crate::pool::SharedBuffer;
use crate::types::{ConnectionId, Instant, Now};

#[derive(Debug, Default)]
pub(crate) struct Connections {
    map: ConnectionMap<Connection>,
    active: Active,
    admission: Admission,
    holders: Holders,
    logins: Logins,
    /// Timers for heartbeats and timeouts.
    checks: Timers,
    /// Timers of line connections that wait.
    wakeups: Timers,
    drain: Option<Drain>,
    guests: u64,
}

#[derive(Debug, Default)]
struct Active {
    /// The connections that need attention at the end of the turn.
    touched: Vec<ConnectionId>,
    /// Those that have had output or commands since the last sweep, or still had them then.
    busy: Vec<ConnectionId>,
    /// Length of `busy` after the last sweep. Only these connections can have been stalled for a second.
    carried: usize,
}

impl Deref for Connections {
    type Target = ConnectionMap<Connection>;

    fn deref(&self) -> &Self::Target {
        &self.map
    }
}

impl Connections {
    pub(crate) fn get_mut(&mut self, connection: &ConnectionId) -> Option<Client<'_>> {
        Some(Client { connection: self.map.get_mut(connection)?, active: &mut self.active })
    }

    pub(crate) fn subscription(&mut self, id: ConnectionId, room: usize) -> Option<&mut Subscription> {
        self.map.get_mut(&id)?.subscription(room)
    }

    pub(crate) fn select(&self, is_chosen: &dyn Fn(&Connection) -> bool) -> Vec<ConnectionId> {
        self.iter().filter(|(_, client)| is_chosen(client)).map(|(id, _)| *id).collect()
    }

    pub(crate) fn holders(&self) -> &Holders {
        &self.holders
    }

    /// The connection's user, or the error for a command that needs one.
    pub(crate) fn user(&self, connection: ConnectionId) -> Result<User, ErrorCode> {
        let client = self.map.get(&connection).ok_or(ErrorCode::NotConnected)?;
        // Over HTTP the token comes with the request.
        let is_request = client.transport == Transport::Http;
        client.user.clone().ok_or(if is_request {
            ErrorCode::Unauthenticated
        } else {
            ErrorCode::NotConnected
        })
    }

    /// Gives a connection another token, and returns the previous user.
    pub(crate) fn replace_user(&mut self, connection: ConnectionId, user: User) -> Option<User> {
        let client = self.map.get_mut(&connection)?;
        self.holders.remove(connection, client.user());
        self.holders.add(connection, client.transport, Some(&user));
        self.logins.replace(&mut client.user, Some(user))
    }

    /// Notes input from a client.
    pub(crate) fn received(&mut self, connection: ConnectionId, now: Instant) -> Option<&Connection> {
        let client = self.map.get_mut(&connection)?;
        client.heard = now;
        Some(client)
    }

    pub(crate) fn reply(&mut self, env: &mut Env, to: ReplyTo, reply: &Reply<'_>) {
        self.send(env, to.connection, &Output::Reply(to.id, to.method, reply));
    }

    pub(crate) fn refuse(&mut self, env: &mut Env, to: ConnectionId, id: u64, error: impl Into<Refusal>) {
        self.send(env, to, &Output::Error(id, &error.into(), None));
    }

    pub(crate) fn push(&mut self, env: &mut Env, to: ConnectionId, room: &str, push: Push<'_>) {
        self.send(env, to, &Output::Push(room, push));
    }

    /// Encodes output for one client.
    pub(crate) fn send(&mut self, env: &mut Env, to: ConnectionId, output: &Output<'_>) {
        if let Output::Error(_, refusal, _) = output {
            env.refusals[refusal.error.index()] += 1;
        }
        let Some(mut client) = self.get_mut(&to) else { return };
        client.touch();
        client.mark_busy(env.now.mono);
        client.replies_left = client.replies_left.saturating_sub(1);
        let format = client.format();
        env.encoder.frames(format, output, &mut |bytes| client.write(bytes, &env.pool, &mut env.effects));
    }

    pub(crate) fn touch(&mut self, connection: ConnectionId) {
        self.get_mut(&connection).iter_mut().for_each(Client::touch);
    }

    /// The connections that need attention at the end of the turn.
    pub(crate) fn touched(&self) -> &[ConnectionId] {
        &self.active.touched
    }

    /// Starts the attention to one of [`Self::touched`]. Touching it again lists it for the next turn.
    pub(crate) fn attend(&mut self, index: usize) -> Option<(ConnectionId, &Cursors)> {
        let client = self.map.get_mut(&self.active.touched[index])?;
        client.touched = false;
        Some((client.id, &client.cursors))
    }

    pub(crate) fn forget_touched(&mut self, attended: usize) {
        self.active.touched.drain(..attended);
    }

    /// Queues a connection's output at the end of a turn. Returns why it must be closed, if it must.
    pub(crate) fn flush(&mut self, env: &mut Env, connection: ConnectionId) -> Option<CloseCode> {
        let client = self.map.get_mut(&connection)?;
        client.flush(&mut env.effects);
        if client.broken || client.queued > client.unread_max {
            return Some(CloseCode::SLOW_CONSUMER);
        }
        (client.encoding.is_stream() && client.cursors.subscriptions.is_empty()).then_some(CloseCode::DONE)
    }

    /// Closes a connection's socket after queueing its buffered output.
    pub(crate) fn close_socket(&mut self, env: &mut Env, connection: ConnectionId, why: CloseCode) {
        let Some(client) = self.map.get_mut(&connection) else { return };
        client.queue_buffered(&mut env.effects);
        // A broken connection has lost some of its output.
        let why = if client.broken { CloseCode::SLOW_CONSUMER } else { why };
        if !client.is_detached {
            env.effects.push(EdgeEffect::Close { to: connection, why });
        }
    }

    pub(crate) fn raise_unread_max(&mut self, bytes: usize) {
        self.map.for_each_mut(|_, client| client.unread_max = client.unread_max.max(bytes));
    }

    /// The connections that may have commands in flight or bytes queued.
    pub(crate) fn busy(&self) -> impl Iterator<Item = &Connection> {
        self.active.busy.iter().filter_map(|connection| self.get(connection))
    }

    pub(crate) fn deadline(&self, now: Now) -> Option<Instant> {
        let drain = self.drain.as_ref().map(|drain| drain.next_step);
        let timers = [self.checks.deadline(), self.wakeups.deadline(), drain, self.holders.deadline(now)];
        timers.into_iter().flatten().min()
    }
}

/// A connection that is being served. Its methods keep the lists of active connections current.
pub(crate) struct Client<'a> {
    connection: &'a mut Connection,
    active: &'a mut Active,
}

impl Client<'_> {
    /// Asks for attention at the end of the turn.
    pub(crate) fn touch(&mut self) {
        if !core::mem::replace(&mut self.touched, true) {
            self.active.touched.push(self.connection.id);
        }
    }

    /// Call before the connection is given output or starts a command.
    fn mark_busy(&mut self, now: Instant) {
        if self.queued == 0 {
            self.drained = now;
        }
        if !core::mem::replace(&mut self.is_busy, true) {
            self.active.busy.push(self.connection.id);
        }
    }

    /// Sends a buffer that is shared with other clients.
    pub(crate) fn share(&mut self, env: &mut Env, bytes: &SharedBuffer) {
        self.mark_busy(env.now.mono);
        self.queue_shared(bytes, &mut env.effects);
    }

    /// The same for presence and signals. See [`Connection::takes_batch`].
    pub(crate) fn share_batch(&mut self, env: &mut Env, bytes: &SharedBuffer) {
        self.unread_batches += 1;
        self.share(env, bytes);
    }

    pub(crate) fn begin_write(&mut self, opens_room: bool, now: Instant) {
        self.in_flight += 1;
        self.opening_rooms += u32::from(opens_room);
        self.mark_busy(now);
    }
}

impl Deref for Client<'_> {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection
    }
}

impl DerefMut for Client<'_> {
    fn deref_mut(&mut self) -> &mut Connection {
        self.connection
    }
}
