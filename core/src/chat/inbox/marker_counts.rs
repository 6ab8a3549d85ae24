//! The *resolution* of a read marker: counting the messages up to it, and the member's own among them.
//!
//! Invariant: later entries do not change these counts, so they may come from a query, from the fetch before an op, or
//! from the state at the command. Whether the shard resolves a marker depends only on the log, never on its blocks.

use crate::chat::answer::{begin, refuse};
use crate::chat::ids::{RoomId, Seq};
use crate::chat::rows::key_of;
use crate::chat::tables::{MemberRow, number, records};
use crate::chat::{Chat, Turn, history};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Blocks;
use crate::store::history::record::Record;
use crate::store::rows::{Bytes, Source, concat};
use crate::wire::chat::{KIND_MESSAGE, MessageEvent};
use crate::wire::codec::Reader;
use crate::wire::rooms::{Marker, UnresolvedMarker};

/// The most entries that an op waits for to resolve one marker. It is part of the rules of release 4.
const FETCHED_MAX: u32 = 64;

/// An op reads only this many entries back from a room's last message, which is also a rule of release 4. Otherwise one
/// user could make commits wait for each block of a long history.
const RECENT_MAX: u64 = 1024;

/// Answers the query for a marker. The user's own messages beyond the scan's limit count as unread, except the last.
pub(crate) fn marker(
    chat: &Chat,
    id: RoomId,
    user: &str,
    seq: u64,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let mut source = Source::new(blocks);
    let member = chat.standing(&mut source, id, user);
    source.check()?;

    let state = chat.membership(id, member.as_ref());
    let seq = if seq == u64::MAX { state.head } else { seq.max(state.first - 1) };
    let Some(row) = member.filter(|_| state.role.is_member()).map(|member| member.row) else {
        refuse(chat, ErrorCode::NotMember, None, answer);
        return Ok(());
    };

    if seq > state.head {
        refuse(chat, ErrorCode::PositionAhead, Some(id), answer);
        return Ok(());
    }

    let mut marker = chat.marker_with_totals(id, &row, seq);
    if chat.marker_needs_history(id, &row, seq) {
        let next = chat.base(id) + seq + 1;
        let mut scanned = next - 1;
        history::scan(chat, id, next, next.max(row.last_own.get()), blocks, |record, entry| {
            subtract_entry(&mut marker, user, record, &entry);
            scanned = record.seq;
            true
        })?;
        marker.own = marker.own.saturating_sub(u64::from(scanned < row.last_own.get()));
    }

    if let Some(mut page) = begin(chat, None, Some(id), answer) {
        page.put_with(|out| marker.encode(out));
        page.finish(false);
    }
    Ok(())
}

/// Corrects a marker's counts for a later entry. The next entry gives the number of messages, and the user's own
/// messages are counted one by one.
fn subtract_entry(marker: &mut Marker, user: &str, record: &Record<'_>, entry: &MessageEvent<'_>) {
    let is_message = entry.kind == KIND_MESSAGE;
    if entry.seq == marker.seq + 1 {
        marker.ordinal = entry.seq.saturating_sub(records::others(record) + u64::from(is_message));
    }
    marker.own = marker.own.saturating_sub(u64::from(is_message && entry.author == user));
}

impl Chat {
    /// Resolves a member's marker during execution. Returns `None` if the edge must send a query.
    pub(super) fn resolve_marker(
        &self,
        turn: Turn,
        id: RoomId,
        user: &str,
        row: &MemberRow,
        wanted: UnresolvedMarker,
    ) -> Option<Marker> {
        let room = self.room_row(id);
        let is_late = wanted.seq.is_none() && turn.now > wanted.deadline;
        if !turn.rules.resolves_markers || room.epoch > wanted.known_op || is_late {
            return None;
        }

        let base = self.base(id);
        let seq = wanted.seq.map_or(room.head - base, |seq| seq.max(self.first(id) - base - 1));
        let mut marker = self.marker_with_totals(id, row, seq);
        if self.marker_needs_history(id, row, seq) {
            let mut counts = Reader::new(self.prefetched.markers.get(&self.marker_key(id, user, seq))?);
            marker.ordinal = counts.u64().ok()?;
            marker.own = counts.u64().ok()?;
        }
        Some(marker)
    }

