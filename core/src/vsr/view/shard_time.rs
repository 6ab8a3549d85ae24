//! The times of a new entry, and the way back for a shard whose time is ahead.
//!
//! Invariant: timestamps always increase (I18). The *shard's time*, by which its rules are applied, goes back only at a
//! reset. From then until it has passed the last timestamp, each entry carries it separately.

use core::time::Duration;

use crate::clock::{AHEAD_MAX, ClockState, Standing};
use crate::machine::Machine;
use crate::types::Now;
use crate::types::ShardId;
use crate::vsr::replica::Replica;
use crate::wire::entry::EntryHeader;
use crate::wire::rules::Rules;

impl<M: Machine> Replica<M> {
    /// Takes what the node knows about the time of this turn.
    pub(crate) fn set_clock(&mut self, now: Now, state: ClockState) {
        self.now = now;
        self.clock.node = state;

        // A reset needs an entry, and an idle shard would not prepare one.
        if state.resets_shards
            && self.is_primary()
            && self.journal.header(self.journal.head).is_some_and(|head| self.resets_after(head))
        {
            self.enqueue_noop();
        }
    }

    /// How far the shard's time is ahead of the node's, if that is more than [`AHEAD_MAX`].
    #[must_use]
    pub fn time_ahead(&self) -> Option<Duration> {
        let is_known = !matches!(self.clock.node.standing, Standing::Checking | Standing::Disputed);
        self.lead_of(self.applied.header()).filter(|_| is_known)
    }

    /// The shard's time at the last executed op, in Unix nanoseconds.
    pub(crate) fn shard_time(&self) -> u64 {
        self.applied.header().shard_time()
    }

    fn lead_of(&self, entry: &EntryHeader) -> Option<Duration> {
        let lead = Duration::from_nanos(entry.shard_time().saturating_sub(self.now.wall.0));
        (lead > AHEAD_MAX).then_some(lead)
    }

    fn resets_after(&self, head: &EntryHeader) -> bool {
        self.clock.node.resets_shards
            && Rules::of(head.release.get()).time_resets
            && self.lead_of(head).is_some()
    }

    /// Whether the next entry must wait, because it would move the time far by a system clock that is not checked yet.
    pub(in crate::vsr) fn awaits_clock_check(&self) -> bool {
        let is_far = |head: &EntryHeader| {
            Duration::from_nanos(head.shard_time().abs_diff(self.now.wall.0)) > AHEAD_MAX
        };
        self.clock.node.standing == Standing::Checking
            && self.journal.header(self.journal.head).is_some_and(is_far)
    }

    /// Sets the times of the entry after `head`. Its timestamp is at least `earliest`.
    pub(in crate::vsr) fn date(&mut self, header: &mut EntryHeader, head: &EntryHeader, earliest: u64) {
        let time = if self.resets_after(head) {
            self.clock.note(self.now.wall.0, self.now.mono);
            self.now.wall.0
        } else {
            self.timestamp(head.reset_time().unwrap_or(earliest))
        };

        header.timestamp = time.max(earliest).into();
        header.set_reset_time((time < earliest).then_some(time));
    }

    /// Gives the state machine the origin and the times of the entry that it is about to execute.
    pub(in crate::vsr) fn pass_time(&mut self, header: &EntryHeader) {
        self.machine.set_origin(ShardId(header.shard.get()), header.op.get());
        self.machine.set_view(header.view.get());
        self.machine.set_time(header.timestamp.get(), header.reset_time());

        let before = self.applied.header().shard_time();
        if let Some(time) = header.reset_time().filter(|time| *time < before) {
            self.machine.time_went_back(before, time, &mut self.scratch.feed);
        }
    }
}
