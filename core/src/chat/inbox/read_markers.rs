//! Read markers: the query that prepares one, and the command that sets it.

use alloc::vec::Vec;

use crate::chat::answer::{begin, refuse};
use crate::chat::ids::{Position, RoomId, Seq};
use crate::chat::rows::Claim;
use crate::chat::tables::{HAS_NOT_READ, records};
use crate::chat::{Chat, Done, Turn, history};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::wire::chat::{KIND_MESSAGE, Outcome};
use crate::wire::rooms::{Marker, Subject};

/// Resolves a sequence to the counts that a read marker needs. The entry after it gives the number of messages,
/// and the user's own later messages are counted one by one. Those beyond the scan's limit count as unread.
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
    let base = chat.base(id);
    let seq = if seq == u64::MAX { state.head } else { seq.max(state.first - 1) };
    let Some(row) = member.filter(|_| state.role.is_member()).map(|member| member.row) else {
        refuse(chat, ErrorCode::NotMember, None, answer);
        return Ok(());
    };

    if seq > state.head {
        refuse(chat, ErrorCode::PositionAhead, Some(id), answer);
        return Ok(());
    }

    let epoch = chat.room_row(id).epoch;
    let mut marker = Marker { epoch, seq, ordinal: state.ordinal, own: row.own.get() };
    if seq > state.read && seq < state.head {
        let next = base + seq + 1;
        history::scan(chat, id, next, next.max(row.last_own.get()), blocks, |record, entry| {
            let is_message = entry.kind == KIND_MESSAGE;
            if record.seq == next {
                marker.ordinal = entry.seq.saturating_sub(records::others(record) + u64::from(is_message));
            }
            marker.own = marker.own.saturating_sub(u64::from(is_message && entry.author == user));
            true
        })?;
    }

    if let Some(mut page) = begin(chat, None, Some(id), answer) {
        page.put_with(|out| marker.encode(out));
        page.finish(false);
    }
    Ok(())
}

impl Chat {
    /// Moves a member's read marker, never back. The outcome's `seq` is the marker, and its `time` the number of
    /// unread messages.
    pub(in crate::chat) fn mark_read(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        marker: Marker,
        feed: &mut Vec<u8>,
    ) -> Done {
        let id = self.checked_room(turn, subject)?;
        let user = subject.user;
        let actor = self.reader(id, user, false).map_err(|error| turn.refused(error))?;
        let member = self.member(&mut Source::fetched(), id, user);
        let mut member =
            member.filter(|_| actor.role.is_member()).ok_or(turn.refused(ErrorCode::NotMember))?;
        let epoch = self.room_row(id).epoch;
        let before = self.membership(id, Some(&member));

        if marker.epoch != epoch {
            return Err(turn.refused(ErrorCode::EpochMismatch));
        }
        if marker.seq > before.head {
            return Err(Outcome { seq: before.head, ..turn.refused(ErrorCode::PositionAhead) });
        }

        let moves = marker.seq > before.read;
        if moves {
            let seen = marker.ordinal.saturating_add(member.row.own.get().saturating_sub(marker.own));
            member.row.read = (self.base(id) + marker.seq).into();
            member.row.seen = seen.min(before.ordinal).into();
            member.through = Position::NONE;
            self.count_erasures(&mut Source::fetched(), id, user, &mut member);
            member.row.seen = member.row.seen.get().max(before.seen).min(before.ordinal).into();
        }

        if moves || member.row.has(HAS_NOT_READ) {
            self.check_row_space(Claim::Ordinary).map_err(|error| turn.refused(error))?;
            member.row.set(HAS_NOT_READ, false);
            self.store_member(id, user, &member);
        }

        if moves || turn.rules.joining_is_not_reading {
            self.trim_read(id, false);
        }
        if moves {
            self.announce_member(id, user, feed);
        }

        let state = self.membership(id, Some(&member));
        Ok(Outcome { seq: state.read, time: state.unread(), epoch, ..turn.outcome() })
    }

    /// Fetches what [`Self::mark_read`] reads besides the member's own state.
    pub(in crate::chat) fn fetch_marker(&self, source: &mut Source<'_>, id: RoomId, marker: Marker) {
        self.fetch_erasures(source, id, self.entry_at(id, Seq(marker.seq)).position);
        if self.trims_read(id) {
            self.fetch_roster(source, id, true);
        }
    }
}
