//! Shutdown: at once, or paced so that the other edges do not receive all reconnects together.

use alloc::vec::Vec;
use core::time::Duration;

use super::connection::Connection;
use super::{Edge, text};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects, Transport};
use crate::types::{ConnectionId, Instant, Now};

/// Interval between batches of closes.
const STEP: Duration = Duration::from_millis(10);
/// Longest interval between two closes, so that a few clients leave at once.
const INTERVAL_MAX: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(super) struct Drain {
    began: Instant,
    ends: Instant,
    /// The time between two closes.
    interval: Duration,
    closed: u128,
    pub(super) next_step: Instant,
}

/// Whether a client would lose an answer that its protocol does not let it ask for again.
fn should_finish(client: &Connection) -> bool {
    client.transport == Transport::Http
        || client.line.as_ref().is_some_and(|line| !line.input.is_empty() || !client.is_answered())
}

impl Edge {
    /// Starts a paced shutdown. From the next turn on, the edge refuses new connections and closes the open
    /// ones at an even pace over `over`, but at least 1,000 a second. HTTP and line clients get their pending
    /// answers first, within that time. A second call has no effect.
    pub fn begin_drain(&mut self, now: Now, over: Duration) {
        let connections = u32::try_from(self.connections.len()).unwrap_or(u32::MAX).max(1);
        let interval = (over / connections).clamp(Duration::from_nanos(1), INTERVAL_MAX);
        let (began, ends) = (now.mono, now.mono.after(over));
        self.drain.get_or_insert(Drain { began, ends, interval, closed: 0, next_step: began });
    }

    /// Whether [`Self::begin_drain`] was called and no connection is left.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.drain.is_some() && self.connections.is_empty()
    }

    /// Notifies every client that the edge is shutting down, and closes its connection.
    pub fn shutdown(&mut self, now: Now, effects: &mut EdgeEffects) {
        self.now = now;
        while let Some(connection) = self.connections.first() {
            self.send_away(connection, effects);
        }
    }

    /// Closes the connections whose time has come.
    pub(super) fn drain_step(&mut self, effects: &mut EdgeEffects) {
        let now = self.now.mono;
        let Some(drain) = self.drain.as_mut().filter(|drain| drain.next_step <= now) else { return };
        let is_over = now >= drain.ends;
        drain.next_step = if is_over { Instant(u64::MAX) } else { now.after(STEP).min(drain.ends) };
        let due = (now.since(drain.began) + STEP).as_nanos() / drain.interval.as_nanos() - drain.closed;
        let due = if is_over { usize::MAX } else { usize::try_from(due).unwrap_or(usize::MAX) };
        let ready = self.connections.iter().filter(|(_, client)| is_over || !should_finish(client));
        let ready: Vec<_> = ready.take(due).map(|(id, client)| (*id, client.transport)).collect();
        drain.closed += ready.len() as u128;
        for (connection, transport) in ready {
            if transport == Transport::Http {
                self.send_error(connection, 0, ErrorCode::OutcomeUnknown, effects);
                self.close(connection, CloseCode::GOING_AWAY, effects);
            } else {
                self.send_away(connection, effects);
            }
        }
    }

    fn send_away(&mut self, connection: ConnectionId, effects: &mut EdgeEffects) {
        const PUSH: &str = r#"{"push":{"going_away":{"code":3000,"delay_ms":100,"jitter_ms":1000}}}"#;
        let write = |out: &mut Vec<u8>, transport| {
            text::text(out, if transport == Transport::Line { "* the edge is about to stop" } else { PUSH });
        };
        self.frame_for(connection, write, effects);
        self.close(connection, CloseCode::GOING_AWAY, effects);
    }
}
