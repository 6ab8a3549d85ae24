//! Replay detection for frames.
//!
//! Each process start of a sender has an incarnation, and numbers its frames with one counter
//! across all receivers.
//!
//! Invariant: for each sender, one incarnation is current, and each of its counters is accepted at
//! most once (H60). Frames can be reordered, so recent counters are kept in a sliding window. Older
//! frames are dropped as if they were lost.
//!
//! | the frame's incarnation | result |
//! |---|---|
//! | the current one | accepted if its counter is new and within the window |
//! | higher than any seen | accepted, and the incarnation becomes current |
//! | any | the same, if it answers a question asked after the last accepted frame |
//!
//! The last row handles a disk reformatted under its old id, and a disk that returns after an older
//! copy of it ran in its place. Their incarnations are no higher than those seen before, but only a
//! live process can answer a new question. Counters start at the wall-clock time, so frames
//! recorded from an earlier process with the same incarnation fall outside the window.
//!
//! Members ask mirrors no questions, so there the last row cannot apply. Their frames are dropped only if they are
//! remembered as received.
//!
//! A receiver that has just started has no window yet: see `docs/internals/vsr/normal.md`.

use alloc::collections::VecDeque;

use litemap::LiteMap;

use crate::types::{Address, Instant};
use crate::wire::frame::FrameHeader;

/// The window has `WORDS` words of `BITS` counters, so it tolerates reordering by at least 960
/// frames.
const BITS: u64 = 64;
const WORDS: usize = 16;
/// The words that are remembered of all frames to or from mirrors.
const MIRROR_WORDS: usize = 1024;

/// The counters received so far, as a sliding window of bits.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    newest: u64,
    /// A ring of words that ends at the word of `newest`.
    seen: [u64; WORDS],
}

impl Counters {
    /// Records a counter. Returns false if it was received before or is older than the window.
    pub(crate) fn insert(&mut self, counter: u64) -> bool {
        let place = |word: u64| usize::try_from(word % WORDS as u64).expect("below WORDS");
        let (word, newest) = (counter / BITS, self.newest / BITS);
        if word + WORDS as u64 <= newest {
            return false;
        }
        for passed in (newest + 1..=word).take(WORDS) {
            self.seen[place(passed)] = 0;
        }
        self.newest = self.newest.max(counter);
        let (seen, bit) = (&mut self.seen[place(word)], 1 << (counter % BITS));
        let is_new = *seen & bit == 0;
        *seen |= bit;
        is_new
    }
}

/// The replay state of one sender.
#[derive(Debug)]
struct Window {
    /// The current incarnation. `latest` is the highest ever seen.
    incarnation: u64,
    latest: u64,
    counters: Counters,
    last_seen: Instant,
}

impl Window {
    fn of(incarnation: u64) -> Self {
        Self {
            incarnation,
            latest: incarnation,
            counters: Counters::default(),
            last_seen: Instant::default(),
        }
    }

    fn admit(&mut self, incarnation: u64, counter: u64, now: Instant) -> bool {
        if incarnation > self.latest {
            *self = Self::of(incarnation);
        }
        let counts = incarnation == self.incarnation && self.counters.insert(counter);
        if counts {
            self.last_seen = now;
        }
        counts
    }
}

/// The replay state of a bounded number of senders.
#[derive(Debug)]
pub(crate) struct Windows {
    of: LiteMap<Address, Window>,
    most: usize,
    /// Oldest first: a word's number, incarnation and sender, with its bits.
    of_mirrors: VecDeque<((u64, u64, Address), u64)>,
}

impl Windows {
    /// Tracks up to `most` senders. Zero disables replay detection.
    pub(crate) fn new(most: usize) -> Self {
        Self { of: LiteMap::new(), most, of_mirrors: VecDeque::new() }
    }

    /// Raises the number of senders, unless replay detection is disabled.
    pub(crate) fn grow(&mut self, most: usize) {
        if self.most > 0 {
            self.most = self.most.max(most);
        }
    }

    /// The number of senders tracked, and the limit.
    pub(crate) fn holds(&self) -> (usize, usize) {
        (self.of.len(), self.most)
    }

    /// Records a frame and returns whether to accept it. If a new sender exceeds the limit, the one
    /// silent for longest is evicted, preferring those for which `keeps` is false.
    pub(crate) fn admit(
        &mut self,
        from: Address,
        header: &FrameHeader,
        now: Instant,
        keeps: impl Fn(Address) -> bool,
    ) -> bool {
        if self.most == 0 {
            return true;
        }
        let (incarnation, counter) = (header.incarnation.get(), header.counter.get());
        if let Some(window) = self.of.get_mut(&from) {
            return window.admit(incarnation, counter, now);
        }
        if self.of.len() == self.most {
            let silent = self.of.iter().min_by_key(|(other, window)| (keeps(**other), window.last_seen));
            let silent = silent.map(|(other, _)| *other).expect("the limit is at least one");
            self.of.remove(&silent);
        }
        self.of.entry(from).or_insert_with(|| Window::of(incarnation)).admit(incarnation, counter, now)
    }

    /// Records a frame to or from a mirror, and returns whether it was received before.
    pub(crate) fn is_repeat(&mut self, from: Address, header: &FrameHeader) -> bool {
        if self.most == 0 {
            return false;
        }
        let counter = header.counter.get();
        let (word, bit) = ((counter / BITS, header.incarnation.get(), from), 1 << (counter % BITS));
        if let Some((_, seen)) = self.of_mirrors.iter_mut().rfind(|it| it.0 == word) {
            return core::mem::replace(seen, *seen | bit) & bit != 0;
        }
        if self.of_mirrors.len() == MIRROR_WORDS {
            self.of_mirrors.pop_front();
        }
        self.of_mirrors.push_back((word, bit));
        false
    }

