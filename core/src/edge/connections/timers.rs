//! Per-connection timers, ordered by time so that only due connections are visited.

use alloc::collections::BTreeSet;
use core::time::Duration;

use crate::types::{ConnectionId, Instant};

/// At most one timer per connection, which stores its time.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    due: BTreeSet<(Instant, ConnectionId)>,
    paused_until: Instant,
}

impl Timers {
    /// Moves or cancels a connection's timer. `stored` is the connection's record of it.
    pub(super) fn set(&mut self, id: ConnectionId, stored: &mut Option<Instant>, at: Option<Instant>) {
        if let Some(old) = core::mem::replace(stored, at) {
            self.due.remove(&(old, id));
        }
        if let Some(at) = at {
            self.due.insert((at, id));
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| self.paused_until.max(*at))
    }

    pub(super) fn pop(&mut self, now: Instant) -> Option<ConnectionId> {
        self.deadline().filter(|at| *at <= now)?;
        self.due.pop_first().map(|(_, connection)| connection)
    }

    /// Delays the next timers, so that they fire in batches and an idle edge rarely wakes.
    pub(super) fn pause(&mut self, now: Instant, pause: Duration) {
        self.paused_until = now.after(pause);
    }
}
