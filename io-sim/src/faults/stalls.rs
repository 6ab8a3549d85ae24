//! Disks that stand still and go on: what a controller that resets looks like, or a neighbour who takes all there is.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{mostly_short, ms, ppm_up_to};
use crate::world::random::{ALWAYS, Ppm, Random};

/// A disk that completes nothing for a time, and then everything (gray failure): its process goes on, and answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stalls {
    /// Mean time from one to the next.
    pub every: Duration,
    pub lasting: RangeInclusive<Duration>,
    /// How many aim at the primary.
    pub at_primary: Ppm,
    /// How many of these last longer than a primary bears it.
    pub unborne: Ppm,
    /// How many befall everybody but the primary, for longer than it bears that, if it does not bear much.
    pub others: Ppm,
}

impl Stalls {
    pub(super) fn draw(chance: Ppm, seed: u64) -> Option<Self> {
        let random = &mut Random::new(seed, "stalls", 0);
        random.chance(chance).then(|| {
            let least = ms(10..=150, random);
            Self {
                every: ms(300..=2_000, random),
                lasting: least..=least + mostly_short(30..=400, 1_500, random),
                at_primary: ppm_up_to(ALWAYS, random),
                unborne: 300_000,
                others: 150_000,
            }
        })
    }
}
