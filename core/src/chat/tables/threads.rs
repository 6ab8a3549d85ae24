//! Threads: the replies to a message, which have their own numbering in addition to the room's sequence.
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

use alloc::vec::Vec;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::index::{Hash, Index, Slots};
use super::managed::{Table, Usage, lane, number, rows};
use super::rooms::RoomId;
use super::{Chat, Turn, tables};
use crate::errors::ErrorCode;
use crate::shard::limits::Limits;
use crate::store::forest::Forest;
use crate::store::history::record::{Record, State};
use crate::wire::chat::{KIND_MESSAGE, MessageEvent};
use crate::wire::codec::Malformed;
use crate::wire::entry::Digest;

/// Thread slots swept per publish.
const SWEEP_STEPS: u32 = 2;

/// The row of a thread that has replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct ThreadRow {
    pub(super) room: U32,
    pub(super) parent: U64,
    /// Offset in the lane: the n-th reply is record `base + n`.
    pub(super) base: U64,
    /// Total number of replies, including those that retention removed.
    pub(super) count: U64,
    /// Room sequence of the last reply.
    pub(super) last: U64,
    /// A reply's number and room sequence. Once retention removes that reply, the lane is cut just after it.
    pub(super) mark: U64,
    pub(super) mark_seq: U64,
}

/// Bytes of a row.
pub(super) const THREAD: usize = 52;
const _: () = assert!(size_of::<ThreadRow>() == THREAD);

impl ThreadRow {
    /// Whether this row is valid for a room with this head.
    pub(super) fn is_possible(&self, head: u64) -> bool {
        let (parent, last, count) = (self.parent.get(), self.last.get(), self.count.get());
        let ends = self.base.get().checked_add(count).is_some_and(|end| end < u64::MAX / 2);
        ends && (1..last).contains(&parent)
            && last <= head
            && (1..=last - parent).contains(&count)
            && (1..=count).contains(&self.mark.get())
            && (parent + 1..=last).contains(&self.mark_seq.get())
    }
}

/// The in-memory index of threads by room and parent.
pub(super) struct Threads {
    slots: Slots,
    index: Index,
    limit: u32,
    seed: u64,
}

impl Threads {
    pub(super) fn new(limits: &Limits, seed: u64) -> Self {
        let limit = limits.threads;
        Self { slots: Slots::new(limit), index: Index::new(limit), limit, seed }
    }

    pub(super) fn len(&self) -> u32 {
        self.slots.taken()
    }

    /// The thread under this parent, if it has replies.
    pub(super) fn find(&self, forest: &Forest, room: RoomId, parent: u64) -> Option<(u32, ThreadRow)> {
        let is = |slot| {
            row(forest, slot).is_some_and(|thread| (thread.room.get(), thread.parent.get()) == (room, parent))
        };
        let slot = self.index.find(self.hash(room, parent), is)?;
        Some((slot, row(forest, slot)?))
    }

    /// Restores a thread from a checkpoint. Returns false if the row is invalid.
    pub(super) fn restore(&mut self, slot: u32, room: RoomId, parent: u64, forest: &Forest) -> bool {
        if self.find(forest, room, parent).is_some() || !self.slots.take_at(slot) {
            return false;
        }
        self.index.insert(self.hash(room, parent), slot);
        true
    }

    /// Numbers the next reply to a message. The caller has checked that a new thread has a slot.
    fn reply(
        &mut self,
        forest: &mut Forest,
        room: RoomId,
        parent: u64,
        (seq, time): (u64, u64),
    ) -> ThreadRow {
        let (slot, mut thread) = self.find(forest, room, parent).unwrap_or_else(|| {
            let slot = self.slots.take();
            self.index.insert(self.hash(room, parent), slot);
            // The records of the lane's previous thread have already been cut.
            let base = (forest.first(lane(forest, slot)) - 1).into();
            let (room, parent, mark_seq) = (room.into(), parent.into(), seq.into());
            let (count, last, mark) = (0.into(), 0.into(), 1.into());
            (slot, ThreadRow { room, parent, base, count, last, mark, mark_seq })
        });
        thread.count += 1;
        thread.last = seq.into();
        tables::put_thread(forest, slot, &thread);
        forest.append(&entry(
            lane(forest, slot),
            thread.base.get() + thread.count.get(),
            time,
            &seq.to_le_bytes(),
        ));
        thread
    }

    /// Sweeps the next thread slots: cuts expired replies from their lanes, and deletes threads with none left.
    fn tidy(&mut self, forest: &mut Forest, usage: &mut Usage) {
        if self.slots.taken() == 0 {
            return;
        }
        let mut hand = tables::hand(forest, self.limit).unwrap_or(0);
        for _ in 0..SWEEP_STEPS {
            self.tidy_one(forest, usage, hand);
            hand = if hand + 1 < self.limit { hand + 1 } else { 0 };
        }
        tables::put_hand(forest, self.limit, hand);
    }

