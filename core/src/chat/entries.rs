//! The append of an entry to a room, which every message and every change ends with, and the counts that follow.
//!
//! Invariant: a message writes no member's row but its author's. Everyone else's unread count is the difference
//! between the room's number of messages and the number in their row.

use alloc::vec::Vec;

use super::erasure_body::erased_seq;
use super::ids::{MessageId, Position, RoomId, Seq};
use super::keys::FirstResult;
use super::rows::Claim;
use super::rows::authors::{IndexWriter, author_id, has_text};
use super::rows::global::Import;
use super::rows::members::Member;
use super::rows::new_rows::NewRows;
use super::tables::records::{self, global_excess};
use super::tables::{self, Details, HAS_NOT_READ, Row as _, number};
use super::{Chat, NEVER_FULL, Turn, chain};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::{KIND_ERASURE, KIND_MESSAGE, Key, MessageEvent, Outcome, Publish, Thread};
use crate::wire::entry::Digest;
use crate::wire::global::Entry;
use crate::wire::rooms::{KIND_HANDSHAKE, Membership, RoomKind, ShardEvent};

/// The bytes that are charged for the rows of an entry in a global room.
const GLOBAL_ROWS: usize = 120;

/// How an entry differs from its command, and what its checks have already read.
#[derive(Clone, Copy, Default)]
pub(super) struct Stored<'a> {
    pub(super) body: Option<&'a [u8]>,
    pub(super) import: Option<&'a Import>,
    /// The author's current row. Without it, the row is looked up.
    pub(super) author: Option<&'a Member>,
}

impl Chat {
    /// The checks that every new entry must pass.
    pub(super) fn check_entry(&self, turn: Turn, entry: &Publish<'_>) -> Result<(), ErrorCode> {
        self.check_key(turn, entry).and(turn.check_bytes())?;
        self.check_file_space(turn, entry)?;
        self.check_row_space(Claim::Ordinary)
    }

    /// Refuses an entry in a full file, unless a split needs it and it fits in the reserve of erasures.
    pub(super) fn check_file_space(&self, turn: Turn, entry: &Publish<'_>) -> Result<(), ErrorCode> {
        if !self.forest.is_full() {
            return Ok(());
        }

        let bytes = entry.body.len() + entry.user.len() + entry.content_type.len();
        let fits = turn.is_for_placement(entry.tenant, entry.room) && self.forest.admits_erasure(bytes);
        if fits { Ok(()) } else { Err(ErrorCode::StorageFull) }
    }

    /// The checks of an entry that takes access away. In a full file it shares the reserve of erasures.
    pub(super) fn check_restriction(&self, turn: Turn, entry: &Publish<'_>) -> Result<(), ErrorCode> {
        self.check_key(turn, entry).and(turn.check_reserve()).and(self.check_row_space(Claim::Reserve))?;
        let fits =
            self.forest.admits_erasure(entry.body.len() + global_excess(entry.user, entry.content_type));
        if fits { Ok(()) } else { Err(ErrorCode::Overloaded) }
    }

    /// Appends a message that has passed all checks.
    pub(super) fn append(
        &mut self,
        turn: Turn,
        publish: &Publish<'_>,
        id: RoomId,
        feed: &mut Vec<u8>,
    ) -> Outcome {
        self.append_as(turn, publish, Stored::default(), id, feed)
    }

