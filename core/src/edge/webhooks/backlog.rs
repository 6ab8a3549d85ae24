//! The rooms with events that a webhook's sender has not delivered yet, and whose turn it is.
//!
//! Invariant: an undelivered entry is in its room's queue, or its room is marked as behind from an earlier time,
//! or a scan from an earlier time is running, or the feed has not reached it. Positions are times, which
//! increase through the whole shard, and so also across the deletion of a room.
//!
//! Entries come from the feed while memory allows, and otherwise from history.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Webhook;
use super::room::{Room, Task, Turn};
use super::stream::{Deletions, Scan};
use crate::types::{Instant, ShardId};
use crate::wire::chat::KIND_ERASURE;
use crate::wire::global;
use crate::wire::webhooks::{Event, KIND_DELETION, Ledger, Row};

/// Rooms of one webhook that may have a read or a delivery in flight, and how many of them may be retrying.
const CONCURRENCY: usize = 16;
const RETRIES_MAX: usize = 8;
/// Bytes of queued entries, above which rooms read them from history when it is their turn.
const QUEUED_MAX: usize = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub(super) rooms: BTreeMap<Arc<str>, Room>,
    /// Rooms that wait for their turn, for that of a retry, for a read of deletions, and for a time.
    ready: VecDeque<Arc<str>>,
    retries: VecDeque<Arc<str>>,
    blocked: VecDeque<Arc<str>>,
    sleeping: BTreeSet<(Instant, Arc<str>)>,
    active: usize,
    retrying: usize,
    pub(super) queued_bytes: usize,
    pub(super) scan: Option<Scan>,
    pub(super) deletions: Deletions,
    /// The cursor that this sender started from, and the op at which it was read.
    start: (u64, u64),
    /// The time of the feed's last entry after that op.
    seen: Option<u64>,
    /// The time after the newest delivered event. Beyond it, storing the cursor would save nothing.
    pub(super) delivered: u64,
    /// The skipped events, oldest first, and the last order that was taken.
    pub(super) skipped: Vec<Row>,
    pub(super) order: u64,
    /// As of the last tick: the cursor, the time of the oldest undelivered event, and the number of failing rooms.
    pub(super) cursor: u64,
    pub(super) oldest: Option<u64>,
    pub(super) failing: u32,
    /// Rooms that were deleted since an event was accepted. Each stays in the table until its turn.
    pub(super) orphans: u32,
    /// The end of the pause after a failed read, and that of the receiver's.
    pub(super) paused_until: Option<Instant>,
    pub(super) throttled_until: Option<Instant>,
}

impl Backlog {
    /// Continues from a ledger that was read at an op.
    pub(super) fn new(ledger: Ledger, op: u64, config: &Webhook) -> Self {
        let Ledger { cursor, order, .. } = ledger;
        let (scan, start, delivered) = (Some(Scan::new(cursor, op)), (cursor, op), cursor.saturating_add(1));
        let mut backlog = Self { scan, start, delivered, cursor, order, ..Self::default() };
        ledger.rows.iter().for_each(|row| backlog.restore(row, op));
        if config.has_deletions {
            backlog.deletions = Deletions::new(ledger, op);
        }
        backlog
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let sleeper = self.sleeping.first().map(|(at, _)| *at);
        self.paused_until.or(sleeper.into_iter().chain(self.throttled_until).min())
    }

    /// The time from which the feed has shown nothing yet.
    pub(super) fn unseen(&self) -> u64 {
        self.seen.map_or(self.start.0, |time| time + 1)
    }

    pub(super) fn room(&mut self, name: &str) -> &mut Room {
        self.rooms.get_mut(name).expect("a room stays until it is idle")
    }

    /// Adds a room, unless it is known. It may have entries up to `op` that a running scan would find.
    pub(super) fn admit(&mut self, name: &str, next_time: u64, op: u64) -> &mut Room {
        if !self.rooms.contains_key(name) {
            let mut room = Room::from(self.scan.map_or(next_time, |scan| scan.since.min(next_time)));
            room.behind = self.scan.map(|scan| scan.floor.max(op));
            self.rooms.insert(name.into(), room);
        }
        self.room(name)
    }

