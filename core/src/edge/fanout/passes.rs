//! Fan-out to a room with more subscribers than one slice. Its entries, presence changes and signals wait in *batches*. A
//! *pass* gives the oldest batch to the room's subscribers, one slice at a time, and rooms take turns (I125).
//!
//! Invariant: every entry that a live subscriber lacks is in a batch that is still to visit it, or precedes an entry of such a batch.
//! A subscription becomes live only after the last entry of the feed, so it needs no pass that has already begun.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use super::Fanout;
use super::delivery::QueuedEntries;
use super::rooms::Rooms;
use super::signals::QueuedSignals;
use crate::edge::env::TracedSlice;
use crate::types::{ConnectionId, Instant, ShardId};
use crate::wire::attention::Mentioned;
use crate::wire::global::Entry;

/// The batches that each room may have, whatever the other rooms have.
const ROOM_BATCHES: usize = 16;
/// The batches that all rooms may have together, for each connection of a slice. They absorb a surge in one room, such as
/// the erasure of a user's messages.
const SHARED_BATCHES: usize = 4;
/// The delay of a room's next pass for each subscriber to which a pass gave nothing. Frequent changes that few subscribers
/// want would otherwise keep the edge busy.
const PAUSE_PER_IDLE_VISIT: Duration = Duration::from_micros(4);

/// The rooms that have batches.
#[derive(Debug, Default)]
pub(super) struct Passes {
    /// In the order of their next slices.
    rooms: VecDeque<WaitingRoom>,
    paused_until: Instant,
    /// The number of batches in all rooms.
    batches: usize,
}

#[derive(Debug)]
struct WaitingRoom {
    at: usize,
    due: Instant,
}

/// What a room's subscribers are still to receive.
#[derive(Debug, Default)]
pub(super) struct RoomQueue {
    /// The oldest is first.
    batches: VecDeque<Batch>,
    /// The subscribers that the current pass has yet to visit, the next one last. Empty between passes.
    unvisited: Vec<ConnectionId>,
    /// The subscribers to which the current pass has given nothing.
    idle_visits: u32,
    /// The earliest start of the next pass.
    due: Instant,
    /// An empty batch, which is kept for its buffers.
    spare: Batch,
}

#[derive(Debug, Default)]
pub(super) struct Batch {
    entries: QueuedEntries,
    pub(super) has_presence: bool,
    pub(super) signals: QueuedSignals,
    /// Its pass has begun, so nothing may be added.
    is_frozen: bool,
}

impl Passes {
    pub(super) fn forget(&mut self, at: usize, queue: &RoomQueue) {
        self.rooms.retain(|room| room.at != at);
        self.batches -= queue.batches.len();
    }
}

impl Rooms {
    pub(crate) fn slice_due(&self) -> Option<Instant> {
        let due = self.passes.rooms.iter().map(|room| room.due).min()?;
        Some(due.max(self.passes.paused_until))
    }

    /// The room whose slice is next, and its shard. [`Fanout::run_slice`] must follow.
    pub(crate) fn next_slice(&mut self, now: Instant) -> Option<(ShardId, usize)> {
        let Passes { rooms, paused_until, .. } = &mut self.passes;
        let place = rooms.iter().position(|room| room.due.max(*paused_until) <= now)?;
        let at = rooms.remove(place)?.at;
        Some((self.get(at).expect("a removed room is forgotten").shard, at))
    }

    fn queue(&self, at: usize) -> Option<&RoomQueue> {
        self.get(at)?.queue.as_deref()
    }

    /// Takes a room's queue for a delivery, which removes no subscriber and adds no batch.
    fn take_queue(&mut self, at: usize) -> Option<Box<RoomQueue>> {
        self.get_mut(at)?.queue.take()
    }

    fn return_queue(&mut self, at: usize, queue: Box<RoomQueue>) {
        let previous = self.get_mut(at).expect("it has its subscribers").queue.replace(queue);
        assert!(previous.is_none(), "a delivery queues nothing");
    }
}

