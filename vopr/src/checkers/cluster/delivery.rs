//! The `cluster-delivery` checker (I61): every acknowledged message is stored once and where its acknowledgement says,
//! and every subscriber gets each entry once and in order, and is at its room's head at the end.

use std::collections::{BTreeMap, BTreeSet};

use io_sim::cluster::record::{ClientEvent, Entry, Record, Snapshot, User};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;

use super::{Checker, Run, require};

type RoomKey = (TenantId, String);

#[derive(Debug, Default)]
pub(super) struct Delivery {
    /// The room and sequence of each acknowledged body.
    acknowledged: BTreeMap<String, (RoomKey, u64)>,
    /// Every entry that some subscriber has received.
    received: BTreeMap<(RoomKey, u64), Entry>,
    /// The last sequence of each subscription. `None` until the edge has said where one from now on begins.
    subscriptions: BTreeMap<(User, String), Option<u64>>,
}

impl Delivery {
    fn on_client(&mut self, user: User, event: &ClientEvent) -> Result<(), String> {
        match event {
            ClientEvent::Acknowledged { room, body, seq } => {
                self.acknowledged.insert(body.clone(), ((user.tenant, room.clone()), *seq));
            }
            ClientEvent::Subscribing { room, after } => {
                self.subscriptions.insert((user, room.clone()), *after);
            }
            ClientEvent::Unsubscribed { room } => {
                self.subscriptions.remove(&(user, room.clone()));
            }
            ClientEvent::Subscribed { room, next } => {
                let last =
                    *self.subscriptions.entry((user, room.clone())).or_default().get_or_insert(next - 1);
                require(last + 1 == *next, || {
                    format!("{user} has {room} up to {last}, but resumes at {next}")
                })?;
            }
            ClientEvent::Received { room, entry, .. } => {
                let (seq, last) =
                    (entry.seq, self.subscriptions.insert((user, room.clone()), Some(entry.seq)).flatten());
                require(last == Some(seq - 1), || {
                    format!("{user} received entry {seq} of {room} after {last:?}")
                })?;
                let first =
                    self.received.entry(((user.tenant, room.clone()), seq)).or_insert_with(|| entry.clone());
                require(first == entry, || {
                    format!("{user} received {entry:?} in {room}, and another user {first:?}")
                })?;
            }
            ClientEvent::Failed { what } => return Err(format!("{user} got a permanent error for {what}")),
            _ => {}
        }
        Ok(())
    }

    fn finish(&self, end: &Snapshot) -> Result<(), String> {
        let stored = |room: &RoomKey, seq: u64| end.rooms.get(room)?.iter().find(|entry| entry.seq == seq);
        for (body, (room, seq)) in &self.acknowledged {
            require(stored(room, *seq).is_some_and(|entry| entry.body == *body), || {
                format!("{body} was acknowledged as entry {seq} of {}, but is not stored there", room.1)
            })?;
        }
        let mut bodies = BTreeSet::new();
        for Entry { body, .. } in end.rooms.values().flatten().filter(|entry| entry.is_message) {
            require(bodies.insert(body), || format!("{body} is stored twice"))?;
            require(self.acknowledged.contains_key(body), || {
                format!("{body} is stored, but was never acknowledged")
            })?;
        }
        for ((room, seq), entry) in &self.received {
            require(stored(room, *seq) == Some(entry), || {
                format!("{entry:?} was delivered in {}, but is not stored", room.1)
            })?;
        }
        self.subscriptions.iter().try_for_each(|((user, room), last)| {
            let head = end
                .rooms
                .get(&(user.tenant, room.clone()))
                .map(|entries| entries.last().map_or(0, |it| it.seq));
            require(head.is_some() && head == *last, || {
                format!("{user} follows {room} and is at {last:?}, but its head is {head:?}")
            })
        })
    }
}

impl Checker for Delivery {
    fn name(&self) -> &'static str {
        "cluster-delivery"
    }

    fn check(&mut self, _: &Run, record: &Record) -> Result<(), String> {
        match record {
            Record::Client(user, event) => self.on_client(*user, event),
            Record::Unsettled { clients, .. } => {
                Err(format!("long after healing, {}", clients.join(", and ")))
            }
            // The login may have failed. Any other permanent error tells the client that its message is not stored.
            Record::StrayRetry(Some(
                ErrorCode::NotConnected | ErrorCode::KeyTooOld | ErrorCode::KeyFromFuture,
            )) => Ok(()),
            Record::StrayRetry(Some(error)) => require(error.entry().temporary, || {
                format!("an acknowledged publish got {error:?} when it was repeated at the wrong shard")
            }),
            Record::End(end) => self.finish(end),
            _ => Ok(()),
        }
    }
}
