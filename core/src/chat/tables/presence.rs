//! Presence: which users are in which room, as decided by the log.
//!
//! Invariant: a user is present in a room while at least one edge session holds a *stay* for them. Subscribers
//! see only the first session's enter and the last session's leave. It reports users by their [`StoredName`].

use alloc::vec::Vec;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{DENSE_ROOMS, Hash, Index, Row as _, Slots, put_at};
use crate::chat::ids::RoomId;
use crate::chat::names::{StoredName, UserName};
use crate::shard::limits::Limits;
use crate::store::forest::Forest;

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct PersonRow {
    pub(crate) room: U32,
    name: UserName,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct StayRow {
    /// The person's slot plus one, so that no stay is all zeros. [`BACKGROUND`] may be added.
    person: U32,
    session: U64,
}

/// No slot.
const NONE: u32 = u32::MAX;
/// The flag of a stay whose user does not see the room.
const BACKGROUND: u32 = 1 << 31;

/// A user present in a room.
#[derive(Clone, Copy)]
struct Person {
    room: RoomId,
    user: UserName,
    /// Number of sessions that hold a stay for this person.
    sessions: u32,
    /// Number of those stays that are in the background.
    background: u32,
    /// Neighbours in the room's list, which is in no particular order.
    next: u32,
    previous: u32,
}

/// One session's claim that a person is present.
#[derive(Clone, Copy)]
struct Stay {
    /// Slot of the person.
    person: u32,
    session: u64,
    is_background: bool,
}

impl Stay {
    fn row(self) -> StayRow {
        let person = (self.person + 1) | if self.is_background { BACKGROUND } else { 0 };
        StayRow { person: person.into(), session: self.session.into() }
    }
}

/// The effect of an enter or a leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PresenceChange {
    /// The user became present or absent.
    User,
    /// The user's presence did not change, although a stay may have been added or removed.
    Nothing,
    /// The table is full.
    Refused,
}

pub(crate) struct Presence {
    people: Vec<Person>,
    people_slots: Slots,
    people_index: Index,
    stays: Vec<Stay>,
    stay_slots: Slots,
    stay_index: Index,
    /// First person of each room, up to the last room that has had one.
    heads: Vec<u32>,
    seed: u64,
}

impl Presence {
    pub(crate) fn new(limits: &Limits, seed: u64) -> Self {
        Self {
            people: Vec::with_capacity(limits.present as usize),
            people_slots: Slots::new(limits.present),
            people_index: Index::new(limits.present),
            stays: Vec::with_capacity(limits.present as usize),
            stay_slots: Slots::new(limits.present),
            stay_index: Index::new(limits.present),
            heads: Vec::with_capacity(limits.rooms.min(DENSE_ROOMS) as usize),
            seed,
        }
    }

    pub(crate) fn grow(&mut self, limits: &Limits) {
        self.people_slots.grow(limits.present);
        self.stay_slots.grow(limits.present);
    }

    fn head(&self, room: RoomId) -> u32 {
        self.heads.get(room.index()).copied().unwrap_or(NONE)
    }

    pub(crate) fn enter(
        &mut self,
        forest: &mut Forest,
        room: RoomId,
        user: &str,
        session: u64,
    ) -> PresenceChange {
        let known = self.person(room, user);
        if known.is_some_and(|person| self.stay(person, session).is_some()) {
            return PresenceChange::Nothing;
        }

        let Some(name) = UserName::new(user).filter(|_| !self.stay_slots.is_full()) else {
            return PresenceChange::Refused;
        };

        let person = known.unwrap_or_else(|| {
            let slot = self.people_slots.take();
            self.put_person(slot, room, name);
            PersonRow { room: room.0.into(), name }.put(forest, slot);
            slot
        });

        let slot = self.stay_slots.take();
        let stay = Stay { person, session, is_background: false };
        self.put_stay(slot, stay);
        stay.row().put(forest, slot);
        if known.is_none() { PresenceChange::User } else { PresenceChange::Nothing }
    }

