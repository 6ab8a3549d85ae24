//! The withdrawal of an entry's quotes after a backend has erased the entry.
//!
//! Invariant: once the cluster can have quotes, such an erasure succeeds only once its withdrawal is complete.

use rand_chacha::rand_core::Rng as _;

use super::Edge;
use crate::edge::upstream::{NOBODY, Waiter, Waiting};
use crate::errors::ErrorCode;
use crate::types::ShardId;
use crate::wire::chat::{Command, Outcome};
use crate::wire::codec::Reader;
use crate::wire::people::{PersonChange, REPORTS, Withdrawal};
use crate::wire::rooms::{Action, Context, RoomCommand, Subject};

/// The number of a withdrawal for which no client waits.
const UNAWAITED: u64 = 0;

impl Edge {
    /// Continues a successful command if it is a backend's erasure. Returns whether its reply has to wait.
    #[cold]
    pub(super) fn begin_withdrawal(
        &mut self,
        waiter: Waiter,
        shard: ShardId,
        outcome: &Outcome,
        mut encoded: Reader<'_>,
    ) -> bool {
        let command = RoomCommand::decode(&mut encoded).expect("this edge encoded it");
        let Command::Erase(erase) = command.action.carrier() else { return false };
        if !command.context.is_admin || erase.room == REPORTS {
            return false;
        }

        let has_setting = self.env.quoting_tenants.contains(&erase.tenant)
            || self.env.formerly_quoting_tenants.contains(&erase.tenant);
        // Any other tenant may have removed the setting. Only the shard of its reports knows whether it has quotes.
        let waits = has_setting || self.env.routing.map().is_none_or(|map| map.is_upgraded);
        let number = if waits { self.block_copies.start((waiter, shard, *outcome), 1) } else { UNAWAITED };
        let withdrawal = Withdrawal {
            room: erase.room,
            epoch: outcome.epoch,
            seq: erase.seq,
            bars_late_reports: has_setting,
            ..Withdrawal::default()
        };
        self.submit_withdrawal(number, command.action.subject(), withdrawal);
        waits
    }

    /// Takes the outcome of a block's copy, or of a step of a withdrawal.
    #[cold]
    pub(super) fn continue_copy(&mut self, number: u64, outcome: &Outcome, action: &Action<'_>) {
        match *action {
            Action::Person(subject, PersonChange::Withdraw(withdrawal))
                if outcome.error.is_none() && !Withdrawal::is_complete(outcome) =>
            {
                self.submit_withdrawal(number, subject, withdrawal);
            }
            _ => self.end_copy(number, outcome.error),
        }
    }

    fn submit_withdrawal(&mut self, number: u64, eraser: Subject<'_>, mut withdrawal: Withdrawal<'_>) {
        let Ok(shard) = self.env.routing.route(eraser.tenant, REPORTS) else {
            return self.end_copy(number, Some(ErrorCode::WrongShard));
        };
        self.env.random.fill_bytes(&mut withdrawal.salt);
        let context = Context { is_admin: true, ..Context::default() };
        let command = RoomCommand { context, action: withdrawal.action(eraser.tenant, eraser.user) };
        let waiter = Waiter { id: number, what: Waiting::Copy, ..NOBODY };

        let upstream = &mut self.shards.open(&self.env, &self.rooms, shard).upstream;
        if !upstream.support.expected_rules().accounts {
            // A shard of an earlier release has no quotes.
            let error = (!upstream.support.is_loaded()).then_some(ErrorCode::UpgradePending);
            self.end_copy(number, error);
        } else if !upstream.submit(&self.env, &command.into(), waiter) {
            self.end_copy(number, Some(ErrorCode::Overloaded));
        }
    }
}
