//! The work of a link that cannot carry its next entry: later erasures, and the notices that it has stopped.

use tigerchat_protocol::errors::ErrorCode;

use super::{expiry, gaps};
use crate::chat::{ERASURE, number_in};
use crate::failure::{Code, Failure, Result, unless_refused};
use crate::links::Context;
use crate::outbound::{self, erasures};
use crate::output::Direction;
use crate::recovery::unmatched;

const ENCRYPTED: &str = "encrypted";
/// They stop both directions, but no redaction.
const STOPS: [Code; 3] = [Code::MatrixRoomUnfit, Code::PowerMissing, Code::StrangerPresent];
/// They stop an entry, but no redaction.
const OBSTACLES: [Code; 2] = [Code::StoreUnavailable, Code::ServerUnavailable];

pub(crate) async fn work(cx: &Context, cause: &Failure) -> Result {
    if STOPS.iter().any(|it| cause.is(*it)) {
        cx.link.owed.borrow_mut().is_stopped = true;
        cx.wake_direction(Direction::FromMatrix);
    } else if !OBSTACLES.iter().any(|it| cause.is(*it)) && !cause.is_refusal() {
        return Ok(());
    }

    carry_erasures(cx).await?;
    if cause.is(Code::MatrixRoomUnfit) {
        announce_encryption(cx).await?;
    }
    Ok(())
}

/// The link's position stays, so it meets these erasures again when it resumes.
async fn carry_erasures(cx: &Context) -> Result {
    loop {
        let from = cx.link.owed.borrow().next_ahead.max(cx.record().next);
        let page = match cx.entries_from(from).await {
            Err(failure) if failure.kind() == Some(ErrorCode::PositionGone) => {
                gaps::note(cx, failure.seq);
                cx.link.owed.borrow_mut().next_ahead = failure.seq;
                continue;
            }
            page => page?,
        };
        cx.link.note_head(page.head);

        for erasure in page.messages.iter().filter(|it| it.kind == ERASURE) {
            let erased = number_in(&erasure.body()["erased"]);
            erasures::redact_with_children(cx, erased).await?;
            unmatched::note_erasure(cx, erased).await?;
            if erased < page.first {
                gaps::note_unmapped_erasure(cx, erasure.seq, erased);
            }
        }

        let last = page.messages.last().map_or(page.head, |it| it.seq);
        cx.link.owed.borrow_mut().next_ahead = last + 1;
        if last >= page.head && expiry::advance(cx, page.first).await? {
            return Ok(());
        }
    }
}

/// A Matrix room cannot turn encryption off again.
async fn announce_encryption(cx: &Context) -> Result {
    let flags = cx.table::<bool>("flags");
    if flags.get(ENCRYPTED).is_none() {
        if unless_refused(cx.state("m.room.encryption", "").await)?.is_none_or(|it| it.is_null()) {
            return Ok(());
        }
        cx.add_notice("This room is encrypted now, so messages are no longer copied to or from TigerChat.");
        cx.add_chat_notice(
            "The Matrix room is encrypted now, so messages are no longer copied to or from it.",
        );
        flags.put(ENCRYPTED, &true);
    }
    outbound::send_notices(cx).await
}
