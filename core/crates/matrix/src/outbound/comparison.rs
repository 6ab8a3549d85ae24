//! The comparison of both rooms' members and settings: at each start, periodically, and when something is in doubt.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::{Value, json};

use super::members::{self, Cause};
use super::{ghosts, levels, mentions, origins, titles};
use crate::chat::{Standing, unless_denied};
use crate::failure::{Code, Result, unless_refused};
use crate::links::Context;
use crate::links::mappings::SEEN_FOR;
use crate::matrix::event::{Event, is_present};
use crate::matrix::state::RoomState;
use crate::matrix::{LEVELS_EVENT, NAME_EVENT, Request};
use crate::output::Direction;

pub(super) async fn compare(cx: &Context) -> Result {
    // The other task may ask for the next comparison during this one.
    cx.link.compare_at.set(cx.now() + cx.timing.compare - cx.random() % (cx.timing.compare / 4));
    let result = check_and_repair(cx).await;
    if result.is_err() {
        cx.link.compare_at.set(0);
    }
    result
}

async fn check_and_repair(cx: &Context) -> Result {
    let (info, is_private) = (cx.room_info().await?, cx.record().is_private);
    if info.encrypted || (info.kind != "open") != is_private {
        cx.link.is_checked.set(false);
        return Err(Code::RoomReplaced.failure("the room is not the one that was linked: unlink it"));
    }
    let (room, bot) = (cx.matrix_room(), cx.names.bot());
    if cx.record().is_invited {
        unless_refused(
            cx.execute(Request::Join { sender: bot.clone(), room: room.clone(), via: None }).await,
        )?;
        cx.update(|it| it.is_invited = false);
    }
    let state = RoomState::read(cx, &room).await?;
    let verdict = state.check(&bot, is_private);
    cx.link.bot_level.set(state.level_of(&bot));
    cx.link.creators.replace(state.supreme_creators());
    if verdict.is_err() {
        // The other task follows an upgrade when it has read the old room up to there.
        set_checked(cx, state.is_replaced() && !is_private);
        return verdict;
    }

    state.members.values().for_each(|it| mentions::note_member(cx, it));
    origins::read_earlier(cx).await?;
    let standings = standings(cx, &state).await?;
    let mut ghosts = Vec::new();
    for (id, standing) in &standings {
        let (user, event) = (&standing.user, state.members.get(id));
        if let Some(cause) = difference(cx, id, standing, event) {
            members::schedule(cx, &cx.link, user, cause);
        }
        ghosts.extend((id != user && state.membership(id) == "join").then(|| user.clone()));
    }
    cx.update(|it| it.has_missed = false);
    repair_levels(cx, &state, &standings).await?;
    members::apply_urgent(cx).await?;
    set_checked(cx, true);
    if cx.record().is_created {
        titles::apply(cx, &info.title, state.content(NAME_EVENT)).await?;
    }
    if info.retain_until_read {
        mark_read(cx, &standings).await?;
    }
    for users in ghosts.chunks(ghosts::PROFILES_PER_CALL) {
        ghosts::update_names(cx, users).await?;
    }
    Ok(())
}

/// No read marker comes from Matrix, so a Matrix member would keep every entry from expiring.
async fn mark_read(cx: &Context, standings: &BTreeMap<String, Standing>) -> Result {
    let carried = cx.record().next - 1;
    let is_behind = |it: &&Standing| it.is_member() && it.read < carried && cx.names.is_matrix_user(&it.user);
    for Standing { user, .. } in standings.values().filter(is_behind) {
        unless_denied(cx.command::<Value>(Some(user), "read", json!({"seq": carried})).await)?;
    }
    Ok(())
}

fn set_checked(cx: &Context, is_checked: bool) {
    if !cx.link.is_checked.replace(is_checked) && is_checked {
        cx.wake_direction(Direction::FromMatrix);
    }
}

/// By Matrix id, the users that either side knows. The members who have no ghost there are left out.
async fn standings(cx: &Context, state: &RoomState) -> Result<BTreeMap<String, Standing>> {
    let with_levels = state.content(LEVELS_EVENT)["users"].as_object().into_iter().flat_map(|it| it.keys());
    let unlisted =
        |id: &String| Some((id.clone(), Standing { user: cx.names.name_of(id)?, ..Standing::default() }));
    let admin = cx.record().admin.clone();
    let mut all: BTreeMap<_, _> =
        state.members.keys().chain(with_levels).chain(&admin).filter_map(unlisted).collect();
    cx.visit_members(|standing| {
        let id = cx.names.id_of(&standing.user);
        if let Some(id) = id.filter(|id| *id == standing.user || all.contains_key(id)) {
            all.insert(id, standing);
        }
    })
    .await?;
    Ok(all)
}

/// What must be done about a user whose member event is `event`.
fn difference(cx: &Context, id: &str, standing: &Standing, event: Option<&Event>) -> Option<Cause> {
    let (record, is_ghost) = (cx.record(), id != standing.user);
    let membership = event.and_then(Event::membership).map_or("", |it| it.1);
    // The other task has yet to carry a Matrix user's change.
    let is_ours = event.is_none_or(|it| cx.names.is_ours(&it.sender));
    let handled_until = record.since_event.max(cx.unix().saturating_sub(SEEN_FOR));
    let is_handled = is_ours || event.is_some_and(|it| cx.has_seen(&it.id) || it.time() < handled_until);
    let restored = if standing.is_member() { Cause::Added } else { Cause::Removed };
    if standing.is_banned() {
        let is_unknown = is_ghost && membership.is_empty();
        (membership != "ban" && !is_unknown && (is_handled || is_present(membership))).then_some(Cause::Doubt)
    } else if membership == "ban" {
        (is_ours || (record.is_created && is_handled)).then_some(restored)
    } else if standing.is_member() {
        let is_missing = !is_ghost && !is_present(membership);
        (is_missing && is_handled && origins::may_invite(cx, id)).then_some(Cause::Added)
    } else if !is_present(membership) {
        None
    } else if is_ghost {
        // A backend can write in a private room without being a member.
        (record.is_private && record.has_missed).then_some(Cause::Removed)
    } else if members::is_for_members(cx, membership) {
        Some(Cause::Doubt)
    } else {
        (membership == "join").then_some(Cause::Present)
    }
}

async fn repair_levels(cx: &Context, state: &RoomState, standings: &BTreeMap<String, Standing>) -> Result {
    let mut standings = standings.clone();
    for (id, standing) in &mut standings {
        members::compare_when_unmuted(cx, standing);

        let is_absent_ghost = *id != standing.user && !is_present(state.membership(id));
        if is_absent_ghost && standing.moderates() {
            standing.role.clear();
        }
    }
    levels::repair(cx, state, &standings).await
}
