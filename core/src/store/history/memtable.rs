//! The messages of one interval, in memory: appended as they are committed, looked up by room and sequence, and read
//! room after room when they become a run.
//!
//! The one law: **appending never sorts.** Messages of a room come in order, so a list for each room is sorted as it
//! grows, and rooms are numbers that can be walked in order: nothing has to be done at once when an interval ends.

use alloc::vec;
use alloc::vec::Vec;

use hashbrown::HashTable;

use super::Key;
use super::record::Record;
use crate::prefetch::prefetch;
use crate::wire::codec::Reader;

/// Of a room's messages the first is found by the room, one in so many behind it by the index, and the others by following
/// these. So most messages, and all of a room that says little, need no place in a table that no cache holds.
const STRIDE: u32 = 8;

/// In order of rooms each message lies elsewhere. So many are prefetched before the one that is read, and the places of so many
/// rooms before these.
const AHEAD: usize = 12;
/// Bytes of a record as a rule. Of a longer one the processor finds the rest by itself.
const RECORD: usize = 256;

/// Rooms in a line of the cache. With more messages than these lines, all rooms are cleared sooner than those that were spoken in.
const ROOMS_OF_LINE: usize = 8;

/// No place.
const NONE: u32 = u32::MAX;

/// See the module.
pub struct Memtable {
    /// Encoded records, one after the other.
    arena: Vec<u8>,
    places: Vec<Place>,
    /// First and last place of each room.
    rooms: Vec<(u32, u32)>,
    /// Places by key, one in [`STRIDE`]. Never iterated.
    index: HashTable<u32>,
}

#[derive(Clone, Copy, Debug)]
struct Place {
    key: Key,
    time: u64,
    start: usize,
    /// The next of the same room.
    next: u32,
    /// Messages of the same room before it.
    before: u32,
}

/// How far a table was read, room after room.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cursor {
    read: Position,
    /// How far it was prefetched, and by how many messages that is further.
    prefetched: Position,
    lead: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Position {
    room: u32,
    /// Messages of that room that were read, as the place of the next; `None`: none yet.
    place: Option<u32>,
}

impl Memtable {
    /// An empty table with room for so many messages and bytes before it has to allocate.
    #[must_use]
    pub fn new(rooms: u32, messages: usize, bytes: usize) -> Self {
        Self {
            arena: Vec::with_capacity(bytes),
            places: Vec::with_capacity(messages),
            rooms: vec![(NONE, NONE); rooms as usize],
            index: HashTable::with_capacity(messages / STRIDE as usize),
        }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.places.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Bytes of all records.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.arena.len()
    }

    /// Forgets all. Commits wait for it, at each freeze.
    pub fn clear(&mut self) {
        if self.places.len() > self.rooms.len() / ROOMS_OF_LINE {
            self.rooms.fill((NONE, NONE));
        } else {
            self.places.iter().for_each(|place| self.rooms[place.key.room as usize] = (NONE, NONE));
        }
        self.arena.clear();
        self.places.clear();
        self.index.clear();
    }

    /// Appends the next message of its room.
    ///
    /// # Panics
    /// When the room has no such number or the message does not follow the room's last one here: our own bug.
    pub fn append(&mut self, record: &Record<'_>) {
        let (key, place) = (record.key(), self.places.len() as u32);
        let (first, last) = self.rooms[key.room as usize];
        let before = self.places.get_mut(last as usize).map_or(0, |last| {
            assert_eq!(last.key.seq + 1, key.seq, "messages of a room come in order");
            last.next = place;
            last.before + 1
        });
        self.rooms[key.room as usize] = (first.min(place), place);
        self.places.push(Place { key, time: record.time, start: self.arena.len(), next: NONE, before });
        record.encode(&mut self.arena);
        if before > 0 && before.is_multiple_of(STRIDE) {
            let places = &self.places;
            self.index.insert_unique(hash(key), place, |place| hash(places[*place as usize].key));
        }
    }

    /// What says where the newest message of a room is.
    pub fn prefetch_room(&self, room: u32) {
        prefetch(&self.rooms[room as usize]);
    }

    /// The place of that message, which the next one is linked to.
    pub fn prefetch_newest(&self, room: u32) {
        self.places.get(self.rooms[room as usize].1 as usize).inspect(|place| prefetch(*place));
    }

