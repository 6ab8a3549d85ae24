//! Retention: removal of a room's old messages, by count or by age.
//!
//! Invariant: the start of a room's history depends only on the replicated state, never on a replica's clock or
//! on blocks that it would have to read. It never moves back, even if the rules change.
//!
//! Age is measured by the *shard clock*: the time, in whole seconds, of the last command that had an effect.
//! Each room tracks message ages with a fixed number of *marks*, (time, sequence) pairs stored in a forest row.
//!
//! ```text
//!  a room, newest mark first:   (until 90, from 7)   (until 60, from 5)   (until 30, from 1)
//!  messages   1 2 3 4  | 5 6   | 7 8 9
//!  time       3 .. 29  | 31 55 | 72 .. 88          messages 5 and 6 were published before 60
//! ```
//!
//! A mark's messages expire once `until` plus the maximum age has passed: never early, and late by at most the
//! mark's width. The width is a fraction of the maximum age, chosen so that the marks suffice. A room without
//! an age rule uses the same fraction of its lifetime. If the marks still run out (the rule was changed), two
//! neighbors are merged.
//!
//! Expired messages stop being served at once. The forest's cut follows with the room's next message, or when
//! the *hand*, a round-robin cursor that visits two rooms per command, reaches the room. While the grid is
//! full, the clock and the hand advance on every request, because all commands may be rejected until space is
//! freed. If there are no requests, the primary appends entries for that purpose
//! (`vsr/maintenance/reclaim.rs`). See `docs/internals/storage/retention.md`.

use alloc::vec::Vec;
use core::cmp::Reverse;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::managed::{number, rows};
use super::names::is_user_name;
use super::rooms::RoomId;
use super::{Chat, Done, Turn, tables};
use crate::errors::ErrorCode;
use crate::shard::limits::Limits;
use crate::types::TenantId;
use crate::wire::codec::Malformed;
use crate::wire::retention::{Policy, Retain, Retained};

/// Rooms that the hand visits per command.
const SWEEP_STEPS: u32 = 2;
/// Marks excluded when computing a mark's width: the one being filled and the one expiring.
const SPARE: u32 = 2;
const SECOND: u64 = 1_000_000_000;

/// A time bound: the messages from `from` up to the next newer mark were published before `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct Mark {
    /// Unix seconds. Zero means that the mark is unused.
    pub(super) until: U32,
    pub(super) from: U64,
}

/// Bytes of a mark.
pub(super) const MARK: usize = 12;
const _: () = assert!(size_of::<Mark>() == MARK);

/// Shard-wide retention state. Per-room rules and marks are stored only in the forest.
pub(super) struct Retention {
    shard: Policy,
    /// Tenant rules, sorted by tenant, in the same order as their rows.
    pub(super) tenants: Vec<(TenantId, Policy)>,
    /// Number of rooms that have their own rules.
    rooms: u32,
    /// The shard clock in Unix seconds, and the room that the hand visits next.
    pub(super) clock: u32,
    pub(super) hand: u32,
    marks: u32,
}

impl Retention {
    pub(super) fn new(limits: &Limits) -> Self {
        let tenants = Vec::with_capacity(limits.tenants as usize);
        Self { shard: limits.retention(), tenants, rooms: 0, clock: 0, hand: 0, marks: limits.marks }
    }

    /// Whether messages may expire without a publish in their room, so that the clock and the hand must run.
    pub(super) fn needs_sweep(&self) -> bool {
        self.marks > 0 && (self.shard.oldest_s().is_some() || self.rooms > 0 || !self.tenants.is_empty())
    }

    fn of_tenant(&self, tenant: TenantId) -> Policy {
        let at = self.tenants.binary_search_by_key(&tenant, |it| it.0);
        at.map_or(Policy::default(), |at| self.tenants[at].1)
    }

    /// Whether any rule may remove messages. Conservative: it does not inspect individual rooms.
    fn is_any(&self) -> bool {
        self.shard.is_limited() || self.rooms > 0 || !self.tenants.is_empty()
    }

