//! Publishing: appends a message exactly once, at the room's next sequence, chained to its predecessor.
//!
//! Invariant: a remembered idempotency key returns its first result before the key's age, the parent or
//! `expect_seq` is checked. A retry must not fail because the room has advanced or retention removed the
//! message.

use alloc::vec::Vec;

use crate::sha256::Pieces;

use super::dedup::Used;
use super::history::COUNTED_CONTENT_TYPE_MAX;
use super::managed::{number, rows};
use super::rooms::RoomId;
use super::{Chat, Done, KEY_AHEAD_MS, NEVER_FULL, Turn, chain, check_names, tables};
use crate::errors::ErrorCode;
use crate::shard::limits::Limits;
use crate::wire::chat::{CONTENT_TYPE_MAX, KIND_MESSAGE, MessageEvent, Outcome, Publish, RoomEvent, Thread};
use crate::wire::entry::Digest;
use crate::wire::rooms::ROOMS_RELEASE;

impl Chat {
    pub(super) fn publish(&mut self, turn: Turn, publish: &Publish<'_>, feed: &mut Vec<u8>) -> Done {
        check_names(turn, publish.room, publish.user)?;
        check_content(turn, publish, &self.limits)?;
        let id = self.find(turn, publish.tenant, publish.room)?;
        if let Some(first) = self.first_result(turn, id, publish) {
            return first;
        }
        let actor = self.writer(turn, id, publish.user).map_err(|error| {
            // A forgotten key may have been committed before the user lost the right to write (H47).
            let may_search = matches!(error, ErrorCode::Muted | ErrorCode::Forbidden)
                && self.check_key(turn, publish) == Err(ErrorCode::KeyTooOld);
            turn.refused(if may_search { ErrorCode::KeyTooOld } else { error })
        })?;
        let (room, details) = (tables::room(&self.forest, id), rows::details(&self.forest, id));
        let head = room.head - details.base.get();
        let refused = |error| Outcome { epoch: room.epoch, ..turn.refused(error) };
        self.check_key(turn, publish).map_err(refused)?;
        self.check_parent(turn, id, publish.parent).map_err(refused)?;
        if publish.expect_seq.is_some_and(|seq| seq != head) {
            return Err(Outcome { seq: head, ..refused(ErrorCode::ExpectationFailed) });
        }
        if self.forest.is_full() {
            return Err(refused(ErrorCode::StorageFull));
        }
        if details.others.get() > 0 && publish.content_type.len() > COUNTED_CONTENT_TYPE_MAX {
            return Err(refused(ErrorCode::ContentTypeInvalid));
        }
        self.pass_slow_mode(turn, id, publish.user, actor).map_err(|refusal| refusal.outcome(turn))?;
        Ok(self.append(turn, publish, id, feed))
    }

    /// The result for an entry whose key is remembered. It needs no rights: it is about the user's own entry.
    pub(super) fn first_result(&self, turn: Turn, id: RoomId, publish: &Publish<'_>) -> Option<Done> {
        let (epoch, base) = (tables::room(&self.forest, id).epoch, rows::base(&self.forest, id));
        let used = self.dedup.find((id, base), publish.tenant, publish.user, publish.key)?;
        Some(repeated(used, publish, base, Outcome { epoch, ..turn.refused(ErrorCode::KeyConflict) }))
    }

    /// Appends a message that has passed all checks.
    pub(super) fn append(
        &mut self,
        turn: Turn,
        publish: &Publish<'_>,
        id: RoomId,
        feed: &mut Vec<u8>,
    ) -> Outcome {
        self.cut_off(id);
        let (room, base) = (tables::room(&self.forest, id), rows::base(&self.forest, id));
        let position = room.head + 1;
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
            body: publish.body,
            thread: Thread::default(),
            erased: None,
        };
        let body = chain::salted(&publish.salt, publish.body);
        message.chain = chain::link(room.chain, &message, &body);
        message.thread.seq = self.reply(turn, id, &message);

        tables::put_head(&mut self.forest, id, position, &message.chain);
        let others = self.count_entry(id, &message, feed);
        RoomEvent::Message(message).encode(feed).expect(NEVER_FULL);
        let place = (number(&self.forest, id), position);
        self.forest.append(&self.scratch.record(place, &message, others));
        self.mark(id, position, turn.now);
        self.cut_off(id);
        self.tidy_threads();

        let used = Used {
            key: publish.key.0,
            salt: publish.salt,
            content: content(publish, &body),
            chain: message.chain,
            op: turn.op.into(),
            time: turn.time.into(),
            seq: position.into(),
            index: turn.index.into(),
            room: id.into(),
            author: 0.into(),
        };
        self.dedup.insert(&mut self.forest, publish.tenant, publish.user, used);
        Outcome { seq: message.seq, epoch: message.epoch, chain: message.chain, ..turn.outcome() }
    }

    /// Checks whether a key that is not in the deduplication table may be used.
    pub(super) fn check_key(&self, turn: Turn, publish: &Publish<'_>) -> Result<(), ErrorCode> {
        let (now, made) = (turn.now / 1_000_000, publish.key.unix_ms());
        if publish.key.is_opaque() && turn.release >= ROOMS_RELEASE {
            return self.dedup.admit_opaque(publish.tenant, publish.user, now);
        }
        if made < now.saturating_sub(self.limits.key_horizon_ms) {
            return Err(ErrorCode::KeyTooOld);
        }
        // Clients date keys no earlier than the last timestamp that they have seen, even a frozen one.
        if made > (turn.time / 1_000_000).saturating_add(KEY_AHEAD_MS) {
            return Err(ErrorCode::KeyFromFuture);
        }
        self.dedup.admit(publish.tenant, publish.user, made, now)
    }
}

fn check_content(turn: Turn, publish: &Publish<'_>, limits: &Limits) -> Result<(), Outcome> {
    if publish.kind != KIND_MESSAGE {
        return Err(turn.refused(ErrorCode::KindUnknown));
    }
    if publish.content_type.len() > CONTENT_TYPE_MAX {
        return Err(turn.refused(ErrorCode::ContentTypeInvalid));
    }
    if publish.body.len() > limits.body_max as usize {
        return Err(turn.refused(ErrorCode::BodyTooLarge));
    }
    Ok(())
}

/// The result for a key that was already used: the first result, or a conflict with the original sequence.
///
/// A retry through another edge may carry a different salt, so it is hashed with the original one. An erased
/// message has no digest to compare, so a matching key is enough.
fn repeated(used: &Used, publish: &Publish<'_>, base: u64, conflict: Outcome) -> Done {
    let (seq, epoch) = (used.seq.get() - base, conflict.epoch);
    if !used.is_erased() && content(publish, &chain::salted(&used.salt, publish.body)) != used.content {
        return Err(Outcome { seq, ..conflict });
    }
    Ok(Outcome {
        error: None,
        duplicate: true,
        index: used.index.get(),
        op: used.op.get(),
        seq,
        time: used.time.get(),
        epoch,
        chain: used.chain,
    })
}

/// Digest of the fields that must match in a retry; `body` is the salted digest. `expect_seq` is excluded
/// because it is a precondition, not content.
fn content(publish: &Publish<'_>, body: &Digest) -> Digest {
    let mut pieces = Pieces::new();
    pieces.put(&body.0);
    pieces.put(&[publish.kind]);
    pieces.put(&publish.parent.to_le_bytes());
    pieces.put(publish.content_type.as_bytes());
    Digest(pieces.finalize())
}
