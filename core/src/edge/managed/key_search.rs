//! The search of a room's history for a publish whose key the shard has refused as too old.
//!
//! Invariant: "not committed" is sent only after every entry that could have the key has been seen (H45). Horizons
//! never move back, so after the refusal the key cannot commit any more, and each read is at or above that op.

use alloc::vec::Vec;

use super::Step;
use crate::chat::KEY_AHEAD_MS;
use crate::edge::Edge;
use crate::edge::auth::User;
use crate::edge::command::Reading;
use crate::edge::reads::Question;
use crate::edge::refusal::Refusal;
use crate::errors::ErrorCode;
use crate::io::EdgeEffects;
use crate::types::ConnectionId;
use crate::wire::chat::{AnswerHead, Key, Outcome, Publish, RoomEvent};
use crate::wire::codec::Reader;
use crate::wire::rooms::RoomQuery;

/// Maximum reads of one search. Each covers up to 8,192 entries.
const READS_MAX: u32 = 32;
/// Maximum searches on one edge that have needed more than one read for either range.
const LONG_SEARCHES_MAX: usize = 4;
const MILLISECOND: u64 = 1_000_000;

#[derive(Debug)]
pub(in crate::edge) struct KeySearch {
    key: Key,
    /// The publish, to tell a retry from a reused key.
    content: (u8, u64, Vec<u8>),
    /// The range from the key's time on is searched first, and then the time by which a key may be early.
    is_before_key: bool,
    reads: u32,
    /// Retention may have removed the message.
    has_gap: bool,
}

impl super::Held {
    pub(in crate::edge) fn is_long_search(&self) -> bool {
        matches!(&self.step, Step::KeySearch(search) if search.reads > 2)
    }
}

impl Edge {
    pub(in crate::edge) fn begin_key_search(
        &mut self,
        to: (ConnectionId, u64),
        publish: &Publish<'_>,
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let user = self.user(to.0)?;
        // A server token may have sent it as another user.
        let user = if *user.name == *publish.user { user } else { user.acting_as(Some(publish.user))? };
        let (key, content) = (publish.key, (publish.kind, publish.parent, publish.body.to_vec()));
        let search = KeySearch { key, content, is_before_key: false, reads: 0, has_gap: false };
        self.search_from(to, (user, publish.room), search, key.unix_ms().saturating_mul(MILLISECOND), effects)
    }

    fn search_from(
        &mut self,
        to: (ConnectionId, u64),
        (user, room): (User, &str),
        mut search: KeySearch,
        since: u64,
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        search.reads += 1;
        let (tenant, key) = (user.tenant, search.key);
        let until = if search.is_before_key { key.unix_ms().saturating_mul(MILLISECOND) } else { u64::MAX };
        let question = Question::Rooms(RoomQuery::FindKey { tenant, room, key, since, until });
        self.hold(to, (user, room), Step::KeySearch(search), (question, Reading::default()), effects)
    }

    pub(super) fn continue_key_search(
        &mut self,
        to: (ConnectionId, u64),
        (user, room): (&User, &str),
        mut search: KeySearch,
        (head, mut reader): (&AnswerHead, Reader<'_>),
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let unknown = Err(ErrorCode::KeyTooOld.into());
        if head.error.is_some() {
            return unknown;
        }
        if let Ok(RoomEvent::Message(found)) = RoomEvent::decode(&mut reader) {
            let (kind, parent, body) = &search.content;
            if found.erased.is_none() && (found.kind, found.parent, found.body) != (*kind, *parent, body) {
                return Err(Refusal::at(ErrorCode::KeyConflict, found.seq));
            }
            let (index, op, seq, time, epoch, chain) =
                (found.index, found.op, found.seq, found.time, found.epoch, found.chain);
            self.tell_published(
                to,
                &Outcome { error: None, duplicate: true, index, op, seq, time, epoch, chain },
                effects,
            );
            self.close_if_http(to.0, effects);
            return Ok(());
        }
        search.has_gap |= head.older;
        let since = if head.more {
            if search.reads >= READS_MAX {
                return unknown;
            }
            if self.shard.reads.held().filter(|held| held.is_long_search()).count() >= LONG_SEARCHES_MAX {
                return Err(ErrorCode::Overloaded.into());
            }
            head.thread[0]
        } else if !search.is_before_key {
            search.is_before_key = true;
            search.key.unix_ms().saturating_sub(KEY_AHEAD_MS).saturating_mul(MILLISECOND)
        } else {
            return if search.has_gap { unknown } else { Err(Refusal::not_committed()) };
        };
        self.search_from(to, (user.clone(), room), search, since, effects)
    }
}
