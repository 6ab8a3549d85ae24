//! The end of a link, after `unlink` or the deletion of its room.
//!
//! Invariant: an ending link carries no message, and never returns.

use alloc::format;

use serde_json::{Value, json};

use super::mappings::BATCH;
use super::{Context, Ending, Link, Next, records};
use crate::chat::{ERASURE, POSITION_GONE};
use crate::failure::{Result, unless_refused};
use crate::matrix::event::is_present;
use crate::matrix::state::RoomState;
use crate::matrix::{Change, Request};
use crate::outbound::{erasures, notice_body, sending};
use crate::output::Report;
use crate::shared::Shared;
use crate::store::ordered;

pub(crate) fn begin(shared: &Shared, link: &Link, is_deleted: bool) {
    link.update(shared, |it| it.ending = Some(if is_deleted { Ending::Deleted } else { Ending::Unlinked }));
    shared.index.borrow_mut().retain(|_, it| it.id != link.id);
    shared.restarts.borrow_mut().insert(link.id);
}

pub(crate) async fn step(cx: &Context) -> Result<Next> {
    let ending = cx.record().ending;
    if ending == Some(Ending::Left) {
        return drop_rows(cx).await;
    }
    let is_same_cluster = cx.logged_in().await.cluster == cx.record().cluster;
    if ending == Some(Ending::Unlinked) && is_same_cluster {
        match finish_room(cx).await {
            Err(failure) if !failure.temporary => {}
            Ok(Next::Wait(_)) => {}
            unfinished => return unfinished,
        }
    }
    leave(cx, ending == Some(Ending::Deleted)).await?;
    cx.update(|it| it.ending = Some(Ending::Left));
    Ok(Next::Continue)
}

/// Carries a page's erasures, and after the last page sends a notice.
async fn finish_room(cx: &Context) -> Result<Next> {
    sending::resolve(cx).await?;
    let next = cx.record().next;
    let page = match cx.entries_from(next).await {
        Err(failure) if failure.code == POSITION_GONE => cx.entries_from(failure.seq).await?,
        page => page?,
    };
    for entry in page.messages.iter().filter(|it| it.kind == ERASURE) {
        erasures::carry(cx, entry).await?;
    }
    let next = page.messages.last().map_or(next, |it| it.seq + 1);
    cx.update(|it| (it.next, it.sending) = (next, None));
    if next <= page.head && !page.messages.is_empty() {
        return Ok(Next::Continue);
    }
    let body = notice_body("This room is no longer bridged to Matrix.");
    cx.command::<Value>(None, "publish", json!({"body": body, "idempotency_key": cx.unique("end")})).await?;
    Ok(Next::Wait(0))
}

/// Nothing could remove a user from a private room afterwards, so all are removed now.
async fn leave(cx: &Context, is_deleted: bool) -> Result {
    let (room, record, bot) = (cx.matrix_room(), cx.record().clone(), cx.names.bot());
    let cause = if is_deleted { "has been deleted" } else { "has been unlinked" };
    let text = format!("The TigerChat room {cause}, so this room is no longer bridged.");
    unless_refused(cx.notify(&room, &cx.unique("end"), &text).await)?;
    if record.is_created {
        unless_refused(cx.execute(Request::DeleteAlias { alias: record.address }).await)?;
    }
    let removes_all = record.is_created && (record.is_private || is_deleted);
    if removes_all {
        unless_refused(cx.set_state("m.room.join_rules", json!({"join_rule": "invite"})).await)?;
    }
    let state = RoomState::read(cx, &room).await?;
    for user in state.members.keys().filter(|it| **it != bot && is_present(state.membership(it))) {
        if cx.names.is_ours(user) {
            unless_refused(cx.execute(Request::Leave { sender: user.clone(), room: room.clone() }).await)?;
        } else if removes_all {
            unless_refused(cx.change_member(user, Change::Kick).await)?;
        }
    }
    unless_refused(cx.execute(Request::Leave { sender: bot, room }).await).map(drop)
}

async fn drop_rows(cx: &Context) -> Result<Next> {
    let id = ordered(cx.link.id);
    let rows = cx.tables.table::<Value>(&id);
    let batch = rows.from("", BATCH);
    batch.iter().for_each(|(key, _)| rows.delete(key));
    if batch.len() == BATCH {
        // This lets the host commit.
        cx.sleep(1).await;
        return Ok(Next::Continue);
    }
    records(cx).delete(&id);
    cx.links.borrow_mut().remove(&cx.link.id);
    cx.report(Report::Unlinked);
    cx.restart().await
}
