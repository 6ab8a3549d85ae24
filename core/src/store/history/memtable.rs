//! The memtable: one interval's messages in memory. They are appended as they commit, looked up by
//! room and sequence, and scanned in room order to build a run.
//!
//! Invariant: nothing is ever sorted. A room's messages arrive in order, so its list is always
//! sorted, and rooms are numbers that can be iterated in order. The end of an interval therefore
//! causes no burst of work.

use hashbrown::HashTable;
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::Key;
use super::arena::Arena;
use super::record::{RECORD_HEAD, Record};
use super::room_lists::{EMPTY, ListEnds, NONE, RoomLists};
use crate::wire::codec::Reader;

/// One in this many of a room's messages is in the hash index. The first is found through the room
/// and the others by following links. Most messages, and all those of quiet rooms, thus avoid a
/// cache miss in the index.
const STRIDE: u32 = 8;

/// Prefetch distance of a scan, where consecutive messages are scattered in memory. Records are
/// prefetched this many messages ahead, and links this many rooms further.
const AHEAD: usize = 12;
/// Typical record size, in bytes. The hardware prefetcher handles the rest of a longer one.
const RECORD: usize = 256;

/// The messages of one interval. A message's *place* is its offset in the arena, where a `Link`
/// precedes its record.
pub struct Memtable {
    arena: Arena,
    len: usize,
    bytes: usize,
    rooms: RoomLists,
    /// The places of one in [`STRIDE`] messages, by key. Never iterated.
    index: HashTable<u32>,
}

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Link {
    /// The place of the next message of the same room.
    next: U32,
    /// The number of earlier messages of that room in this table.
    before: U32,
}

const LINK: usize = size_of::<Link>();

/// The position of a scan in room order.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cursor {
    read: Position,
    /// The prefetch position, which is `lead` messages ahead of `read`.
    prefetched: Position,
    lead: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Position {
    room: u32,
    /// The place of the room's next message, or `None` at the start of the room.
    place: Option<u32>,
}

impl Memtable {
    /// Creates an empty table that holds `messages` records totaling `bytes` before it must grow.
    #[must_use]
    pub fn new(rooms: u32, messages: usize, bytes: usize) -> Self {
        Self::with_dense_rooms(rooms, rooms, messages, bytes)
    }

    /// Like [`Self::new`], but only the first `dense_rooms` take memory while they have no messages.
    pub(crate) fn with_dense_rooms(rooms: u32, dense_rooms: u32, messages: usize, bytes: usize) -> Self {
        Self {
            arena: Arena::new(rooms, bytes + messages * LINK),
            len: 0,
            bytes: 0,
            rooms: RoomLists::new(rooms.min(dense_rooms)),
            index: HashTable::with_capacity(messages / STRIDE as usize),
        }
    }

    /// Allows room numbers below `rooms`.
    pub(crate) fn grow(&mut self, rooms: u32) {
        self.arena.grow(rooms);
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Bytes of all records.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Empties the table. This delays commits at each freeze, so it must be fast.
    pub fn clear(&mut self) {
        (self.len, self.bytes) = (0, 0);
        self.rooms.clear();
        self.arena.clear();
        self.index.clear();
    }

    /// Appends the next message of its room.
    ///
    /// # Panics
    /// If the sequence does not follow the room's last one in this table. The room number must be in range.
    pub fn append(&mut self, record: &Record<'_>) {
        let key = record.key();
        let ListEnds { first, last } = self.rooms.get(key.room);
        let start = self.arena.take(key.room, LINK + record.size());
        let place = u32::try_from(start).expect("an interval adds far less than 4 GiB");
        let before = if last == NONE {
            0
        } else {
            assert_eq!(record_at(&self.arena, last).seq + 1, key.seq, "messages of a room come in order");
            let (link, _) = self.link_mut(last);
            link.next = place.into();
            link.before.get() + 1
        };
        let (link, behind) = self.link_mut(place);
        *link = Link { next: NONE.into(), before: before.into() };
        record.encode_over(behind);
        self.rooms.set(key.room, ListEnds { first: if first == NONE { place } else { first }, last: place });
        (self.len, self.bytes) = (self.len + 1, self.bytes + record.size());
        if before > 0 && before.is_multiple_of(STRIDE) {
            let arena = &self.arena;
            self.index.insert_unique(hash(key), place, |place| hash(record_at(arena, *place).key()));
        }
    }

    /// Takes back the latest append, which was to this room. Its space in the arena stays unused.
    #[cold]
    pub(crate) fn remove_last(&mut self, room: u32) {
        let ListEnds { first, last } = self.ends(room).expect("the room has a message");
        let record = record_at(&self.arena, last);
        self.len -= 1;
        self.bytes -= record.size();
        if let Ok(entry) = self.index.find_entry(hash(record.key()), |place| *place == last) {
            entry.remove();
        }

        if first == last {
            self.rooms.set(room, EMPTY);
            return;
        }

        let mut previous = first;
        while self.after(previous) != last {
            previous = self.after(previous);
        }
        self.link_mut(previous).0.next = NONE.into();
        self.rooms.set(room, ListEnds { first, last: previous });
    }

    /// Prefetches the room's list ends and the likely place of its next message.
    pub fn prefetch_room(&self, room: u32) {
        self.rooms.prefetch(room);
        self.arena.prefetch_next(room, RECORD);
    }

    /// Prefetches the room's list ends.
    pub(crate) fn prefetch_ends(&self, room: u32) {
        self.rooms.prefetch(room);
    }

    /// Prefetches the room's newest message, to which the next one will be linked.
    pub fn prefetch_newest(&self, room: u32) {
        self.arena.prefetch(self.rooms.get(room).last as usize, LINK + RECORD_HEAD);
    }

    /// Looks up a message by key.
    #[must_use]
    pub fn get(&self, key: Key) -> Option<Record<'_>> {
        let ListEnds { first, last } = self.ends(key.room)?;
        // Inboxes ask for the newest message, which needs no walk along the links.
        let newest = record_at(&self.arena, last);
        if key.seq >= newest.seq {
            return (key.seq == newest.seq).then_some(newest);
        }

        let before = key.seq.checked_sub(record_at(&self.arena, first).seq)?;
        let steps = before % u64::from(STRIDE);
        let indexed = Key { seq: key.seq - steps, ..key };
        let matches = |place: &u32| record_at(&self.arena, *place).key() == indexed;
        let from = if before == steps { first } else { *self.index.find(hash(indexed), matches)? };
        let place =
            (0..steps).try_fold(from, |place, _| Some(self.after(place)).filter(|next| *next != NONE));
        place.map(|place| record_at(&self.arena, place))
    }

