//! Measurements that replicas and edges both report.

use core::time::Duration;

/// The occupancy of one bounded queue or table (I21).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// The name of the queue or table.
    pub what: &'static str,
    /// The number of items in it.
    pub holds: usize,
    /// The most items that it can hold.
    pub limit: usize,
}

/// The upper bounds of a [`Histogram`]'s buckets, in microseconds. One more bucket takes the rest.
pub const BOUNDS_MICROS: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];

/// A distribution of durations. Recording one neither allocates nor locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    /// The durations in each bucket, not cumulative.
    pub counts: [u64; BOUNDS_MICROS.len() + 1],
    pub sum: Duration,
}

impl Histogram {
    pub fn record(&mut self, duration: Duration) {
        let nanos = duration.as_nanos();
        self.counts[BOUNDS_MICROS.partition_point(|bound| u128::from(bound * 1_000) < nanos)] += 1;
        self.sum = self.sum.saturating_add(duration);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_upper_bound_and_the_last_has_none() {
        let mut histogram = Histogram::default();
        [0, 100_000, 100_001, 11_000_000_000]
            .map(Duration::from_nanos)
            .into_iter()
            .for_each(|it| histogram.record(it));
        assert_eq!([0, 1, BOUNDS_MICROS.len()].map(|at| histogram.counts[at]), [2, 1, 1]);
        assert_eq!(histogram.sum, Duration::from_nanos(11_000_200_001));
    }
}
