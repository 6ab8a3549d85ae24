//! Roles, bans, mutes, read markers and inbox settings.

use serde_json::{Value, json};

use super::{Content, Write};
use crate::Verdict;
use crate::call::{Call, When};
use crate::json::Members as _;
use crate::people::People;
use crate::refusals::Refusals;
use crate::state::{Hidden, MEMBER, Role, Room, SECOND, Standing};

/// The role that a command names.
fn named_role(call: &Call) -> Option<Role> {
    if call.method == "member_remove" { Some(Role::None) } else { Role::named(call.text("role")) }
}

/// The role with which a user is added, or joins.
fn first_role(standing: Standing) -> Role {
    if standing.stays_reader { Role::Reader } else { Role::Member }
}

/// A user's role after a command. One that names no role takes none away.
fn new_role(call: &Call, standing: Standing) -> Role {
    let adds = standing.role == Role::None && !call.gives("muted");
    named_role(call).unwrap_or(if adds { first_role(standing) } else { standing.role })
}

/// Whether the user only joins, steps down or leaves.
fn is_own_step(call: &Call, standing: Standing) -> bool {
    let (old, new) = (standing.role, new_role(call, standing));
    let is_allowed = (new <= old && new != Role::Banned) || (old, new) == (Role::None, first_role(standing));
    is_allowed && !call.is_admin() && call.text("user") == call.user() && !call.gives("muted")
}

pub(super) fn check_change(room: &Room, people: &People, call: &Call, when: When, refusals: &mut Refusals) {
    let standing = room.standing(call.text("user"));
    let (old, new) = (standing.role, new_role(call, standing));
    refusals.when(new.is_member() && !old.is_member() && people.stops(call.text("user"), call), "blocked");
    if room.kind == "direct" {
        let mutes_stranger = old == Role::None && call.gives("muted");
        refusals.when(!call.is_admin() || new != old || mutes_stranger, "forbidden");
    }
    if !is_own_step(call, standing) {
        let keeps_all = named_role(call).is_none() && !call.gives("muted");
        let least = if old.max(new) < Role::Moderator || keeps_all { Role::Moderator } else { Role::Owner };
        room.check_rank(call, least, when, refusals);
    }
    let owners = room.members().filter(|(_, it)| it.role == Role::Owner).count();
    refusals.when(!call.is_admin() && old == Role::Owner && new != old && owners == 1, "last_owner");
}

pub(super) fn change(room: &mut Room, call: &Call, seq: u64, time: u64) -> Option<Content> {
    let (user, is_open) = (call.text("user"), room.kind == "open");
    if !room.standing(user).role.is_member() {
        room.thread_markers.retain(|(of, _), _| of != user);
    }

    let standing = room.standing_mut(user);
    let (before, role, muted) = (*standing, new_role(call, *standing), &call.members["muted"]);
    let unmutes = *muted == false || *muted == 0;
    standing.stays_reader = role == Role::None
        && if is_own_step(call, before) {
            before.stays_reader || (is_open && before.role == Role::Reader)
        } else {
            before.stays_reader && named_role(call).is_none() && !unmutes
        };
    standing.muted_until = match muted {
        Value::Null => before.muted_until,
        Value::Bool(true) => u64::MAX,
        _ if unmutes && before.muted_until <= time => before.muted_until,
        _ if unmutes => 0,
        _ => time + call.members.number("muted") * SECOND,
    };
    if role.is_member() && !before.role.is_member() {
        (standing.joined, standing.marker, standing.has_read) = (Some(time), seq, false);
        standing.hidden.take_if(|_| is_own_step(call, before));
    }
    standing.role = role;
    let mut body = json!({"user": user});
    if named_role(call).is_some() || muted.is_null() {
        body["role"] = role.name().into();
    }
    if !muted.is_null() {
        body["muted"] = if unmutes { false.into() } else { muted.clone() };
    }
    let facts = |it: &Standing| (it.role, it.muted_until, it.stays_reader);
    (facts(standing) != facts(&before)).then_some((MEMBER, 0, body))
}

pub(super) fn check_marker(room: &Room, call: &Call, refusals: &mut Refusals) {
    let role = room.standing(call.user()).role;
    refusals.when(!role.is_member(), "not_member");
    refusals.perhaps(role == Role::Banned, "banned");
    refusals.when(call.number("thread").is_some_and(|seq| seq > room.head()), "parent_unknown");
    refusals.when(call.number("seq").is_some_and(|seq| seq > room.head()), "position_ahead");
}

/// A marker never moves back, and skips what retention has removed.
pub(super) fn mark(room: &mut Room, write: Write<'_>, result: &Value) -> Verdict {
    let (call, marker) = (write.call, room.standing(write.call.user()).marker);
    // Without `seq`, the head is read first.
    let earlier = write.room_before(room);
    let (least, most) = match call.number("seq") {
        Some(seq) => (seq, seq.max(room.removed.1)),
        None => (earlier.map_or(0, Room::head), room.head()),
    };
    let standing = room.standing_mut(call.user());
    standing.marker = result.has_between("seq", least.max(marker), most.max(marker))?;
    standing.has_read = true;
    let (least, most) = room.unread(call.user());
    result.has_between("unread", least, most)?;
    result.has("room", call.room())
}

pub(super) fn set_inbox(room: &mut Room, call: &Call) {
    let standing = room.standing_mut(call.user());
    if call.gives("hidden") {
        let hidden = if call.is_set("until_message") { Hidden::UntilMessage } else { Hidden::Always };
        standing.hidden = call.is_set("hidden").then_some(hidden);
    }
    standing.is_silenced = call.members["silenced"].as_bool().unwrap_or(standing.is_silenced);
    if call.gives("notify") {
        standing.is_silenced = call.text("notify") == "none";
        standing.only_mentions = call.text("notify") == "mentions";
    }
}
