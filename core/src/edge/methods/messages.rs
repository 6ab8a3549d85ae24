//! The methods `publish`, `edit` and `erase`.

use super::Call;
use crate::edge::api::{Mentions, NewMessage, Refusal, Right, Served, message_seq};
use crate::edge::upstream::{Answer, Step};
use crate::errors::ErrorCode;
use crate::wire::chat::{
    Command as ChatCommand, Erase, KIND_ERASURE, KIND_MESSAGE, Key, MessageEvent, Publish,
};
use crate::wire::people::REPORTS;
use crate::wire::rooms::{
    Action, Change, Finding, Guard, KIND_EDIT, KIND_HANDSHAKE, KIND_REACTION, Subject, UnfitParent, Variant,
};

pub(super) const AUTHOR_ONLY: &str = "only its author may edit a message";
pub(super) const MODERATORS_ONLY: &str =
    "erasing this entry needs a moderator whose token has the right `manage`";

impl Call<'_> {
    pub(crate) fn publish(
        &mut self,
        message: NewMessage<'_>,
        [mentions, attachments]: [Option<&[u8]>; 2],
    ) -> Served {
        let NewMessage { key, parent, expect_seq, body, content_type, mentions_room } = message;
        if mentions_room {
            self.require_attention()?;
        }

        self.check_size(body)?;
        let key = self.key(key);
        let publish = Publish { expect_seq, content_type, body, ..self.entry(key, KIND_MESSAGE, parent) };
        self.submit(
            Action::Plain(ChatCommand::Publish(publish)),
            Guard { mentions, mentions_room, attachments, ..self.guard() },
        )
    }

    pub(crate) fn edit(&mut self, key: Option<Key>, seq: u64, body: &str, mentions: Mentions) -> Served {
        self.check_size(body.as_bytes())?;
        self.look_up(Step::Edit { key, seq, body: body.into(), mentions }, seq, 1)
    }

    pub(super) fn submit_edit(
        &mut self,
        key: Option<Key>,
        (seq, body, mentions): (u64, &[u8], Option<&[u8]>),
        answer: Answer<'_>,
    ) -> Served {
        let found =
            self.intact_message(&answer).and_then(|message| match *message.author == *self.user.name {
                true => Ok(Finding::Nothing),
                false => Err(Refusal::because(ErrorCode::Forbidden, AUTHOR_ONLY)),
            });
        let (epoch, head) = if found.is_ok() { (answer.head.epoch, answer.head.head) } else { (0, 0) };
        let guard = Guard { mentions, ..self.guard_after_read(found, key)? };
        self.submit_entry(key, (seq, body), Change::Edit { epoch, head }, guard)
    }

    /// Erases an entry for its author or for a moderator.
    pub(crate) fn erase(&mut self, key: Option<Key>, seq: u64) -> Served {
        let seq = message_seq(seq)?;
        self.look_up(Step::Erase { key, seq }, seq, 1)
    }

    pub(super) fn submit_erasure(&mut self, given: Option<Key>, seq: u64, answer: Answer<'_>) -> Served {
        let (key, salt, Subject { tenant, room, user }) = (self.key(given), self.sample(), self.subject());
        let mut erase =
            Erase { tenant, room, user, key, epoch: 0, seq, author: user, of: key, salt, now: false };
        let mut is_own = true;
        let found = match self.entry_read(&answer) {
            // Submit it anyway: the shard knows whether this retries an erasure that committed before retention
            // removed the message.
            Err(Refusal { error: ErrorCode::PositionGone, .. }) => Ok(Finding::Nothing),
            Err(refusal) => Err(refusal),
            Ok(entry) => {
                (erase.epoch, erase.author, erase.of) = (answer.head.epoch, entry.author, entry.key);
                is_own = entry.author == user
                    && (is_authors_text(entry.kind) || !self.upstream.support.rules().erases_any_text);
                self.check_erasable(&entry, is_own)
            }
        };
        let action = if is_own { Action::Plain(ChatCommand::Erase(erase)) } else { Action::Moderate(erase) };

        // This saves the shard's demand for a withdrawal, and also covers a room whose mark a fork has lost.
        let withdraws = self.user.is_admin && room != REPORTS && self.quotes_reports();
        let variant = withdraws.then_some(Variant::WithdrawsQuotes);
        self.submit(action, Guard { variant, ..self.guard_after_read(found, given)? })
    }

    /// The shard checks the user's role.
    fn check_erasable(&self, entry: &MessageEvent<'_>, is_own: bool) -> Result<Finding, Refusal> {
        let (support, may_manage) = (&self.upstream.support, self.user.may(self.room, Right::Manage));
        let is_erasable = entry.kind == KIND_MESSAGE
            || (support.rules().erases_any_text && !matches!(entry.kind, KIND_ERASURE | KIND_HANDSHAKE));
        match (is_own, is_erasable) {
            (true, false) => Err(ErrorCode::NotErasable.into()),
            (false, false) if support.rules().erases_any_text && may_manage => {
                Err(ErrorCode::NotErasable.into())
            }
            (false, false) => Err(ErrorCode::Forbidden.into()),
            (false, true) if !support.has_rooms() || !may_manage => {
                Err(Refusal::because(ErrorCode::Forbidden, MODERATORS_ONLY))
            }
            _ => Ok(if support.rules().guards { Finding::of(entry) } else { Finding::Nothing }),
        }
    }

    pub(super) fn entry_read<'a>(&self, answer: &Answer<'a>) -> Result<MessageEvent<'a>, Refusal> {
        self.check_answer(answer)?;
        let entry = answer.entries().next().map(|it| it.message);
        let entry = entry.ok_or(Refusal::at(ErrorCode::PositionAhead, answer.head.head))?;

        // A fork gives the sequence of a lost entry to another one, which the client does not mean.
        if self.conditions.kept_op.is_some_and(|kept| entry.op > kept) {
            return Err(Refusal::at(ErrorCode::PositionRetracted, entry.seq));
        }
        Ok(entry)
    }

    /// The entry that was read, if it is a message that has not been erased.
    pub(super) fn intact_message<'a>(&self, answer: &Answer<'a>) -> Result<MessageEvent<'a>, Refusal> {
        match self.entry_read(answer)? {
            message if message.kind != KIND_MESSAGE => Err(ErrorCode::NotErasable.into()),
            message if message.erased.is_some() => Err(ErrorCode::MessageErased.into()),
            message => Ok(message),
        }
    }
}

/// Whether the author of this kind of entry needs no role to erase it.
fn is_authors_text(kind: u8) -> bool {
    matches!(kind, KIND_MESSAGE | KIND_ERASURE | KIND_EDIT | KIND_REACTION)
}

/// The cause that the outcome of a refused reply has in its `seq`.
pub(super) fn explain_parent(seq: u64) -> Option<&'static str> {
    let causes = [
        (UnfitParent::Ahead, "the parent is beyond the head of the room"),
        (UnfitParent::Gone, "retention has removed the parent"),
        (UnfitParent::NoMessage, "the parent is an entry of another kind than a message"),
    ];
    causes.into_iter().find(|(unfit, _)| *unfit as u64 == seq).map(|(_, cause)| cause)
}
