//! The pieces of a user's deletion, in the commands of release 3. That release's own deletion would also remove what is newer than the fork.
//!
//! Invariant: each order after the revocation names one device, block, membership or entry from before the fork (I97).

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use zerocopy::{FromBytes as _, IntoBytes as _};

use super::rooms::Case;
use super::{AWAITS_REJOIN, AWAITS_RELEASE, Answer, Order, Planner, Step, Unreadable, Verdict, describe};
use crate::chat::lost::LostChange;
use crate::shard::lineage::ForkPoint;
use crate::types::{ShardId, TenantId};
use crate::wire::chat::Command;
use crate::wire::codec::{Malformed, Reader};
use crate::wire::people::devices::{Device, DeviceChange, fields};
use crate::wire::people::direct::direct_ids;
use crate::wire::people::repair::{
    Deleted, FITS, ROWS_MAX, RemainsPage, RepairQuery, UserRow, UserTable, admin_command, member_body,
};
use crate::wire::people::{DeletionMode, PeopleQuery, PersonChange, PersonId, decode_profile, person_id};
use crate::wire::rooms::{Action, Change, DIRECT, RoomCommand, Subject};

/// The note of such a step.
const PIECEWISE: &str = "for what they had before the fork";

fn person_order(shard: ShardId, user: Subject<'_>, change: PersonChange<'_>) -> Order {
    Order::Command { shard, command: admin_command(Action::Person(user, change), None) }
}

