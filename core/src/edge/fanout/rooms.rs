//! The rooms that this edge's clients subscribe to.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use litemap::LiteMap;

use super::markers::{MarkerLog, Markers};
use super::passes::{Passes, RoomQueue};
use super::presence::{Presence, RoomPresence};
use super::recent::{RecentMessages, Trail};
use super::summaries::{Summaries, SummaryTimers};
use crate::edge::connections::Connection;
use crate::edge::cursors::Subscription;
use crate::types::{ConnectionId, ShardId, TenantId};
use crate::wire::attention::Mentioned;
use crate::wire::chat::MessageEvent;
use crate::wire::filter::FilterKey;

#[derive(Debug)]
pub(crate) struct Room {
    pub(super) tenant: TenantId,
    pub(super) name: Arc<str>,
    pub(super) shard: ShardId,
    /// The epoch and sequence of the last entry seen on the feed.
    pub(super) epoch: u64,
    pub(super) seen: u64,
    pub(super) subscribers: Vec<ConnectionId>,
    pub(super) presence: RoomPresence,
    /// The number of subscribers that get presence pushes.
    pub(super) presence_followers: u32,
    /// It exists once a subscriber has asked for counts of reactions.
    pub(super) summaries: Option<Box<Summaries>>,
    /// It exists once a subscriber has asked for them.
    pub(super) markers: Option<Box<MarkerLog>>,
    /// The users whom its next entry mentions.
    pub(super) mentioned: Option<Box<Mentioned>>,
    /// It exists once the room has had more subscribers than one slice.
    pub(super) queue: Option<Box<RoomQueue>>,
    pub(super) trail: Option<Trail>,
}

impl Room {
    /// Notes an entry on the feed.
    pub(super) fn see(&mut self, message: &MessageEvent<'_>) {
        (self.epoch, self.seen) = (self.epoch, self.seen).max((message.epoch, message.seq));
    }
}

/// All rooms with subscribers. A room keeps its index as long as it has any.
#[derive(Debug, Default)]
pub(crate) struct Rooms {
    index: LiteMap<TenantId, BTreeMap<Arc<str>, usize>>,
    list: Vec<Option<Room>>,
    free: Vec<usize>,
    pub(super) presence: Presence,
    pub(super) markers: Markers,
    pub(super) summary_timers: SummaryTimers,
    pub(super) passes: Passes,
    pub(super) recent: RecentMessages,
    /// A reusable buffer for the frames of a burst.
    pub(super) scratch: Vec<u8>,
    subscriptions: u64,
    /// At index `n`, the number of connections that have more than `n` subscriptions. Has no trailing zero.
    with_more_than: Vec<u32>,
}

impl Rooms {
    /// The index of a shard's room, if it has subscribers.
    pub(crate) fn find_on(&self, shard: ShardId, tenant: TenantId, name: &str) -> Option<usize> {
        self.find(tenant, name).filter(|at| self.get(*at).is_some_and(|room| room.shard == shard))
    }

    /// A client's subscription to a room.
    pub(crate) fn subscription<'a>(&self, client: &'a Connection, name: &str) -> Option<&'a Subscription> {
        client.cursors.of(self.find(client.user()?.tenant, name)?)
    }

    pub(crate) fn name(&self, room: usize) -> Arc<str> {
        self.get(room).map(|room| room.name.clone()).unwrap_or_default()
    }

    /// What a shard's feed must pass for its rooms.
    pub(crate) fn keys(&self, shard: ShardId) -> impl Iterator<Item = FilterKey> {
        let rooms = self.list.iter().flatten().filter(move |room| room.shard == shard);
        rooms.map(|room| FilterKey::room(room.tenant, &room.name))
    }

    /// The indexes of a tenant's rooms on a shard.
    pub(crate) fn on(&self, shard: ShardId, tenant: TenantId) -> Vec<usize> {
        (0..self.list.len())
            .filter(|at| self.get(*at).is_some_and(|it| (it.shard, it.tenant) == (shard, tenant)))
            .collect()
    }

    pub(crate) fn subscriptions(&self) -> u64 {
        self.subscriptions
    }

    pub(crate) fn find(&self, tenant: TenantId, name: &str) -> Option<usize> {
        self.index.get(&tenant)?.get(name).copied()
    }

    pub(super) fn get(&self, room: usize) -> Option<&Room> {
        self.list.get(room)?.as_ref()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (usize, &mut Room)> {
        self.list.iter_mut().enumerate().filter_map(|(at, room)| Some((at, room.as_mut()?)))
    }

    pub(super) fn get_mut(&mut self, room: usize) -> Option<&mut Room> {
        self.list.get_mut(room)?.as_mut()
    }

    /// `op` is the last op of which the feed has delivered any event.
    pub(super) fn find_or_make(&mut self, tenant: TenantId, name: &str, shard: ShardId, op: u64) -> usize {
        if let Some(room) = self.find(tenant, name) {
            return room;
        }
        let (name, presence) = (Arc::<str>::from(name), RoomPresence::new(op));
        let room = Room {
            tenant,
            name: name.clone(),
            shard,
            epoch: 0,
            seen: 0,
            subscribers: Vec::new(),
            presence,
            presence_followers: 0,
            summaries: None,
            markers: None,
            mentioned: None,
            queue: None,
            trail: None,
        };
        let at = self.free.pop().unwrap_or(self.list.len());
        if at == self.list.len() {
            self.list.push(None);
        }
        self.list[at] = Some(room);
        self.index.entry(tenant).or_default().insert(name, at);
        at
    }

    /// The number of subscriptions of the connection that has the most.
    pub(crate) fn most_subscriptions(&self) -> usize {
        self.with_more_than.len()
    }

    /// Adds a subscriber that has `others` subscriptions already, and returns its slot.
    pub(super) fn enter(&mut self, at: usize, connection: ConnectionId, others: usize) -> usize {
        if others == self.with_more_than.len() {
            self.with_more_than.push(0);
        }
        self.with_more_than[others] += 1;
        self.subscriptions += 1;
        let subscribers = &mut self.get_mut(at).expect("the room exists").subscribers;
        subscribers.push(connection);
        subscribers.len() - 1
    }

    /// Removes a subscriber, and the room with its last one. Returns the subscriber that now has the slot. Does
    /// not report presence.
    pub(super) fn leave(&mut self, at: usize, slot: usize, others: usize) -> Option<ConnectionId> {
        self.with_more_than[others] -= 1;
        self.with_more_than.pop_if(|count| *count == 0);
        self.subscriptions -= 1;
        let room = self.get_mut(at).expect("it has a subscriber");
        room.subscribers.swap_remove(slot);
        let moved = room.subscribers.get(slot).copied();
        if room.subscribers.is_empty() {
            let room = self.list[at].take().expect("looked at");
            if let Some(names) = self.index.get_mut(&room.tenant) {
                names.remove(&room.name);
            }
            if let Some(queue) = &room.queue {
                self.passes.forget(at, queue);
            }
            self.free.push(at);
        }
        moved
    }
}
