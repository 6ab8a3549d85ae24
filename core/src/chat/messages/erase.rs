//! Message erasure: the content is removed, and the message keeps its position in the room.
//!
//! Invariant: from the erasing op on, no reader sees the content, and the hash chain still verifies.
//!
//! Each erasure is itself appended to the room, with the next sequence, its author and its time. Every
//! subscriber therefore learns of it, however late, and no message changes silently.
//! `docs/internals/storage/erasure.md` explains when the bytes leave the disks.

use alloc::vec::Vec;

pub(crate) use crate::chat::erasure_body::BODY_MAX;
use crate::chat::erasure_body::encode_body;
use crate::chat::ids::{MessageId, Position, RoomId, Seq};
use crate::chat::rows::messages::{ATTACHED, EDITED, ERASED, MENTIONS, REACTED, REACTED_EARLIER};
use crate::chat::rows::notes::ErasingNote;
use crate::chat::rows::packed::Packed as _;
use crate::chat::rows::{Claim, Note, key_of};
use crate::chat::tables::{AnnotationRow, Counters, Row as _, number};
use crate::chat::{Chat, Done, NEVER_FULL, Turn};
use crate::errors::ErrorCode;
use crate::store::forest::Admits;
use crate::store::rows::Source;
use crate::wire::chat::{Erase, JSON, KIND_ERASURE, Key, Outcome, Publish};
use crate::wire::people::names;
use crate::wire::rooms::{
    Finding, KIND_EDIT, KIND_HANDSHAKE, KIND_REACTION, KIND_ROOM, Role, ShardEvent, fingerprint,
};

impl Chat {
    /// Erases an entry for a user with at least this role. Without a role, only an operator may name another
    /// author, which the link has checked.
    pub(in crate::chat) fn erase(
        &mut self,
        turn: Turn,
        erase: &Erase<'_>,
        role: Role,
        finding: Finding,
        feed: &mut Vec<u8>,
    ) -> Done {
        turn.check_names(erase.room, erase.user)?;
        let id = self.require_room(turn, erase.tenant, erase.room)?;
        let room = self.room_row(id);
        let refused = |error| Outcome { epoch: room.epoch, ..turn.refused(error) };
        let mut body = [0; BODY_MAX];
        let entry = entry_of(erase, &mut body);

        if let Some(first) = self.first_result(turn, Some(id), &entry) {
            return first;
        }

        let is_of_client = role != Role::None || erase.user == erase.author;
        if is_of_client {
            self.require_role(turn, id, erase.user, role).map_err(|error| turn.refused(error))?;
        }

        self.require_mutable(id).map_err(refused)?;
        self.check_key(turn, &entry).map_err(refused)?;
        self.check_erasure_target(turn, id, erase, is_of_client)?;

        // The target is a message, or else an entry whose message is its parent.
        let target = self.entry_at(id, Seq(erase.seq));
        let is_message = !matches!(finding, Finding::Entry { .. });
        let message = match finding {
            Finding::Entry { kind: KIND_HANDSHAKE, .. } => return Err(refused(ErrorCode::NotErasable)),
            Finding::Entry { parent, .. } => self.entry_at(id, Seq(parent)),
            _ => target,
        };

        let flags = self.message_flags(&mut Source::fetched(), message);
        let is_erased = finding == Finding::Erased
            || self.forest.is_erasing(self.history_key(target))
            || if is_message { flags & ERASED != 0 } else { self.erases_parts(message) }
            || self.is_marked_erased(target, finding);

        // An operator may repeat an erasure to have its bytes wiped.
        if turn.rules.skips_repeated_changes && is_of_client && is_erased {
            return self.keep_unchanged(turn, id, &entry).map_err(refused);
        }

        let needs_task = is_message && has_parts(flags);
        turn.check_reserve().map_err(refused)?;
        self.reserve_erasure(target, erase.user, needs_task).map_err(refused)?;

        self.erase_annotations(target);
        if is_message && turn.rules.rows {
            self.erase_rows(turn, message, flags, needs_task);
            self.erase_expired_files(turn, message);
        } else {
            self.mark_erased(target);
        }

        if let Some(parent) = finding.parent_of_erased().filter(|_| !is_erased) {
            self.uncount_reply(self.entry_at(id, Seq(parent)));
        }
        self.erase_copies(message, target.position, erase.author, finding);
        self.erase_key(target, erase.author, erase.of);
        if erase.now {
            self.hurry_wipes();
        }

        let was_counted =
            is_message && !is_erased && !erase.author.is_empty() && turn.rules.rows && self.has_members(id);
        Ok(if was_counted {
            self.append_uncounting(turn, erase, &entry, id, feed)
        } else {
            self.append(turn, &entry, id, feed)
        })
    }

