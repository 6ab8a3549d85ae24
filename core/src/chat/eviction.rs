//! The eviction of idle rooms, and the rooms that an entry visits without naming them. See
//! `docs/internals/storage/idle-rooms.md`.
//!
//! Invariant: before an entry is executed, each room that it may read or change has all its rows in memory. A room that
//! the fetch looks up by name needs nothing here.

use core::ops::Range;

use super::ids::RoomId;
use super::retention::SWEEP_STEPS;
use super::state::{Chat, Step};
use super::tables::{self, GlobalRow, Row as _};
use crate::shard::map::SYSTEM;
use crate::store::pages::eviction::ROOM_USED;
use crate::types::TenantId;
use crate::wire::chat::Command;
use crate::wire::global::GlobalChange;
use crate::wire::retention::Policy;
use crate::wire::rooms::Action;

/// The queued rooms that are loaded together.
const LOADED_AT_ONCE: usize = 512;

impl Chat {
    /// The table rows of idle rooms that are only on disk.
    #[doc(hidden)]
    #[must_use]
    pub fn evicted_rows(&self) -> u64 {
        self.forest.residency().evicted()
    }

    /// The evicted rows that were needed again since the state was last loaded.
    #[doc(hidden)]
    #[must_use]
    pub fn reloaded_rows(&self) -> u64 {
        self.forest.residency().loads()
    }

    /// Evicts the rooms in these slots that have not been used since the previous call.
    pub(super) fn evict_rooms(&mut self, slots: Range<u32>) {
        // The work that follows an upgrade reads rooms outside of trials.
        if !self.rules().packed_rooms || self.migrates() || self.unindexed_rooms() > 0 {
            return;
        }

        let is_eager = self.forest.pages().packing().evicts_eagerly();
        self.forest.residency_mut().track_rooms(self.rooms.len().min(slots.end));
        for id in self.rooms.ids_in(slots) {
            let is_used = self.forest.residency().has_flag(id.0, ROOM_USED);
            self.forest.residency().set_flag(id.0, ROOM_USED, false);
            if (is_eager || !is_used) && !self.is_pinned(id) {
                tables::evict_room(&mut self.forest, id, self.retention.marks > 0);
            }
        }
    }

    /// Whether something other than a command may read a room at any time. Only a command for the room makes this true.
    fn is_pinned(&self, id: RoomId) -> bool {
        let is_unsettled = |row: &GlobalRow| row.state().awaited != 0 || self.has_lagging_peer(id, row);

        self.room_row(id).tenant == SYSTEM
            || self.presence.in_room(id).next().is_some()
            || self.unmoved_texts.contains(&id.0)
            || (!self.forest.is_evicted(GlobalRow::TABLE, id.0)
                && tables::global(&self.forest, id).is_some_and(is_unsettled))
    }

    /// Requires the next queued rooms. Returns whether none is left.
    pub(super) fn require_queued_rooms(&mut self) -> bool {
        let queue = &mut self.prefetched.queued_rooms;
        while queue.pop_if(|id| !tables::has_evicted_rows(&self.forest, *id)).is_some() {}

        for id in queue.iter().rev().take(LOADED_AT_ONCE) {
            tables::require_room(&self.forest, *id);
        }
        queue.is_empty()
    }

    /// Requires any number of rooms. The queue saves each trial from searching for them again.
    #[inline(never)]
    fn queue_rooms(&mut self, slots: Range<u32>, is_needed: &dyn Fn(&Self, RoomId) -> bool) {
        let before = self.prefetched.queued_rooms.len();
        for id in self.rooms.ids_in(slots) {
            if tables::has_evicted_rows(&self.forest, id) && is_needed(self, id) {
                self.prefetched.queued_rooms.push(id);
            }
        }

        if self.prefetched.queued_rooms.len() > before {
            self.require_queued_rooms();
        }
    }

    /// Requires the rooms in these slots that the entry may cut under the current rules.
    fn queue_expiring(&mut self, slots: Range<u32>) {
        if self.retention.is_any() {
            self.queue_rooms(slots, &|chat, id| {
                chat.may_expire(id, chat.policy(id), chat.visits.latest_time)
            });
        }
    }

    /// Requires the rooms of a tenant that the entry may cut while the tenant has these rules.
    fn queue_expiring_under(&mut self, tenant: TenantId, rules: Policy) {
        self.queue_rooms(0..u32::MAX, &|chat, id| {
            chat.room_row(id).tenant == tenant
                && chat.may_expire(id, chat.policy_under(id, tenant, rules), chat.visits.latest_time)
        });
    }

    /// Requires the rooms of the entry's orders and planned steps.
    pub(super) fn require_rooms_of_entry(&mut self) {
        if self.visits.is_all {
            self.queue_rooms(0..u32::MAX, &|_, _| true);
        }
        self.queue_expiring(self.visits.expiry.clone());

        for at in 0..self.prefetched.steps.len() {
            match self.prefetched.steps[at] {
                Step::Erase(entry, _) => _ = tables::require_room(&self.forest, entry.room),
                Step::Cut(id, _) | Step::Announce(id, _) | Step::Shed(id) => {
                    tables::require_room(&self.forest, id);
                }
                // It drops the rules of the tenants that have left, some of whose rooms may remain.
                Step::EndShedding => {
                    let mut rules = self.retention.tenants.clone();
                    rules.retain(|(tenant, _)| self.has_left(*tenant));
                    for (tenant, _) in rules {
                        self.queue_expiring_under(tenant, Policy::default());
                    }
                }
                // These steps read no room, or only rooms that are not evicted.
                Step::Note(..)
                | Step::Remove(_)
                | Step::DropText
                | Step::Unqueue
                | Step::MoveMember(_)
                | Step::MoveAnnotation(_)
                | Step::MoveTexts => {}
            }
        }
    }

    /// Requires the rooms that a command visits apart from those that it names.
    pub(super) fn require_rooms_of_command(&mut self, action: &Action<'_>) {
        match *action {
            // The two limits cut independently, so this also covers several changes in one entry.
            Action::Plain(Command::Retain(ref retain))
                if retain.room.is_empty() && self.retention.marks > 0 =>
            {
                let before = self.retention.of_tenant(retain.tenant);
                self.queue_expiring_under(retain.tenant, before);
                self.queue_expiring_under(retain.tenant, retain.change(before));
            }
            Action::Global(_, GlobalChange::History { .. }) => {
                self.queue_rooms(0..u32::MAX, &|chat, id| tables::has_global_row(&chat.forest, id));
            }
            _ => {}
        }
    }

    /// Requires the rooms that retention's hand may cut. It advances once for a command, and twice for a request.
    pub(super) fn require_rooms_of_hand(&mut self, commands: u32) {
        let start = self.retention.hand % self.rooms.len();
        let end = start + SWEEP_STEPS * (commands + 2 * self.visits.requests);
        self.queue_expiring(start..end);
        self.queue_expiring(0..end.saturating_sub(self.rooms.len()).min(start));
    }
}
