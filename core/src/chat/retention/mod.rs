//! Retention: the removal of a room's old messages. See `docs/internals/storage/retention.md`.
//!
//! Invariant: the start of a room's history depends only on the replicated state, never on a replica's clock or
//! on blocks that it would have to read. It never moves back, even if the rules change.
//!
//! Expired messages stop being served at once. The forest's cut follows with the room's next message, or when
//! the *hand*, a round-robin cursor that visits two rooms per command, reaches the room. While the grid is
//! full, the clock and the hand advance on every request, because all commands may be rejected until space is
//! freed. If there are no requests, the primary appends entries for that purpose (`vsr/maintenance/reclaim.rs`).

mod age;
pub(super) mod holds;
mod trimming;

use core::ops::Range;

use super::ids::{MessageId, Position, RoomId};
use super::tables::{self, number};
use super::{Chat, Done, SECOND, Turn};
use crate::errors::ErrorCode;
use crate::shard::map::SYSTEM;
use crate::types::TenantId;
use crate::wire::retention::{FOREVER, Policy, Retain, Retained};

/// Rooms that the hand visits per command.
pub(super) const SWEEP_STEPS: u32 = 2;
/// The bounds on the usual length of a slice of rooms. Only the small indexes of tests lead to the lower one.
const SLICE_MIN: u32 = 4;
const SLICE_MAX: u32 = 1 << 15;

fn seconds(time: u64) -> u32 {
    u32::try_from(time / SECOND).unwrap_or(u32::MAX - 1)
}

impl Chat {
    /// The oldest position of a room that is served. Earlier messages are removed or about to be.
    pub(super) fn first(&self, id: RoomId) -> u64 {
        self.first_at(id, self.retention.clock)
    }

    /// Whether retention has yet to remove an entry.
    pub(super) fn is_retained(&self, entry: MessageId) -> bool {
        entry.position >= Position(self.first(entry.room))
    }

    /// Whether any room would have messages to cut once the shard clock reaches `time` (Unix nanoseconds).
    pub(super) fn has_expired_messages(&self, time: u64) -> bool {
        self.retention.needs_sweep() && self.has_uncut(0..u32::MAX, time)
    }

    /// See [`crate::machine::Machine::expiry_slice`].
    pub(super) fn next_slice(&self, from: u32, steps: u32) -> Range<u32> {
        if !self.rules().sliced_expiry || !self.retention.is_any() {
            return 0..u32::MAX;
        }

        let usual = self.forest.pages().packing().dense_rooms.clamp(SLICE_MIN, SLICE_MAX);
        let end = from + usual.max(self.rooms.len().div_ceil(steps.max(1)));
        if end < self.rooms.len() { from..end } else { from..u32::MAX }
    }

    /// Whether a room in these slots would have messages to cut at `time`.
    pub(super) fn has_uncut(&self, slots: Range<u32>, time: u64) -> bool {
        let clock = self.retention.clock.max(seconds(time));
        let is_behind = |id: RoomId| {
            if tables::has_evicted_rows(&self.forest, id) {
                // No peer holds such a room back.
                self.may_expire(id, self.policy(id), time)
            } else {
                self.forest.first(number(&self.forest, id)) < self.first_at(id, clock)
            }
        };
        self.rooms.ids_in(slots).any(is_behind)
    }

    /// Whether these rules would cut a room at `time`, if no peer held it back. It needs no evicted row.
    pub(super) fn may_expire(&self, id: RoomId, policy: Policy, time: u64) -> bool {
        let clock = self.retention.clock.max(seconds(time));
        self.first_at_most(id, policy, clock) > self.forest.first(number(&self.forest, id))
            && !tables::has_flag(&self.forest, id, tables::IMMUTABLE)
    }

