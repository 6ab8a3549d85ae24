//! The feed: the edge's cursor over its shard's stream of committed ops.
//!
//! Invariant: the cursor advances without skipping an op, or the gap is detected (H51). A frame that does not
//! continue from the cursor is discarded, and the edge sends a new follow request for the first missing op.
//!
//! An idle shard and a hung replica are both silent. The pongs that all replicas send at each renewal
//! distinguish them: a pong reports the replica's last executed op, and is sent after that op's feed frames.

use core::time::Duration;

use crate::edge::config::EdgeTimeouts;
use crate::types::{Instant, ReplicaId};
use crate::wire::flags::committed::{PARTIAL, RESET};
use crate::wire::frame::Frame;

/// Maximum follow requests per renewal interval before the edge skips to the present and reads the gap from
/// history. Each request resends everything missing, up to 48 frames. On a link that reorders frames only the
/// first few are usable, so the requests would otherwise multiply. See `core/tests/edge/reordering.rs`.
const FOLLOW_REQUESTS_MAX: u32 = 8;
/// How long the edge stays away from its preferred replica after leaving it.
const RETURN_AFTER: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(crate) struct Feed {
    timeouts: EdgeTimeouts,
    pub(super) replica: ReplicaId,
    pub(super) nonce: u128,
    /// Each renewal tells the replica, which then learns of commits sooner.
    pub(super) has_subscribers: bool,
    /// The last op received completely. Zero before the first frame.
    pub(super) cursor: u64,
    /// The cursor after its last jump. The edge may have missed ops up to this one.
    pub(super) jumped_to: u64,
    /// Number of parts received of the next op.
    parts: u64,
    /// When the followed replica last sent anything.
    heard: Instant,
    /// When the oldest unanswered follow request was sent. `None` once the stream has started.
    owed: Option<Instant>,
    /// When the cursor last moved or a follow request was made.
    moved: Instant,
    ahead: Option<Ahead>,
    /// Follow requests since the last renewal.
    requests: u32,
    /// A new follow request is needed, for example after a gap. Frames of the old one will be ignored.
    pub(super) follow_due: bool,
    /// The next replica that answers a ping is followed.
    is_choosing: bool,
    /// The replica to follow while it keeps up, and the earliest time to return to it.
    pub(super) preferred: Option<(ReplicaId, Instant)>,
    /// The cursor when that replica last answered, and the time.
    preferred_seen: (u64, Instant),
    /// The shard has mirrors. One that keeps up is still a little behind the other region's feed.
    pub(super) spans_regions: bool,
}

/// Evidence that another replica had executed ops beyond the cursor when it was pinged.
#[derive(Clone, Copy, Debug)]
struct Ahead {
    replica: ReplicaId,
    op: u64,
    asked: Instant,
}

/// The classification of a feed frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FeedStep {
    /// The frame continues the stream: deliver its events.
    Take,
    /// The cursor jumped ahead. The skipped ops must be read from history.
    Reset,
    /// A duplicate, or a frame of an earlier follow request.
    Old,
    /// An earlier frame is missing.
    Gap,
}

impl Feed {
    pub(crate) fn new(timeouts: EdgeTimeouts, now: Instant) -> Self {
        Self { timeouts, heard: now, moved: now, follow_due: true, ..Self::default() }
    }

    /// Follows `meanwhile` until a replica answers a ping. The first to answer is up, and probably the nearest.
    pub(super) fn follow_first_to_answer(&mut self, meanwhile: ReplicaId) {
        (self.replica, self.is_choosing) = (meanwhile, true);
    }

    /// The op at which a follow request starts. Zero means now; missed messages are then read from history.
    pub(super) fn wanted(&self) -> u64 {
        if self.cursor == 0 || self.requests >= FOLLOW_REQUESTS_MAX { 0 } else { self.cursor + 1 }
    }

    pub(crate) fn cursor(&self) -> u64 {
        self.cursor
    }

    pub(crate) fn jumped_to(&self) -> u64 {
        self.jumped_to
    }

    pub(crate) fn prefer(&mut self, replica: ReplicaId, now: Instant) {
        self.preferred = Some((replica, now));
    }

    /// Whether the preferred replica fits, and answers.
    pub(super) fn has_preferred(&self, fits: impl Fn(ReplicaId) -> bool, now: Instant) -> bool {
        self.preferred.is_some_and(|(it, _)| fits(it))
            && now.since(self.preferred_seen.1) < self.timeouts.feed_silent
    }

    /// Takes over the preferred replica of the feed that this one replaces.
    pub(crate) fn inherit(&mut self, old: &Self) {
        self.preferred = old.preferred;
    }

    /// The last op of which any event has been received.
    pub(crate) fn last_seen(&self) -> u64 {
        self.cursor + u64::from(self.parts > 0)
    }

    pub(super) fn on_committed(&mut self, frame: &Frame, now: Instant) -> FeedStep {
        let header = &frame.header;
        if header.follow_id() != self.nonce {
            return FeedStep::Old;
        }
        (self.heard, self.owed) = (now, None);
        let (last, first, part) = (header.op.get(), header.first_op(), header.part_index());
        let flags = header.flags.get();
        if flags & RESET != 0 {
            if last <= self.cursor {
                // Nothing new. If the replica is behind the cursor, it catches up or the edge switches to
                // another.
                return FeedStep::Old;
            }
            (self.cursor, self.jumped_to, self.parts, self.moved) = (last, last, 0, now);
            return FeedStep::Reset;
        }
        if last <= self.cursor {
            return FeedStep::Old;
        }
        if self.cursor == 0 || first > self.cursor + 1 || part > self.parts {
            return FeedStep::Gap;
        }
        if part < self.parts {
            return FeedStep::Old;
        }
        if flags & PARTIAL != 0 {
            self.parts += 1;
        } else {
            (self.cursor, self.parts) = (last, 0);
        }
        self.moved = now;
        FeedStep::Take
    }

