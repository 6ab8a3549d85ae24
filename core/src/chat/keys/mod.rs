//! Idempotency keys: the result of a retry, and the admission of a new key.
//!
//! Invariant: a remembered key returns its first result before the key's age, the parent or `expect_seq` is
//! checked. A retry must not fail because the room has advanced or retention removed the message.

pub(super) mod search;

use super::tables::{Counters, KeyRow, RoomId, Row as _};
use super::{Chat, Done, Turn, chain};
use crate::errors::ErrorCode;
use crate::sha256::Pieces;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::entry::Digest;
use crate::wire::rooms::ROOMS_RELEASE;

/// Maximum lead of an idempotency key's timestamp over the op's, in milliseconds.
pub const KEY_AHEAD_MS: u64 = 60_000;

impl Chat {
    /// The result for an entry whose key is remembered. It needs no rights: it is about the user's own entry.
    pub(super) fn first_result(&self, turn: Turn, id: RoomId, publish: &Publish<'_>) -> Option<Done> {
        let (epoch, base) = (self.room_row(id).epoch, self.base(id));
        let used = self.dedup.find((id, base), publish.tenant, publish.user, publish.key)?;
        Some(repeated(used, publish, base, Outcome { epoch, ..turn.refused(ErrorCode::KeyConflict) }))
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

    pub(super) fn date_keys(&mut self) {
        let latest = self.reset_time.map_or(u64::MAX, |time| time / 1_000_000 + KEY_AHEAD_MS);
        self.dedup.set_frozen(Counters::at(&self.forest, 0).frozen_until(), latest);
    }
}

/// The result for a key that was already used: the first result, or a conflict with the original sequence.
///
/// A retry through another edge may carry a different salt, so it is hashed with the original one. An erased
/// message has no digest to compare, so a matching key is enough.
fn repeated(used: &KeyRow, publish: &Publish<'_>, base: u64, conflict: Outcome) -> Done {
    let (seq, epoch) = (used.seq.get() - base, conflict.epoch);
    if !used.is_erased() && content_digest(publish, &chain::salted(&used.salt, publish.body)) != used.content
    {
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
pub(super) fn content_digest(publish: &Publish<'_>, body: &Digest) -> Digest {
    let mut pieces = Pieces::new();
    pieces.put(&body.0);
    pieces.put(&[publish.kind]);
    pieces.put(&publish.parent.to_le_bytes());
    pieces.put(publish.content_type.as_bytes());
    Digest(pieces.finalize())
}
