//! The user's most recently active rooms, from listings and pushes. It does no IO.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tigerchat_protocol::client::Output;

use super::view::{Effect, Model, ViewStatus};
use crate::ledger::{Copies, Part, ViewCopy};
use crate::shared::Event;
use crate::{Entry, Inbox, InboxRoom, Json, Membership, NotifyLevel, State};

pub(super) const COPY_NAME: &str = "inbox";

/// A snapshot of an [`InboxView`](super::InboxView).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct InboxValue {
    /// Whether it has the server's data.
    pub status: ViewStatus,
    /// The most recently active first.
    pub rooms: Vec<Arc<InboxRoom>>,
    /// The unread messages of all rooms that notify of every message, also of those that are not loaded.
    pub unread: u64,
    /// The unread messages that mention the user, in all rooms that are neither hidden nor silenced.
    pub mentions: u64,
    /// More rooms can be loaded.
    pub has_more: bool,
    /// It is a recent copy, which the server has yet to confirm.
    pub cached: bool,
}

/// The header of an inbox's copy.
#[derive(Serialize, Deserialize)]
struct KeptTotals {
    unread: u64,
    mentions: u64,
    has_more: bool,
}

/// A part of an inbox's copy. A last message follows its room, so that an erasure can remove it alone.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum KeptPart {
    Room(InboxRoom),
    Last(Entry),
}

#[derive(Debug, Default)]
pub(super) struct InboxState {
    /// Another listing is needed.
    pub(super) is_stale: bool,
    value: InboxValue,
    blocked: Arc<BTreeSet<String>>,
    lists_hidden: bool,
    page_size: usize,
    /// The number of rooms to list.
    size: usize,
    /// The pushes that arrived during the listing in flight. They may be newer than it.
    pushes: Option<BTreeMap<String, Option<Membership>>>,
}

impl Model for InboxState {
    type Value = InboxValue;

    fn value(&self) -> InboxValue {
        self.value.clone()
    }

    fn on_event(&mut self, event: Event<'_>) -> Effect {
        let mut is_changed = false;
        match event {
            // A push does not have the state of a hidden room.
            Event::Output(Output::Inbox(room, state)) if !self.lists_hidden => {
                is_changed = self.apply(room, *state);
            }
            Event::Output(Output::Inbox(..) | Output::State(State::Connected(_))) => self.is_stale = true,
            _ => return Effect::default(),
        }
        Effect { is_changed, wakes: self.is_stale }
    }

    fn set_blocked(&mut self, users: Arc<BTreeSet<String>>) {
        for item in &mut self.value.rooms {
            if is_last_from(item, &users) != item.last_blocked {
                Arc::make_mut(item).last_blocked ^= true;
            }
        }
        self.blocked = users;
    }

    fn copy(&self) -> Option<ViewCopy> {
        let InboxValue { ref status, ref rooms, unread, mentions, has_more, cached } = self.value;
        if *status != ViewStatus::Ready || cached || self.lists_hidden {
            return None;
        }

        let mut parts = Vec::new();
        for item in rooms.iter().take(self.page_size) {
            let mut row = InboxRoom::clone(item);
            let last = row.last.take();
            parts.push(Part::new(&item.room, Vec::new(), &KeptPart::Room(row)));
            parts.extend(last.map(|last| {
                let sources = [last.seq].into_iter().chain(last.edited.map(|edit| edit.seq)).collect();
                Part::new(&item.room, sources, &KeptPart::Last(last))
            }));
        }

        let totals = KeptTotals { unread, mentions, has_more: has_more || rooms.len() > self.page_size };
        Some(ViewCopy { name: COPY_NAME.into(), room: None, header: Json::of(&totals).ok()?, parts })
    }

    fn clear(&mut self, status: ViewStatus) {
        (self.value, self.pushes) = (InboxValue { status, ..InboxValue::default() }, None);
    }
}

impl InboxState {
    pub(super) fn new(page_size: usize, lists_hidden: bool) -> Self {
        Self { lists_hidden, page_size, size: page_size, ..Self::default() }
    }