    /// Moves an existing stay to the background or the foreground.
    pub(crate) fn set_background(
        &mut self,
        forest: &mut Forest,
        room: RoomId,
        user: &str,
        session: u64,
        is_background: bool,
    ) {
        let slot = self
            .person(room, user)
            .and_then(|person| self.stay(person, session))
            .expect("the user has entered");
        let stay = &mut self.stays[slot as usize];
        if stay.is_background != is_background {
            stay.is_background = is_background;
            stay.row().put(forest, slot);

            let count = &mut self.people[stay.person as usize].background;
            *count = if is_background { *count + 1 } else { *count - 1 };
        }
    }

    pub(crate) fn leave(
        &mut self,
        forest: &mut Forest,
        room: RoomId,
        user: &str,
        session: u64,
    ) -> PresenceChange {
        let stay = self.person(room, user).and_then(|person| self.stay(person, session));
        stay.map_or(PresenceChange::Nothing, |stay| self.end(forest, stay))
    }

    /// Ends all stays of a session in slot order, and calls `gone` for each user who becomes absent.
    pub(crate) fn close(
        &mut self,
        forest: &mut Forest,
        session: u64,
        mut gone: impl FnMut(&mut Forest, RoomId, &str),
    ) {
        for slot in 0..self.stays.len() as u32 {
            let stay = self.stays[slot as usize];
            if stay.session == session && self.stay_slots.is_taken(slot) {
                let Person { room, user, .. } = self.people[stay.person as usize];
                if self.end(forest, slot) == PresenceChange::User {
                    gone(forest, room, user.as_str());
                }
            }
        }
    }

    /// Ends all stays in a room in slot order, and calls `gone` for each user.
    pub(crate) fn clear(
        &mut self,
        forest: &mut Forest,
        room: RoomId,
        mut gone: impl FnMut(&mut Forest, &str),
    ) {
        for slot in 0..self.stays.len() as u32 {
            if self.head(room) == NONE {
                return;
            }
            let person = self.people[self.stays[slot as usize].person as usize];
            if self.stay_slots.is_taken(slot)
                && person.room == room
                && self.end(forest, slot) == PresenceChange::User
            {
                gone(forest, person.user.as_str());
            }
        }
    }

    pub(crate) fn has(&self, room: RoomId, user: &str) -> bool {
        self.person(room, user).is_some()
    }

    /// Whether a user has a stay that is not in the background.
    pub(crate) fn sees(&self, room: RoomId, user: &str) -> bool {
        self.person(room, user)
            .map(|slot| &self.people[slot as usize])
            .is_some_and(|it| it.sessions > it.background)
    }

    pub(crate) fn has_stay(&self, room: RoomId, user: &str, session: u64) -> bool {
        self.person(room, user).is_some_and(|person| self.stay(person, session).is_some())
    }

    /// Users present in a room, in no particular order.
    pub(crate) fn in_room(&self, room: RoomId) -> impl Iterator<Item = &str> {
        let person = |slot: u32| self.people.get(slot as usize);
        core::iter::successors(person(self.head(room)), move |now| person(now.next))
            .map(|person| person.user.as_str())
    }

    /// All people with their slots, in slot order.
    fn people(&self) -> impl Iterator<Item = (u32, &Person)> {
        self.people_slots.iter().map(|slot| (slot, &self.people[slot as usize]))
    }

    pub(crate) fn stay_count(&self) -> u32 {
        self.stay_slots.taken()
    }

    /// Restores a person from a checkpoint, before any stay. The room must exist. Returns false if the row is
    /// invalid.
    pub(crate) fn restore_person(&mut self, slot: u32, row: &PersonRow) -> bool {
        let room = RoomId(row.room.get());
        let Some(user) = row.name.checked() else { return false };
        if self.person(room, user).is_some() || !self.people_slots.take_at(slot) {
            return false;
        }
        self.put_person(slot, room, row.name);
        true
    }

