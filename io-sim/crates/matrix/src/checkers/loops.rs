//! The `matrix-loops` checker (I90): nothing returns to its source, and nothing leaves a room that has no link.

use super::{End, Verdict, require};
use crate::homeserver::rooms::{EPOCH_MS, Event};
use crate::ledger::LOBBY;

const NAME: &str = "matrix-loops";

/// Returns the number of texts that had to stay on their side.
pub(super) fn check(end: &End<'_>) -> Verdict<u64> {
    let mut stayed = 0;
    for (at, (draft, copies)) in end.run.ledger.drafts.iter().zip(&end.copies).enumerate() {
        let describe = |what: &str| format!("draft {at} {what}: {draft:?}, {copies:?}");
        let (returned, crossed) = if draft.is_from_matrix {
            (copies.events.iter().any(|it| it.sender != draft.author), !copies.entries.is_empty())
        } else {
            (copies.entries.iter().any(|it| it.1["author"] != draft.author), !copies.events.is_empty())
        };
        require(NAME, !returned, || describe("has returned to its source"))?;
        // Federation has delivered it only after the room was linked again.
        let is_overtaken = |it: &&Event| {
            let written = it.time.map_or(it.stored_at, |time| time - EPOCH_MS);
            it.is_late
                && draft.room == LOBBY
                && end.run.ledger.relinked_at.iter().any(|at| (written..=it.stored_at).contains(at))
        };
        let may_cross = draft.is_linked || copies.events.iter().any(is_overtaken);
        require(NAME, may_cross || !crossed, || describe("has left a room without a link"))?;
        stayed += u64::from(!draft.is_linked);
        let rooms = &end.run.matrix_rooms[draft.room];
        let is_in_its_room = copies.entries.iter().all(|it| it.0 == draft.room)
            && copies.events.iter().all(|it| rooms.contains(&it.room));
        require(NAME, is_in_its_room, || describe("is in another room"))?;
    }
    Ok(stayed)
}
