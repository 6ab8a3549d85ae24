//! The method `changes`. Each command is a *poll*, which reads the tenant's shards and may then wait for news.
//!
//! Invariant: the feed only tells when to read again. Every item comes from a linearizable read during the command, so a
//! reply has no text that was erased before it, and a lost feed frame only delays it.

mod poll;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

pub(crate) use self::poll::{Next, Poll};
use super::api::Refusal;
use super::shards::Shards;
use super::upstream::Purpose;
use crate::errors::ErrorCode;
use crate::types::{ConnectionId, Instant, ShardId, TenantId};
use crate::wire::changes::Scope;

/// The polls of one tenant on one edge. Each is told of every entry of the tenant.
const POLLS_MAX: usize = 64;

/// A poll's tenant, and a number that is never reused.
pub(crate) type PollId = (TenantId, u64);

#[derive(Debug, Default)]
pub(crate) struct Polls {
    all: BTreeMap<PollId, Poll>,
    started: u64,
    /// No poll needs attention before this.
    due: Option<Instant>,
}

impl Polls {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.due
    }

    pub(crate) fn next_id(&mut self, tenant: TenantId) -> Result<PollId, Refusal> {
        if self.all.range((tenant, 0)..=(tenant, u64::MAX)).count() >= POLLS_MAX {
            return Err(Refusal::because(
                ErrorCode::Overloaded,
                "the tenant has 64 `changes` commands in flight on this edge",
            ));
        }
        self.started += 1;
        Ok((tenant, self.started))
    }

    /// Keeps a poll until it is due, or its read has ended.
    pub(crate) fn keep(&mut self, poll: Poll) {
        self.due = Some(self.due.map_or(poll.due, |due| due.min(poll.due)));
        self.all.insert(poll.id, poll);
    }

    pub(crate) fn take(&mut self, id: PollId) -> Option<Poll> {
        self.all.remove(&id)
    }

    /// The polls that are due. Each must be taken.
    pub(crate) fn overdue(&mut self, now: Instant) -> Vec<PollId> {
        if self.due.is_none_or(|due| now < due) {
            return Vec::new();
        }
        self.due = self.all.values().map(|poll| poll.due).filter(|due| now < *due).min();
        self.all.values().filter(|poll| poll.due <= now).map(|poll| poll.id).collect()
    }

    /// Takes the news from the feed that an op has changed a room.
    pub(crate) fn note(
        &mut self,
        (tenant, room, may_be_global): (TenantId, &str, bool),
        shard: ShardId,
        op: u64,
        now: Instant,
    ) {
        if self.all.is_empty() {
            return;
        }
        for (_, poll) in self.all.range_mut((tenant, 0)..=(tenant, u64::MAX)) {
            if (may_be_global || poll.scope == Scope::All) && poll.note(room, shard, op) {
                (poll.due, self.due) = (now, Some(now));
            }
        }
    }

    /// Ends a tenant's polls with what they have, because its shards have changed.
    pub(crate) fn interrupt(&mut self, tenant: TenantId, now: Instant) {
        for (_, poll) in self.all.range_mut((tenant, 0)..=(tenant, u64::MAX)) {
            (poll.is_interrupted, poll.due, self.due) = (true, now, Some(now));
        }
    }

    /// Drops a connection's polls and their reads.
    pub(crate) fn forget(&mut self, shards: &mut Shards, connection: ConnectionId) {
        for poll in self.all.values().filter(|poll| poll.to.connection == connection) {
            shards.forget_reads(&|_, purpose| purpose == Purpose::Changes(poll.id));
        }
        self.all.retain(|_, poll| poll.to.connection != connection);
    }
}
