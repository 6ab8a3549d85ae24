//! Commands that need something from history first, because the state machine reads no disk while it executes.
//!
//! Invariant: what was read either cannot change, like an author, or goes into the command with the epoch and
//! head of the read, so that the shard can tell whether it still holds.

use super::Step;
use super::changes::body_of;
use super::parse::Lookup;
use crate::edge::Edge;
use crate::edge::auth::User;
use crate::edge::command::Reading;
use crate::edge::reads::Question;
use crate::edge::refusal::Refusal;
use crate::edge::session::Waiting;
use crate::errors::ErrorCode;
use crate::io::EdgeEffects;
use crate::types::ConnectionId;
use crate::wire::chat::{AnswerHead, KIND_MESSAGE, MessageEvent, Query, RoomEvent};
use crate::wire::codec::Reader;
use crate::wire::rooms::{Action, Change, Marker, RoomQuery, Subject};

impl Edge {
    pub(super) fn look_up(
        &mut self,
        to: (ConnectionId, u64),
        user: User,
        room: &str,
        lookup: Lookup<'_>,
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let tenant = user.tenant;
        let entries = |from, limit| Question::Chat(Query::History { tenant, room, from, limit });
        let (step, question, linearizable) = match lookup {
            Lookup::Edit { body, .. } if body.len() > self.config.limits.body as usize => {
                return Err(ErrorCode::BodyTooLarge.into());
            }
            Lookup::Edit { key, seq, body } => (
                Step::Edit { key: key.unwrap_or_else(|| self.mint()), seq, body: body.into() },
                entries(seq, 1),
                true,
            ),
            Lookup::React { key, seq, emoji, is_on } => {
                let key = key.unwrap_or_else(|| self.mint());
                (Step::React { key, seq, emoji: emoji.into(), is_on }, entries(seq, 1), true)
            }
            // The epoch keeps a command that is resent from deleting a later room of the same name.
            Lookup::Delete => (Step::Delete, entries(0, 0), true),
            Lookup::Read { seq } => {
                let query = RoomQuery::Marker {
                    tenant,
                    room,
                    seq: seq.map_or(u64::MAX, |seq| seq.min(u64::MAX - 1)),
                };
                (Step::Read, Question::Rooms(query), seq.is_none())
            }
        };
        self.hold(to, (user, room), step, (question, Reading { linearizable, floor: 0 }), effects)
    }

    /// Submits a command whose read has succeeded.
    pub(super) fn submit_looked_up(
        &mut self,
        to: (ConnectionId, u64),
        (user, room): (&User, &str),
        step: &Step,
        head: &AnswerHead,
        mut reader: Reader<'_>,
    ) -> Result<(), Refusal> {
        let (subject, epoch) = (Subject { tenant: user.tenant, room, user: &user.name }, head.epoch);
        match *step {
            Step::Edit { key, seq, ref body } => {
                if *message(head, reader)?.author != *user.name {
                    return Err(Refusal::because(ErrorCode::Forbidden, "only its author may edit a message"));
                }
                let change = Change::Edit { epoch, head: head.head };
                self.submit_entry(to, Waiting::Entry("edit"), (user, room), (key, seq, body), change)
            }
            Step::React { key, seq, ref emoji, is_on } => {
                message(head, reader)?;
                let change = Change::React { epoch, head: head.head, emoji, is_on };
                self.submit_entry(
                    to,
                    Waiting::Entry("react"),
                    (user, room),
                    (key, seq, &body_of(&change)),
                    change,
                )
            }
            Step::Read => {
                let marker = Marker::decode(&mut reader).map_err(|_| ErrorCode::Internal)?;
                Ok(self.submit(to.0, to.1, Waiting::Read, user, Action::Read(subject, marker))?)
            }
            Step::Delete => {
                Ok(self.submit(to.0, to.1, Waiting::Delete, user, Action::Delete(subject, epoch))?)
            }
            _ => Err(ErrorCode::Internal.into()),
        }
    }
}

/// The entry that was read, if it is a message that has not been erased.
fn message<'a>(head: &AnswerHead, mut reader: Reader<'a>) -> Result<MessageEvent<'a>, Refusal> {
    match RoomEvent::decode(&mut reader) {
        Ok(RoomEvent::Message(message)) if message.kind != KIND_MESSAGE => Err(ErrorCode::NotErasable.into()),
        Ok(RoomEvent::Message(message)) if message.erased.is_some() => Err(ErrorCode::MessageErased.into()),
        Ok(RoomEvent::Message(message)) => Ok(message),
        _ => Err(Refusal::at(ErrorCode::PositionAhead, head.head)),
    }
}
