//! Thread markers, mentions of a room, and the marks on a reader's messages.
//!
//! No scene has enough threads, replies or mentions to reach their limits.

use serde_json::Value;

use crate::call::Call;
use crate::json::{self, Members as _};
use crate::shards::Versions;
use crate::state::{EDIT, Entry, MESSAGE, Room, State};
use crate::{Verdict, Violation, require};

impl Room {
    pub(crate) fn is_mentioned(&self, user: &str, seq: u64) -> bool {
        let is_by_other =
            || self.entry(seq).is_some_and(|it| it.author != user) && !self.erased.contains(&seq);
        (self.room_mentions.contains(&seq) && is_by_other())
            || self.mentions.iter().any(|(at, of)| *at == seq && of == user)
    }

    /// The unread messages that mention a member, if retention has removed this many entries.
    pub(crate) fn mentions_after(&self, user: &str, removed: u64) -> impl Iterator<Item = u64> {
        (self.standing(user).marker.max(removed) + 1..=self.head())
            .filter(move |seq| self.is_mentioned(user, *seq))
    }

    pub(crate) fn thread_marker(&self, user: &str, thread: u64) -> u64 {
        self.thread_markers.get(&(user.into(), thread)).copied().unwrap_or(0)
    }

    /// The marker that a call of `history` asks its page to be around.
    pub(crate) fn marker_of_page(&self, call: &Call) -> Option<u64> {
        let standing = self.standing(call.user());
        let marker = call.number("thread").map_or(standing.marker, |it| self.thread_marker(call.user(), it));
        (call.is_set("around_unread") && standing.role.is_member()).then_some(marker)
    }

    fn check_unread_replies(&self, user: &str, thread: u64, shown: u64) -> Verdict {
        let standing = self.standing(user);
        let count = |removed: u64| {
            let after = self.thread_marker(user, thread).max(removed);
            let later =
                self.children(thread, MESSAGE).filter(|it| it.seq > after && it.time > standing.joined);
            let unread = later.filter(|it| it.author != user && !self.erased.contains(&it.seq));
            if standing.role.is_member() { unread.count() as u64 } else { 0 }
        };

        // "Replies from before shard release 4 count as read."
        let least = if self.predates_release_4 { 0 } else { count(self.removed.1) };
        let most = count(self.removed.0);
        require!(
            (least..=most).contains(&shown),
            "thread {thread} has {least} to {most} unread replies, not {shown}"
        );
        Ok(())
    }
}

pub(crate) fn mark_thread(room: &mut Room, call: &Call, result: &Value) -> Verdict {
    let thread = call.members.number("thread");
    let seq = call.number("seq").unwrap_or(room.head());
    if seq > room.thread_marker(call.user(), thread).max(thread) {
        room.thread_markers.insert((call.user().into(), thread), seq);
    }

    result.has("room", call.room())?;
    result.has("thread", thread)?;
    check_thread_marker(room, call.user(), result)
}

fn check_thread_marker(room: &Room, user: &str, marker: &Value) -> Verdict {
    let thread = marker.number("thread");
    marker.has("seq", room.thread_marker(user, thread))?;
    room.check_unread_replies(user, thread, marker.number("unread"))
}

/// Checks `mentioned` and `unread_replies` of an item of a page.
pub(crate) fn check_marks(room: &Room, entry: &Entry, user: &str, is_current: bool, item: &Value) -> Verdict {
    check_mentioned(room, entry, user, item)?;
    if is_current {
        room.check_unread_replies(user, entry.seq, item.number("unread_replies"))
    } else {
        item.has("unread_replies", Value::Null)
    }
}

fn check_mentioned(room: &Room, entry: &Entry, user: &str, item: &Value) -> Verdict {
    let message = if entry.kind == EDIT { entry.parent } else { entry.seq };
    // "A mention from before shard release 4 may lack it", and mentions end when their message expires.
    let may_lack = room.predates_release_4 || message <= room.removed.1;
    if may_lack && item["mentioned"].is_null() {
        return Ok(());
    }
    item.has("mentioned", room.is_mentioned(user, message).then_some(true))
}

/// Checks `notify` and `first_mention` of a member's state.
pub(crate) fn check_badge(room: &Room, user: &str, item: &Value) -> Verdict {
    let standing = room.standing(user);
    item.has(
        "notify",
        standing.is_silenced.then_some("none").or(standing.only_mentions.then_some("mentions")),
    )?;

    let mentions = Vec::from_iter(room.mentions_after(user, room.removed.0));
    let counted = mentions.iter().rev().take(item.number("mentions") as usize);
    item.has("first_mention", counted.min().copied())
}

/// A pushed thread marker, or the `mentioned` of an event, must have been true in some state of the room.
pub(crate) fn check_push(versions: &Versions, epoch: u64, user: &str, push: &Value) -> Verdict {
    let rooms = versions.since(0).filter_map(|state| state.rooms.get(push.text("room")));
    let mut rooms = rooms.filter(|room| room.epoch == epoch);
    if let Some(marker) = push.get("thread_read") {
        let fits = rooms.any(|room| check_thread_marker(room, user, marker).is_ok());
        require!(fits, "the user has never had this marker in the thread");
    } else if let Some(event) = push.get("event") {
        let fits = rooms.any(|room| {
            room.entry(event.number("seq"))
                .is_some_and(|entry| check_mentioned(room, entry, user, event).is_ok())
        });
        require!(fits, "`mentioned` has never had this value");
    }
    Ok(())
}

/// Checks the thread markers that an export has for one room.
pub(crate) fn check_exported(state: &State, user: &str, item: &Value) -> Verdict {
    let room = state.rooms.get(item.text("room")).filter(|room| room.standing(user).role.is_member());
    let room = room.ok_or_else(|| Violation("only a member has thread markers".into()))?;

    let markers = json::items(&item["markers"]);
    require!(
        markers.len() == room.thread_markers.keys().filter(|(of, _)| of == user).count(),
        "a marker is missing"
    );
    markers.iter().try_for_each(|it| it.has("read", room.thread_marker(user, it.number("thread"))))
}
