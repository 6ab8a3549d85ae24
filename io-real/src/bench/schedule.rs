//! The times at which the messages of an open loop are due.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mio::{Token, Waker};
use tigerchat_runtime::thread;

use super::client::ClientError;

pub(crate) const WAKER: Token = Token(usize::MAX);

#[derive(Clone, Copy)]
pub(crate) struct Schedule {
    pub began: Instant,
    /// Messages per second.
    pub rate: u32,
}

impl Schedule {
    pub(crate) fn due(self, number: u64) -> Instant {
        self.began + Duration::from_nanos(number * 1_000_000_000 / u64::from(self.rate))
    }

    /// Runs an event loop. A second thread wakes it when a message is due, because `poll` times only whole milliseconds.
    pub(crate) fn pace(
        self,
        messages: u64,
        waker: &Waker,
        event_loop: &mut dyn FnMut() -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let is_over = AtomicBool::new(false);
        let pace = || {
            let mut woken = None;
            for due in (0..messages).map(|number| self.due(number)) {
                if is_over.load(Ordering::Relaxed) {
                    return;
                }
                // Messages that are already due share one wake-up.
                if woken < Some(due) {
                    std::thread::sleep(due.saturating_duration_since(Instant::now()));
                    woken = Some(Instant::now());
                    waker.wake().expect("the poll outlives this thread");
                }
            }
        };
        let run = || {
            let outcome = event_loop();
            is_over.store(true, Ordering::Relaxed);
            outcome
        };

        let (paced, outcome) = thread::both(pace, run);
        paced.expect("pacing does not panic");
        outcome
    }
}
