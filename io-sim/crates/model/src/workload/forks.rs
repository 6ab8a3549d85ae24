//! What the driver reports about splits and forks, and how the clients find the new history.
//!
//! Invariant: a fork ends all connections. Its round is judged in the old history, and the unanswered writes are sent to the
//! new one.

use serde_json::Value;

use super::{BACKEND, CALLERS, Link, Workload};
use crate::auditor::Seen;
use crate::call::{Answer, Call};
use crate::forks::Fork;
use crate::forks::repeats::Repeat;
use crate::json::Members as _;
use crate::shards::Floors;
use crate::shards::splits::Split;
use crate::{Verdict, Violation};

#[derive(Debug, Default)]
pub(super) struct Forks {
    /// The tenant's shards that have forked in an operation that has not ended.
    unsettled: Vec<u64>,
    /// An operation that forks shards has begun, and not ended.
    pub(super) is_expected: bool,
    /// The operator's command in flight. The round does not end without it.
    pub(super) repeat: Option<Call>,
}

#[doc(hidden)]
impl Workload {
    /// Reports a split, before the end of the first round in which the new shard answers.
    pub fn note_split(&mut self, split: Split) {
        self.setup.splits.push(split);
    }

    /// Reports that a recovered directory lacks a split. The rooms are back on the source, in a state of its own.
    pub fn note_lost_split(&mut self, now: u64) {
        self.give_up_scene("model-history-returns", now);
        self.setup.splits.clear();
        self.clients.iter_mut().for_each(|client| client.floors = Floors::default());
    }

    /// Reports the start of a recovery, a promotion or a restore.
    pub fn expect_forks(&mut self) {
        self.forks.is_expected = true;
    }

    /// Reports a fork of any shard, before a client is answered from the new history.
    pub fn note_fork(&mut self, fork: &Fork, now: u64) {
        // After a fork of the directory alone, an edge that is cut off could still finish a split.
        self.end_visit(now, None);
        for client in 0..CALLERS {
            if !matches!(self.clients[client].link, Link::Closed { .. }) {
                self.hang_up(client, now, None);
            }
        }

        self.setup.release_3_commits.entry(fork.shard).and_modify(|last| *last = fork.op.min(*last));
        if fork.is_own {
            let verdict = self.follow_fork(fork, now);
            self.keep_verdict(verdict);
            self.forks.unsettled.push(fork.shard);

            // An edge that knows of the fork knows of all earlier splits.
            self.setup.splits.clear();
            self.auditor.shards.forget_splits();
        }
        self.setup.lineage.0.push(fork.clone());
        self.setup.homes_at_forks.push(self.auditor.shards.homes.clone());
    }

    /// Reports that the operator has read a shard's lost history up to the op `head`, and will repeat its restrictions.
    pub fn note_witness(&mut self, shard: u64, fork_op: u64, head: u64) {
        self.auditor.note_witness(shard, fork_op, head);
        self.deletion.iter_mut().for_each(|deletion| deletion.note_witness(shard, head));
    }

    /// Reports that the log of the file that the operator has read no longer reaches back to the fork.
    pub fn note_wrapped_witness(&mut self, shard: u64) {
        if self.setup.release_3_through > 0
            && self.deletion.is_none()
            && self.auditor.doubt_stray_devices(shard)
        {
            self.excuse("device-older-than-lost-log");
        }
    }

    /// Reports that the file that the operator has read may not show which rooms were deleted.
    pub fn note_unlisted_deletions(&mut self, shard: u64) {
        if self.auditor.doubt_room_deletions(shard) {
            self.excuse("deletion-older-than-lost-log");
        }
    }

    /// Reports a command that the operator is about to send.
    pub fn begin_repeat(&mut self, repeat: Repeat) {
        let call = repeat.into_call(&self.auditor.losses);
        let is_of_scene = self.auditor.losses.iter().any(|loss| loss.knows_subject(&call));
        self.forks.repeat = (is_of_scene && self.deletion.is_none()).then_some(call);
    }

    /// Reports that the command's refusal may be due to its own first attempt, whose result the operator has missed.
    pub fn doubt_repeat(&mut self, now: u64) {
        if self.forks.repeat.is_some() {
            self.give_up_scene("model-repeat-unanswered", now);
        }
    }

    /// Reports the command's result or its refusal.
    pub fn end_repeat(&mut self, outcome: Result<Value, Value>) {
        if let Some(call) = self.forks.repeat.take().filter(|_| outcome.is_ok()) {
            self.seen.push(Seen::Answered(call, Answer { outcome, follows_unknown: true }));
        }
    }

