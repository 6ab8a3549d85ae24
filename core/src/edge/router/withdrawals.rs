//! The mark of a room before a report quotes it, and the withdrawal of an entry's quotes after a backend has erased the entry.
//!
//! Invariant: an erasure that promises a withdrawal succeeds only once that is complete. No other waits for a second shard.

use rand_chacha::rand_core::Rng as _;

use super::Edge;
use crate::edge::api::Served;
use crate::edge::methods::{Call, WaitingReport};
use crate::edge::upstream::{Held, NOBODY, Waiter, Waiting};
use crate::errors::ErrorCode;
use crate::types::ShardId;
use crate::wire::chat::{Command, Outcome};
use crate::wire::codec::Reader;
use crate::wire::people::{PersonChange, REPORTS, Withdrawal};
use crate::wire::rooms::{Action, Context, Guarded, RoomCommand, Subject, Variant};

impl Edge {
    #[cold]
    pub(super) fn mark_quoted(&mut self, report: WaitingReport) -> Served {
        let upstream = &mut self.shards.get_mut(report.shard).upstream;
        if upstream.session.is_full(self.env.now.mono) {
            return Err(ErrorCode::StorageFull.into());
        }

        // The report keeps its place among the client's reads.
        self.connections.get_mut(&report.to.connection).ok_or(ErrorCode::NotConnected)?.begin_read();
        let user = report.held.user.clone();
        let room = report.held.room.clone();
        let waiter = Waiter { id: self.block_copies.hold_report(report), what: Waiting::Copy, ..NOBODY };

        let subject = Subject { tenant: user.tenant, room: &room, user: &user.name };
        let context = Context { is_admin: true, ..Context::default() };
        let command = RoomCommand { context, action: Action::Person(subject, PersonChange::MarkQuoted) };
        if !upstream.submit(&self.env, &command.into(), waiter) {
            self.end_copy(waiter.id, Some(ErrorCode::Overloaded));
        }
        Ok(())
    }

    /// Reads the reported message again, because it may have been erased before its room was marked.
    #[cold]
    pub(super) fn resume_report(&mut self, report: WaitingReport, error: Option<ErrorCode>) {
        let WaitingReport { to, shard, seq, held: Held { user, room, conditions, step } } = report;
        let Some(mut client) = self.connections.get_mut(&to.connection) else { return };
        client.end_read();

        let served = match error {
            Some(error) => Err(error.into()),
            None => Call { conditions, ..self.call(shard, to, &user, &room) }.read_reported(step, seq),
        };
        self.conclude(to.connection, to.id, served);
    }

    /// Submits a refused erasure again, with the promise that its shard demands. Returns whether it has.
    #[cold]
    pub(super) fn promise_withdrawal(
        &mut self,
        waiter: Waiter,
        shard: ShardId,
        mut encoded: Reader<'_>,
    ) -> bool {
        let mut erasure = Guarded::decode(&mut encoded).expect("this edge encoded it");
        erasure.guard.get_or_insert_default().variant = Some(Variant::WithdrawsQuotes);
        self.shards.get_mut(shard).upstream.submit(&self.env, &erasure, waiter)
    }

    /// Continues a successful command if it has promised a withdrawal. Returns whether its reply has to wait.
    #[cold]
    pub(super) fn begin_withdrawal(
        &mut self,
        waiter: Waiter,
        shard: ShardId,
        outcome: &Outcome,
        mut encoded: Reader<'_>,
    ) -> bool {
        let Guarded { guard, command, .. } = Guarded::decode(&mut encoded).expect("this edge encoded it");
        let Command::Erase(erase) = command.action.carrier() else { return false };
        if guard.is_none_or(|it| it.variant != Some(Variant::WithdrawsQuotes)) {
            return false;
        }

        let number = self.block_copies.start((waiter, shard, *outcome), 1);
        let withdrawal = Withdrawal {
            room: erase.room,
            epoch: outcome.epoch,
            seq: erase.seq,
            bars_late_reports: true,
            ..Withdrawal::default()
        };
        self.submit_withdrawal(number, command.action.subject(), withdrawal);
        true
    }

    /// Takes the outcome of a block's copy, of a mark, or of a step of a withdrawal.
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
