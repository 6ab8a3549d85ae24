//! The methods `publish`, `edit` and `erase`.

use super::Call;
use crate::edge::api::{NewMessage, Refusal, Right, Served, message_seq};
use crate::edge::upstream::{Answer, Step};
use crate::errors::ErrorCode;
use crate::wire::chat::{Command as ChatCommand, Erase, KIND_MESSAGE, Key, MessageEvent, Publish};
use crate::wire::rooms::{Action, Change, Subject};

impl Call<'_> {
    pub(crate) fn publish(&mut self, message: NewMessage<'_>) -> Served {
        let NewMessage { key, parent, expect_seq, body, content_type } = message;
        self.check_size(body)?;
        let key = self.key(key);
        let publish = Publish { expect_seq, content_type, body, ..self.entry(key, KIND_MESSAGE, parent) };
        self.submit(Action::Plain(ChatCommand::Publish(publish)))
    }

    pub(crate) fn edit(&mut self, key: Option<Key>, seq: u64, body: &str) -> Served {
        self.check_size(body.as_bytes())?;
        let key = self.key(key);
        self.look_up(Step::Edit { key, seq, body: body.into() }, seq, 1)
    }

    pub(super) fn submit_edit(&mut self, key: Key, seq: u64, body: &[u8], answer: Answer<'_>) -> Served {
        if *intact_message(&answer)?.author != *self.user.name {
            return Err(Refusal::because(ErrorCode::Forbidden, "only its author may edit a message"));
        }
        self.submit_entry(key, seq, body, Change::Edit { epoch: answer.head.epoch, head: answer.head.head })
    }

    /// Erases a message for its author or for a moderator.
    pub(crate) fn erase(&mut self, key: Option<Key>, seq: u64) -> Served {
        let (seq, key) = (message_seq(seq)?, self.key(key));
        self.look_up(Step::Erase { key, seq }, seq, 1)
    }

    pub(super) fn submit_erasure(&mut self, key: Key, seq: u64, answer: Answer<'_>) -> Served {
        let (head, user, room) = (answer.head, self.user, self.room);
        let message = answer.entries().next().filter(|message| message.seq == seq);
        let may_moderate = self.upstream.support.has_rooms() && user.may(room, Right::Manage);
        let (epoch, author, of) = match (head.error, message) {
            // Submit it anyway: the shard knows whether this retries an erasure that committed before retention
            // removed the message.
            (Some(ErrorCode::PositionGone), _) => (0, &*user.name, key),
            (Some(ErrorCode::PositionAhead), _) | (None, None) => {
                return Err(Refusal::at(ErrorCode::PositionAhead, head.head));
            }
            (Some(error), _) => return Err(error.into()),
            (None, Some(it)) if it.author != &*user.name && (!may_moderate || it.kind != KIND_MESSAGE) => {
                return Err(ErrorCode::Forbidden.into());
            }
            (None, Some(it)) if it.kind != KIND_MESSAGE => return Err(ErrorCode::NotErasable.into()),
            (None, Some(message)) => (head.epoch, message.author, message.key),
        };
        let (Subject { tenant, user, .. }, salt) = (self.subject(), self.sample());
        let erase = Erase { tenant, room, user, key, epoch, seq, author, of, salt, now: false };
        let action = if author == erase.user {
            Action::Plain(ChatCommand::Erase(erase))
        } else {
            Action::Moderate(erase)
        };
        self.submit(action)
    }
}

/// The entry that was read, if it is a message that has not been erased.
pub(super) fn intact_message<'a>(answer: &Answer<'a>) -> Result<MessageEvent<'a>, Refusal> {
    match answer.entries().next() {
        Some(message) if message.kind != KIND_MESSAGE => Err(ErrorCode::NotErasable.into()),
        Some(message) if message.erased.is_some() => Err(ErrorCode::MessageErased.into()),
        Some(message) => Ok(message),
        None => Err(Refusal::at(ErrorCode::PositionAhead, answer.head.head)),
    }
}
