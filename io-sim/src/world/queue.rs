//! The event queue, ordered by (time, sequence number).
//!
//! The heap holds small keys and the events stay in a slab, because moving them costs more than comparing. A
//! process has at most one pending turn, which is often moved earlier, so turns are kept outside the heap.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use tigerchat_core::types::Instant;

use crate::world::Event;
use crate::world::cluster::ClusterEvent;
use crate::world::network::Place;

/// Time, sequence number and slab index, packed into one number that compares without a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key(u128);

impl Key {
    const NEVER: Self = Self(u128::MAX);

    fn at(self) -> Instant {
        Instant((self.0 >> 64) as u64)
    }

    fn place(self) -> usize {
        self.0 as u32 as usize
    }
}

#[derive(Debug)]
pub(crate) enum Scheduled {
    Event(Event),
    Cluster(ClusterEvent),
    /// A step of the operator who raises the limit on edges.
    EdgeLimit,
}

impl From<Event> for Scheduled {
    fn from(event: Event) -> Self {
        Self::Event(event)
    }
}

#[derive(Debug)]
pub(crate) struct Queue {
    /// By process.
    turns: Vec<Key>,
    /// The earliest of them.
    turn: Key,
    order: BinaryHeap<Reverse<Key>>,
    events: Vec<Option<Scheduled>>,
    /// Unused indexes of `events`.
    free: Vec<usize>,
    sequence: u32,
}

impl Queue {
    pub(crate) fn new(processes: usize) -> Self {
        let (turns, turn) = (vec![Key::NEVER; processes], Key::NEVER);
        Self { turns, turn, order: BinaryHeap::new(), events: Vec::new(), free: Vec::new(), sequence: 0 }
    }

    pub(crate) fn add_place(&mut self) {
        self.turns.push(Key::NEVER);
    }

    fn key(&mut self, at: Instant, place: usize) -> Key {
        self.sequence = self.sequence.checked_add(1).expect("a run has fewer than 2^32 events");
        Key(u128::from(at.0) << 64 | u128::from(self.sequence) << 32 | place as u128)
    }

    /// Schedules a process's turn, unless it already has an earlier one.
    pub(crate) fn plan_turn(&mut self, place: Place, at: Instant) {
        let key = self.key(at, place);
        self.turns[place] = self.turns[place].min(key);
        self.turn = self.turn.min(key);
    }

    pub(crate) fn forget_turn(&mut self, place: Place) {
        self.turns[place] = Key::NEVER;
        self.turn = self.turns.iter().copied().fold(Key::NEVER, Key::min);
    }

    pub(crate) fn push(&mut self, at: Instant, event: impl Into<Scheduled>) {
        let place = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[place] = Some(event.into());
        let key = self.key(at, place);
        self.order.push(Reverse(key));
    }

    /// The pending events, in no order.
    pub(crate) fn events_mut(&mut self) -> impl Iterator<Item = &mut Scheduled> {
        self.events.iter_mut().flatten()
    }

    fn next_key(&self) -> Key {
        self.order.peek().map_or(self.turn, |Reverse(event)| self.turn.min(*event))
    }

    /// The time of the next event, or the end of time.
    pub(crate) fn next_at(&self) -> Instant {
        self.next_key().at()
    }

    /// Takes the next event, unless that comes after `end`.
    pub(crate) fn next_until(&mut self, end: Instant) -> Option<(Instant, Scheduled)> {
        let next = self.next_key();
        if next == Key::NEVER || next.at() > end {
            return None;
        }
        if next == self.turn {
            self.forget_turn(next.place());
            return Some((next.at(), Event::Turn(next.place()).into()));
        }
        self.order.pop();
        self.free.push(next.place());
        Some((next.at(), self.events[next.place()].take().expect("each key names its event")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_and_then_by_insertion() {
        let mut queue = Queue::new(0);
        for (at, user) in [(5, 0), (3, 1), (5, 2), (9, 3)] {
            queue.push(Instant(at), Event::User(user));
        }
        let mut arrived = Vec::new();
        while let Some((at, event)) = queue.next_until(Instant(5)) {
            let Scheduled::Event(Event::User(user)) = event else { panic!("only users were put here") };
            arrived.push(user);
            if user == 1 {
                queue.push(at, Event::User(4));
            }
        }
        assert_eq!(arrived, [1, 4, 0, 2]);
        assert!(queue.next_until(Instant(8)).is_none() && queue.next_until(Instant(9)).is_some());
    }

    #[test]
    fn a_turn_is_scheduled_once_and_in_order() {
        let mut queue = Queue::new(3);
        queue.plan_turn(1, Instant(7));
        queue.push(Instant(5), Event::User(0));
        queue.plan_turn(1, Instant(5));
        queue.plan_turn(1, Instant(6));
        queue.plan_turn(0, Instant(4));
        queue.plan_turn(2, Instant(4));
        queue.forget_turn(2);
        let mut arrived = Vec::new();
        while let Some((at, event)) = queue.next_until(Instant(9)) {
            arrived.push((at.0, matches!(event, Scheduled::Event(Event::Turn(_)))));
        }
        assert_eq!(arrived, [(4, true), (5, false), (5, true)]);
        queue.plan_turn(0, Instant(9));
        assert!(queue.next_until(Instant(8)).is_none() && queue.next_until(Instant(9)).is_some());
    }
}
