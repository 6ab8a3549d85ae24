//! The entries of the applications' rooms, as any replica executes them.
//!
//! An entry is known by its chain value, so each side of a fork is reported once, and a split changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use tigerchat_core::chat::{Chat, RoomView};
use tigerchat_core::types::ShardId;

use super::{ROOMS, TENANT};
use crate::observe::history::sessions::SessionEvent;
use crate::observe::history::teams::{Entry, TeamEvent};
use crate::observe::observer::read_room;
use crate::workload::inspection::appended;
use crate::world::World;
use crate::world::network::Place;

pub(super) type Firsts = BTreeMap<&'static str, u64>;

#[derive(Default)]
pub(super) struct Rooms {
    /// The op at which each replica was last inspected.
    inspected: BTreeMap<Place, u64>,
    /// The end of each room at a replica's last inspection.
    ends: BTreeMap<(Place, &'static str), RoomEnd>,
    /// By name and epoch.
    known: BTreeMap<(&'static str, u64), Incarnation>,
    chains: BTreeSet<[u8; 32]>,
    /// The entries of each room's newest incarnation, from which steps choose their targets.
    entries: BTreeMap<&'static str, Vec<Entry>>,
}

struct RoomEnd {
    epoch: u64,
    head: u64,
}

#[derive(Default)]
struct Incarnation {
    first: u64,
    /// The shards that have it, each with an op at which it did.
    shards: BTreeMap<ShardId, u64>,
    is_deleted: bool,
}

impl Rooms {
    pub(super) fn entries(&self, room: &str) -> &[Entry] {
        self.entries.get(room).map_or(&[], Vec::as_slice)
    }

    /// The oldest retained entry of each room in which retention has removed any.
    pub(super) fn firsts(&self) -> Firsts {
        let mut firsts = Firsts::new();
        for ((name, _), known) in self.known.iter().filter(|(_, known)| known.first > 1) {
            firsts.entry(name).and_modify(|first| *first = known.first.max(*first)).or_insert(known.first);
        }
        firsts
    }

    fn inspect(&mut self, world: &World<'_>, place: Place) -> Vec<TeamEvent> {
        let mut events = Vec::new();
        let Some(replica) = world.replica(place) else { return events };
        let state = replica.observe();
        if state.state_lost || self.inspected.insert(place, state.commit) == Some(state.commit) {
            return events;
        }

        let shard = world.shard_at(place);
        let chat = replica.machine();
        for name in ROOMS {
            let room = chat.room(TENANT, name);
            events.extend(self.find_unobserved(place, name, room.as_ref()));

            let Some(room) = room else { continue };
            if room.first <= room.head && !self.chains.contains(&room.chain.0) {
                events.extend(self.read_new_entries(world, shard, chat, name));
            }
            events.extend(self.note_room(name, &room, shard, state.commit));
        }
        events.extend(self.find_deletions(world, shard, chat, state.commit));
        events
    }

    /// The positions after a replica's previous head that it has removed since.
    fn find_unobserved(
        &mut self,
        place: Place,
        name: &'static str,
        room: Option<&RoomView<'_>>,
    ) -> Option<TeamEvent> {
        let before = match room {
            Some(room) => self.ends.insert((place, name), RoomEnd { epoch: room.epoch, head: room.head })?,
            None => self.ends.remove(&(place, name))?,
        };

        let first = room.filter(|it| it.epoch == before.epoch).map_or(u64::MAX, |it| it.first);
        let seqs = before.head + 1..first;
        (!seqs.is_empty()).then(|| TeamEvent::Unobserved { room: name.into(), epoch: before.epoch, seqs })
    }

    fn read_new_entries(
        &mut self,
        world: &World<'_>,
        shard: ShardId,
        chat: &Chat,
        name: &'static str,
    ) -> Vec<TeamEvent> {
        let mut events = Vec::new();
        read_room(chat, (TENANT, name), &mut world.blocks_of(shard), |message| {
            if self.chains.insert(message.chain.0) {
                events.push(appended(name, &message));
            }
        });

        let entries = self.entries.entry(name).or_default();
        for event in &events {
            if let TeamEvent::Appended { entry, .. } = event {
                entries.truncate(entries.partition_point(|it| it.epoch == entry.epoch && it.seq < entry.seq));
                entries.push(entry.clone());
            }
        }
        events
    }

    fn note_room(
        &mut self,
        name: &'static str,
        room: &RoomView<'_>,
        shard: ShardId,
        op: u64,
    ) -> Option<TeamEvent> {
        let known = self.known.entry((name, room.epoch)).or_default();
        known.shards.entry(shard).or_insert(op);
        if room.first <= known.first.max(1) {
            return None;
        }

        known.first = room.first;
        Some(TeamEvent::Trimmed { room: name.into(), epoch: room.epoch, first: room.first })
    }

    fn find_deletions(&mut self, world: &World<'_>, shard: ShardId, chat: &Chat, op: u64) -> Vec<TeamEvent> {
        let mut events = Vec::new();
        for (&(name, epoch), known) in self.known.iter_mut().filter(|(_, known)| !known.is_deleted) {
            let Some(after) = known.shards.get(&shard).copied().filter(|after| *after < op) else { continue };
            if chat.room(TENANT, name).is_some_and(|room| room.epoch == epoch) {
                continue;
            }

            // After a split, each shard drops the rooms of the other.
            known.shards.remove(&shard);
            let owner = world.cluster.seen.directory.shard_map().shard_of(TENANT, name);
            if owner.is_none_or(|owner| owner == shard) {
                known.is_deleted = true;
                events.push(TeamEvent::Deleted { room: name.into(), epoch, after, by: op });
            }
        }
        events
    }
}

impl World<'_> {
    /// Reports what a replica has executed, before any client can receive it. That includes a replica on an old history.
    pub(crate) fn inspect_view_rooms(&mut self, place: Place) {
        self.with_views(|views, world| {
            if !views.are_done() {
                for event in views.scene.rooms.inspect(world, place) {
                    world.report_session(SessionEvent::History(event));
                }
            }
        });
    }
}
