//! A client's positions in its rooms. They are records that its connection stores and `fanout` advances.

mod listing;
mod pace;
mod pages;
mod position;
mod summary;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::num::NonZeroU64;

use self::listing::Listing;
pub(crate) use self::pace::{Allowance, QUIET_PAUSE};
use self::pages::CountedPages;
pub(crate) use self::position::PositionCheck;
pub(crate) use self::summary::{Owed, OwedTotals, Recount, SummaryCursor, is_minor, owner_of};
use crate::edge::api::PresenceMode;
use crate::types::{Instant, ShardId};

/// Messages per page while catching up.
pub(crate) const CATCH_UP: u32 = 100;

#[derive(Debug, Default)]
pub(crate) struct Cursors {
    pub(crate) subscriptions: Vec<Subscription>,
    /// The subscription to consider first for the next page, for round-robin fairness.
    pub(crate) reads_next: usize,
    /// A subscription's presence cursor may be behind its room.
    pub(crate) lags_presence: bool,
    pub(crate) pages: CountedPages,
    pub(crate) listing: Listing,
}

impl Cursors {
    pub(crate) fn of(&self, room: usize) -> Option<&Subscription> {
        self.subscriptions.iter().find(|subscription| subscription.room == room)
    }

    /// The subscription on a shard whose next page should be requested.
    pub(crate) fn next_to_read(&self, shard: ShardId) -> Option<usize> {
        let wants = |one: &Subscription| one.shard == shard && one.wants_page();
        let later = self.subscriptions.iter().skip(self.reads_next).position(wants);
        let later = later.map(|index| self.reads_next + index);
        later.or_else(|| self.subscriptions.iter().position(wants))
    }
}

/// A client's cursor in a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Subscription {
    /// Index of the room.
    pub(crate) room: usize,
    pub(crate) shard: ShardId,
    /// Position of the connection in the room's list of subscribers.
    pub(crate) slot: usize,
    /// The next sequence to deliver.
    pub(crate) next: u64,
    pub(crate) state: SubscriptionState,
    /// When it last became live.
    pub(crate) live_since: Instant,
    /// A read of its next page is in flight.
    pub(crate) asked: bool,
    pub(crate) presence: PresenceCursor,
    /// The version of the next read marker to send, if it wants them.
    pub(crate) markers: Option<NonZeroU64>,
    /// Present if it gets summaries in place of other users' minor entries.
    pub(crate) summary: Option<Box<SummaryCursor>>,
    /// The room's epoch, once it is open.
    pub(crate) epoch: u64,
    /// The op of its last page, at which the shard allowed the user to read the room.
    pub(crate) confirmed: u64,
    /// The parent of the only thread that it follows, or zero.
    pub(crate) thread: u64,
    /// What must be checked before it opens.
    pub(crate) check: Option<Box<PositionCheck>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SubscriptionState {
    /// Waiting for the first page, of at most `limit` messages. `id` is the command to answer. `epoch` is the
    /// room epoch that the client expects, or zero for any.
    Opening { id: u64, epoch: u64, limit: u32 },
    /// Reading from history until the cursor reaches the live stream.
    CatchingUp,
    /// Receiving the live stream.
    Live,
}

impl Subscription {
    pub(crate) fn wants_page(&self) -> bool {
        !self.asked && self.state != SubscriptionState::Live
    }

    /// Whether the `subscribe` command has been answered.
    pub(crate) fn is_open(&self) -> bool {
        !matches!(self.state, SubscriptionState::Opening { .. })
    }
}

/// A subscription's position in its room's presence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PresenceCursor {
    pub(crate) version: u64,
    pub(crate) mode: PresenceMode,
    /// The user does not see the room.
    pub(crate) is_background: bool,
    /// The last count sent, while the subscription receives only counts.
    pub(crate) count: Option<u32>,
}
