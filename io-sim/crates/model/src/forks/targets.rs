//! Writes that name an entry by a number that the client has received under an earlier cluster id.

use crate::refusals::Refusals;
use crate::state::State;
use crate::writes::Write;

const RETRACTED: &str = "position_retracted";

/// Adds the refusals that a write's `cluster` causes.
pub(crate) fn check(state: &State, write: Write<'_>, refusals: &mut Refusals) {
    let Write { setup, call, answer, .. } = write;
    let Some(room) = state.rooms.get(call.room()).filter(|_| call.gives("cluster")) else { return };
    let Some(seq) = ["seq", "parent", "thread"].iter().filter_map(|name| call.number(name)).max() else {
        return;
    };

    let forks = setup.lineage.since(call.text("cluster"));
    let Some(entry) = room.entry(seq) else {
        // The edge reads a marker's entry before the shard can refuse its thread.
        return refusals.perhaps(call.method == "read" && !forks.is_empty(), "position_ahead");
    };

    // An edge may have checked an unanswered attempt before the fork.
    let is_checked = !answer.follows_unknown && !call.is_early && seq > room.removed.1;
    for (fork, homes) in forks.iter().rev().zip(setup.homes_at_forks.iter().rev()) {
        let home = homes.get(call.room());
        let is_past = entry.op > fork.certain_op;
        let is_retracted = fork.is_restore || (is_past && home == Some(&fork.shard));
        refusals.when(is_retracted && fork.is_own && is_checked, RETRACTED);

        // A room that was created later may be on the forked shard.
        refusals.perhaps(is_retracted || (is_past && home.is_none()), RETRACTED);
    }
}
