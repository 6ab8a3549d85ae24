//! The table of members, indexed by room and by user. Only release 2 adds to it.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use crate::chat::ids::RoomId;
use crate::chat::names::StoredName;
use crate::chat::tables::{
    self, Demand, Details, Hash, Index, LongNames, MemberRow, QuotaUsage, Row as _, Slots, Table,
};
use crate::errors::ErrorCode;
use crate::store::forest::Forest;
use crate::types::TenantId;
use crate::wire::rooms::Role;

/// Rows that are examined for expiry before a guest gets one.
const SWEEP_STEPS: usize = 4;

pub(crate) struct Members {
    pub(crate) slots: Slots,
    /// By room and user.
    index: Index,
    /// The slot of each row's room, and the row's own slot.
    by_room: BTreeSet<(u32, u32)>,
    /// By a hash of tenant and user.
    by_user: BTreeSet<(u32, u32)>,

    seed: u64,
}

impl Members {
    pub(crate) fn new(forest: &Forest, seed: u64) -> Self {
        let limit = forest.slots(MemberRow::TABLE);
        let by_room = BTreeSet::new();
        let by_user = BTreeSet::new();
        Self { slots: Slots::new(limit), index: Index::new(limit), by_room, by_user, seed }
    }

    pub(crate) fn len(&self) -> u32 {
        self.slots.taken()
    }

    pub(crate) fn find(&self, forest: &Forest, room: RoomId, user: &str) -> Option<u32> {
        let user = &*StoredName::of(user);
        self.index.find(self.hash(room.0, user), |slot| {
            let row = MemberRow::at(forest, slot);
            row.room.id() == room && row.user.bytes() == user.as_bytes()
        })
    }

    /// The slots of a room's rows, ascending from `from`.
    pub(crate) fn in_room(&self, room: RoomId, from: u32) -> impl Iterator<Item = u32> {
        self.by_room.range((room.0, from)..=(room.0, u32::MAX)).map(|(_, slot)| *slot)
    }

    /// A user's rows with their slots and rooms, ascending from slot `from`.
    pub(crate) fn of_user<'a>(
        &'a self,
        forest: &'a Forest,
        tenant: TenantId,
        user: &'a str,
        from: u32,
    ) -> impl Iterator<Item = (u32, RoomId, &'a MemberRow)> {
        let user = StoredName::of(user);
        let hash = self.hash(tenant.0, &user);
        self.by_user.range((hash, from)..=(hash, u32::MAX)).filter_map(move |(_, slot)| {
            let row = MemberRow::at(forest, *slot);
            let id = row.room.id();
            let is_theirs = row.user.bytes() == user.as_bytes() && tables::room(forest, id).tenant == tenant;
            is_theirs.then_some((*slot, id, row))
        })
    }

    /// Indexes a row from a checkpoint. Returns false if the user has one in that room already.
    pub(crate) fn restore(&mut self, forest: &Forest, slot: u32, room: RoomId, user: &str) -> bool {
        let is_new = self.find(forest, room, user).is_none() && self.slots.take_at(slot);
        if is_new {
            self.insert(slot, tables::room(forest, room).tenant, room, user);
        }
        is_new
    }

    fn insert(&mut self, slot: u32, tenant: TenantId, room: RoomId, user: &str) {
        let user = &*StoredName::of(user);
        self.index.insert(self.hash(room.0, user), slot);
        self.by_room.insert((room.0, slot));
        self.by_user.insert((self.hash(tenant.0, user), slot));
    }

    /// Checks that the table, and the quotas in it, have space for more rows.
    pub(crate) fn check_space(
        &self,
        forest: &Forest,
        usage: &QuotaUsage,
        demand: Demand<'_>,
    ) -> Result<(), ErrorCode> {
        if demand.rows > Table::Members.size(forest) - self.len() {
            return Err(ErrorCode::TooManyMembers);
        }
        demand.check_quota(forest, usage, Table::Members)
    }

    /// Takes a slot for a user, whose row the caller writes. The caller has checked that there is space.
    pub(crate) fn add(&mut self, forest: &mut Forest, usage: &mut QuotaUsage, id: RoomId, user: &str) -> u32 {
        let tenant = tables::room(forest, id).tenant;
        let slot = self.slots.take();
        self.insert(slot, tenant, id, user);

        usage.add(Table::Members, tenant, tables::creator(forest, id).get(), 1);
        Details::at_mut(forest, id).members += 1;
        slot
    }

    pub(crate) fn remove(
        &mut self,
        forest: &mut Forest,
        usage: &mut QuotaUsage,
        long_names: &mut LongNames,
        slot: u32,
    ) {
        let MemberRow { room, user, .. } = *MemberRow::at(forest, slot);
        let id = room.id();
        let tenant = tables::room(forest, id).tenant;

        self.index.remove(self.hash(id.0, user.get()), slot);
        self.by_room.remove(&(id.0, slot));
        self.by_user.remove(&(self.hash(tenant.0, user.get()), slot));
        self.slots.release(slot);

        long_names.release(forest, user.get());
        usage.add(Table::Members, tenant, tables::creator(forest, id).get(), -1);
        MemberRow::clear(forest, slot);
        Details::at_mut(forest, id).members -= 1;
    }

    /// Whether a row is obsolete: its user has no role, and is neither muted nor slowed down.
    pub(crate) fn is_expired(forest: &Forest, slot: u32, now: u64) -> bool {
        let row = MemberRow::at(forest, slot);
        let pause =
            Duration::from_secs(tables::details(forest, row.room.id()).slow_s.get().into()).as_nanos() as u64;
        row.role() == Role::None && row.shown_mute().max(row.last_time.get().saturating_add(pause)) <= now
    }

    /// The slots of a few rows of a room, in ascending order. A command's time picks where to start.
    pub(crate) fn sample(&self, id: RoomId, time: u64) -> Vec<u32> {
        let last = self.by_room.range(..=(id.0, u32::MAX)).next_back().map_or(0, |(_, slot)| *slot);
        let first = self.in_room(id, 0).next().unwrap_or(last);
        let from = first + Hash::new(0).number(time).finish() % (last - first + 1);

        let mut slots: Vec<u32> =
            self.in_room(id, from).chain(self.in_room(id, 0)).take(SWEEP_STEPS).collect();
        slots.sort_unstable();
        slots.dedup();
        slots
    }

    /// Moves mutes and pauses of slow mode back with the shard's time, so that each keeps what was left of it.
    pub(crate) fn set_times_back(&self, forest: &mut Forest, from: u64, to: u64) {
        for &(_, slot) in &self.by_room {
            let MemberRow { muted_until, last_time, .. } = *MemberRow::at(forest, slot);
            if last_time.get() > to {
                MemberRow::at_mut(forest, slot).last_time = last_time.get().saturating_sub(from - to).into();
            }
            if (to..u64::MAX).contains(&muted_until.get()) {
                let left = muted_until.get().saturating_sub(from);
                MemberRow::at_mut(forest, slot).muted_until = (to + left).into();
            }
        }
    }

    fn hash(&self, number: u32, user: &str) -> u32 {
        Hash::new(self.seed).number(u64::from(number)).bytes(user.as_bytes()).finish()
    }
}
