//! The single row of shard-wide values. All zeros is the empty state.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::types::FIRST_RELEASE;

const HOUR: u64 = 3_600_000_000_000;

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Counters {
    /// The release of the last executed op, minus [`FIRST_RELEASE`].
    release: u8,
    frozen_hours: [u8; 3],
    /// The shard's key horizon.
    pub(crate) horizon: U64,
    /// The last checkpoint whose wipe is expedited.
    pub(crate) hurry: U64,
    /// Retention's clock and hand.
    pub(crate) clock: U32,
    pub(crate) hand: U32,
}

impl Counters {
    pub(crate) fn release(&self) -> u32 {
        u32::from(self.release) + FIRST_RELEASE
    }

    pub(crate) fn set_release(&mut self, release: u32) {
        self.release = u8::try_from(release.saturating_sub(FIRST_RELEASE)).unwrap_or(u8::MAX);
    }

    /// A bound on all frozen timestamps, in Unix nanoseconds. Zero if the time was never reset.
    pub(crate) fn frozen_until(&self) -> u64 {
        let [low, middle, high] = self.frozen_hours;
        u64::from(u32::from_le_bytes([low, middle, high, 0])).saturating_mul(HOUR)
    }

    /// Rounds `time` up to an hour.
    pub(crate) fn set_frozen_until(&mut self, time: u64) {
        self.frozen_hours.copy_from_slice(&time.div_ceil(HOUR).to_le_bytes()[..3]);
    }
}
