//! Network latency and network faults.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{LONG, mostly_short, ms, ppm_up_to, us};
use crate::world::random::{ALWAYS, Ppm, Random};

/// The latency of a frame without faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Latency {
    pub base: Duration,
    /// Each link's base latency is `base` times a random factor up to this.
    pub uneven: u32,
    pub jitter: Duration,
    /// The chance that a frame takes up to `tail` longer.
    pub tail_chance: Ppm,
    pub tail: Duration,
}

impl Latency {
    pub(super) fn sample(random: &mut Random) -> Self {
        Self {
            base: us(if random.chance(LONG) { 500..=3_000 } else { 10..=500 }, random),
            uneven: *random.pick(&[1, 1, 2, 5]),
            jitter: us(0..=500, random),
            tail_chance: ppm_up_to(20_000, random),
            tail: ms(1..=60, random),
        }
    }
}

/// The chances of faults for each frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrameFaults {
    pub drop: Ppm,
    pub duplicate: Ppm,
    /// Recorded and delivered once more after seconds (H08).
    pub replay: Ppm,
    pub replay_after: RangeInclusive<Duration>,
    /// A bit flips in transit. The receiver closes the connection.
    pub corrupt: Ppm,
    /// The end is missing.
    pub truncate: Ppm,
    /// Frames of one link may overtake each other.
    pub reorder: bool,
}

impl FrameFaults {
    pub(super) fn sample(random: &mut Random) -> Self {
        let mut ppm = |highest: Ppm| match random.below(3) {
            0 => 0,
            _ => ppm_up_to(highest, random),
        };
        let (drop, duplicate, replay) = (ppm(100_000), ppm(150_000), ppm(150_000));
        let (corrupt, truncate) = (ppm(10_000), ppm(10_000));
        let least = ms(50..=700, random);
        let replay_after = least..=least + ms(0..=1_300, random);
        Self { drop, duplicate, replay, replay_after, corrupt, truncate, reorder: random.chance(700_000) }
    }
}

/// The bandwidth and send buffer of each link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bandwidth {
    /// Bytes per second.
    pub rate: u64,
    /// Bytes that may be queued. Frames that find the buffer full are dropped.
    pub buffer: u64,
}

impl Bandwidth {
    pub(super) fn sample(random: &mut Random) -> Self {
        // Roughly log-uniform, so low rates are as likely as high ones.
        let doublings = random.within(0..=5);
        Self { rate: random.within(60_000..=120_000) << doublings, buffer: random.within(1..=16) * 1024 }
    }
}

/// Links that are much slower than the others, for a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowLinks {
    /// Mean time between slowdowns.
    pub every: Duration,
    pub lasting: RangeInclusive<Duration>,
    /// The factor by which latency increases.
    pub factor: u32,
}

impl SlowLinks {
    pub(super) fn sample(random: &mut Random) -> Self {
        let least = ms(20..=150, random);
        Self {
            every: ms(300..=2_000, random),
            lasting: least..=least + mostly_short(30..=400, 1_500, random),
            factor: u32::try_from(random.within(3..=100)).expect("small"),
        }
    }
}

/// Network partitions: sets of links that are cut and restored together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partitions {
    /// Mean time between partitions.
    pub every: Duration,
    pub lasting: RangeInclusive<Duration>,
    pub shapes: Vec<PartitionShape>,
    /// The share that cut only one direction (H18).
    pub one_way: Ppm,
    /// The share that target the primary.
    pub at_primary: Ppm,
    /// The share that flap several times before they end.
    pub flapping: Ppm,
    /// The share that spare the links of edges.
    pub edges_spared: Ppm,
}

impl Partitions {
    pub(super) fn sample(random: &mut Random) -> Self {
        let least = ms(10..=150, random);
        let mut shapes: Vec<_> = PartitionShape::ALL.into_iter().filter(|_| random.chance(400_000)).collect();
        shapes.push(*random.pick(&[PartitionShape::Isolate, PartitionShape::Split]));
        Self {
            every: ms(300..=2_000, random),
            lasting: least..=least + mostly_short(30..=400, 2_500, random),
            shapes,
            one_way: ppm_up_to(600_000, random),
            at_primary: ppm_up_to(ALWAYS, random),
            flapping: ppm_up_to(400_000, random),
            edges_spared: 350_000,
        }
    }
}

/// The topology of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionShape {
    /// One replica is isolated.
    Isolate,
    /// Two sides; each process is on one.
    Split,
    /// Each replica reaches only its two neighbors in a random ring.
    Ring,
    /// Two sides, and one replica that reaches both.
    Bridge,
}

impl PartitionShape {
    pub const ALL: [Self; 4] = [Self::Isolate, Self::Split, Self::Ring, Self::Bridge];
}
