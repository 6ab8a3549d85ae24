//! Cluster time, agreed from the replicas' wall clocks.
//!
//! Each replica measures its peers' wall clocks against its own monotonic clock: a pong carries a reading
//! taken between our ping and the answer. Marzullo's algorithm (1984) finds the interval on which most
//! clocks agree. The primary takes timestamps from its own clock, clamped to that interval.
//!
//! Invariant: a bad clock may cause delays, but never stops the service or corrupts the log's time. Without
//! an agreed interval, time advances from the last timestamp at the rate of the monotonic clock.

use core::time::Duration;

use crate::clock::{ClockState, STEP_MAX_NS, Standing};
use crate::machine::Machine;
use crate::shard::membership::{ByMember, Members};
use crate::types::{Instant, Now, ReplicaId};
use crate::vsr::replica::Replica;
use crate::wire::frame::{Frame, NOT_A_TIME_PROBE};

/// Clocks agree if they differ by less than twice this, in nanoseconds.
const TOLERANCE: i64 = 250_000_000;
/// Samples expire after this long.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(10);
/// Assumed maximum drift between clocks, in nanoseconds per second.
const DRIFT: i64 = 1_000_000;
/// Low bits of a ping's nonce that hold its send time. The bits above hold part of the incarnation.
const MONO_BITS: u32 = 48;

/// A closed interval of clock offsets: how far a wall clock is ahead of our monotonic clock, in
/// nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interval {
    pub low: i64,
    pub high: i64,
}

impl Interval {
    fn widened(self, by: i64) -> Self {
        Self { low: self.low.saturating_sub(by), high: self.high.saturating_add(by) }
    }

    fn width(self) -> i64 {
        self.high.saturating_sub(self.low)
    }

    /// The intersection, if it is not empty.
    fn shared(self, other: Self) -> Option<Self> {
        let shared = Self { low: self.low.max(other.low), high: self.high.min(other.high) };
        (shared.low <= shared.high).then_some(shared)
    }
}

/// Marzullo's algorithm. Returns the interval that the most sources share, and their number, or `None`
/// without sources. Ties go to the narrowest interval, then to the earliest.
#[must_use]
pub fn agree(sources: &[Interval]) -> Option<(Interval, usize)> {
    // The best interval starts at the start of some source and ends at the first end among those that share
    // it.
    let shared_from = |low: i64| {
        let sharing = || sources.iter().filter(move |source| source.low <= low && low <= source.high);
        let high = sharing().map(|source| source.high).min()?;
        Some((Interval { low, high }, sharing().count()))
    };
    let candidates = sources.iter().filter_map(|source| shared_from(source.low));
    candidates.min_by_key(|(interval, count)| (usize::MAX - count, interval.width(), interval.low))
}

/// A measurement of a peer's clock.
#[derive(Clone, Copy, Debug)]
struct Sample {
    ahead: Interval,
    at: Instant,
}

impl Sample {
    /// The offset, widened by the possible drift until `now`. `None` once the sample has expired.
    fn at(&self, now: Instant) -> Option<Interval> {
        let age = now.since(self.at);
        let seconds = i64::try_from(age.as_secs()).ok()? + 1;
        (age <= SAMPLE_LIFETIME).then(|| self.ahead.widened(seconds * DRIFT))
    }
}

/// The last timestamp in the log.
#[derive(Clone, Copy, Debug)]
struct LastTimestamp {
    timestamp: u64,
    seen_at: Instant,
}

/// One replica's view of all clocks.
#[derive(Debug)]
pub(in crate::vsr) struct Clock {
    /// One per voter. Our own is never set.
    samples: ByMember<Option<Sample>>,
    last: Option<LastTimestamp>,
    /// Since when our clock has disagreed with the majority.
    disagrees_since: Option<Instant>,
    /// What the node knows about our own clock.
    pub(in crate::vsr) node: ClockState,
}

impl Clock {
    pub(in crate::vsr) fn new(members: &Members) -> Self {
        Self {
            samples: ByMember::new(members.voters(), &None),
            last: None,
            disagrees_since: None,
            node: ClockState::default(),
        }
    }

