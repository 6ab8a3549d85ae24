//! The effects of the lost changes that the operator repeats. They need no rights.

use std::rc::Rc;

use serde_json::Value;

use super::{Write, apply, rooms};
use crate::json::Members as _;
use crate::state::State;
use crate::{Verdict, require};

/// Returns the state after a committed command of the operator.
pub(super) fn judge(state: &State, write: Write<'_>, result: &Value) -> Verdict<State> {
    let call = write.call;
    let user = call.text("user");
    let mut next = write.successor(state, result)?;
    if call.method == "revoke" {
        let before = next.revoked.entry(user.into()).or_default();
        *before = call.number("before").unwrap_or(result.number("time") / 1_000_000).max(*before);
        return Ok(next);
    }

    let exists = state.rooms.get(call.room()).is_some_and(|room| room.head() >= call.members.number("seq"));
    require!(exists, "there is no such room or entry");
    let room = next.room_mut(call.room());
    match (call.method, call.number("through")) {
        (_, Some(through)) => room.removed = (room.removed.0.max(through), room.removed.1.max(through)),
        // A departure lifts no ban.
        ("member_remove", _) if !room.standing(user).role.is_member() => {}
        ("member_remove", _) => {
            let standing = room.standing_mut(user);
            standing.hidden = None;
            standing.is_silenced = false;
            standing.only_mentions = false;
            apply(&mut next, write, result)?;
        }
        _ => apply(&mut next, write, result)?,
    }

    if let Some(room) = next.rooms.get_mut(call.room()) {
        rooms::retain(Rc::make_mut(room), write.setup, false);
    }
    Ok(next)
}
