//! The entries that a webhook's sender has not delivered yet.
//!
//! Invariant: an undelivered entry is in its room's queue, or its room is marked as behind from an earlier time,
//! or a scan from an earlier time is running, or the feed has not reached it. Positions are entry times, which
//! increase through the whole shard, and so also across the deletion of a room.
//!
//! Invariant: no attempt has text that history has stopped serving, as far as the feed has told. A room's queue is
//! dropped and read again after an erasure, a deletion, a gap in the feed or a failed attempt, and when it gets old.
//!
//! Entries come from the feed while memory allows, and otherwise from history. The table has at most one row for
//! each of the tenant's rooms.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::Webhook;
use crate::edge::codec::documents;
use crate::types::{Instant, ShardId};
use crate::wire::chat::{KIND_ERASURE, KIND_MESSAGE, MessageEvent};

/// Rooms of one webhook that may have a read or a delivery in flight.
pub(super) const CONCURRENCY: usize = 16;
/// Bytes of queued entries, above which rooms read them from history when it is their turn.
const QUEUED_MAX: usize = 4 << 20;
/// How long a queued entry is used. Retention removes entries without notice.
const QUEUE_LIFETIME: Duration = Duration::from_secs(1);
/// How long a list of offline members is used for the messages that were queued before it was read.
const OFFLINE_LIFETIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    rooms: BTreeMap<Arc<str>, Room>,
    /// Rooms that wait for their turn, and rooms that wait for a time.
    ready: VecDeque<Arc<str>>,
    sleeping: BTreeSet<(Instant, Arc<str>)>,
    pub(super) active: usize,
    queued_bytes: usize,
    pub(super) scan: Option<Scan>,
    /// The cursor that this sender started from, and the op at which it was read.
    start: (u64, u64),
    /// The time of the feed's last entry after that op.
    seen: Option<u64>,
    /// The time after the newest delivered entry. Beyond it, storing the cursor would save nothing.
    delivered: u64,
    /// The time of the oldest undelivered entry, as of the last tick.
    pub(super) oldest: Option<u64>,
    /// Attempts that have failed since one was accepted.
    pub(super) failures: u32,
    pub(super) paused_until: Option<Instant>,
}

/// The search for rooms with entries that the feed has not shown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scan {
    pub(super) since: u64,
    pub(super) next_slot: u32,
    pub(super) floor: u64,
    pub(super) is_reading: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Room {
    pub(super) queue: VecDeque<Entry>,
    /// Entries from this time on are not queued yet.
    pub(super) next_time: u64,
    /// Set while history may have such entries: the op that a page must include to end that.
    pub(super) behind: Option<u64>,
    /// The op that the queued entries are from, and the last op that may have removed text from the room.
    queued_op: u64,
    removed_at: u64,
    queued_at: Instant,
    /// It is ready, sleeping or active.
    is_scheduled: bool,
    pub(super) attempts: u32,
    pub(super) offline: Option<Offline>,
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(super) time: u64,
    pub(super) seq: u64,
    pub(super) place: (u64, u32),
    pub(super) kind: u8,
    pub(super) author: Arc<str>,
    pub(super) json: Vec<u8>,
}

/// The members who are not in a room, each with their read marker.
#[derive(Debug, Default)]
pub(crate) struct Offline {
    pub(super) members: Vec<(Arc<str>, u64)>,
    pub(super) is_truncated: bool,
    /// The op that created their room. An entry from before it belongs to a deleted room of the same name.
    pub(super) epoch: u64,
    /// It was read after the entries before this time were committed.
    pub(super) covers: u64,
    pub(super) read_at: Instant,
    /// Large rooms are not asked again at once, because the answer costs the replica time.
    pub(super) next_read: Instant,
}

/// What an active room does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    ReadPage { since: u64, floor: u64 },
    ReadOffline,
    Deliver,
}

impl Room {
    fn oldest(&self) -> Option<u64> {
        self.queue.front().map(|entry| entry.time).or(self.behind.map(|_| self.next_time))
    }