    /// Handles a pong: replica `from` has executed the log up to `executed` and sent it to its followers.
    pub(super) fn on_pong(&mut self, from: ReplicaId, executed: u64, asked: Instant, now: Instant) {
        let needed = if self.spans_regions { self.preferred_seen.0 } else { self.cursor };
        if self.preferred.is_some_and(|(it, _)| it == from) {
            self.preferred_seen = (self.cursor, now);
        }
        if core::mem::take(&mut self.is_choosing) && from != self.replica {
            return self.switch_to(from, now);
        }
        if from != self.replica {
            if executed >= needed && self.preferred.is_some_and(|(it, at)| it == from && at <= now) {
                return self.switch_to(from, now);
            }
            if executed > self.cursor && self.ahead.is_none_or(|ahead| ahead.op <= self.cursor) {
                self.ahead = Some(Ahead { replica: from, op: executed, asked });
            }
            return;
        }
        self.heard = now;
        if let Some(ahead) = self.ahead.filter(|ahead| asked > ahead.asked) {
            self.ahead = None;
            if executed < ahead.op {
                // The followed replica lags by more than one ping interval.
                return self.switch_to(ahead.replica, now);
            }
        }
        // The replica sent these frames before it answered the ping, and they have not arrived: they were lost.
        self.follow_due |= match self.owed {
            Some(_) => asked.since(self.moved) >= self.timeouts.follow_start,
            None => asked > self.moved && executed > self.cursor,
        };
    }

    /// At each renewal, leaves an unresponsive replica for one that is known to be ahead, or else for `next`.
    pub(super) fn leave_if_silent(&mut self, next: ReplicaId, now: Instant) {
        self.requests = 0;
        let ahead = self.ahead.filter(|ahead| ahead.op > self.cursor);
        let timeout =
            if ahead.is_some() { self.timeouts.feed_silent_behind } else { self.timeouts.feed_silent };
        let is_owed = self.owed.is_some_and(|since| now.since(since) >= self.timeouts.feed_silent);
        if is_owed || now.since(self.heard) >= timeout {
            self.switch_to(ahead.map_or(next, |ahead| ahead.replica), now);
        }
    }

    /// Whether the followed replica has started the stream, and no gap is known.
    pub(super) fn is_streaming(&self) -> bool {
        !self.follow_due && self.owed.is_none() && self.parts == 0
    }

    /// A replica that is not asked does not count as silent.
    pub(super) fn skip_renewal(&mut self, now: Instant) {
        self.heard = now;
    }

    /// Switches to another replica.
    pub(super) fn switch_to(&mut self, replica: ReplicaId, now: Instant) {
        if let Some((_, at)) = self.preferred.as_mut().filter(|(it, _)| *it == self.replica) {
            *at = now.after(RETURN_AFTER);
        }
        self.replica = replica;
        (self.heard, self.owed, self.ahead, self.follow_due) = (now, None, None, true);
    }

    /// Starts a new follow request. Only frames with this nonce count from now on, and a partial op restarts.
    pub(super) fn followed(&mut self, nonce: u128, now: Instant) {
        (self.nonce, self.follow_due, self.parts, self.moved) = (nonce, false, 0, now);
        self.owed.get_or_insert(now);
        self.requests += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On a link that reorders frames, every follow request hits a gap after a few frames.
    #[test]
    fn h51_repeated_gaps_make_the_feed_skip_to_the_present() {
        let mut feed = Feed::new(EdgeTimeouts::default(), Instant(0));
        feed.cursor = 7;
        for nonce in 1..u128::from(FOLLOW_REQUESTS_MAX) {
            feed.followed(nonce, Instant(0));
            assert_eq!(feed.wanted(), 8);
        }
        feed.followed(99, Instant(0));
        assert_eq!(feed.wanted(), 0);
        feed.leave_if_silent(ReplicaId(1), Instant(0));
        assert_eq!(feed.wanted(), 8);
    }

    #[test]
    fn the_preferred_replica_is_followed_once_it_has_caught_up_and_not_soon_after_it_was_left() {
        let (mut feed, near) = (Feed::new(EdgeTimeouts::default(), Instant(0)), ReplicaId(2));
        (feed.cursor, feed.preferred) = (7, Some((near, Instant(0))));
        let after_pong = |feed: &mut Feed, from, executed, now| {
            feed.on_pong(ReplicaId(from), executed, now, now);
            feed.replica.0
        };
        assert_eq!(
            [(1, 7), (2, 6), (2, 7)].map(|(from, op)| after_pong(&mut feed, from, op, Instant(1))),
            [0, 0, 2]
        );
        feed.switch_to(ReplicaId(1), Instant(0));
        let back = Instant(0).after(RETURN_AFTER);
        assert_eq!([Instant(back.0 - 1), back].map(|now| after_pong(&mut feed, 2, 7, now)), [1, 2]);
    }
}
