//! The end of a link, after `unlink` or the deletion of its room.
//!
//! Invariant: an ending link carries no message, and never returns.

use alloc::format;

use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;

use super::mappings::BATCH;
use super::{Context, Ending, Link, Next, records};
use crate::chat::ERASURE;
use crate::failure::{Result, unless_refused};
use crate::inbound::{stalled, upgrades};
use crate::matrix::event::is_present;
use crate::matrix::state::{RoomState, TOMBSTONE_EVENT};
use crate::matrix::{Change, Request};
use crate::outbound::{erasures, levels, notice_body, origins, sending};
use crate::output::Report;
use crate::owed::{expiry, gaps, redactions};
use crate::recovery::{registry, unplaced};
use crate::remote::member_lock;
use crate::shared::Shared;
use crate::store::ordered;

pub(crate) fn begin(shared: &Shared, link: &Link, is_deleted: bool) {
    link.update(shared, |it| it.ending = Some(if is_deleted { Ending::Deleted } else { Ending::Unlinked }));
    registry::note_ending(shared, link);
    shared.index.borrow_mut().retain(|_, it| it.id != link.id);
    shared.restarts.borrow_mut().insert(link.id);
}

pub(crate) async fn step(cx: &Context) -> Result<Next> {
    let ending = cx.record().ending;
    let next = match ending {
        Some(Ending::Unlinked) if is_announced(cx) && gaps::holds_link(cx) => {
            redactions::retry(cx).await?;
            gaps::redact_page(cx).await?;
            return Ok(Next::Wait(redactions::retry_at(cx)));
        }
        Some(Ending::Unlinked) => {
            if !is_announced(cx) && cx.logged_in().await.cluster == cx.record().cluster {
                match finish_room(cx).await {
                    Err(failure) if !failure.temporary => {}
                    Ok(Next::Wait(_)) => {}
                    unfinished => return unfinished,
                }
            }
            announce(cx, "has been unlinked").await?;
            if gaps::holds_link(cx) {
                return Ok(Next::Continue);
            }

            // Nothing could remove a user from a private room afterwards.
            let is_private = cx.record().is_private;
            leave(cx, is_private).await?;
            Ending::Left
        }
        Some(Ending::Deleted) => {
            unless_refused(sending::resolve(cx).await)?;
            // If the event in flight arrives later, it must count as a stray: the mappings are redacted only once.
            cx.update(|it| it.sending = None);
            announce(cx, "has been deleted").await?;
            Ending::Redacting
        }
        Some(Ending::Redacting) if redact_last(cx).await? => return Ok(Next::Continue),
        Some(Ending::Redacting) => {
            unplaced::redact_with_room(cx).await?;
            stalled::redact_with_room(cx).await?;
            let is_created = cx.record().is_created;
            leave(cx, is_created).await?;
            Ending::Left
        }
        Some(Ending::Left) | None => return drop_rows(cx).await,
    };
    cx.update(|it| it.ending = Some(next));
    Ok(Next::Continue)
}

/// Carries a page's erasures, and after the last page sends a notice.
async fn finish_room(cx: &Context) -> Result<Next> {
    unless_refused(sending::resolve(cx).await)?;
    origins::read_earlier(cx).await?;
    let next = cx.record().next;
    let page = match cx.entries_from(next).await {
        Err(failure) if failure.kind() == Some(ErrorCode::PositionGone) => {
            gaps::note(cx, failure.seq);
            cx.entries_from(failure.seq).await?
        }
        page => page?,
    };
    for entry in page.messages.iter().filter(|it| it.kind == ERASURE) {
        erasures::carry(cx, entry).await?;
    }
    page.messages.iter().for_each(|it| origins::note(cx, it));
    let next = page.messages.last().map_or(next, |it| it.seq + 1);
    cx.update(|it| (it.next, it.sending) = (next, None));
    if next <= page.head && !page.messages.is_empty() {
        return Ok(Next::Continue);
    }
    stalled::handle_returned(cx).await?;
    while !expiry::advance(cx, page.first).await? {}
    expiry::erase_users(cx).await?;
    origins::end_mirrored(cx).await?;
    let body = notice_body("This room is no longer bridged to Matrix.");
    cx.command::<Value>(None, "publish", json!({"body": body, "idempotency_key": cx.unique("end")})).await?;
    Ok(Next::Wait(0))
}

/// A link can wait for its redactions for longer than either side remembers a notice.
fn is_announced(cx: &Context) -> bool {
    cx.table::<bool>("flags").get("announced").is_some()
}