    /// Like [`Self::append`], with the options of [`Stored`].
    pub(super) fn append_as(
        &mut self,
        turn: Turn,
        publish: &Publish<'_>,
        Stored { body: stored, import, author }: Stored<'_>,
        id: RoomId,
        feed: &mut Vec<u8>,
    ) -> Outcome {
        self.cut_off(id);
        let room = self.room_row(id);
        let base = self.base(id);
        let position = room.head + 1;
        let origin = self
            .is_global(id)
            .then(|| import.map_or_else(|| self.next_origin(turn, id, &publish.salt), |it| it.origin));
        let mut message = MessageEvent {
            tenant: publish.tenant,
            room: publish.room,
            epoch: room.epoch,
            seq: position - base,
            op: turn.op,
            index: turn.index,
            time: turn.time,
            author: publish.user,
            key: publish.key,
            kind: publish.kind,
            parent: publish.parent,
            chain: Digest::ZERO,
            salt: publish.salt,
            content_type: publish.content_type,
            body: stored.unwrap_or(publish.body),
            thread: Thread::default(),
            erased: import.and_then(|it| it.erased),
        };

        let body = message.erased.unwrap_or_else(|| chain::salted(&publish.salt, message.body));
        message.chain = chain::link(room.chain, &message, &body);
        if message.parent > 0 && message.kind == KIND_MESSAGE {
            let parent = self.entry_at(id, Seq(message.parent));
            message.thread.seq = self.add_reply(parent, Position(position), publish.user, turn.time);
        }

        tables::put_head(&mut self.forest, id, position, &message.chain);
        self.changes.stamp(&mut self.forest, id, turn.time, |row| &mut row.entry);

        if let Some(origin) = &origin {
            let named = if message.kind == KIND_ERASURE {
                erased_seq(message.body).unwrap_or(0)
            } else {
                message.parent
            };
            self.index_entry(id, &message, origin.id, import, Seq(named));
        }

        // This may cut the entry that it names.
        let others = self.count_entry(id, &message, author, import.is_none(), feed);
        let entry =
            Entry { message, origin: origin.as_ref().and_then(|it| records::named(&self.forest, id, it)) };

        entry.encode(feed).expect(NEVER_FULL);
        let record = self.scratch.record(number(&self.forest, id), position, &entry, others);
        let size = record.size() + origin.map_or(0, |_| GLOBAL_ROWS);
        self.forest.append(&record);
        self.charge_entry(id, publish, size);
        self.mark(id, position, turn.now);
        self.cut_off(id);
        self.legacy.threads.sweep(&mut self.forest, &mut self.quotas);

        if import.is_none() {
            let asked = stored.map_or(body, |_| chain::salted(&publish.salt, publish.body));
            let first = FirstResult { room: id, position, chain: message.chain, flags: 0 };
            self.remember(turn, publish, &asked, first);
        }

        Outcome { seq: message.seq, epoch: message.epoch, chain: message.chain, ..turn.outcome() }
    }

    /// Takes a room's next position with an empty record, which the caller cuts at once.
    #[cold]
    pub(super) fn skip_position(&mut self, id: RoomId) {
        let room = self.room_row(id);
        let message = MessageEvent {
            tenant: room.tenant,
            room: "",
            epoch: room.epoch,
            seq: 1,
            op: room.epoch,
            index: 0,
            time: self.timestamp,
            author: "",
            key: Key([0; 16]),
            kind: KIND_MESSAGE,
            parent: 0,
            chain: room.chain,
            salt: [0; 16],
            content_type: "",
            body: &[],
            thread: Thread::default(),
            erased: None,
        };

        tables::put_head(&mut self.forest, id, room.head + 1, &room.chain);
        let entry = Entry { message, origin: None };
        let record = self.scratch.record(number(&self.forest, id), room.head + 1, &entry, 0);
        self.forest.append(&record);
    }

