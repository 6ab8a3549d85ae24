//! An interner for observed messages, so that one seen by many users, pages and replicas is stored once.
//!
//! Invariant: messages are shared only if every field is equal. Most comparisons then reduce to pointer
//! equality, and a message that differs anywhere stays distinct.

use std::collections::BTreeMap;
use std::sync::Arc;

use tigerchat_core::wire::entry::Digest;

use crate::observe::history::{SeenMessage, What};
use crate::workload::{client_codec, tenants};
use crate::world::World;

/// The interned messages of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interner {
    /// The last message seen with each chain digest. Two share a digest only across an erasure or through a
    /// bug.
    known: BTreeMap<Digest, Arc<SeenMessage>>,
    /// Parsed message pushes and their ops, by payload. Every subscriber of a room receives the same bytes.
    pushes: BTreeMap<Arc<[u8]>, (u64, Arc<SeenMessage>)>,
}

impl Interner {
    /// Returns the interned copy of a message.
    pub(crate) fn share(&mut self, message: SeenMessage) -> Arc<SeenMessage> {
        match self.known.get(&message.chain) {
            Some(known) if **known == message => known.clone(),
            _ => {
                let message = Arc::new(message);
                self.known.insert(message.chain, message.clone());
                message
            }
        }
    }

    /// The op and message of an earlier push with exactly this payload.
    pub(crate) fn lookup(&self, payload: &[u8]) -> Option<(u64, Arc<SeenMessage>)> {
        self.pushes.get(payload).cloned()
    }

    pub(crate) fn insert(&mut self, payload: &[u8], op: u64, message: SeenMessage) -> Arc<SeenMessage> {
        let message = self.share(message);
        self.pushes.insert(payload.into(), (op, message.clone()));
        message
    }
}

impl World<'_> {
    pub(crate) fn on_push(&mut self, user: usize, push: client_codec::Push<'_>, payload: &[u8]) {
        let room = tenants::qualified(self.users.users[user].tenant, push.room);
        if let Some(message) = push.event {
            let op = message.op;
            let message = self.users.interner.insert(payload, op, message.seen(&room));
            self.on_message(user, op, message);
        } else if let Some(change) = push.presence {
            self.on_presence_change(user, room, change);
        } else if let Some(count) = push.presence_count {
            self.on_presence_count(user, room, count);
        } else if push.live.is_some() {
            self.on_live(user, room);
        } else if push.resync.is_some() {
            self.end_subscription(user, room);
        }
    }

    pub(crate) fn on_message(&mut self, user: usize, op: u64, message: Arc<SeenMessage>) {
        self.note_op(user, op);
        self.users.erasers.delivered(&message);
        let one = &mut self.users.users[user];
        if let Some(it) = one.subscriptions.get_mut(&message.room) {
            it.next = message.seq + 1;
        }
        let user = one.id;
        self.observe(What::Delivered { user, message });
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::wire::chat::Key;

    use super::*;

    fn message(seq: u64) -> SeenMessage {
        SeenMessage {
            room: "general".into(),
            epoch: 1,
            seq,
            time: seq,
            author: "alice".into(),
            key: Key([7; 16]),
            kind: 1,
            parent: 0,
            thread_seq: 0,
            content_type: "text/plain".into(),
            salt: [5; 16],
            chain: Digest::of(&seq.to_le_bytes()),
            erased: None,
            body: b"Hello".to_vec(),
        }
    }

    #[test]
    fn equal_messages_are_shared_and_a_forged_one_is_distinct() {
        let mut interner = Interner::default();
        let first = interner.share(message(1));
        assert!(Arc::ptr_eq(&first, &interner.share(message(1))));
        let forged = interner.share(SeenMessage { body: b"hello".to_vec(), ..message(1) });
        assert_eq!((&forged.body[..], &first.body[..]), (&b"hello"[..], &b"Hello"[..]));
        assert_eq!(*interner.share(message(1)), *first);
    }

    #[test]
    fn a_push_is_identified_by_all_its_bytes() {
        let mut interner = Interner::default();
        let pushed = interner.insert(b"a push", 7, message(1));
        let (op, again) = interner.lookup(b"a push").expect("it came before");
        assert!(op == 7 && Arc::ptr_eq(&pushed, &again));
        assert_eq!((interner.lookup(b"a pusH"), interner.lookup(b"a pus")), (None, None));
    }
}