    /// Restores a stay from a checkpoint. Returns false if the row is invalid.
    pub(crate) fn restore_stay(&mut self, slot: u32, row: &StayRow) -> bool {
        let person = (row.person.get() & !BACKGROUND).wrapping_sub(1);
        let is_background = row.person.get() & BACKGROUND != 0;
        let session = row.session.get();
        let possible = self.people_slots.is_taken(person)
            && self.stay(person, session).is_none()
            && self.stay_slots.take_at(slot);

        if possible {
            self.put_stay(slot, Stay { person, session, is_background });
        }
        possible
    }

    /// Whether every restored person has a stay. A person without one would never leave.
    pub(crate) fn is_restored(&self) -> bool {
        self.people().all(|(_, person)| person.sessions > 0)
    }

    fn person(&self, room: RoomId, user: &str) -> Option<u32> {
        let user = &*StoredName::of(user);
        self.people_index.find(self.person_hash(room, user.as_bytes()), |slot| {
            let person = &self.people[slot as usize];
            person.room == room && person.user.as_bytes() == user.as_bytes()
        })
    }

    fn stay(&self, person: u32, session: u64) -> Option<u32> {
        self.stay_index.find(self.stay_hash(person, session), |slot| {
            let stay = &self.stays[slot as usize];
            stay.person == person && stay.session == session
        })
    }

    fn put_person(&mut self, slot: u32, room: RoomId, user: UserName) {
        self.heads.resize(self.heads.len().max(room.index() + 1), NONE);
        let next = self.head(room);
        let person = Person { room, user, sessions: 0, background: 0, next, previous: NONE };
        put_at(&mut self.people, slot, person);
        if let Some(next) = self.people.get_mut(next as usize) {
            next.previous = slot;
        }
        self.heads[room.index()] = slot;
        self.people_index.insert(self.person_hash(room, user.as_bytes()), slot);
    }

    fn put_stay(&mut self, slot: u32, stay: Stay) {
        let Stay { person, session, is_background } = stay;
        put_at(&mut self.stays, slot, stay);
        self.stay_index.insert(self.stay_hash(person, session), slot);
        self.people[person as usize].sessions += 1;
        self.people[person as usize].background += u32::from(is_background);
    }

    fn end(&mut self, forest: &mut Forest, slot: u32) -> PresenceChange {
        let Stay { person, session, is_background } = self.stays[slot as usize];
        self.stay_index.remove(self.stay_hash(person, session), slot);
        self.stay_slots.release(slot);
        StayRow::clear(forest, slot);
        self.people[person as usize].sessions -= 1;
        self.people[person as usize].background -= u32::from(is_background);

        if self.people[person as usize].sessions > 0 {
            return PresenceChange::Nothing;
        }

        self.remove_person(person);
        PersonRow::clear(forest, person);
        PresenceChange::User
    }

    fn remove_person(&mut self, slot: u32) {
        let Person { room, user, next, previous, .. } = self.people[slot as usize];
        self.people_index.remove(self.person_hash(room, user.as_bytes()), slot);
        self.people_slots.release(slot);

        if let Some(next) = self.people.get_mut(next as usize) {
            next.previous = previous;
        }
        match self.people.get_mut(previous as usize) {
            Some(previous) => previous.next = next,
            None => self.heads[room.index()] = next,
        }
    }

    fn person_hash(&self, room: RoomId, user: &[u8]) -> u32 {
        Hash::new(self.seed).number(u64::from(room.0)).bytes(user).finish()
    }

    fn stay_hash(&self, person: u32, session: u64) -> u32 {
        Hash::new(self.seed).number(u64::from(person)).number(session).finish()
    }
}

#[cfg(test)]
impl Presence {
    /// Rewrites all rows, so that tests can compare them with the incrementally written ones.
    pub(crate) fn write_all(&self, forest: &mut Forest) {
        for (slot, person) in self.people() {
            PersonRow { room: person.room.0.into(), name: person.user }.put(forest, slot);
        }
        for slot in self.stay_slots.iter() {
            self.stays[slot as usize].row().put(forest, slot);
        }
    }
}
