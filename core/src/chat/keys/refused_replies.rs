//! The replies that were refused because their parent is not a message.
//!
//! Only an edge can read a parent's kind, and an edge that applies release 2 does not. Another attempt of a refused reply may
//! wait at such an edge for any time.
//!
//! Invariant: the refusal is remembered under a key of its own with the date of the reply's key. So the reply's key stays
//! unused, and is too old once the refusal is forgotten.

use crate::chat::ids::RoomId;
use crate::chat::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::sha256::Pieces;
use crate::store::rows::Source;
use crate::wire::chat::{KIND_MESSAGE, Key, Publish};
use crate::wire::rooms::{Finding, Guard};

/// What is remembered in place of a reply. It has none of the reply's text.
fn refusal_of<'a>(reply: &Publish<'a>) -> Publish<'a> {
    let mut pieces = Pieces::new();
    pieces.put(&reply.key.0);
    pieces.put(&reply.parent.to_le_bytes());
    let random = *pieces.finalize().first_chunk().expect("32 bytes");

    // A key without a time has its mark in place of the date.
    Publish { key: Key::new(reply.key.unix_ms(), random), content_type: "", body: &[], ..*reply }
}

impl Chat {
    #[cold]
    pub(in crate::chat) fn remember_refused_reply(
        &mut self,
        turn: Turn,
        id: RoomId,
        reply: &Publish<'_>,
    ) -> Result<(), ErrorCode> {
        let refusal = refusal_of(reply);
        if turn.rules.remembers_refused_replies && self.first_result(turn, Some(id), &refusal).is_none() {
            self.keep_unchanged(turn, id, &refusal)?;
        }
        Ok(())
    }

    pub(in crate::chat) fn was_reply_refused(&self, turn: Turn, id: RoomId, reply: &Publish<'_>) -> bool {
        turn.rules.remembers_refused_replies
            && matches!(self.first_result(turn, Some(id), &refusal_of(reply)), Some(Ok(_)))
    }

    /// Fetches the refusal of an entry whose key has no time, if its execution may read that row.
    pub(in crate::chat) fn fetch_refused_reply(
        &self,
        source: &mut Source<'_>,
        entry: &Publish<'_>,
        guard: Option<&Guard<'_>>,
    ) {
        let is_reply = entry.kind == KIND_MESSAGE && entry.parent > 0;
        let has_fit_parent =
            guard.is_some_and(|it| matches!(it.finding, Finding::Parent { is_message: true, .. }));
        if is_reply && !has_fit_parent {
            self.evicted(source, &refusal_of(entry));
        }
    }
}