    /// Restores a tenant's rules from a checkpoint. Returns false if the row is invalid.
    pub(super) fn restore_tenant(&mut self, tenant: TenantId, policy: Policy) -> bool {
        let follows = self.tenants.last().is_none_or(|last| last.0 < tenant);
        self.tenants.push((tenant, policy));
        follows && !policy.is_empty()
    }

    /// A mark's width in seconds, from the maximum age or, without one, from the room's lifetime.
    fn width(&self, age_s: Option<u32>, life_s: u32) -> u32 {
        age_s.unwrap_or(life_s).div_ceil(self.marks - SPARE).max(1)
    }
}

fn seconds(time: u64) -> u32 {
    u32::try_from(time / SECOND).unwrap_or(u32::MAX - 1)
}

impl Chat {
    /// The oldest position of a room that is served. Earlier messages are removed or about to be.
    pub(super) fn first(&self, id: RoomId) -> u64 {
        self.first_at(id, self.retention.clock)
    }

    /// An upper bound on the time of a room's newest entry, in Unix nanoseconds.
    pub(super) fn latest_time(&self, id: RoomId) -> u64 {
        let newest =
            (self.retention.marks > 0).then(|| tables::marks(&self.forest, id).first().copied()).flatten();
        let until = newest.map(|mark| u64::from(mark.until.get()) * SECOND).filter(|until| *until > 0);
        until.unwrap_or(u64::MAX).max(self.frozen_until())
    }

    /// Whether any room would have messages to cut once the shard clock reaches `time` (Unix nanoseconds).
    pub(super) fn has_expired_messages(&self, time: u64) -> bool {
        let clock = self.retention.clock.max(seconds(time));
        let is_behind = |id: RoomId| self.forest.first(number(&self.forest, id)) < self.first_at(id, clock);
        self.retention.needs_sweep() && (0..self.rooms.len()).any(is_behind)
    }

    fn first_at(&self, id: RoomId, clock: u32) -> u64 {
        let cut = self.forest.first(number(&self.forest, id));
        if !self.retention.is_any() || rows::details(&self.forest, id).has(rows::IMMUTABLE) {
            return cut;
        }
        let (policy, end) = (self.policy(id), tables::room(&self.forest, id).head + 1);
        let by_count = policy.most().map_or(0, |most| end.saturating_sub(most.into()));
        let by_age = policy.oldest_s().map_or(0, |age| self.first_since(id, age, end, clock));
        cut.max(by_count).max(by_age)
    }

    /// The first message that may be younger than `age_s`, or zero if no mark has expired.
    fn first_since(&self, id: RoomId, age_s: u32, end: u64, clock: u32) -> u64 {
        let now = u64::from(clock);
        let mut from = end;
        for mark in tables::marks(&self.forest, id) {
            let until = mark.until.get();
            if until == 0 {
                break;
            }
            if u64::from(until) + u64::from(age_s) <= now {
                return from;
            }
            from = mark.from.get();
        }
        0
    }

    pub(super) fn policy(&self, id: RoomId) -> Policy {
        let above = self.retention.of_tenant(tables::room(&self.forest, id).tenant).or(self.retention.shard);
        if self.retention.marks == 0 { above } else { tables::policy(&self.forest, id).or(above) }
    }

    /// Advances the forest's cut past a room's expired messages.
    pub(super) fn cut_off(&mut self, id: RoomId) {
        if self.retention.is_any() {
            let first = self.first(id);
            self.cut(id, first);
        }
    }

    /// Removes a room's entries before a position.
    pub(super) fn cut(&mut self, id: RoomId, first: u64) {
        let room = number(&self.forest, id);
        if first > self.forest.first(room) {
            self.forest.cut(room, first);
            self.expire_annotations(id, first);
        }
    }

    /// Clears the rules and marks of a room that is deleted.
    pub(super) fn forget_retention(&mut self, id: RoomId) {
        if self.retention.marks > 0 {
            self.retention.rooms -= u32::from(!tables::policy(&self.forest, id).is_empty());
            tables::clear(&mut self.forest, tables::RETENTION, id);
        }
    }

