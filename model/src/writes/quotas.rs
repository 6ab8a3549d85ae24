//! A user's share of rooms, members, edits and reactions.

use serde_json::Value;

use super::Write;
use crate::Shares;
use crate::call::Call;
use crate::json::{self, Members as _};
use crate::refusals::Refusals;
use crate::state::{Room, State};

const EXCEEDED: &str = "quota_exceeded";

/// Rooms are counted exactly. A room may keep a row for anyone who has been in it, and a reaction may keep one after it
/// has ended, so the other counts are upper bounds.
pub(super) fn check(
    state: &State,
    call: &Call,
    (shares, most_rooms): (Shares, usize),
    refusals: &mut Refusals,
) {
    let rooms_of = |user: &str| -> Vec<&Room> {
        state.rooms.values().map(|room| &**room).filter(|room| room.creators.contains(user)).collect()
    };
    let members_of = |user: &str| rooms_of(user).iter().map(|room| room.users.len()).sum::<usize>();
    match (call.method, state.rooms.get(call.room())) {
        _ if call.is_admin() => {}
        ("room_create" | "room_open" | "direct_open", None) => {
            let is_full = rooms_of(call.user()).len() >= shares.rooms;
            let listed =
                json::items(&call.members["members"]).len() + json::items(&call.members["users"]).len();
            let own = rooms_of(call.user()).iter().filter(|room| room.creators.len() == 1).count();
            refusals.when(own >= most_rooms && call.method != "direct_open", EXCEEDED);
            refusals.perhaps(is_full || members_of(call.user()) + listed >= shares.members, EXCEEDED);
        }
        ("member_set" | "publish", Some(room)) => {
            refusals.perhaps(room.creators.iter().any(|it| members_of(it) >= shares.members), EXCEEDED);
        }
        ("edit" | "react", Some(_)) => {
            refusals.perhaps(
                state.annotations.get(call.user()).is_some_and(|it| *it >= shares.annotations),
                EXCEEDED,
            );
        }
        _ => {}
    }
}

/// Counts a write that has succeeded.
pub(super) fn charge(state: &mut State, Write { call, start, .. }: Write<'_>, result: &Value) {
    match call.method {
        "edit" | "react" => *state.annotations.entry(call.user().into()).or_default() += 1,
        "room_create" | "room_open" | "direct_open" if result.number("epoch") > start.op => {
            let room = state.room_mut(result["room"].as_str().unwrap_or(call.room()));
            room.creators.insert(if call.is_admin() { "" } else { call.user() }.into());
        }
        _ => {}
    }
}