    /// Fetches what [`Self::resolve_marker`] reads. Even a marker at the head needs this, because an earlier command of
    /// the op may add a message.
    pub(in crate::chat) fn fetch_marker_counts(
        &mut self,
        id: RoomId,
        user: &str,
        row: &MemberRow,
        wanted: UnresolvedMarker,
        blocks: &mut dyn Blocks,
    ) -> Result<(), Unanswered> {
        let seq = wanted.seq.expect("a marker without a sequence has the room's totals");
        let position = self.entry_at(id, Seq(seq)).position.0;
        let moves = row.role().is_member() && position > row.read.get();
        let is_retained = (self.first(id) - 1..=self.room_row(id).head).contains(&position);

        // The edge has counted the entries up to this position.
        let feed_counts = wanted.feed_counts.filter(|_| self.room_row(id).epoch <= wanted.known_op);
        let counted = position.saturating_add(feed_counts.map_or(0, |counts| counts.entries));
        let is_near = row.last_own.get().saturating_sub(counted) <= u64::from(FETCHED_MAX);
        if !(self.rules().resolves_markers && moves && is_retained && is_near) {
            return Ok(());
        }

        let mut marker = self.marker_with_totals(id, row, seq);
        if let Some(counts) = feed_counts {
            marker.ordinal = counts.ordinal;
            marker.own = marker.own.saturating_sub(counts.own);
        }

        let later_entries = self.details(id).last_message.get().saturating_sub(counted);
        if feed_counts.is_some() && row.last_own.get() <= counted + 1 {
            marker.own = marker.own.saturating_sub(u64::from(row.last_own.get() > counted));
        } else if self.has_only_unread_messages(id, row) {
            marker.ordinal -= later_entries;
        } else if later_entries == 1 && position + 1 == self.room_row(id).head {
            // One message has crossed the marker. Before the head, `last_message` may be a guess.
            marker.ordinal -= 1;
            marker.own -= u64::from(row.last_own.get() > position);
        } else if later_entries > RECENT_MAX {
            return Ok(());
        } else if self.marker_needs_history(id, row, seq) {
            let next = counted + 1;
            if wanted.avoids_blocks && !self.forest.is_in_interval(number(&self.forest, id), next) {
                return Ok(());
            }

            let mut entries = history::ascending(self, id, next, next.max(row.last_own.get()), FETCHED_MAX);
            history::read(self, &mut entries, blocks, |record| {
                subtract_entry(&mut marker, user, record, &records::event(&self.forest, record)?);
                Ok(true)
            })?;
        }

        let key = self.marker_key(id, user, seq);
        let counts = concat(&[&marker.ordinal.to_le_bytes(), &marker.own.to_le_bytes()]);
        self.prefetched.markers.insert(key, counts);
        Ok(())
    }

    /// Whether every entry after a member's marker, up to the room's last message, is another user's message.
    fn has_only_unread_messages(&self, id: RoomId, row: &MemberRow) -> bool {
        let entries = self.details(id).last_message.get().saturating_sub(row.read.get());
        row.last_own.get() <= row.read.get() && self.ordinal(id).checked_sub(row.seen.get()) == Some(entries)
    }

    /// A marker with the counts of the whole room.
    fn marker_with_totals(&self, id: RoomId, row: &MemberRow, seq: u64) -> Marker {
        Marker { epoch: self.room_row(id).epoch, seq, ordinal: self.ordinal(id), own: row.own.get() }
    }

    /// Whether a member's marker moves, and has a message after it.
    fn marker_needs_history(&self, id: RoomId, row: &MemberRow, seq: u64) -> bool {
        let position = self.entry_at(id, Seq(seq)).position.0;
        position > row.read.get() && position < self.details(id).last_message.get()
    }

    /// The key of a marker's fetched counts. A later room in the same slot has other positions.
    fn marker_key(&self, id: RoomId, user: &str, seq: u64) -> Bytes {
        key_of(0, self.entry_at(id, Seq(seq)), user.as_bytes())
    }
}