    pub(in crate::vsr) fn reshape(&mut self, members: &Members) {
        self.samples.reshape(members.voters());
    }

    /// Records the timestamp of a new entry.
    pub(in crate::vsr) fn note(&mut self, timestamp: u64, now: Instant) {
        self.last = Some(LastTimestamp { timestamp, seen_at: now });
    }

    /// The last timestamp plus the time since then, or `stored` if this process has seen no new entry.
    fn continued(&self, stored: u64, now: Instant) -> u64 {
        let Some(last) = self.last else { return stored };
        let elapsed = u64::try_from(now.since(last.seen_at).as_nanos()).unwrap_or(u64::MAX);
        last.timestamp.saturating_add(elapsed)
    }

    /// Whether our own clock is at most the tolerance ahead of the log's time.
    fn is_current(&self, stored: u64, now: Now) -> bool {
        now.wall.0 <= self.continued(stored, now.mono).saturating_add_signed(TOLERANCE)
    }

    /// The time if no interval is agreed.
    fn unagreed(&self, stored: u64, now: Now, quorum: usize) -> u64 {
        // The last entry may have arrived late, and a revocation would then miss the newest tokens.
        let own = self.is_current(stored, now).then_some(now.wall.0);
        let known = self.earliest(now, quorum).or(own);
        self.continued(stored, now.mono).max(known.unwrap_or(0))
    }

    /// Records that a peer's clock showed `wall` between `asked` and `now`.
    fn sample(&mut self, peer: ReplicaId, wall: u64, asked: Instant, now: Instant) {
        let Some(wall) = i64::try_from(wall).ok().filter(|wall| *wall > 0) else { return };
        let ahead_of = |mono: Instant| wall.saturating_sub(i64::try_from(mono.0).unwrap_or(i64::MAX));
        let fresh = Sample { ahead: Interval { low: ahead_of(now), high: ahead_of(asked) }, at: now };

        let Some(known) = self.samples.get_mut(peer) else { return };
        let old = known.and_then(|sample| sample.at(now));
        // Keep the narrower sample, unless the peer's clock was stepped in between.
        let better =
            old.is_none_or(|old| fresh.ahead.width() <= old.width() || fresh.ahead.shared(old).is_none());
        if better {
            *known = Some(fresh);
        }
    }

    /// The interval on which `quorum` clocks agree. One that includes our own clock is preferred.
    fn agreed(&self, now: Now, quorum: usize) -> Option<Interval> {
        let own = own_offset(now)?.widened(TOLERANCE);
        let mut sources = [own; 8];
        let mut count = 1;
        for ahead in self.fresh(now.mono).take(sources.len() - 1) {
            sources[count] = ahead.widened(TOLERANCE);
            count += 1;
        }
        let sources = &sources[..count];

        let mut with_us = [own; 8];
        let mut sharing = 0;
        for shared in sources.iter().filter_map(|source| source.shared(own)) {
            with_us[sharing] = shared;
            sharing += 1;
        }

        let enough = |agreed: Option<(Interval, usize)>| agreed.filter(|(_, count)| *count >= quorum);
        enough(agree(&with_us[..sharing])).or_else(|| enough(agree(sources))).map(|(interval, _)| interval)
    }

