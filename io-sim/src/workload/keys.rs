//! Idempotency keys that are used more than once.
//!
//! A key is scoped to a tenant, a room and a user. A *borrowed* key repeats one from another scope, and must
//! work like a new one. A *conflicting* call repeats one in its own scope with other content, and at most one
//! of the two may be stored.

use tigerchat_core::wire::chat::Key;

use crate::observe::history::CallId;
use crate::workload::tenants;
use crate::workload::users::{Message, Request, Users};
use crate::world::random::{Ppm, Random};

/// The share of publishes that borrow the last key of the same user name and room name in another tenant.
const FROM_TWIN: Ppm = 600_000;
/// The share that borrow the last key of any other scope.
const FROM_ANY: Ppm = 30_000;
/// The share of runs with conflicting calls, and of the calls in such a run.
const WITH_CONFLICTS: Ppm = 500_000;
const CONFLICTS: Ppm = 20_000;

/// The generator of repeated keys.
#[derive(Debug)]
pub(crate) struct Keys {
    random: Random,
    conflicts: Ppm,
    /// Each user's last new key with its room, until it is borrowed.
    last: Vec<Option<(String, Key)>>,
    /// Some key was borrowed from another tenant.
    pub(crate) crossed_tenants: bool,
}

impl Keys {
    pub(crate) fn new(seed: u64, users: usize) -> Self {
        let mut random = Random::new(seed, "keys", 0);
        let conflicts = if random.chance(WITH_CONFLICTS) { CONFLICTS } else { 0 };
        Self { random, conflicts, last: vec![None; users], crossed_tenants: false }
    }
}

impl Users {
    /// The key of a user's next publish: `new`, or sometimes a borrowed one.
    pub(crate) fn key_for(&mut self, user: usize, room: &str, new: Key) -> Key {
        let Self { keys: Keys { random, last, crossed_tenants, .. }, users, .. } = self;
        let is_twin = |other: &usize| {
            let is_same_room = |(of, _): &(String, Key)| tenants::split(of).1 == tenants::split(room).1;
            *other != user && users[*other].name == users[user].name && last[*other].iter().any(is_same_room)
        };
        let twin = (0..last.len()).find(is_twin).filter(|_| random.chance(FROM_TWIN));
        *crossed_tenants |= twin.is_some();
        let lender = twin.or_else(|| random.chance(FROM_ANY).then(|| random.index(last.len())));
        let borrowed = lender.and_then(|lender| last[lender].take_if(|(of, _)| lender != user || of != room));
        if let Some((_, key)) = borrowed {
            return key;
        }
        last[user] = Some((room.to_owned(), new));
        new
    }

    /// Sometimes chooses a conflicting publish as a user's next call. It races with a call in flight, or
    /// follows an acknowledged one.
    pub(crate) fn some_conflict(&mut self, user: usize) -> Option<Request> {
        if !self.keys.random.chance(self.keys.conflicts) {
            return None;
        }
        let (call, kind) = (CallId(self.next_call), self.keys.random.below(3));
        let mut message = if kind == 0 {
            self.last_publish_in_flight(user)?.clone()
        } else {
            let remembered = &self.users[user].remembered;
            remembered.get(self.keys.random.index(remembered.len().max(1)))?.clone()
        };
        if kind == 1 {
            message.parent = u64::from(message.parent == 0);
        } else {
            // Only the end of the text differs, just before the closing quote and brace.
            let end = message.body.len() - 2;
            message.body.splice(end..end, format!("!{}", call.0).into_bytes());
        }
        Some(Request::Publish(Message { call, ..message }))
    }
}
