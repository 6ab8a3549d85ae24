//! The commands about users that go on at another shard: blocks, reports and exports.

use super::Edge;
use crate::edge::api::{Refusal, ReplyTo, Served};
use crate::edge::comparison::Comparer;
use crate::edge::deletions::Deleter;
use crate::edge::methods::{Call, WaitingReport, reply_to_write};
use crate::edge::upstream::{Answer, Held, NOBODY, Step, Waiter, Waiting};
use crate::errors::ErrorCode;
use crate::types::{ShardId, TenantId};
use crate::wire::chat::Outcome;
use crate::wire::people::{PersonChange, Place, REPORTS};
use crate::wire::rooms::{Action, Context, RoomCommand};

const LOST_SHARD: &str = "the cursor is of a shard that the tenant does not have; begin the export again";

impl Edge {
    pub(super) fn deleter(&mut self) -> Deleter<'_> {
        Deleter {
            env: &mut self.env,
            rooms: &self.rooms,
            shards: &mut self.shards,
            comparisons: &self.comparisons,
            all: &mut self.deletions,
        }
    }

    pub(super) fn comparer(&mut self) -> Comparer<'_> {
        Comparer {
            env: &mut self.env,
            rooms: &self.rooms,
            shards: &mut self.shards,
            all: &mut self.comparisons,
        }
    }

    /// The shard at which an export continues. The check of a cursor with an unknown shard begins at the first.
    pub(super) fn shard_of(&self, tenant: TenantId, place: Place) -> Result<ShardId, Refusal> {
        let home = self.env.routing.home(tenant)?;
        Ok(self.env.routing.shards_of(tenant).get(usize::from(place.shard.get())).copied().unwrap_or(home))
    }

    #[cold]
    pub(super) fn resume_elsewhere(
        &mut self,
        shard: ShardId,
        to: ReplyTo,
        held: &Held,
        answer: Answer<'_>,
    ) -> Served {
        let Held { user, room, conditions, step } = held;
        let mut call = Call { conditions: *conditions, ..self.call(shard, to, user, room) };
        match step {
            Step::Report { key, reason, marked_epoch } => {
                let reported = call.reported(&answer)?;
                if let Some(epoch) = reported.quoted_epoch().filter(|it| Some(*it) != *marked_epoch) {
                    let step = Step::Report { key: *key, reason: reason.clone(), marked_epoch: Some(epoch) };
                    let held = Held { user: user.clone(), room: room.clone(), conditions: *conditions, step };
                    return self.mark_quoted(WaitingReport { to, shard, seq: reported.seq(), held });
                }

                let shard = self.env.routing.route(user.tenant, REPORTS)?;
                self.open(shard);
                self.call(shard, to, user, REPORTS).submit_report(*key, &reported, reason)
            }
            Step::DirectUsers { users, is_encrypted } => {
                self.reopen_direct(to, held, users, *is_encrypted, &answer)
            }
            Step::Export { user: exported, reads } => {
                let Some(from) = call.send_export(exported, *reads, answer)? else { return Ok(()) };
                let shard = self.shard_of(user.tenant, from)?;
                self.open(shard);
                self.call(shard, to, user, room).export(exported, from, *reads)
            }
            Step::ExportCheck { user: exported, from, index } => {
                // The edge may have learned of the split during the check.
                let shards = self.env.routing.shards_of(user.tenant);
                if let Some(&shard) = shards.get(usize::from(from.shard.get())) {
                    self.open(shard);
                    return self.call(shard, to, user, room).export(exported, *from, 0);
                }
                if let Some(error) = answer.head.error {
                    return Err(error.into());
                }

                let Some(&shard) = shards.get(usize::from(*index) + 1) else {
                    return Err(Refusal::because(ErrorCode::ClusterReplaced, LOST_SHARD));
                };
                self.open(shard);
                self.call(shard, to, user, room).check_export(exported, *from, index + 1)
            }
            _ => unreachable!("the others stay at their shard"),
        }
    }

    /// Sends a block that the first shard has stored to the others, even if nobody waits for it any more. Returns false if
    /// there is nothing to copy.
    #[cold]
    pub(super) fn copy_block(&mut self, first: (Waiter, ShardId, Outcome), action: Action<'_>) -> bool {
        let Action::Person(subject, PersonChange::Block { user, is_on, stamp: 0 }) = action else {
            return false;
        };
        let others @ 1.. = self.env.routing.shards_of(subject.tenant).len().saturating_sub(1) else {
            return false;
        };
        let action = Action::Person(subject, PersonChange::Block { user, is_on, stamp: first.2.time });
        let command =
            RoomCommand { context: Context { is_admin: true, ..Context::default() }, action }.into();
        let waiter = Waiter { id: self.block_copies.start(first, others), what: Waiting::Copy, ..NOBODY };
        for at in 1..=others {
            let shard = self.env.routing.shards_of(subject.tenant)[at];
            let upstream = &mut self.shards.open(&self.env, &self.rooms, shard).upstream;
            if !upstream.support.rules().people {
                self.end_copy(waiter.id, Some(ErrorCode::UpgradePending));
            } else if !upstream.submit(&self.env, &command, waiter) {
                self.end_copy(waiter.id, Some(ErrorCode::Overloaded));
            }
        }
        true
    }

    #[cold]
    pub(super) fn end_copy(&mut self, number: u64, error: Option<ErrorCode>) {
        if let Some(report) = self.block_copies.take_report(number) {
            return self.resume_report(report, error);
        }

        let Some((waiter, shard, outcome)) = self.block_copies.end(number, error) else { return };
        let Waiter { connection, id, what: Waiting::Reply(method) } = waiter else { return };
        let Some(mut client) = self.end_write(waiter) else { return };
        client.floors.raise(shard, outcome.op);
        let served = match outcome.error {
            None => self
                .reply(ReplyTo { connection, id, method }, &reply_to_write(method, shard, &outcome, || None)),
            // Other errors would say that the command had no effect.
            Some(_) => Err(Refusal::because(
                ErrorCode::OutcomeUnknown,
                "a shard has not confirmed its part of the change",
            )),
        };
        self.conclude(connection, id, served);
    }
}
