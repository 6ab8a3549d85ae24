//! The threads that began before release 3. Their replies have their own numbering in addition to the room's sequence.
//!
//! Invariant: a thread's numbers have no gaps, and the location of its replies depends only on the log.
//!
//! The reply count and the last reply are in a forest row. The mapping from reply number to room sequence is a
//! *lane*: an unnamed pseudo-room in history with one short record per reply. Lanes are stored in the runs of
//! the LSM tree, so they are compacted, cut, transferred and paged like rooms, and are byte-identical on all
//! replicas.
//!
//! ```text
//!  thread (room 3, parent 40): lane 7, base 5, count 3         its replies are 6, 7, 8 of the lane
//!  lane 7:   1 2 3 4 5 | 6    7    8                           1 to 5 are an older thread's, which retention removed
//!  room 3:               41   47   90                          room sequences in the records
//! ```
//!
//! A thread is deleted once retention has removed its last reply. Each publish sweeps two thread slots, round
//! robin, so that lanes are freed promptly.

use crate::chat::ids::RoomId;
use crate::chat::tables::{
    Demand, Hash, Index, QuotaUsage, Row as _, Slots, Table, ThreadRow, lane, number, require,
};
use crate::errors::ErrorCode;
use crate::shard::limits::Limits;
use crate::store::forest::Forest;
use crate::store::history::record::{Record, State};
use crate::wire::codec::{Malformed, Reader};
use crate::wire::entry::Digest;

/// Thread slots swept per publish.
const SWEEP_STEPS: u32 = 2;

/// The in-memory index of threads by room and parent.
pub(crate) struct Threads {
    pub(crate) slots: Slots,
    index: Index,
    limit: u32,
    seed: u64,
}

impl Threads {
    pub(crate) fn new(limits: &Limits, seed: u64) -> Self {
        let limit = limits.threads;
        Self { slots: Slots::new(limit), index: Index::new(limit), limit, seed }
    }

    pub(crate) fn grow(&mut self, limit: u32) {
        self.slots.grow(limit);
        self.limit = limit;
    }

    pub(crate) fn len(&self) -> u32 {
        self.slots.taken()
    }

    /// The thread under this parent, if it has replies.
    pub(crate) fn find(&self, forest: &Forest, room: RoomId, parent: u64) -> Option<(u32, ThreadRow)> {
        // A page asks for each of its messages, and a probe of the index is a CPU cache miss.
        if self.len() == 0 {
            return None;
        }

        let is = |slot| {
            ThreadRow::get(forest, slot)
                .is_some_and(|thread| (RoomId(thread.room.get()), thread.parent.get()) == (room, parent))
        };
        let slot = self.index.find(self.hash(room, parent), is)?;
        Some((slot, ThreadRow::get(forest, slot).copied()?))
    }

    /// Restores a thread from a checkpoint. Returns false if the row is invalid.
    pub(crate) fn restore(&mut self, slot: u32, room: RoomId, parent: u64, forest: &Forest) -> bool {
        if self.find(forest, room, parent).is_some() || !self.slots.take_at(slot) {
            return false;
        }
        self.index.insert(self.hash(room, parent), slot);
        true
    }

    /// Checks that the table, and the tenant's quota in it, have space for another thread.
    pub(crate) fn check_space(
        &self,
        forest: &Forest,
        usage: &QuotaUsage,
        demand: Demand<'_>,
    ) -> Result<(), ErrorCode> {
        if self.slots.is_full() {
            return Err(ErrorCode::TooManyThreads);
        }
        demand.check_quota(forest, usage, Table::Threads)
    }

    /// Numbers the next reply to a message. The caller has checked that a new thread has a slot.
    pub(crate) fn reply(
        &mut self,
        forest: &mut Forest,
        room: RoomId,
        parent: u64,
        seq: u64,
        time: u64,
    ) -> ThreadRow {
        let (slot, mut thread) = self.find(forest, room, parent).unwrap_or_else(|| {
            let slot = self.slots.take();
            self.index.insert(self.hash(room, parent), slot);
            // The records of the lane's previous thread have already been cut.
            let base = (forest.first(lane(forest, slot)) - 1).into();
            let room = room.0.into();
            let parent = parent.into();
            let mark_seq = seq.into();
            let count = 0.into();
            let last = 0.into();
            let mark = 1.into();
            (slot, ThreadRow { room, parent, base, count, last, mark, mark_seq })
        });

        thread.count += 1;
        thread.last = seq.into();
        thread.put(forest, slot);

        let number = thread.base.get() + thread.count.get();
        forest.append(&lane_record(lane(forest, slot), number, time, &seq.to_le_bytes()));
        thread
    }

