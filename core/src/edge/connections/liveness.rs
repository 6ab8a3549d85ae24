//! Heartbeats, and the search for clients that are silent, never log in or do not read.
//!
//! Invariant: no periodic work visits every connection. A connection is visited when its own timer is due, or
//! while it is in the list of busy connections.

use alloc::vec::Vec;
use core::time::Duration;

use super::Connections;
use super::connection::share;
use crate::edge::codec::Encoding;
use crate::edge::env::Env;
use crate::errors::ErrorCode;
use crate::io::{CloseCode, Transport};
use crate::pool::SharedBuffer;
use crate::types::ConnectionId;

/// Time beyond two ping intervals for which a client may be silent.
const GRACE: Duration = Duration::from_secs(5);
/// Longest delay of a connection's check, for batching.
const CHECK_PAUSE: Duration = Duration::from_millis(100);
/// Maximum connections checked in one turn.
const CHECKS_MAX: usize = 4096;

/// One batch of checks.
pub(crate) struct Checks {
    heartbeat: Option<SharedBuffer>,
    pause: Duration,
    left: usize,
}

impl Connections {
    /// Sets a connection's timer to the earliest time at which it can need a heartbeat or time out. Input
    /// does not move the timer: it is set again when it fires.
    pub(super) fn schedule_check(&mut self, env: &Env, connection: ConnectionId) {
        let Some(client) = self.map.get_mut(&connection) else { return };
        let login = client.user.is_none().then(|| client.opened.after(env.timeouts.client_login));
        let ping = client.heard.max(client.pinged).after(client.ping);
        let silence = if client.encoding.is_stream() {
            ping
        } else {
            ping.min(client.heard.after(client.ping * 2 + GRACE))
        };
        let silence = (client.transport == Transport::WebSocket).then_some(silence);
        self.checks.set(connection, &mut client.check_at, login.into_iter().chain(silence).min());
    }

    pub(crate) fn due_checks(&self, env: &Env) -> Option<Checks> {
        self.checks.deadline().filter(|at| *at <= env.now.mono)?;
        let heartbeat = share(Encoding::Json.heartbeat(), &env.pool);
        Some(Checks { heartbeat, pause: CHECK_PAUSE, left: CHECKS_MAX })
    }

    /// Pings silent clients until it finds one that has timed out, or the batch ends.
    pub(crate) fn next_timeout(
        &mut self,
        env: &mut Env,
        batch: &mut Checks,
    ) -> Option<(ConnectionId, CloseCode)> {
        let (now, shortest) = (env.now.mono, Duration::from_millis(1));
        while batch.left > 0
            && let Some(connection) = self.checks.pop(now)
        {
            batch.left -= 1;
            if let Some(why) = self.check(env, connection, batch) {
                return Some((connection, why));
            }
            self.schedule_check(env, connection);
        }
        self.checks.pause(now, if batch.left == 0 { shortest } else { batch.pause.max(shortest) });
        None
    }

    fn check(&mut self, env: &mut Env, connection: ConnectionId, batch: &mut Checks) -> Option<CloseCode> {
        let (now, mut client) = (env.now.mono, self.get_mut(&connection)?);
        batch.pause = batch.pause.min(client.ping / 4);
        let (silent, is_pinged) = (now.since(client.heard), client.transport == Transport::WebSocket);
        if client.user.is_none() && now.since(client.opened) >= env.timeouts.client_login {
            self.refuse(env, connection, 0, ErrorCode::Unauthenticated);
            return Some(CloseCode::UNAUTHENTICATED);
        }
        if is_pinged && !client.encoding.is_stream() && silent >= client.ping * 2 + GRACE {
            return Some(CloseCode::IDLE);
        }
        if is_pinged && silent >= client.ping && now.since(client.pinged) >= client.ping {
            client.pinged = now;
            match (&batch.heartbeat, client.encoding) {
                (Some(heartbeat), Encoding::Json) if !client.is_behind() => client.share(env, heartbeat),
                (_, encoding) => {
                    client.mark_busy(now);
                    client.write(encoding.heartbeat(), &env.pool, &mut env.effects);
                    client.touch();
                }
            }
        }
        None
    }

    /// Returns the clients whose sockets accept nothing, and drops idle ones from the busy list.
    pub(crate) fn sweep(&mut self, env: &Env) -> Vec<ConnectionId> {
        let (now, mut stuck) = (env.now.mono, Vec::new());
        self.active.busy.retain(|connection| {
            let Some(client) = self.map.get_mut(connection) else { return false };
            if client.queued > 0 && now.since(client.drained) >= env.timeouts.client_stuck {
                stuck.push(*connection);
            }
            // A touched connection may have buffered output, which is queued at the end of the turn.
            client.is_busy = client.queued > 0 || client.in_flight > 0 || client.touched;
            client.is_busy
        });
        self.active.carried = self.active.busy.len();
        stuck
    }

    /// The stalled client that has the most bytes queued.
    pub(crate) fn most_stalled(&self, env: &Env) -> Option<ConnectionId> {
        let (now, timeout) = (env.now.mono, env.timeouts.client_stuck_under_pressure);
        let carried = self.active.busy[..self.active.carried].iter();
        let stuck = carried
            .filter_map(|connection| Some((*connection, self.map.get(connection)?)))
            .filter(|(_, client)| client.queued > 0 && now.since(client.drained) >= timeout);
        stuck.max_by_key(|(_, client)| client.queued).map(|(connection, _)| connection)
    }
}
