//! The latencies that a replica has measured, and when it last heard from the primary and from each peer.

use core::time::Duration;

use crate::shard::membership::{ByMember, Members};
use crate::types::{Instant, ReplicaId};

/// How many of the latest entries have their time of preparation remembered.
const TIMED: usize = 32;
/// How many samples an estimate needs before it is used.
const ENOUGH: u32 = 4;
/// The cap on a sample, in nanoseconds, so that a single stall is soon forgotten.
const LONGEST: u64 = 2_000_000_000;

/// The running mean and deviation of a duration, in nanoseconds, as in TCP's retransmission timer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Estimate {
    mean: u64,
    deviation: u64,
    latest: u64,
    samples: u32,
}

impl Estimate {
    fn note(&mut self, sample: Duration) {
        let sample = u64::try_from(sample.as_nanos()).unwrap_or(LONGEST).min(LONGEST);
        if self.samples == 0 {
            self.mean = sample;
            self.deviation = sample / 2;
        } else {
            self.deviation = self.deviation - self.deviation / 4 + self.mean.abs_diff(sample) / 4;
            self.mean = self.mean - self.mean / 8 + sample / 8;
        }

        self.latest = sample;
        self.samples = self.samples.saturating_add(1);
    }

    fn mean(&self) -> Option<Duration> {
        (self.samples >= ENOUGH).then(|| Duration::from_nanos(self.mean))
    }

    /// A duration that samples rarely exceed.
    fn bound(&self) -> Option<Duration> {
        (self.samples >= ENOUGH).then(|| Duration::from_nanos(self.mean + 4 * self.deviation))
    }
}

/// Latency estimates and times of last contact. An estimate is `None` until there are enough samples.
#[derive(Debug)]
pub(in crate::vsr) struct Detector {
    /// Backup: when the primary of this view was last heard.
    primary_seen_at: Instant,
    /// Backup: when it began to follow this view.
    view_began: Instant,
    /// Backup: the jitter added to the primary timeout in this view, in units of 1/1024.
    jitter: u32,
    /// Backup: from one heartbeat of the primary to the next.
    heartbeats: Estimate,
    /// From a ping to its pong.
    trips: ByMember<Estimate>,
    /// Primary: from a prepare to its acknowledgement. For the primary itself, to the end of its flush.
    acks: ByMember<Estimate>,
    /// When each peer last answered a frame of ours, which shows that the link worked in both directions.
    answered: ByMember<Instant>,
    /// Primary: when the latest entries were prepared.
    sent: [(u64, Instant); TIMED],
}

impl Detector {
    pub(in crate::vsr) fn new(members: &Members) -> Self {
        let none = Estimate::default();
        Self {
            primary_seen_at: Instant::default(),
            view_began: Instant::default(),
            jitter: 0,
            heartbeats: none,
            trips: ByMember::new(members.ids(), &none),
            acks: ByMember::new(members.ids(), &none),
            answered: ByMember::new(members.ids(), &Instant::default()),
            sent: [(0, Instant::default()); TIMED],
        }
    }

    pub(in crate::vsr) fn reshape(&mut self, members: &Members) {
        self.trips.reshape(members.ids());
        self.acks.reshape(members.ids());
        self.answered.reshape(members.ids());
    }

    /// Starts a view as its primary: every peer counts as having just answered.
    pub(in crate::vsr) fn begin_view(&mut self, now: Instant) {
        self.answered.fill(&now);
        self.sent = [(0, now); TIMED];
    }

    /// Starts a view as a backup. `jitter`, in units of 1/1024, is sampled for each view, so that two backups
    /// do not time out together (H17).
    pub(in crate::vsr) fn begin_view_as_backup(&mut self, jitter: u32, now: Instant) {
        self.jitter = jitter;
        self.primary_seen_at = now;
        self.view_began = now;
    }

    /// Starts the estimate of heartbeat gaps at their configured interval. A first sample has eight times the weight
    /// of any other, so it must not be a late heartbeat.
    pub(in crate::vsr) fn expect_heartbeats(&mut self, interval: Duration) {
        if self.heartbeats.samples == 0 {
            self.heartbeats.note(interval);
        }
    }

    /// Records a sign of life from the primary, and returns the time since the previous one. That is zero for the
    /// first of a view: the primary may have started later than this backup.
    pub(in crate::vsr) fn on_primary_seen(&mut self, now: Instant) -> Duration {
        let previous = core::mem::replace(&mut self.primary_seen_at, now);
        if previous == self.view_began { Duration::ZERO } else { now.since(previous) }
    }

    /// The primary timeout with this view's jitter added.
    pub(in crate::vsr) fn with_jitter(&self, timeout: Duration) -> Duration {
        timeout * (1024 + self.jitter) / 1024
    }

    pub(in crate::vsr) fn note_heartbeat(&mut self, gap: Duration) {
        self.heartbeats.note(gap);
    }

    pub(in crate::vsr) fn note_trip(&mut self, peer: ReplicaId, asked: Instant, now: Instant) {
        if let Some(trip) = self.trips.get_mut(peer) {
            trip.note(now.since(asked));
        }
    }

