//! The check that a subscriber's position still names the entry that it has received.
//!
//! Invariant: a subscription with an `Origin` opens only if its chain value matches or, without one, its entry is not
//! past a fork. Ops rise with sequence numbers, so a binary search finds the room's first entry past the fork.

use alloc::boxed::Box;

use super::{CATCH_UP, Subscription, SubscriptionState};
use crate::chat::chain;
use crate::edge::api::Refusal;
use crate::errors::ErrorCode;
use crate::wire::chat::{AnswerHead, MessageEvent};
use crate::wire::entry::Digest;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PositionCheck {
    seq: u64,
    chain: Option<Digest>,
    /// The lowest op at which the shard has forked since.
    fork: Option<u64>,
    /// The room has another chain value at `seq`, or ends before it.
    differs: bool,
    search: Option<Search>,
}

/// The entries from `low` to before `high` have yet to be compared with the fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Search {
    low: u64,
    high: u64,
    /// Those before `low` are known to be kept. Retention may have removed the evidence.
    is_kept_below: bool,
}

enum Step {
    /// The page is the subscription's first.
    Open,
    /// Read this entry.
    Probe(u64),
    /// Read the first page again.
    Reread,
    Refuse(Refusal),
}

impl PositionCheck {
    /// The check that a position needs, if any.
    pub(crate) fn new(seq: u64, chain: Option<Digest>, fork: Option<u64>) -> Option<Box<Self>> {
        let is_needed = seq > 0 && (chain.is_some() || fork.is_some());
        is_needed.then(|| Box::new(Self { seq, chain, fork, differs: false, search: None }))
    }

    /// Judges the page after the position. `next` is its first entry.
    fn on_page(&mut self, head: &AnswerHead, next: Option<MessageEvent<'_>>) -> Step {
        self.differs = head.head < self.seq;
        if let Some(given) = self.chain.filter(|_| head.error.is_none()) {
            self.differs = match next {
                Some(next) => chain::next(given, &next) != next.chain,
                None if head.head == self.seq => given != head.chain,
                None => return Step::Reread,
            };
            if !self.differs {
                return Step::Open;
            }
        }
        if self.fork.is_none() {
            return if self.differs { Step::Refuse(ErrorCode::PositionDiverged.into()) } else { Step::Open };
        }
        // Most positions are kept, so the search begins with the last candidate.
        let last = self.seq.max(head.first).min(head.head);
        self.continue_search(Search { low: head.first, high: last + 1, is_kept_below: head.first <= 1 }, last)
    }

    fn on_probe(&mut self, mut search: Search, entry: Option<MessageEvent<'_>>) -> Step {
        // Retention has overtaken the search.
        let Some(entry) = entry else { return Step::Reread };
        if Some(entry.op) <= self.fork {
            (search.low, search.is_kept_below) = (entry.seq + 1, true);
        } else {
            search.high = entry.seq;
        }
        self.continue_search(search, search.low.midpoint(search.high))
    }

    fn continue_search(&mut self, search: Search, probe: u64) -> Step {
        if search.low < search.high {
            self.search = Some(search);
            Step::Probe(probe)
        } else if search.is_kept_below && search.low <= self.seq {
            Step::Refuse(Refusal::at(ErrorCode::PositionRetracted, search.low))
        } else if search.is_kept_below && !self.differs {
            self.fork = None;
            Step::Reread
        } else {
            Step::Refuse(ErrorCode::PositionDiverged.into())
        }
    }
}

impl Subscription {
    /// Passes a page to the check, if there is one. Returns false if the check needs another page first.
    pub(crate) fn check_position<'a>(
        &mut self,
        head: &AnswerHead,
        first_entry: impl FnOnce() -> Option<MessageEvent<'a>>,
    ) -> Result<bool, Refusal> {
        let Some(mut check) = self.check.take() else { return Ok(true) };
        let SubscriptionState::Opening { id, epoch, .. } = self.state else { return Ok(true) };
        let is_readable =
            matches!(head.error, None | Some(ErrorCode::PositionGone | ErrorCode::PositionAhead));
        let step = match check.search.take() {
            _ if !is_readable => return Ok(true),
            _ if epoch != 0 && epoch != head.epoch => Step::Refuse(ErrorCode::EpochMismatch.into()),
            Some(search) => check.on_probe(search, first_entry()),
            None => check.on_page(head, first_entry()),
        };
        let (next, limit) = match step {
            Step::Open => return Ok(true),
            Step::Probe(seq) => (seq, 1),
            Step::Reread => (check.seq.saturating_add(1), CATCH_UP),
            Step::Refuse(refusal) => return Err(refusal),
        };
        self.state = SubscriptionState::Opening { id, epoch: head.epoch, limit };
        (self.next, self.asked, self.check) = (next, false, Some(check));
        Ok(false)
    }
}
