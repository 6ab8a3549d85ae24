//! Messages, edits, reactions and erasures.

use serde_json::json;

use super::Content;
use crate::attachments;
use crate::call::{Call, When};
use crate::json::Members as _;
use crate::people::People;
use crate::refusals::Refusals;
use crate::state::{
    EDIT, ERASURE, Entry, HANDSHAKE, Hidden, MESSAGE, REACTION, Role, Room, SECOND, SETTINGS, plain_emoji,
};

/// The reactions that a user may add to a message.
pub(crate) const REACTIONS_MAX: usize = 16;
/// The limit that the regions of a global room divide among them.
const GLOBAL_REACTIONS_MAX: usize = 24;

pub(super) fn check_publish(room: &Room, call: &Call, when: When, refusals: &mut Refusals) {
    room.check_writer(call, when, refusals);
    attachments::check_publish(room, call, when, refusals);
    if call.is_set("mention_room") {
        room.check_rank(call, Role::Moderator, when, refusals);
    }
    if let Some(parent) = call.number("parent") {
        refusals.when(room.entry(parent).is_none_or(|entry| entry.kind != MESSAGE), "parent_unknown");
        room.check_retained(parent, "parent_unknown", refusals);
    }
    let standing = room.standing(call.user());
    let is_slowed = room.settings.slow_mode > 0 && !call.is_admin() && standing.role < Role::Moderator;
    if let Some((time, was_slowed)) = standing.last_message.filter(|_| is_slowed) {
        let next = time + room.settings.slow_mode * SECOND;
        refusals.when(was_slowed && when.is_surely_before(next), "slow_mode");
        refusals.perhaps(when.may_be_before(next), "slow_mode");
    }
}

/// `ignoring` are the members whose blocks apply to the message.
pub(super) fn publish(
    room: &mut Room,
    ignoring: &[String],
    call: &Call,
    seq: u64,
    time: u64,
) -> Option<Content> {
    attachments::attach(room, call, seq);
    room.room_mentions.extend(call.is_set("mention_room").then_some(seq));
    let standing = room.standing(call.user());
    let follows = standing.role.is_member() && room.messages_after_marker(call.user()) == 0;
    let is_slowed = room.settings.slow_mode > 0 && !call.is_admin();
    let standing = room.standing_mut(call.user());
    standing.last_message = Some((time, is_slowed));
    if follows {
        (standing.marker, standing.has_read) = (seq, true);
    }

    room.ignored.extend(ignoring.iter().map(|user| (seq, user.clone())));
    for (_, standing) in room.users.iter_mut().filter(|(user, _)| !ignoring.contains(user)) {
        standing.hidden.take_if(|hidden| *hidden == Hidden::UntilMessage);
    }
    Some((MESSAGE, call.number("parent").unwrap_or(0), call.members["body"].clone()))
}

/// Replaces the mentions of a message.
pub(super) fn mention(room: &mut Room, people: &People, call: &Call, seq: u64) {
    room.mentions.retain(|(message, user)| *message != seq || call.names("mentions").any(|it| it == user));
    for user in call.names("mentions") {
        if user != call.user() && room.admit(user).is_ok() && !people.stops(user, call) {
            room.mentions.insert((seq, user.into()));
        }
    }
}

/// The entry that a command names, if the room has had it.
pub(crate) fn target<'a>(room: &'a Room, call: &Call, refusals: &mut Refusals) -> Option<&'a Entry> {
    let seq = call.members.number("seq");
    refusals.when(seq > room.head(), "position_ahead");
    room.check_retained(seq, "position_gone", refusals);
    room.entry(seq)
}

pub(super) fn check_annotation(room: &Room, call: &Call, when: When, refusals: &mut Refusals) {
    room.check_writer(call, when, refusals);
    refusals.when(call.method == "edit" && room.settings.is_immutable, "room_immutable");
    let Some(entry) = target(room, call, refusals) else { return };
    if call.method == "react" {
        check_reaction(room, call, refusals);
    }
    refusals.when(entry.kind != MESSAGE, "not_erasable");
    refusals.when(room.erased.contains(&entry.seq), "message_erased");
    refusals.when(call.method == "edit" && entry.author != call.user(), "forbidden");
}