    /// Reconsiders a rejected frame that answers a question sent at `asked`. If nothing was
    /// accepted from the sender since then, the frame's incarnation becomes current and this
    /// returns true.
    pub(crate) fn answers(
        &mut self,
        from: Address,
        header: &FrameHeader,
        asked: Instant,
        now: Instant,
    ) -> bool {
        let Some(window) = self.of.get_mut(&from).filter(|window| asked > window.last_seen) else {
            return false;
        };
        let incarnation = header.incarnation.get();
        *window = Window { latest: window.latest, ..Window::of(incarnation) };
        window.admit(incarnation, header.counter.get(), now)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::prelude::*;

    use super::*;
    use crate::types::{ClusterId, EdgeId, ReplicaId, ShardId};
    use crate::wire::frame::Command;

    const FROM: Address = Address::Edge(EdgeId(1));
    /// The minimum width of the window.
    const WIDTH: u64 = BITS * (WORDS as u64 - 1);

    fn header(incarnation: u64, counter: u64) -> FrameHeader {
        let mut header = FrameHeader::new(Command::Ping, ClusterId(1), ShardId(1));
        (header.incarnation, header.counter) = (incarnation.into(), counter.into());
        header
    }

    fn admit(windows: &mut Windows, (incarnation, counter): (u64, u64), now: u64) -> bool {
        windows.admit(FROM, &header(incarnation, counter), Instant(now), |_| false)
    }

    proptest! {
        /// The model is a list of all counters received.
        #[test]
        fn each_counter_within_the_window_is_accepted_exactly_once(
            steps in prop::collection::vec((0..3_000_u64, 0..1_200_u64), 1..200)
        ) {
            let (mut windows, mut received, mut newest) = (Windows::new(1), Vec::new(), 0);
            for (ahead, back) in steps {
                // Mostly small steps forward, and sometimes a large jump.
                let ahead = if ahead < 2_900 { ahead % 40 } else { ahead };
                let counter = (newest + ahead).saturating_sub(back);
                let first = admit(&mut windows, (1, counter), 1);
                prop_assert!(!(first && received.contains(&counter)), "{counter} counted twice");
                let is_due = counter + WIDTH > newest && !received.contains(&counter);
                prop_assert!(first || !is_due, "{counter} was lost, the newest is {newest}");
                received.push(counter);
                newest = newest.max(counter);
            }
        }
    }

    #[test]
    fn an_incarnation_is_current_until_a_later_one_sends_or_another_answers() {
        let mut windows = Windows::new(1);
        assert!(admit(&mut windows, (3, 5), 10));
        assert!(!admit(&mut windows, (2, 900), 20));
        assert!(admit(&mut windows, (4, 7), 30), "a later incarnation starts a new window");
        let mut answers = |frame: (u64, u64), asked| {
            windows.answers(FROM, &header(frame.0, frame.1), Instant(asked), Instant(50))
        };
        assert!(!answers((2, 901), 30), "the later incarnation was alive then");
        assert!(answers((2, 901), 31));
        assert_eq!([901, 902].map(|counter| admit(&mut windows, (2, counter), 60)), [false, true]);
        // Replayed frames of other incarnations do not make them current again.
        assert_eq!([(4, 8), (3, 6)].map(|frame| admit(&mut windows, frame, 70)), [false; 2]);
        assert!(admit(&mut windows, (5, 1_000_000), 70));
        // A new disk under the old id reaches the same incarnation, with lower counters.
        assert!(!admit(&mut windows, (5, 1), 80));
        assert!(windows.answers(FROM, &header(5, 2), Instant(71), Instant(80)));
        assert!(admit(&mut windows, (5, 3), 80));
    }

    #[test]
    fn a_full_table_evicts_the_longest_silent_unprotected_sender() {
        let mut windows = Windows::new(3);
        let mut from = |id: u64, counter, now| {
            let keeps = |other| other == Address::Edge(EdgeId(1));
            windows.admit(Address::Edge(EdgeId(id)), &header(id, counter), Instant(now), keeps)
        };
        for id in 1..=4 {
            assert!(from(id, 1, id));
        }
        assert_eq!([1, 3, 4].map(|id| from(id, 1, 5)), [false; 3]);
        assert!(from(2, 1, 6), "the longest silent unprotected sender was evicted");
        assert_eq!(windows.holds(), (3, 3));
    }

    #[test]
    fn a_limit_of_zero_disables_replay_detection() {
        let mut windows = Windows::new(0);
        assert_eq!([1, 1].map(|counter| admit(&mut windows, (1, counter), 1)), [true; 2]);
    }

    #[test]
    fn a_mirrors_frame_counts_once_and_a_new_file_is_heard() {
        let (mut windows, shard) = (Windows::new(1), ShardId(1));
        let mut is_repeat = |(id, incarnation, counter): (u16, u64, u64)| {
            windows
                .is_repeat(Address::Replica { shard, replica: ReplicaId(id) }, &header(incarnation, counter))
        };
        let frames = [(4, 2, 9_000), (4, 2, 9_001), (5, 2, 9_000), (4, 1, 9_000), (4, 2, 7)];
        assert_eq!(frames.map(&mut is_repeat), [false; 5]);
        assert_eq!(frames.map(&mut is_repeat), [true; 5]);
        assert!((0..2 * MIRROR_WORDS as u64).all(|word| !is_repeat((6, 1, word * BITS))));
        assert_eq!(windows.of_mirrors.len(), MIRROR_WORDS);
    }
}
