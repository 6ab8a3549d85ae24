//! The verdicts on lost bans, removals, mutes and roles.
//!
//! Invariant: nobody gains a right, except the member who succeeds a room's last owner.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use super::rooms::Case;
use super::{Planner, Step, Unreadable, Verdict};
use crate::chat::lost::{FORMER_READERS_END_S, LostChange, LostKind};
use crate::shard::lineage::ForkPoint;
use crate::types::TenantId;
use crate::wire::codec::Malformed;
use crate::wire::people::person_id;
use crate::wire::people::repair::{OPERATOR, member_body};
use crate::wire::rooms::{Change, Role};

const SECOND: u64 = 1_000_000_000;
const MAY_BE_REVERSED: &str = "a later change of this member may have expired";

/// A user in a room.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Member {
    tenant: TenantId,
    room: String,
    user: String,
}

impl Member {
    fn of(change: &LostChange) -> Self {
        Self { tenant: change.tenant, room: change.room.clone(), user: change.user.clone() }
    }
}

fn wanted_role(change: &LostChange) -> Result<Role, Unreadable> {
    match change.kind {
        LostKind::Ban => Ok(Role::Banned),
        LostKind::Remove => Ok(Role::None),
        LostKind::Role => Ok(Role::from_code(change.number as u8)?),
        _ => Err(Malformed.into()),
    }
}

