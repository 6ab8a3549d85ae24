//! The feed: the stream of committed events that edges follow.
//!
//! Invariant: the feed is a cursor over the committed log, never fire-and-forget (H51). Frames may be lost.
//! A follower with a gap resubscribes from there, or is told where the feed now starts.
//!
//! A follower with a filter gets no frame for an op without events for it. Its next frame covers that op too.

use alloc::borrow::ToOwned as _;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use crate::io::{Effect, Effects};
use crate::machine::Machine;
use crate::pool::{Pool, SharedBuffer};
use crate::types::{Address, EdgeId, Instant};
use crate::vsr::replica::{Ignored, Replica};
use crate::wire::filter::{EventKeys, is_bitmap, passes_signals};
use crate::wire::flags::audience::HAS_SUBSCRIBERS;
use crate::wire::flags::committed::{PARTIAL, RESET};
use crate::wire::frame::{Command, Frame};

/// Number of recent frames kept for replay.
pub(in crate::vsr) const RING: usize = 48;
/// A replica takes as many followers as its shard has sessions, and at least this many.
pub(in crate::vsr) const FOLLOWERS: usize = 64;

#[derive(Debug)]
struct Piece {
    op: u64,
    part: u64,
    last: bool,
    events: Option<SharedBuffer>,
}

#[derive(Debug)]
struct Follower {
    edge: EdgeId,
    nonce: u128,
    last_seen: Instant,
    has_subscribers: bool,
    /// The version of its filter, or zero, and the bitmap.
    version: u64,
    filter: Vec<u8>,
    /// The last op that it has been sent or that was left out, and the first of those left out since its last frame.
    through: u64,
    left_out: Option<u64>,
}

impl Follower {
    /// Adopts the flag of a follow request, and its filter if that is newer.
    fn take_request(&mut self, frame: &Frame) {
        self.has_subscribers = frame.header.flags.get() & HAS_SUBSCRIBERS != 0;
        if frame.header.filter_version() > self.version && is_bitmap(frame.body()) {
            self.version = frame.header.filter_version();
            frame.body().clone_into(&mut self.filter);
        }
    }

    /// A frame for the ops from `first` to that of the piece. `blank` is the replica's empty feed frame.
    fn frame(&self, blank: &Frame, first: u64, piece: &Piece) -> Frame {
        let mut frame = Frame { header: blank.header, payload: piece.events.clone() };
        frame.header.op = piece.op.into();
        frame.header.set_first_op(first);
        frame.header.set_part(piece.part);
        frame.header.set_filter_version(self.version);
        frame.header.commit = piece.op.into();
        frame.header.flags = if piece.last { 0 } else { PARTIAL }.into();
        frame.header.set_follow_id(self.nonce);
        frame
    }

    /// Tells it where the feed is, and with that which filter is in use.
    fn send_position(&mut self, blank: &Frame, effects: &mut Effects) {
        let first = self.left_out.take().unwrap_or(self.through + 1);
        let frame = self.frame(blank, first, &Piece { op: self.through, part: 0, last: true, events: None });
        effects.push(Effect::Send { to: Address::Edge(self.edge), frame });
    }

    /// Sends what its filter passes of a piece, whose events have these keys.
    fn send(
        &mut self,
        (piece, keys): (&Piece, &[EventKeys]),
        blank: &Frame,
        pool: &Pool,
        effects: &mut Effects,
    ) {
        let is_intact = piece.part == 0 && piece.last;
        // A frame never covers an op that the ring has missed, nor more than one op if it is a part.
        if self.left_out.is_some() && (piece.op != self.through + 1 || !is_intact) {
            self.send_position(blank, effects);
        }
        self.through = piece.op;
        let passes = |event: &&EventKeys| self.version == 0 || event.passes(&self.filter);
        let size: usize = keys.iter().filter(passes).map(|event| event.size).sum();
        if self.version > 0 && size == 0 && is_intact {
            self.left_out.get_or_insert(piece.op);
            return;
        }
        let mut frame = self.frame(blank, self.left_out.unwrap_or(piece.op), piece);
        if self.version > 0 && size == 0 {
            frame.payload = None;
        } else if self.version > 0
            && size < frame.body().len()
            // While buffers are scarce, it gets all events.
            && let Some(mut draft) = pool.draft_of_plenty(size)
        {
            let mut rest = frame.body();
            for event in keys {
                let bytes = rest.split_off(..event.size).expect("the keys are of these events");
                draft.extend(if passes(&event) { bytes } else { &[] }).expect("measured");
            }
            frame.payload = Some(draft.seal());
        }
        self.left_out = None;
        effects.push(Effect::Send { to: Address::Edge(self.edge), frame });
    }
}

