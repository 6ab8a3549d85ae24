//! The `matrix-guest` checker (I137): the bridge names no user who only reads. In an existing Matrix room it invites only
//! users whom the application has added, and keeps the room's own levels and bans.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{End, Verdict, require};
use crate::actions::{ADMIN, LURKER, MATRIX_USERS};
use crate::homeserver::rooms::{Event, LEVELS, MEMBER};
use crate::host::names;
use crate::ledger::LOBBY;

const NAME: &str = "matrix-guest";
/// Matrix has no conditional write, so the bridge can overwrite a change that is this recent.
const RACE_MS: u64 = 30;
/// The field in which the bot records the levels that it has set.
const REPLACED: &str = "tigerchat.levels";

/// Returns the number of the bot's changes to existing rooms.
pub(super) fn check(end: &End<'_>) -> Verdict<u64> {
    let rooms = &end.run.homeserver.rooms;
    let ghost = names().ghost(LURKER).expect("it is short");
    let names_lurker =
        |it: &&Event| it.state_key.as_ref() == Some(&ghost) || it.content["users"][&ghost].is_number();
    let naming = rooms.events.iter().find(names_lurker);
    require(NAME, naming.is_none() && !end.run.homeserver.names.contains_key(&ghost), || {
        format!("Matrix knows a user who has not written: {naming:?}")
    })?;

    let mut changes = 0;
    for room in end.run.matrix_rooms[LOBBY].iter().filter(|_| end.run.adopts) {
        check_members(end, room)?;
        MATRIX_USERS.iter().try_for_each(|user| check_level(end, room, user))?;
        changes +=
            rooms.of(room).filter(|it| it.sender == names().bot() && it.state_key.is_some()).count() as u64;
    }
    Ok(changes)
}

fn race(earlier: &Event, later: &Event) -> Option<&'static str> {
    (later.stored_at <= earlier.stored_at + RACE_MS).then_some("matrix-state-race")
}

/// Whether a grant has only put back a level that the room's state still showed as the bot's, which the bot then ends.
fn regranted(grant: &Event, end: &Event, level: i64) -> Option<&'static str> {
    let mut records = grant.content[REPLACED].as_object()?.iter();
    let is_ended = |key: &str, record: &Value| {
        end.previous[REPLACED][key] == *record && end.content[REPLACED][key].is_null()
    };
    records.any(|(key, it)| it["set"] == level && is_ended(key, it)).then_some("matrix-level-regranted")
}

fn check_members(end: &End<'_>, room: &str) -> Verdict {
    let mut last = BTreeMap::new();
    for event in end.run.homeserver.rooms.of(room).filter(|it| it.kind == MEMBER) {
        let user = event.state_key.as_deref().expect("it is a state event");
        let previous = last.insert(user, event);
        if event.sender != names().bot() {
            continue;
        }

        if event.content["membership"] == "invite" && !user.starts_with("@_tc_") {
            let is_added = end.run.ledger.added_to_lobby.get(user).is_some_and(|at| *at <= event.stored_at);
            require(NAME, is_added, || format!("nobody has added the user of {event:?}"))?;
        }
        if let Some(ban) = previous.filter(|it| it.sender == ADMIN && it.content["membership"] == "ban") {
            let verdict = require(NAME, false, || format!("{event:?} replaces the room's own ban"));
            end.excuse(verdict, || race(ban, event))?;
        }
    }
    Ok(())
}

/// The bot may silence a user. Any other level that it gives them is at least their own.
fn check_level(end: &End<'_>, room: &str, user: &str) -> Verdict {
    let level = |event: &Event| event.content["users"][user].as_i64().unwrap_or(0);
    let events = end.run.homeserver.rooms.of(room).filter(|it| it.kind == LEVELS);

    let mut grant: Option<&Event> = None;
    let mut set_by_bot = None;
    for event in events.filter(|it| it.content["users"][user] != it.previous["users"][user]) {
        if event.sender != names().bot() {
            grant = Some(event);
            continue;
        }

        let earlier = set_by_bot.replace(level(event));
        if let Some(own) = grant {
            let race = race(own, event);
            let verdict = require(NAME, !(0..level(own)).contains(&level(event)), || {
                format!("{event:?} lowers the level that {} has given {user}", own.id)
            });
            end.excuse(verdict, || {
                race.or_else(|| regranted(own, event, earlier.filter(|it| *it == level(own))?))
            })?;
            grant.take_if(|_| race.is_some());
        }
    }
    Ok(())
}
