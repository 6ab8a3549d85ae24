//! A tenant's and a user's share of rooms.

use serde_json::Value;

use super::Write;
use crate::call::Call;
use crate::json::Members as _;
use crate::refusals::Refusals;
use crate::state::State;

const EXCEEDED: &str = "quota_exceeded";

fn opens(call: &Call) -> bool {
    matches!(call.method, "room_create" | "room_open" | "direct_open")
}

/// A user's direct rooms are counted apart, and limited only while the tenant is short of rooms.
pub(super) fn check(state: &State, call: &Call, (least, most): (usize, usize), refusals: &mut Refusals) {
    if call.is_admin() || !opens(call) || state.rooms.contains_key(call.room()) {
        return;
    }
    let is_direct = call.method == "direct_open";
    let alike = state.rooms.iter().filter(|(name, _)| name.starts_with('@') == is_direct);
    let own = alike.map(|(_, room)| &room.creators).filter(|creators| creators.contains(call.user()));
    refusals.when(!is_direct && own.clone().filter(|creators| creators.len() == 1).count() >= most, EXCEEDED);
    refusals.perhaps(own.count() >= least, EXCEEDED);
}

/// The sure share is at least one room.
pub(super) fn check_tenant(state: &State, call: &Call, has_earlier: bool, refusals: &mut Refusals) {
    let adds_room = opens(call) && !state.rooms.contains_key(call.room());
    let has_room = has_earlier || !state.rooms.is_empty() || !state.people.reports.is_empty();
    refusals.perhaps(adds_room && has_room, EXCEEDED);
}

/// Counts a write that has succeeded.
pub(super) fn charge(state: &mut State, Write { call, start, .. }: Write<'_>, result: &Value) {
    if opens(call) && result.number("epoch") > start.op {
        let room = state.room_mut(result["room"].as_str().unwrap_or(call.room()));
        room.creators.insert(if call.is_admin() { "" } else { call.user() }.into());
    }
}
