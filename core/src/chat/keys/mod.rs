//! Idempotency keys: the result of a retry, and the admission of a new key.
//!
//! Invariant: a remembered key returns its first result before the key's age, the parent or `expect_seq` is
//! checked. A retry must not fail because the room has advanced or retention removed the message.

mod evicted;
mod refused_replies;
pub(super) mod search;

use super::ids::{MessageId, RoomId};
use super::rows::Claim;
use super::tables::{Counters, FINAL, KeyRow, KeyScope, NAMED, NO_ENTRY, Room, Row as _, name_tag};
use super::{Chat, Done, Turn, chain, tables};
use crate::errors::ErrorCode;
use crate::sha256::Pieces;
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::chat::{Key, Outcome, Publish};
use crate::wire::entry::Digest;
use crate::wire::people::PersonChange;
use crate::wire::rooms::{Action, Subject};

pub use tigerchat_protocol::key::KEY_AHEAD_MS;

/// The kind of what stands for the entry of a command that adds none.
const NO_KIND: u8 = 0;
/// The author of all of a tenant's keys for revocations, whose commands name only the user to revoke. Its tenant is
/// the complement of theirs, so that no user of that name can move its horizon.
const REVOKER: &str = "revocations";

/// What a key's row has of its command's outcome.
#[derive(Clone, Copy)]
pub(super) struct FirstResult {
    pub(super) room: RoomId,
    pub(super) position: u64,
    pub(super) chain: Digest,
    pub(super) flags: u8,
}

/// What the key of a deletion or a revocation is compared by.
pub(super) fn entryless<'a>(action: &Action<'a>, key: Key) -> Publish<'a> {
    let Subject { tenant, room, user } = action.subject();
    let (tenant, user, body) = match action {
        Action::Revoke(..) | Action::Person(..) => (TenantId(!tenant.0), REVOKER, user.as_bytes()),
        _ => (tenant, user, &[][..]),
    };
    let parent = match action {
        Action::Person(_, PersonChange::Delete { erases, .. }) => 1 + u64::from(*erases),
        _ => 0,
    };
    let kind = NO_KIND;
    let expect_seq = None;
    let salt = [0; 16];
    let content_type = "";

    Publish { tenant, room, user, key, kind, parent, expect_seq, salt, content_type, body }
}

impl Chat {
    /// The result for an entry whose key is remembered. It needs no rights: it is about the user's own entry. A key of
    /// a deleted room is refused where it would otherwise be executed.
    pub(super) fn first_result(&self, turn: Turn, id: Option<RoomId>, publish: &Publish<'_>) -> Option<Done> {
        let room = id.map(|id| self.key_scope(id));
        let tag = name_tag(publish.room);
        let evicted;
        let found = match self.dedup.find(&self.forest, tag, room, publish.tenant, publish.user, publish.key)
        {
            None if publish.key.is_opaque() && self.has_rows() => {
                evicted = self.evicted(&mut Source::fetched(), publish)?;
                if room.is_some_and(|room| evicted.is_of(room)) { Ok(&evicted) } else { Err(&evicted) }
            }
            found => found?,
        };

        let conflict = |epoch| Outcome { epoch, ..turn.refused(ErrorCode::KeyConflict) };
        Some(match (found, room) {
            (Ok(used), Some(room)) => repeated(used, publish, room.base, conflict(room.epoch)),
            (Err(used), _) if used.has(FINAL) && publish.kind == NO_KIND => {
                repeated(used, publish, 0, conflict(used.number())).map(|it| Outcome { time: it.epoch, ..it })
            }
            _ if self.has_moved(publish.tenant, publish.room) => Err(turn.refused(ErrorCode::WrongShard)),
            _ => Err(turn.refused(ErrorCode::RoomDeleted)),
        })
    }

    pub(super) fn key_scope(&self, id: RoomId) -> KeyScope {
        KeyScope { id, base: self.base(id), epoch: self.room_row(id).epoch }
    }

    /// Remembers a key. `body` is the salted digest, and `first` has the position of its entry.
    pub(super) fn remember(&mut self, turn: Turn, publish: &Publish<'_>, body: &Digest, first: FirstResult) {
        let digest = content_digest(publish, body).0;
        let tag = name_tag(publish.room);
        let rest = u32::from_le_bytes(*digest.last_chunk().expect("32 bytes"));
        let used = KeyRow {
            key: publish.key.0,
            salt: publish.salt,
            content: *digest.first_chunk().expect("32 bytes"),
            tag: if turn.rules.keys_outlive_rooms { tag } else { rest }.into(),
            chain: first.chain,
            op: turn.op.into(),
            time: turn.time.into(),
            seq: first.position.into(),
            index: turn.index.into(),
            room: first.room.0.into(),
            author: [0; 3],
            flags: if turn.rules.keys_outlive_rooms { NAMED | first.flags } else { 0 },
        };

        self.dedup.insert(&mut self.forest, publish.tenant, publish.user, tag, used);
        if let Some(evicted) = self.dedup.evicted.take()
            && self.has_rows()
        {
            self.keep_evicted(&evicted);
        }
    }

