//! The one procedure after a fork: from the witnesses of what was lost, a plan that repeats what took access away or protected
//! data, and lists the rest. See `docs/internals/lost-changes.md`.
//!
//! Invariant: planning only reads. A step reaches only what existed at the fork, and is left out if the same thing has been
//! decided since (I97). So the procedure can run at any time, and any number of times.
//!
//! | module | job |
//! |---|---|
//! | `evidence` | chooses the witnesses that are read and settled |
//! | `witness` | reads a data file from before the fork |
//! | `rooms`, `files`, `members`, `people`, `retention` | compare its findings with the current shards |
//! | `deletion` | repeats a user's deletion with the commands of release 3 |
//! | `directory` | compares a lost copy of the directory with the current one |
//! | [`execution`] | skips and carries out the steps |
//! | `permits` | recognizes the procedure's requests, for the audit log |

mod deletion;
mod directory;
mod evidence;
pub mod execution;
mod files;
mod members;
mod people;
mod permits;
mod retention;
mod rooms;
#[cfg(test)]
mod tests;
mod witness;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

pub use self::directory::{amend_backup, plan_directory};
pub use self::evidence::{Conclusion, Evidence, Findings, OldFile, WitnessName};
use self::members::Member;
pub use self::permits::{Reading, read_by, repeated_by};
use self::rooms::Newer;
pub use self::witness::{is_covered, read_lost};
use crate::chat::lost::{FORMER_READERS_END_S, LostChange, LostKind};
use crate::directory::{Directory, Request};
use crate::errors::ErrorCode;
use crate::order;
use crate::shard::lineage::ForkPoint;
use crate::shard::map::{FIRST_SHARD, ShardMap};
use crate::types::{ClusterId, ShardId, TenantId};
use crate::wire::chat::{ANSWER_HEAD, AnswerHead};
use crate::wire::codec::{Malformed, Reader};
use crate::wire::entry::Digest;
use crate::wire::people::PersonChange;
use crate::wire::people::repair::{Comparison, Repair, RepairQuery, Standing, take};
use crate::wire::rooms::{Action, Role, RoomCommand};

const AWAITS_RELEASE: &str =
    "it needs shard release 4: finish the upgrade, or repeat it yourself and skip it";
const AWAITS_REJOIN: &str = "that shard starts only when its region has rejoined";
const UNDATED_PROFILE: &str =
    "release 3 does not record whether it was set after the fork: clear it with `user_set`, or skip this";

/// The current shards, as the caller reaches them.
pub trait Shards {
    /// The answer to a linearizable query.
    fn query(&mut self, shard: ShardId, query: &[u8]) -> Result<Vec<u8>, Unreadable>;
    fn random(&mut self) -> [u8; 16];
}

/// Why the current state is unknown, in words for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable(pub String);

impl From<Malformed> for Unreadable {
    fn from(_: Malformed) -> Self {
        Self("a node sent a malformed answer".into())
    }
}

/// What one file shows to be lost.
#[derive(Clone, Debug)]
pub struct Witness {
    pub shard: ShardId,
    pub fork: ForkPoint,
    pub changes: Vec<LostChange>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    Command { shard: ShardId, command: Vec<u8> },
    Directory(Request),
}

impl Order {
    fn repairs_one_of(&self, shards: &[ShardId]) -> bool {
        let Self::Command { shard, command } = self else { return false };
        let action = RoomCommand::decode(&mut Reader::new(command)).map(|it| it.action);
        shards.contains(shard) && matches!(action, Ok(Action::Person(_, PersonChange::Repair(_))))
    }

    /// Whether it sets a block on a shard that had no direct room of the two users.
    fn lacks_blocker(&self) -> bool {
        let Self::Command { command, .. } = self else { return false };
        matches!(
            RoomCommand::decode(&mut Reader::new(command)).map(|it| it.action),
            Ok(Action::Person(blocker, PersonChange::Repair(Repair::Block { .. }))) if blocker.user.is_empty()
        )
    }

    fn erases_a_user(&self) -> bool {
        let Self::Command { command, .. } = self else { return false };
        match RoomCommand::decode(&mut Reader::new(command)).map(|it| it.action) {
            Ok(Action::Person(_, PersonChange::Repair(Repair::DeleteUser { deleted, .. }))) => {
                deleted.mode.erases()
            }
            // A piece of a deletion in release 3.
            Ok(Action::Moderate(erase)) => erase.user == erase.author,
            _ => false,
        }
    }

