//! The upgrade of a Matrix room, which replaces it with another.
//!
//! Invariant: a replaced room keeps none of the link's events without a mapping, because no erasure would reach one.
//! After `unlink`, no erasure reaches any event, so an entry's only copy stays.

use crate::chat::MESSAGE;
use crate::failure::{Code, Result, unless_refused};
use crate::links::{Context, Ending, ReplacedRoom, create};
use crate::matrix::event::Event;
use crate::matrix::state::RoomState;
use crate::outbound::{levels, removed_files};
use crate::output::Report;
use crate::owed::redactions;
use crate::recovery::{events, returned, unmatched, unplaced};

pub(super) async fn follow(cx: &Context, tombstone: &Event) -> Result {
    let Some(room) = tombstone.content()["replacement_room"].as_str() else { return Ok(()) };
    cx.compare_soon();
    if cx.record().is_private {
        return Err(Code::MatrixRoomUnfit
            .failure("the Matrix room has been replaced: unlink the room, and link it again"));
    }
    let via = Some(tombstone.server().into());
    let (old, new) = (cx.matrix_room(), create::adopt(cx, room, via, true).await?);
    report_hidden_history(cx, &new).await?;
    levels::prepare_upgrade(cx).await?;

    cx.update(|it| {
        it.matrix_rooms.push(new.clone());
        let until = cx.unix() + cx.timing.hold;
        it.replaced.push(ReplacedRoom::new(&old, it.token.take(), until));
        (it.sending, it.is_created) = (None, false);
    });
    cx.index.borrow_mut().remove(&old);
    cx.index.borrow_mut().insert(new.clone(), cx.link.clone());
    cx.report(Report::Upgraded(new));
    cx.restart().await
}

async fn report_hidden_history(cx: &Context, room: &str) -> Result {
    let state = RoomState::read(cx, room).await?;
    let visibility = state.content("m.room.history_visibility")["history_visibility"].as_str();
    if matches!(visibility, Some("joined" | "invited")) {
        cx.add_notice("This room hides its history, so messages from before the bridge's arrival are not copied to TigerChat.");
        cx.add_chat_notice("The Matrix room has been upgraded. Messages from before the bridge's arrival in the new room are not copied.");
        cx.totals.borrow_mut().gaps += 1;
    }
    Ok(())
}

/// Maps an event that the rebuild could not read, and repeats the removals that have missed it. Returns false for a stray.
async fn match_late(cx: &Context, event: &Event) -> Result<bool> {
    if !returned::is_returned(cx, event) {
        if !cx.names.is_ours(&event.sender) {
            match_foreign(cx, event).await?;
        }
        return Ok(true);
    }

    returned::adopt(cx, event).await?;
    if let Some((seq, _)) = cx.mapping_of(&event.id).filter(|it| it.1.kind == MESSAGE) {
        removed_files::redact(cx, seq, &[]).await?;
    }

    // An ending link sends nothing more, so a due entry gets no other copy.
    let is_ending = cx.record().ending.is_some();
    Ok(cx.has_seen(&event.id) || (is_ending && events::is_intact_copy(cx, event).await?))
}

/// Maps a Matrix user's event, or lists it by sender if its entry may have expired before the rebuild.
async fn match_foreign(cx: &Context, event: &Event) -> Result {
    let may_have_expired = event.is_content() && event.time() <= cx.record().recovery.expired_until;
    if unmatched::recognize(cx, event).await? {
        cx.mark_seen(&event.id);
    } else if may_have_expired && !cx.has_seen(&event.id) {
        unplaced::note_late(cx, event).await?;
        cx.mark_seen(&event.id);
    }
    Ok(())
}

async fn is_stray(cx: &Context, room: &ReplacedRoom, event: &Event) -> Result<bool> {
    let ending = cx.record().ending;
    if !room.is_unmatched || ending.is_some_and(|it| it != Ending::Unlinked) {
        return Ok(returned::is_returned(cx, event));
    }

    match match_late(cx, event).await {
        Err(failure) if ending.is_some() && !failure.temporary => {
            Ok(failure.is_room_gone() && returned::is_returned(cx, event))
        }
        stays => Ok(!stays?),
    }
}

/// Redacts the events that were on their way to a room when it was replaced.
pub(crate) async fn redact_strays(cx: &Context) -> Result {
    let (rooms, now) = (cx.record().replaced.clone(), cx.unix());
    for (at, room @ ReplacedRoom { id, token, is_unmatched, .. }) in rooms.iter().enumerate() {
        if *is_unmatched {
            redactions::accept_invitation(cx, id).await?;
        }

        let mut from = token.clone();
        while let Some(page) = unless_refused(cx.timeline(id, from, false).await)? {
            for event in page.events.iter().flatten() {
                if is_stray(cx, room, event).await? {
                    redactions::redact(cx, id, &event.id, &event.sender).await?;
                }
            }

            from = page.end;
            if from.is_none() {
                if *is_unmatched {
                    cx.update(|it| it.replaced[at].is_unmatched = false);
                }
                break;
            }
            cx.update(|it| it.replaced[at].token.clone_from(&from));
        }
    }

    let is_finished = |it: &ReplacedRoom| it.until < now && !it.is_unmatched;
    if rooms.iter().any(is_finished) {
        cx.update(|it| it.replaced.retain(|it| !is_finished(it)));
    }
    Ok(())
}