    /// The message of this key.
    #[must_use]
    pub fn get(&self, key: Key) -> Option<Record<'_>> {
        self.place(key).map(|place| self.record(place))
    }

    fn place(&self, key: Key) -> Option<&Place> {
        let (first, _) = *self.rooms.get(key.room as usize)?;
        let before = key.seq.checked_sub(self.places.get(first as usize)?.key.seq)?;
        let steps = before % u64::from(STRIDE);
        let indexed = Key { seq: key.seq - steps, ..key };
        let is_it = |place: &u32| self.places[*place as usize].key == indexed;
        let from = if before == steps { first } else { *self.index.find(hash(indexed), is_it)? };
        (0..steps).try_fold(&self.places[from as usize], |place, _| self.places.get(place.next as usize))
    }

    /// The room's first message here.
    #[must_use]
    pub fn first(&self, room: u32) -> Option<u64> {
        let (first, _) = *self.rooms.get(room as usize)?;
        self.places.get(first as usize).map(|place| place.key.seq)
    }

    /// The room's first message here whose time is not before `time`. They are numbered without a gap, and time goes on with
    /// them: so it is looked for as in a sorted list.
    #[must_use]
    pub fn first_since(&self, room: u32, time: u64) -> Option<u64> {
        let (first, last) = *self.rooms.get(room as usize)?;
        let (first, last) = (self.places.get(first as usize)?, self.places.get(last as usize)?);
        let is_since = |seq: u64| self.place(Key { room, seq }).is_some_and(|place| place.time >= time);
        let (mut low, mut high) = (first.key.seq, last.key.seq);
        while low < high {
            let middle = low + (high - low) / 2;
            (low, high) = if is_since(middle) { (low, middle) } else { (middle + 1, high) };
        }
        is_since(low).then_some(low)
    }

    /// The next message in order of rooms and sequences.
    #[must_use]
    pub fn next(&self, cursor: &mut Cursor) -> Option<Record<'_>> {
        self.prefetch_ahead(cursor);
        self.step(&mut cursor.read).map(|place| self.record(place))
    }

    /// One more message is read.
    fn prefetch_ahead(&self, cursor: &mut Cursor) {
        for _ in cursor.lead..=AHEAD {
            let from = cursor.prefetched.room as usize;
            let Some(place) = self.step(&mut cursor.prefetched) else { break };
            prefetch(&self.arena[place.start..self.arena.len().min(place.start + RECORD)]);
            let rooms = self.rooms.get(from + AHEAD..cursor.prefetched.room as usize + AHEAD);
            let ends = rooms.into_iter().flatten().flat_map(|(first, last)| [first, last]);
            ends.filter_map(|place| self.places.get(*place as usize)).for_each(prefetch);
        }
        cursor.lead = AHEAD;
    }

    fn step(&self, position: &mut Position) -> Option<&Place> {
        while (position.room as usize) < self.rooms.len() {
            let place = position.place.unwrap_or(self.rooms[position.room as usize].0);
            if let Some(found) = self.places.get(place as usize) {
                position.place = Some(found.next);
                return Some(found);
            }
            *position = Position { room: position.room + 1, place: None };
        }
        None
    }

    fn record(&self, place: &Place) -> Record<'_> {
        let bytes = &self.arena[place.start..];
        Record::decode(&mut Reader::new(bytes)).expect("it was encoded here")
    }
}

impl core::fmt::Debug for Memtable {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "Memtable({} messages, {} bytes)", self.len(), self.bytes())
    }
}

/// Of no meaning outside this table, and of no consequence: the table is never iterated. Rooms are numbered by the
/// log and sequences have no gaps, so nobody can choose keys that collide.
fn hash(key: Key) -> u64 {
    let word = (u64::from(key.room) << 40 ^ key.seq).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    word ^ word >> 32
}

#[cfg(test)]
mod tests {
    use super::super::record::State;
    use super::*;
    use crate::wire::entry::Digest;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    fn record<'a>(room: u32, seq: u64, time: u64, content: &'a [u8]) -> Record<'a> {
        let (chain, state) = (Digest([seq as u8; 32]), State::Whole);
        Record { room, seq, time, parent: 0, chain, state, meta: b"m", content }
    }

    proptest! {
        #[test]
        fn a_table_is_a_sorted_map(rooms in prop::collection::vec(0u32..6, 0..200), silent in 0u32..1_600) {
            let mut table = Memtable::new(6 + silent, 4, 10);
            for round in 0..2 {
                let (mut model, mut heads) = (BTreeMap::new(), [round * 7_u64; 6]);
                for (time, room) in rooms.iter().enumerate() {
                    heads[*room as usize] += 1;
                    let content = [time as u8; 3];
                    let record = record(*room, heads[*room as usize], time as u64, &content);
                    table.append(&record);
                    model.insert(record.key(), content);
                }
                prop_assert_eq!(table.len(), model.len());
                let mut cursor = Cursor::default();
                for (key, content) in &model {
                    let next = table.next(&mut cursor).unwrap();
                    prop_assert_eq!((next.key(), next.content), (*key, &content[..]));
                    prop_assert_eq!(table.get(*key), Some(next));
                }
                prop_assert!(table.next(&mut cursor).is_none());
                for room in 0..7 {
                    let first = model.keys().find(|key| key.room == room).map(|key| key.seq);
                    prop_assert_eq!(table.first(room), first);
                    let since = model.keys().find(|key| key.room == room && model[key][0] >= 50);
                    prop_assert_eq!(table.first_since(room, 50), since.map(|key| key.seq));
                }
                for key in (0..7).flat_map(|room| (0..80).map(move |seq| Key { room, seq })) {
                    prop_assert_eq!(table.get(key).is_some(), model.contains_key(&key));
                }
                let indexed = heads.iter().map(|head| (head - round * 7).saturating_sub(1) / u64::from(STRIDE));
                prop_assert_eq!(table.index.len() as u64, indexed.sum::<u64>());
                table.clear();
                prop_assert!(table.is_empty() && table.rooms.iter().all(|room| *room == (NONE, NONE)));
            }
        }
    }
}