    /// The offsets of the peers whose samples have not expired.
    fn fresh(&self, now: Instant) -> impl Iterator<Item = Interval> + '_ {
        self.samples.values().filter_map(move |sample| sample.as_ref()?.at(now))
    }

    /// The earliest known clock, once `quorum` clocks are known. One fast clock cannot move it forward.
    fn earliest(&self, now: Now, quorum: usize) -> Option<u64> {
        let own = own_offset(now)?;
        let known = self.fresh(now.mono).count() + 1;
        let low = self.fresh(now.mono).map(|ahead| ahead.low).fold(own.low, i64::min);
        (known >= quorum).then(|| wall_at(low, now.mono))
    }

    /// Keeps a time close to the node's, because a majority of peers may just have started with wrong clocks.
    fn near_own(&self, time: u64, now: Now) -> u64 {
        if !matches!(self.node.standing, Standing::Agreed | Standing::Checking) {
            return time;
        }
        time.clamp(now.wall.0.saturating_sub(STEP_MAX_NS), now.wall.0.saturating_add(STEP_MAX_NS))
    }

    /// Returns how long our clock has disagreed with the majority, or `None` if it does not.
    fn track_disagreement(&mut self, now: Now, quorum: usize) -> Option<Duration> {
        let offsets = own_offset(now).zip(self.agreed(now, quorum));
        let outside = offsets.is_some_and(|(own, agreed)| own.widened(TOLERANCE).shared(agreed).is_none());
        self.disagrees_since = outside.then(|| self.disagrees_since.unwrap_or(now.mono));
        self.disagrees_since.map(|since| now.mono.since(since))
    }
}

/// How far our own wall clock is ahead of our monotonic clock.
fn own_offset(now: Now) -> Option<Interval> {
    let wall = i64::try_from(now.wall.0).ok()?;
    let ahead = wall.saturating_sub(i64::try_from(now.mono.0).ok()?);
    Some(Interval { low: ahead, high: ahead })
}

/// What a wall clock with the offset `ahead` shows at `mono`.
fn wall_at(ahead: i64, mono: Instant) -> u64 {
    u64::try_from(ahead.saturating_add(i64::try_from(mono.0).unwrap_or(i64::MAX))).unwrap_or(0)
}

impl<M: Machine> Replica<M> {
    fn clock_quorum(&self) -> usize {
        usize::from(self.members.quorums().replicas) / 2 + 1
    }

    /// The number of clocks that the first entry needs. A replication quorum can commit, so its clocks must suffice.
    fn clocks_needed(&self) -> usize {
        usize::from(self.members.quorums().replication).min(self.clock_quorum())
    }

    /// Whether a majority of wall clocks agree. If not, timestamps advance from the last one, and the
    /// operator should check the clocks.
    #[must_use]
    pub fn clocks_agree(&self) -> bool {
        self.clock.agreed(self.now, self.clock_quorum()).is_some()
    }

    /// The first entry waits for the clocks of a replication quorum, so one bad clock cannot skew all later
    /// entries. So does an entry whose time would be stale, as after a restart: a revocation would miss the newest tokens.
    pub(in crate::vsr) fn time_is_known(&self) -> bool {
        let head = self.journal.header(self.journal.head).filter(|head| head.timestamp.get() > 0);
        let is_current = head.is_some_and(|head| self.clock.is_current(head.shard_time(), self.now));
        (is_current || self.clock.earliest(self.now, self.clocks_needed()).is_some())
            && !self.awaits_clock_check()
    }

    /// The timestamp of the next entry, at least `earliest`.
    pub(in crate::vsr) fn timestamp(&mut self, earliest: u64) -> u64 {
        let now = self.now;
        let quorum = self.clock_quorum();
        let time = if quorum == 1 && !self.clock.node.lead.is_zero() {
            // A sole voter has no peers' clocks, but its node knows of an earlier one.
            let lead = u64::try_from(self.clock.node.lead.as_nanos()).unwrap_or(u64::MAX);
            self.clock.continued(earliest, now.mono).max(now.wall.0.saturating_sub(lead))
        } else if let Some(agreed) = self.clock.agreed(now, quorum) {
            now.wall.0.clamp(wall_at(agreed.low, now.mono), wall_at(agreed.high, now.mono))
        } else {
            self.clock.unagreed(earliest, now, self.clocks_needed())
        };

        let time = self.clock.near_own(time, now);
        let time = time.max(earliest);
        self.clock.note(time, now.mono);
        time
    }

    /// How long our clock has disagreed with the majority.
    pub(in crate::vsr) fn clock_disagreement(&mut self) -> Option<Duration> {
        let quorum = self.clock_quorum();
        self.clock.track_disagreement(self.now, quorum)
    }

