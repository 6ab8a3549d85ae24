//! The `matrix-privacy` checker (I91): no entry after a user's removal from the private room is sent while they are in its
//! Matrix room.

use io_sim::application::number;

use super::{End, Verdict, require};
use crate::homeserver::rooms::{EPOCH_MS, Event};
use crate::host::names;
use crate::ledger::{Membership, TEAM};

/// How far a shard's time may be ahead of the true time.
const CLOCK_MARGIN_MS: u64 = 50;

/// Whether the history of an event's entry has the removal. A fork undoes removals, and uses their positions again.
fn shares_history(end: &End<'_>, removal: &Membership, event: &Event) -> bool {
    let (earlier, later) = end.run.ledger.writes.forked_at.split_at(removal.forks);
    let is_after_earlier = earlier.last().is_none_or(|at| event.time > Some(EPOCH_MS + at + CLOCK_MARGIN_MS));
    let is_before_later = later.first().is_none_or(|at| event.stored_at < *at);
    is_after_earlier && (is_before_later || end.is_kept(TEAM, removal.forks, &removal.result))
}

/// Returns the number of entries that were sent after a removal.
pub(super) fn check(end: &End<'_>) -> Verdict<u64> {
    let (ledger, room, mut sent) = (&end.run.ledger, end.run.matrix_room(TEAM), 0);
    let events = end.run.homeserver.rooms.of(&room);
    for event in events.filter(|it| it.sender.starts_with("@_tc_") || it.sender == names().bot()) {
        let seq = number(&event.content["tigerchat.entry"]["seq"]);
        let removals =
            ledger.memberships.iter().filter(|it| !it.is_member && it.seq < seq && it.user.starts_with('@'));
        for removal in removals.filter(|it| shares_history(end, it, event)) {
            // A member may read all of the history, so a later return counts from when it was asked for.
            let mut later = ledger
                .memberships
                .iter()
                .filter(|it| it.asked_at >= removal.asked_at && it.seq >= removal.seq);
            if !later.any(|it| it.user == removal.user && it.is_member && it.asked_at <= event.stored_at) {
                sent += 1;
                require("matrix-privacy", !event.readers.contains(&removal.user), || {
                    format!("entry {seq} was sent after {removal:?}: {event:?}")
                })?;
            }
        }
    }
    Ok(sent)
}
