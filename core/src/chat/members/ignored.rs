//! The messages of a direct room that a member *ignores*, because they had blocked the author when it was sent.
//!
//! Invariant: an ignored message after a member's marker is in their `seen` exactly once, even if it is erased.
//!
//! Only a direct room is small enough for a message to write a row for each blocker.

use alloc::vec::Vec;

use crate::chat::ids::{MessageId, Person, Position, RoomId};
use crate::chat::rows::members::ROSTER_STEP;
use crate::chat::rows::new_rows::NewRows;
use crate::chat::rows::packed::{Packed as _, packed};
use crate::chat::rows::{Claim, Tag, key_of, number_of};
use crate::chat::tables::{Details, HAS_IGNORED, Row as _};
use crate::chat::{Chat, NEVER_FULL, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Source, concat};
use crate::wire::chat::{Command, Publish};
use crate::wire::codec::Put as _;
use crate::wire::people::names;
use crate::wire::rooms::{Action, Change, Subject};

/// The most members who ignore one message. Only a backend can give a direct room more.
const BLOCKERS_MAX: usize = 16;
/// The most that a blocker's rows take beyond four times the name, and what the author is charged beyond the name.
const BLOCKER_BYTES: u64 = 480;
const CHARGED_BYTES: u64 = 50;

packed! {
    /// The last message that a member has not ignored. The row of each ignored message has it.
    pub(crate) struct LastNoticed {
        position: Position,
        time: u64,
    }
}

/// Who ignores a new message, and what precedes it.
pub(crate) struct Ignoring {
    blockers: Bytes,
    previous: LastNoticed,
}

/// Takes an ignored message, its blocker and the row's value, and returns whether to continue.
type RowSink<'a> = dyn FnMut(Position, &[u8], &[u8]) -> bool + 'a;

fn room_prefix(id: RoomId) -> Bytes {
    concat(&[&[Tag::Ignored as u8], &id.to_be_bytes()])
}

fn blockers_key(author: Subject<'_>) -> Bytes {
    concat(&[&author.tenant.0.to_be_bytes(), author.room.as_bytes(), &[0], author.user.as_bytes()])
}

impl Chat {
    fn has_ignored(&self, id: RoomId) -> bool {
        self.details(id).kind & HAS_IGNORED != 0
    }

    /// Decides who ignores the entry's messages in a direct room. A block so applies from the next entry on, and an author
    /// whom nobody has blocked costs one row.
    pub(in crate::chat) fn fetch_blockers(
        &mut self,
        source: &mut Source<'_>,
        id: Option<RoomId>,
        action: &Action<'_>,
    ) {
        let subject = action.subject();
        let is_blocked = |chat: &Self, source: &mut Source<'_>, user: &str| {
            chat.counts(source, Person { tenant: subject.tenant, user }).blocked_by > 0
        };