    /// The room's first sequence in this table.
    #[must_use]
    pub fn first(&self, room: u32) -> Option<u64> {
        self.ends(room).map(|ends| record_at(&self.arena, ends.first).seq)
    }

    /// The room's first sequence in this table whose time is at least `time`. Sequences have no
    /// gaps and times increase with them, so this is a binary search.
    #[must_use]
    pub fn first_since(&self, room: u32, time: u64) -> Option<u64> {
        let ListEnds { first, last } = self.ends(room)?;
        let is_since = |seq: u64| self.get(Key { room, seq }).is_some_and(|record| record.time >= time);
        let (mut low, mut high) = (record_at(&self.arena, first).seq, record_at(&self.arena, last).seq);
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
        self.step(&mut cursor.read).map(|place| record_at(&self.arena, place))
    }

    /// Advances the prefetch position for one more message read.
    fn prefetch_ahead(&self, cursor: &mut Cursor) {
        for _ in cursor.lead..=AHEAD {
            let from = cursor.prefetched.room as usize;
            let Some(place) = self.step(&mut cursor.prefetched) else { break };
            self.arena.prefetch(place as usize, RECORD);
            let rooms = self.rooms.dense().get(from + AHEAD..cursor.prefetched.room as usize + AHEAD);
            let ends = rooms.into_iter().flatten().flat_map(|ends| [ends.first, ends.last]);
            ends.for_each(|place| self.arena.prefetch(place as usize, LINK));
        }
        cursor.lead = AHEAD;
    }

    fn step(&self, position: &mut Position) -> Option<u32> {
        loop {
            let place = position.place.unwrap_or_else(|| self.rooms.get(position.room).first);
            if place != NONE {
                position.place = Some(self.after(place));
                return Some(place);
            }
            *position = Position { room: self.rooms.after(position.room)?, place: None };
        }
    }

    /// First and last place of a room, if it has any.
    fn ends(&self, room: u32) -> Option<ListEnds> {
        Some(self.rooms.get(room)).filter(|ends| ends.first != NONE)
    }

    /// The place of the next message of the same room.
    fn after(&self, place: u32) -> u32 {
        Link::ref_from_prefix(self.arena.at(place as usize)).expect("a link is stored here").0.next.get()
    }

    /// The link at `place` and the bytes that follow it.
    fn link_mut(&mut self, place: u32) -> (&mut Link, &mut [u8]) {
        Link::mut_from_prefix(self.arena.at_mut(place as usize)).expect("a link is stored here")
    }
}

fn record_at(arena: &Arena, place: u32) -> Record<'_> {
    Record::decode(&mut Reader::new(arena.at(place as usize + LINK))).expect("a record is stored here")
}

impl core::fmt::Debug for Memtable {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "Memtable({} messages, {} bytes)", self.len(), self.bytes())
    }
}

/// Needs no seed: the table is never iterated, and clients cannot choose colliding keys, because
/// the log assigns room numbers and sequences.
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
        fn a_table_is_a_sorted_map(
            rooms in prop::collection::vec(0u32..6, 0..200),
            silent in prop_oneof![0u32..60, 0u32..1_600],
            dense in prop_oneof![0u32..6, Just(u32::MAX)],
        ) {
            let mut table = Memtable::with_dense_rooms(6 + silent, dense, 4, 10);
            for round in 0..2 {
                let (mut model, mut heads) = (BTreeMap::new(), [round * 7_u64; 6]);
                for (time, room) in rooms.iter().enumerate() {
                    heads[*room as usize] += 1;
                    let content = [time as u8; 3];
                    let record = record(*room, heads[*room as usize], time as u64, &content);
                    table.append(&record);
                    model.insert(record.key(), content);
                }
                prop_assert_eq!((table.len(), table.bytes()), (model.len(), model.len() * (RECORD_HEAD + 4)));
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
                prop_assert!(table.is_empty() && (0..6).all(|room| table.rooms.get(room) == EMPTY));
            }
        }
    }
}