    pub(super) fn first_at(&self, id: RoomId, clock: u32) -> u64 {
        let cut = self.forest.first(number(&self.forest, id));
        if !self.retention.is_any() || tables::has_flag(&self.forest, id, tables::IMMUTABLE) {
            return cut;
        }

        let wanted = self.first_at_most(id, self.policy(id), clock);
        if wanted > cut {
            // Only a bound beyond the cut has to be exact.
            self.forest.require_slot(tables::RETENTION, id.0);
            cut.max(wanted.min(tables::held_from(&self.forest, id, self.rules())))
        } else {
            cut
        }
    }

    /// The oldest position that a room's limits of number and age allow, or zero.
    fn first_by_rules(&self, id: RoomId, clock: u32) -> u64 {
        self.forest.require_slot(tables::RETENTION, id.0);
        self.first_at_most(id, self.policy(id), clock)
    }

    /// An upper bound of [`Self::first_by_rules`] under these rules. It is exact unless the room's marks are evicted.
    fn first_at_most(&self, id: RoomId, policy: Policy, clock: u32) -> u64 {
        let end = self.room_row(id).head + 1;
        let by_count = policy.most().map_or(0, |most| end.saturating_sub(most.into()));
        let by_age = policy.oldest_s().map_or(0, |age| self.first_since(id, age, end, clock));
        by_count.max(by_age)
    }

    pub(super) fn policy(&self, id: RoomId) -> Policy {
        let tenant = self.room_row(id).tenant;
        self.policy_under(id, tenant, self.retention.of_tenant(tenant))
    }

    /// The rules that apply to a room while its tenant has the given ones.
    pub(super) fn policy_under(&self, id: RoomId, tenant: TenantId, of_tenant: Policy) -> Policy {
        let above = of_tenant.or(self.shard_policy(tenant));
        if self.retention.marks == 0 { above } else { tables::policy(&self.forest, id).or(above) }
    }