        match (*action, id) {
            (Action::Plain(Command::Publish(_)), Some(id)) if is_blocked(self, source, subject.user) => {
                let members = self.roster(source, id, "", ROSTER_STEP, &|_, role| role.is_member());
                self.note_blockers(source, Some(id), subject, &mut members.iter().map(|(user, _)| &**user));
            }
            // A later command of the entry may write to the new room.
            (Action::Entry(_, Change::Create { members, .. }), None) => {
                for (user, _) in members.iter() {
                    if is_blocked(self, source, user) {
                        let author = Subject { user, ..subject };
                        self.note_blockers(source, None, author, &mut members.iter().map(|(user, _)| user));
                    }
                }
            }
            _ => {}
        }
    }

    #[cold]
    fn note_blockers(
        &mut self,
        source: &mut Source<'_>,
        id: Option<RoomId>,
        author: Subject<'_>,
        members: &mut dyn Iterator<Item = &str>,
    ) {
        let mut blockers = Vec::new();
        let has_blocked =
            |user: &&str| self.has_blocked(source, Person { tenant: author.tenant, user }, author.user);
        for user in members.filter(has_blocked).take(BLOCKERS_MAX) {
            blockers.put_short(user.as_bytes()).expect(NEVER_FULL);
        }
        if blockers.is_empty() {
            return;
        }

        if let Some(id) = id {
            self.fetch_ignored(source, id.at(self.last_message(id).position));
            for user in names(&blockers) {
                self.fetch_member(source, id, user);
                self.personal(source, id, user);
            }
        }
        if source.check().is_ok() {
            self.prefetched.blockers.insert(blockers_key(author), concat(&[&blockers]));
        }
    }

    /// Fetches the ignored messages from an entry on.
    pub(in crate::chat) fn fetch_ignored(&self, source: &mut Source<'_>, from: MessageId) {
        if self.has_ignored(from.room) {
            source.cover(&self.forest, &room_prefix(from.room), &from.position.0.to_be_bytes(), usize::MAX);
        }
    }

    /// Checks the space for the members who will ignore a new message, if there are any.
    #[inline]
    pub(in crate::chat) fn check_ignoring(
        &self,
        turn: Turn,
        id: RoomId,
        message: &Publish<'_>,
    ) -> Result<Option<Ignoring>, ErrorCode> {
        if self.prefetched.blockers.is_empty() || turn.context.is_admin {
            return Ok(None);
        }

        let author = Subject { tenant: message.tenant, room: message.room, user: message.user };
        let Some(blockers) = self.prefetched.blockers.get(&blockers_key(author)) else { return Ok(None) };
        self.check_row_space(Claim::Bulk(
            names(blockers).map(|user| BLOCKER_BYTES + 4 * user.len() as u64).sum(),
        ))?;
        Ok(Some(Ignoring { blockers: blockers.clone(), previous: self.last_message(id) }))
    }

    /// Undoes what the room's newest message has done to the blockers' inboxes.
    #[cold]
    pub(in crate::chat) fn ignore(
        &mut self,
        id: RoomId,
        entry: &Publish<'_>,
        ignoring: &Ignoring,
        feed: &mut Vec<u8>,
    ) {
        if !self.has_ignored(id) {
            Details::at_mut(&mut self.forest, id).kind |= HAS_IGNORED;
            self.note_new_rows(NewRows::Ignored(id));
        }

        let source = &mut Source::fetched();
        let message = self.newest_entry(id);
        let life = self.life_of(message);
        let ordinal = self.ordinal(id);
        for user in names(&ignoring.blockers) {
            let Some(mut member) = self.member(source, id, user).filter(|it| it.row.role().is_member())
            else {
                continue;
            };

            let noticed = self.noticed_until(source, id, user, ignoring.previous);
            self.forest.rows.put(
                &key_of(Tag::Ignored as u8, message, user.as_bytes()),
                life,
                &noticed.pack(),
            );
            self.charge(id, entry, CHARGED_BYTES + user.len() as u64);

            member.row.seen += 1;
            self.store_member(id, user, &member);
            self.announce_member(id, user, feed);
            self.change_personal(id, user, feed, &|it| {
                it.hidden_below += u64::from(it.hidden_below == ordinal);
            });
        }
    }

    fn last_message(&self, id: RoomId) -> LastNoticed {
        let details = self.details(id);
        LastNoticed { position: Position(details.last_message.get()), time: details.last_time.get() }
    }

    pub(in crate::chat) fn last_noticed(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        user: &str,
    ) -> LastNoticed {
        self.noticed_until(source, id, user, self.last_message(id))
    }

    /// `message` itself, unless the user ignores it.
    pub(in crate::chat) fn noticed_until(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        user: &str,
        message: LastNoticed,
    ) -> LastNoticed {
        let mut noticed = message;
        self.scan_ignored(source, id.at(message.position), &mut |position, blocker, value| {
            if position == message.position && blocker == user.as_bytes() {
                noticed = LastNoticed::unpack(value);
            }
            position == message.position
        });
        noticed
    }

    /// The number of messages after a marker that its user ignores.
    pub(in crate::chat) fn count_ignored(&self, marker: MessageId, user: &str) -> u64 {
        let mut count = 0;
        if marker.position < self.last_message(marker.room).position {
            self.scan_ignored(&mut Source::fetched(), marker, &mut |position, blocker, _| {
                count += u64::from(position > marker.position && blocker == user.as_bytes());
                true
            });
        }
        count
    }

    fn scan_ignored(&self, source: &mut Source<'_>, from: MessageId, sink: &mut RowSink<'_>) {
        if self.has_ignored(from.room) {
            let start = from.position.0.to_be_bytes();
            source.scan(&self.forest, &room_prefix(from.room), &start, &mut |key, value| {
                sink(Position(number_of(key)), key.get(start.len()..).unwrap_or_default(), value)
            });
        }
    }

    /// The encoded names of the members who ignore a message.
    pub(in crate::chat) fn ignoring_members(&self, source: &mut Source<'_>, message: MessageId) -> Vec<u8> {
        let mut users = Vec::new();
        if self.has_ignored(message.room) {
            let prefix = key_of(Tag::Ignored as u8, message, &[]);
            source.scan(&self.forest, &prefix, &[], &mut |user, _| users.put_short(user).is_ok());
        }
        users
    }
}
