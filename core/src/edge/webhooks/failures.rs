//! A sender's failed events: their rows in the ledger, and an operator's orders for them.
//!
//! Invariant: the ledger's cursor passes an undelivered event only if the same ledger has a cursor for its room, or an
//! operator has skipped it.

use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::backlog::Backlog;
use super::room::{Room, Turn};
use crate::wire::webhooks::{Event, Failure, Ledger, Order, Row, State};

/// The skipped events that are remembered. They also take at most half of a ledger.
const SKIPPED_MAX: usize = 32;

impl Backlog {
    /// Takes a row of the ledger that was read at `op`.
    pub(super) fn restore(&mut self, row: &Row, op: u64) {
        if row.state.is_skipped() {
            self.skipped.push(row.clone());
            if row.state == State::Replaying {
                self.found(&row.room, self.cursor, op);
            }
            return;
        }
        let mut room = Room::from(row.since);
        room.is_retrying = row.state == State::Failing;
        room.failure = room.is_retrying.then_some(row.failure);
        if !self.rooms.contains_key(&row.room) {
            self.rooms.insert(row.room.clone(), room);
        }
        self.found(&row.room, row.since, op);
    }

    /// Counts a failed attempt. Returns the number of the event's attempts, or `None` if the room goes on without it.
    pub(super) fn failed(&mut self, name: &str, event: Event, status: u16) -> Option<u32> {
        if self.room(name).replay.is_some() {
            self.end_replay(name, event, Some(status));
            return None;
        }
        if self.is_skipped(event) {
            return None;
        }
        let room = self.room(name);
        let before = room.failure.filter(|it| it.event == event).map_or(0, |it| it.attempts);
        let attempts = before.saturating_add(1);
        (room.failure, room.is_retrying) = (Some(Failure { event, attempts, status }), true);
        Some(attempts)
    }

    fn is_skipped(&self, event: Event) -> bool {
        self.skipped.iter().any(|row| row.failure.event == event)
    }

    /// Takes the order with this sequence. Returns whether its event is known.
    pub(super) fn take_order(&mut self, order: &Order<'_>, seq: u64) -> bool {
        self.order = seq;
        let name = order.room;
        let failure =
            self.rooms.get(name).and_then(|room| room.failure).filter(|it| order.is_for(name, &it.event));
        if let Some(row) = self.skipped.iter_mut().find(|row| order.is_for(&row.room, &row.failure.event)) {
            row.state = if order.is_skip { State::Skipped } else { State::Replaying };
        } else if let Some(failure) = failure.filter(|_| order.is_skip) {
            self.skipped.push(Row { room: name.into(), state: State::Skipped, failure, since: 0 });
            self.room(name).failure = None;
        } else if failure.is_none() {
            return false;
        }
        self.admit(name, self.unseen(), 0).is_retrying = false;
        self.wake(name);
        self.schedule(name);
        true
    }

    /// At the start of a room's turn, passes its skipped events and begins a replay.
    pub(super) fn follow_orders(&mut self, name: &str) {
        if self.skipped.is_empty() || self.room(name).replay.is_some() {
            return;
        }
        while let Some(event) = self.room(name).front().filter(|event| self.is_skipped(*event)) {
            self.pass(name, event);
        }
        let row = self.skipped.iter().find(|row| row.state == State::Replaying && *row.room == *name);
        if let Some(event) = row.map(|row| row.failure.event) {
            self.queued_bytes -= self.room(name).set_replay(Some(event));
        }
    }

    /// Forgets a replayed event, unless its attempt has failed with a status.
    pub(super) fn end_replay(&mut self, name: &str, event: Event, status: Option<u16>) {
        self.queued_bytes -= self.room(name).set_replay(None);
        let Some(at) = self.skipped.iter().position(|row| row.failure.event == event) else { return };
        let Some(status) = status else { return drop(self.skipped.remove(at)) };
        let Row { state, failure, .. } = &mut self.skipped[at];
        (*state, failure.status, failure.attempts) =
            (State::Skipped, status, failure.attempts.saturating_add(1));
    }

    /// Forgets the rooms that are done, and returns the ledger if it should replace the stored one. Its rows take at most
    /// `space` bytes.
    pub(super) fn ledger_to_store(&mut self, stored: Option<&Ledger>, space: usize) -> Option<Ledger> {
        if !self.deletions.has_begun() {
            return None;
        }
        let unseen = self.unseen();
        if self.scan.is_none() {
            // A room that has read ahead of the feed stays, or the feed would repeat its entries.
            self.rooms.retain(|_, room| room.turn != Turn::Idle || room.next_time > unseen);
        }
        let size = |rows: &[Row]| rows.iter().map(Row::size).sum::<usize>();
        while self.skipped.len() > SKIPPED_MAX || size(&self.skipped) > space / 2 {
            self.skipped.remove(0);
        }
        let ledger = self.ledger(space - size(&self.skipped));
        self.cursor = ledger.cursor;
        let is_news = |stored: &Ledger| {
            // A first cursor from a clock that is ahead must move back.
            ledger.cursor < stored.cursor
                || stored.cursor < ledger.cursor.min(self.delivered)
                || (ledger.order, ledger.unlisted, &ledger.rows)
                    != (stored.order, stored.unlisted, &stored.rows)
        };
        stored.is_none_or(is_news).then_some(ledger)
    }

    /// Gives a cursor of its own to each room that fails, is withheld or still catches up, the oldest first while there is space.
    fn ledger(&mut self, mut space: usize) -> Ledger {
        let known = self.deletions.known_before(self.unseen());
        (self.oldest, self.failing) = (self.scan.map(|scan| scan.since), 0);
        let (mut cursor, mut held) = (self.oldest.map_or(known, |since| since.min(known)), BinaryHeap::new());
        for (name, room) in &self.rooms {
            let Some(oldest) = room.oldest() else { continue };
            self.oldest = Some(self.oldest.map_or(oldest, |it| it.min(oldest)));
            self.failing += u32::from(room.failure.is_some());
            if room.failure.is_some() || room.is_withheld || oldest < self.cursor {
                held.push(Reverse((oldest.min(known), name)));
            } else {
                cursor = cursor.min(oldest);
            }
        }
        let (mut rows, mut unlisted) = (Vec::new(), 0);
        while let Some(Reverse((since, name))) = held.pop() {
            let (room, failure) = (name.clone(), self.rooms[name].failure);
            let state = if failure.is_some() { State::Failing } else { State::Behind };
            let row = Row { room, state, failure: failure.unwrap_or_default(), since };
            if row.size() <= space {
                space -= row.size();
                rows.push(row);
            } else {
                (cursor, unlisted) = (cursor.min(since), unlisted + u32::from(failure.is_some()));
            }
        }
        // They come last, so that a new sender finds a room's cursor first.
        rows.extend_from_slice(&self.skipped);
        Ledger { cursor, order: self.order, unlisted, rows }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_withheld_room_gets_a_cursor_of_its_own() {
        let mut backlog = Backlog::default();
        backlog.found("global", 5, 1);
        assert!(backlog.ledger(1_024).rows.is_empty());

        backlog.room("global").is_withheld = true;
        let rows = backlog.ledger(1_024).rows;
        assert!(matches!(&rows[..], [row] if &*row.room == "global" && row.state == State::Behind));
    }
}
