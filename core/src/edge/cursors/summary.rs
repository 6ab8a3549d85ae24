//! What a subscription with `"reactions":"counts"` has passed, and has not yet been sent in a summary.
//!
//! Invariant: every *minor* entry (a reaction or a change of a member) that the cursor has passed is either covered by
//! a summary that was sent, or is at or after `uncounted_from`.

use alloc::vec::Vec;

use super::Subscription;
use super::pace::{Allowance, InboxPace};
use crate::edge::api::{Push, ShardOp};
use crate::types::Instant;
use crate::wire::chat::MessageEvent;
use crate::wire::rooms::{KIND_MEMBER, KIND_REACTION, Texts, fingerprint};

/// Maximum messages that wait for their totals.
const OWED_MAX: usize = 256;
/// Maximum entries before its position that a resumed subscription reads again.
const RECOUNT_MAX: u64 = 8_192;

pub(crate) fn is_minor(entry: &MessageEvent<'_>) -> bool {
    matches!(entry.kind, KIND_REACTION | KIND_MEMBER)
}

/// The fingerprint of the user who gets a minor entry as an event.
pub(crate) fn owner_of(entry: &MessageEvent<'_>) -> Option<u64> {
    match entry.kind {
        KIND_REACTION => Some(fingerprint(entry.author)),
        _ => Texts::of(entry.body).user.as_deref().map(fingerprint),
    }
}

/// A message whose totals have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owed {
    pub(crate) message: u64,
    /// Bounds for the sequences of the reactions that have changed them.
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The sequence of the subscriber's own last reaction, or zero.
    pub(crate) own: u64,
}

impl Owed {
    pub(crate) fn of(entry: &MessageEvent<'_>) -> Option<Self> {
        let owed = Self { message: entry.parent, first: entry.seq, last: entry.seq, own: 0 };
        (entry.kind == KIND_REACTION && entry.parent > 0).then_some(owed)
    }
}

/// A bounded set of messages whose totals have changed. It keeps the newest, which clients are most likely to show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OwedTotals {
    /// By ascending message.
    pub(crate) list: Vec<Owed>,
    /// The newest message that was dropped, or zero.
    pub(crate) stale: u64,
}

impl OwedTotals {
    pub(crate) fn is_full(&self) -> bool {
        self.list.len() == OWED_MAX
    }

    pub(crate) fn find(&self, message: u64) -> Result<usize, usize> {
        self.list.binary_search_by_key(&message, |owed| owed.message)
    }

    pub(crate) fn add(&mut self, new: Owed) {
        match self.find(new.message) {
            Ok(index) => {
                let old = &mut self.list[index];
                old.first = old.first.min(new.first);
                old.last = old.last.max(new.last);
                old.own = old.own.max(new.own);
            }
            Err(index) => self.list.insert(index, new),
        }

        if self.list.len() > OWED_MAX {
            self.stale = self.stale.max(self.list.remove(0).message);
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SummaryCursor {
    /// The fingerprint of the subscriber's name.
    pub(crate) user: u64,
    /// The first sequence that still needs a summary.
    pub(crate) uncounted_from: Option<u64>,
    pub(crate) owed: OwedTotals,
    pub(crate) members_changed: bool,
    pub(crate) recount: Option<Recount>,
    /// No summary without totals is sent before this time.
    pub(crate) quiet_until: Instant,
    pub(crate) signals: Allowance,
    pub(crate) markers: Allowance,
    pub(crate) inbox: InboxPace,
}

/// The entries that an earlier subscription has passed without their summary. They are read again, and not delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Recount {
    pub(crate) next: u64,
    pub(crate) last: u64,
}

impl SummaryCursor {
    /// The cursor of a client that has the events up to `position`, and the summaries up to `counted`.
    pub(crate) fn new(user: &str, position: u64, counted: u64) -> Self {
        let mut cursor = Self { user: fingerprint(user), ..Self::default() };
        if counted >= position {
            return cursor;
        }

        let unread = position.saturating_sub(RECOUNT_MAX);
        if counted < unread {
            cursor.owed.stale = unread;
            cursor.members_changed = true;
        }
        cursor.uncounted_from = Some(counted + 1);
        cursor.recount = Some(Recount { next: counted.max(unread) + 1, last: position });
        cursor
    }

    pub(crate) fn owe_totals(&mut self, owed: Owed) {
        self.owed.add(owed);
        self.owe_from(owed.first);
    }

    pub(crate) fn owe_members(&mut self, seq: u64) {
        self.members_changed = true;
        self.owe_from(seq);
    }

    fn owe_from(&mut self, seq: u64) {
        self.uncounted_from = Some(self.uncounted_from.map_or(seq, |from| from.min(seq)));
    }

    /// Notes a minor entry. Returns whether it is the subscriber's own.
    fn note(&mut self, entry: &MessageEvent<'_>) -> bool {
        let is_own = owner_of(entry) == Some(self.user);
        if let Some(owed) = Owed::of(entry) {
            self.owe_totals(Owed { own: if is_own { entry.seq } else { 0 }, ..owed });
        } else if entry.kind == KIND_MEMBER && !is_own {
            self.owe_members(entry.seq);
        }
        is_own
    }
}

impl Subscription {
    /// Notes an entry for the next summary. Returns whether it is sent as an event. Repeating the call changes nothing.
    #[inline]
    pub(crate) fn admit(&mut self, entry: &MessageEvent<'_>) -> bool {
        self.summary.as_mut().is_none_or(|cursor| !is_minor(entry) || cursor.note(entry))
    }

    /// The `counted` with which the client would have to resume, unless that is its position.
    #[inline]
    pub(crate) fn counted(&self) -> Option<u64> {
        Some(self.summary.as_ref()?.uncounted_from? - 1)
    }

    /// An op that includes every entry that the cursor has passed, if the feed has reached `feed_op`.
    pub(crate) fn passed_op(&self, feed_op: u64) -> ShardOp {
        ShardOp(self.shard, self.confirmed.max(feed_op))
    }

    pub(crate) fn live_push(&self, feed_op: u64) -> Push<'static> {
        Push::Live { seq: self.next - 1, at: self.summary.is_some().then(|| self.passed_op(feed_op)) }
    }

    /// The entries that an open subscription reads before it continues at `next`.
    pub(crate) fn recount(&self) -> Option<Recount> {
        self.summary.as_ref()?.recount.filter(|_| self.is_open())
    }
}
