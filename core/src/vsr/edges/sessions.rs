//! Edge sessions: in-order, at-most-once execution of an edge's requests, with a cache of recent replies.
//!
//! Sessions are replicated state: they change only through executed ops and are part of every checkpoint
//! (H44). Their number is bounded, and a new edge is refused while all are in use. An op ends a silent
//! edge's session when its lease expires, or sooner if a new edge needs the slot. That is safe because each
//! message has an idempotency key, which the chat state keeps (H45).

use alloc::vec;
use alloc::vec::Vec;

use super::limit::EDGES_MAX;
use crate::wire::codec::{Malformed, Reader};

// Names that release 0.1.0 published.
#[doc(hidden)]
pub use crate::wire::flags::eviction::SESSIONS_FULL as NO_ROOM;

/// A reply, kept in case its request is retried.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredReply {
    /// The request number; zero if the slot is unused.
    pub number: u64,
    pub op: u64,
    /// Digest of the request that it answers (H46).
    pub digest: u128,
    pub outcomes: Vec<u8>,
}

/// One edge's session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    pub client: u64,
    /// The op that registered it.
    pub session: u64,
    /// Number of the last executed request.
    pub number: u64,
    /// The op of the last executed request. Among silent sessions, the least recently used is evicted
    /// first.
    pub used: u64,
    replies: Vec<StoredReply>,
}

impl Session {
    /// The reply to a request of this session, if it is still kept.
    #[must_use]
    pub fn reply(&self, number: u64) -> Option<&StoredReply> {
        let at = usize::try_from(number % self.replies.len() as u64).expect("below the window");
        self.replies.get(at).filter(|reply| reply.number == number && number > 0)
    }

    /// Records the execution of the next request. `outcomes` is copied into a reused buffer.
    pub(in crate::vsr) fn executed(&mut self, number: u64, op: u64, digest: u128, outcomes: &[u8]) {
        assert_eq!(number, self.number + 1, "requests are executed in order");
        (self.number, self.used) = (number, op);
        let at = usize::try_from(number % self.replies.len() as u64).expect("below the window");
        let reply = &mut self.replies[at];
        (reply.number, reply.op, reply.digest) = (number, op, digest);
        reply.outcomes.clear();
        reply.outcomes.extend_from_slice(outcomes);
    }
}

/// All sessions of a shard, in the order of their registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sessions {
    /// The limit of `format`.
    first_limit: u16,
    limit: u16,
    window: usize,
    list: Vec<Session>,
}

impl Sessions {
    #[must_use]
    pub fn new(max: u16, window: u8) -> Self {
        let limit = max.max(1);
        Self { first_limit: limit, limit, window: usize::from(window.max(1)), list: Vec::new() }
    }

    /// The maximum number of sessions.
    #[must_use]
    pub fn limit(&self) -> u16 {
        self.limit
    }

    /// A lower value has no effect: two operators' requests may be in the log at once.
    pub(in crate::vsr) fn raise_limit(&mut self, limit: u16) {
        self.limit = self.limit.max(limit);
    }

    #[must_use]
    pub fn window(&self) -> u64 {
        self.window as u64
    }

    pub fn iter(&self) -> impl Iterator<Item = &Session> {
        self.list.iter()
    }

    #[must_use]
    pub fn of_client(&self, client: u64) -> Option<&Session> {
        self.list.iter().find(|session| session.client == client)
    }

    pub(in crate::vsr) fn of_client_mut(&mut self, client: u64) -> Option<&mut Session> {
        self.list.iter_mut().find(|session| session.client == client)
    }

    /// Whether a session must end before another can be registered.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.list.len() >= usize::from(self.limit)
    }

    pub(in crate::vsr) fn register(&mut self, client: u64, op: u64) {
        assert!(!self.is_full() && self.of_client(client).is_none());
        let replies = vec![StoredReply::default(); self.window];
        self.list.push(Session { client, session: op, number: 0, used: op, replies });
    }

    /// Ends a session. Returns false if it does not exist.
    pub(in crate::vsr) fn remove(&mut self, client: u64, session: u64) -> bool {
        let before = self.list.len();
        self.list.retain(|one| (one.client, one.session) != (client, session));
        self.list.len() < before
    }

    pub(in crate::vsr) fn encode(&self, out: &mut Vec<u8>) {
        let count = u32::try_from(self.list.len()).expect("bounded");
        out.extend_from_slice(&count.to_le_bytes());
        for session in &self.list {
            for field in [session.client, session.session, session.number, session.used] {
                out.extend_from_slice(&field.to_le_bytes());
            }
            for reply in &session.replies {
                out.extend_from_slice(&reply.number.to_le_bytes());
                out.extend_from_slice(&reply.op.to_le_bytes());
                out.extend_from_slice(&reply.digest.to_le_bytes());
                let len = u32::try_from(reply.outcomes.len()).expect("bounded");
                out.extend_from_slice(&len.to_le_bytes());
                out.extend_from_slice(&reply.outcomes);
            }
        }

        if self.limit > self.first_limit {
            out.extend_from_slice(&self.limit.to_le_bytes());
        }
    }

    /// Replaces all sessions with the output of [`Self::encode`], which must have had the same sizes of `format`.
    pub(in crate::vsr) fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let count = reader.u32()? as usize;
        if count > usize::from(self.first_limit.max(EDGES_MAX)) {
            return Err(Malformed);
        }
        self.list.clear();
        for _ in 0..count {
            let (client, session, number, used) =
                (reader.u64()?, reader.u64()?, reader.u64()?, reader.u64()?);
            let mut replies = Vec::with_capacity(self.window);
            for _ in 0..self.window {
                let (number, op, digest) = (reader.u64()?, reader.u64()?, reader.u128()?);
                replies.push(StoredReply { number, op, digest, outcomes: reader.long()?.to_vec() });
            }
            self.list.push(Session { client, session, number, used, replies });
        }

        self.limit = if reader.is_empty() { self.first_limit } else { reader.u16()? };
        if self.limit < self.first_limit || count > usize::from(self.limit) { Err(Malformed) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn h44_replies_survive_a_checkpoint_and_h46_name_their_request() {
        let mut sessions = Sessions::new(3, 2);
        sessions.register(10, 1);
        for number in 1..=3 {
            sessions.of_client_mut(10).unwrap().executed(number, 4 + number, u128::from(number), b"outcome");
        }
        let mut bytes = Vec::new();
        sessions.encode(&mut bytes);
        let mut again = Sessions::new(3, 2);
        again.decode(&mut Reader::new(&bytes)).unwrap();
        assert_eq!(again, sessions);
        let session = again.of_client(10).unwrap();
        assert_eq!(session.reply(3).unwrap().digest, 3);
        assert_eq!(session.reply(1), None, "the window has moved on");
        assert_eq!(session.reply(4), None, "not executed yet");
        sessions.register(11, 9);
        assert_eq!(sessions.of_client(11).unwrap().reply(0), None, "it has no number");
    }
}