    /// Advances the hand and the clock after a command that had an effect.
    pub(super) fn passed(&mut self, time: u64) {
        if !self.retention.needs_sweep() {
            return;
        }
        for _ in 0..SWEEP_STEPS.min(self.rooms.len()) {
            let id = self.retention.hand % self.rooms.len();
            self.cut_off(id);
            self.retention.hand = (id + 1) % self.rooms.len();
        }
        self.retention.clock = self.retention.clock.max(seconds(time));
        tables::put_clock(&mut self.forest, self.retention.clock, self.retention.hand);
    }

    /// Sets the clock back. Messages with later times count as published now, and expired ones stay removed.
    pub(super) fn set_retention_back(&mut self, time: u64) {
        let now = seconds(time);
        for id in 0..if self.retention.marks > 0 { self.rooms.len() } else { 0 } {
            self.cut_off(id);
            let later = tables::marks(&self.forest, id).iter().take_while(|it| it.until.get() > now).count();
            if let Some(merged) = later.checked_sub(1) {
                let marks = tables::marks_mut(&mut self.forest, id);
                marks[..merged].fill(Mark { until: 0.into(), from: 0.into() });
                marks.rotate_left(merged);
                marks[0].until = now.saturating_add(1).into();
            }
        }
        self.retention.clock = self.retention.clock.min(now);
        tables::put_clock(&mut self.forest, self.retention.clock, self.retention.hand);
    }

    /// Records a message's time in the room's marks. Call [`Self::cut_off`] first.
    pub(super) fn mark(&mut self, id: RoomId, seq: u64, time: u64) {
        if self.retention.marks == 0 {
            return;
        }
        let (now, marks) = (seconds(time), tables::marks(&self.forest, id));
        if marks[0].until.get() > now {
            return;
        }
        let life =
            marks.iter().rev().find(|mark| mark.until.get() > 0).map_or(0, |mark| now - mark.until.get());
        let width = self.retention.width(self.policy(id).oldest_s(), life);
        let first = self.forest.first(number(&self.forest, id));
        let mark = Mark { until: now.saturating_add(width).into(), from: seq.into() };
        put_mark(tables::marks_mut(&mut self.forest, id), mark, first);
    }

    pub(super) fn retain(&mut self, turn: Turn, retain: &Retain<'_>) -> Done {
        if !retain.room.is_empty() && !turn.is_room(retain.room) {
            return Err(turn.refused(ErrorCode::RoomNameInvalid));
        }
        if !is_user_name(retain.user) {
            return Err(turn.refused(ErrorCode::UserNameInvalid));
        }
        if self.retention.marks == 0 {
            return Err(turn.refused(ErrorCode::RetentionFixed));
        }
        if retain.room.is_empty() {
            return self.retain_tenant(turn, retain);
        }
        let id = self.find(turn, retain.tenant, retain.room)?;
        self.require_mutable(id).map_err(|error| turn.refused(error))?;
        // Cut under the old rules first, so that expired messages do not reappear.
        self.cut_off(id);
        let before = tables::policy(&self.forest, id);
        let policy = retain.change(before);
        tables::put_policy(&mut self.forest, id, policy);
        self.cut_off(id);
        self.retention.rooms -= u32::from(!before.is_empty());
        self.retention.rooms += u32::from(!policy.is_empty());
        Ok(self.at_head(turn, id))
    }

    /// Scans all rooms twice. This is rare, and takes a few milliseconds for 100,000 rooms.
    fn retain_tenant(&mut self, turn: Turn, retain: &Retain<'_>) -> Done {
        let before = self.retention.of_tenant(retain.tenant);
        let (policy, tenants) = (retain.change(before), self.retention.tenants.len());
        if before.is_empty() && !policy.is_empty() && tenants >= self.limits.tenants as usize {
            return Err(turn.refused(ErrorCode::TooManyPolicies));
        }
        self.cut_off_tenant(retain.tenant);
        let tenants = &mut self.retention.tenants;
        match tenants.binary_search_by_key(&retain.tenant, |it| it.0) {
            Ok(at) if policy.is_empty() => drop(tenants.remove(at)),
            Ok(at) => tenants[at].1 = policy,
            Err(_) if policy.is_empty() => {}
            Err(at) => tenants.insert(at, (retain.tenant, policy)),
        }
        tables::put_tenants(&mut self.forest, tenants, self.limits.tenants);
        // Cut now: on a full shard, no command may succeed that would advance the hand (H35).
        self.cut_off_tenant(retain.tenant);
        Ok(turn.outcome())
    }

