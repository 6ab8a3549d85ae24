//! The edge's cursor over the committed stream of its shard.
//!
//! The one law: **the cursor moves by one op at a time, or a gap is known** (H51): a frame that does not continue
//! where the last one ended is not used, and the edge follows anew from what it lacks.
//!
//! A shard of which nobody asks anything is silent, and so is a replica that hangs. What tells them apart are the pongs that
//! all replicas send at each renewal: each says what it has executed, and that has left for its followers before the pong.

use super::EdgeTimeouts;
use crate::types::{Instant, ReplicaId};
use crate::wire::flags::committed::{PARTIAL, RESET};
use crate::wire::frame::Frame;

/// Followings between two renewals, of which the last begins with what comes next. Each other one brings all that is missing
/// again, up to 48 frames; where they overtake each other only the first few of them are of use, and so on for each of them.
/// (Found by the simulator: seed 31001310.)
const FOLLOWINGS: u32 = 8;

#[derive(Debug)]
pub(super) struct Feed {
    timeouts: EdgeTimeouts,
    pub(super) replica: ReplicaId,
    pub(super) nonce: u128,
    /// The last op of which all was seen; zero before the first frame.
    pub(super) cursor: u64,
    /// The cursor as it last jumped: what lies below was not all seen here.
    pub(super) jumped_to: u64,
    /// Parts of the next op that were seen.
    parts: u64,
    /// When the replica that is followed last said anything.
    heard: Instant,
    /// Since when it owes us the beginning of a following; none once that has begun.
    owed: Option<Instant>,
    /// When the cursor last moved, or a following was asked for.
    moved: Instant,
    ahead: Option<Ahead>,
    /// Those since the last renewal.
    followings: u32,
    /// A gap was met and another following asked for; frames of the old one do not count.
    pub(super) follow_due: bool,
}

/// Another replica had executed more than was seen here, when it was asked where it stands.
#[derive(Clone, Copy, Debug)]
struct Ahead {
    replica: ReplicaId,
    op: u64,
    asked: Instant,
}

/// What a frame of the feed is good for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Its events come next.
    Take,
    /// The feed begins anew after the cursor: what lies between is to be read from history.
    Reset,
    /// Seen before, or of an old following.
    Old,
    /// Something is missing before it.
    Gap,
}

impl Feed {
    pub(super) fn new(timeouts: EdgeTimeouts, now: Instant) -> Self {
        let replica = ReplicaId(0);
        Self {
            timeouts,
            replica,
            nonce: 0,
            cursor: 0,
            jumped_to: 0,
            parts: 0,
            heard: now,
            owed: None,
            moved: now,
            ahead: None,
            followings: 0,
            follow_due: true,
        }
    }

    /// What to ask a follow from: zero means from now, and what was missed is read from history.
    pub(super) fn wanted(&self) -> u64 {
        if self.cursor == 0 || self.followings >= FOLLOWINGS { 0 } else { self.cursor + 1 }
    }

    pub(super) fn on_committed(&mut self, frame: &Frame, now: Instant) -> Step {
        let header = &frame.header;
        if header.follow_id() != self.nonce {
            return Step::Old;
        }
        (self.heard, self.owed) = (now, None);
        let (last, first, part) = (header.op.get(), header.first_op(), header.part());
        let flags = header.flags.get();
        if flags & RESET != 0 {
            if last <= self.cursor {
                // There is nothing new. If that replica is behind what we saw, it will catch up, or we look for another one.
                return Step::Old;
            }
            (self.cursor, self.jumped_to, self.parts, self.moved) = (last, last, 0, now);
            return Step::Reset;
        }
        if last <= self.cursor {
            return Step::Old;
        }
        if self.cursor == 0 || first > self.cursor + 1 || part > self.parts {
            return Step::Gap;
        }
        if part < self.parts {
            return Step::Old;
        }
        if flags & PARTIAL != 0 {
            self.parts += 1;
        } else {
            (self.cursor, self.parts) = (last, 0);
        }
        self.moved = now;
        Step::Take
    }

    /// A replica says up to which op it has executed the log, and told its followers.
    pub(super) fn on_pong(&mut self, from: ReplicaId, executed: u64, asked: Instant, now: Instant) {
        if from != self.replica {
            if executed > self.cursor && self.ahead.is_none_or(|ahead| ahead.op <= self.cursor) {
                self.ahead = Some(Ahead { replica: from, op: executed, asked });
            }
            return;
        }
        self.heard = now;
        if let Some(ahead) = self.ahead.filter(|ahead| asked > ahead.asked) {
            self.ahead = None;
            if executed < ahead.op {
                // It lags by more than lies between two questions.
                return self.move_on(ahead.replica, now);
            }
        }
        // What it told had left before it was asked, and nothing came since: that got lost.
        self.follow_due |= match self.owed {
            Some(_) => asked.since(self.moved) >= self.timeouts.follow_start,
            None => asked > self.moved && executed > self.cursor,
        };
    }

    /// With each renewal: whether the replica that is followed is left for `next`, or for one that has more.
    pub(super) fn look_around(&mut self, next: ReplicaId, now: Instant) {
        self.followings = 0;
        let ahead = self.ahead.filter(|ahead| ahead.op > self.cursor);
        let borne =
            if ahead.is_some() { self.timeouts.feed_silent_behind } else { self.timeouts.feed_silent };
        let is_owed = self.owed.is_some_and(|since| now.since(since) >= self.timeouts.feed_silent);
        if is_owed || now.since(self.heard) >= borne {
            self.move_on(ahead.map_or(next, |ahead| ahead.replica), now);
        }
    }

    /// Leaves for another replica.
    pub(super) fn move_on(&mut self, replica: ReplicaId, now: Instant) {
        self.replica = replica;
        (self.heard, self.owed, self.ahead, self.follow_due) = (now, None, None, true);
    }

    /// A following begins: only its frames count from now on, and a part of an op begins anew.
    pub(super) fn followed(&mut self, nonce: u128, now: Instant) {
        (self.nonce, self.follow_due, self.parts, self.moved) = (nonce, false, 0, now);
        self.owed.get_or_insert(now);
        self.followings += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Where frames overtake each other each following ends with a gap after a few of them.
    #[test]
    fn h51_who_meets_gap_after_gap_goes_on_from_now() {
        let mut feed = Feed::new(EdgeTimeouts::default(), Instant(0));
        feed.cursor = 7;
        for nonce in 1..u128::from(FOLLOWINGS) {
            feed.followed(nonce, Instant(0));
            assert_eq!(feed.wanted(), 8);
        }
        feed.followed(99, Instant(0));
        assert_eq!(feed.wanted(), 0);
        feed.look_around(ReplicaId(1), Instant(0));
        assert_eq!(feed.wanted(), 8);
    }
}