#[derive(Debug)]
pub(in crate::vsr) struct Feed {
    ring: VecDeque<Piece>,
    followers: Vec<Follower>,
    /// The erasure count when the ring was last cleared. The ring holds no data that those erasures
    /// removed.
    erasures: u64,
    /// The keys of the piece that is being sent.
    keys: Vec<EventKeys>,
}

impl Feed {
    pub(in crate::vsr) fn new() -> Self {
        Self {
            ring: VecDeque::with_capacity(RING),
            followers: Vec::with_capacity(FOLLOWERS),
            erasures: 0,
            keys: Vec::new(),
        }
    }

    /// Numbers of followers and of kept frames.
    pub(in crate::vsr) fn holds(&self) -> (usize, usize) {
        (self.followers.len(), self.ring.len())
    }

    pub(in crate::vsr) fn has_subscribers(&self) -> bool {
        self.followers.iter().any(|it| it.has_subscribers)
    }

    /// The edges whose lease is current and that need a batch of signals, with their follow ids.
    pub(super) fn listeners(
        &self,
        batch: &[u8],
        now: Instant,
        lease: Duration,
    ) -> impl Iterator<Item = (EdgeId, u128)> {
        let current = self.followers.iter().filter(move |follower| now.since(follower.last_seen) < lease);
        current
            .filter(|it| it.version == 0 || passes_signals(batch, &it.filter))
            .map(|it| (it.edge, it.nonce))
    }

    /// Sends the pieces of the ring from `first_piece` on to the followers from `first_follower` on.
    fn send(
        &mut self,
        (first_piece, first_follower): (usize, usize),
        blank: &Frame,
        pool: &Pool,
        effects: &mut Effects,
    ) {
        let followers = &mut self.followers[first_follower..];
        let has_filter = followers.iter().any(|follower| follower.version > 0);
        for piece in self.ring.iter().skip(first_piece) {
            self.keys.clear();
            self.keys
                .extend(piece.events.iter().filter(|_| has_filter).flat_map(|events| EventKeys::all(events)));
            followers
                .iter_mut()
                .for_each(|follower| follower.send((piece, &self.keys), blank, pool, effects));
        }
    }

    /// Drops all kept frames.
    pub(in crate::vsr) fn reset(&mut self) {
        self.ring.clear();
    }

    /// Splits an op's events into pieces of at most `max` bytes, and returns their number. Without buffers
    /// the op is skipped, and followers detect the gap.
    fn push(&mut self, op: u64, events: &[u8], max: usize, pool: &Pool) -> usize {
        let first = self.ring.len();
        let mut rest = events;
        let mut part = 0;
        loop {
            let (piece, more) = rest.split_at(complete_events_len(rest, max));
            let mut message = None;
            if !piece.is_empty() {
                let Some(mut draft) = pool.draft(piece.len()) else {
                    self.ring.clear();
                    return 0;
                };
                draft.extend(piece).expect("measured");
                message = Some(draft.seal());
            }
            self.ring.push_back(Piece { op, part, last: more.is_empty(), events: message });
            part += 1;
            rest = more;
            if rest.is_empty() {
                break;
            }
        }
        let added = self.ring.len() - first;
        while self.ring.len() > RING.max(added) {
            self.ring.pop_front();
        }
        added
    }
}

/// Size in bytes of the leading events that fit in `max`, but of at least one event.
fn complete_events_len(events: &[u8], max: usize) -> usize {
    let mut end = 0;
    while let Some(len) = events.get(end..end + 4) {
        let len = 4 + u32::from_le_bytes(len.try_into().expect("4 bytes")) as usize;
        if end > 0 && end + len > max {
            break;
        }
        end += len;
    }
    end.min(events.len())
}

impl<M: Machine> Replica<M> {
    /// Sends the events of an executed op to all followers.
    pub(in crate::vsr) fn publish(&mut self, op: u64, effects: &mut Effects) {
        let now = self.now.mono;
        self.feed
            .followers
            .retain(|follower| now.since(follower.last_seen) < self.protocol_timeouts.follow_lease);
        let max = self.config.layout.entry_max();
        let erasures = self.machine.forest().erasures_seen();
        if self.feed.erasures != erasures {
            // Older events may contain erased data. A follower that lacks them reads history instead.
            self.feed.reset();
            self.feed.erasures = erasures;
        }
        let added = self.feed.push(op, &self.scratch.feed, max, &self.pool);
        let blank = self.frame(Command::Committed);
        self.feed.send((self.feed.ring.len() - added, 0), &blank, &self.pool, effects);
    }

    /// Reports the ops that an edge's filter has left out, so that the pong that follows does not look like a loss.
    pub(super) fn send_feed_position(&mut self, edge: EdgeId, effects: &mut Effects) {
        let blank = self.frame(Command::Committed);
        let follower = self.feed.followers.iter_mut().find(|it| it.edge == edge && it.left_out.is_some());
        follower.into_iter().for_each(|follower| follower.send_position(&blank, effects));
    }

