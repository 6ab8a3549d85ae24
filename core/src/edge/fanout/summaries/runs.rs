//! A room's recent *runs*: consecutive minor entries of the feed.
//!
//! Invariant: an entry joins a run only after its owner's subscriptions have passed it or are catching up. So any live
//! cursor may skip a run, and a reaction costs the same however many subscribers get counts.

use alloc::vec::Vec;

use crate::edge::cursors::{Owed, OwedTotals, Subscription, SubscriptionState};
use crate::wire::chat::MessageEvent;
use crate::wire::rooms::KIND_MEMBER;

/// A subscriber that needs an older run catches up from history.
const RUNS_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Runs {
    /// By ascending position.
    list: Vec<Run>,
    /// This many of the first runs no longer grow.
    closed: usize,
}

#[derive(Debug, Default)]
struct Run {
    epoch: u64,
    first: u64,
    last: u64,
    /// The sequence of its last change of a member, or zero.
    last_member: u64,
    messages: OwedTotals,
}

impl Runs {
    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(super) fn add(&mut self, entry: &MessageEvent<'_>) {
        // The feed repeats the start of an op after a change of replica.
        if self.list.last().is_some_and(|run| (run.epoch, run.last) >= (entry.epoch, entry.seq)) {
            return;
        }

        let continues =
            |run: &Run| run.epoch == entry.epoch && run.last + 1 == entry.seq && !run.messages.is_full();
        if !self.list[self.closed..].last().is_some_and(continues) {
            if self.list.len() == RUNS_MAX {
                self.list.remove(0);
                self.closed = self.closed.saturating_sub(1);
            }
            self.list.push(Run { epoch: entry.epoch, first: entry.seq, ..Run::default() });
        }

        let run = self.list.last_mut().expect("one was found or added");
        run.last = entry.seq;
        if let Some(owed) = Owed::of(entry) {
            run.messages.add(owed);
        } else if entry.kind == KIND_MEMBER {
            run.last_member = entry.seq;
        }
    }

    pub(super) fn close(&mut self) {
        self.closed = self.list.len();
    }

    pub(super) fn drop_closed(&mut self) {
        self.list.drain(..core::mem::take(&mut self.closed));
    }

    /// Moves a live cursor past the minor entries that it is at.
    pub(super) fn skip(&self, subscription: &mut Subscription) {
        let Subscription {
            summary: Some(cursor), state: SubscriptionState::Live, epoch, next, thread, ..
        } = subscription
        else {
            return;
        };

        let passed = self.list.partition_point(|run| (run.epoch, run.last) < (*epoch, *next));
        for run in &self.list[passed..] {
            if run.epoch != *epoch || run.first > *next {
                return;
            }

            for owed in run.messages.list.iter().filter(|owed| owed.last >= *next && owed.message >= *thread)
            {
                cursor.owe_totals(Owed { first: owed.first.max(*next), ..*owed });
            }
            if run.last_member >= *next && *thread == 0 {
                cursor.owe_members(*next);
            }
            *next = run.last + 1;
        }
    }
}
