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
use crate::chat::rows::messages::{
    ATTACHED, EDITED, ERASED, MENTIONS, MessageId, REACTED, REACTED_EARLIER, part_key,
};
use crate::chat::rows::{Claim, Note, key_of};
use crate::chat::tables::{
    self, AnnotationRow, Counters, EDITS, RoomId, Row as _, SettingsRow, Text, number,
};
use crate::chat::{Chat, Done, NEVER_FULL, Turn};
use crate::errors::ErrorCode;
use crate::store::forest::Admits;
use crate::store::history::Key as HistoryKey;
use crate::store::rows::{Source, pack};
use crate::wire::chat::{Erase, JSON, KIND_ERASURE, Key, Outcome, Publish};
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
        (role, finding): (Role, Finding),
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
        // A message removed by retention is no longer served but stays in blocks until compaction, so it can
        // still be erased. Epoch 0 means that the caller did not read the message and so has not checked its
        // author.
        let base = self.base(id);
        let (first, head) = (self.first(id) - base, room.head - base);
        // In a global room its id is gone, so the erasure would not reach the other regions.
        if erase.seq == 0 || erase.seq < first && (erase.epoch == 0 || is_of_client && self.is_global(id)) {
            return Err(Outcome { seq: first, ..refused(ErrorCode::PositionGone) });
        }
        if erase.seq > head {
            return Err(Outcome { seq: head, ..refused(ErrorCode::PositionAhead) });
        }
        if erase.epoch != room.epoch {
            return Err(refused(ErrorCode::EpochMismatch));
        }
        let position = base + erase.seq;
        let key = HistoryKey { room: number(&self.forest, id), seq: position };
        let (message, is_message) = match finding {
            Finding::Entry { kind: KIND_HANDSHAKE, .. } => return Err(refused(ErrorCode::NotErasable)),
            Finding::Entry { parent, .. } => ((id, base.saturating_add(parent)), false),
            _ => ((id, position), true),
        };
        let flags = self.flags_of(message);
        let is_erased = finding == Finding::Erased
            || self.forest.is_erasing(key)
            || if is_message { flags & ERASED != 0 } else { self.erases_parts(message) };
        // An operator may repeat an erasure to have its bytes wiped.
        if turn.rules.skips_repeated_changes && is_of_client && is_erased {
            return self.keep_unchanged(turn, id, &entry).map_err(refused);
        }
        let needs_task = is_message && has_parts(flags);
        turn.check_reserve().map_err(refused)?;
        self.reserve_erasure((id, position), erase.user, needs_task).map_err(refused)?;
        let (tag, author) = (tables::name_tag(erase.room), (erase.tenant, erase.author));
        self.erase_annotations((id, tag), position);
        if is_message && self.has_rows() {
            self.erase_rows(turn, message, flags, needs_task);
        }
        self.erase_copies(message, position, erase.author, finding);
        self.dedup.erase(&mut self.forest, (id, tag, position), author, erase.of);
        if erase.now {
            self.hurry_wipes();
        }
        let was_counted =
            is_message && !is_erased && !erase.author.is_empty() && self.has_rows() && self.has_members(id);
        Ok(if was_counted {
            self.append_uncounting(turn, (erase, &entry), id, feed)
        } else {
            self.append(turn, &entry, id, feed)
        })
    }

    /// Appends the erasure of a message, which is no longer unread from then on.
    fn append_uncounting(
        &mut self,
        turn: Turn,
        (erase, entry): (&Erase<'_>, &Publish<'_>),
        id: RoomId,
        feed: &mut Vec<u8>,
    ) -> Outcome {
        self.log_erasure(id, self.base(id) + erase.seq, fingerprint(erase.author));
        let outcome = self.append(turn, entry, id, feed);
        ShardEvent::erasure(entry, (erase.seq, fingerprint(erase.author)), self.membership(id, None))
            .encode(feed)
            .expect(NEVER_FULL);
        outcome
    }

    /// The flags of a message's summary, as they will be once its reactions have moved to disk.
    fn flags_of(&self, message: MessageId) -> u64 {
        let in_table = self.has_rows()
            && self.annotations.slots_of(message.0, message.1, (EDITS + 1, u32::MAX)).next().is_some();
        self.summary(&mut Source::fetched(), message).flags | if in_table { REACTED_EARLIER } else { 0 }
    }

    /// The last check of an erasure. If it passes, the entry has joined the forest's pending erasures.
    pub(super) fn reserve_erasure(
        &mut self,
        (id, position): MessageId,
        user: &str,
        needs_task: bool,
    ) -> Result<(), ErrorCode> {
        if self.forest.admits() == Admits::Nothing {
            return Err(ErrorCode::StorageFull);
        }
        let edits = self.table_edits(id, position).count();
        let fits = self.forest.admits_erasure(self.record_excess(id, user, JSON))
            && self.check_row_space(Claim::Reserve).is_ok()
            && (!needs_task || self.has_task_space(1))
            && (edits == 0 || self.forest.can_erase(1 + edits))
            && self.forest.claim_erasure(self.room_row(id).tenant.0.into(), user, needs_task)
            && self.forest.erase(HistoryKey { room: number(&self.forest, id), seq: position });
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
            let cut = self.forest.first(number(&self.forest, message.0));
            let end = if flags & REACTED_EARLIER == 0 { 0 } else { self.room_row(message.0).head + 1 };
            self.forest.rows.put_note(
                &key_of(Note::Erasing as u8, message, &[]),
                &pack(&[turn.op, cut, message.1 + 1, end]),
            );
            self.defer_erasures();
        }
    }

    pub(in crate::chat) fn hurry_wipes(&mut self) {
        let until = self.forest.hurry();
        Counters::at_mut(&mut self.forest, 0).hurry.set(until);
    }

    /// Drops a message's rows in the table, and erases those edits. The caller has checked that the forest can.
    fn erase_annotations(&mut self, (id, tag): (RoomId, u32), message: u64) {
        let (tenant, room) = (self.room_row(id).tenant, number(&self.forest, id));
        for slot in self.annotations.slots_of(id, message, (EDITS, u32::MAX)).collect::<Vec<u32>>() {
            let row = *AnnotationRow::at(&self.forest, slot);
            if let (seq @ 1.., Ok(key)) = (row.edit.get(), row.detail.bytes().try_into()) {
                assert!(self.forest.erase(HistoryKey { room, seq }), "the caller checked the limit");
                self.dedup.erase(&mut self.forest, (id, tag, seq), (tenant, row.user.get()), Key(key));
            }
            self.annotations.remove(&mut self.forest, &mut self.quotas, slot);
        }
    }

    /// Removes what the tables and rows hold of an entry that is no message: its edit, its reaction, or its title and `meta`.
    fn erase_copies(&mut self, message: MessageId, position: u64, author: &str, finding: Finding) {
        let (id, Finding::Entry { kind, texts, .. }) = (message.0, finding) else { return };
        if self.is_global(id) {
            return self.retract((id, position));
        }
        if kind == KIND_REACTION {
            self.remove_reaction(message, author, texts[0]);
            self.forest.rows.drop_removed_text();
        }
        if kind == KIND_EDIT {
            let is_it = |slot: &u32| AnnotationRow::at(&self.forest, *slot).edit == position;
            let slot = self.annotations.slots_of(id, message.1, (EDITS, EDITS)).find(is_it);
            slot.into_iter()
                .for_each(|slot| self.annotations.remove(&mut self.forest, &mut self.quotas, slot));
            self.forest.rows.remove(&part_key(message, kind, position));
            self.change_summary(message, &mut |summary| summary.last_edit = 0);
        }
        if let Some(slot) = self.details(id).settings.get().checked_sub(1).filter(|_| kind == KIND_ROOM) {
            let row = SettingsRow::at_mut(&mut self.forest, slot);
            if fingerprint(row.title.get()) == texts[0] {
                row.title = Text::new("");
            }
            if fingerprint(row.meta.get()) == texts[1] {
                row.meta = Text::new("");
            }
        }
    }
}

/// Whether the erasure of a message whose summary has these flags needs a task.
pub(super) fn has_parts(flags: u64) -> bool {
    flags & ERASED == 0 && flags & (EDITED | REACTED | REACTED_EARLIER | MENTIONS) != 0
}

/// The entry that announces an erasure.
pub(in crate::chat) fn entry_of<'a>(erase: &Erase<'a>, buffer: &'a mut [u8; BODY_MAX]) -> Publish<'a> {
    let (Erase { tenant, room, user, key, salt, .. }, body) = (*erase, encode_body(erase.seq, buffer));
    let (kind, parent, expect_seq, content_type) = (KIND_ERASURE, 0, None, JSON);
    Publish { tenant, room, user, key, kind, parent, expect_seq, salt, content_type, body }
}
