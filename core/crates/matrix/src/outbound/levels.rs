//! Roles and mutes as power levels.
//!
//! Invariant: in an existing room only a restriction lowers a user's own level, and its end restores that level. The level
//! to restore is in the same event as the level that replaces it, so it outlasts the bridge's database and an upgrade.

use alloc::collections::BTreeMap;
use alloc::string::String;

use serde_json::{Map, Value, json};

use crate::chat::Standing;
use crate::failure::{Code, Result, unless_refused};
use crate::keys::digest;
use crate::links::Context;
use crate::matrix::LEVELS_EVENT;
use crate::matrix::event::Event;
use crate::matrix::state::{
    ADMIN, MODERATOR, RoomState, SILENT, administered_levels, created_levels, level, user_level,
};
use crate::output::Report;
use crate::store::{Table, ordered};

/// A field of the event. By a hash of the user's id, it has the level that the bridge has `set`, and the room's `own`.
const REPLACED: &str = "tigerchat.levels";

/// By Matrix id.
pub(super) type Standings = BTreeMap<String, Standing>;

/// The own levels of the users whose negative level stands for a restriction. A client may drop the event's field.
fn silenced(cx: &Context) -> Table<'_, Option<i64>> {
    cx.table("silenced")
}

/// The users whose level the bridge has set without keeping their own: in a created room, or in an earlier release.
fn overwritten(cx: &Context) -> Table<'_, bool> {
    cx.table("levels")
}

/// Takes a negative level from Matrix that has made its user a reader, so that a new role lifts it.
pub(crate) fn note_silenced(cx: &Context, id: &str) {
    silenced(cx).put(id, &None);
}

/// Takes each event of a rebuild. The event in which the bot has restricted a user confirms their own level.
pub(crate) fn recover_own(cx: &Context, event: &Event) {
    if event.kind != LEVELS_EVENT || event.state_key() != Some("") || !event.previous().is_object() {
        return;
    }

    let levels = event.content();
    let users = levels["users"].as_object().into_iter().flat_map(Map::keys);
    for id in users.filter(|id| user_level(levels, id) < 0 && user_level(event.previous(), id) >= 0) {
        let own = levels[REPLACED][key_of(id)]["own"].as_i64().filter(|_| event.sender == cx.names.bot());
        if own.is_some() {
            silenced(cx).put(id, &own);
        } else if silenced(cx).get(id).flatten().is_some() {
            silenced(cx).delete(id);
        }
    }
}

/// An upgrade copies a created room's levels. Those for roles and mutes must not count as the new room's own.
pub(crate) async fn prepare_upgrade(cx: &Context) -> Result {
    if !cx.record().is_created {
        return Ok(());
    }

    let levels = unless_refused(cx.state(LEVELS_EVENT, "").await)?.unwrap_or_default();
    let users = levels["users"].as_object().into_iter().flat_map(Map::keys);
    for id in users.filter(|id| [SILENT, MODERATOR].contains(&user_level(&levels, id))) {
        overwritten(cx).put(id, &true);
    }
    Ok(())
}

pub(super) async fn apply(cx: &Context, id: &str, standing: &Standing) -> Result {
    write(cx, &[(id.into(), standing.clone())].into()).await
}

pub(super) async fn repair(cx: &Context, state: &RoomState, standings: &Standings) -> Result {
    if changed(cx, state.content(LEVELS_EVENT), standings).is_some() {
        write(cx, standings).await?;
    }
    Ok(())
}

/// Gives an existing room its own levels back when its link ends.
pub(crate) async fn restore(cx: &Context, state: &RoomState) -> Result {
    if cx.record().is_created {
        return Ok(());
    }

    cx.link.bot_level.set(state.level_of(&cx.names.bot()));
    let levels = state.content(LEVELS_EVENT);
    let users = levels["users"].as_object().into_iter().flat_map(Map::keys);
    let replaced = users.filter(|id| levels[REPLACED][key_of(id)].is_object());
    repair(cx, state, &replaced.map(|id| (id.clone(), Standing::default())).collect()).await
}

async fn write(cx: &Context, standings: &Standings) -> Result {
    let refusal = match try_write(cx, standings).await {
        Err(failure) if failure.is_refusal() => failure,
        result => return result,
    };
    let cause = format_args!("roles and mutes do not reach the Matrix room ({})", refusal.message);
    let user = standings.keys().next().filter(|_| standings.len() == 1);
    cx.report(Report::MemberUnchanged(user.cloned().unwrap_or_default(), Code::LevelsRefused.failure(cause)));

    // A level that does not fit must not make another user's mute permanent.
    let mut plain = standings.clone();
    plain.retain(|_, it| !it.is_silenced() && !it.moderates());
    if (1..standings.len()).contains(&plain.len()) {
        unless_refused(try_write(cx, &plain).await)?;
    }
    Ok(())
}

