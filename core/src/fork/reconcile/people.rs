//! The verdicts on lost revocations, blocks, removals of devices and deletions of users.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Order, Planner, Step, UNDATED_PROFILE, Unreadable, Verdict, Witness, unnamed};
use crate::chat::lost::{LostChange, LostKind};
use crate::edge::TOKEN_LIFETIME_MAX;
use crate::order;
use crate::shard::lineage::ForkPoint;
use crate::types::{ShardId, TenantId};
use crate::wire::chat::USER_NAME_MAX;
use crate::wire::codec::Malformed;
use crate::wire::people::DeletionMode;
use crate::wire::people::repair::{
    Deleted, ROWS_MAX, Repair, RepairQuery, UserRow, UserTable, admin_command,
};
use crate::wire::rooms::{Action, Subject};

/// What a shard's direct rooms show of a blocker.
struct FoundBlocker {
    /// Empty if the shard has no direct room of the two users.
    name: String,
    /// The blocked user can write in the pair's room.
    has_open_room: bool,
}

impl Planner<'_> {
    pub(super) fn judge_for_tenant(
        &mut self,
        witness: &Witness,
        change: &LostChange,
    ) -> Result<Verdict, Unreadable> {
        let home = self.home(change.tenant);
        let was_home =
            witness.shard == home || self.map.splits.ancestry(home).any(|it| it.from == witness.shard);
        match change.kind {
            // Each shard's file speaks for its own copy of the rule, unless the tenant has been split.
            LostKind::Retention if !self.map.splits.has(change.tenant) => {
                self.judge_retention(change, &[witness.shard])
            }
            LostKind::Retention => self.judge_retention(change, &self.running_shards(change.tenant)),
            // The other shards have only copies, which the edges compare.
            _ if !was_home => Ok(Verdict::InForce),
            LostKind::Revoke => self.judge_revocation(change),
            LostKind::Block => self.judge_block(change),
            LostKind::DeleteUser => self.judge_user(witness, change),
            LostKind::Devices => self.plan_devices(witness, change).map(|()| Verdict::InForce),
            _ => Err(Malformed.into()),
        }
    }

    fn row(
        &mut self,
        shard: ShardId,
        tenant: TenantId,
        table: UserTable,
        key: &[u8],
    ) -> Result<Option<UserRow>, Unreadable> {
        let answer = self.ask(shard, tenant, RepairQuery::Rows { table, from: key, limit: 1 })?;
        Ok(UserRow::decode_all(answer.items())?.pop().filter(|row| row.key() == key))
    }

    /// A lost deletion counts too: its repeat reaches only what existed at the fork, and so not what another step restores.
    pub(super) fn is_deleted_after(
        &mut self,
        tenant: TenantId,
        person: [u8; 16],
        time: u64,
    ) -> Result<bool, Unreadable> {
        if self.lost_deletions.iter().any(|it| it.id == Some(person) && it.time > time) {
            return Ok(true);
        }

        let deletion = self.row(self.home(tenant), tenant, UserTable::Deletions, &person)?;
        Ok(deletion.is_some_and(|it| it.time > time))
    }

    pub(super) fn judge_revocation(&mut self, change: &LostChange) -> Result<Verdict, Unreadable> {
        let home = self.home(change.tenant);
        let before_ms = change.time / 1_000_000;
        let answer = self.ask(home, change.tenant, RepairQuery::Revocation { user: &change.user })?;
        if answer.head.thread[0] >= before_ms {
            return Ok(Verdict::InForce);
        }
        if self.held.contains(&home) {
            let keep_s = TOKEN_LIFETIME_MAX.as_secs() as u32 + 60;
            let command = admin_command(Action::Revoke(change.subject(), keep_s), None);
            return Ok(Verdict::command(home, command).with_note("also for newer tokens"));
        }
        Ok(Verdict::command(home, Repair::Revoke { before_ms }.command(change.subject())))
    }

    fn judge_user(&mut self, witness: &Witness, change: &LostChange) -> Result<Verdict, Unreadable> {
        let home = self.home(change.tenant);
        let person = change.id.ok_or(Malformed)?;
        let mode = DeletionMode(change.number as u8);
        let time = self.deletion_time(witness.fork, change);
        let id = change.time.max(change.epoch);
        let deleted = Deleted { person, time: time.into(), mode, id: id.into() };

        let current = self.row(home, change.tenant, UserTable::Deletions, &person)?.map(|it| it.as_deleted());
        if current.is_some_and(|it| it.settles(&deleted) && it.mode.covers(mode)) {
            return Ok(Verdict::InForce);
        }

        let is_held = self.held.contains(&home);
        let is_undated = is_held || witness.changes.iter().any(|it| it.kind == LostKind::UndatedProfiles);

        // The repair would take a profile without a time for an old one.
        let keeps_profile = is_undated && self.has_profile(home, &person)?;
        if keeps_profile {
            self.postpone(change, "the profile", UNDATED_PROFILE);
        }
        if is_held || keeps_profile {
            return self.delete_piecewise(change, deleted);
        }

        let command = Repair::DeleteUser { deleted, adds_erasure: true }.command(change.subject());
        let note = if mode.erases() { "with the erasure of what they wrote before the fork" } else { "" };
        Ok(Verdict::command(home, command).with_note(note))
    }

    fn judge_block(&mut self, change: &LostChange) -> Result<Verdict, Unreadable> {
        let tenant = change.tenant;
        let home = self.home(tenant);
        let row = UserRow {
            person: change.id.ok_or(Malformed)?,
            name: change.user.clone(),
            time: change.time,
            flag: true,
            ..UserRow::default()
        };

        if self.is_deleted_after(tenant, row.person, row.time)? {
            return Ok(Verdict::LeftOut("the blocker has been deleted since"));
        }

        let mut orders = Vec::new();
        for shard in self.running_shards(tenant) {
            let current = self.row(shard, tenant, UserTable::Blocks, &row.key())?;
            if current.as_ref().is_some_and(|it| !it.flag && it.time >= row.time) {
                return Ok(Verdict::SET_SINCE);
            }

            // An earlier order has missed a direct room that was created after its plan.
            let blocker = self.find_blocker(shard, tenant, &row)?;
            if !current.is_some_and(|it| it.flag) || blocker.has_open_room {
                let subject = Subject { tenant, room: "", user: &blocker.name };
                orders.push(Order::Command { shard, command: row.as_block(shard == home).command(subject) });
            }
        }
        Ok(if orders.is_empty() { Verdict::InForce } else { Verdict::Repeat { orders, note: "" } })
    }

    fn find_blocker(
        &mut self,
        shard: ShardId,
        tenant: TenantId,
        row: &UserRow,
    ) -> Result<FoundBlocker, Unreadable> {
        let query = |from| RepairQuery::Blocker { blocker: row.person, user: &row.name, from };
        let mut answer = self.ask(shard, tenant, query(0))?;
        while answer.head.more {
            answer = self.ask(shard, tenant, query(answer.head.thread[0] as u32))?;
        }

        let name = core::str::from_utf8(answer.items().rest()).ok().filter(|it| it.len() <= USER_NAME_MAX);
        Ok(FoundBlocker { name: name.ok_or(Malformed)?.into(), has_open_room: answer.head.thread[1] != 0 })
    }

    /// Adds a step for each device from before the fork that the file no longer has.
    fn plan_devices(&mut self, witness: &Witness, list: &LostChange) -> Result<(), Unreadable> {
        let tenant = list.tenant;
        let home = self.home(tenant);
        let listed = witness.changes.iter().filter(|it| it.kind == LostKind::Device && it.tenant == tenant);
        let mut kept = Vec::from_iter(listed.map(|it| (it.id, it.time)));
        order::sort(&mut kept);

        // A recovery that goes back behind an earlier fork may continue a history that the file never had.
        let forks = self.directory.fork_points(witness.shard).into_iter().map(|(_, it)| it);
        let undone = forks.filter(|it| it.op >= witness.fork.op && it.time < witness.fork.time);
        let shared_until = undone.map(|it| it.exact_time().map_or(0, |_| it.time)).min();

        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let answer = self.ask(
                home,
                tenant,
                RepairQuery::Rows { table: UserTable::Devices, from: &from, limit: ROWS_MAX },
            )?;
            let rows = UserRow::decode_all(answer.items())?;
            next = rows.last().filter(|_| answer.head.more).map(UserRow::next_key);

            for UserRow { person: owner, time: added, .. } in rows {
                if added <= witness.fork.time.min(list.time)
                    && kept.binary_search(&(Some(owner), added)).is_err()
                {
                    let what = format!(
                        "remove_device added at {added} by {} of tenant {}",
                        unnamed(owner),
                        tenant.0
                    );
                    let command = Repair::RemoveDevice { owner, added }.command(list.subject());
                    let is_undone = shared_until.is_some_and(|until| added > until);
                    let verdict = if is_undone || !has_had_device(witness, list, added) {
                        Verdict::LeftOut("the old file may never have had that device")
                    } else {
                        Verdict::command(home, command)
                    };
                    self.steps.push(Step { what, verdict });
                }
            }
        }
        Ok(())
    }
}

/// Whether a file counts as having had the device that was added at this time. A recovery also keeps the ops that its source
/// had in flight, which the lost replicas may have replaced.
fn has_had_device(witness: &Witness, list: &LostChange, added: u64) -> bool {
    let end_of_op = |timestamp: u64| timestamp.saturating_add(ForkPoint::INDEX_MAX);
    let mut writes =
        witness.changes.iter().filter(|it| it.kind == LostKind::DeviceWrite && it.tenant == list.tenant);
    added < end_of_op(list.number) || writes.any(|it| (it.time..end_of_op(it.time)).contains(&added))
}
