//! What an operator sees of a node's clock, and does to it.

use serde::{Deserialize, Serialize};
use tigerchat_core::clock::{STEP_MAX, Standing};

use super::{locked, system_clocks, system_time};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ClockStatus {
    /// The system clock, in Unix milliseconds.
    pub system_ms: u64,
    /// How far that is ahead of the cluster's time.
    pub offset_ms: i64,
    /// How far it is ahead of the node's time. Zero while it is followed.
    pub step_ms: i64,
    /// The node's time is the cluster's.
    pub agreed: bool,
}

pub fn status() -> ClockStatus {
    let mut clock = locked();
    clock.read(system_clocks());
    let (state, system_ms) = (clock.state(), system_time().as_millis() as u64);
    let agreed = state.standing == Standing::Agreed;
    ClockStatus { system_ms, offset_ms: clock.offset_ms(), step_ms: state.step_ms, agreed }
}

#[derive(Debug, thiserror::Error)]
#[error("expected a step of {expected} ms, found {found} ms: repeat the command")]
pub struct OtherStep {
    expected: i64,
    found: i64,
}

/// Follows the step that the operator has seen. The node may have taken it from the others already.
pub fn confirm(step_ms: i64) -> Result<(), OtherStep> {
    let mut clock = locked();
    let found = clock.state().step_ms;
    if found != 0 && u128::from(found.abs_diff(step_ms)) > STEP_MAX.as_millis() {
        return Err(OtherStep { expected: step_ms, found });
    }
    clock.confirm();
    Ok(())
}
