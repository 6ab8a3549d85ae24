//! The calls of a user's deletion, and their time.

use super::{Attempt, BACKEND, Client, Link, MILLISECOND, Workload};
use crate::auditor::Seen;
use crate::call::Call;
use crate::json::Members as _;
use crate::people::deletion::Deletion;
use crate::{Verdict, require};

/// The longest wait for the last pushes before a deletion, and for a deletion once the faults have ended.
const SETTLING: u64 = 6_000 * MILLISECOND;
const DELETION_MAX: u64 = 40_000 * MILLISECOND;
/// The entries from which a scene is worth a deletion during the faults.
const DELETION_ENTRIES: u64 = 6;

impl Workload {
    /// Reports that an edge works on the deletion, which takes only milliseconds.
    #[doc(hidden)]
    pub fn note_deletion_work(&mut self) {
        let has_answer = self.seen.iter().any(|it| matches!(it, Seen::Answered(..)));
        if self.clients[BACKEND].attempt.is_none() && !has_answer {
            self.deletion.iter_mut().for_each(Deletion::overlap);
        }
    }

    pub(super) fn is_deletion_due(&mut self, now: u64) -> bool {
        let Client { link, is_early, .. } = &self.clients[BACKEND];
        let can_be_judged = self.can_judge_deletion();
        let is_possible =
            matches!(link, Link::Ready) && !is_early && can_be_judged && !self.setup.has_full_revocations;
        if self.setup.calls > 0 {
            self.waits_since = now;
            let entries = || self.auditor.shards.latest().rooms.values().map(|room| room.head()).sum::<u64>();
            return is_possible
                && self.setup.deletes_in_faults
                && !self.pace.postpones_deletion
                && !self.is_calm
                && entries() >= DELETION_ENTRIES;
        }
        // It must not hide a push that is missing.
        self.setup.deletes_at_end &= now < self.waits_since + SETTLING;
        is_possible && self.setup.deletes_at_end && self.check_settled().is_ok()
    }

    pub(super) fn begin_deletion(&mut self, now: u64) {
        let state = self.auditor.shards.latest();
        let order = self.generator.deletion(&self.setup, state, now / MILLISECOND);
        if self.has_doubt_about(order.text("user")) {
            // Another user may be chosen next time.
            return self.begin_calls(now);
        }

        let overlapping = self.generator.overlapping_writes(state, &order);
        let deletion = self.deletion.insert(Deletion::plan(state, order, overlapping));
        if self.forks.is_expected {
            deletion.expect_fork();
        }
        self.setup.deletes_in_faults = false;
        // Its token may lack a right.
        self.hang_up(BACKEND, now, None);
    }

    pub(super) fn continue_deletion(&mut self, now: u64) -> Verdict {
        let seen = std::mem::take(&mut self.seen);
        let answers = || seen.iter().filter(|it| matches!(it, Seen::Answered(..)));
        answers().for_each(|it| self.cover(it));
        let deletion = self.deletion.as_mut().expect("it has begun");
        if let Some(Seen::Answered(call, answer)) = answers().next() {
            deletion.judge(&self.setup, call, answer, now)?;
        }
        if !self.is_calm {
            self.waits_since = now;
        }
        require!(
            now < self.waits_since + DELETION_MAX,
            "a deletion has not ended, or its user is still connected"
        );
        let is_connected = |(index, it): (usize, &Client)| {
            matches!(it.link, Link::Ready)
                && deletion.has_revoked(&it.login.token)
                && !self.setup.stateless.contains(&index)
        };
        if deletion.is_judged() && !self.clients.iter().enumerate().any(is_connected) {
            if deletion.has_raced_operator() {
                self.excuse("deletion-races-repeat");
            }
            self.next_scene(now);
        } else if let Client { link: Link::Ready, attempt: attempt @ None, .. } = &mut self.clients[BACKEND] {
            let call = deletion.next_call(now).map(|call| Call { client: BACKEND, ..call.clone() });
            *attempt = call.map(|call| Attempt { call, sent: Err(now), follows_unknown: false });
        }
        Ok(())
    }
}