    /// Drops the queue, whose entries will be read again. Returns their bytes.
    fn unqueue(&mut self) -> usize {
        let Some((first, last)) = self.queue.front().zip(self.queue.back()) else { return 0 };
        (self.next_time, self.behind) =
            (first.time, self.behind.max(Some(last.place.0.max(self.removed_at))));
        core::mem::take(&mut self.queue).iter().map(|entry| entry.json.len()).sum()
    }

    fn is_stale(&self, now: Instant) -> bool {
        self.queued_op < self.removed_at || now.since(self.queued_at) > QUEUE_LIFETIME
    }

    /// Queues an entry as it was after an op. Returns the bytes that it has queued.
    fn push(
        &mut self,
        entry: &MessageEvent<'_>,
        (config, shard): (&Webhook, ShardId),
        at: (u64, Instant),
    ) -> usize {
        if self.queue.is_empty() {
            (self.queued_op, self.queued_at) = at;
        }
        self.next_time = entry.time + 1;
        if config.events.get(usize::from(entry.kind).wrapping_sub(1)) != Some(&true) {
            return 0;
        }
        // A page also has the number of replies so far, which is not part of the event.
        let thread = crate::wire::chat::Thread { seq: entry.thread.seq, ..Default::default() };
        let json = documents::event(shard, &MessageEvent { thread, ..*entry });
        let (MessageEvent { time, seq, kind, .. }, bytes) = (*entry, json.len());
        let (place, author) = ((entry.op, entry.index), entry.author.into());
        self.queue.push_back(Entry { time, seq, place, kind, author, json });
        bytes
    }
}

impl Backlog {
    pub(super) fn new(cursor: u64, op: u64) -> Self {
        let scan = Some(Scan { since: cursor, next_slot: 0, floor: op, is_reading: false });
        Self { scan, start: (cursor, op), delivered: cursor.saturating_add(1), ..Self::default() }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.paused_until.or(self.sleeping.first().map(|(at, _)| *at))
    }

    /// The time from which the feed has shown nothing yet.
    fn unseen(&self) -> u64 {
        self.seen.map_or(self.start.0, |time| time + 1)
    }

    pub(super) fn room(&mut self, name: &str) -> &mut Room {
        self.rooms.get_mut(name).expect("an active room stays")
    }

    /// Takes an entry of any tenant from the feed.
    pub(super) fn note(&mut self, entry: &MessageEvent<'_>, config: &Webhook, shard: ShardId, now: Instant) {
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
        let is_known = self.rooms.contains_key(entry.room);
        if !is_known {
            let next_time = self.scan.map_or(entry.time, |scan| scan.since.min(entry.time));
            let behind = self.scan.map(|_| entry.op);
            self.rooms.insert(entry.room.into(), Room { next_time, behind, ..Room::default() });
        }
        let is_full = self.queued_bytes >= QUEUED_MAX;
        let room = self.room(entry.room);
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

    /// Notes that an op may have removed text from a room.
    pub(super) fn note_removal(&mut self, name: &str, op: u64) {
        self.rooms.get_mut(name).into_iter().for_each(|room| room.removed_at = room.removed_at.max(op));
    }

    /// Starts a scan for the entries that the feed has skipped, up to `op`.
    pub(super) fn skipped(&mut self, op: u64) {
        let since = self.scan.map_or(self.unseen(), |scan| scan.since.min(self.unseen()));
        self.scan = Some(Scan { since, next_slot: 0, floor: op.max(self.start.1), is_reading: false });
        for name in self.rooms.keys().cloned().collect::<Vec<_>>() {
            self.note_removal(&name, op);
            self.found(&name, op);
        }
    }

    /// Marks a room that may have entries up to `op` from the time of the scan on.
    pub(super) fn found(&mut self, name: &str, op: u64) {
        let since = self.scan.map_or(0, |scan| scan.since);
        let room =
            self.rooms.entry(name.into()).or_insert_with(|| Room { next_time: since, ..Room::default() });
        room.behind = room.behind.max(Some(op));
        self.schedule(name);
    }

    /// Queues a page, which was read at an op and a time.
    pub(super) fn add_page<'a>(
        &mut self,
        name: &str,
        entries: impl Iterator<Item = MessageEvent<'a>>,
        (is_last, at): (bool, (u64, Instant)),
        config: (&Webhook, ShardId),
    ) {
        let room = self.room(name);
        let bytes: usize = entries.map(|entry| room.push(&entry, config, at)).sum();
        room.behind = room.behind.filter(|needed| !is_last || at.0 < *needed);
        self.queued_bytes += bytes;
    }

