//! Deferred acknowledgements. A busy shard's spare backups acknowledge only every few entries, which saves a signature
//! and a verification for each.
//!
//! Invariant: only the acknowledgement is deferred, never the write. One that the quorum turns out to need is at most
//! `spare_ack` late, and the following ones are not deferred.
//!
//! The primaries of this view and the next ones form the usual quorum. The other voters are spare.

use crate::machine::Machine;
use crate::types::Instant;
use crate::vsr::replica::{Replica, Timer};

/// A backup that has not acknowledged for this multiple of `spare_ack` defers nothing.
const PERIOD: u32 = 8;
/// The least number of acknowledgements that are sent at once after the quorum needed a deferred one.
const PROMPT_MIN: u32 = 8;
/// The number of prompt acknowledgements doubles each time that the quorum needs a deferred one, up to this.
const PROMPT_MAX: u32 = 4096;

#[derive(Debug, Default)]
pub(super) struct Deferral {
    /// When the last acknowledgement was sent.
    sent_at: Instant,
    awaited: Option<Awaited>,
    /// How many more acknowledgements are sent at once.
    prompt: u32,
    /// The value from which `prompt` last started. It decays while entries commit without this backup.
    backoff: u32,
}

/// The oldest deferred op that is not known to be committed.
#[derive(Debug)]
struct Awaited {
    op: u64,
    durable_at: Instant,
}

impl<M: Machine> Replica<M> {
    fn is_spare(&self) -> bool {
        let usual = self.view..self.view + u64::from(self.members.quorums().replication);
        self.members.is_voter(self.me) && usual.into_iter().all(|view| self.primary_of(view) != self.me)
    }

    /// Returns whether the acknowledgement of `through` can wait. If so, a timer causes the turn that decides again.
    pub(super) fn defer_ack(&mut self, through: u64) -> bool {
        debug_assert!(through > self.acks.acknowledged(), "there is something new to acknowledge");
        let now = self.now.mono;
        let wait = self.protocol_timeouts.spare_ack;
        let period_end = self.acks.deferral.sent_at.after(wait * PERIOD);
        // The primary must still count this backup as caught up.
        let is_near = through - self.acks.acknowledged() <= u64::from(self.config.pipeline) / 2;
        if now >= period_end || !is_near || self.acks.deferral.prompt > 0 || !self.is_spare() {
            return false;
        }

        let Deferral { awaited, prompt, backoff, .. } = &mut self.acks.deferral;
        if awaited.take_if(|awaited| awaited.op <= self.commit_max).is_some() {
            *backoff -= *backoff / 16;
        }

        let due = if through > self.commit_max {
            awaited.get_or_insert(Awaited { op: through, durable_at: now }).durable_at.after(wait)
        } else {
            period_end
        };
        if now >= due {
            // The usual quorum has not committed the op in time, so it needs this backup.
            *backoff = (2 * *backoff).clamp(PROMPT_MIN, PROMPT_MAX);
            *prompt = *backoff;
            return false;
        }

        // A backup has no other use for this timer.
        self.timers.set(Timer::Resend, due.min(period_end));
        true
    }

    /// Records that an acknowledgement is being sent.
    pub(super) fn end_deferral(&mut self) {
        let deferral = &mut self.acks.deferral;
        deferral.sent_at = self.now.mono;
        deferral.awaited = None;
        deferral.prompt = deferral.prompt.saturating_sub(1);
        self.timers.clear(Timer::Resend);
    }
}