    pub(in crate::vsr) fn followers_max(&self) -> usize {
        FOLLOWERS.max(self.edges_max())
    }

    pub(in crate::vsr) fn on_follow(&mut self, edge: EdgeId, frame: &Frame, effects: &mut Effects) {
        if self.refuses_reads() {
            return self.ignore(Ignored::NotNow);
        }
        let (from, nonce, last_seen) = (frame.header.op.get(), frame.header.follow_id(), self.now.mono);
        let (blank, commit) = (self.frame(Command::Committed), self.commit_min());
        let known = |follower: &&mut Follower| follower.edge == edge && follower.nonce == nonce;
        if let Some(follower) = self.feed.followers.iter_mut().find(known) {
            // Only a renewal: a follower with a gap would subscribe with a new nonce.
            follower.last_seen = last_seen;
            // Ops are reported with the filter that left them out. After a delayed request, it may be one that the edge has replaced.
            if follower.left_out.is_some() {
                follower.send_position(&blank, effects);
            }
            follower.take_request(frame);
            if frame.payload.is_some() {
                follower.send_position(&blank, effects);
            }
            return;
        }
        let lease = self.protocol_timeouts.follow_lease;
        self.feed
            .followers
            .retain(|follower| follower.edge != edge && last_seen.since(follower.last_seen) < lease);
        if self.feed.followers.len() >= self.followers_max() {
            return self.ignore(Ignored::NoRoom);
        }
        let mut follower = Follower {
            edge,
            nonce,
            last_seen,
            has_subscribers: false,
            version: 0,
            filter: Vec::new(),
            through: commit,
            left_out: None,
        };
        follower.take_request(frame);
        let oldest = self.feed.ring.iter().find(|piece| piece.part == 0).map_or(u64::MAX, |piece| piece.op);
        if from > 0 && from <= commit && from >= oldest {
            self.feed.followers.push(follower);
            let first =
                (self.feed.ring.partition_point(|piece| piece.op < from), self.feed.followers.len() - 1);
            self.feed.send(first, &blank, &self.pool, effects);
            self.send_feed_position(edge, effects);
        } else {
            let mut frame =
                follower.frame(&blank, commit + 1, &Piece { op: commit, part: 0, last: true, events: None });
            frame.header.flags = RESET.into();
            effects.push(Effect::Send { to: Address::Edge(edge), frame });
            self.feed.followers.push(follower);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::Class;

    /// Length-prefixed events of the given sizes.
    fn events(sizes: &[usize]) -> Vec<u8> {
        let one = |size: &usize| {
            [&u32::try_from(*size).expect("small").to_le_bytes()[..], &alloc::vec![7; *size]].concat()
        };
        sizes.iter().flat_map(one).collect()
    }

    #[test]
    fn a_piece_has_as_many_complete_events_as_fit_and_at_least_one() {
        let three = events(&[10, 20, 30]);
        let of = |max: usize| complete_events_len(&three, max);
        assert_eq!([0, 37, 38, 71, 72, 500].map(of), [14, 14, 38, 38, 72, 72]);
        assert_eq!(complete_events_len(&[], 100), 0);
    }

    #[test]
    fn the_feed_keeps_a_bounded_number_of_pieces_and_all_of_the_last_op() {
        let pool = Pool::new(&[Class { size: 128, count: 200 }]);
        let mut feed = Feed::new();
        assert_eq!(feed.push(1, &events(&[10, 20, 30]), 40, &pool), 2);
        let pieces = |feed: &Feed| -> Vec<(u64, u64, bool, usize)> {
            let len = |piece: &Piece| piece.events.as_ref().map_or(0, |events| events.len());
            feed.ring.iter().map(|piece| (piece.op, piece.part, piece.last, len(piece))).collect()
        };
        assert_eq!(pieces(&feed), [(1, 0, false, 38), (1, 1, true, 34)]);
        for op in 2..2 + RING as u64 {
            assert_eq!(feed.push(op, &[], 40, &pool), 1, "an op without events is a piece too");
        }
        assert_eq!((feed.ring.len(), pieces(&feed)[0]), (RING, (2, 0, true, 0)));
        let many = alloc::vec![30; RING + 5];
        assert_eq!(feed.push(99, &events(&many), 40, &pool), RING + 5);
        assert_eq!((feed.ring.len(), pieces(&feed)[0]), (RING + 5, (99, 0, false, 34)));
        // Without a buffer the op is skipped, and earlier pieces are dropped too.
        assert_eq!(feed.push(100, &events(&[10]), 40, &Pool::new(&[Class { size: 128, count: 0 }])), 0);
        assert_eq!(feed.ring.len(), 0);
    }
}
