//! When calls are made, and how long a client may wait.
//!
//! Invariant: once the faults have ended, nothing holds calls back, and every client must be served.

use std::time::Duration;

use super::{CALLERS, Link, MILLISECOND, OLD_SERVERS_MAX, Workload};
use crate::{Verdict, Violation};

/// The mean number of calls in a round.
const ROUND_CALLS: u64 = 3;
/// During faults, a client that has waited this long tries another edge.
const EDGE_TIMEOUT: u64 = 700 * MILLISECOND;
/// The longest wait without faults. An operator may first have to correct a clock.
const STALL_MAX: u64 = 45_000 * MILLISECOND;

/// What the driver knows about the release of the tenant's shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Release {
    /// The features of a login tell it.
    #[default]
    Unknown,
    /// A shard has the rules of release 2, whatever the edges announce.
    Earlier,
    /// All shards have the rules of the model, so every edge must come to announce them.
    Current,
}

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The calls that are kept for later.
    reserve: u32,
    /// The other calls are made at the rate that would use them up in this time, so they thin out if it takes longer.
    horizon: u64,
    last_round: u64,
    holds_calls: bool,
    /// The last time at which there were faults.
    faulty_at: Option<u64>,
    pub(super) postpones_deletion: bool,
    pub(super) release: Release,
}

impl Workload {
    /// Spreads all calls but `reserve` over about `horizon`, while there are faults.
    #[doc(hidden)]
    pub fn spread_calls(&mut self, reserve: u32, horizon: Duration) {
        self.pace.reserve = reserve;
        self.pace.horizon = horizon.as_nanos() as u64;
    }

    #[doc(hidden)]
    pub fn set_calls_left(&mut self, calls: u32) {
        self.setup.calls = calls;
    }

    /// Sets whether the ordinary calls wait, because the faults pause.
    #[doc(hidden)]
    pub fn hold_calls(&mut self, holds: bool) {
        self.pace.holds_calls = holds;
    }

    /// Sets whether a deletion during the faults must still wait.
    #[doc(hidden)]
    pub fn postpone_deletion(&mut self, waits: bool) {
        self.pace.postpones_deletion = waits;
    }

    /// Sets whether the driver has operations left.
    #[doc(hidden)]
    pub fn await_operations(&mut self, awaits: bool) {
        self.setup.awaits_operations = awaits;
    }

    #[doc(hidden)]
    pub fn note_release(&mut self, release: Release) {
        self.pace.release = release;
    }

    /// Whether clients may call through an edge that has the features of release 2.
    pub(super) fn has_early_calls(&self) -> bool {
        self.generator.has_early_calls() || (self.setup.upgrades && self.pace.release == Release::Earlier)
    }

    pub(super) fn count_old_server(&mut self) {
        if self.is_calm && self.pace.release == Release::Unknown {
            self.old_servers += 1;
            if self.old_servers == OLD_SERVERS_MAX {
                self.excuse("shard-not-upgraded");
            }
        }
    }

    /// Whether a round is due. If so, the pause before the next one begins.
    pub(super) fn take_turn(&mut self, now: u64) -> bool {
        if self.is_calm {
            return self.setup.calls > 0;
        }
        if self.pace.holds_calls {
            return false;
        }

        let calls = u64::from(self.setup.calls.saturating_sub(self.pace.reserve));
        let is_due = calls > 0 && now >= self.pace.last_round + self.pace.horizon * ROUND_CALLS / calls;
        if is_due {
            self.pace.last_round = now;
        }
        is_due
    }

    /// Whether each client has been connected since the faults ended.
    pub(super) fn were_all_served(&self) -> bool {
        !self.is_calm || self.clients.iter().all(|client| Some(client.served_at) > self.pace.faulty_at)
    }

    /// Moves the clients that wait during faults, and fails if one waits too long afterwards.
    pub(super) fn check_progress(&mut self, now: u64) -> Verdict {
        let faulty_at = self.pace.faulty_at.filter(|_| self.is_calm).unwrap_or(now);
        self.pace.faulty_at = Some(faulty_at);

        for index in 0..CALLERS {
            let waited = now.saturating_sub(self.clients[index].served_at);
            let is_closed = matches!(self.clients[index].link, Link::Closed { .. });
            match self.awaited_by(index) {
                None => self.clients[index].served_at = now,
                Some(_) if !self.is_calm && is_closed => self.clients[index].served_at = now,
                Some(_) if !self.is_calm && waited > EDGE_TIMEOUT && self.may_move(index) => {
                    self.hang_up(index, now, None);
                }
                Some(what)
                    if waited.min(now.saturating_sub(faulty_at)) > STALL_MAX && !self.has_made_calls() =>
                {
                    return Err(Violation(format!("without faults, client {index} still waits for {what}")));
                }
                Some(_) => {}
            }
        }

        let is_visiting = self.visit.as_ref().is_some_and(|visit| visit.command().is_some());
        if is_visiting && !self.is_calm && now > self.began + EDGE_TIMEOUT {
            self.end_visit(now, None);
        }
        Ok(())
    }

    /// What keeps a client from making a call.
    fn awaited_by(&self, index: usize) -> Option<&'static str> {
        let client = &self.clients[index];
        let token = &client.login.token;
        match (&client.link, &client.attempt) {
            (Link::Closed { .. }, None) if self.deletion.is_some() => None,
            (Link::Closed { .. } | Link::Opening, _) => Some("its login"),
            (Link::Ready, Some(attempt)) => Some(attempt.call.method),
            (Link::Ready, None) => {
                let is_revoked = self.auditor.shards.latest().is_revoked(&token.subject, token.issued);
                (is_revoked && !self.setup.stateless.contains(&index))
                    .then_some("the end of its revoked token")
            }
        }
    }

    /// Leaving must neither end the scene, nor hide that an edge keeps the connection of a revoked token.
    fn may_move(&self, index: usize) -> bool {
        match (&self.clients[index].link, &self.clients[index].attempt) {
            (Link::Ready, Some(attempt)) => {
                self.setup.learns_executions || !attempt.call.is_write() || self.can_repeat(&attempt.call)
            }
            (Link::Ready, None) => self.setup.awaits_operations,
            _ => true,
        }
    }
}
