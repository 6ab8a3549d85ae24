//! Heartbeats, and the closing of clients that are silent, never log in or do not read.
//!
//! Invariant: no periodic work visits every connection. A connection is visited when its own timer is due, or
//! while it is in the list of busy connections.

use alloc::vec::Vec;
use core::time::Duration;

use super::connection::{Connection, share};
use super::{Edge, Encoding};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects, Transport};
use crate::pool::SharedBuffer;
use crate::types::{ConnectionId, Instant};

/// Time beyond two ping intervals for which a client may be silent.
const GRACE: Duration = Duration::from_secs(5);
/// Longest delay of a connection's check, for batching.
const CHECK_PAUSE: Duration = Duration::from_millis(100);
/// Maximum connections checked in one turn.
const CHECKS_MAX: usize = 4096;

/// The connections that have had output or commands since the last sweep, or still had them then.
#[derive(Debug, Default)]
pub(super) struct Busy {
    pub(super) list: Vec<ConnectionId>,
    /// Length of the list after the last sweep. Only these connections can have been stalled for a second.
    carried: usize,
}

impl Busy {
    /// Call before a connection is given output or starts a command.
    pub(super) fn note(&mut self, connection: ConnectionId, client: &mut Connection, now: Instant) {
        if client.queued == 0 {
            client.drained = now;
        }
        if !core::mem::replace(&mut client.is_busy, true) {
            self.list.push(connection);
        }
    }
}

impl Edge {
    /// Sets a connection's timer to the earliest time at which it can need a heartbeat or time out. Input
    /// does not move the timer: it is set again when it fires.
    pub(super) fn schedule_check(&mut self, connection: ConnectionId) {
        let Some(client) = self.connections.get_mut(&connection) else { return };
        let login = client.user.is_none().then(|| client.opened.after(self.timeouts.client_login));
        let ping = client.heard.max(client.pinged).after(client.ping);
        let silence = if client.encoding.is_stream() {
            ping
        } else {
            ping.min(client.heard.after(client.ping * 2 + GRACE))
        };
        let silence = (client.transport == Transport::WebSocket).then_some(silence);
        self.checks.set(connection, &mut client.check_at, login.into_iter().chain(silence).min());
    }

    /// Pings the silent clients and closes those that timed out.
    pub(super) fn check_clients(&mut self, effects: &mut EdgeEffects) {
        let now = self.now.mono;
        if self.checks.deadline().is_none_or(|at| at > now) {
            return;
        }
        let heartbeat = share(Encoding::Json.heartbeat(), &self.pool);
        let mut pause = CHECK_PAUSE;
        for _ in 0..CHECKS_MAX {
            let Some(connection) = self.checks.pop(now) else { return self.checks.pause(now, pause) };
            let Some(client) = self.connections.get(&connection) else { continue };
            pause = pause.min(client.ping / 4).max(Duration::from_millis(1));
            self.check_client(connection, heartbeat.as_ref(), effects);
            self.schedule_check(connection);
        }
        self.checks.pause(now, Duration::from_millis(1));
    }

    fn check_client(
        &mut self,
        connection: ConnectionId,
        shared: Option<&SharedBuffer>,
        effects: &mut EdgeEffects,
    ) {
        let now = self.now.mono;
        let Some(client) = self.connections.get_mut(&connection) else { return };
        let (silent, is_pinged) = (now.since(client.heard), client.transport == Transport::WebSocket);
        if client.user.is_none() && now.since(client.opened) >= self.timeouts.client_login {
            self.send_error(connection, 0, ErrorCode::Unauthenticated, effects);
            self.close(connection, CloseCode::UNAUTHENTICATED, effects);
        } else if is_pinged && !client.encoding.is_stream() && silent >= client.ping * 2 + GRACE {
            self.close(connection, CloseCode::IDLE, effects);
        } else if is_pinged && silent >= client.ping && now.since(client.pinged) >= client.ping {
            client.pinged = now;
            self.busy.note(connection, client, now);
            match shared.filter(|_| !client.is_behind() && client.encoding == Encoding::Json) {
                Some(heartbeat) => client.share(connection, heartbeat, effects),
                None => {
                    client.say(connection, client.encoding.heartbeat(), &self.pool, effects);
                    self.touch(connection);
                }
            }
        }
    }

    /// Closes the clients whose sockets accept nothing, and drops idle ones from the busy list.
    pub(super) fn sweep_busy(&mut self, effects: &mut EdgeEffects) {
        let (now, mut stuck) = (self.now.mono, Vec::new());
        self.busy.list.retain(|connection| {
            let Some(client) = self.connections.get_mut(connection) else { return false };
            if client.queued > 0 && now.since(client.drained) >= self.timeouts.client_stuck {
                stuck.push(*connection);
            }
            // A touched connection may have buffered output, which is queued at the end of the turn.
            client.is_busy = client.queued > 0 || client.in_flight > 0 || client.touched;
            client.is_busy
        });
        self.busy.carried = self.busy.list.len();
        for connection in stuck {
            self.close(connection, CloseCode::SLOW_CONSUMER, effects);
        }
    }

    /// Frees buffers by closing the stalled client that has the most bytes queued.
    pub(super) fn make_room(&mut self, effects: &mut EdgeEffects) {
        let (now, timeout) = (self.now.mono, self.timeouts.client_stuck_under_pressure);
        let carried = self.busy.list[..self.busy.carried].iter();
        let stuck = carried
            .filter_map(|connection| Some((*connection, self.connections.get(connection)?)))
            .filter(|(_, client)| client.queued > 0 && now.since(client.drained) >= timeout);
        if let Some((connection, _)) = stuck.max_by_key(|(_, client)| client.queued) {
            self.close(connection, CloseCode::SLOW_CONSUMER, effects);
        }
    }
}
