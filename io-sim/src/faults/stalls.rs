//! Disk stalls, as caused by a controller reset or a noisy neighbor.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{mostly_short, ms, ppm_up_to};
use crate::world::random::{ALWAYS, Ppm, Random};

/// A gray failure: a disk completes nothing for a while and then catches up, while its process stays
/// responsive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stalls {
    /// Mean time between stalls.
    pub every: Duration,
    pub lasting: RangeInclusive<Duration>,
    /// The share that target the primary.
    pub at_primary: Ppm,
    /// The share of the primary's stalls that last long enough for it to abdicate.
    pub unborne: Ppm,
    /// The share that hit all backups instead, for longer than the primary's `no_progress` timeout if that is
    /// short.
    pub others: Ppm,
}

impl Stalls {
    pub(super) fn sample(chance: Ppm, seed: u64) -> Option<Self> {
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