impl Planner<'_> {
    /// The time through which a lost deletion is repeated.
    pub(super) fn deletion_time(&self, fork: ForkPoint, change: &LostChange) -> u64 {
        // The old group may have deleted the user while the new one served already.
        self.last_fork_time(fork, change.tenant).min(change.time)
    }

    /// The time of the last fork of a tenant's shards, which fork one after another.
    fn last_fork_time(&self, fork: ForkPoint, tenant: TenantId) -> u64 {
        let shards = self.map.shards_of(tenant);
        let forks = shards.iter().flat_map(|shard| self.directory.fork_points(*shard));
        forks.map(|(_, it)| it.time).fold(fork.time, u64::max)
    }

    /// Only a deleted user leaves a pair's direct room. Their block of the other member ends first, because the edges could not
    /// find the blocker's name afterwards, and the room would stay blocked.
    pub(super) fn depart(&mut self, case: Case<'_>) -> Result<Verdict, Unreadable> {
        let Subject { tenant, room, user } = case.change.subject();
        let mut verdict = self.append(case, user, Change::Depart, &member_body(user, "role", r#""none""#));

        if let Verdict::Repeat { orders, .. } = &mut verdict
            && room.starts_with(DIRECT)
        {
            // A lost departure has no time of its own.
            let time = self.last_fork_time(case.fork, tenant);
            let deleted = Deleted::whole(person_id(tenant, user), time, DeletionMode::default());
            let is_partner = |other: &str| {
                let mut pair = BTreeSet::new();
                pair.extend([user, other]);
                direct_ids(&pair, false).chain(direct_ids(&pair, true)).any(|id| id == room)
            };
            let ends =
                self.block_ends(case.shard, Subject { tenant, room: "", user }, deleted, &is_partner)?;
            orders.splice(..0, ends);
        }
        Ok(verdict)
    }

    pub(super) fn delete_piecewise(
        &mut self,
        change: &LostChange,
        deleted: Deleted,
    ) -> Result<Verdict, Unreadable> {
        let user = change.subject();
        let is_named = !user.user.is_empty();
        let mut orders = Vec::new();

        // Without a name, the revocation is left to its own step, which has the name's alias.
        if is_named {
            if let Verdict::Repeat { orders: revocation, .. } = self.judge_revocation(change)? {
                orders.extend(revocation);
            }
            orders.extend(self.device_removals(user, deleted)?);
        } else {
            self.postpone(change, "the devices and blocks", AWAITS_RELEASE);
        }

        for shard in Vec::from(self.map.shards_of(user.tenant)) {
            // The lost deletion may not have reached that shard.
            if self.directory.is_left_behind(shard) {
                self.postpone(change, &format!("shard {}", shard.0), AWAITS_REJOIN);
                continue;
            }
            if is_named {
                orders.extend(self.block_ends(shard, user, deleted, &|_| true)?);
            }
            orders.extend(self.room_removals(shard, user.tenant, deleted)?);
        }
        Ok(if orders.is_empty() { Verdict::InForce } else { Verdict::Repeat { orders, note: PIECEWISE } })
    }

    /// Adds a step that waits, for one part of a deletion.
    pub(super) fn postpone(&mut self, change: &LostChange, part: &str, cause: &str) {
        let what = format!("{}, for {part}", describe(change));
        self.steps.push(Step { what, verdict: Verdict::Waits(cause.into()) });
    }

    fn ask_people(&mut self, shard: ShardId, query: PeopleQuery<'_>) -> Result<Answer, Unreadable> {
        let mut bytes = Vec::new();
        query.encode(&mut bytes).expect(FITS);
        self.read(shard, &bytes)
    }

    pub(super) fn has_profile(&mut self, home: ShardId, person: &PersonId) -> Result<bool, Unreadable> {
        let answer = self.ask_people(home, PeopleQuery::Profiles { ids: person, marks_deleted: false })?;
        let profile = decode_profile(&mut answer.items())?;
        Ok(profile.iter().any(|text| !text.is_empty()))
    }

    fn device_removals(&mut self, user: Subject<'_>, deleted: Deleted) -> Result<Vec<Order>, Unreadable> {
        let home = self.home(user.tenant);
        let answer = self.ask_people(home, PeopleQuery::Devices { ids: &deleted.person, with_use: false })?;
        let rows = answer.items().long()?;

        let mut orders = Vec::new();
        for row in fields(rows) {
            let (device, _) = Device::read_from_prefix(row).map_err(|_| Malformed)?;
            if device.added.get() <= deleted.time.get() {
                orders.push(person_order(home, user, PersonChange::Device(device.id, DeviceChange::Remove)));
            }
        }
        Ok(orders)
    }

    fn block_ends(
        &mut self,
        shard: ShardId,
        user: Subject<'_>,
        deleted: Deleted,
        includes: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Order>, Unreadable> {
        let mut orders = Vec::new();
        let mut next = Some(deleted.person.to_vec());
        while let Some(from) = next {
            let query = RepairQuery::Rows { table: UserTable::Blocks, from: &from, limit: ROWS_MAX };
            let answer = self.ask(shard, user.tenant, query)?;
            let rows = UserRow::decode_all(answer.items())?;
            next = rows
                .last()
                .filter(|it| answer.head.more && it.person == deleted.person)
                .map(UserRow::next_key);

            for row in rows.iter().filter(|it| includes(&it.name)) {
                if row.person == deleted.person && row.flag && row.time <= deleted.time.get() {
                    // The lowest stamp that takes effect lets a later block win.
                    let end = PersonChange::Block {
                        user: &row.name,
                        is_on: false,
                        stamp: row.time.saturating_add(1),
                    };
                    orders.push(person_order(shard, user, end));
                }
            }
        }
        Ok(orders)
    }

    /// The departures and erasures.
    fn room_removals(
        &mut self,
        shard: ShardId,
        tenant: TenantId,
        deleted: Deleted,
    ) -> Result<Vec<Order>, Unreadable> {
        let mut orders = Vec::new();
        let mut next: Option<Vec<u8>> = Some(Vec::new());
        while let Some(place) = next {
            let salt = self.shards.random();
            let query = RepairQuery::Remains { deleted: deleted.as_bytes(), place: &place, salt };
            let answer = self.ask(shard, tenant, query)?;

            let page = RemainsPage::decode(answer.items())?;
            next = answer.head.more.then(|| page.next_place.to_vec());
            orders.extend(page.commands.iter().map(|it| Order::Command { shard, command: it.to_vec() }));
        }
        Ok(orders)
    }
}

/// What an order removes from a room.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Removal {
    Entry { tenant: TenantId, room: String, seq: u64 },
    Member { tenant: TenantId, room: String, user: String },
    Room { tenant: TenantId, room: String },
    Files { ids: Vec<u8> },
}

impl Removal {
    fn of(order: &Order) -> Option<Self> {
        let Order::Command { command, .. } = order else { return None };
        match RoomCommand::decode(&mut Reader::new(command)).ok()?.action {
            Action::Plain(Command::Erase(it)) | Action::Moderate(it) => {
                Some(Self::Entry { tenant: it.tenant, room: it.room.into(), seq: it.seq })
            }
            Action::Entry(it, Change::Depart) => {
                Some(Self::Member { tenant: it.tenant, room: it.room.into(), user: it.user.into() })
            }
            Action::Entry(_, Change::RemoveFile(it)) => Some(Self::Files { ids: it.ids.into() }),
            Action::Delete(it, _) => Some(Self::Room { tenant: it.tenant, room: it.room.into() }),
            _ => None,
        }
    }
}

/// Keeps one step for a removal that several files show. A second erasure would add a second entry to its room.
pub(super) fn drop_duplicate_steps(steps: &mut Vec<Step>) {
    let mut planned = BTreeSet::new();
    steps.retain(|step| {
        let Verdict::Repeat { orders, .. } = &step.verdict else { return true };
        let removals: Option<Vec<Removal>> = orders.iter().map(Removal::of).collect();
        removals.is_none_or(|removals| planned.insert((step.id(), removals)))
    });
}

/// Takes from the deletions what other steps remove. A lost deletion's own erasures and departures are lost changes too.
pub(super) fn drop_duplicate_orders(steps: &mut [Step]) {
    let mut planned = BTreeSet::new();
    for step in steps.iter() {
        if let Verdict::Repeat { orders, note } = &step.verdict
            && *note != PIECEWISE
        {
            planned.extend(orders.iter().filter_map(Removal::of));
        }
    }

    for step in steps {
        if let Verdict::Repeat { orders, note } = &mut step.verdict
            && *note == PIECEWISE
        {
            orders.retain(|order| Removal::of(order).is_none_or(|it| planned.insert(it)));
        }
    }
}
