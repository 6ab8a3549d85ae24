//! The times that may be true while a node's clock is in doubt.
//!
//! Invariant: a refusal that a server's clock may have caused is temporary.

use crate::chat::KEY_AHEAD_MS;
use crate::clock::{ClockState, STEP_MAX, Standing};
use crate::errors::ErrorCode;
use crate::wire::chat::{Command, Erase, Outcome, Publish};
use crate::wire::rooms::Action;

#[derive(Clone, Copy, Debug)]
pub(crate) enum TrueTime {
    /// The node does not check its clock.
    Trusted,
    Unknown,
    /// The node's time, and that after a step which it has not followed, in Unix milliseconds.
    OneOf([u64; 2]),
}

impl TrueTime {
    pub(crate) fn new(clock: Option<ClockState>, now: u64, is_ready: impl FnOnce() -> bool) -> Self {
        let Some(ClockState { standing, step_ms, .. }) = clock else { return Self::Trusted };
        let is_unknown = match standing {
            Standing::Agreed => false,
            Standing::Unchecked => !is_ready(),
            Standing::Checking | Standing::Disputed => true,
        };
        if is_unknown { Self::Unknown } else { Self::OneOf([now, now.saturating_add_signed(step_ms)]) }
    }

    /// Whether there is reason to think that the time is one that `fits`.
    pub(crate) fn may_be(self, fits: &dyn Fn(u64) -> bool) -> bool {
        match self {
            Self::Trusted => false,
            Self::Unknown => true,
            Self::OneOf(times) => times.into_iter().any(fits),
        }
    }

    /// Whether the shard has refused a key for its date, although the key may be right and the shard's time wrong.
    pub(crate) fn doubts_refusal(&self, outcome: &Outcome, action: &Action<'_>) -> bool {
        let (Command::Publish(Publish { key, .. }) | Command::Erase(Erase { key, .. })) = action.carrier()
        else {
            return false;
        };
        let (made, shard, step) = (key.unix_ms(), outcome.time / 1_000_000, STEP_MAX.as_millis() as u64);
        match outcome.error {
            Some(ErrorCode::KeyTooOld) => {
                self.may_be(&|time| time.saturating_add(step) < shard && made.abs_diff(time) < shard - time)
            }
            Some(ErrorCode::KeyFromFuture) => {
                self.may_be(&|time| time > shard + step && made <= time.saturating_add(KEY_AHEAD_MS))
            }
            _ => false,
        }
    }
}
