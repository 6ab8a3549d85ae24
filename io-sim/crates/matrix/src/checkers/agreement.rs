//! The `matrix-agreement` checker (I94): at rest, bodies, reactions, Matrix members, their levels and the title agree, except
//! for reported refusals.

use std::collections::BTreeMap;

use io_sim::application::number;
use serde_json::Value;
use tigerchat_matrix_core::Report;

use super::{End, Verdict, draft_of_entry, draft_of_event, require};
use crate::actions::{ADMIN, MATRIX_USERS};
use crate::homeserver::rooms::{Event, REDACTION};
use crate::host::names;
use crate::ledger::{LOBBY, ROOMS, TEAM};
use crate::scenario::LinkState;

const NAME: &str = "matrix-agreement";

/// Returns the number of messages that it has compared.
pub(super) fn check(end: &End<'_>) -> Verdict<u64> {
    let (run, mut compared) = (end.run, 0);
    for room in [TEAM, LOBBY] {
        if run.links[room] == LinkState::Linked {
            check_members(end, room)?;
        } else {
            check_left(end, room)?;
        }
    }
    for (at, (draft, copies)) in run.ledger.drafts.iter().zip(&end.copies).enumerate() {
        let event = copies.events.iter().find(|it| it.is_visible());
        let message =
            copies.entries.first().and_then(|it| run.audits[draft.room].current.get(&number(&it.1["seq"])));
        if let Some((event, message)) = event.zip(message)
            && !is_excused(end, draft.room, event, message)
        {
            compared += 1;
            end.excuse(check_message(end, event, message), || {
                let loss = end.loss(at).or_else(|| end.lost_event(at));
                loss.or_else(|| lost_relation(end, event))
                    .or_else(|| skipped_relation(end, draft.room, event))
            })?;
        }
    }
    Ok(compared)
}

