//! Message erasure: the content is removed, and the message keeps its position in the room.
//!
//! Invariant: from the erasing op on, no reader sees the content, and the hash chain still verifies.
//!
//! Each erasure is itself appended to the room, with the next sequence, its author and its time. Every
//! subscriber therefore learns of it, however late, and no message changes silently.
//! `docs/internals/storage/erasure.md` explains when the bytes leave the disks.

use alloc::vec::Vec;

use crate::chat::tables::{self, AnnotationRow, EDITS, RoomId, Row as _, SettingsRow, Text, number};
use crate::chat::{Chat, Done, Turn, name_excess};
use crate::errors::ErrorCode;
use crate::store::forest::Admits;
use crate::store::history::Key as HistoryKey;
use crate::wire::chat::{Erase, JSON, KIND_ERASURE, Key, Outcome, Publish};
use crate::wire::rooms::{Finding, KIND_REACTION, KIND_ROOM, Role, fingerprint};

const BEGINS: &[u8] = b"{\"erased\":\"";
const ENDS: &[u8] = b"\"}";
const DIGITS: usize = 20;
/// Maximum size of an erasure entry's body, in bytes.
pub(crate) const BODY_MAX: usize = BEGINS.len() + DIGITS + ENDS.len();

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
        if erase.seq == 0 || erase.seq < first && erase.epoch == 0 {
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
        let is_erased = finding == Finding::Erased
            || self.forest.is_erasing(key)
            || self.annotations.traces.awaits_erasure(id, position);
        // An operator may repeat an erasure to have its bytes wiped.
        if turn.is_strict() && is_of_client && is_erased {
            return self.keep_unchanged(turn, id, &entry).map_err(refused);
        }
        if self.forest.admits() == Admits::Nothing {
            return Err(refused(ErrorCode::StorageFull));
        }
        let edits = self.edits(id, position).count();
        let fits = self.forest.admits_erasure(name_excess(erase.user, JSON));
        if !fits || (edits > 0 && !self.forest.can_erase(1 + edits)) || !self.forest.erase(key) {
            return Err(refused(ErrorCode::TooManyErasures));
        }
        let (tag, author) = (tables::name_tag(erase.room), (erase.tenant, erase.author));
        self.erase_edits((id, tag), position);
        self.erase_reactions(turn, id, position);
        self.erase_copies(turn, id, position, erase.author, finding);
        self.dedup.erase(&mut self.forest, (id, tag, position), author, erase.of);
        if erase.now {
            self.hurry_wipes();
        }
        Ok(self.append(turn, &entry, id, feed))
    }

    /// Erases a message's edits. The caller has checked that the forest can erase them.
    fn erase_edits(&mut self, (id, tag): (RoomId, u32), message: u64) {
        let (tenant, room) = (self.room_row(id).tenant, number(&self.forest, id));
        for slot in self.annotations.slots_of(id, message, (EDITS, EDITS)).collect::<Vec<u32>>() {
            let row = *AnnotationRow::at(&self.forest, slot);
            if let (seq @ 1.., Ok(key)) = (row.edit_position(), row.detail.bytes().try_into()) {
                assert!(self.forest.erase(HistoryKey { room, seq }), "the caller checked the limit");
                self.dedup.erase(&mut self.forest, (id, tag, seq), (tenant, row.user.get()), Key(key));
            }
            self.annotations.remove(&mut self.forest, &mut self.quotas, slot);
        }
    }

    /// Removes what the tables hold of an entry that is no message: its edit, its reaction, or its title and `meta`.
    fn erase_copies(&mut self, turn: Turn, id: RoomId, position: u64, author: &str, finding: Finding) {
        let Finding::Entry { kind, parent, texts } = finding else { return };
        let message = self.base(id).saturating_add(parent);
        let slots: Vec<u32> = if kind == KIND_REACTION {
            let own = self.own_reactions(id, message, author).into_iter();
            own.filter(|(_, emoji)| fingerprint(emoji) == texts[0]).map(|(slot, _)| slot).collect()
        } else {
            let edits = self.annotations.slots_of(id, message, (EDITS, EDITS));
            edits.filter(|slot| AnnotationRow::at(&self.forest, *slot).edit_position() == position).collect()
        };
        for slot in slots {
            if AnnotationRow::at(&self.forest, slot).position() == position {
                self.annotations.remove(&mut self.forest, &mut self.quotas, slot);
            } else {
                // Another entry may have added the reaction again.
                self.end_reaction(turn, slot, 0);
            }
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

/// The entry that announces an erasure.
pub(in crate::chat) fn entry_of<'a>(erase: &Erase<'a>, buffer: &'a mut [u8; BODY_MAX]) -> Publish<'a> {
    let (Erase { tenant, room, user, key, salt, .. }, body) = (*erase, encode_body(erase.seq, buffer));
    let (kind, parent, expect_seq, content_type) = (KIND_ERASURE, 0, None, JSON);
    Publish { tenant, room, user, key, kind, parent, expect_seq, salt, content_type, body }
}

/// The body of an erasure entry, which names the erased message: `{"erased":"7"}`.
fn encode_body(seq: u64, buffer: &mut [u8; BODY_MAX]) -> &[u8] {
    let powers = (0..=seq.checked_ilog10().unwrap_or(0)).rev();
    let digits = powers.map(|power| b'0' + (seq / 10_u64.pow(power) % 10) as u8);
    let len = BEGINS.len() + digits.clone().count() + ENDS.len();
    let bytes = BEGINS.iter().copied().chain(digits).chain(ENDS.iter().copied());
    buffer.iter_mut().zip(bytes).for_each(|(slot, byte)| *slot = byte);
    &buffer[..len]
}

/// Parses the sequence of the erased message from an erasure entry's body. Returns `None` for any other body.
#[must_use]
pub fn erased_seq(body: &[u8]) -> Option<u64> {
    let digits = body.strip_prefix(BEGINS)?.strip_suffix(ENDS)?;
    core::str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_erasure_body_parses_to_a_sequence() {
        for seq in [0, 1, 7, 10, 431, u64::MAX] {
            assert_eq!(erased_seq(encode_body(seq, &mut [0; _])), Some(seq));
        }
        assert_eq!(encode_body(7, &mut [0; _]), br#"{"erased":"7"}"#);
        for other in [&b""[..], b"{}", br#"{"erased":7}"#, br#"{"erased":"x"}"#, br#"{"erased":"7"} "#] {
            assert_eq!(erased_seq(other), None);
        }
    }
}