    /// Sweeps the next thread slots: cuts expired replies from their lanes, and deletes threads with none left.
    pub(crate) fn sweep(&mut self, forest: &mut Forest, usage: &mut QuotaUsage) {
        if self.slots.taken() == 0 {
            return;
        }

        let mut hand = hand(forest, self.limit).unwrap_or(0);
        for _ in 0..SWEEP_STEPS {
            self.sweep_slot(forest, usage, hand);
            hand = if hand + 1 < self.limit { hand + 1 } else { 0 };
        }

        put_hand(forest, self.limit, hand);
    }

    fn sweep_slot(&mut self, forest: &mut Forest, usage: &mut QuotaUsage, slot: u32) {
        let Some(mut thread) = ThreadRow::get(forest, slot).copied() else { return };
        let room = RoomId(thread.room.get());
        let parent = thread.parent.get();
        let base = thread.base.get();
        let first = forest.first(number(forest, room));

        if thread.last.get() < first {
            thread.count_usage(forest, usage, -1);
            forest.cut(lane(forest, slot), base + thread.count.get() + 1);
            self.index.remove(self.hash(room, parent), slot);
            self.slots.release(slot);
            ThreadRow::clear(forest, slot);
        } else if thread.mark_seq.get() < first {
            forest.cut(lane(forest, slot), base + thread.mark.get() + 1);
            thread.mark = thread.count;
            thread.mark_seq = thread.last;
            thread.put(forest, slot);
        }
    }

    /// Rewrites all thread rows and lane cuts for comparison in tests, asserting that each thread is indexed.
    #[cfg(test)]
    pub(crate) fn write_all(&self, forest: &Forest, into: &mut Forest) {
        for slot in 0..self.limit {
            into.cut(lane(forest, slot), forest.first(lane(forest, slot)));
        }
        for slot in self.slots.iter() {
            let thread = ThreadRow::get(forest, slot).copied().expect("a thread has a row");
            let found = self.find(forest, RoomId(thread.room.get()), thread.parent.get());
            assert_eq!(found, Some((slot, thread)));
            thread.put(into, slot);
        }

        if self.limit > 0 {
            put_hand(into, self.limit, hand(forest, self.limit).expect("a number"));
        }
    }

    fn hash(&self, room: RoomId, parent: u64) -> u32 {
        Hash::new(self.seed).number(u64::from(room.0)).number(parent).finish()
    }
}

/// The lane record of a reply.
fn lane_record(lane: u32, number: u64, time: u64, seq: &[u8]) -> Record<'_> {
    Record {
        room: lane,
        seq: number,
        time,
        parent: 0,
        chain: Digest::ZERO,
        state: State::Whole,
        meta: &[],
        content: seq,
    }
}

/// The room sequence that a lane record points to.
pub(crate) fn reply_position(record: &Record<'_>) -> Result<u64, Malformed> {
    let seq = record.content.try_into().map(u64::from_le_bytes).map_err(|_| Malformed)?;
    if record.state == State::Whole && record.meta.is_empty() { Ok(seq) } else { Err(Malformed) }
}

/// The next thread slot to sweep. It is stored in the row after the last thread's.
pub(crate) fn hand(forest: &Forest, limit: u32) -> Result<u32, Malformed> {
    let mut row = Reader::new(forest.slot(ThreadRow::TABLE, limit));
    let hand = row.u32()?;
    require(row.rest().iter().all(|byte| *byte == 0)).map(|()| hand)
}

pub(crate) fn put_hand(forest: &mut Forest, limit: u32, hand: u32) {
    forest.slot_mut(ThreadRow::TABLE, limit)[..4].copy_from_slice(&hand.to_le_bytes());
}
