//! A check of a room's age marks against the times of its entries (I47).
//!
//! Invariant: each retained entry has a mark that ends after it was published. Clients would notice a wrong mark only
//! if an age limit ended between the two times, and few runs that use up a room's marks have such a limit.

use tigerchat_core::chat::Chat;
use tigerchat_core::wire::chat::MessageEvent;

/// # Panics
/// If the entry has no mark, or one that would let it expire early.
pub(super) fn check(chat: &Chat, entry: &MessageEvent<'_>) {
    let MessageEvent { tenant, room, seq, time, .. } = *entry;
    let until = chat.marked_until(tenant, room, seq);
    assert!(
        until.is_some_and(|until| time < until),
        "entry {seq} of room {room} of tenant {} was published at {time}, but its age mark ends at {until:?}",
        tenant.0
    );
}