/// Whether a restore of the homeserver has lost an edit of a message, or a reaction to it or to one of its files.
fn lost_relation(end: &End<'_>, event: &Event) -> Option<&'static str> {
    let parts = parts(end, event);
    let lost = end.run.homeserver.lost.iter();
    let mut targets = lost.filter_map(|it| it.relation("m.replace").or(it.relation("m.annotation")));
    targets.any(|it| parts.contains(&it)).then_some("matrix-event-lost")
}

/// Whether a rebuild has skipped a Matrix user's edit or reaction, which had waited for longer than retention keeps entries.
fn skipped_relation(end: &End<'_>, room: usize, event: &Event) -> Option<&'static str> {
    let parts = parts(end, event);
    let is_related = |it: &Event| {
        let target = it.relation("m.replace").or(it.relation("m.annotation"));
        target.is_some_and(|id| parts.contains(&id))
    };
    let has_not_crossed =
        |it: &Event| MATRIX_USERS.contains(&it.sender.as_str()) && end.run.host.entries_of(&it.id).is_empty();

    let visible = end.run.homeserver.rooms.events.iter().filter(|it| it.is_visible());
    let mut skipped = visible.filter(|it| is_related(it) && has_not_crossed(it));
    skipped.find_map(|it| end.event_before_rebuild(room, it))
}

/// The ids of a message's first event, and of those of its further files.
fn parts<'a>(end: &End<'a>, event: &'a Event) -> Vec<&'a str> {
    // A rebuild between two files changes the link's tag, but not the entry's time.
    let entry = |it: &Event| ["epoch", "seq"].map(|name| it.content["tigerchat.entry"][name].clone());
    let is_further = |it: &&Event| {
        it.content["tigerchat.entry"]["file"].is_number()
            && !MATRIX_USERS.contains(&it.sender.as_str())
            && (&it.room, &it.sender, entry(it)) == (&event.room, &event.sender, entry(event))
            && it.time == event.time
            && it.redacted_by != Some(names().bot())
    };
    let further = end.run.homeserver.rooms.events.iter().chain(&end.run.homeserver.lost).filter(is_further);
    [event].into_iter().chain(further).map(|it| it.id.as_str()).collect()
}

/// Whether the homeserver has refused one of its edits or reactions, or the cluster has refused to remove one.
fn is_excused(end: &End<'_>, room: usize, event: &Event, message: &Value) -> bool {
    let (rooms, entries) = (&end.run.homeserver.rooms, &end.run.audits[room].entries);
    let is_child = |seq| entries.get(seq).is_some_and(|it: &Value| it["parent"] == message["seq"]);
    let is_skipped =
        end.run.ledger.reports.iter().any(|it| matches!(it, Report::Skipped(seq, _) if is_child(seq)));
    let refused = rooms.events.iter().filter(|it| it.kind == REDACTION && end.was_refused(it));
    let repeated = rooms.events.iter().filter(|it| end.has_refused_lost_redaction(room, it));
    let mut targets = refused.filter_map(|it| rooms.find(it.content["redacts"].as_str()?)).chain(repeated);
    is_skipped
        || targets.any(|it| parts(end, event).iter().any(|id| it.content["m.relates_to"]["event_id"] == *id))
}

fn check_message(end: &End<'_>, event: &Event, message: &Value) -> Verdict {
    let parts = parts(end, event);
    let related = |kind| {
        let parts = &parts;
        end.run
            .homeserver
            .rooms
            .events
            .iter()
            .filter(move |it| it.is_visible() && it.relation(kind).is_some_and(|id| parts.contains(&id)))
            .filter(|it| !end.was_refused(it) || !end.run.host.entries_of(&it.id).is_empty())
    };
    let shown = related("m.replace").rfind(|it| it.sender == event.sender).unwrap_or(event);
    require(NAME, draft_of_event(shown) == draft_of_entry(message), || {
        format!("{message} is shown as {shown:?}")
    })?;
    let mut in_matrix = BTreeMap::<String, u64>::new();
    for reaction in related("m.annotation") {
        *in_matrix.entry(reaction.content["m.relates_to"]["key"].to_string()).or_default() += 1;
    }
    let reactions = message["reactions"].as_array().into_iter().flatten();
    let in_chat = BTreeMap::from_iter(reactions.map(|it| (it["emoji"].to_string(), number(&it["count"]))));
    require(NAME, in_matrix == in_chat, || {
        format!("{message} has the reactions {in_matrix:?} as {}", event.id)
    })?;
    let parent = number(&message["parent"]);
    require(
        NAME,
        event.relation("m.thread").is_none() || parent > 0 || !event.sender.starts_with("@_tc_"),
        || format!("{message} is in a thread as {event:?}"),
    )
}

fn check_members(end: &End<'_>, room: usize) -> Verdict {
    let (rooms, id, audit) = (&end.run.homeserver.rooms, end.run.matrix_room(room), &end.run.audits[room]);
    let is_created = room == TEAM || !end.run.adopts;
    for user in MATRIX_USERS.into_iter().chain(is_created.then_some(ADMIN)) {
        let member = audit.members.iter().find(|it| it["user"] == user).unwrap_or(&Value::Null);
        let (role, membership) = (member["role"].as_str().unwrap_or("none"), rooms.membership(&id, user));
        let level = rooms.level(&id, user);
        let agrees = match role {
            "banned" => membership == "ban",
            // An existing room keeps the bans, invitations and levels of its own moderators.
            _ if membership == "ban" => !is_created,
            "none" => membership == "leave" || (!is_created && membership == "invite"),
            _ if membership == "leave" => !is_created && !is_known_as_added(end, room, user),
            _ if role == "reader" || member["muted"] == true => level == -1,
            "moderator" => level == 50,
            _ => level == 0 || !is_created,
        };
        require(NAME, agrees, || {
            format!("{user} is {member} in {}, and {membership} at {level} in {id}", ROOMS[room])
        })?;
    }
    let title = audit.info["title"].as_str().filter(|it| !it.is_empty()).unwrap_or(ROOMS[room]);
    let name = rooms.content(&id, "m.room.name", "");
    require(NAME, !is_created || name["name"] == title, || {
        format!("{} has the title {title}, and {name}", ROOMS[room])
    })
}

/// Whether the room's log shows that only the application has made the user a member. Nobody else may be invited (I137).
fn is_known_as_added(end: &End<'_>, room: usize, user: &str) -> bool {
    let entries = &end.run.audits[room].entries;
    let may_concern = |it: &&Value| it["kind"] == 5 && (it["erased"] == true || it["body"]["user"] == user);
    let mut changes = entries.values().filter(may_concern);
    entries.contains_key(&1) && changes.all(|it| it["author"] == "backend" && it["erased"] != true)
}

/// A Matrix room whose link has ended has neither the bot nor a ghost, and after a deletion nobody.
fn check_left(end: &End<'_>, room: usize) -> Verdict {
    let is_emptied =
        end.run.links[room] == LinkState::Deleted && !end.run.adopts && !end.run.has_missed_deletion;
    let id = end.run.matrix_room(room);
    let joined = end.run.homeserver.rooms.all_state(&id).filter(|it| it.content["membership"] == "join");
    let left_behind =
        joined.map(|it| &it.sender).find(|it| is_emptied || it.starts_with("@_tc_") || **it == names().bot());
    require(NAME, left_behind.is_none(), || format!("{left_behind:?} is still in {id}"))
}
