//! The creation, settings and deletion of rooms, and their own retention.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::{Map, Value, json};

use super::{Content, append};
use crate::call::{Call, When};
use crate::global::{self, Regions};
use crate::json::{self, Members as _};
use crate::people::People;
use crate::refusals::Refusals;
use crate::state::{Role, Room, SETTINGS, Settings, Standing, State};
use crate::{Setup, Verdict, request, require};

pub(super) fn refusals_of_creation(state: &State, people: &People, call: &Call) -> Refusals {
    let mut refusals = Refusals::default();
    refusals.when(state.rooms.contains_key(call.room()), "room_exists");
    refusals.when(call.gives("regions") && call.is_set("retain_until_read"), "region_invalid");
    refusals.when(asks_for_retention(call) && call.is_set("immutable"), "room_immutable");
    let has_blocker = listed(call).any(|(user, role)| role.is_member() && people.stops(user, call));
    refusals.when(has_blocker && !call.is_set("skip_blocked"), "blocked");
    refusals
}

pub(super) fn refusals_of_direct(state: &State, people: &People, call: &Call) -> Refusals {
    let users = call.direct_users();
    let is_blocked = match state.direct_ids.get(&call.direct_room()).and_then(|id| state.rooms.get(id)) {
        Some(room) => people.stops_in(room, call),
        None => users.iter().any(|user| people.stops(user, call)),
    };
    if is_blocked { Refusals::only("blocked") } else { Refusals::default() }
}

fn listed(call: &Call) -> impl Iterator<Item = (&str, Role)> {
    json::items(&call.members["members"]).iter().map(|item| match item.as_str() {
        Some(user) => (user, Role::Member),
        None => (item.text("user"), Role::named(item.text("role")).unwrap_or(Role::Member)),
    })
}

fn asks_for_retention(call: &Call) -> bool {
    call.members.number("retain_bytes") > 0 || call.is_set("retain_until_read")
}

pub(super) fn open(state: &mut State, call: &Call, result: &Value) -> Verdict {
    let new = Room { epoch: state.op, kind: "open".into(), ..Room::default() };
    let room = state.rooms.entry(call.room().into()).or_insert(Rc::new(new));
    result.has_known("chain", room.entries.last().and_then(|entry| entry.chain.clone()))?;
    has_position(room, result)
}

pub(super) fn create(state: &mut State, setup: &Setup, call: &Call, result: &Value) -> Verdict {
    let is_skipped =
        |user, role: Role| call.is_set("skip_blocked") && role.is_member() && state.people.stops(user, call);
    let roles = listed(call)
        .filter(|(user, role)| !is_skipped(*user, *role))
        .chain((!call.is_admin()).then_some((call.user(), Role::Owner)))
        .collect();
    let kind = call.members["kind"].as_str().unwrap_or("private");
    result.has("room", call.room())?;
    add(state, call, (kind, roles), Regions::of_creation(setup, call), result)
}

pub(super) fn open_direct(state: &mut State, call: &Call, result: &Value) -> Verdict {
    let (id, users) = (result.text("room"), call.direct_users());
    let is_taken =
        state.direct_ids.iter().any(|(others, other)| (*others == call.direct_room()) != (other == id));
    require!(id.starts_with('@') && !is_taken, "each set of users has its own id");
    state.direct_ids.insert(call.direct_room(), id.into());
    match state.rooms.get(id) {
        Some(room) if room.epoch == state.op => {
            let room = state.room_mut(id);
            Rc::make_mut(&mut room.entries[0]).rivals.push(call.user().into());
            has_position(room, result)
        }
        Some(room) => has_position(room, result),
        None => {
            add(state, call, ("direct", users.iter().map(|it| (&**it, Role::Member)).collect()), None, result)
        }
    }
}

fn add(
    state: &mut State,
    call: &Call,
    (kind, roles): (&str, BTreeMap<&str, Role>),
    regions: Option<Regions>,
    result: &Value,
) -> Verdict {
    let mut room = Room { epoch: state.op, kind: kind.into(), regions, ..Room::default() };
    let mut body = set(&mut room.settings, call);
    if let Some(Regions { own, .. }) = &room.regions {
        body["regions"] = json!(BTreeSet::from_iter(call.names("regions")));
        body["home"] = json!(own);
    }
    if call.is_set("encrypted") {
        (room.is_encrypted, body["encrypted"]) = (true, true.into());
    }
    body["kind"] = kind.into();
    body["members"] = roles.iter().map(|(user, role)| (*user, role.name())).collect();
    if call.is_set("skip_blocked") && !call.is_admin() {
        body["members"] = json!({call.user(): "owner"});
        if let omitted @ 1.. = listed(call).filter(|(user, _)| *user != call.user()).count() {
            body["members_omitted"] = omitted.into();
        }
    }
    append(&mut room, call, (SETTINGS, 0, body), result);
    let standing = |role| Standing { role, marker: 1, ..Standing::default() };
    room.users = roles.into_iter().map(|(user, role)| (user.into(), standing(role))).collect();
    room.founders = room.members().map(|(user, _)| user.to_owned()).collect();
    has_position(&room, result)?;
    state.rooms.insert(result.text("room").into(), Rc::new(room));
    Ok(())
}