    fn deletes_a_room(&self) -> bool {
        let Self::Command { command, .. } = self else { return false };
        matches!(RoomCommand::decode(&mut Reader::new(command)).map(|it| it.action), Ok(Action::Delete(..)))
    }

    /// The room that it changes, if any.
    #[must_use]
    pub fn room(&self) -> Option<(TenantId, String)> {
        let Self::Command { command, .. } = self else { return None };
        let subject = RoomCommand::decode(&mut Reader::new(command)).ok()?.action.subject();
        (!subject.room.is_empty()).then(|| (subject.tenant, subject.room.into()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The note says how the orders differ from the lost change, if they do.
    Repeat {
        orders: Vec<Order>,
        note: &'static str,
    },
    InForce,
    /// It stays lost, for this reason.
    LeftOut(&'static str),
    /// It stays lost, because it neither took access away nor protected data.
    Report,
    /// It is owed, but cannot be repeated now. Its witness must be kept.
    Waits(String),
}

impl Verdict {
    const SET_SINCE: Self = Self::LeftOut("it has been set again since");
    const OTHER_TENANT: Self = Self::LeftOut("its tenant is lost, and another has that id");

    fn command(shard: ShardId, command: Vec<u8>) -> Self {
        Self::Repeat { orders: vec![Order::Command { shard, command }], note: "" }
    }

    fn with_note(self, note: &'static str) -> Self {
        match self {
            Self::Repeat { orders, .. } => Self::Repeat { orders, note },
            other => other,
        }
    }

    /// Whether it waits only because of release 3. A rejoin may then go ahead, if it keeps the witnesses.
    #[must_use]
    pub fn may_follow_rejoin(&self) -> bool {
        matches!(self, Self::Waits(cause) if [AWAITS_RELEASE, AWAITS_REJOIN, UNDATED_PROFILE].contains(&cause.as_str()))
    }

    /// Whether it waits, and may yet make a room immutable. No step that waits because of release 3 does that.
    #[must_use]
    pub fn delays_erasures(&self) -> bool {
        matches!(self, Self::Waits(_)) && !self.may_follow_rejoin()
    }

    /// The verdict that ends a step with these orders after one was refused, or `None` if the step continues.
    #[must_use]
    pub fn after_refusal(error: ErrorCode, orders: &[Order]) -> Option<Self> {
        let room = orders.first().and_then(Order::room);
        match Self::of_refusal(error) {
            Self::InForce => None,
            // An attempt whose reply was lost may have deleted it.
            verdict if verdict == rooms::GONE && orders.iter().any(Order::deletes_a_room) => None,
            // One room that is gone or immutable does not end a user's deletion.
            Self::LeftOut(_) if orders.iter().any(|it| it.room() != room) => None,
            verdict => Some(verdict),
        }
    }

    /// What a shard's permanent refusal of an order means.
    #[must_use]
    pub fn of_refusal(error: ErrorCode) -> Self {
        match error {
            ErrorCode::EpochMismatch | ErrorCode::RoomUnknown | ErrorCode::RoomDeleted => rooms::GONE,
            ErrorCode::RoomImmutable => rooms::IMMUTABLE,
            ErrorCode::PositionGone => Self::InForce,
            ErrorCode::ExpectationFailed => {
                Self::Waits("the room has changed since the plan: run the command again".into())
            }
            _ => Self::Waits(format!("{} {}", error.code(), error.entry().message)),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The lost change in words. It has users' text.
    pub what: String,
    pub verdict: Verdict,
}

impl Step {
    /// The name by which an operator leaves it out. It is the same in every plan.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{:08x}", Digest::of(self.what.as_bytes()).short() >> 32)
    }

    #[must_use]
    pub fn is_repeat(&self) -> bool {
        matches!(self.verdict, Verdict::Repeat { .. })
    }

    /// Whether it erases a user's entries on every shard. It must follow all other steps, which may make rooms immutable.
    #[must_use]
    pub fn erases_a_user(&self) -> bool {
        matches!(&self.verdict, Verdict::Repeat { orders, .. } if orders.iter().any(Order::erases_a_user))
    }
}

struct Answer {
    head: AnswerHead,
    bytes: Vec<u8>,
}

impl Answer {
    fn items(&self) -> Reader<'_> {
        Reader::new(&self.bytes[ANSWER_HEAD..])
    }
}

pub struct Planner<'a> {
    shards: &'a mut dyn Shards,
    directory: &'a Directory,
    map: ShardMap,
    /// Unix nanoseconds.
    now: u64,
    /// What the room of the last change has got since the fork, once that has been read.
    newer: Option<Newer>,
    /// The shards that have answered from release 3, which takes no repairs.
    held: Vec<ShardId>,
    /// The roles and mutes that the steps so far will leave.
    planned: BTreeMap<Member, Standing>,
    /// The deletions of users that any witness shows.
    lost_deletions: Vec<LostChange>,
    steps: Vec<Step>,
}

impl core::fmt::Debug for Planner<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Planner").finish_non_exhaustive()
    }
}

impl<'a> Planner<'a> {
    /// The directory is empty in a cluster that has none.
    pub fn new(shards: &'a mut dyn Shards, directory: &'a Directory, now: u64) -> Self {
        let mut map = directory.shard_map();
        map.is_migrating |= !directory.exists();
        Self {
            shards,
            directory,
            map,
            now,
            newer: None,
            held: Vec::new(),
            planned: BTreeMap::new(),
            lost_deletions: Vec::new(),
            steps: Vec::new(),
        }
    }

