//! Redactions where the link copies nothing: in a replaced Matrix room, and ahead of a blocked link's position.

use alloc::collections::BTreeMap;
use alloc::string::String;

use super::stalled;
use crate::failure::{Result, unless_refused};
use crate::links::Context;
use crate::links::mappings::SEEN_FOR;
use crate::matrix::REDACTION_EVENT;
use crate::matrix::event::Event;
use crate::output::Direction;
use crate::recovery::anchors;
use crate::scheduler::Task;
use crate::shared::Shared;

/// By Matrix room, where the search continues.
const POSITIONS: &str = "redactions-from";

#[derive(Debug, Default)]
pub(crate) struct Search {
    /// When the replaced rooms are next read.
    due_at: u64,
    /// When a blocked link next looks for returned events.
    looks_at: u64,
    /// Where the search ahead continues, by the link's position at which it began. It has at most one item.
    ahead: BTreeMap<Option<String>, String>,
}

/// Takes any announced event.
pub(crate) fn announce(shared: &Shared, event: &Event) {
    if event.kind != REDACTION_EVENT || shared.link_of(event.room()).is_some() {
        return;
    }
    for link in shared.links.borrow().values() {
        if link.record().matrix_rooms.iter().any(|it| it == event.room()) {
            link.late_redactions.borrow_mut().due_at = 0;
            shared.wake(Task::Link(link.id, Direction::FromMatrix));
        }
    }
}

/// A restored homeserver puts new events before the positions that it had given out.
pub(crate) fn forget_positions(cx: &Context) {
    let positions = cx.table::<String>(POSITIONS);
    for (room, _) in positions.from("", usize::MAX) {
        positions.delete(&room);
    }
}

pub(super) async fn read_replaced(cx: &Context) -> Result {
    if cx.now() < cx.link.late_redactions.borrow().due_at {
        return Ok(());
    }
    cx.link.late_redactions.borrow_mut().due_at = cx.now() + cx.timing.scan;

    let rooms = cx.record().matrix_rooms[..cx.room_index()].to_vec();
    let positions = cx.table::<String>(POSITIONS);
    for (index, room) in rooms.into_iter().enumerate() {
        anchors::confirm_replaced(cx, index).await?;
        while let Some(end) = read_page(cx, &room, positions.get(&room), true).await? {
            positions.put(&room, &end);
        }
    }
    Ok(())
}

/// A moderator's redaction keeps its turn, because an earlier event may give them their role.
pub(super) async fn read_ahead(cx: &Context) -> Result {
    look_for_returned(cx).await?;

    let position = cx.record().token.clone();
    loop {
        let from = cx.link.late_redactions.borrow().ahead.get(&position).cloned().or(position.clone());
        let Some(end) = read_page(cx, &cx.matrix_room(), from, false).await? else { return Ok(()) };
        cx.link.late_redactions.borrow_mut().ahead = [(position.clone(), end)].into();
    }
}

/// Searches at intervals, because a removal reaches only the events that the link knows.
async fn look_for_returned(cx: &Context) -> Result {
    if cx.now() < cx.link.late_redactions.borrow().looks_at {
        return Ok(());
    }
    cx.link.late_redactions.borrow_mut().looks_at = cx.now() + cx.timing.scan;
    stalled::handle_returned(cx).await
}

/// Returns where the next page begins.
async fn read_page(
    cx: &Context,
    room: &str,
    from: Option<String>,
    takes_moderators: bool,
) -> Result<Option<String>> {
    let Some(page) = unless_refused(cx.timeline(room, from, false).await)? else { return Ok(None) };
    anchors::note_ahead(cx, &page);

    for event in page.events.iter().flatten().filter(|it| it.kind == REDACTION_EVENT) {
        let Some((_, target)) = event.redacts().and_then(|it| cx.mapping_of(it)) else { continue };
        // An older redaction of a moderator may have been refused, and forgotten since.
        let is_recent = event.time().saturating_add(SEEN_FOR) > cx.unix();
        let is_due = target.sender == event.sender || (takes_moderators && is_recent);

        if is_due && !target.is_redacted && !cx.names.is_ours(&event.sender) && !cx.has_seen(&event.id) {
            super::carry(cx, event).await?;
            cx.mark_seen(&event.id);
        }
    }
    Ok(page.end)
}