    /// Counts and indexes an entry whose position has just become the room's head. Returns the room's number of entries that
    /// are not messages.
    fn count_entry(
        &mut self,
        id: RoomId,
        entry: &MessageEvent<'_>,
        author: Option<&Member>,
        is_local: bool,
        feed: &mut Vec<u8>,
    ) -> u64 {
        if !self.is_extended() {
            self.index_text(id.at(Position(entry.seq)), entry);
            return 0;
        }

        let before = self.details(id);
        let position = before.base.get() + entry.seq;
        let has_members = before.has_members();

        if entry.kind != KIND_MESSAGE {
            let details = Details::at_mut(&mut self.forest, id);
            details.others += 1;
            if entry.kind == KIND_ERASURE {
                details.last_erasure = position.into();
            }
            if !has_members {
                // The best guess, since messages were not tracked.
                details.last_message = (position - 1).into();
            }
        } else if has_members {
            let details = Details::at_mut(&mut self.forest, id);
            details.last_message = position.into();
            details.last_time = entry.time.into();
        }

        if entry.kind == KIND_ERASURE {
            let first = Position(before.last_erasure.get()).next();
            self.note_new_rows(NewRows::ErasuresFrom(id.at(first)));
        }
        // Otherwise the copies of messages that a device asks for would displace the originals.
        if before.has(tables::BY_BYTES) && !(entry.kind == KIND_HANDSHAKE && self.rules().exempts_handshakes)
        {
            self.trim_bytes(id, position, entry.body.len() as u64);
        }

        let mut is_in_members_row = false;
        if has_members || before.kind() != RoomKind::Open {
            let author = self.count_own(id, entry, author, position, is_local);
            is_in_members_row =
                entry.kind == KIND_MESSAGE && author.as_ref().is_some_and(|it| it.row.role().is_member());
            let tenant = entry.tenant;
            let room = entry.room;
            let state = self.membership(id, author.as_ref());
            // The entry has no retention mark yet, so it would count as expired in a room whose others are.
            let state = Membership { first: state.first.min(entry.seq), ..state };
            ShardEvent::Activity { tenant, room, author: entry.author, state }
                .encode(feed)
                .expect(NEVER_FULL);
        }
        if !is_in_members_row {
            self.index_text(id.at(Position(position)), entry);
        }

        self.details(id).others.get()
    }

    fn index_text(&mut self, id: MessageId, entry: &MessageEvent<'_>) {
        if self.indexes_authors_of(entry.tenant) && has_text(entry) {
            self.index_author(author_id(entry.tenant, entry.author), id, IndexWriter::Append);
        }
    }

    /// Returns the author's row. One's own message is never unread, and the marker follows it if nothing else is.
    fn count_own(
        &mut self,
        id: RoomId,
        entry: &MessageEvent<'_>,
        author: Option<&Member>,
        position: u64,
        is_local: bool,
    ) -> Option<Member> {
        let mut member =
            author.copied().or_else(|| self.standing(&mut Source::fetched(), id, entry.author))?;
        let through = member.through;
        self.count_erasures(&mut Source::fetched(), id, entry.author, &mut member);

        let row = &mut member.row;
        let time = if is_local { self.reset_time.unwrap_or(entry.time) } else { row.last_time.get() };
        if entry.kind == KIND_MESSAGE {
            row.own += 1;
            row.last_own = position.into();
            row.last_time = time.into();
            row.seen += u64::from(row.role().is_member());
            if row.role().is_member() && row.seen >= self.ordinal(id) {
                row.read = position.into();
                row.seen = self.ordinal(id).into();
                row.set(HAS_NOT_READ, false);
            }
        }

        if entry.kind == KIND_MESSAGE || member.through != through {
            self.store_member(id, entry.author, &member);
        }
        Some(member)
    }

    /// The number of messages that a room has had.
    pub(super) fn ordinal(&self, id: RoomId) -> u64 {
        let details = self.details(id);
        self.room_row(id).head - details.base.get() - details.others.get()
    }

    /// The state of the user with this row, or of one without a row.
    pub(super) fn membership(&self, id: RoomId, member: Option<&Member>) -> Membership {
        let base = self.base(id);
        let ordinal = self.ordinal(id);
        let first = self.first(id) - base;
        let head = self.room_row(id).head - base;
        let guest = Membership { first, head, ordinal, read: head, seen: ordinal, ..Membership::default() };
        let Some(Member { row, .. }) = member else { return guest };

        let guest = Membership { role: row.role(), muted_until: row.shown_mute(), ..guest };
        if row.role().is_member() {
            Membership { read: row.read.get().saturating_sub(base), seen: row.seen.get(), ..guest }
        } else {
            guest
        }
    }
}
