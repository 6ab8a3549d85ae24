//! An open loop: each message is sent when it is due, whether or not those before it were answered.
//!
//! The one law: **latency counts from when a message was due**. A server that stands still for a moment is late for all
//! that fell into it, and a closed loop would see one of them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use super::client::Client;
use super::{Measured, Prepared, Run};

/// So many may be unanswered, which is what an edge takes of one connection. What is due then waits, and that counts.
pub const WINDOW: u32 = 1024;
/// Until somebody looks again whether there is room.
const SOON: Duration = Duration::from_micros(50);

/// When each message is to be sent.
#[derive(Clone, Copy)]
struct Pace {
    began: Instant,
    /// A second.
    rate: u32,
}

impl Pace {
    fn due(self, number: u64) -> Instant {
        self.began + Duration::from_nanos(number * 1_000_000_000 / u64::from(self.rate))
    }
}

/// Says so many messages, so many a second.
pub fn run(mut prepared: Prepared, messages: u64, rate: u32) -> Result<Run, String> {
    let mut writer = prepared.client.writer()?;
    let (answered, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let pace = Pace { began: Instant::now(), rate };
    let Prepared { client, rooms, spread, body, run_key, listener } = &mut prepared;
    let mut measured = Measured::new();
    scope(|scope| {
        let sender = scope.spawn(|| {
            for number in 0..messages {
                sleep(pace.due(number).saturating_duration_since(Instant::now()));
                let is_full = || number - answered.load(Ordering::Relaxed) >= WINDOW.into();
                while is_full() && !is_over.load(Ordering::Relaxed) {
                    // Nobody answers what has not left.
                    writer.flush()?;
                    sleep(SOON);
                }
                if is_over.load(Ordering::Relaxed) {
                    break;
                }
                let slot = u32::try_from(number).expect("fewer are asked for");
                writer.publish(&rooms[spread.next(rooms.len())], slot, number, *run_key, body);
                // What is due already leaves together.
                if number + 1 == messages || pace.due(number + 1) > Instant::now() {
                    writer.flush()?;
                }
            }
            Ok(())
        });
        let read = read(client, messages, |slots| {
            answered.fetch_add(slots.len() as u64, Ordering::Relaxed);
            let now = measured.look(listener);
            for slot in slots {
                measured.note(pace.due(slot.into()), now);
            }
        });
        is_over.store(true, Ordering::Relaxed);
        // Who sends may have ended because who reads did.
        read.and(sender.join().expect("it does not panic"))
    })?;
    Ok(measured.into_run(WINDOW, pace.began.elapsed()))
}

/// Takes so many acknowledgements.
fn read(client: &mut Client, messages: u64, mut take: impl FnMut(Vec<u32>)) -> Result<(), String> {
    let mut left = messages;
    while left > 0 {
        let slots = client.acknowledgements()?;
        left = left.saturating_sub(slots.len() as u64);
        take(slots);
    }
    Ok(())
}
