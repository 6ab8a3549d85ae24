//! The read markers of threads.
//!
//! Invariant: no marker moves back, and a user has markers only while they are a member.

use alloc::vec::Vec;

use crate::chat::ids::{MessageId, RoomId, Seq};
use crate::chat::rows::Claim;
use crate::chat::rows::thread_markers::ThreadMarkers;
use crate::chat::tables::MemberRow;
use crate::chat::{Chat, Done, SECOND, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::attention::{ThreadRead, user_hash};
use crate::wire::chat::Outcome;
use crate::wire::rooms::Subject;

/// Only a thread's last replies count as unread, which bounds the rows that a page or a marker reads.
const REPLIES_COUNTED: u64 = 100;

/// What decides which replies a member has not read.
#[derive(Default)]
pub(super) struct ThreadReader {
    hash: u64,
    joined: u64,
    pub(super) markers: ThreadMarkers,
}

impl Chat {
    pub(super) fn thread_reader(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        user: &str,
        row: &MemberRow,
    ) -> ThreadReader {
        // After a reset of the shard's time, a time of joining in the future would hide all new replies.
        // A state that comes from a checkpoint has no timestamp until its next op.
        let is_credible = |time: &u64| self.timestamp == 0 || *time <= self.timestamp.saturating_add(SECOND);
        let joined = Some(row.joined.get()).filter(is_credible);

        let markers = self.thread_markers(source, id, user);
        ThreadReader { hash: user_hash(user), joined: joined.unwrap_or(0), markers }
    }

    /// The number of other users' replies since the reader joined that follow the marker and are not erased.
    pub(super) fn unread_replies(
        &self,
        source: &mut Source<'_>,
        parent: MessageId,
        reader: &ThreadReader,
    ) -> u8 {
        let id = parent.room;
        let marker = self.entry_at(id, Seq(reader.markers.of(self.seq_of(parent).0))).position;
        let summary = self.summary(source, parent);
        if summary.last_reply <= marker {
            return 0;
        }

        let last_erasure = self.details(id).last_erasure.get();
        let mut unread = 0;
        for reply in self.replies_from(source, parent, summary.replies.saturating_sub(REPLIES_COUNTED) + 1) {
            let message = id.at(reply.position);
            let is_new = reply.position > marker && reply.time > reader.joined && reply.author != reader.hash;
            if is_new && self.is_retained(message) {
                unread +=
                    u8::from(last_erasure < reply.position.0 || !self.is_erased_message(source, message));
            }
        }
        unread
    }

    /// Fetches what [`Self::read_thread`] reads besides the member's row. Earlier commands of the op can only make fewer of
    /// the stored replies unread.
    pub(in crate::chat) fn fetch_thread_marker(
        &self,
        source: &mut Source<'_>,
        subject: Subject<'_>,
        thread: u64,
        seq: Option<u64>,
    ) {
        let Some(id) = self.rooms.find(&self.forest, subject.tenant, subject.room) else { return };
        self.thread_markers(source, id, subject.user);

        let head = self.seq_of(self.newest_entry(id)).0;
        if let Some(seq) = seq.filter(|seq| thread.max(*seq) <= head) {
            let mut reader = ThreadReader::default();
            reader.markers.raise(thread, seq);
            self.unread_replies(source, self.entry_at(id, Seq(thread)), &reader);
        }
    }

    /// Moves a member's marker in a thread. The outcome's `seq` is the marker, and its `time` the number of unread replies.
    pub(in crate::chat) fn read_thread(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        thread: u64,
        seq: Option<u64>,
        feed: &mut Vec<u8>,
    ) -> Done {
        let id = self.checked_room(turn, subject)?;
        let Subject { tenant, room, user } = subject;
        let actor = self.reader(id, user, false).map_err(|error| turn.refused(error))?;
        let member = actor.member.filter(|_| actor.role.is_member());
        let member = member.ok_or_else(|| turn.refused(ErrorCode::NotMember))?;

        let head = self.seq_of(self.newest_entry(id)).0;
        let seq = seq.unwrap_or(head);
        if !(1..=head).contains(&thread) {
            return Err(turn.refused(ErrorCode::ParentUnknown));
        }
        if seq > head {
            return Err(Outcome { seq: head, ..turn.refused(ErrorCode::PositionAhead) });
        }

        let mut reader = self.thread_reader(&mut Source::fetched(), id, user, &member.row);
        let moves = reader.markers.raise(thread, seq);
        if moves {
            self.check_row_space(Claim::Ordinary).map_err(|error| turn.refused(error))?;
            self.put_thread_markers(id, user, &reader.markers);
        }

        // A reply or an erasure that the fetch has not seen is of this op, and so in no block.
        let unread = self.unread_replies(&mut Source::partial(), self.entry_at(id, Seq(thread)), &reader);
        let epoch = self.room_row(id).epoch;
        let marker = ThreadRead { epoch, thread, seq: reader.markers.of(thread), unread: unread.into() };
        if moves {
            marker.encode(tenant, room, user, feed);
        }
        Ok(Outcome { seq: marker.seq, time: marker.unread, epoch, ..turn.outcome() })
    }
}