    /// Reports that the operator has taken the last step after the forks.
    pub fn settle_forks(&mut self) {
        self.forks.unsettled.clear();
        self.forks.is_expected = false;
    }
}

impl Workload {
    /// Whether the operator or the edges may still change the tenant because of a fork.
    pub(super) fn is_under_repair(&self) -> bool {
        self.has_unsettled_forks() || !self.auditor.uncompared.is_empty()
    }

    /// A deletion reads every room, which a global room refuses after a fork. A repeated deletion is bounded by a time, so
    /// it needs right clocks.
    pub(super) fn can_judge_deletion(&self) -> bool {
        let mut rooms = self.auditor.shards.latest().rooms.values();
        let is_readable = if self.forks.is_expected {
            self.setup.skew.is_some() && rooms.all(|room| room.regions.is_none())
        } else {
            !rooms.any(|room| room.withholds_text())
        };
        is_readable && !self.is_under_repair()
    }

    pub(super) fn has_unsettled_forks(&self) -> bool {
        !self.forks.unsettled.is_empty()
    }

    /// Keeps the first violation for the next tick.
    pub(super) fn keep_verdict(&mut self, verdict: Verdict) {
        self.verdict = self.verdict.clone().and(verdict);
    }

    /// Ends a scene without judging its last round, under the exception of this name.
    pub(super) fn give_up_scene(&mut self, exception: &'static str, now: u64) {
        let may_revoke_all = self.attempts().chain(self.unsettled_calls()).any(|it| it.is_set("all"));
        self.has_lost_tenant |= may_revoke_all;
        self.excuse(exception);
        self.next_scene(now);
    }

    fn follow_fork(&mut self, fork: &Fork, now: u64) -> Verdict {
        self.script.cancel();
        if self.forks.unsettled.contains(&fork.shard) {
            // It may continue the history that the first fork gave up.
            self.give_up_scene("model-history-returns", now);
        }

        self.auditor.shards.follow(&self.setup.splits)?;
        self.fork_deletion(fork, now)?;
        if self.deletion.is_some() {
            return Ok(());
        }
        self.end_round(now)?;

        let unjudged = self.attempts().chain(self.unsettled_calls()).cloned().collect();
        self.auditor.fork(fork, self.setup.cluster.clone().unwrap_or_default(), unjudged);
        for client in 0..CALLERS {
            let Some(attempt) = &mut self.clients[client].attempt else { continue };
            attempt.call.floors = Floors::default();
            if !attempt.call.sets_state() && self.auditor.uncompared.concern(&attempt.call) {
                self.excuse("model-call-before-comparison");
                self.give_up_call(client, now);
            }
        }
        Ok(())
    }

    /// Takes a deletion across a fork, or ends its scene.
    fn fork_deletion(&mut self, fork: &Fork, now: u64) -> Verdict {
        let can_be_judged = self.can_judge_deletion();
        let Some(deletion) = &mut self.deletion else { return Ok(()) };
        if can_be_judged && deletion.can_expect_fork() {
            deletion.expect_fork();
            self.clients[BACKEND].attempt.take_if(|_| deletion.is_ordered());
        }
        if !deletion.expects_fork() {
            self.give_up_scene("model-fork-in-deletion", now);
            return Ok(());
        }

        deletion.note_fork(fork, &self.auditor.shards)?;
        if deletion.has_rewound_rooms() {
            self.excuse("deletion-in-rewound-room");
        }
        Ok(())
    }

    /// Whether a login is to the newest history. An edge that is cut off still accepts an earlier id.
    pub(super) fn is_login_current(&mut self, index: usize, session: &Value) -> bool {
        let cluster = session.text("cluster");
        if let Some(presented) = self.clients[index].cluster.clone().filter(|it| it != cluster) {
            self.keep_verdict(Err(Violation(format!(
                "the cluster {cluster} has accepted the id {presented}"
            ))));
        }

        let is_current = self.setup.lineage.is_current(cluster);
        if is_current {
            self.setup.cluster = Some(cluster.into());
        }
        is_current
    }

    /// Follows the advice of `cluster_replaced`, unless it comes from an edge that is behind.
    pub(super) fn on_login_error(&mut self, index: usize, error: &Value) {
        let cluster = error.text("cluster");
        if error["name"] != "cluster_replaced" || !self.setup.lineage.is_current(cluster) {
            return;
        }

        let client = &mut self.clients[index];
        let presented = client.cluster.replace(cluster.into()).unwrap_or_default();
        let verdict = self.setup.lineage.judge_replacement(&presented, error, &mut client.floors);
        self.keep_verdict(
            verdict.map_err(|it| it.within(format_args!("a login with {presented} got {error}"))),
        );
    }
}