    /// Takes an entry of any tenant from the feed.
    pub(super) fn note(&mut self, entry: &global::Entry<'_>, config: &Webhook, shard: ShardId, now: Instant) {
        // The first scan covers the former. The feed repeats the latter if it restarts within an op.
        if entry.op <= self.start.1 || self.seen >= Some(entry.time) {
            return;
        }
        self.seen = Some(entry.time);
        if entry.tenant != config.tenant {
            return;
        }
        if entry.kind == KIND_ERASURE {
            self.note_removal(entry.room, entry.op);
        }
        let is_full = self.queued_bytes >= QUEUED_MAX;
        let room = self.admit(entry.room, entry.time, entry.op);
        if entry.time < room.next_time {
            return;
        }
        if room.behind.is_none() && !is_full {
            self.queued_bytes += room.push(entry, (config, shard), (entry.op - 1, now));
        } else {
            room.next_time = if room.behind.is_none() { entry.time } else { room.next_time };
            room.behind = room.behind.max(Some(entry.op));
        }
        self.schedule(entry.room);
    }

    /// Notes that an op has removed text from a room, perhaps the text that its receiver refuses.
    pub(super) fn note_removal(&mut self, name: &str, op: u64) {
        let Some(room) = self.rooms.get_mut(name) else { return };
        room.removed_at = room.removed_at.max(op);
        self.wake(name);
    }

    /// Takes a deletion from the feed, which lacks its time.
    pub(super) fn note_deletion(&mut self, name: &str, op: u64) {
        self.orphans += u32::from(self.rooms.contains_key(name));
        self.note_removal(name, op);
        self.deletions.want(op, self.unseen());
    }

    /// Starts a scan for the events that the feed has skipped, up to `op`.
    pub(super) fn note_gap(&mut self, op: u64) {
        let since = self.scan.map_or(self.unseen(), |scan| scan.since.min(self.unseen()));
        self.scan = Some(Scan::new(since, op.max(self.start.1)));
        self.deletions.want(op, self.unseen());
        for name in self.names() {
            let room = self.room(&name);
            room.removed_at = room.removed_at.max(op);
            self.found(&name, since, op);
        }
    }

    pub(super) fn names(&self) -> Vec<Arc<str>> {
        self.rooms.keys().cloned().collect()
    }

    /// Marks a room that may have entries up to `op`. Unless it is known, they begin at `since`.
    pub(super) fn found(&mut self, name: &str, since: u64, op: u64) {
        if !self.rooms.contains_key(name) {
            self.rooms.insert(name.into(), Room::from(since));
        }
        let room = self.room(name);
        room.behind = room.behind.max(Some(op));
        self.schedule(name);
    }

