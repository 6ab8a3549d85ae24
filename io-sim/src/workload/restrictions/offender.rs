//! A user whose second revocation and second block a fork loses, while the new history has the rows of the first.

use std::collections::BTreeMap;

use tigerchat_core::fork::reconcile::Shards as _;
use tigerchat_core::types::{ShardId, TenantId};
use tigerchat_core::wire::PersonChange;
use tigerchat_core::wire::chat::{AnswerHead, Outcome};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::rooms::{Action, Asker, RoomQuery, ShardEvent, Subject};

use super::{Acknowledged, MODERATOR, READ_PAUSE, REVOKED_FOR_S, commit};
use crate::observe::reconciliation::{Restriction, RestrictionKind};
use crate::operator::console::Console;

pub(super) struct RepeatOffender {
    tenant: TenantId,
    user: String,
    /// The time of the second revocation, in Unix milliseconds.
    revoked_ms: u64,
    acknowledged: Vec<Acknowledged>,
}

impl RepeatOffender {
    /// Revokes the user's tokens, blocks the user, and ends the block. `None` if the shard refuses a step.
    pub(super) fn begin(console: &mut Console<'_, '_>, tenant: TenantId, user: String) -> Option<Self> {
        let offender = Self { tenant, user, revoked_ms: 0, acknowledged: Vec::new() };
        let shard = offender.first_shard(console)?;
        offender.revoke(console, shard)?;
        offender.set_block(console, shard, true)?;
        offender.set_block(console, shard, false)?;
        Some(offender)
    }

    fn first_shard(&self, console: &Console<'_, '_>) -> Option<ShardId> {
        console.world.cluster.seen.directory.shard_map().shards_of(self.tenant).first().copied()
    }

    fn revoke(&self, console: &mut Console<'_, '_>, shard: ShardId) -> Option<Outcome> {
        let subject = Subject { tenant: self.tenant, room: "", user: &self.user };
        commit(console, shard, Action::Revoke(subject, REVOKED_FOR_S))
    }

    fn set_block(&self, console: &mut Console<'_, '_>, shard: ShardId, is_on: bool) -> Option<Outcome> {
        let blocker = Subject { tenant: self.tenant, room: "", user: MODERATOR };
        let change = PersonChange::Block { user: &self.user, is_on, stamp: 0 };
        commit(console, shard, Action::Person(blocker, change))
    }

    pub(super) fn restrict(&mut self, console: &mut Console<'_, '_>) -> Option<()> {
        let shard = self.first_shard(console)?;
        let revocation = self.revoke(console, shard)?;
        self.revoked_ms = revocation.time / 1_000_000;
        self.acknowledged.push(Acknowledged { kind: RestrictionKind::Revocation, shard, op: revocation.op });

        let block = self.set_block(console, shard, true)?;
        self.acknowledged.push(Acknowledged { kind: RestrictionKind::Block, shard, op: block.op });
        Some(())
    }

    /// `None` if the run has stopped.
    pub(super) fn inspect(
        &self,
        console: &mut Console<'_, '_>,
        old_heads: &BTreeMap<ShardId, u64>,
    ) -> Option<Vec<Restriction>> {
        let timer = console.world.begin_step();
        while console.primary(self.first_shard(console)?).is_none() {
            console.world.prolong_step(&timer, READ_PAUSE, "a primary of the first shard").then_some(())?;
        }

        let shard = self.first_shard(console)?;
        let describe = |acknowledged: &Acknowledged| {
            let holds = match acknowledged.kind {
                RestrictionKind::Revocation => self.is_revoked(console, shard),
                RestrictionKind::Block => self.is_blocked(console, shard),
                kind => unreachable!("this user gets no {kind:?}"),
            };
            acknowledged.describe(holds, old_heads)
        };
        Some(self.acknowledged.iter().map(describe).collect())
    }

    /// Reads the list that edges enforce, so that a mistake in the planner's own query shows too.
    fn is_revoked(&self, console: &mut Console<'_, '_>, shard: ShardId) -> Option<bool> {
        let mut next = Some(0);
        while let Some(from) = next {
            let page = RoomQuery::Revocations { from };
            let mut query = Vec::<u8>::new();
            Asker::TRUSTED.encode(&mut query).and(page.encode(&mut query)).expect("a Vec is never full");

            let answer = console.query(shard, &query).ok()?;
            let mut items = Reader::new(&answer);
            let head = AnswerHead::decode(&mut items).expect("an answer has a head");
            let mut listed = (0..head.count).map(|_| ShardEvent::decode(&mut items).expect("it is counted"));
            if listed.any(|event| self.is_covered_by(&event)) {
                return Some(true);
            }
            next = head.more.then_some(head.thread[0] as u32);
        }
        Some(false)
    }

    /// A full table merges revocations into one for all of a tenant's users.
    fn is_covered_by(&self, event: &ShardEvent<'_>) -> bool {
        let ShardEvent::Revoked { tenant, user, before_ms } = *event else { return false };
        tenant == self.tenant && (user.is_empty() || user == self.user) && before_ms >= self.revoked_ms
    }

    fn is_blocked(&self, console: &Console<'_, '_>, shard: ShardId) -> Option<bool> {
        let chat = console.world.replica(console.primary(shard)?)?.machine();
        let blocked = chat.blocked(self.tenant, &mut console.world.blocks_of(shard))?;
        Some(blocked.iter().any(|(user, _)| *user == self.user))
    }
}