async fn announce(cx: &Context, cause: &str) -> Result {
    if is_announced(cx) {
        return Ok(());
    }
    let text = format!("The TigerChat room {cause}, so this room is no longer bridged.");
    unless_refused(cx.notify(&cx.matrix_room(), &cx.unique("end"), &text).await)?;
    if cx.record().is_created {
        let alias = cx.record().address.clone();
        unless_refused(cx.execute(Request::DeleteAlias { alias }).await)?;
    }
    cx.table("flags").put("announced", &true);
    Ok(())
}

/// A deletion takes the room's unread erasures with it, so every event is redacted. Only an existing Matrix room keeps
/// what its own users have written. Returns whether a mapping was left.
async fn redact_last(cx: &Context) -> Result<bool> {
    let Some((seq, mapping)) = cx.last_mapping() else { return Ok(false) };
    let is_ours = cx.owns(&mapping);
    if is_ours {
        erasures::redact(cx, seq).await?;
    }
    if cx.record().is_created {
        erasures::redact_uncarried(cx, seq).await?;
    }
    if (mapping.is_redacted || !is_ours) && seq.is_multiple_of(BATCH as u64) {
        // This lets the host commit.
        cx.sleep(1).await;
    }
    cx.drop_mapping(seq, &mapping);
    Ok(true)
}

async fn leave(cx: &Context, removes_all: bool) -> Result {
    member_lock::await_free(cx).await?;
    redactions::settle(cx).await?;

    let (room, bot) = (cx.matrix_room(), cx.names.bot());
    if removes_all {
        unless_refused(cx.set_state("m.room.join_rules", json!({"join_rule": "invite"})).await)?;
    }
    leave_replaced(cx).await?;
    let state = withdraw_ghosts(cx, &room).await?;
    levels::restore(cx, &state).await?;
    // No late send of a ghost can arrive any more, and the other servers still get redactions.
    unless_refused(sending::redact_strays(cx).await)?;
    redactions::settle(cx).await?;
    let others = state.members.keys().filter(|it| !cx.names.is_ours(it) && is_present(state.membership(it)));
    for user in others.filter(|_| removes_all) {
        unless_refused(cx.change_member(user, Change::Kick).await)?;
    }
    // It may have been about to follow an upgrade.
    let successor = state.content(TOMBSTONE_EVENT)["replacement_room"].as_str();
    if let Some(room) = successor.filter(|it| cx.link_of(it).is_none()) {
        unless_refused(cx.execute(Request::Leave { sender: bot.clone(), room: room.into() }).await)?;
    }
    unless_refused(cx.execute(Request::Leave { sender: bot, room }).await).map(drop)
}

async fn leave_replaced(cx: &Context) -> Result {
    let mut rooms = cx.record().matrix_rooms.clone();
    rooms.retain(|it| *it != cx.matrix_room() && cx.link_of(it).is_none());
    for room in &rooms {
        withdraw_ghosts(cx, room).await?;
    }
    upgrades::redact_strays(cx).await?;
    redactions::settle(cx).await?;
    for room in rooms {
        unless_refused(cx.execute(Request::Leave { sender: cx.names.bot(), room }).await)?;
    }
    Ok(())
}

/// Returns the room's state from before they have left.
async fn withdraw_ghosts(cx: &Context, room: &str) -> Result<RoomState> {
    let (state, bot) = (RoomState::read(cx, room).await?, cx.names.bot());
    let ghosts = state.members.keys().filter(|it| cx.names.is_ours(it) && **it != bot);
    for ghost in ghosts.filter(|it| is_present(state.membership(it))) {
        unless_refused(cx.execute(Request::Leave { sender: ghost.clone(), room: room.into() }).await)?;
    }
    Ok(state)
}

/// Drops some of a link's rows, and returns whether more may be left.
pub(crate) fn drop_batch(shared: &Shared, link: u64) -> bool {
    let rows = shared.tables.table::<Value>(&ordered(link));
    let batch = rows.from("", BATCH);
    batch.iter().for_each(|(key, _)| rows.delete(key));
    batch.len() == BATCH
}

async fn drop_rows(cx: &Context) -> Result<Next> {
    // A link takes no step until it is listed as it is.
    cx.update(|it| it.recovery.is_end_listed = true);
    if drop_batch(cx, cx.link.id) {
        // This lets the host commit.
        cx.sleep(1).await;
        return Ok(Next::Continue);
    }
    records(cx).delete(&ordered(cx.link.id));
    cx.links.borrow_mut().remove(&cx.link.id);
    cx.report(Report::Unlinked);
    cx.restart().await
}
