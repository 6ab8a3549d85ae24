//! The retention rules of tenants and rooms, and the marks that track the age of messages.

use alloc::vec::Vec;
use core::ops::Deref;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros as _, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{Counters, RETENTION, ROW_MAX, Row as _};
use crate::chat::ids::RoomId;
use crate::shard::limits::Limits;
use crate::store::forest::Forest;
use crate::store::sector::is_zero;
use crate::types::TenantId;
use crate::wire::retention::Policy;

/// Marks excluded when computing a mark's width: the one being filled and the one expiring.
const SPARE: u32 = 2;
/// Bytes of a room's rules, which precede its marks.
pub(super) const RULES: usize = 4 + 4;

/// A time bound: the messages from `from` up to the next newer mark were published before `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Mark {
    /// Unix seconds. Zero means that the mark is unused.
    pub(crate) until: U32,
    pub(crate) from: U64,
}

/// A tenant's rules. The rows are in ascending order of tenants.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct TenantRow {
    tenant: U32,
    messages: U32,
    age_s: U32,
}

/// Shard-wide retention state. Per-room rules and marks are stored only in the forest.
pub(crate) struct Retention {
    pub(crate) shard: Policy,
    /// Tenant rules, sorted by tenant, in the same order as their rows.
    pub(crate) tenants: Vec<(TenantId, Policy)>,
    /// Number of rooms that have their own rules.
    pub(crate) rooms: u32,
    /// The shard clock in Unix seconds, and the room that the hand visits next.
    pub(crate) clock: u32,
    pub(crate) hand: u32,
    pub(crate) marks: u32,
}

impl Retention {
    pub(crate) fn new(limits: &Limits) -> Self {
        let tenants = Vec::with_capacity(limits.tenants as usize);
        Self { shard: limits.retention(), tenants, rooms: 0, clock: 0, hand: 0, marks: limits.marks }
    }

    /// Whether messages may expire without a publish in their room, so that the clock and the hand must run.
    pub(crate) fn needs_sweep(&self) -> bool {
        self.marks > 0 && (self.shard.oldest_s().is_some() || self.rooms > 0 || !self.tenants.is_empty())
    }

    pub(crate) fn of_tenant(&self, tenant: TenantId) -> Policy {
        let at = self.tenants.binary_search_by_key(&tenant, |it| it.0);
        at.map_or(Policy::default(), |at| self.tenants[at].1)
    }

    /// Whether any rule may remove messages. Conservative: it does not inspect individual rooms.
    pub(crate) fn is_any(&self) -> bool {
        self.shard.is_limited() || self.rooms > 0 || !self.tenants.is_empty()
    }

    /// Restores a tenant's rules from a checkpoint. Returns false if the row is invalid.
    pub(crate) fn restore_tenant(&mut self, slot: u32, row: &TenantRow) -> bool {
        let tenant = TenantId(row.tenant.get());
        let policy = Policy { messages: row.messages.get(), age_s: row.age_s.get() };
        let follows = self.tenants.last().is_none_or(|last| last.0 < tenant);
        self.tenants.push((tenant, policy));
        follows && slot as usize + 1 == self.tenants.len() && !policy.is_empty()
    }

    /// Writes the rules of all tenants and clears the remaining rows.
    pub(crate) fn write_tenants(&self, forest: &mut Forest) {
        for slot in 0..forest.slots(TenantRow::TABLE) {
            let row = self.tenants.get(slot as usize).map_or_else(TenantRow::new_zeroed, |(tenant, it)| {
                TenantRow { tenant: tenant.0.into(), messages: it.messages.into(), age_s: it.age_s.into() }
            });
            if TenantRow::at(forest, slot).as_bytes() != row.as_bytes() {
                row.put(forest, slot);
            }
        }
    }

    pub(crate) fn write_clock(&self, forest: &mut Forest) {
        let counters = Counters::at_mut(forest, 0);
        counters.clock = self.clock.into();
        counters.hand = self.hand.into();
    }

    /// A mark's width in seconds, from the maximum age or, without one, from the room's lifetime.
    pub(crate) fn width(&self, age_s: Option<u32>, life_s: u32) -> u32 {
        age_s.unwrap_or(life_s).div_ceil(self.marks - SPARE).max(1)
    }
}

pub(crate) fn put_policy(forest: &mut Forest, room: RoomId, policy: Policy) {
    let rules = [policy.messages, policy.age_s].map(u32::to_le_bytes);
    forest.slot_mut(RETENTION, room.0)[..RULES].copy_from_slice(rules.as_flattened());
}

pub(crate) fn policy(forest: &Forest, room: RoomId) -> Policy {
    let mut row = [0; RULES];
    forest.read_slot_or_stub(RETENTION, room.0, &mut row);
    let word = |at: usize| u32::from_le_bytes([row[at], row[at + 1], row[at + 2], row[at + 3]]);
    Policy { messages: word(0), age_s: word(4) }
}

/// A copy of a room's row, which dereferences to its marks, the newest first.
pub(crate) struct RoomMarks {
    row: [u8; ROW_MAX],
    len: usize,
}

impl RoomMarks {
    /// Whether the room has neither rules nor marks.
    pub(crate) fn is_blank(&self) -> bool {
        is_zero(&self.row[..self.len])
    }
}

impl Deref for RoomMarks {
    type Target = [Mark];

    fn deref(&self) -> &[Mark] {
        <[Mark]>::ref_from_bytes(&self.row[RULES..self.len]).expect("rows have the size of their table")
    }
}

#[inline]
pub(crate) fn marks(forest: &Forest, room: RoomId) -> RoomMarks {
    forest.require_slot(RETENTION, room.0);
    marks_or_stub(forest, room)
}

/// A room's marks or, if they are evicted, one mark by which all its messages are as old as the oldest.
#[inline]
pub(crate) fn marks_or_stub(forest: &Forest, room: RoomId) -> RoomMarks {
    let mut marks =
        RoomMarks { row: [0; ROW_MAX], len: forest.shape().tables[RETENTION].slot_bytes as usize };
    forest.read_slot_or_stub(RETENTION, room.0, &mut marks.row[..marks.len]);
    marks
}

/// What stays of an evicted row: the rules, and the time of the oldest mark that has uncut messages.
pub(super) fn retention_stub(forest: &Forest, room: RoomId) -> [[u8; 4]; 3] {
    let cut = forest.first(super::number(forest, room));
    let mut end = super::room(forest, room).head + 1;
    let mut until = 0;
    for mark in marks_or_stub(forest, room).iter() {
        if mark.until == 0 || end <= cut {
            break;
        }
        until = mark.until.get();
        end = mark.from.get();
    }

    let rules = policy(forest, room);
    [rules.messages, rules.age_s, until].map(u32::to_le_bytes)
}

pub(crate) fn newest_mark(forest: &Forest, room: RoomId) -> Mark {
    let mut start = [0; RULES + size_of::<Mark>()];
    forest.read_slot(RETENTION, room.0, &mut start);
    Mark::read_from_bytes(&start[RULES..]).expect("it has the size of a mark")
}

pub(crate) fn marks_mut(forest: &mut Forest, room: RoomId) -> &mut [Mark] {
    let row = &mut forest.slot_mut(RETENTION, room.0)[RULES..];
    <[Mark]>::mut_from_bytes(row).expect("rows have the size of their table")
}