    fn tidy_one(&mut self, forest: &mut Forest, usage: &mut Usage, slot: u32) {
        let Some(mut thread) = row(forest, slot) else { return };
        let (room, parent, base) = (thread.room.get(), thread.parent.get(), thread.base.get());
        let first = forest.first(number(forest, room));
        if thread.last.get() < first {
            count(forest, usage, &thread, -1);
            forest.cut(lane(forest, slot), base + thread.count.get() + 1);
            self.index.remove(self.hash(room, parent), slot);
            self.slots.release(slot);
            tables::clear(forest, tables::THREADS, slot);
        } else if thread.mark_seq.get() < first {
            forest.cut(lane(forest, slot), base + thread.mark.get() + 1);
            (thread.mark, thread.mark_seq) = (thread.count, thread.last);
            tables::put_thread(forest, slot, &thread);
        }
    }

    /// Rewrites all thread rows and lane cuts for comparison in tests, asserting that each thread is indexed.
    #[cfg(test)]
    pub(super) fn write_all(&self, forest: &Forest, into: &mut Forest) {
        for slot in 0..self.limit {
            into.cut(lane(forest, slot), forest.first(lane(forest, slot)));
        }
        for slot in self.slots.iter() {
            let thread = row(forest, slot).expect("a thread has a row");
            let found = self.find(forest, thread.room.get(), thread.parent.get());
            assert_eq!(found, Some((slot, thread)));
            tables::put_thread(into, slot, &thread);
        }
        if self.limit > 0 {
            tables::put_hand(into, self.limit, tables::hand(forest, self.limit).expect("a number"));
        }
    }

    fn hash(&self, room: RoomId, parent: u64) -> u32 {
        Hash::new(self.seed).number(u64::from(room)).number(parent).finish()
    }
}

fn row(forest: &Forest, slot: u32) -> Option<ThreadRow> {
    tables::thread(forest, slot).expect("rows have the size of their table")
}

/// Counts a thread in or out of its tenant's usage, unless its room was deleted.
pub(super) fn count(forest: &Forest, usage: &mut Usage, thread: &ThreadRow, change: i32) {
    let room = thread.room.get();
    if thread.last.get() > rows::base(forest, room) {
        usage.add_threads(tables::room(forest, room).tenant, room, change);
    }
}

/// The lane record of a reply.
fn entry(lane: u32, number: u64, time: u64, seq: &[u8]) -> Record<'_> {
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
pub(super) fn named(record: &Record<'_>) -> Result<u64, Malformed> {
    let seq = record.content.try_into().map(u64::from_le_bytes).map_err(|_| Malformed)?;
    if record.state == State::Whole && record.meta.is_empty() { Ok(seq) } else { Err(Malformed) }
}

impl Chat {
    /// Checks whether a new message may reply to `parent`.
    pub(super) fn check_parent(&self, turn: Turn, id: RoomId, parent: u64) -> Result<(), ErrorCode> {
        if parent == 0 {
            return Ok(());
        }
        let (room, parent) =
            (tables::room(&self.forest, id), parent.saturating_add(rows::base(&self.forest, id)));
        if !(self.first(id)..=room.head).contains(&parent) {
            return Err(ErrorCode::ParentUnknown);
        }
        if self.threads.find(&self.forest, id, parent).is_some() {
            return Ok(());
        }
        if self.threads.slots.is_full() {
            return Err(ErrorCode::TooManyThreads);
        }
        self.check_quota(turn, (Table::Threads, 1), room.tenant, "")
    }

    /// Adds a message to its parent's thread and returns its reply number, or zero if it is not a reply.
    pub(super) fn reply(&mut self, turn: Turn, id: RoomId, message: &MessageEvent<'_>) -> u64 {
        if message.parent == 0 || message.kind != KIND_MESSAGE {
            return 0;
        }
        let base = rows::base(&self.forest, id);
        let place = (base + message.seq, turn.time);
        let thread = self.threads.reply(&mut self.forest, id, base + message.parent, place);
        if thread.count.get() == 1 {
            count(&self.forest, &mut self.managed.usage, &thread, 1);
        }
        thread.count.get()
    }

    /// Runs after each publish.
    pub(super) fn tidy_threads(&mut self) {
        self.threads.tidy(&mut self.forest, &mut self.managed.usage);
    }

    /// All threads that have replies, as (room, parent, reply count, sequence of the last reply).
    #[must_use]
    pub fn threads(&self) -> Vec<(&str, u64, u64, u64)> {
        let threads = self.threads.slots.iter().filter_map(|slot| row(&self.forest, slot));
        let of_existing_rooms = threads.filter_map(|row| {
            let (room, base) =
                (tables::room_name(&self.forest, row.room.get()), rows::base(&self.forest, row.room.get()));
            (row.parent.get() > base)
                .then(|| (room, row.parent.get() - base, row.count.get(), row.last.get() - base))
        });
        of_existing_rooms.collect()
    }
}