/// Matrix has no conditional write, so nothing is awaited between the read and the write.
async fn try_write(cx: &Context, standings: &Standings) -> Result {
    let current = cx.state(LEVELS_EVENT, "").await?;
    let Some(levels) = changed(cx, &current, standings) else { return Ok(()) };
    cx.set_state(LEVELS_EVENT, levels.clone()).await?;

    standings.keys().for_each(|id| forget_outdated(cx, &levels, id));
    Ok(())
}

/// The content that the event should have, unless it has that.
fn changed(cx: &Context, current: &Value, standings: &Standings) -> Option<Value> {
    let record = cx.record();
    let mut levels = match record.admin {
        _ if !record.is_created => current.clone(),
        Some(_) => administered_levels(record.is_private),
        None => created_levels(),
    };
    levels.as_object_mut()?.extend(current.get("users").map(|it| ("users".into(), it.clone())));

    // From room version 12 on, an event that names a creator is invalid.
    for (id, standing) in standings.iter().filter(|it| !cx.link.creators.borrow().contains(it.0)) {
        if user_level(current, id) < cx.link.bot_level.get() {
            forget_outdated(cx, current, id);
            set_user(cx, &mut levels, id, standing);
        }
    }

    // A homeserver adds fields of its own.
    let differs = levels.as_object()?.iter().any(|(name, value)| current[name] != *value);
    differs.then_some(levels)
}

fn key_of(id: &str) -> String {
    ordered(digest(&[id]))
}

fn forget_outdated(cx: &Context, levels: &Value, id: &str) {
    if user_level(levels, id) >= 0 && silenced(cx).get(id).is_some() {
        silenced(cx).delete(id);
    }
    let is_settled = levels["users"][id].is_null() || levels[REPLACED][key_of(id)].is_object();
    if is_settled && overwritten(cx).get(id).is_some() {
        overwritten(cx).delete(id);
    }
}

fn set_user(cx: &Context, levels: &mut Value, id: &str, standing: &Standing) {
    let own = own_level(cx, levels, id);
    let wanted = imposed_level(cx, levels, id, standing).or(own);
    if wanted != level(&levels["users"][id]) {
        set_field(levels, "users", id, wanted.map(Value::from));
    }
    if cx.record().is_created {
        return;
    }

    set_field(levels, REPLACED, &key_of(id), (wanted != own).then(|| json!({"set": wanted, "own": own})));
    if wanted != own && wanted == Some(SILENT) && silenced(cx).get(id) != Some(own) {
        silenced(cx).put(id, &own);
    }
}

/// It stays below the bot's level, which could not lower it again.
fn moderator_level(cx: &Context) -> i64 {
    MODERATOR.min(cx.link.bot_level.get() - 1)
}

/// The level that a user would have without the bridge, or `None` for the room's default.
fn own_level(cx: &Context, levels: &Value, id: &str) -> Option<i64> {
    let current = level(&levels["users"][id]).filter(|_| !cx.record().is_created)?;
    let replaced = &levels[REPLACED][key_of(id)];
    if replaced["set"] == current {
        return replaced["own"].as_i64().map(|own| restorable(cx, levels, id, own));
    }
    if let Some(own) = silenced(cx).get(id).filter(|_| current < 0) {
        return own;
    }

    let is_overwritten =
        [SILENT, moderator_level(cx)].contains(&current) && overwritten(cx).get(id).is_some();
    (!is_overwritten).then_some(current)
}

/// Anyone who may write the event can change its field. Only the database can confirm a higher level than they could grant.
fn restorable(cx: &Context, levels: &Value, id: &str, own: i64) -> i64 {
    let to_write = level(&levels["events"][LEVELS_EVENT]).or(level(&levels["state_default"]));
    if silenced(cx).get(id) == Some(Some(own)) { own } else { own.min(to_write.unwrap_or(MODERATOR)) }
}

/// The level that replaces a user's own.
fn imposed_level(cx: &Context, levels: &Value, id: &str, standing: &Standing) -> Option<i64> {
    let own = own_level(cx, levels, id).unwrap_or(user_level(levels, ""));
    if standing.is_silenced() {
        // TigerChat restricts its own users, and the event has space for few. A level from Matrix stays.
        let is_needed = !cx.names.is_ours(id) || silenced(cx).get(id).is_some();
        return (is_needed && own > SILENT).then_some(SILENT);
    }

    let record = cx.record();
    let has_access = standing.is_member() || !(record.is_private || standing.is_banned());
    if record.is_created && record.admin.as_deref() == Some(id) && has_access {
        return Some(ADMIN);
    }
    Some(moderator_level(cx)).filter(|it| standing.moderates() && *it > own)
}

fn set_field(levels: &mut Value, object: &str, key: &str, value: Option<Value>) {
    match (levels.get_mut(object).and_then(Value::as_object_mut), value) {
        (Some(fields), Some(value)) => drop(fields.insert(key.into(), value)),
        (Some(fields), None) => drop(fields.remove(key)),
        (None, Some(value)) => levels[object] = json!({key: value}),
        (None, None) => {}
    }
}