fn has_position(room: &Room, result: &Value) -> Verdict {
    result.has("epoch", room.epoch).and(result.has("head", room.head()))
}

pub(super) fn check_update(room: &Room, call: &Call, when: When, refusals: &mut Refusals) {
    let is_moderation = request::SETTINGS.iter().all(|name| match *name {
        "slow_mode" => true,
        "title" => call.text(name).is_empty(),
        _ => call.members[name].is_null(),
    });
    room.check_rank(call, if is_moderation { Role::Moderator } else { Role::Owner }, when, refusals);
    let is_immutable = room.settings.is_immutable || call.is_set("immutable");
    refusals.when(asks_for_retention(call) && is_immutable, "room_immutable");
    refusals.when(call.gives("kind") && call.text("kind") != room.kind, "malformed");
    global::check_update(room, call, refusals);
}

pub(super) fn update(room: &mut Room, call: &Call) -> Option<Content> {
    let before = room.settings.clone();
    let mut body = set(&mut room.settings, call);
    let detaches = call.members["detach"].as_str().is_some_and(|peer| {
        body["detach"] = peer.into();
        global::detach(room, peer)
    });
    let grows = global::add_regions(room, call);
    if grows {
        body["regions"] = json!(BTreeSet::from_iter(call.names("regions")));
    }
    if room.settings.slow_mode != before.slow_mode {
        let last_messages = room.users.values_mut().filter_map(|it| it.last_message.as_mut());
        last_messages.for_each(|(_, was_slowed)| *was_slowed = false);
    }
    (detaches || grows || room.settings != before).then_some((SETTINGS, 0, body))
}

/// Changes the settings that a command mentions, and returns them as its entry has them.
fn set(settings: &mut Settings, call: &Call) -> Value {
    let mut body = Map::new();
    for (name, value) in request::SETTINGS.iter().filter_map(|name| Some((*name, call.members.get(name)?))) {
        let (number, mut value) = (call.members.number(name), value.clone());
        match name {
            "title" => settings.title = call.text(name).into(),
            "meta" => settings.meta = value.clone(),
            "slow_mode" => settings.slow_mode = number,
            "retain_bytes" => (settings.retain_bytes, value) = (number, json!(number.to_string())),
            "retain_until_read" => settings.retain_until_read = value == true,
            _ if value == true => {
                (settings.is_immutable, settings.retain_bytes, settings.retain_until_read) = (true, 0, false);
            }
            _ => continue,
        }
        body.insert(name.into(), value);
    }
    body.into()
}

pub(super) fn check_deletion(room: &Room, call: &Call, when: When, refusals: &mut Refusals) {
    room.check_rank(call, Role::Owner, when, refusals);
    refusals.when(room.settings.is_immutable, "room_immutable");
}

pub(super) fn delete(state: &mut State, call: &Call, result: &Value) -> Verdict {
    let room = state.rooms.remove(call.room()).expect("it was checked");
    state.ended_global.extend(room.regions.as_ref().map(|_| call.room().into()));
    state.deleted.insert((call.room().into(), room.epoch));
    result.has("room", call.room()).and(result.has("epoch", room.epoch))
}

/// Updates the bounds of what retention has removed. What all members have read is surely gone after a command that `trims`.
pub(super) fn retain(room: &mut Room, setup: &Setup, trims: bool) {
    let Settings { retain_bytes, retain_until_read, is_immutable, .. } = room.settings;
    let bytes = || room.entries.iter().map(|entry| entry.body.to_string().len() as u64).sum::<u64>();
    let kept = if retain_bytes > 0 && bytes() > retain_bytes { Some(0) } else { setup.kept };
    if let Some(kept) = kept.filter(|_| !is_immutable) {
        room.removed.1 = room.removed.1.max(room.head().saturating_sub(kept));
    }
    let read = room.members().map(|(_, it)| if it.has_read { it.marker } else { 0 }).min();
    if let Some(read) = read.filter(|_| retain_until_read) {
        room.removed = (room.removed.0.max(if trims { read } else { 0 }), room.removed.1.max(read));
    }
}
