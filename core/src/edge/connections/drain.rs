//! The pace of a shutdown, so that the other edges do not receive all reconnects together.

use alloc::vec::Vec;
use core::time::Duration;

use super::Connections;
use super::connection::Connection;
use crate::io::Transport;
use crate::types::{ConnectionId, Instant, Now};

/// Interval between batches of closes.
const STEP: Duration = Duration::from_millis(10);
/// Longest interval between two closes, so that a few clients leave at once.
const INTERVAL_MAX: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct Drain {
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

impl Connections {
    pub(crate) fn begin_drain(&mut self, now: Now, over: Duration) {
        let connections = u32::try_from(self.map.len()).unwrap_or(u32::MAX).max(1);
        let interval = (over / connections).clamp(Duration::from_nanos(1), INTERVAL_MAX);
        let (began, ends) = (now.mono, now.mono.after(over));
        self.drain.get_or_insert(Drain { began, ends, interval, closed: 0, next_step: began });
    }

    /// The connections whose time to close has come.
    pub(crate) fn drain_step(&mut self, now: Instant) -> Vec<(ConnectionId, Transport)> {
        let Some(drain) = self.drain.as_mut().filter(|drain| drain.next_step <= now) else {
            return Vec::new();
        };
        let is_over = now >= drain.ends;
        drain.next_step = if is_over { Instant(u64::MAX) } else { now.after(STEP).min(drain.ends) };
        let due = (now.since(drain.began) + STEP).as_nanos() / drain.interval.as_nanos() - drain.closed;
        let due = if is_over { usize::MAX } else { usize::try_from(due).unwrap_or(usize::MAX) };
        let ready = self.map.iter().filter(|(_, client)| is_over || !should_finish(client));
        let ready: Vec<_> = ready.take(due).map(|(id, client)| (*id, client.transport)).collect();
        drain.closed += ready.len() as u128;
        ready
    }

    pub(crate) fn end_drain(&mut self) {
        self.drain = None;
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.drain.is_some()
    }
}