    /// The steps for the shards, in the order in which they are to be carried out.
    #[must_use]
    pub fn plan(mut self, witnesses: &[Witness]) -> Vec<Step> {
        let lost = witnesses.iter().flat_map(|it| &it.changes);
        self.lost_deletions.extend(lost.filter(|it| it.kind == LostKind::DeleteUser).cloned());

        self.compare_retention(witnesses);
        for witness in witnesses {
            let mut changes = Vec::from_iter(&witness.changes);
            changes.retain(|it| !it.kind.is_context());

            // A deletion's own erasures come first, so that the edges do not make them at the same time.
            let place = |it: &LostChange| (it.room.is_empty() && it.kind >= LostKind::DeleteUser, it.tenant);
            order::sort_by(&mut changes, |a, b| {
                (place(a), &a.room, a.kind).cmp(&(place(b), &b.room, b.kind))
            });
            for group in changes.chunk_by(|a, b| a.tenant == b.tenant && a.room == b.room) {
                self.plan_group(witness, group);
            }
        }

        for step in &mut self.steps {
            if matches!(&step.verdict, Verdict::Repeat { orders, .. } if orders.iter().any(|it| it.repairs_one_of(&self.held)))
            {
                step.verdict = Verdict::Waits(AWAITS_RELEASE.into());
            }
        }
        deletion::drop_duplicate_steps(&mut self.steps);
        deletion::drop_duplicate_orders(&mut self.steps);

        let (mut last, mut steps): (Vec<Step>, Vec<Step>) =
            self.steps.into_iter().partition(Step::erases_a_user);
        steps.append(&mut last);
        steps
    }

    /// The tenants whose shards the edges have yet to compare. `cluster` is the id that clients see.
    pub fn uncompared(
        &mut self,
        tenants: &[TenantId],
        cluster: ClusterId,
    ) -> Result<Vec<TenantId>, Unreadable> {
        let mut due = Vec::new();
        for &tenant in tenants {
            let answer = self.ask(self.home(tenant), tenant, RepairQuery::Comparison)?;
            let record: Comparison = take(&mut answer.items())?;
            due.extend(record.is_due(cluster, self.map.shards_of(tenant).len()).then_some(tenant));
        }
        Ok(due)
    }