    /// The outcome of a command that asks for what is already so. Its key is used up, so that a retry cannot undo a
    /// later change.
    pub(super) fn keep_unchanged(
        &mut self,
        turn: Turn,
        id: RoomId,
        entry: &Publish<'_>,
    ) -> Result<Outcome, ErrorCode> {
        if turn.rules.unchanged_uses_key {
            self.check_key(turn, entry).and(self.check_row_space(Claim::Ordinary))?;
            let Room { epoch, head, chain, .. } = self.room_row(id);
            self.remember_without_entry(
                turn,
                entry,
                epoch,
                FirstResult { room: id, position: head, chain, flags: 0 },
            );
        }

        Ok(self.unchanged(turn, id))
    }

    /// Remembers the key of a deletion with its room's epoch, or that of a revocation with its time.
    pub(super) fn remember_final(&mut self, turn: Turn, keyed: Option<Publish<'_>>, number: u64) {
        let first = FirstResult { room: RoomId(0), position: 0, chain: Digest::ZERO, flags: FINAL };
        keyed.inspect(|keyed| self.remember_without_entry(turn, keyed, number, first));
    }

    fn remember_without_entry(&mut self, turn: Turn, keyed: &Publish<'_>, number: u64, first: FirstResult) {
        let mut salt = keyed.salt;
        salt[..8].copy_from_slice(&number.to_le_bytes());
        let first = FirstResult { flags: first.flags | NO_ENTRY, ..first };
        self.remember(turn, &Publish { salt, ..*keyed }, &chain::salted(&salt, keyed.body), first);
    }

    /// Checks whether a key that is not in the deduplication table may be used.
    pub(super) fn check_key(&self, turn: Turn, publish: &Publish<'_>) -> Result<(), ErrorCode> {
        let now = turn.now / 1_000_000;
        let made = publish.key.unix_ms();
        if publish.key.is_opaque() && turn.rules.opaque_keys {
            return self.dedup.admit_opaque(&self.forest, publish.tenant, publish.user, now);
        }
        if made < now.saturating_sub(self.limits.key_horizon_ms) {
            return Err(ErrorCode::KeyTooOld);
        }

        // Clients date keys no earlier than the last timestamp that they have seen, even a frozen one.
        if made > (turn.time / 1_000_000).saturating_add(KEY_AHEAD_MS) {
            return Err(ErrorCode::KeyFromFuture);
        }

        if turn.rules.limits_keys_ahead {
            self.dedup.admit_ahead(publish.tenant, made, turn.time / 1_000_000)?;
        }

        self.dedup.admit(&self.forest, publish.tenant, publish.user, made, now)
    }

    pub(super) fn date_keys(&mut self) {
        let latest = self.reset_time.map_or(u64::MAX, |time| time / 1_000_000 + KEY_AHEAD_MS);
        self.dedup.set_frozen(Counters::at(&self.forest, 0).frozen_until(), latest);
    }

    /// Clears the salt and the digest in the key of an erased entry, from which its content could be guessed.
    pub(super) fn erase_key(&mut self, entry: MessageId, author: &str, key: Key) {
        let tag = name_tag(tables::room_name(&self.forest, entry.room));
        let tenant = self.room_row(entry.room).tenant;
        self.dedup.erase(&mut self.forest, entry, tag, tenant, author, key);
    }
}

/// The result for a key that was already used: the first result, or a conflict with the original sequence.
///
/// A retry through another edge may carry a different salt, so it is hashed with the original one. An erased
/// message has no digest to compare, so a matching key is enough.
fn repeated(used: &KeyRow, publish: &Publish<'_>, base: u64, conflict: Outcome) -> Done {
    let seq = used.seq.get() - base;
    let epoch = conflict.epoch;
    let content = content_digest(publish, &chain::salted(&used.salt, publish.body));
    if !used.is_erased() && !content.0.starts_with(&used.content) {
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
fn content_digest(publish: &Publish<'_>, body: &Digest) -> Digest {
    let mut pieces = Pieces::new();
    pieces.put(&body.0);
    pieces.put(&[publish.kind]);
    pieces.put(&publish.parent.to_le_bytes());
    pieces.put(publish.content_type.as_bytes());
    Digest(pieces.finalize())
}
