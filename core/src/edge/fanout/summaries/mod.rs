//! Summaries: what a subscription with `"reactions":"counts"` gets in place of other users' minor entries.
//!
//! Invariant: totals are the shard's own, as of a sequence that the subscriber has passed, and no erasure lies between
//! that sequence and its position. So they show nothing that the subscriber may not read.
//!
//! A room works in *rounds*: it reads the totals of the changed messages once, and then visits its subscribers.

mod push;
mod rounds;
mod runs;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use self::rounds::Round;
use self::runs::Runs;
use super::Fanout;
use super::delivery::concerns;
use super::rooms::{Room, Rooms};
use crate::edge::codec::{Encoding, Format};
use crate::edge::connections::Connection;
use crate::edge::cursors::{Owed, OwedTotals, Recount, Subscription, is_minor, owner_of};
use crate::edge::upstream::Answer;
use crate::errors::ErrorCode;
use crate::types::{ConnectionId, Instant};
use crate::wire::chat::{KIND_ERASURE, MessageEvent};
use crate::wire::global::Entry;
use crate::wire::people::Badge;
use crate::wire::rooms::Membership;

/// Stands for the user of a subscriber that gets all entries. No fingerprint is zero.
const PLAIN: u64 = 0;

/// The timers of all rooms' rounds.
#[derive(Debug, Default)]
pub(super) struct SummaryTimers {
    due: BTreeSet<(Instant, usize)>,
    /// The number of rounds that have begun.
    rounds: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct RoomPosition {
    epoch: u64,
    seq: u64,
}

/// The state of a room in which some subscriber gets summaries.
#[derive(Debug, Default)]
pub(super) struct Summaries {
    /// All subscribers, each with its user's fingerprint or [`PLAIN`].
    subscribers: BTreeSet<(u64, ConnectionId)>,
    runs: Runs,
    /// The messages to read next. It may lose some, because each round collects what its subscribers still lack.
    wanted: OwedTotals,
    /// Some subscriber may need another round.
    is_owing: bool,
    /// The last entry on the feed or in a subscriber's page.
    reached: RoomPosition,
    last_erasure: RoomPosition,
    /// The last entry that is not minor.
    last_event: RoomPosition,
    round: Option<Round>,
    paused_until: Instant,
    /// The time of its timer.
    due: Option<Instant>,
}

impl Summaries {
    fn subscribers_of(&self, user: u64) -> impl Iterator<Item = ConnectionId> {
        self.subscribers.range((user, ConnectionId(0))..=(user, ConnectionId(u64::MAX))).map(|(_, it)| *it)
    }

    fn see(&mut self, entry: &MessageEvent<'_>) {
        let position = RoomPosition { epoch: entry.epoch, seq: entry.seq };
        self.reached = self.reached.max(position);
        if entry.kind == KIND_ERASURE {
            self.last_erasure = self.last_erasure.max(position);
        }

        if !is_minor(entry) {
            self.last_event = self.last_event.max(position);
        } else if let Some(owed) = Owed::of(entry) {
            self.wanted.add(owed);
        }
    }
}

impl Room {
    /// Moves a live subscription past the entries that its summaries replace. Call it before comparing its cursor.
    #[inline]
    pub(super) fn skip_minor(&self, subscription: &mut Subscription) {
        if let Some(summaries) = &self.summaries {
            summaries.runs.skip(subscription);
        }
    }
}

/// The `counted` in the id of a subscriber's next server-sent event. A frame with one cannot be shared.
#[inline]
pub(super) fn counted_in_id(subscription: &Subscription, format: Format) -> Option<u64> {
    subscription.counted().filter(|_| format.encoding == Encoding::EventStream)
}

impl Rooms {
    fn summaries_mut(&mut self, at: usize) -> Option<&mut Summaries> {
        self.get_mut(at)?.summaries.as_deref_mut()
    }

    /// Records a subscriber of the room. `user` is its cursor's, if it gets summaries.
    pub(super) fn enter_summaries(&mut self, at: usize, connection: ConnectionId, user: Option<u64>) {
        let room = self.get_mut(at).expect("it has a subscriber");
        if user.is_some() && room.summaries.is_none() {
            let summaries = room.summaries.get_or_insert_default();
            for &other in room.subscribers.iter().filter(|other| **other != connection) {
                summaries.subscribers.insert((PLAIN, other));
            }
        }

        if let Some(summaries) = &mut room.summaries {
            summaries.subscribers.insert((user.unwrap_or(PLAIN), connection));
        }
    }