impl Fanout<'_> {
    /// Whether a room's output must wait for a pass. A room that has become small still delivers its batches first.
    pub(super) fn is_sliced(&self, at: usize) -> bool {
        let is_large = self.rooms.get(at).is_some_and(|room| room.subscribers.len() > self.env.slicing.size);
        is_large || self.rooms.queue(at).is_some_and(|queue| !queue.batches.is_empty())
    }

    /// Whether a room has more queued entries than a subscriber can take at once.
    pub(super) fn has_backlog(&self, at: usize) -> bool {
        self.queued_size(at) > self.env.config.limits.send_queue as usize
    }

    /// The estimated bytes of the pushes of a room's queued entries.
    pub(super) fn queued_size(&self, at: usize) -> usize {
        self.rooms.queue(at).map_or(0, |queue| queue.batches.iter().map(|batch| batch.entries.size()).sum())
    }

    /// A subscriber gets a batch in one visit, so the batch must fit into its send queue.
    fn batch_max(&self) -> usize {
        self.env.config.limits.send_queue as usize / 2
    }

    /// Whether a room keeps getting entries faster than the edge can deliver them.
    fn is_overloaded(&self, at: usize) -> bool {
        self.rooms.passes.batches > SHARED_BATCHES.saturating_mul(self.env.slicing.size)
            && self.rooms.queue(at).is_some_and(|queue| queue.batches.len() > ROOM_BATCHES)
    }

    /// Runs a delivery for all subscribers of a room that is not sliced.
    pub(super) fn visit_all(&mut self, at: usize, deliver: impl FnOnce(&mut Self, &[ConnectionId])) {
        let Some(room) = self.rooms.get_mut(at) else { return };
        let subscribers = core::mem::take(&mut room.subscribers);
        deliver(self, &subscribers);
        self.rooms.get_mut(at).expect("a delivery removes no room").subscribers = subscribers;
    }

    pub(super) fn queue_entry(
        &mut self,
        at: usize,
        entry: &Entry<'_>,
        mentioned: Option<&Mentioned>,
        op: u64,
    ) {
        let burst_max = self.burst_max();
        let batch_max = self.batch_max();
        let entries = &mut self.open_batch(at).entries;
        if entries.size() >= batch_max {
            // The room is overloaded. Each subscriber finds the gap in its slice, and catches up from history.
            *entries = QueuedEntries::default();
        }
        entries.push(entry, mentioned, op, burst_max);
    }

    /// The batch that takes a room's next output. An overloaded room gets no further batch, so its last one may be full.
    pub(super) fn open_batch(&mut self, at: usize) -> &mut Batch {
        let queue = self.rooms.get_mut(at).expect("it has subscribers").queue.get_or_insert_default();
        if queue.batches.is_empty() {
            let due = queue.due;
            self.rooms.passes.rooms.push_back(WaitingRoom { at, due });
        }

        let bytes_max = if self.is_overloaded(at) { usize::MAX } else { self.batch_max() };
        let queue = self.rooms.get_mut(at).and_then(|room| room.queue.as_mut()).expect("inserted");
        if queue.batches.back().is_none_or(|batch| batch.is_frozen || batch.entries.size() >= bytes_max) {
            queue.batches.push_back(core::mem::take(&mut queue.spare));
            self.rooms.passes.batches += 1;
        }

        let queue = self.rooms.get_mut(at).and_then(|room| room.queue.as_mut()).expect("inserted");
        queue.batches.back_mut().expect("pushed")
    }

    /// Gives these subscribers all of a room's queued entries now.
    pub(super) fn deliver_queued(&mut self, at: usize, to: &[ConnectionId]) {
        if to.is_empty() {
            return;
        }

        let Some(mut queue) = self.rooms.take_queue(at) else { return };
        for batch in &mut queue.batches {
            if to.iter().any(|connection| self.awaits_entries(*connection, at, &batch.entries)) {
                self.deliver_entries(at, to, &mut batch.entries);
            }
        }
        self.rooms.return_queue(at, queue);
    }

    /// Visits the next slice of a room's subscribers. Returns how many of them it gave output.
    pub(crate) fn run_slice(&mut self, at: usize) -> usize {
        let served = self.continue_pass(at, self.env.slicing.size);
        self.rooms.passes.paused_until = self.env.now.mono.after(self.env.slicing.pause);

        if let Some(trace) = &mut self.env.slicing.trace {
            let has_begun = |at: &usize| self.rooms.queue(*at).is_some_and(|it| !it.unvisited.is_empty());
            let waiting = self.rooms.passes.rooms.iter().map(|room| room.at).filter(has_begun).collect();
            trace.push(TracedSlice { room: at, served, waiting });
        }

        let queue = self.rooms.queue(at).expect("it had a batch");
        if !queue.batches.is_empty() {
            let is_paced = queue.unvisited.is_empty() && queue.batches.len() == 1;
            let due = if is_paced { queue.due } else { self.env.now.mono };
            self.rooms.passes.rooms.push_back(WaitingRoom { at, due });
        }
        served
    }

    /// Gives the oldest batch to at most `most` further subscribers. Returns how many of them it gave output.
    fn continue_pass(&mut self, at: usize, most: usize) -> usize {
        let mut queue = self.rooms.take_queue(at).expect("it has a batch");
        let batch = queue.batches.front_mut().expect("it has a batch");
        if !core::mem::replace(&mut batch.is_frozen, true) {
            // The room's own list changes its order when a subscriber leaves.
            queue.unvisited.extend(self.rooms.get(at).expect("it has a queue").subscribers.iter().rev());
        }

        let rest = queue.unvisited.len().saturating_sub(most);
        let slice = &mut queue.unvisited[rest..];
        slice.reverse();

        let earlier_effects = self.env.effects.len();
        self.deliver_entries(at, slice, &mut batch.entries);
        if batch.has_presence {
            self.push_presence_to(at, slice);
        }
        self.push_signals(at, slice, &mut batch.signals);

        // This is an upper bound, because a subscriber may get several buffers.
        let served = slice.len().min(self.env.effects.len() - earlier_effects);
        queue.idle_visits += (slice.len() - served) as u32;
        queue.unvisited.truncate(rest);
        if rest == 0 {
            queue.end_pass(self.env.now.mono);
            self.rooms.passes.batches -= 1;
        }

        self.rooms.return_queue(at, queue);
        served
    }
}

impl RoomQueue {
    fn end_pass(&mut self, now: Instant) {
        let batch = self.batches.pop_front().expect("a pass has a batch");
        self.spare.entries = batch.entries.recycled();
        self.due = now.after(PAUSE_PER_IDLE_VISIT * core::mem::take(&mut self.idle_visits));
    }
}