    /// Plans the changes of one room, or those of a tenant that concern no room.
    fn plan_group(&mut self, witness: &Witness, group: &[&LostChange]) {
        self.newer = None;
        let mut verdicts = Vec::new();
        for change in group {
            let verdict = match change.kind {
                LostKind::Other => Ok(Verdict::Report),
                _ if self.map.shards_of(change.tenant).is_empty() => {
                    Ok(Verdict::LeftOut("its tenant is lost too"))
                }
                // It would make the waiting erasures impossible.
                LostKind::Immutable if verdicts.iter().any(|it| matches!(it, Verdict::Waits(_))) => {
                    Ok(Verdict::Waits("it follows the room's other changes".into()))
                }
                _ if change.room.is_empty() => self.judge_for_tenant(witness, change),
                _ => self.judge_in_room(witness.fork, change),
            };
            verdicts.push(verdict.unwrap_or_else(|Unreadable(cause)| Verdict::Waits(cause)));
        }

        let mut steps = Vec::from_iter(
            group.iter().zip(verdicts).map(|(it, verdict)| Step { what: describe(it), verdict }),
        );
        if let Err(Unreadable(cause)) = self.keep_an_owner(witness.fork, group, &mut steps) {
            steps.iter_mut().for_each(|step| step.verdict = Verdict::Waits(cause.clone()));
        }
        self.steps.append(&mut steps);
    }

    fn home(&self, tenant: TenantId) -> ShardId {
        self.map.shards_of(tenant).first().copied().unwrap_or(FIRST_SHARD)
    }

    /// A tenant's shards, without those that answer only after the rejoin. Those have not forked, and so have lost nothing.
    fn running_shards(&self, tenant: TenantId) -> Vec<ShardId> {
        let shards = self.map.shards_of(tenant).iter().copied();
        shards.filter(|shard| !self.directory.is_left_behind(*shard)).collect()
    }

    fn read(&mut self, shard: ShardId, query: &[u8]) -> Result<Answer, Unreadable> {
        let bytes = self.shards.query(shard, query)?;
        let head = AnswerHead::decode(&mut Reader::new(&bytes))?;
        match head.error {
            None | Some(ErrorCode::PositionGone) => Ok(Answer { head, bytes }),
            Some(error) => Err(Unreadable(format!("shard {}: {error}", shard.0))),
        }
    }

    fn ask(
        &mut self,
        shard: ShardId,
        tenant: TenantId,
        query: RepairQuery<'_>,
    ) -> Result<Answer, Unreadable> {
        let answer = self.read(shard, &query.for_tenant(tenant))?;
        if answer.head.older && !self.held.contains(&shard) {
            self.held.push(shard);
        }
        Ok(answer)
    }
}

/// Stands for a user whose name no file has.
fn unnamed(id: [u8; 16]) -> String {
    format!("user #{:08x}", u128::from_be_bytes(id) as u32)
}

fn describe(change: &LostChange) -> String {
    let LostChange { kind, tenant, room, user, number, id, .. } = change;
    let name = kind.name();
    let what = match (kind, id) {
        (LostKind::Other, _) if tenant.0 == 0 => return format!("{user} ({number})"),
        (LostKind::Other, _) if room.is_empty() => format!("{user} ({number})"),
        (LostKind::Other, _) => format!("{user} of room {room}"),
        (LostKind::Erase, Some(id)) => {
            format!("erase the entry {:032x} of room {room}", u128::from_be_bytes(*id))
        }
        (LostKind::Erase, None) => format!("erase entry {number} of room {room}"),
        (LostKind::RemoveFiles, _) => format!("remove files from message {number} of room {room}"),
        (LostKind::Role, _) => {
            format!("role {} of {user} in room {room}", Role::from_code(*number as u8).map_or("", Role::name))
        }
        (LostKind::Retention, _) => retention::describe(change),
        (LostKind::RetainBytes | LostKind::RetainUntilRead, _) => format!("{name} {number} of room {room}"),
        (LostKind::Mute, _) if *number == FORMER_READERS_END_S => {
            format!("{name} the former reader {user} in room {room}")
        }
        (LostKind::Ban | LostKind::Remove | LostKind::Mute, _) => format!("{name} {user} in room {room}"),
        (LostKind::DeleteRoom | LostKind::Cut | LostKind::Immutable, _) => format!("{name} {room}"),
        (LostKind::Block, Some(id)) => format!("block of {user} by {}", unnamed(*id)),
        (LostKind::DeleteUser, Some(id)) if user.is_empty() => format!("{name} {}", unnamed(*id)),
        _ if user.is_empty() => format!("{name} all users"),
        _ if user.starts_with(char::is_control) => {
            format!("{name} a user with a long name (SHA-256 {})", user.get(1..9).unwrap_or_default())
        }
        _ => format!("{name} {user}"),
    };
    format!("{what} of tenant {}", tenant.0)
}
