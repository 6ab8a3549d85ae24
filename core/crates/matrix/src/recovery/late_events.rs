//! The search for events that federation has inserted behind a link's position.
//!
//! Only a transaction names such an event. A copy of the database can lack that transaction, and show no other sign of its age.

use super::{events, resumption};
use crate::inbound::queue;
use crate::links::Context;

/// Queues the unseen events in the page before the position, unless they show that the database needs a rebuild.
pub(super) async fn search(cx: &Context) {
    let Some(position) = cx.record().token.clone() else { return };

    // The homeserver may ask other servers for such a page. A repetition would let a dead one block the link.
    let Ok(page) = cx.timeline(&cx.matrix_room(), Some(position), true).await else { return };

    // What precedes every seen event may be older than the link, whatever its sender's clock showed.
    let oldest_first = page.events.iter().flatten().rev();
    for event in oldest_first.skip_while(|it| !cx.has_seen(&it.id)) {
        // A repeated state event could undo a later decision.
        if cx.names.is_ours(&event.sender)
            || event.state_key().is_some()
            || resumption::is_outdated(cx, event)
        {
            continue;
        }

        if events::is_unaccounted(cx, event) {
            cx.update(|it| it.recovery.is_database_behind = true);
            return;
        }
        queue::announce(cx, event);
    }
}