    fn schedule(&mut self, name: &str) {
        if !core::mem::replace(&mut self.room(name).is_scheduled, true) {
            self.ready.push_back(name.into());
        }
    }

    /// The next room to become active, and its step. `has_members` is false while no room has any.
    pub(super) fn next(&mut self, now: Instant, has_members: bool) -> Option<(Arc<str>, Task)> {
        while self.sleeping.first().is_some_and(|(at, _)| *at <= now) {
            self.ready.extend(self.sleeping.pop_first().map(|(_, name)| name));
        }
        while self.active < CONCURRENCY {
            let name = self.ready.pop_front()?;
            let room = self.room(&name);
            let dropped = if room.is_stale(now) { room.unqueue() } else { 0 };
            self.queued_bytes -= dropped;
            let room = self.room(&name);
            let step = match (room.queue.front(), room.behind, &room.offline) {
                (None, None, _) => {
                    room.is_scheduled = false;
                    continue;
                }
                (None, Some(floor), _) => Task::ReadPage { since: room.next_time, floor },
                (Some(entry), ..) if entry.kind != KIND_MESSAGE || !has_members => Task::Deliver,
                (Some(entry), _, Some(list)) => {
                    let is_covered = entry.time < list.covers;
                    if is_covered && now < list.next_read.max(list.read_at.after(OFFLINE_LIFETIME)) {
                        Task::Deliver
                    } else if now < list.next_read {
                        let at = list.next_read;
                        self.sleeping.insert((at, name));
                        continue;
                    } else {
                        Task::ReadOffline
                    }
                }
                (Some(_), _, None) => Task::ReadOffline,
            };
            self.active += 1;
            return Some((name, step));
        }
        None
    }

    /// Ends a room's read. It keeps its turn, so that pages do not pile up.
    pub(super) fn resume(&mut self, name: Arc<str>) {
        self.active -= 1;
        self.ready.push_front(name);
    }

    /// Removes the entry that the receiver has accepted.
    pub(super) fn accepted(&mut self, name: Arc<str>) {
        let room = self.room(&name);
        let entry = room.queue.pop_front().expect("it was offered");
        let has_more = !room.queue.is_empty();
        room.attempts = 0;
        self.queued_bytes -= entry.json.len();
        (self.delivered, self.failures) = (self.delivered.max(entry.time + 1), 0);
        if has_more && self.queued_bytes >= QUEUED_MAX {
            return self.resume(name);
        }
        self.active -= 1;
        self.ready.push_back(name);
    }

    /// Ends a room's step without progress. It will read its entries again.
    pub(super) fn retry_at(&mut self, name: Arc<str>, at: Instant) {
        self.queued_bytes -= self.room(&name).unqueue();
        self.active -= 1;
        self.sleeping.insert((at, name));
    }

    /// Forgets the rooms that are done, and returns the cursor if it should replace the stored one.
    pub(super) fn cursor_to_store(&mut self, stored: Option<u64>) -> Option<u64> {
        let unseen = self.unseen();
        if self.scan.is_none() {
            // A room that has read ahead of the feed stays, or the feed would repeat its entries.
            self.rooms.retain(|_, room| room.is_scheduled || room.next_time > unseen);
        }
        self.oldest =
            self.rooms.values().filter_map(Room::oldest).chain(self.scan.map(|scan| scan.since)).min();
        let cursor = self.oldest.map_or(unseen, |oldest| oldest.min(unseen));
        // A first cursor from a clock that is ahead must move back.
        stored
            .is_none_or(|stored| cursor < stored || (stored < cursor && stored < self.delivered))
            .then_some(cursor)
    }
}
