//! The command that sets a read marker.

use alloc::vec::Vec;

use crate::chat::ids::{Position, RoomId, Seq};
use crate::chat::rows::Claim;
use crate::chat::tables::HAS_NOT_READ;
use crate::chat::{Chat, Done, NEVER_FULL, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::Outcome;
use crate::wire::rooms::{Marker, ShardEvent, Subject};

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
        let Subject { tenant, room, user } = subject;
        let member = self.member(&mut Source::fetched(), id, user);
        let Some(mut member) = member.filter(|it| it.row.role().is_member()) else {
            return Err(turn.refused(self.reader(id, user, false).err().unwrap_or(ErrorCode::NotMember)));
        };

        // A marker that stays unresolved has no room's epoch.
        let resolved =
            marker.as_unresolved().and_then(|it| self.resolve_marker(turn, id, user, &member.row, it));
        let marker = resolved.unwrap_or(marker);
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
            let seen = seen.saturating_add(self.count_ignored(self.entry_at(id, Seq(marker.seq)), user));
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

        let state = self.membership(id, Some(&member));
        if moves {
            ShardEvent::Member { tenant, room, user, state, may_read: true }.encode(feed).expect(NEVER_FULL);
        }
        Ok(Outcome { seq: state.read, time: state.unread(), epoch, ..turn.outcome() })
    }

    /// Fetches what [`Self::mark_read`] reads besides the member's own state.
    pub(in crate::chat) fn fetch_marker(&self, source: &mut Source<'_>, id: RoomId, marker: Marker) {
        self.fetch_erasures(source, id, self.entry_at(id, Seq(marker.seq)).position);
        self.fetch_ignored(source, self.entry_at(id, Seq(marker.seq)));
        if self.trims_read(id) {
            self.fetch_roster(source, id, true);
        }
    }
}