    /// Fetches what [`Self::erase`] reads of the entry or its message.
    pub(in crate::chat) fn fetch_erase(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        erase: &Erase<'_>,
        finding: Finding,
    ) {
        if let Finding::Entry { parent, texts, .. } = finding {
            let message = self.entry_at(id, Seq(parent));
            self.summary(source, message);
            self.fetch_emoji(source, message, erase.author, texts[0]);

            // Only release 4 reads this, but its first entry is fetched under release 3.
            self.summary(source, self.entry_at(id, Seq(erase.seq)));
        } else {
            self.summary(source, self.entry_at(id, Seq(erase.seq)));
            self.store_record(source);
            for user in names(&self.ignoring_members(source, self.entry_at(id, Seq(erase.seq)))) {
                self.fetch_member(source, id, user);
            }
            if let Some(parent) = finding.parent_of_erased() {
                self.summary(source, self.entry_at(id, Seq(parent)));
            }
        }
    }

    /// Records the erasure of an entry that is no message. The forest forgets an erasure once it is complete.
    pub(super) fn mark_erased(&mut self, entry: MessageId) {
        if self.rules().marks_erased_entries {
            self.change_summary(entry, &mut |summary| summary.flags |= ERASED);
        }
    }

    /// Whether an entry that is no message has been erased since the edge read it, alone or with its message.
    fn is_marked_erased(&self, entry: MessageId, finding: Finding) -> bool {
        let Finding::Entry { kind, parent, .. } = finding else { return false };
        if !self.rules().marks_erased_entries {
            return false;
        }

        // A message's erasure can miss a reaction from before release 3, which no global room has.
        let is_part = kind == KIND_EDIT || (kind == KIND_REACTION && self.is_global(entry.room));
        let message = self.entry_at(entry.room, Seq(parent));
        let is_marked = |at| self.summary(&mut Source::fetched(), at).flags & ERASED != 0;
        is_marked(entry) || (is_part && self.is_retained(message) && is_marked(message))
    }

    /// Checks the sequence and the epoch that an erasure names.
    fn check_erasure_target(
        &self,
        turn: Turn,
        id: RoomId,
        erase: &Erase<'_>,
        is_of_client: bool,
    ) -> Result<(), Outcome> {
        let room = self.room_row(id);
        let first = self.first(id) - self.base(id);
        let head = room.head - self.base(id);
        let refused = |error, seq| Err(Outcome { epoch: room.epoch, seq, ..turn.refused(error) });

        // A message that retention has removed stays in blocks until compaction, so it can still be erased. There are two
        // exceptions. Epoch 0 means that the caller did not read the message, and so has not checked its author. In a global
        // room the message's id is gone, so the erasure would not reach the other regions.
        if erase.seq == 0 || erase.seq < first && (erase.epoch == 0 || is_of_client && self.is_global(id)) {
            refused(ErrorCode::PositionGone, first)
        } else if erase.seq > head {
            refused(ErrorCode::PositionAhead, head)
        } else if erase.epoch != room.epoch {
            refused(ErrorCode::EpochMismatch, 0)
        } else {
            Ok(())
        }
    }

    /// Appends the erasure of a message, which is no longer unread from then on.
    fn append_uncounting(
        &mut self,
        turn: Turn,
        erase: &Erase<'_>,
        entry: &Publish<'_>,
        id: RoomId,
        feed: &mut Vec<u8>,
    ) -> Outcome {
        let message = self.entry_at(id, Seq(erase.seq));
        let ignoring = self.ignoring_members(&mut Source::fetched(), message);
        self.log_erasure(message, fingerprint(erase.author), &ignoring);

        let outcome = self.append(turn, entry, id, feed);
        ShardEvent::erasure(entry, (erase.seq, fingerprint(erase.author)), self.membership(id, None))
            .encode(feed)
            .expect(NEVER_FULL);

        // The edges have just counted the message as seen for the second time.
        names(&ignoring).for_each(|user| self.announce_member(id, user, feed));
        outcome
    }

