//! An open-loop load: each message is sent when it is due, whether or not earlier ones were acknowledged.
//!
//! Invariant: latency is measured from the due time, which avoids coordinated omission. A stall then counts against
//! every message that was due during it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use super::client::{Client, ClientError};
use super::{Measured, Prepared, Run};

/// The most unacknowledged messages, which is an edge's limit per connection. Waiting for it counts as latency.
pub const WINDOW: u32 = 1024;
/// The polling interval while the window is full.
const POLL: Duration = Duration::from_micros(50);

/// When each message is to be sent.
#[derive(Clone, Copy)]
struct Pace {
    began: Instant,
    /// Messages per second.
    rate: u32,
}

impl Pace {
    fn due(self, number: u64) -> Instant {
        self.began + Duration::from_nanos(number * 1_000_000_000 / u64::from(self.rate))
    }
}

/// Publishes `messages` messages at `rate` per second.
pub fn run(mut prepared: Prepared, messages: u64, rate: u32) -> Result<Run, ClientError> {
    let mut writer = prepared.client.writer()?;
    let (answered, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let pace = Pace { began: Instant::now(), rate };
    let Prepared { client, rooms, spread, body, run_key, flags } = &mut prepared;
    let mut measured = Measured::new();
    scope(|scope| {
        let sender = scope.spawn(|| {
            for number in 0..messages {
                sleep(pace.due(number).saturating_duration_since(Instant::now()));
                let is_full = || number - answered.load(Ordering::Relaxed) >= WINDOW.into();
                while is_full() && !is_over.load(Ordering::Relaxed) {
                    // Buffered messages cannot be acknowledged.
                    writer.flush()?;
                    sleep(POLL);
                }
                if is_over.load(Ordering::Relaxed) {
                    break;
                }
                let slot = u32::try_from(number).expect("fewer are asked for");
                writer.publish(&rooms[spread.next(rooms.len())], slot, number, *run_key, body);
                // Messages that are already due share one write.
                if number + 1 == messages || pace.due(number + 1) > Instant::now() {
                    writer.flush()?;
                }
            }
            Ok(())
        });
        let read = read(client, messages, |slots| {
            answered.fetch_add(slots.len() as u64, Ordering::Relaxed);
            let now = measured.poll(flags);
            for slot in slots {
                measured.record(pace.due(slot.into()), now);
            }
        });
        is_over.store(true, Ordering::Relaxed);
        // The reader's error comes first, because it may have stopped the sender.
        read.and(sender.join().expect("it does not panic"))
    })?;
    Ok(measured.into_run(WINDOW, pace.began.elapsed()))
}

/// Reads `messages` acknowledgements.
fn read(client: &mut Client, messages: u64, mut take: impl FnMut(Vec<u32>)) -> Result<(), ClientError> {
    let mut left = messages;
    while left > 0 {
        let slots = client.acknowledgements()?;
        left = left.saturating_sub(slots.len() as u64);
        take(slots);
    }
    Ok(())
}