    fn cut_off_tenant(&mut self, tenant: TenantId) {
        for id in 0..self.rooms.len() {
            if tables::room(&self.forest, id).tenant == tenant {
                self.cut_off(id);
            }
        }
    }

    /// The retention rules of a room or a tenant, as reported to operators.
    pub(super) fn retained(&self, tenant: TenantId, id: Option<RoomId>) -> Retained {
        let has_row = self.retention.marks > 0;
        let room = id.filter(|_| has_row).map_or(Policy::default(), |id| tables::policy(&self.forest, id));
        let (of_tenant, shard) = (self.retention.of_tenant(tenant), self.retention.shard);
        let retained = Retained { room, tenant: of_tenant, shard, clock_s: self.retention.clock, late_s: 0 };
        let age_s = retained.effective().oldest_s();
        let late_s = age_s.map_or(0, |age| self.retention.width(Some(age), 0) + 1);
        Retained { late_s, ..retained }
    }

    /// Validates a room's rules and marks from a checkpoint.
    pub(super) fn restore_retention(&mut self, id: RoomId) -> Result<(), Malformed> {
        if self.retention.marks == 0 {
            return Ok(());
        }
        let marks = tables::marks(&self.forest, id);
        let used = marks.iter().position(|mark| mark.until.get() == 0).unwrap_or(marks.len());
        let (used, free) = marks.split_at(used);
        let descends = used.is_sorted_by(|newer, older| {
            newer.until.get() > older.until.get() && newer.from.get() > older.from.get()
        });
        let head = tables::room(&self.forest, id).head;
        let are_there = used.iter().all(|mark| (1..=head).contains(&mark.from.get()));
        let are_free = free.iter().all(|mark| mark.from.get() == 0);
        self.retention.rooms += u32::from(!tables::policy(&self.forest, id).is_empty());
        if descends && are_there && are_free { Ok(()) } else { Err(Malformed) }
    }

    /// Rewrites the retention rows from the in-memory state, for comparison in tests.
    #[cfg(test)]
    pub(super) fn write_retention(&self, into: &mut crate::store::forest::Forest) {
        tables::put_clock(into, self.retention.clock, self.retention.hand);
        tables::put_tenants(into, &self.retention.tenants, self.limits.tenants);
        let rows = (0..self.rooms.len()).filter(|_| self.retention.marks > 0);
        let mut rooms = 0;
        for id in rows {
            let policy = tables::policy(&self.forest, id);
            rooms += u32::from(!policy.is_empty());
            tables::put_policy(into, id, policy);
            tables::marks_mut(into, id).copy_from_slice(tables::marks(&self.forest, id));
        }
        assert_eq!(self.retention.rooms, rooms);
    }
}

/// Prepends a mark. If the array is full, drops the marks that cover no retained message. If there are none,
/// merges the two neighbors with the shortest combined span, preferring the oldest on a tie.
fn put_mark(marks: &mut [Mark], mark: Mark, first: u64) {
    let last = marks.len() - 1;
    if marks[last].until.get() > 0 {
        let begins_next = |at: usize| if at == 0 { mark.from.get() } else { marks[at - 1].from.get() };
        let left = (0..=last).take_while(|at| begins_next(*at) > first).count();
        if left > last {
            let until = |at: usize| marks[at].until.get();
            let span = |joined: usize| until(joined - 1) - until((joined + 1).min(last));
            let joined = (1..=last).min_by_key(|at| (span(*at), Reverse(*at))).expect("there are several");
            marks[joined - 1].from = marks[joined].from;
            marks.copy_within(joined + 1.., joined);
        } else {
            marks[left..].fill(Mark { until: 0.into(), from: 0.into() });
        }
    }
    marks.copy_within(..last, 1);
    marks[0] = mark;
}