    pub(in crate::vsr) fn note_answered(&mut self, peer: ReplicaId, now: Instant) {
        self.answered.set(peer, now);
    }

    pub(in crate::vsr) fn note_prepared(&mut self, op: u64, now: Instant) {
        self.sent[Self::place(op)] = (op, now);
    }

    pub(in crate::vsr) fn note_acked(&mut self, replica: ReplicaId, op: u64, now: Instant) {
        if let (Some(sent), Some(ack)) = (self.sent_at(op), self.acks.get_mut(replica)) {
            ack.note(now.since(sent));
        }
    }

    pub(in crate::vsr) fn answered(&self, peer: ReplicaId) -> Option<Instant> {
        self.answered.get(peer).copied()
    }

    /// When `op` was prepared, if it is recent enough to be remembered.
    pub(in crate::vsr) fn sent_at(&self, op: u64) -> Option<Instant> {
        let (of, at) = self.sent[Self::place(op)];
        (of == op && op > 0).then_some(at)
    }

    /// The mean time from a prepare until `replica` has the entry durable.
    pub(in crate::vsr) fn ack_mean(&self, replica: ReplicaId) -> Option<Duration> {
        self.acks.get(replica)?.mean()
    }

    /// The last sample of that time, or zero.
    pub(in crate::vsr) fn latest_ack(&self, replica: ReplicaId) -> Duration {
        Duration::from_nanos(self.acks.get(replica).map_or(0, |it| it.latest))
    }

    /// A time that the acknowledgements of `replica` rarely exceed.
    pub(super) fn ack_bound(&self, replica: ReplicaId) -> Option<Duration> {
        self.acks.get(replica)?.bound()
    }

    /// A time that round trips to `peer` rarely exceed.
    pub(in crate::vsr::view) fn trip_bound(&self, peer: ReplicaId) -> Option<Duration> {
        self.trips.get(peer)?.bound()
    }

    /// The round trip to `peer`, or zero without a sample. It is the smaller of the mean and the latest sample, so that
    /// a stall stops counting with the next pong.
    pub(super) fn usual_trip(&self, peer: ReplicaId) -> Duration {
        Duration::from_nanos(self.trips.get(peer).map_or(0, |trip| trip.mean.min(trip.latest)))
    }

    /// The mean gap between the primary's heartbeats.
    pub(super) fn heartbeat_mean(&self) -> Option<Duration> {
        self.heartbeats.mean()
    }

    /// A time that the gaps between the primary's heartbeats rarely exceed.
    pub(super) fn heartbeat_bound(&self) -> Option<Duration> {
        self.heartbeats.bound()
    }

    fn place(op: u64) -> usize {
        usize::try_from(op % TIMED as u64).expect("below the number of places")
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn an_estimate_follows_its_samples_and_forgets_a_stall() {
        let mut estimate = Estimate::default();
        assert_eq!(estimate.bound(), None);
        (0..50).for_each(|_| estimate.note(Duration::from_millis(20)));
        let calm = estimate.bound().expect("enough samples");
        assert!(calm < Duration::from_millis(22), "{calm:?}");
        estimate.note(Duration::from_secs(3_600));
        assert!(estimate.bound().expect("enough samples") > Duration::from_secs(1));
        (0..100).for_each(|_| estimate.note(Duration::from_millis(20)));
        assert!(estimate.bound().expect("enough samples") < Duration::from_millis(22));
    }

    /// The first sample is the mean, and half of it the deviation. Each later sample has a weight of 1/8 in
    /// the mean, and its distance from the mean has a weight of 1/4 in the deviation.
    #[test]
    fn the_estimate_follows_the_tcp_formula() {
        let mut estimate = Estimate::default();
        let mut noted = Vec::new();
        for sample in [800, 1_600, 1_000, 104] {
            assert_eq!((estimate.mean(), estimate.bound()), (None, None), "too few samples");
            estimate.note(Duration::from_nanos(sample));
            noted.push((estimate.mean, estimate.deviation));
        }
        assert_eq!(noted, [(800, 400), (900, 500), (913, 400), (812, 502)]);
        let ns = Duration::from_nanos;
        assert_eq!((estimate.mean(), estimate.bound()), (Some(ns(812)), Some(ns(812 + 4 * 502))));
    }

    #[test]
    fn only_the_latest_entries_are_timed() {
        let mut detector = Detector::new(&Members::first(3, 2).unwrap());
        detector.begin_view(Instant(1));
        assert_eq!([0, 5].map(|op| detector.sent_at(op)), [None, None]);
        detector.note_prepared(5, Instant(7));
        let later = 5 + TIMED as u64;
        assert_eq!([5, later].map(|op| detector.sent_at(op)), [Some(Instant(7)), None]);
        detector.note_prepared(later, Instant(9));
        assert_eq!([5, later].map(|op| detector.sent_at(op)), [None, Some(Instant(9))]);
    }
}
