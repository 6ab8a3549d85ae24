//! The findings about time.

use alloc::format;
use alloc::string::String;
use core::time::Duration;

use super::{Fact, Finding, State};
use crate::chat::Chat;
use crate::clock::{ClockState, Standing};
use crate::shard::map::DIRECTORY;
use crate::types::ShardId;
use crate::vsr::replica::Replica;
use crate::wire::rules::Rules;

impl Fact {
    /// What is wrong with a node's clock, if anything.
    #[must_use]
    pub fn of_clock(clock: ClockState) -> Option<Self> {
        let (by, is_ahead) = (Duration::from_millis(clock.step_ms.unsigned_abs()), clock.step_ms > 0);
        match clock.standing {
            Standing::Disputed => Some(Self::ClockDisputed),
            _ => (!by.is_zero()).then_some(Self::ClockStep { by, is_ahead }),
        }
    }

    pub(super) fn of_shard_time(replica: &Replica<Chat>) -> Option<Self> {
        let (shard, by) = (replica.config().shard, replica.time_ahead()?);
        // The keys of the directory have no time.
        let refuses_keys =
            shard != DIRECTORY && replica.machine().refuses_keys_made(by, replica.shard_time());
        Some(Self::TimeAhead { shard, by, refuses_keys, can_reset: Rules::of(replica.release()).time_resets })
    }
}

/// A duration in the largest unit of which it has about two or more.
#[must_use]
pub fn roughly(time: Duration) -> String {
    let millis = time.as_millis();
    let units = [(86_400_000, "days"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    let (unit, name) = units.into_iter().find(|(unit, _)| 10 * millis >= 19 * unit).unwrap_or((1, "ms"));
    format!("{} {name}", (millis + unit / 2) / unit)
}

pub(super) fn step(node: &str, by: Duration, is_ahead: bool) -> Finding {
    let side = if is_ahead { "ahead of" } else { "behind" };
    Finding::degraded(
        "clock_offset",
        &format!(
            "the clock of node {node} is {} {side} the cluster's time, and is not followed",
            roughly(by)
        ),
        "correct it or, if it is right, run `tigerctl clock confirm`",
    )
}

pub(super) fn dispute() -> Finding {
    let text = "the nodes have started with different times, and none has a majority";
    let remedy = "start the other nodes, or correct the clocks and run `tigerctl clock confirm`";
    Finding::degraded("clock_disputed", text, remedy)
}

pub(super) fn ahead(shard: ShardId, by: Duration, refuses_keys: bool, can_reset: bool) -> Finding {
    let (state, effect) =
        if refuses_keys { (State::Unavailable, ", so it refuses writes") } else { (State::Degraded, "") };
    let first = if can_reset { "check the clocks" } else { "complete the upgrade to release 3" };
    Finding::new(
        state,
        "time_ahead",
        &format!("the time of shard {} is {} ahead of the cluster's{effect}", shard.0, roughly(by)),
        &format!("{first}, then run `tigerctl clock reset`"),
    )
}