    /// Shows the client's copy, if it has one that can be read.
    pub(super) fn restore(&mut self, copies: &mut Copies) -> Option<()> {
        let copy = copies.find(COPY_NAME).filter(|_| !self.lists_hidden)?;
        let KeptTotals { unread, mentions, has_more } = copy.header.parse().ok()?;

        let mut rooms = Vec::new();
        for part in &copy.parts {
            match part.value.parse().ok()? {
                KeptPart::Room(room) => rooms.push(room),
                KeptPart::Last(last) => rooms.last_mut()?.last = Some(last),
            }
        }

        let has_more = has_more || rooms.len() > self.size;
        let rooms = rooms.into_iter().take(self.size).map(Arc::new).collect();
        self.value =
            InboxValue { status: ViewStatus::Ready, rooms, unread, mentions, has_more, cached: true };
        self.set_blocked(self.blocked.clone());
        Some(())
    }

    pub(super) fn grow(&mut self) {
        if self.value.has_more {
            (self.size, self.is_stale) = (self.value.rooms.len() + self.page_size, true);
        }
    }

    /// Returns the number of rooms to list.
    pub(super) fn begin_listing(&mut self) -> usize {
        (self.is_stale, self.pushes) = (false, Some(BTreeMap::new()));
        self.size
    }

    pub(super) fn end_listing(&mut self, pages: Vec<Inbox>) {
        let Some(&Inbox { mut unread, mut mentions, more, .. }) = pages.last() else { return };
        // If the totals changed between pages, they may include a marker that its room lacks. Its push would count twice.
        self.is_stale |= pages.iter().any(|page| page.unread != unread || page.mentions != mentions);

        let (is_partial, pushes) =
            (pages.iter().any(|page| page.partial), self.pushes.take().unwrap_or_default());
        let mut old: BTreeMap<_, _> = self.value.rooms.iter().map(|item| (&item.room, item)).collect();
        let (mut rooms, mut names) = (Vec::new(), BTreeSet::new());
        for mut item in pages.into_iter().flat_map(|page| page.rooms) {
            // No push announces an erasure in a hidden room, so its text would stay.
            item.last = item.last.filter(|_| !self.lists_hidden);
            item.last_blocked = is_last_from(&item, &self.blocked);
            if names.insert(item.room.clone()) {
                let unchanged = old.remove(&item.room).filter(|old| ***old == item);
                rooms.push(unchanged.cloned().unwrap_or_else(|| item.into()));
            }
        }
        // A room is missing if its shard did not answer, or if it moved to a page that was already read.
        rooms.extend(old.into_values().filter(|old| is_partial || pushes.contains_key(&old.room)).cloned());
        rooms.sort_by_key(|item| Reverse(item.time));
        if is_partial {
            (unread, mentions) = (unread.max(self.value.unread), mentions.max(self.value.mentions));
        }
        let has_more = more || rooms.len() > self.size;
        rooms.truncate(self.size);
        let cached = self.value.cached && is_partial;
        self.value = InboxValue { status: ViewStatus::Ready, rooms, unread, mentions, has_more, cached };
        self.is_stale |= is_partial || !pushes.is_empty();
        pushes.into_iter().for_each(|(room, state)| _ = self.apply(&room, state));
    }

    /// Returns whether the room was listed.
    fn apply(&mut self, room: &str, new: Option<Membership>) -> bool {
        if let Some(pushes) = &mut self.pushes {
            pushes.insert(room.into(), new);
        }
        let InboxValue { rooms, unread, mentions, .. } = &mut self.value;
        let Some(at) = rooms.iter().position(|item| item.room == room) else {
            self.is_stale = true;
            return false;
        };
        let old = rooms[at].membership;
        // A push has neither the title nor the last message, so only a moved marker needs no listing.
        self.is_stale |= !new.is_some_and(|new| new.head == old.head && new.read > old.read);
        let [before, after] =
            [Some(old), new].map(|state| state.filter(|it| !it.silenced).unwrap_or_default());
        let counted = |it: Membership| if it.notify == NotifyLevel::All { it.unread } else { 0 };
        *unread = (*unread + counted(after)).saturating_sub(counted(before));
        *mentions = (*mentions + after.mentions).saturating_sub(before.mentions);
        match new {
            Some(new) => Arc::make_mut(&mut rooms[at]).membership = new,
            None => _ = rooms.remove(at),
        }
        true
    }
}

fn is_last_from(item: &InboxRoom, users: &BTreeSet<String>) -> bool {
    item.last.as_ref().is_some_and(|last| users.contains(&last.author))
}
