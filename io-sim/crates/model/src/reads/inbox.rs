//! The list of a user's rooms.

use serde_json::Value;

use super::check_standing;
use super::history::check_current;
use crate::call::{Call, When};
use crate::json::{self, Members as _};
use crate::state::{Room, State};
use crate::{Verdict, attention, require};

/// Checks a room's head with one user's role, mute, marker, counts and inbox settings.
pub(crate) fn check_own_state(room: &Room, user: &str, item: &Value, when: When) -> Verdict {
    let (standing, (least, most)) = (room.standing(user), room.unread(user));
    item.has("head", room.head())?;
    check_standing(&standing, item, when)?;
    if standing.role.is_member() {
        item.has("hidden", standing.hidden.map(|_| true))?;
        item.has("silenced", standing.is_silenced.then_some(true))?;
        check_mentions(item, room.unread_mentions(user))?;
        attention::check_badge(room, user, item)?;
        item.has_between("unread", least, most).map(drop)
    } else {
        ["unread", "mentions"].into_iter().try_for_each(|name| item.has(name, Value::Null))
    }
}

fn check_mentions(item: &Value, (least, most): (u64, u64)) -> Verdict {
    if most == 0 || (least == 0 && item["mentions"].is_null()) {
        return item.has("mentions", Value::Null);
    }
    item.has_between("mentions", least.max(1), most).map(drop)
}

/// The time by which a room is listed. That of a room's creation is not known.
fn time(room: &Room, user: &str) -> Option<u64> {
    let last = room.noticed_by(user).next_back().and_then(|entry| entry.time);
    last.max(room.standing(user).joined)
}

/// The time that a room may have instead, because retention has removed a later message that the user had ignored.
fn time_after_expiry(room: &Room, user: &str) -> Option<u64> {
    let last_noticed = room.noticed_by(user).next_back().map_or(0, |entry| entry.seq);
    let ignored = room.ignored.iter().filter(|(_, by)| by == user).map(|(seq, _)| *seq);
    let expired = ignored.filter(|seq| (last_noticed + 1..=room.removed.1).contains(seq)).max()?;
    Some(room.entry(expired).and_then(|entry| entry.time).unwrap_or(u64::MAX))
}

pub(super) fn check(state: &State, call: &Call, result: &Value, when: When) -> Verdict {
    let (user, items) = (call.user(), json::items(&result["rooms"]));
    let (before, limit) = (call.number("before").unwrap_or(u64::MAX), call.number("limit").unwrap_or(20));
    let times: Vec<u64> = items.iter().map(|item| item.number("time")).collect();
    require!(times.is_sorted_by(|a, b| a >= b) && times.iter().all(|it| *it < before), "the order is wrong");
    // Rooms of different shards may have the same time, and then stay together.
    require!(
        times.iter().skip(limit as usize - 1).all(|it| Some(it) == times.last()),
        "the page exceeds its limit"
    );
    let has_more = result["more"] == true;
    result.has("before", times.last().copied().filter(|_| has_more))?;
    let (mut unread, mut mentions, mut listed, mut may_have_more) = ((0, 0), (0, 0), 0, false);
    for (name, room) in &state.rooms {
        let standing = room.standing(user);
        if !standing.role.is_member() || !call.login.may("read", name) {
            continue;
        }
        if standing.hidden.is_none() && !standing.is_silenced {
            let add = |sum: (u64, u64), (least, most)| (sum.0 + least, sum.1 + most);
            mentions = add(mentions, room.unread_mentions(user));
            if !standing.only_mentions {
                unread = add(unread, room.unread(user));
            }
        }
        if standing.hidden.is_some() != call.is_set("hidden") {
            continue;
        }
        match (items.iter().find(|item| item["room"] == **name), time(room, user)) {
            (Some(item), _) => {
                check_room(room, user, item, when).map_err(|violation| violation.within(name))?;
                listed += 1;
            }
            (None, None) if call.gives("before") => may_have_more = true,
            (None, Some(time)) if time >= before => {}
            (None, _) if call.gives("before") && time_after_expiry(room, user) >= Some(before) => {
                may_have_more = true;
            }
            (None, time) => {
                require!(has_more && time < times.last().copied(), "{name} is missing");
                may_have_more = true;
            }
        }
    }
    require!(listed == items.len(), "a listed room is not one of the user's");
    require!(!has_more || may_have_more, "there are no more");
    check_mentions(result, mentions)?;
    result.has_between("unread", unread.0, unread.1).map(drop)
}

fn check_room(room: &Room, user: &str, item: &Value, when: When) -> Verdict {
    item.has("kind", &*room.kind)?;
    item.has("encrypted", room.is_encrypted.then_some(true))?;
    item.has("title", room.shown_title())?;
    item.has("meta", (!room.withholds_text()).then(|| room.settings.meta.clone()))?;
    item.has("deleted_users", Value::Null)?;
    match time(room, user).zip(time_after_expiry(room, user)) {
        Some((least, most)) => item.has_between("time", least, most.max(least)).map(drop)?,
        None => item.has_known("time", time(room, user))?,
    }
    let users: Vec<&str> = room.members().map(|(name, _)| name.as_str()).collect();
    item.has("users", (room.kind == "direct").then_some(users))?;
    check_own_state(room, user, item, when)?;
    let mut intact = room.noticed_by(user).filter(|entry| !room.erased.contains(&entry.seq));
    match intact.rfind(|entry| entry.seq > room.removed.0) {
        _ if room.withholds_text() => item.has("last", Value::Null),
        Some(last) if item["last"].is_null() && (last.seq <= room.removed.1 || room.was_vacant) => Ok(()),
        Some(last) if item["last"].is_null() && may_end_search(room, user, last.seq) => Ok(()),
        Some(last) => check_current(room, last, &item["last"]),
        None => item.has("last", Value::Null),
    }
}

/// "The search behind an erased message ends after 1,024 entries or 8 blocks". With frequent checkpoints, each entry can
/// take an index block and a data block.
fn may_end_search(room: &Room, user: &str, intact: u64) -> bool {
    const ENTRIES_IN_BLOCKS: u64 = 4;

    room.noticed_by(user).any(|erased| erased.seq >= intact + ENTRIES_IN_BLOCKS)
}
