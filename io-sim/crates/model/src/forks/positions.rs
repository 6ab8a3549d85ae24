//! Subscriptions from a position that a client has received under an earlier cluster id.

use serde_json::Value;

use super::Loss;
use crate::call::Call;
use crate::json::Members as _;
use crate::refusals::Refusals;
use crate::state::State;
use crate::{Setup, Verdict, streams};

const RETRACTED: &str = "position_retracted";
const DIVERGED: &str = "position_diverged";

/// Judges the answer to a `subscribe` whose `since` has a `cluster`, against one state.
pub(crate) fn judge(
    setup: &Setup,
    losses: &[Loss],
    state: &State,
    call: &Call,
    outcome: &Result<Value, Value>,
) -> Verdict {
    let since = &call.members["since"];
    if setup.lineage.is_restored_since(since.text("cluster")) {
        return Refusals::only("cluster_replaced").judge(outcome).map(drop);
    }
    let Some(room) = state.enter_for(call).ok().filter(|room| room.epoch == since.number("epoch")) else {
        return streams::judge_subscription(state, call, outcome);
    };

    let later = losses.iter().skip_while(|loss| loss.cluster != since.text("cluster"));
    let of_room = later.filter(|loss| loss.last().rooms.contains_key(call.room()));
    let fork = of_room.map(|loss| loss.fork.certain_op).min().unwrap_or(u64::MAX);
    let first_retracted = room.entries.partition_point(|entry| entry.op <= fork) as u64 + 1;

    let seq = since.number("seq");
    let holds = match since["chain"].as_str() {
        Some(chain) => room.entry(seq).is_some_and(|entry| entry.chain.as_deref() == Some(chain)),
        None => seq < first_retracted,
    };
    let is_refused = outcome.as_ref().is_err_and(|it| [RETRACTED, DIVERGED].contains(&it.text("name")));
    if holds && !is_refused {
        return streams::judge_subscription(state, call, outcome);
    }

    let mut refusals = Refusals::default();
    refusals.when(!holds, RETRACTED);
    refusals.perhaps(room.removed.1 > 0 && room.removed.1 + 1 >= first_retracted, DIVERGED);
    refusals.judge(outcome)?;
    match outcome {
        Err(error) if error["name"] == RETRACTED => error.has("seq", first_retracted),
        _ => Ok(()),
    }
}
