//! The search of a room's history for a publish whose key the shard has refused as too old.
//!
//! Invariant: "not committed" is sent only after every entry that could have the key has been seen (H45). Horizons
//! never move back, so after the refusal the key cannot commit any more, and each read is at or above that op.

use super::Call;
use crate::chat::KEY_AHEAD_MS;
use crate::edge::api::{Consistency, Refusal, Reply, Served};
use crate::edge::upstream::{Answer, Held, KeySearch, Question, Step};
use crate::errors::ErrorCode;
use crate::wire::chat::{MessageEvent, Outcome, Publish, RoomEvent};
use crate::wire::rooms::{RoomQuery, Subject};

/// Maximum reads of one search. Each covers up to 8,192 entries.
const READS_MAX: u32 = 32;
/// Maximum searches on one edge that have needed more than one read for either range.
const LONG_SEARCHES_MAX: usize = 4;
const MILLISECOND: u64 = 1_000_000;

impl Call<'_> {
    pub(crate) fn begin_key_search(&mut self, publish: &Publish<'_>) -> Served {
        let (key, content) = (publish.key, (publish.kind, publish.parent, publish.body.to_vec()));
        let search = KeySearch { key, content, is_before_key: false, reads: 0, has_gap: false };
        self.search_from(search, key.unix_ms().saturating_mul(MILLISECOND))
    }

    fn search_from(&mut self, mut search: KeySearch, since: u64) -> Served {
        search.reads += 1;
        let (Subject { tenant, room, .. }, key) = (self.subject(), search.key);
        let until = if search.is_before_key { key.unix_ms().saturating_mul(MILLISECOND) } else { u64::MAX };
        let question = Question::Rooms(RoomQuery::FindKey { tenant, room, key, since, until });
        self.ask(self.read_before(Step::KeySearch(search), question, &Consistency::default()))
    }

    pub(super) fn continue_key_search(&mut self, mut search: KeySearch, answer: Answer<'_>) -> Served {
        let Answer { head, mut items, .. } = answer;
        let unknown = Err(ErrorCode::KeyTooOld.into());
        if head.error.is_some() {
            return unknown;
        }
        if let Ok(RoomEvent::Message(found)) = RoomEvent::decode(&mut items) {
            let (kind, parent, body) = &search.content;
            if found.erased.is_none() && (found.kind, found.parent, found.body) != (*kind, *parent, body) {
                return Err(Refusal::at(ErrorCode::KeyConflict, found.seq));
            }
            let MessageEvent { index, op, seq, time, epoch, chain, .. } = found;
            let outcome = Outcome { error: None, duplicate: true, index, op, seq, time, epoch, chain };
            return self.reply(&Reply::Commit(self.upstream.id, &outcome));
        }
        search.has_gap |= head.older;
        let since = if head.more {
            if search.reads >= READS_MAX {
                return unknown;
            }
            let is_long = |held: &&Held| matches!(&held.step, Step::KeySearch(search) if search.reads > 2);
            if self.upstream.reads.held().filter(is_long).count() >= LONG_SEARCHES_MAX {
                return Err(ErrorCode::Overloaded.into());
            }
            head.thread[0]
        } else if !search.is_before_key {
            search.is_before_key = true;
            search.key.unix_ms().saturating_sub(KEY_AHEAD_MS).saturating_mul(MILLISECOND)
        } else {
            return if search.has_gap { unknown } else { Err(Refusal::not_committed()) };
        };
        self.search_from(search, since)
    }
}
