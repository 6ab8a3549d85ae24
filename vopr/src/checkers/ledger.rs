//! The message history as clients saw it and as it ended. All sightings of one position must agree.

use std::collections::BTreeMap;
use std::sync::Arc;

use io_sim::observe::history::{Final, FinalReplica, SeenMessage};

/// Messages by room and epoch, then by sequence.
#[derive(Debug, Default)]
pub struct Ledger {
    rooms: BTreeMap<String, BTreeMap<(u64, u64), Arc<SeenMessage>>>,
}

impl Ledger {
    /// Records a sighting. The error is the different message already recorded at that position.
    pub fn witness(&mut self, message: &Arc<SeenMessage>) -> Result<(), &SeenMessage> {
        if !self.rooms.contains_key(&message.room) {
            self.rooms.insert(message.room.clone(), BTreeMap::new());
        }
        let places = self.rooms.get_mut(&message.room).expect("inserted above");
        let known = places.entry((message.epoch, message.seq)).or_insert_with(|| message.clone());
        if known.is_same(message) { Ok(()) } else { Err(known) }
    }

    /// The message seen at a position, if any.
    #[must_use]
    pub fn at(&self, room: &str, epoch: u64, seq: u64) -> Option<&Arc<SeenMessage>> {
        self.rooms.get(room)?.get(&(epoch, seq))
    }

    /// Everything that was seen, by room, epoch and sequence.
    pub fn messages(&self) -> impl Iterator<Item = &Arc<SeenMessage>> {
        self.rooms.values().flat_map(BTreeMap::values)
    }
}

/// The replica with the highest commit number. It defines the final history.
#[must_use]
pub fn furthest(end: &Final) -> Option<&FinalReplica> {
    end.replicas.iter().max_by_key(|replica| (replica.commit, std::cmp::Reverse(replica.replica)))
}

/// The final history, indexed by position.
#[derive(Debug, Default)]
pub struct FinalHistory<'a> {
    rooms: BTreeMap<&'a str, &'a io_sim::observe::history::FinalRoom>,
    places: BTreeMap<(&'a str, u64), &'a Arc<SeenMessage>>,
}

/// The state of a position in the final history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place<'a> {
    Held(&'a Arc<SeenMessage>),
    /// Removed by retention.
    Retired,
    /// Beyond the head, or in an unknown room.
    Missing,
}

impl<'a> FinalHistory<'a> {
    #[must_use]
    pub fn of(end: &'a Final) -> Self {
        let mut history = Self::default();
        for room in furthest(end).into_iter().flat_map(|replica| &replica.rooms) {
            history.rooms.insert(&room.room, room);
            for message in &room.messages {
                history.places.insert((&room.room, message.seq), message);
            }
        }
        history
    }

    #[must_use]
    pub fn at(&self, room: &str, seq: u64) -> Place<'a> {
        match (self.rooms.get(room), self.places.get(&(room, seq))) {
            (_, Some(message)) => Place::Held(message),
            (Some(room), None) if seq < room.first => Place::Retired,
            _ => Place::Missing,
        }
    }

    pub fn rooms(&self) -> impl Iterator<Item = &'a io_sim::observe::history::FinalRoom> {
        self.rooms.values().copied()
    }
}
