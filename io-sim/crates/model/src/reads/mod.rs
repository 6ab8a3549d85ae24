//! The judgement of a read against one state.

mod history;
mod inbox;
mod reactions;

use serde_json::Value;

pub(crate) use self::history::check_entry;
pub(crate) use self::inbox::check_own_state;
use crate::call::{Call, When};
use crate::json::{self, Members as _};
use crate::refusals::Refusals;
use crate::state::{Role, Room, Standing, State};
use crate::{Verdict, attachments, encryption, global, require};

pub(crate) fn judge(state: &State, call: &Call, outcome: &Result<Value, Value>, when: When) -> Verdict {
    if ["rooms", "users", "blocks", "devices", "user_deletion"].contains(&call.method) {
        let result = Refusals::default().judge(outcome)?;
        return result.map_or(Ok(()), |result| match call.method {
            "rooms" => inbox::check(state, call, result, when),
            "users" => state.people.check_profiles(call, result),
            "devices" => state.people.devices.check_list(call, result),
            "blocks" => state.people.check_blocks(call, result),
            // A deletion ends its scene.
            _ => result.has("state", "none"),
        });
    }
    let has_ended = state.ended_global.contains(call.room());
    let (room, mut refusals) = match state.enter_for(call) {
        Ok(room) if call.number("epoch").is_some_and(|epoch| epoch != room.epoch) => {
            return Refusals::only("epoch_mismatch").judge(outcome).map(drop);
        }
        Ok(room) => (room, Refusals::default()),
        Err(_) if call.method == "export" && outcome.is_ok() && has_ended => {
            return outcome.iter().try_for_each(|result| global::check_announcement(result, false));
        }
        Err(refusals) => return refusals.judge(outcome).map(drop),
    };
    let receipt = call.number("seq").unwrap_or(room.head());
    match call.method {
        "history" => return history::judge(&state.people.as_seen_by(call.user(), room), call, outcome),
        "reactions" => return reactions::judge(room, &state.people, call, outcome),
        "download" => return attachments::judge_download(room, call, outcome, when),
        "export" => return global::judge_export(room, has_ended, call, outcome),
        "receipt" => {
            refusals.when(!(1..=room.head()).contains(&receipt), "position_ahead");
            room.check_retained(receipt, "position_gone", &mut refusals);
            refusals.perhaps(room.removed.1 == room.head(), "position_ahead");
        }
        _ => {}
    }
    let Some(result) = refusals.judge(outcome)? else { return Ok(()) };
    match call.method {
        "room_info" => check_info(room, call, result, when),
        "members" => check_members(room, call, result, when),
        "presence" => check_presence(call, result),
        _ => {
            result.has("room", call.room())?;
            result.has("epoch", room.epoch)?;
            result.has("seq", receipt)?;
            result.has_known("chain", room.entry(receipt).and_then(|entry| entry.chain.clone()))
        }
    }
}

/// Checks a reply's `epoch`, `head` and `first`, and returns the last.
pub(crate) fn check_extent(room: &Room, result: &Value) -> Verdict<u64> {
    result.has("epoch", room.epoch)?;
    result.has("head", room.head())?;
    result.has_between("first", room.removed.0 + 1, room.removed.1 + 1)
}

fn check_info(room: &Room, call: &Call, result: &Value, when: When) -> Verdict {
    let settings = &room.settings;
    check_extent(room, result)?;
    global::check_info(room, result)?;
    encryption::check_info(room, call.user(), result)?;
    result.has("kind", &*room.kind)?;
    result.has("title", room.shown_title())?;
    result.has("meta", (!room.withholds_text()).then(|| settings.meta.clone()))?;
    result.has("deleted_users", Value::Null)?;
    result.has("slow_mode", settings.slow_mode)?;
    result.has("retain_bytes", settings.retain_bytes)?;
    result.has("retain_until_read", settings.retain_until_read)?;
    result.has("immutable", settings.is_immutable)?;
    check_own_state(room, call.user(), result, when)
}

/// The end of the mute that is shown for a user. A reader who has left is shown as muted.
fn shown_mute(standing: &Standing) -> u64 {
    if standing.stays_reader { u64::MAX } else { standing.muted_until }
}

/// Checks `role`, `muted`, `muted_until` and `read`.
fn check_standing(standing: &Standing, item: &Value, when: When) -> Verdict {
    let until = shown_mute(standing);
    let is_muted =
        if item["muted"] == true { when.may_be_before(until) } else { when.is_surely_before(until) };
    item.has("role", standing.role.name())?;
    item.has("muted", is_muted.then_some(true))?;
    item.has("muted_until", (is_muted && until < u64::MAX).then(|| until.div_ceil(1_000_000)))?;
    item.has("read", standing.role.is_member().then_some(standing.marker))
}

fn check_members(room: &Room, call: &Call, result: &Value, when: When) -> Verdict {
    result.has("count", room.members().count())?;
    let (limit, mut items) = (call.number("limit").unwrap_or(100), json::items(&result["members"]));
    require!(items.len() as u64 <= limit, "the page exceeds its limit");
    let (is_full, mut may_have_more, mut may_be_short) = (items.len() as u64 == limit, false, false);
    for (user, standing) in room.users.iter().filter(|(user, _)| user.as_str() > call.text("after")) {
        let (has_role, until) = (standing.role != Role::None, shown_mute(standing));
        match items.split_first() {
            Some((item, rest)) if item["user"] == **user => {
                require!(has_role || item["muted"] == true, "{user} is neither a member, banned nor muted");
                check_standing(standing, item, when).map_err(|violation| violation.within(user))?;
                items = rest;
            }
            _ if has_role || when.is_surely_before(until) => {
                require!(items.is_empty() && result["more"] == true, "{user} is missing");
                may_have_more = true;
            }
            // A mute that has just ended may take a place in the page.
            _ => may_be_short |= until > 0,
        }
    }
    require!(items.is_empty(), "{} is not expected", items[0]);
    require!(result["more"] != true || may_be_short || (may_have_more && is_full), "there are no more");
    Ok(())
}

/// The simulator has its own checkers for who is present.
fn check_presence(call: &Call, result: &Value) -> Verdict {
    let users: Vec<&str> = json::items(&result["users"]).iter().filter_map(Value::as_str).collect();
    require!(users.is_sorted_by(|a, b| a < b), "the names are not in order");
    require!(users.iter().all(|user| *user > call.text("after")), "a name is not after `after`");
    require!(users.len() as u64 <= call.number("limit").unwrap_or(u64::MAX), "the page exceeds its limit");
    require!(
        result.get("count").is_some() == (call.gives("after") || call.gives("limit")),
        "`count` is wrong"
    );
    Ok(())
}
