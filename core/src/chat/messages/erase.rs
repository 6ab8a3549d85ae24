//! Message erasure: the content is removed, and the message keeps its position in the room.
//!
//! Invariant: from the erasing op on, no reader sees the content, and the hash chain still verifies.
//!
//! Each erasure is itself appended to the room, with the next sequence, its author and its time. Every
//! subscriber therefore learns of it, however late, and no message changes silently.
//! `docs/internals/storage/erasure.md` explains when the bytes leave the disks.

use alloc::vec::Vec;

use super::managed::{number, rows};
use super::{Chat, Done, Turn, check_names, tables};
use crate::errors::ErrorCode;
use crate::store::forest::Admits;
use crate::store::history::Key as HistoryKey;
use crate::wire::chat::{Erase, JSON, KIND_ERASURE, Outcome, Publish};
use crate::wire::rooms::Role;

const BEGINS: &[u8] = b"{\"erased\":\"";
const ENDS: &[u8] = b"\"}";
const DIGITS: usize = 20;
/// Maximum size of an erasure entry's body, in bytes.
pub(super) const BODY_MAX: usize = BEGINS.len() + DIGITS + ENDS.len();

/// The body of an erasure entry, which names the erased message: `{"erased":"7"}`.
struct Body {
    bytes: [u8; BODY_MAX],
    len: usize,
}

impl Body {
    fn new(mut seq: u64) -> Self {
        let (mut digits, mut first) = ([0; DIGITS], DIGITS);
        loop {
            first -= 1;
            digits[first] = b'0' + (seq % 10) as u8;
            seq /= 10;
            if seq == 0 {
                break;
            }
        }
        let mut body = Self { bytes: [0; _], len: 0 };
        for part in [BEGINS, &digits[first..], ENDS] {
            body.bytes[body.len..body.len + part.len()].copy_from_slice(part);
            body.len += part.len();
        }
        body
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Parses the sequence of the erased message from an erasure entry's body. Returns `None` for any other body.
#[must_use]
pub fn erased_seq(body: &[u8]) -> Option<u64> {
    let digits = body.strip_prefix(BEGINS)?.strip_suffix(ENDS)?;
    core::str::from_utf8(digits).ok()?.parse().ok()
}

impl Chat {
    /// Erases a message for a user with at least this role. Without a role, only an operator may name another
    /// author, which the link has checked.
    pub(super) fn erase(&mut self, turn: Turn, erase: &Erase<'_>, role: Role, feed: &mut Vec<u8>) -> Done {
        check_names(turn, erase.room, erase.user)?;
        let id = self.find(turn, erase.tenant, erase.room)?;
        let room = tables::room(&self.forest, id);
        let refused = |error| Outcome { epoch: room.epoch, ..turn.refused(error) };
        let body = Body::new(erase.seq);
        let entry = Publish {
            tenant: erase.tenant,
            room: erase.room,
            user: erase.user,
            key: erase.key,
            kind: KIND_ERASURE,
            parent: 0,
            expect_seq: None,
            salt: erase.salt,
            content_type: JSON,
            body: body.bytes(),
        };
        if let Some(first) = self.first_result(turn, id, &entry) {
            return first;
        }
        if role != Role::None || erase.user == erase.author {
            self.require_role(turn, id, erase.user, role).map_err(|error| turn.refused(error))?;
        }
        self.require_mutable(id).map_err(refused)?;
        self.check_key(turn, &entry).map_err(refused)?;
        // A message removed by retention is no longer served but stays in blocks until compaction, so it can
        // still be erased. Epoch 0 means that the caller did not read the message and so has not checked its
        // author.
        let base = rows::base(&self.forest, id);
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
        if self.forest.admits() == Admits::Nothing {
            return Err(refused(ErrorCode::StorageFull));
        }
        let position = base + erase.seq;
        let (key, edits) =
            (HistoryKey { room: number(&self.forest, id), seq: position }, self.edit_count(id, position));
        if (edits > 0 && !self.forest.can_erase(1 + edits)) || !self.forest.erase(key) {
            return Err(refused(ErrorCode::TooManyErasures));
        }
        self.erase_annotations(id, position);
        let author = (erase.tenant, erase.author);
        self.dedup.erase(&mut self.forest, (id, position), author, erase.of);
        if erase.now {
            let until = self.forest.hurry();
            tables::put_hurry(&mut self.forest, until);
        }
        Ok(self.append(turn, &entry, id, feed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_body_of_an_erasure_names_its_message_and_nothing_else_does() {
        for seq in [1, 7, 10, 431, u64::MAX] {
            assert_eq!(erased_seq(Body::new(seq).bytes()), Some(seq));
        }
        assert_eq!(Body::new(7).bytes(), br#"{"erased":"7"}"#);
        for other in [&b""[..], b"{}", br#"{"erased":7}"#, br#"{"erased":"x"}"#, br#"{"erased":"7"} "#] {
            assert_eq!(erased_seq(other), None);
        }
    }
}