    /// Queues a page, which was read at an op and a time.
    pub(super) fn add_page<'a>(
        &mut self,
        name: &str,
        entries: impl Iterator<Item = global::Entry<'a>>,
        (is_last, at): (bool, (u64, Instant)),
        config: (&Webhook, ShardId),
    ) {
        let room = self.room(name);
        let bytes: usize = entries.map(|entry| room.push(&entry, config, at)).sum();
        match room.replay {
            // History no longer has it.
            Some(event) if bytes == 0 => self.end_replay(name, event, None),
            Some(_) => {}
            None => room.behind = room.behind.filter(|needed| !is_last || at.0 < *needed),
        }
        self.queued_bytes += bytes;
    }

    pub(super) fn schedule(&mut self, name: &str) {
        if self.room(name).turn == Turn::Idle {
            self.enqueue(name.into(), false);
        }
    }

    /// Ends a room's turn, if it is active.
    fn set_turn(&mut self, name: &str, turn: Turn) {
        if let Turn::Active { is_retry } = core::mem::replace(&mut self.room(name).turn, turn) {
            (self.active, self.retrying) = (self.active - 1, self.retrying - usize::from(is_retry));
        }
    }

    /// Lets a room wait for its turn. After a read it is first, so that pages do not pile up.
    pub(super) fn enqueue(&mut self, name: Arc<str>, is_first: bool) {
        self.set_turn(&name, Turn::Queued);
        let queue = if self.room(&name).is_retrying { &mut self.retries } else { &mut self.ready };
        if is_first { queue.push_front(name) } else { queue.push_back(name) }
    }

    fn sleep(&mut self, name: Arc<str>, until: Instant) {
        self.set_turn(&name, Turn::Sleeping(until));
        self.sleeping.insert((until, name));
    }

    /// Ends a room's backoff, also that after an attempt which is still in flight.
    pub(super) fn wake(&mut self, name: &str) {
        let room = self.room(name);
        room.is_woken = true;
        if let Turn::Sleeping(until) = room.turn {
            self.sleeping.remove(&(until, name.into()));
            self.enqueue(name.into(), true);
        }
    }

    /// Continues with the rooms that have waited for a read of deletions.
    pub(super) fn unblock(&mut self) {
        while let Some(name) = self.blocked.pop_back() {
            self.enqueue(name, true);
        }
    }

    pub(super) fn end_sleeps(&mut self, now: Instant) {
        while self.sleeping.first().is_some_and(|(at, _)| *at <= now) {
            let (_, name) = self.sleeping.pop_first().expect("there is one");
            self.enqueue(name, false);
        }
    }

    /// The next room to become active, and its step. `has_members` is false while no room has any.
    pub(super) fn next(
        &mut self,
        now: Instant,
        notified: &[u8],
        may_retry: bool,
    ) -> Option<(Arc<str>, Task)> {
        while self.active < CONCURRENCY && self.deletions.has_begun() {
            let is_retry = may_retry && self.retrying < RETRIES_MAX && !self.retries.is_empty();
            let name = if is_retry { self.retries.pop_front() } else { self.ready.pop_front() }?;
            let room = self.room(&name);
            self.queued_bytes -= if room.is_stale(now) { room.unqueue() } else { 0 };
            self.follow_orders(&name);
            let unseen = self.unseen();
            if self.room(&name).front().is_some_and(|event| !self.deletions.ensure_known(&event, unseen)) {
                self.blocked.push_back(name);
                continue;
            }
            let room = self.room(&name);
            match room.task(now, notified) {
                None => (room.turn, room.failure, room.is_retrying) = (Turn::Idle, None, false),
                Some(Err(until)) => self.sleep(name, until),
                Some(Ok(task)) => {
                    (room.turn, room.is_woken) = (Turn::Active { is_retry }, false);
                    (self.active, self.retrying) = (self.active + 1, self.retrying + usize::from(is_retry));
                    return Some((name, task));
                }
            }
        }
        None
    }

    pub(super) fn pass(&mut self, name: &str, event: Event) {
        self.queued_bytes -= self.room(name).pass(event);
        self.deletions.queued -= usize::from(event.kind == KIND_DELETION);
        self.delivered = self.delivered.max(event.time + 1);
    }

    /// Removes the event that the receiver has accepted.
    pub(super) fn accepted(&mut self, name: Arc<str>, event: Event) {
        if self.room(&name).replay.is_some() {
            self.end_replay(&name, event, None);
        } else {
            self.pass(&name, event);
        }
        self.orphans = 0;
        let keeps_turn = self.queued_bytes >= QUEUED_MAX && !self.room(&name).queue.is_empty();
        self.enqueue(name, keeps_turn);
    }

    /// Ends a room's step without progress. It will read its entries again.
    pub(super) fn retry_at(&mut self, name: Arc<str>, at: Instant) {
        self.queued_bytes -= self.room(&name).unqueue();
        self.sleep(name, at);
    }
}
