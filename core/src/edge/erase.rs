//! Erasure of a message by its author.
//!
//! Invariant: the message's author is checked before the erasure enters the log. The state machine cannot check
//! it, because it reads no disk during execution. The earlier check is sufficient because a message's author
//! never changes.

use rand_chacha::rand_core::Rng as _;

use super::Edge;
use super::auth::User;
use super::command::Reading;
use super::reads::{Purpose, Question};
use super::refusal::Refusal;
use super::session::Waiting;
use crate::errors::ErrorCode;
use crate::io::EdgeEffects;
use crate::types::ConnectionId;
use crate::wire::chat::{
    AnswerHead, Command as ChatCommand, Erase, KIND_MESSAGE, Key, MessageEvent, Query, RoomEvent,
};
use crate::wire::codec::Reader;

impl Edge {
    /// Reads the message to be erased. The erasure continues when the answer arrives.
    pub(super) fn erase(
        &mut self,
        connection: ConnectionId,
        id: u64,
        user: &User,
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
        Ok(self.read(connection, Purpose::Erase { id, seq, key }, Question::Chat(query), newest, effects)?)
    }

    /// Continues an erasure with the result of reading the message.
    pub(super) fn erase_what_was_read(
        &mut self,
        connection: ConnectionId,
        (id, seq, key): (u64, u64, Key),
        query: &[u8],
        head: &AnswerHead,
        mut reader: Reader<'_>,
        effects: &mut EdgeEffects,
    ) {
        let message = match RoomEvent::decode(&mut reader) {
            Ok(RoomEvent::Message(message)) if message.seq == seq => Some(message),
            _ => None,
        };
        let refused = self.push_erasure(connection, (id, seq, key), query, head, message.as_ref());
        if let Err(error) = refused {
            let named = if error == ErrorCode::PositionAhead { head.head } else { 0 };
            self.send_error(connection, id, Refusal::at(error, named), effects);
            self.close_if_http(connection, effects);
        }
    }

    fn push_erasure(
        &mut self,
        connection: ConnectionId,
        (id, seq, key): (u64, u64, Key),
        query: &[u8],
        head: &AnswerHead,
        message: Option<&MessageEvent<'_>>,
    ) -> Result<(), ErrorCode> {
        let Ok(Query::History { tenant, room, .. }) = Query::decode(query) else {
            return Err(ErrorCode::Internal);
        };
        let client = self.connections.get(&connection).ok_or(ErrorCode::NotConnected)?;
        let user = client.user.clone().ok_or(ErrorCode::NotConnected)?;
        let (epoch, author, of) = match (head.error, message) {
            // Submit it anyway: the shard knows whether this retries an erasure that committed before retention
            // removed the message.
            (Some(ErrorCode::PositionGone), _) => (0, &*user.name, key),
            (Some(error), _) => return Err(error),
            (None, None) => return Err(ErrorCode::PositionAhead),
            (None, Some(message)) if message.author != &*user.name => return Err(ErrorCode::Forbidden),
            (None, Some(message)) if message.kind != KIND_MESSAGE => return Err(ErrorCode::NotErasable),
            (None, Some(message)) => (head.epoch, message.author, message.key),
        };
        let mut salt = [0; 16];
        self.random.fill_bytes(&mut salt);
        let user = &user.name;
        let erase = Erase { tenant, room, user, key, epoch, seq, author, of, salt, now: false };
        self.submit(connection, id, Waiting::Erase, &ChatCommand::Erase(erase))
    }
}
