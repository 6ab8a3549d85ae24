//! The import of erasures whose entries have expired.
//!
//! Invariant: a copy that has the record of an erasure has no content of that entry, whichever of the two arrives first (I80).

use alloc::vec::Vec;

use super::arrival::Arrival;
use crate::chat::chain;
use crate::chat::ids::RoomId;
use crate::chat::rows::Claim;
use crate::chat::state::{Chat, NEVER_FULL, Turn};
use crate::chat::tables::{CopyState, GlobalRow, Row as _};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::{KIND_ERASURE, Publish};
use crate::wire::global::{EntryId, Fact, Field, IS_ERASED, Item, ItemHead, KIND_STATE};

/// The author of the erasure that a copy writes for a record. A record does not keep the user who erased.
pub(super) const RECORD_AUTHOR: &str = "operator";

impl Chat {
    /// Takes any item of a batch. Returns whether it has added an entry.
    pub(super) fn take_arrival(
        &mut self,
        turn: Turn,
        id: RoomId,
        arrival: &Arrival<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<bool, ErrorCode> {
        let item = arrival.item;
        let has_text = !item.has(IS_ERASED) && !matches!(item.head.kind, KIND_STATE | KIND_ERASURE);
        if turn.rules.global_guarantees {
            if item.is_erasure_record() {
                return self.take_erasure_record(turn, id, arrival, feed);
            }
            if has_text && self.has_erasure_record(&mut Source::fetched(), id, item.id()) {
                return self.take_without_text(turn, id, arrival, feed);
            }
        }
        self.take_item(turn, id, arrival, feed)
    }

    fn take_erasure_record(
        &mut self,
        turn: Turn,
        id: RoomId,
        arrival: &Arrival<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<bool, ErrorCode> {
        let source = &mut Source::fetched();
        let erased = arrival.item.id();
        if arrival.item.author != RECORD_AUTHOR {
            return Err(ErrorCode::BatchInvalid);
        }
        if self.guarantees_immutable(id) || self.has_erasure_record(source, id, erased) {
            return Ok(false);
        }
        if let Some(known) = self.find_entry(source, id, erased) {
            return self.take_again(turn, known, arrival, feed);
        }

        self.check_row_space(Claim::Reserve)?;
        self.record_dropped_erasure(id, erased);
        GlobalRow::at_mut(&mut self.forest, id).gaps |= 1;
        if self.retract_texts(id, erased) {
            GlobalRow::at_mut(&mut self.forest, id).note_retraction();
            self.forest.note_removal();
        }
        Ok(false)
    }

    /// Keeps the record of an erasure that gets no entry here, because the copy lacks its target.
    pub(super) fn record_dropped_erasure(&mut self, id: RoomId, erased: EntryId) {
        let is_new = self.rules().global_guarantees
            && erased.stamp() > 0
            && !self.has_erasure_record(&mut Source::fetched(), id, erased);
        if is_new {
            self.put_erasure_record(id, erased);
            GlobalRow::at_mut(&mut self.forest, id).state_mut().flags |= CopyState::HAS_DROPPED_ERASURES;
        }
    }

    /// A source that starts over may have lost such an erasure. No entry would bring it back, so the peers read the state again.
    pub(super) fn return_dropped_erasures(&mut self, turn: Turn, id: RoomId) {
        let row = GlobalRow::at_mut(&mut self.forest, id);
        if row.state().has(CopyState::HAS_DROPPED_ERASURES) {
            row.state_mut().flags &= !CopyState::HAS_DROPPED_ERASURES;
            row.note_retraction();
            self.notify_relays(turn, id);
        }
    }

    /// Takes an entry from a peer that has yet to learn of its erasure.
    fn take_without_text(
        &mut self,
        turn: Turn,
        id: RoomId,
        arrival: &Arrival<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<bool, ErrorCode> {
        let item = arrival.item;
        let mut facts = Vec::new();
        for fact in item.facts() {
            let text = if matches!(fact.field, Field::Title | Field::Meta | Field::Reaction) {
                ""
            } else {
                fact.text
            };
            Fact { text, ..fact }.encode(&mut facts).expect(NEVER_FULL);
        }

        let digest = chain::salted(&item.head.salt, item.content);
        let head = ItemHead { flags: item.head.flags | IS_ERASED, ..item.head };
        let item = Item { head, content: &digest.0, facts: &facts, ..*item };
        let entry = Publish { body: item.content, ..arrival.entry };

        // The log has the item's text.
        self.forest.note_removal();
        self.take_item(turn, id, &Arrival { item: &item, entry, ..*arrival }, feed)
    }
}
