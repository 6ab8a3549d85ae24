//! The bytes that a mirror may have in flight: a multiple of what arrives in the shortest round trip.
//!
//! While the window is the limit, that multiplies it in each round trip. Once the link or a disk is, it stops growing, so
//! little waits in the link's queue, which heartbeats share.

use core::time::Duration;

use crate::types::Instant;

const BYTES_MIN: u64 = 1 << 20;
const BYTES_MAX: u64 = 32 << 20;
const GAIN: u64 = 2;

#[derive(Debug, Default)]
pub(super) struct Window {
    bytes: u64,
    arrived: u64,
    since: Instant,
}

impl Window {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.clamp(BYTES_MIN, BYTES_MAX)
    }

    pub(super) fn on_arrival(&mut self, bytes: usize) {
        self.arrived += bytes as u64;
    }

    pub(super) fn adapt(&mut self, trip: Duration, now: Instant) {
        let elapsed = now.since(self.since);
        if elapsed > trip {
            let per_trip = u128::from(self.arrived) * trip.as_nanos() / elapsed.as_nanos();
            *self =
                Self { bytes: (GAIN * per_trip as u64).max(self.bytes() / 4 * 3), arrived: 0, since: now };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The window after 20 periods on a link of this many bytes per millisecond.
    fn settled(trip_ms: u64, rate: u64) -> u64 {
        let mut window = Window::default();
        for period in 1..=20 {
            window.on_arrival((window.bytes() * 200 / trip_ms).min(rate * 200) as usize);
            window.adapt(Duration::from_millis(trip_ms), Instant(period * 200_000_000));
        }
        window.bytes()
    }

    #[test]
    fn it_covers_the_round_trip_twice_within_its_limits() {
        assert_eq!(settled(150, 50_000), 2 * 150 * 50_000);
        assert_eq!(settled(1, 50_000), BYTES_MIN);
        assert_eq!(settled(150, 1_000_000), BYTES_MAX);
    }
}