    /// The last check of an erasure. If it passes, the entry has joined the forest's pending erasures.
    pub(super) fn reserve_erasure(
        &mut self,
        entry: MessageId,
        user: &str,
        needs_task: bool,
    ) -> Result<(), ErrorCode> {
        if self.forest.admits() == Admits::Nothing {
            return Err(ErrorCode::StorageFull);
        }

        let id = entry.room;
        // The edits in the legacy table are erased together with their message.
        let edits = self.legacy.annotations.edit_slots(entry).count();
        let fits = self.forest.admits_erasure(self.record_excess(id, user, JSON))
            && self.check_row_space(Claim::Reserve).is_ok()
            && (!needs_task || self.has_task_space(1))
            && (edits == 0 || self.forest.can_erase(1 + edits))
            && self.forest.claim_erasure(self.room_row(id).tenant.0.into(), user, needs_task)
            && self.forest.erase(self.history_key(entry));

        if fits { Ok(()) } else { Err(ErrorCode::TooManyErasures) }
    }

    /// Marks a message as erased, and leaves its parts to a [task](crate::chat::tasks).
    pub(super) fn erase_rows(&mut self, turn: Turn, message: MessageId, flags: u64, needs_task: bool) {
        self.change_summary(message, &mut |summary| summary.flags |= ERASED);
        if flags & (ATTACHED | ERASED) == ATTACHED {
            self.detach_files(message);
        }
        if flags & REACTED != 0 {
            // Older versions of rows have the emoji that were taken back.
            self.forest.rows.drop_removed_text();
        }

        if needs_task {
            let cut = Position(self.forest.first(number(&self.forest, message.room)));
            let end = if flags & REACTED_EARLIER == 0 {
                Position::NONE
            } else {
                self.next_entry(message.room).position
            };
            let note = ErasingNote { op: turn.op, cut, next: message.position.next(), end };
            self.forest.rows.put_note(&key_of(Note::Erasing as u8, message, &[]), &note.pack());
            self.defer_erasures();
        }
    }

    pub(in crate::chat) fn hurry_wipes(&mut self) {
        let until = self.forest.hurry();
        Counters::at_mut(&mut self.forest, 0).hurry.set(until);
    }

    /// Drops a message's rows in the table, and erases those edits. The caller has checked that the forest can.
    fn erase_annotations(&mut self, message: MessageId) {
        for slot in self.legacy.annotations.all_slots(message).collect::<Vec<u32>>() {
            let row = *AnnotationRow::at(&self.forest, slot);
            if let (position @ 1.., Ok(key)) = (row.edit.get(), row.detail.bytes().try_into()) {
                let edit = message.room.at(Position(position));
                let is_erased = self.forest.erase(self.history_key(edit));
                assert!(is_erased, "the caller checked the limit");
                self.erase_key(edit, row.user.get(), Key(key));
            }
            self.legacy.annotations.remove(&mut self.forest, &mut self.quotas, slot);
        }
    }

    /// Removes what the tables and rows hold of an entry that is no message: its edit, its reaction, or its title and `meta`.
    fn erase_copies(&mut self, message: MessageId, position: Position, author: &str, finding: Finding) {
        let Finding::Entry { kind, texts, .. } = finding else { return };
        let id = message.room;
        if self.is_global(id) {
            return self.retract(id.at(position));
        }

        if kind == KIND_REACTION {
            self.remove_reaction(message, author, texts[0]);
            self.forest.rows.drop_removed_text();
        }
        if kind == KIND_EDIT {
            self.remove_edit(message, position);
        }
        if kind == KIND_ROOM {
            self.erase_room_texts(id, texts);
        }
    }
}

/// Whether the erasure of a message whose summary has these flags needs a task.
pub(super) fn has_parts(flags: u64) -> bool {
    flags & ERASED == 0 && flags & (EDITED | REACTED | REACTED_EARLIER | MENTIONS) != 0
}

/// The entry that announces an erasure.
pub(in crate::chat) fn entry_of<'a>(erase: &Erase<'a>, buffer: &'a mut [u8; BODY_MAX]) -> Publish<'a> {
    let Erase { tenant, room, user, key, salt, .. } = *erase;
    let body = encode_body(erase.seq, buffer);
    let kind = KIND_ERASURE;
    let parent = 0;
    let expect_seq = None;
    let content_type = JSON;
    Publish { tenant, room, user, key, kind, parent, expect_seq, salt, content_type, body }
}
