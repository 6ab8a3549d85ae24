//! The task that carries a room's entries to Matrix. It makes all of the bridge's changes to members and state there.
//!
//! Invariant: entries are handled one at a time and in order, and the position passes one only when Matrix has its effect.

mod comparison;
pub(crate) mod erasures;
pub(crate) mod ghosts;
pub(crate) mod levels;
pub(crate) mod members;
pub(crate) mod mentions;
mod messages;
pub(crate) mod origins;
pub(crate) mod position;
pub(crate) mod removed_files;
pub(crate) mod sending;
mod titles;

use alloc::format;

use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;

use crate::chat::{EDIT, ERASURE, Entry, MEMBER, MESSAGE, REACTION, SETTINGS, unless_denied};
use crate::failure::{Result, unless_refused};
use crate::inbound::commands;
use crate::links::{Context, Next, remove};
use crate::output::Report;
use crate::owed::{blocked, expiry, gaps, redactions, users};
use crate::recovery;

/// For how long the entries of a page are used, in milliseconds. They may have been erased since.
const PAGE_LIFETIME: u64 = 1_000;

pub(crate) async fn step(cx: &Context) -> Result<Next> {
    match advance_or_erase(cx).await {
        Err(failure) if failure.is_room_gone() => {
            cx.report(Report::Deleted);
            remove::begin(cx, &cx.link, true);
            cx.restart().await
        }
        Err(failure) if failure.is_refusal() => {
            // The bot may have lost its power, which the comparison reports.
            cx.link.compare_at.set(0);
            Err(failure)
        }
        result => result,
    }
}

/// Removals do not wait for a link that is blocked.
async fn advance_or_erase(cx: &Context) -> Result<Next> {
    redactions::retry(cx).await?;
    expiry::erase_users(cx).await?;
    gaps::redact_page(cx).await?;

    let result = advance(cx).await;
    match &result {
        Ok(_) => cx.link.owed.borrow_mut().is_stopped = false,
        Err(failure) => blocked::work(cx, failure).await?,
    }
    result
}

async fn advance(cx: &Context) -> Result<Next> {
    if cx.now() >= cx.link.compare_at.get() {
        comparison::compare(cx).await?;
    }
    members::apply_urgent(cx).await?;
    sending::resolve(cx).await?;
    send_notices(cx).await?;
    let next = cx.record().next;
    let page = match cx.entries_from(next).await {
        Err(failure) if failure.kind() == Some(ErrorCode::PositionGone) => {
            position::skip_gap(cx, failure.seq);
            return Ok(Next::Continue);
        }
        page => page?,
    };
    cx.link.note_head(page.head);
    let stale_at = cx.now() + PAGE_LIFETIME;
    for entry in &page.messages {
        carry(cx, entry).await?;
        cx.update(|it| (it.next, it.chain, it.sending) = (entry.seq + 1, entry.chain.clone(), None));
        if cx.now() >= stale_at.min(cx.link.compare_at.get()) || members::has_urgent(cx) {
            return Ok(Next::Continue);
        }
    }
    let is_at_head = cx.record().next > page.head;
    if !is_at_head || members::apply_deferred(cx).await? || !expiry::advance(cx, page.first).await? {
        return Ok(Next::Continue);
    }
    Ok(Next::Wait(cx.link.compare_at.get().min(redactions::retry_at(cx))))
}

async fn carry(cx: &Context, entry: &Entry) -> Result {
    origins::note(cx, entry);
    if matches!(entry.kind, ERASURE | MEMBER) {
        users::suspect(cx, &entry.author);
    }

    match entry.kind {
        _ if recovery::entries::take(cx, entry) => Ok(()),
        MESSAGE | EDIT | REACTION if commands::is_ours(cx, entry) => commands::recognize(cx, entry).await,
        MESSAGE | EDIT | REACTION if entry.erased || entry.origin["superseded"] == true => Ok(()),
        MESSAGE if entry.author == cx.logged_in().await.user && entry.body()["bridge"] == "matrix" => Ok(()),
        EDIT => {
            removed_files::carry(cx, entry).await?;
            messages::carry(cx, entry).await
        }
        MESSAGE | REACTION => messages::carry(cx, entry).await,
        ERASURE => erasures::carry(cx, entry).await,
        MEMBER if entry.erased => {
            cx.update(|it| it.has_missed = true);
            comparison::compare(cx).await
        }
        MEMBER => members::carry(cx, entry).await,
        SETTINGS if entry.erased || entry.body().get("title").is_some() => titles::carry(cx).await,
        _ => Ok(()),
    }
}

/// The body of a notice in the room, which is not carried.
pub(crate) fn notice_body(text: &str) -> Value {
    json!({"text": text, "bridge": "matrix"})
}

pub(crate) async fn send_notices(cx: &Context) -> Result {
    let notices = cx.record().notices.clone();
    for notice in notices {
        let occasion = format!("notice-{:x}", notice.id);
        if notice.is_for_matrix {
            unless_refused(cx.notify(&cx.matrix_room(), &occasion, &notice.text).await)?;
        } else {
            let members = json!({"body": notice_body(&notice.text), "idempotency_key": occasion});
            unless_denied(cx.command::<Value>(None, "publish", members).await)?;
        }
        cx.update(|it| it.notices.retain(|it| *it != notice));
    }
    Ok(())
}
