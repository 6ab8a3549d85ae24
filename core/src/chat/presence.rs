//! Entering and leaving rooms, and the list of those present.

use alloc::vec::Vec;

use super::answer::begin;
use super::ids::RoomId;
use super::tables::{self, LongNames, PresenceChange, QuotaUsage, Table};
use super::{Chat, Done, NEVER_FULL, StoredName, Turn};
use crate::errors::ErrorCode;
use crate::machine::PutAnswer;
use crate::store::forest::Forest;
use crate::types::TenantId;
use crate::wire::chat::{Outcome, RoomEvent};
use crate::wire::presence::PresenceQuery;
use crate::wire::rooms::{Guard, Subject};

impl Chat {
    /// Whether a user is present in a room, and not only in the background.
    #[doc(hidden)]
    #[must_use]
    pub fn sees(&self, tenant: TenantId, room: &str, user: &str) -> bool {
        self.rooms.find(&self.forest, tenant, room).is_some_and(|id| self.presence.sees(id, user))
    }

    pub(super) fn enter_room(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        guard: Option<&Guard<'_>>,
        feed: &mut Vec<u8>,
    ) -> Done {
        let id = self.checked_room(turn, subject)?;
        let Subject { tenant, user, .. } = subject;
        self.reader(id, user, false).map_err(|error| turn.refused(error))?;

        let outcome = Outcome { epoch: self.room_row(id).epoch, ..turn.outcome() };
        let refused = Outcome { error: Some(ErrorCode::TooManyPresent), ..outcome };
        if self.check_table_quota(turn, Table::Present, tenant, "").is_err() && !self.presence.has(id, user) {
            return Err(refused);
        }
        if !self.has_presence_share(turn, id, tenant, user) {
            return Err(refused);
        }

        // A full table refuses, which must not grow that of the names.
        if self.presence.stay_count() < self.limits.present {
            self.reserve_names([user]).map_err(|_| refused)?;
        }
        match self.presence.enter(&mut self.forest, id, user, turn.session) {
            PresenceChange::Nothing => {}
            PresenceChange::Refused => return Err(refused),
            PresenceChange::User => {
                self.long_names.acquire(&mut self.forest, user);
                announce(&mut self.quotas, subject, true, feed);
            }
        }

        if turn.rules.attention {
            let is_background = guard.is_some_and(|it| it.is_background);
            self.presence.set_background(&mut self.forest, id, user, turn.session, is_background);
        }
        Ok(outcome)
    }

    pub(super) fn leave_room(&mut self, turn: Turn, subject: Subject<'_>, feed: &mut Vec<u8>) -> Done {
        let id = self.checked_room(turn, subject)?;
        if self.presence.leave(&mut self.forest, id, subject.user, turn.session) == PresenceChange::User {
            announce(&mut self.quotas, subject, false, feed);
            self.long_names.release(&mut self.forest, &StoredName::of(subject.user));
        }
        Ok(Outcome { epoch: self.room_row(id).epoch, ..turn.outcome() })
    }
}

/// Completes the departure of a user whose row has been removed.
pub(super) fn depart(
    forest: &mut Forest,
    usage: &mut QuotaUsage,
    long_names: &mut LongNames,
    id: RoomId,
    stored: &str,
    feed: &mut Vec<u8>,
) {
    let tenant = tables::room(forest, id).tenant;
    let room = tables::room_name(forest, id);
    announce(usage, Subject { tenant, room, user: long_names.resolve(forest, stored) }, false, feed);
    long_names.release(forest, stored);
}

/// Counts a user who became present or absent, and notifies the edges.
fn announce(usage: &mut QuotaUsage, subject: Subject<'_>, present: bool, feed: &mut Vec<u8>) {
    let Subject { tenant, room, user } = subject;
    usage.add(Table::Present, tenant, user, if present { 1 } else { -1 });
    RoomEvent::Presence { tenant, room, user, present }.encode(feed).expect(NEVER_FULL);
}

/// Allocates in order to sort, which is acceptable because reads are not on the commit path.
pub(super) fn list(chat: &Chat, id: RoomId, query: Option<&PresenceQuery<'_>>, answer: &mut dyn PutAnswer) {
    let Some(mut page) = begin(chat, None, Some(id), answer) else { return };
    let all = sorted(chat, id);
    let mut names = &all[..];
    let mut limit = usize::MAX;

    if let Some(query) = query {
        page.set_numbers([all.len() as u64, 0]);
        names = &all[all.partition_point(|name| *name <= query.after)..];
        limit = query.limit as usize;
    }

    let written = names.iter().take(limit).take_while(|name| {
        let len = u8::try_from(name.len()).expect("names are short");
        page.put([&[len], name.as_bytes()])
    });
    let more = written.count() < names.len();

    page.finish(more);
}

/// The users present in a room, sorted by name.
pub(super) fn sorted(chat: &Chat, id: RoomId) -> Vec<&str> {
    let mut names: Vec<_> = chat.presence.in_room(id).map(|stored| chat.user_name(stored)).collect();
    names.sort_unstable();
    names
}
