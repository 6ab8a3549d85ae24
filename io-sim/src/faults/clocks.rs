//! Clock faults: offset, drift and steps.

use std::time::Duration;

use super::{ms, ppm_up_to};
use crate::world::random::{Ppm, Random};

/// How far the clocks of processes are off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clocks {
    /// The largest initial wall-clock offset, in either direction.
    pub offset: Duration,
    /// The largest drift of a process's clocks, in either direction.
    pub drift: Ppm,
    pub steps: Option<ClockSteps>,
}

impl Clocks {
    pub(super) fn sample(random: &mut Random) -> Self {
        Self {
            offset: ms(0..=1_500, random),
            drift: *random.pick(&[0, 200, 5_000, 20_000]),
            steps: random.chance(500_000).then(|| ClockSteps::sample(random)),
        }
    }
}

/// Steps of wall clocks, forward or back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClockSteps {
    /// Mean time between steps.
    pub every: Duration,
    /// The largest step.
    pub most: Duration,
    /// The share of steps that go back.
    pub back: Ppm,
}

impl ClockSteps {
    fn sample(random: &mut Random) -> Self {
        let most = *random.pick(&[5, 200, 2_000, 60_000, 3_600_000]);
        Self {
            every: ms(200..=2_000, random),
            most: ms(most / 5..=most, random),
            back: ppm_up_to(1_000_000, random),
        }
    }
}