    /// The shard's default is meant for chat. It would also remove a webhook's ledger.
    fn shard_policy(&self, tenant: TenantId) -> Policy {
        if tenant == SYSTEM && self.rules().keeps_system_rooms {
            Policy::default()
        } else {
            self.retention.shard
        }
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
            if self.stored.are_counted() {
                let before = self.forest.first(room);
                let end = self.room_row(id).head + 1;
                self.stored.cut(&mut self.forest, id, end - first, end - before);
            }
            self.forest.cut(room, first);
            self.cuts.note_cut(id, self.op);
            self.changes.stamp(&mut self.forest, id, self.timestamp, |row| &mut row.cut);
            self.legacy.annotations.expire(&mut self.forest, &mut self.quotas, id, first);
        }
    }

    /// Advances the hand and the clock after a command that had an effect.
    pub(super) fn advance_retention(&mut self, time: u64) {
        if !self.retention.needs_sweep() {
            return;
        }

        for _ in 0..SWEEP_STEPS.min(self.rooms.len()) {
            let id = RoomId(self.retention.hand % self.rooms.len());
            self.cut_off(id);
            self.retention.hand = (id.0 + 1) % self.rooms.len();
        }

        self.retention.clock = self.retention.clock.max(seconds(time));
        self.retention.write_clock(&mut self.forest);
    }

    pub(super) fn set_retention(&mut self, turn: Turn, retain: &Retain<'_>) -> Done {
        if !retain.room.is_empty() && !turn.is_room(retain.room) {
            return Err(turn.refused(ErrorCode::RoomNameInvalid));
        }
        turn.check_user(retain.user).map_err(|error| turn.refused(error))?;
        if self.retention.marks == 0 {
            return Err(turn.refused(ErrorCode::RetentionFixed));
        }
        if retain.room.is_empty() {
            return self.retain_tenant(turn, retain);
        }

        let id = self.rooms.find(&self.forest, retain.tenant, retain.room);
        let id = id.ok_or_else(|| turn.refused(self.missing_room(retain.tenant, retain.room)))?;
        self.require_mutable(id).map_err(|error| turn.refused(error))?;

        // Cut under the old rules first, so that expired messages do not reappear.
        self.cut_off(id);

        let before = tables::policy(&self.forest, id);
        let policy = retain.change(before);
        tables::put_policy(&mut self.forest, id, policy);
        self.cut_off(id);
        self.retention.rooms -= u32::from(!before.is_empty());
        self.retention.rooms += u32::from(!policy.is_empty());
        if turn.rules.first_rule_cuts {
            // The cut above does nothing while no rule is counted.
            self.cut_off(id);
        }
        Ok(self.at_head(turn, id))
    }

    /// Exempts a new vault from limits on the number of messages, because it has the texts of many rooms.
    pub(super) fn lift_message_limit(&mut self, id: RoomId) {
        if self.retention.marks > 0 {
            tables::put_policy(&mut self.forest, id, Policy { messages: FOREVER, ..Policy::default() });
            self.retention.rooms += 1;
        }
    }

    /// Scans all rooms twice. This is rare, and takes a few milliseconds for 100,000 rooms.
    fn retain_tenant(&mut self, turn: Turn, retain: &Retain<'_>) -> Done {
        let before = self.retention.of_tenant(retain.tenant);
        let policy = retain.change(before);
        let tenants = self.retention.tenants.len();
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

        self.retention.write_tenants(&mut self.forest);
        // Cut now: on a full shard, no command may succeed that would advance the hand (H35).
        self.cut_off_tenant(retain.tenant);
        Ok(turn.outcome())
    }

    /// Advances the clock to the current entry, and cuts the rooms in these slots.
    pub(super) fn cut_off_slots(&mut self, slots: Range<u32>) {
        self.advance_retention(self.reset_time.unwrap_or(self.timestamp));
        if self.retention.is_any() {
            self.rooms.ids_in(slots).for_each(|id| self.cut_off(id));
        }
    }

    pub(super) fn cut_off_tenant(&mut self, tenant: TenantId) {
        for id in self.rooms.ids() {
            if self.room_row(id).tenant == tenant {
                self.cut_off(id);
            }
        }
    }

    /// Clears the rules and marks of a room that is deleted.
    pub(super) fn forget_retention(&mut self, id: RoomId) {
        if self.retention.marks > 0 {
            self.retention.rooms -= u32::from(!tables::policy(&self.forest, id).is_empty());
            self.forest.slot_mut(tables::RETENTION, id.0).fill(0);
        }
    }

    /// The retention rules of a room or a tenant, as reported to operators.
    pub(super) fn retained(&self, tenant: TenantId, id: Option<RoomId>) -> Retained {
        let has_row = self.retention.marks > 0;
        let room = id.filter(|_| has_row).map_or(Policy::default(), |id| tables::policy(&self.forest, id));
        let of_tenant = self.retention.of_tenant(tenant);
        let shard = self.shard_policy(tenant);
        let retained = Retained { room, tenant: of_tenant, shard, clock_s: self.retention.clock, late_s: 0 };
        let age_s = retained.effective().oldest_s();
        let late_s = age_s.map_or(0, |age| self.retention.width(Some(age), 0) + 1);
        Retained { late_s, ..retained }
    }

    /// Rewrites the retention rows from the in-memory state, for comparison in tests.
    #[cfg(test)]
    pub(super) fn write_retention(&self, into: &mut crate::store::forest::Forest) {
        self.retention.write_clock(into);
        self.retention.write_tenants(into);

        let rows = self.rooms.ids().filter(|_| self.retention.marks > 0);
        let mut rooms = 0;
        for id in rows {
            let policy = tables::policy(&self.forest, id);
            rooms += u32::from(!policy.is_empty());
            tables::put_policy(into, id, policy);
            tables::marks_mut(into, id).copy_from_slice(&tables::marks(&self.forest, id));
        }

        assert_eq!(self.retention.rooms, rooms);
    }
}
