//! The last messages of rooms with subscribers or connected members, from which the edge counts for a read marker.
//!
//! Invariant: a room's *trail* covers consecutive entries of one room on one shard. Anything else begins a new trail.

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use super::inbox::Inboxes;
use super::rooms::Rooms;
use crate::edge::upstream::Upstream;
use crate::types::ShardId;
use crate::wire::filter::FilterKey;
use crate::wire::rooms::{FeedCounts, ShardEvent, Subject, fingerprint};

/// The most messages that one marker visits.
const VISITS_MAX: usize = 8192;

/// The messages of all trails, in the order of their arrival. They are numbered from 1.
#[derive(Debug)]
pub(super) struct RecentMessages {
    messages: VecDeque<RecentMessage>,
    dropped: u64,
    capacity: usize,
}

impl Default for RecentMessages {
    fn default() -> Self {
        Self { messages: VecDeque::new(), dropped: 0, capacity: 32 * 1024 }
    }
}

#[derive(Debug)]
struct RecentMessage {
    /// The fingerprint of the author's name.
    author: u64,
    previous: MessageLink,
}

/// A message of a trail. Its sequence is zero if there is none.
#[derive(Clone, Copy, Debug, Default)]
struct MessageLink {
    number: u64,
    seq: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Trail {
    shard: ShardId,
    /// Every message after this sequence is linked.
    first: u64,
    head: u64,
    /// The number of messages up to `head`.
    ordinal: u64,
    /// The op of the entry at `head`.
    op: u64,
    newest: MessageLink,
}

impl RecentMessages {
    /// Returns the message's number.
    fn push(&mut self, message: RecentMessage) -> u64 {
        if self.messages.len() >= self.capacity {
            self.messages.pop_front();
            self.dropped += 1;
        }
        self.messages.push_back(message);
        self.dropped + self.messages.len() as u64
    }

    fn get(&self, number: u64) -> Option<&RecentMessage> {
        self.messages.get(number.checked_sub(self.dropped + 1)? as usize)
    }
}

impl Rooms {
    pub(crate) fn set_recent_messages_max(&mut self, messages: usize) {
        self.recent.capacity = messages.max(1);
    }

    /// The counts for a marker within its room's trail, and an op at which that room existed.
    pub(crate) fn feed_counts(
        &self,
        inboxes: &Inboxes,
        shard: ShardId,
        subject: Subject<'_>,
        seq: u64,
    ) -> Option<(FeedCounts, u64)> {
        let subscribed = self.find(subject.tenant, subject.room).and_then(|at| self.get(at)?.trail);
        let trail = subscribed.or_else(|| inboxes.trail(subject.tenant, subject.room))?;
        if trail.shard != shard || !(trail.first..=trail.head).contains(&seq) {
            return None;
        }

        let mut counts = FeedCounts { ordinal: trail.ordinal, entries: trail.head - seq, own: 0 };
        let mut link = trail.newest;
        let mut user = None;
        for _ in 0..=VISITS_MAX {
            if link.seq <= seq {
                return Some((counts, trail.op));
            }

            let message = self.recent.get(link.number)?;
            counts.ordinal -= 1;
            counts.own += u64::from(message.author == *user.get_or_insert_with(|| fingerprint(subject.user)));
            link = message.previous;
        }
        None
    }

    pub(crate) fn extend_trail(
        &mut self,
        inboxes: &mut Inboxes,
        upstream: &mut Upstream,
        event: &ShardEvent<'_>,
        op: u64,
    ) {
        let (tenant, room) = match *event {
            // It reports an erasure, and not an entry.
            ShardEvent::Activity { author: "", .. } => return,
            ShardEvent::Activity { tenant, room, .. } | ShardEvent::Deleted { tenant, room, .. } => {
                (tenant, room)
            }
            _ => return,
        };
        let shard = upstream.id;
        let at = self.find_on(shard, tenant, room);
        let watched = inboxes.trail_mut(tenant, room);
        if at.is_none() && watched.is_none() {
            return;
        }

        let earlier = at.and_then(|at| self.get_mut(at)?.trail.take());
        let earlier = earlier.or_else(|| watched.as_ref()?.as_deref().copied());
        let ShardEvent::Activity { author, state, .. } = *event else {
            if let Some(watched) = watched {
                *watched = None;
            }
            return;
        };

        let head = state.head;
        let mut trail =
            Trail { shard, first: head, head, ordinal: state.ordinal, op, newest: MessageLink::default() };
        // The ops that the feed has skipped may have replaced the room.
        if let Some(earlier) = earlier.filter(|it| it.shard == shard && it.op > upstream.feed.jumped_to())
            && head.checked_sub(earlier.head) == Some(1)
            && let Some(messages @ (0 | 1)) = trail.ordinal.checked_sub(earlier.ordinal)
        {
            trail.first = earlier.first;
            trail.newest = earlier.newest;
            if messages == 1 {
                let message = RecentMessage { author: fingerprint(author), previous: earlier.newest };
                trail.newest = MessageLink { number: self.recent.push(message), seq: head };
            }
        }

        if let Some(at) = at {
            self.get_mut(at).expect("found").trail = Some(trail);
        }
        match watched {
            Some(Some(kept)) => **kept = trail,
            // Until its filter has the room, the feed may leave out a deletion.
            Some(empty) if upstream.interest.want(FilterKey::room(tenant, room)).is_some() => {
                *empty = Some(Box::new(trail));
            }
            _ => {}
        }
    }
}