    pub(super) fn leave_summaries(&mut self, at: usize, connection: ConnectionId, user: Option<u64>) {
        if let Some(summaries) = self.summaries_mut(at) {
            let was_listed = summaries.subscribers.remove(&(user.unwrap_or(PLAIN), connection));
            assert!(was_listed, "every subscriber is listed under its user");
        }
    }

    /// Whether a client may get a member's `room_changed` now, in which case it counts as sent.
    pub(super) fn admit_room_changed(
        &self,
        client: &mut Connection,
        name: &str,
        state: Membership,
        badge: Badge,
        now: Instant,
    ) -> bool {
        let Some(at) = client.user().and_then(|user| self.find(user.tenant, name)) else { return true };
        let Some(summaries) = self.get(at).and_then(|room| room.summaries.as_ref()) else { return true };

        let cursor = client.subscription(at).and_then(|subscription| subscription.summary.as_mut());
        cursor.is_none_or(|cursor| cursor.inbox.admit(state, badge, summaries.last_event.seq, now))
    }
}

impl Fanout<'_> {
    /// Notes consecutive entries of the feed, of which all or none are minor. Returns whether it has delivered them to all
    /// subscribers that get them.
    pub(super) fn summarize(&mut self, at: usize, entries: &[Entry<'_>], op: u64) -> bool {
        let summaries = self.rooms.summaries_mut(at).expect("a subscriber has asked for them");
        entries.iter().for_each(|entry| summaries.see(entry));

        let is_delivered = is_minor(&entries[0]) && self.deliver_minor(at, entries, op);
        self.rooms.schedule_summaries(at);
        is_delivered
    }

    /// Returns false if the subscribers without summaries are so many that they need a pass.
    fn deliver_minor(&mut self, at: usize, entries: &[Entry<'_>], op: u64) -> bool {
        let mut recipients = Vec::new();
        for entry in entries {
            if let Some(owner) = owner_of(entry) {
                recipients.extend(self.rooms.summaries_mut(at).expect("found").subscribers_of(owner));
                self.deliver_early(at, &recipients, core::slice::from_ref(entry), op);
                recipients.clear();
            }
            self.rooms.summaries_mut(at).expect("found").runs.add(entry);
        }

        let few = self.env.slicing.size;
        recipients.extend(self.rooms.summaries_mut(at).expect("found").subscribers_of(PLAIN).take(few + 1));
        if recipients.len() > few {
            return false;
        }

        self.deliver_early(at, &recipients, entries, op);
        true
    }

    /// Notes a page that a subscriber has passed.
    pub(super) fn summarize_page(&mut self, connection: ConnectionId, at: usize, page: &Answer<'_>) {
        let subscription = self.connections.subscription(connection, at);
        let Some(cursor) = subscription.and_then(|it| it.summary.as_ref()) else { return };
        let summaries = self.rooms.summaries_mut(at).expect("a subscriber gets them");

        page.entries().for_each(|entry| summaries.see(&entry));
        summaries.is_owing |= cursor.uncounted_from.is_some();
        self.rooms.schedule_summaries(at);
    }

    /// Handles a page of a subscription's recount. Returns false if it has none, or if the page ends the subscription.
    pub(super) fn on_recount_page(&mut self, connection: ConnectionId, at: usize, page: &Answer<'_>) -> bool {
        let Some(subscription) = self.connections.subscription(connection, at) else { return false };
        let Some(Recount { mut next, last }) = subscription.recount() else { return false };
        if page.head.epoch != subscription.epoch
            || !matches!(page.head.error, None | Some(ErrorCode::PositionGone))
        {
            return false;
        }

        for entry in page.entries().take_while(|entry| entry.seq <= last) {
            if concerns(subscription.thread, &entry) {
                subscription.admit(&entry);
            }
            next = entry.seq + 1;
        }

        let cursor = subscription.summary.as_mut().expect("it has a recount");
        if next < page.head.first {
            // The message of an expired reaction has expired too, but a change of a member outlives its entry.
            cursor.members_changed = true;
            next = page.head.first;
        }
        cursor.recount = (next <= last).then_some(Recount { next, last });

        self.summarize_page(connection, at, page);
        self.connections.touch(connection);
        true
    }
}
