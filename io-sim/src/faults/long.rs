//! Worlds that live long. In those of the swarm trouble meets a young shard: the median one commits some 17 ops before the
//! healing. Here it meets an old one.
//!
//! The one law: **the log wraps dozens of times before the healing**, not after it.

use super::{Drawn, ms};
use crate::world::random::Random;

/// Blocks that no retention frees in an old shard: its table of keys is full, and its history has more levels. A small grid
/// without these stays full for ever; `format` makes none that is so small.
const GROWN: u32 = 60;
/// Two dozen, in each world.
const WRAPS: u32 = 24;

/// The same world with a tiny log, users who say more and one thing at a time, and trouble that lasts until they are done.
pub(super) fn stretch(mut drawn: Drawn, seed: u64) -> Drawn {
    let mut random = Random::new(seed, "long", 0);
    let interval: u8 = *random.pick(&[4, 4, 5, 6, 8]);
    drawn.shape.wal_slots = 2 * u32::from(interval);
    drawn.shape.pipeline = drawn.shape.pipeline.min(interval);
    if drawn.shape.spare_blocks > 0 {
        drawn.shape.spare_blocks += GROWN;
    }
    drawn.work.operations *= 3;
    drawn.work.burst = 1;
    drawn.work.think = ms(4..=12, &mut random) * drawn.work.users.into();
    drawn.faulty_for *= 15;
    (drawn.timing.patient, drawn.timing.progress) = (true, 6 * usize::from(interval));
    drawn.timing.wraps = WRAPS;
    drawn
}
