//! Erasure of a message by its author or by a moderator.
//!
//! Invariant: the message's author is read before the erasure enters the log. The state machine cannot do that,
//! because it reads no disk during execution. The earlier read is sufficient because a message's author never
//! changes.

use rand_chacha::rand_core::Rng as _;

use super::Edge;
use super::auth::{Right, User};
use super::command::Reading;
use super::managed::Step;
use super::reads::Question;
use super::refusal::Refusal;
use super::session::Waiting;
use crate::errors::ErrorCode;
use crate::io::EdgeEffects;
use crate::types::ConnectionId;
use crate::wire::chat::{AnswerHead, Command as ChatCommand, Erase, KIND_MESSAGE, Key, Query, RoomEvent};
use crate::wire::codec::Reader;
use crate::wire::rooms::Action;

impl Edge {
    /// Reads the message to be erased. The erasure continues when the answer arrives.
    pub(super) fn erase(
        &mut self,
        to: (ConnectionId, u64),
        user: User,
        (room, key, seq): (&str, Option<Key>, u64),
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        if seq == 0 {
            return Err(Refusal::malformed("the first message has seq 1"));
        }
        let key = key.unwrap_or_else(|| self.mint());
        let query = Query::History { tenant: user.tenant, room, from: seq, limit: 1 };
        // Read linearizably: each HTTP command has its own connection, which does not know the client's floor.
        let newest = Reading { linearizable: true, ..Reading::default() };
        self.hold(to, (user, room), Step::Erase { key, seq }, (Question::Chat(query), newest), effects)
    }

    /// Continues an erasure with the result of reading the message.
    pub(super) fn erase_what_was_read(
        &mut self,
        (connection, id): (ConnectionId, u64),
        (user, room): (&User, &str),
        (key, seq): (Key, u64),
        head: &AnswerHead,
        mut reader: Reader<'_>,
    ) -> Result<(), Refusal> {
        let message = match RoomEvent::decode(&mut reader) {
            Ok(RoomEvent::Message(message)) if message.seq == seq => Some(message),
            _ => None,
        };
        let may_moderate = self.has_rooms() && user.may(room, Right::Manage);
        let (epoch, author, of) = match (head.error, message) {
            // Submit it anyway: the shard knows whether this retries an erasure that committed before retention
            // removed the message.
            (Some(ErrorCode::PositionGone), _) => (0, &*user.name, key),
            (Some(ErrorCode::PositionAhead), _) | (None, None) => {
                return Err(Refusal::at(ErrorCode::PositionAhead, head.head));
            }
            (Some(error), _) => return Err(error.into()),
            (None, Some(message))
                if message.author != &*user.name && (!may_moderate || message.kind != KIND_MESSAGE) =>
            {
                return Err(ErrorCode::Forbidden.into());
            }
            (None, Some(message)) if message.kind != KIND_MESSAGE => {
                return Err(ErrorCode::NotErasable.into());
            }
            (None, Some(message)) => (head.epoch, message.author, message.key),
        };
        let mut salt = [0; 16];
        self.random.fill_bytes(&mut salt);
        let erase = Erase {
            tenant: user.tenant,
            room,
            user: &user.name,
            key,
            epoch,
            seq,
            author,
            of,
            salt,
            now: false,
        };
        let action = if author == erase.user {
            Action::Plain(ChatCommand::Erase(erase))
        } else {
            Action::Moderate(erase)
        };
        Ok(self.submit(connection, id, Waiting::Erase, user, action)?)
    }
}