impl Planner<'_> {
    /// Judges by what the plan's earlier steps will leave, so that one file's demotion does not lift another's ban.
    pub(super) fn judge_member(&mut self, mut case: Case<'_>) -> Result<Verdict, Unreadable> {
        let change = case.change;
        let member = Member::of(change);
        if let Some(planned) = self.planned.get(&member) {
            case.now.role = planned.role;
            case.now.stays_reader = planned.stays_reader;
            case.now.muted_until = planned.muted_until;
        }

        let mut planned = case.now;
        let verdict = if change.kind == LostKind::Mute {
            planned.muted_until.set(change.number.saturating_mul(SECOND));
            self.judge_mute(case)?
        } else {
            let wanted = wanted_role(change)?;
            planned.role = wanted as u8;
            planned.stays_reader = 0;
            self.judge_role(case, wanted)?
        };

        if !matches!(verdict, Verdict::Repeat { .. }) {
            return Ok(verdict);
        }

        self.planned.insert(member, planned);
        Ok(if self.newer(case)?.is_partial { verdict.with_note(MAY_BE_REVERSED) } else { verdict })
    }

    fn judge_role(&mut self, case: Case<'_>, wanted: Role) -> Result<Verdict, Unreadable> {
        let current = Role::from_code(case.now.role)?;
        if wanted == current {
            return Ok(Verdict::InForce);
        }
        if self.is_set_since(case, "role")? {
            return Ok(Verdict::SET_SINCE);
        }

        // Anyone may write in an open room, so a reader there has fewer rights than a visitor.
        let silences = wanted == Role::Reader && current == Role::None && case.now.is_open > 0;
        if silences && self.is_user_deleted_after(case, case.fork.time)? {
            return Ok(Verdict::LeftOut("the user has been deleted since"));
        }

        let frees = wanted == Role::None && current == Role::Reader && case.now.is_open > 0;
        if frees && !self.is_user_deleted_after(case, case.now.joined.get())? {
            return Ok(Verdict::LeftOut("it would let a reader write"));
        }

        Ok(match wanted {
            Role::None if current == Role::Banned => Verdict::LeftOut("it would lift a ban"),
            // Unlike the role `none`, a departure leaves a concurrent ban in place, and works in a direct room.
            Role::None => self.depart(case)?,
            _ if wanted == Role::Banned || wanted < current || silences => self.set_role(case, wanted),
            _ => Verdict::Report,
        })
    }

    fn is_user_deleted_after(&mut self, case: Case<'_>, time: u64) -> Result<bool, Unreadable> {
        let tenant = case.change.tenant;
        self.is_deleted_after(tenant, person_id(tenant, &case.change.user), time)
    }

    /// Users cannot escape a restriction by joining or leaving. But a removal does not end a membership that began later.
    fn is_set_since(&mut self, case: Case<'_>, field: &str) -> Result<bool, Unreadable> {
        let user = case.change.user.as_str();
        let is_new_member = case.change.kind == LostKind::Remove && case.now.joined > case.fork.time;
        // The entry of that join may have expired. In a global room, it may be a lost one that a peer has returned.
        if is_new_member && case.now.is_global == 0 {
            return Ok(true);
        }

        let mut decisions = self.newer(case)?.decisions.iter();
        Ok(decisions.any(|it| {
            it.body["user"] == user
                && it.overrules(case.change, field)
                && (it.author != user || is_new_member)
        }))
    }

    fn set_role(&mut self, case: Case<'_>, role: Role) -> Verdict {
        let user = case.change.user.as_str();
        let body = member_body(user, "role", &format!(r#""{}""#, role.name()));
        self.append(case, OPERATOR, Change::Member { user, role: Some(role), mute_s: None }, &body)
    }

    fn judge_mute(&mut self, case: Case<'_>) -> Result<Verdict, Unreadable> {
        let end_s = case.change.number;
        let seconds = u32::try_from(end_s.saturating_sub(self.now / SECOND)).unwrap_or(u32::MAX);
        if case.now.muted_until.get() / SECOND >= end_s {
            return Ok(Verdict::InForce);
        }
        if seconds == 0 {
            return Ok(Verdict::LeftOut("it has ended"));
        }

        // A lost departure is repeated as a backend's removal, which lets a former reader write.
        let is_former_reader = end_s == FORMER_READERS_END_S;
        let is_silenced = matches!(Role::from_code(case.now.role)?, Role::Banned | Role::Reader);
        if is_former_reader && (is_silenced || case.now.stays_reader > 0) {
            return Ok(Verdict::InForce);
        }
        if self.is_set_since(case, "muted")? || (is_former_reader && self.is_set_since(case, "role")?) {
            return Ok(Verdict::SET_SINCE);
        }

        let user = case.change.user.as_str();
        let value = if seconds == u32::MAX { "true".into() } else { seconds.to_string() };
        let change = Change::Member { user, role: None, mute_s: Some(seconds) };
        Ok(self.append(case, OPERATOR, change, &member_body(user, "muted", &value)))
    }

    /// Corrects a room's steps if they would leave it without an owner, although it has one in both histories.
    pub(super) fn keep_an_owner(
        &mut self,
        fork: ForkPoint,
        changes: &[&LostChange],
        steps: &mut [Step],
    ) -> Result<(), Unreadable> {
        let mut deposed = Vec::new();
        let mut successors = Vec::new();
        let mut owners = 0;
        for (at, change) in changes.iter().enumerate() {
            match (change.kind, &steps[at].verdict) {
                (LostKind::Role | LostKind::Ban | LostKind::Remove, Verdict::Repeat { .. }) => {
                    if let Some(case) = self.case(fork, change)?.filter(|it| it.now.role == Role::Owner as u8)
                    {
                        owners = case.now.owners.get();
                        deposed.push(at);
                    }
                }
                (LostKind::Role, Verdict::Report) if change.number == Role::Owner as u64 => {
                    successors.push(at);
                }
                _ => {}
            }
        }
        if deposed.is_empty() || owners > deposed.len() as u64 {
            return Ok(());
        }

        let mut appointed = Vec::new();
        for at in successors {
            let Some(case) = self.case(fork, changes[at])? else { continue };
            if self.can_succeed(case) {
                steps[at].verdict =
                    self.set_role(case, Role::Owner).with_note("the room would have no owner otherwise");
                appointed.push(at);
            }
        }

        // The successor comes first, so that an interrupted run leaves an owner.
        if let Some(&first) = appointed.first() {
            steps[..=first].rotate_right(1);
            return Ok(());
        }
        for at in
            deposed.into_iter().filter(|at| changes[*at].kind != LostKind::Ban && changes[*at].number > 0)
        {
            steps[at].verdict = Verdict::Waits("the room would have no owner: appoint one".into());
        }
        Ok(())
    }

    /// Only a full member from before the fork can become the owner, if the plan leaves them that. Anybody else may be
    /// banned, deleted, or a new user of that name.
    fn can_succeed(&self, case: Case<'_>) -> bool {
        let role = self.planned.get(&Member::of(case.change)).map_or(case.now.role, |it| it.role);
        let is_full_member = Role::from_code(role).is_ok_and(|it| it >= Role::Member);
        is_full_member && case.now.joined <= case.fork.time
    }
}
