//! The checks of a new message or reply.

use alloc::vec::Vec;

use crate::chat::entries::Stored;
use crate::chat::ids::{Position, RoomId};
use crate::chat::rows::Claim;
use crate::chat::tables::records::{COUNTED_CONTENT_TYPE_MAX, name_excess};
use crate::chat::{Chat, Done, Refusal, Turn};
use crate::errors::ErrorCode;
use crate::shard::limits::Limits;
use crate::wire::chat::{CONTENT_TYPE_MAX, KIND_MESSAGE, Outcome, Publish};
use crate::wire::rooms::{Finding, Guard, Role, UnfitParent};

impl Chat {
    pub(in crate::chat) fn publish(
        &mut self,
        turn: Turn,
        publish: &Publish<'_>,
        guard: Option<&Guard<'_>>,
        feed: &mut Vec<u8>,
    ) -> Done {
        turn.check_names(publish.room, publish.user)?;
        check_content(turn, publish, &self.limits)?;

        let id = self.require_room(turn, publish.tenant, publish.room)?;
        if let Some(first) = self.first_result(turn, Some(id), publish) {
            return first;
        }

        let actor = self.writer(turn, id, publish.user).map_err(|error| {
            // A forgotten key may have been committed before the user lost the right to write (H47).
            let may_search = matches!(error, ErrorCode::Muted | ErrorCode::Forbidden | ErrorCode::Blocked)
                && self.check_key(turn, publish) == Err(ErrorCode::KeyTooOld);
            turn.refused(if may_search { ErrorCode::KeyTooOld } else { error })
        })?;

        let room = self.room_row(id);
        let details = self.details(id);
        let head = room.head - details.base.get();
        let refused = |error| Outcome { epoch: room.epoch, ..turn.refused(error) };

        self.check_key(turn, publish).map_err(refused)?;
        if guard.is_some_and(|it| it.mentions_room) && actor.role < Role::Moderator {
            // The edge explains the refusal by the role that it lacks.
            return Err(Outcome { seq: Role::Moderator as u64, ..refused(ErrorCode::Forbidden) });
        }

        let threaded = self.check_parent(turn, id, publish.parent);
        if publish.parent > 0 && matches!(threaded, Ok(()) | Err(ErrorCode::ParentUnknown)) {
            let checked = match guard.map(|guard| guard.finding) {
                Some(Finding::Parent { epoch, is_message }) => {
                    self.check_found_parent(turn, id, publish, epoch, is_message)
                }
                _ => self.check_unread_parent(turn, id, publish),
            };
            checked.map_err(|Refusal(error, seq)| Outcome { seq, ..refused(error) })?;
        }

        threaded.map_err(refused)?;
        if publish.expect_seq.is_some_and(|seq| seq != head) {
            return Err(Outcome { seq: head, ..refused(ErrorCode::ExpectationFailed) });
        }
        self.check_file_space(turn, publish).map_err(refused)?;
        turn.check_bytes().map_err(refused)?;
        self.check_row_space(Claim::Ordinary).map_err(refused)?;
        if details.others.get() > 0 && publish.content_type.len() > COUNTED_CONTENT_TYPE_MAX {
            return Err(refused(ErrorCode::ContentTypeInvalid));
        }
        self.check_basis(id, guard.and_then(|it| it.basis)).map_err(|refusal| refusal.outcome(turn))?;
        self.check_copy(id, publish).map_err(refused)?;

        let uploads = guard.and_then(|it| it.attachments);
        uploads.map_or(Ok(()), |list| self.check_uploads(id, publish, list)).map_err(refused)?;
        let ignoring = self.check_ignoring(turn, id, publish).map_err(refused)?;
        self.pass_slow_mode(turn, id, publish.user, &actor).map_err(|refusal| refusal.outcome(turn))?;

        let stored = Stored { author: actor.member.as_ref(), ..Stored::default() };
        let outcome = self.append_as(turn, publish, stored, id, feed);
        ignoring.inspect(|ignoring| self.ignore(id, publish, ignoring, feed));
        uploads.inspect(|list| self.attach(id, publish, list));
        Ok(outcome)
    }

    /// Checks a parent by what the edge has read of it, because only history has an entry's kind.
    fn check_found_parent(
        &mut self,
        turn: Turn,
        id: RoomId,
        reply: &Publish<'_>,
        epoch: u64,
        is_message: bool,
    ) -> Result<(), Refusal> {
        let room = self.room_row(id);
        let parent = reply.parent.saturating_add(self.base(id));
        let cause = if parent > room.head {
            UnfitParent::Ahead
        } else if parent < self.first(id) {
            UnfitParent::Gone
        } else if epoch != room.epoch {
            return Err(ErrorCode::RoomChanged.into());
        } else if is_message {
            return Ok(());
        } else {
            self.remember_refused_reply(turn, id, reply)?;
            UnfitParent::NoMessage
        };

        Err(Refusal(ErrorCode::ParentUnknown, cause as u64))
    }

    /// Checks a reply from an edge that applies release 2, in which any entry can be a parent.
    fn check_unread_parent(&self, turn: Turn, id: RoomId, reply: &Publish<'_>) -> Result<(), Refusal> {
        if self.was_reply_refused(turn, id, reply) {
            return Err(Refusal(ErrorCode::ParentUnknown, UnfitParent::NoMessage as u64));
        }
        Ok(())
    }

    /// Checks whether a new message may reply to `parent`.
    fn check_parent(&self, turn: Turn, id: RoomId, parent: u64) -> Result<(), ErrorCode> {
        if parent == 0 {
            return Ok(());
        }

        let room = self.room_row(id);
        let parent = parent.saturating_add(self.base(id));
        if !(self.first(id)..=room.head).contains(&parent) {
            return Err(ErrorCode::ParentUnknown);
        }

        self.check_thread_space(turn, id.at(Position(parent)))
    }
}

fn check_content(turn: Turn, publish: &Publish<'_>, limits: &Limits) -> Result<(), Outcome> {
    if publish.kind != KIND_MESSAGE {
        return Err(turn.refused(ErrorCode::KindUnknown));
    }
    if publish.content_type.len() > CONTENT_TYPE_MAX {
        return Err(turn.refused(ErrorCode::ContentTypeInvalid));
    }
    if publish.body.len() + name_excess(publish.user, publish.content_type) > limits.body_max as usize {
        return Err(turn.refused(ErrorCode::BodyTooLarge));
    }
    Ok(())
}