    /// The nonce of a ping that asks for the time. It encodes the send time and our incarnation.
    pub(in crate::vsr) fn time_probe_nonce(&self) -> u128 {
        let mono = self.now.mono.0 & ((1 << MONO_BITS) - 1);
        u128::from(self.incarnation() << MONO_BITS | mono)
    }

    /// The nonce of a pong: the ping's nonce, with our wall clock in the upper half if the ping asked for
    /// it.
    pub(in crate::vsr) fn time_reply_nonce(&self, probe: u128) -> u128 {
        if probe & NOT_A_TIME_PROBE != 0 || probe >> 64 != 0 || probe == 0 {
            return probe;
        }
        u128::from(self.now.wall.0 & !(1 << 63)) << 64 | probe
    }

    /// Samples the clock in a pong. Returns when the ping was sent, if this incarnation sent it.
    pub(in crate::vsr) fn note_answer(&mut self, from: ReplicaId, pong: &Frame) -> Option<Instant> {
        let asked = self.asked_at(pong)?;
        let wall = u64::try_from(pong.header.probe() >> 64).expect("64 bits");
        self.clock.sample(from, wall, asked, self.now.mono);
        Some(asked)
    }

    /// When this incarnation sent the ping that a pong answers, if that ping is recent and asked for the time.
    pub(in crate::vsr) fn asked_at(&self, pong: &Frame) -> Option<Instant> {
        let nonce = pong.header.probe();
        let wall = nonce >> 64;
        let probe = u64::try_from(nonce & u128::from(u64::MAX)).expect("masked");
        if nonce & NOT_A_TIME_PROBE != 0
            || wall == 0
            || probe >> MONO_BITS != self.incarnation() << MONO_BITS >> MONO_BITS
        {
            return None;
        }

        // The nonce has only the low bits of the send time, so the difference wraps.
        let now = self.now.mono;
        let ago = now.0.wrapping_sub(probe) & ((1 << MONO_BITS) - 1);
        let asked = Instant(now.0.checked_sub(ago)?);
        (now.since(asked) <= SAMPLE_LIFETIME).then_some(asked)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::prelude::*;

    use super::*;
    use crate::types::UnixNanos;

    fn sources() -> impl Strategy<Value = Vec<Interval>> {
        let one = (-20..20_i64, 0..12_i64).prop_map(|(low, width)| Interval { low, high: low + width });
        prop::collection::vec(one, 0..8)
    }

    /// Reference implementation that tries every point.
    fn brute_force(sources: &[Interval]) -> Option<(Interval, usize)> {
        let sharing = |at: i64| sources.iter().filter(|one| one.low <= at && at <= one.high).count();
        let most = (-20..40).map(sharing).max().filter(|most| *most > 0)?;
        let mut found = Vec::new();
        let mut at = -20;
        while at < 40 {
            if sharing(at) == most {
                let same = |other: &i64| {
                    sources.iter().all(|one| {
                        (one.low <= at && at <= one.high) == (one.low <= *other && *other <= one.high)
                    })
                };
                let high = (at..40).take_while(same).last().expect("itself");
                found.push(Interval { low: at, high });
                at = high;
            }
            at += 1;
        }
        found.into_iter().min_by_key(|one| (one.width(), one.low)).map(|interval| (interval, most))
    }

    proptest! {
        #[test]
        fn marzullo_matches_a_brute_force_search(sources in sources()) {
            prop_assert_eq!(agree(&sources), brute_force(&sources));
        }

        #[test]
        fn samples_hold_the_true_difference_of_the_clocks(
            sent in 0..1_000_000_u64, there in 0..1_000_000_u64, back in 0..1_000_000_u64, ahead in 1..1_000_000_i64,
        ) {
            let members = Members::first(3, 2).expect("safe");
            let mut clock = Clock::new(&members);
            let read = sent + there;
            let wall = read.checked_add_signed(ahead).expect("positive");
            clock.sample(ReplicaId(1), wall, Instant(sent), Instant(read + back));
            let sample = clock.samples.get(ReplicaId(1)).copied().flatten();
            if let Some(Sample { ahead: Interval { low, high }, .. }) = sample {
                prop_assert!(low <= ahead && ahead <= high);
            }
        }
    }

    const SECOND: i64 = 1_000_000_000;

    /// The clock of one of three replicas, with samples of peers at the given offsets from true time.
    fn with_samples(peers: &[(u16, i64)]) -> (Clock, Now) {
        let mut clock = Clock::new(&Members::first(3, 2).expect("safe"));
        let now = Now { mono: Instant(5_000_000_000), wall: UnixNanos(1_700_000_000_000_000_000) };
        for (peer, ahead) in peers {
            let wall = now.wall.0.checked_add_signed(*ahead).expect("positive");
            clock.sample(ReplicaId(*peer), wall, Instant(now.mono.0 - 1_000_000), now.mono);
        }
        (clock, now)
    }

    #[test]
    fn the_local_clock_is_an_outlier_when_the_others_agree_without_it() {
        let (mut clock, now) = with_samples(&[(1, 2 * SECOND), (2, 2 * SECOND)]);
        assert_eq!(clock.track_disagreement(now, 2), Some(Duration::ZERO));
        let later = Now { mono: now.mono.after(Duration::from_secs(1)), ..now };
        let later = Now { wall: UnixNanos(later.wall.0 + 1_000_000_000), ..later };
        assert_eq!(clock.track_disagreement(later, 2), Some(Duration::from_secs(1)));
        let (mut clock, now) = with_samples(&[(1, 2 * SECOND), (2, 0)]);
        assert_eq!(clock.track_disagreement(now, 2), None, "one of the others is off");
        let (mut clock, now) = with_samples(&[(1, 2 * SECOND), (2, -2 * SECOND)]);
        assert_eq!((clock.agreed(now, 2), clock.track_disagreement(now, 2)), (None, None), "nobody agrees");
    }

    /// Both peers agree with each other, and one of them with us. The interval with our clock wins.
    #[test]
    fn a_tie_between_two_pairs_goes_to_the_one_with_the_local_clock() {
        let (clock, now) = with_samples(&[(1, 300_000_000), (2, 700_000_000)]);
        let ours = own_offset(now).expect("after 1970");
        let agreed = clock.agreed(now, 2).expect("two of three agree");
        assert!(ours.widened(TOLERANCE).shared(agreed).is_some(), "{agreed:?}, ours {ours:?}");
        // Widened by the tolerance, the two clocks share the range from 50 to 250 ms ahead of ours.
        let ahead = [agreed.low, agreed.high].map(|at| (at - ours.low) / 1_000_000);
        assert!((45..=50).contains(&ahead[0]) && ahead[1] == 250, "{ahead:?}");
    }

    #[test]
    fn a_clock_that_was_set_is_noticed_at_the_next_sample() {
        let (mut clock, now) = with_samples(&[(1, 0)]);
        assert!(clock.agreed(now, 2).is_some());
        let wall = now.wall.0 + 3_000_000_000;
        clock.sample(ReplicaId(1), wall, Instant(now.mono.0 - 50_000_000), now.mono);
        assert!(clock.agreed(now, 2).is_none());
    }

    #[test]
    fn without_other_clocks_our_own_counts_only_near_the_time_of_the_log() {
        let (clock, now) = with_samples(&[]);
        let lag_after = |log_lag: u64| now.wall.0 - clock.unagreed(now.wall.0 - log_lag, now, 2);
        assert_eq!([200_000_000, 300_000_000].map(lag_after), [0, 300_000_000]);
    }

    #[test]
    fn expired_clock_samples_do_not_count() {
        let (clock, now) = with_samples(&[(1, 0), (2, 0)]);
        let later = Now {
            mono: now.mono.after(Duration::from_secs(11)),
            wall: UnixNanos(now.wall.0 + 11_000_000_000),
        };
        assert_eq!(clock.agreed(later, 2), None);
        assert_eq!(clock.earliest(later, 2), None);
    }
}