fn check_reaction(room: &Room, call: &Call, refusals: &mut Refusals) {
    let most = room.regions.as_ref().map_or(REACTIONS_MAX, |it| GLOBAL_REACTIONS_MAX / (it.peers.len() + 1));
    let own = Vec::from_iter(room.emojis_of(call.user(), call.members.number("seq")));
    let adds = !call.is_set("remove") && !own.contains(&&*plain_emoji(call.text("emoji")));
    refusals.when(adds && own.len() >= most, "message_limit");
}

pub(super) fn edit(call: &Call) -> Option<Content> {
    Some((EDIT, call.members.number("seq"), call.members["body"].clone()))
}

pub(super) fn react(room: &mut Room, call: &Call) -> Option<Content> {
    let (seq, emoji) = (call.members.number("seq"), call.text("emoji"));
    let reaction = (seq, plain_emoji(emoji), call.user().to_owned());
    if call.is_set("remove") {
        room.reactions.remove(&reaction).then(|| (REACTION, seq, json!({"emoji": emoji, "remove": true})))
    } else {
        room.reactions.insert(reaction).then(|| (REACTION, seq, json!({"emoji": emoji})))
    }
}

pub(super) fn check_erasure(room: &Room, call: &Call, when: When, refusals: &mut Refusals) {
    refusals.when(room.settings.is_immutable, "room_immutable");
    let Some(entry) = target(room, call, refusals) else { return };
    refusals.when([ERASURE, HANDSHAKE].contains(&entry.kind), "not_erasable");
    if entry.author != call.user() || ![MESSAGE, EDIT, REACTION].contains(&entry.kind) {
        refusals.when(!call.login.may("manage", call.room()), "forbidden");
        room.check_rank(call, Role::Moderator, when, refusals);
    }
}

pub(crate) fn erase(room: &mut Room, seq: u64) -> Option<Content> {
    let entry = room.entry(seq).expect("it was checked").clone();
    if !room.erased.insert(entry.seq) {
        return None;
    }
    let emoji = |it: &Entry| plain_emoji(it.body.text("emoji"));
    let replaces = |it: &Entry| it.seq > seq && it.author == entry.author && emoji(it) == emoji(&entry);
    match entry.kind {
        MESSAGE => {
            let children = room.children(entry.seq, EDIT).chain(room.children(entry.seq, REACTION));
            let children: Vec<u64> = children.map(|child| child.seq).collect();
            room.erased.extend(children);
            room.mentions.retain(|(message, _)| *message != entry.seq);
            room.reactions.retain(|(message, ..)| *message != entry.seq);
        }
        // In a global room, only the entry that decides has an effect to take back.
        REACTION if room.regions.is_some() && room.children(entry.parent, REACTION).any(replaces) => {}
        REACTION if entry.body["remove"] != true => {
            room.reactions.remove(&(entry.parent, plain_emoji(entry.body.text("emoji")), entry.author));
        }
        SETTINGS => {
            let later = room.entries[seq as usize..]
                .iter()
                .filter(|it| it.kind == SETTINGS && room.regions.is_some());
            let is_last = |name| later.clone().all(|it| it.body.get(name).is_none());
            if entry.body["title"] == *room.settings.title && is_last("title") {
                room.settings.title.clear();
            }
            if entry.body["meta"] == room.settings.meta && is_last("meta") {
                room.settings.meta.take();
            }
        }
        _ => {}
    }
    Some((ERASURE, 0, json!({"erased": entry.seq.to_string()})))
}

/// The operator's erasure adds its entry even if a client has erased the target since the plan was made.
pub(super) fn repeat_erasure(room: &mut Room, call: &Call) -> Option<Content> {
    let seq = call.members.number("seq");
    let body = json!({"erased": seq.to_string()});
    let was_repeated =
        room.entries.iter().any(|it| it.kind == ERASURE && it.author == call.user() && it.body == body);
    erase(room, seq).or((!was_repeated).then_some((ERASURE, 0, body)))
}
