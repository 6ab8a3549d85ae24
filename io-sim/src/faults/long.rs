//! Long runs, in which faults hit an old shard. In the swarm plan, the median run commits only about 17 ops
//! before healing.
//!
//! Invariant: the log wraps dozens of times before healing.

use super::{Drawn, ms};
use crate::world::random::Random;

/// Blocks that retention cannot free in an old shard, whose idempotency key table is full and whose history
/// has more levels. A small grid without them would stay full forever; `format` never creates one that small.
const GROWN: u32 = 60;
/// Log wraps required before healing.
const WRAPS: u32 = 24;

/// Gives a run a tiny log, more calls made one at a time, and a fault phase that lasts until they are done.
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
