//! The monotonic and wall clocks of a process.
//!
//! Invariant: no process sees virtual time directly. Each has its own monotonic origin, wall-clock offset and
//! drift, which persist across restarts. Only the wall clock is ever stepped.

use std::time::Duration;

use tigerchat_core::types::{Instant, Now, UnixNanos};

use crate::faults::Clocks;
use crate::world::random::{ALWAYS, Random, nanos};

/// The wall-clock time at which every run begins: 2026-01-01 UTC.
pub const BEGINNING: UnixNanos = UnixNanos(1_767_225_600_000_000_000);

/// How one process's clocks differ from virtual time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Skew {
    /// The monotonic clock at the start of the run, in nanoseconds.
    mono: u64,
    /// How far the wall clock is ahead, in nanoseconds.
    wall: i64,
    /// Nanoseconds that both clocks gain in each millisecond.
    drift: i64,
}

impl Skew {
    /// Samples an offset and a drift within the limits of `clocks`, in either direction.
    #[must_use]
    pub fn draw(clocks: Option<&Clocks>, random: &mut Random) -> Self {
        let mono = random.below(1 << 40);
        let mut either = |most: u64| signed(random.within(0..=2 * most)) - signed(most);
        let wall = either(clocks.map_or(0, |clocks| nanos(clocks.offset)));
        Self { mono, wall, drift: clocks.map_or(0, |clocks| either(clocks.drift.into())) }
    }

    /// The process's clocks at virtual time `now`.
    #[must_use]
    pub fn read(&self, now: Instant) -> Now {
        let passed = self.own(now.0);
        let wall = signed(BEGINNING.0 + passed) + self.wall;
        Now { mono: Instant(self.mono + passed), wall: UnixNanos(wall.unsigned_abs()) }
    }

    /// The first virtual time at which the monotonic clock shows at least `mono`.
    #[must_use]
    pub fn world(&self, mono: Instant) -> Instant {
        // Avoids overflow. The clamped time is still beyond the end of any run.
        let passed = mono.0.saturating_sub(self.mono).min(u64::MAX / 4);
        if self.drift == 0 {
            return Instant(passed);
        }

        // Quotient and remainder are scaled separately, because a 128-bit division is slow.
        let million = u64::from(ALWAYS);
        let speed = million.checked_add_signed(self.drift).expect("clocks run forward");
        let mut at = passed / speed * million + passed % speed * million / speed;
        while self.own(at) < passed {
            at += 1;
        }
        Instant(at)
    }

    /// Steps the wall clock forward or back.
    pub fn step(&mut self, by: Duration, back: bool) {
        let by = signed(nanos(by));
        self.wall += if back { -by } else { by };
    }

    /// Converts nanoseconds of virtual time to this clock's.
    fn own(&self, world: u64) -> u64 {
        if self.drift == 0 {
            return world;
        }

        let million = i64::from(ALWAYS);
        let whole = signed(world / u64::from(ALWAYS)) * self.drift;
        let part = signed(world % u64::from(ALWAYS)) * self.drift / million;
        world.checked_add_signed(whole + part).expect("clocks run forward")
    }
}

/// The true wall-clock time.
#[must_use]
pub fn wall(now: Instant) -> UnixNanos {
    UnixNanos(BEGINNING.0 + now.0)
}

fn signed(nanos: u64) -> i64 {
    i64::try_from(nanos).expect("within three hundred years")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLOCKS: Clocks = Clocks { offset: Duration::from_secs(1), drift: 20_000, steps: None };

    #[test]
    fn a_skewed_deadline_maps_to_the_first_instant_that_reaches_it() {
        let mut random = Random::new(1, "test", 0);
        for at in (0..100_000_000_000).step_by(999_999_937) {
            let skew = Skew::draw(Some(&CLOCKS), &mut random);
            let shown = skew.read(Instant(at));
            let found = skew.world(shown.mono);
            assert!(found <= Instant(at) && skew.read(found).mono >= shown.mono, "{skew:?} {at}");
            assert!(found.0 == 0 || skew.read(Instant(found.0 - 1)).mono < shown.mono, "{skew:?} {at}");
        }
    }

    #[test]
    fn wall_clocks_skew_drift_and_step_while_monotonic_ones_only_drift() {
        let mut random = Random::new(1, "test", 0);
        let second = Instant(1_000_000_000);
        let mut skew = Skew::draw(Some(&CLOCKS), &mut random);
        let (begun, later) = (skew.read(Instant(0)), skew.read(second));
        assert!(begun.wall.0.abs_diff(BEGINNING.0) <= nanos(CLOCKS.offset));
        let gained = later.mono.since(begun.mono).as_nanos().abs_diff(1_000_000_000);
        assert!(0 < gained && gained <= 20_000_000, "{gained}");
        assert_eq!(u128::from(later.wall.0 - begun.wall.0), later.mono.since(begun.mono).as_nanos());
        skew.step(Duration::from_secs(3600), true);
        assert_eq!(skew.read(second).mono, later.mono);
        assert_eq!(later.wall.0 - skew.read(second).wall.0, 3_600_000_000_000);
    }
}
