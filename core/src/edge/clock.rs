//! What an edge does while its node's time is in doubt, and when it changes.
//!
//! Invariant: a refusal that a server's clock may have caused is temporary.

use alloc::vec::Vec;

use super::Edge;
use crate::chat::KEY_AHEAD_MS;
use crate::clock::{ClockState, STEP_MAX, Standing};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects, Transport};
use crate::types::{ConnectionId, Now};
use crate::wire::chat::{Command, Erase, Outcome, Publish};
use crate::wire::rooms::Action;

impl Edge {
    /// Takes what the node knows about the time of this turn. Clients date their keys by the time that they were
    /// sent when they connected, so after a jump they have to reconnect.
    pub(crate) fn set_clock(&mut self, now: Now, state: ClockState, effects: &mut EdgeEffects) {
        if self.clock.replace(state).is_none_or(|before| before.jumps == state.jumps) {
            return;
        }
        self.now = now;
        let streams = self.connections.iter().filter(|(_, it)| it.transport == Transport::WebSocket);
        for connection in streams.map(|(id, _)| *id).collect::<Vec<ConnectionId>>() {
            self.send_error(connection, 0, ErrorCode::ClockUncertain, effects);
            self.close(connection, CloseCode::GOING_AWAY, effects);
        }
    }

    /// Whether clients must wait, because the time that they would be sent may be about to change.
    pub(super) fn awaits_clock_check(&self) -> bool {
        self.clock.is_some_and(|clock| clock.standing == Standing::Checking)
    }

    /// Whether the true time may be one that `fits`, in Unix milliseconds. A step that is not followed may be real.
    pub(super) fn time_may_be(&self, fits: &dyn Fn(u64) -> bool) -> bool {
        let Some(ClockState { standing, step_ms, .. }) = self.clock else { return false };
        let is_unknown = match standing {
            Standing::Agreed => false,
            Standing::Unchecked => !self.is_ready(),
            Standing::Checking | Standing::Disputed => true,
        };
        let now = self.now.wall.0 / 1_000_000;
        is_unknown || fits(now) || fits(now.saturating_add_signed(step_ms))
    }

    /// Whether the shard has refused a key for its date, although the key may be right and the shard's time wrong.
    pub(super) fn doubts_refusal(&self, outcome: &Outcome, action: &Action<'_>) -> bool {
        let (Command::Publish(Publish { key, .. }) | Command::Erase(Erase { key, .. })) = action.carrier()
        else {
            return false;
        };
        let (made, shard, step) = (key.unix_ms(), outcome.time / 1_000_000, STEP_MAX.as_millis() as u64);
        match outcome.error {
            Some(ErrorCode::KeyTooOld) => self
                .time_may_be(&|time| time.saturating_add(step) < shard && made.abs_diff(time) < shard - time),
            Some(ErrorCode::KeyFromFuture) => {
                self.time_may_be(&|time| time > shard + step && made <= time.saturating_add(KEY_AHEAD_MS))
            }
            _ => false,
        }
    }
}
