//! Readiness, status and watchdog messages for systemd. Without `NOTIFY_SOCKET`, nothing is sent.
//!
//! Invariant: only the event loop sends them, so they stop when it is stuck.

use std::time::{Duration, Instant};

use sd_notify::NotifyState;

use super::admin::SharedReport;

/// The longest pause between two messages, apart from the loop's sleep.
const NOTIFY_EVERY: Duration = Duration::from_secs(1);
/// How far each message moves the start timeout, in microseconds. A node may wait for its peers, or catch up, for any time.
const START_EXTENSION: u32 = 30_000_000;

#[derive(Debug)]
pub struct Notifier {
    report: SharedReport,
    every: Duration,
    sent: Option<Instant>,
    has_been_ready: bool,
    has_failed: bool,
}

impl Notifier {
    pub fn from_environment(report: SharedReport) -> Option<Self> {
        std::env::var_os("NOTIFY_SOCKET")?;
        let every = sd_notify::watchdog_enabled().map_or(NOTIFY_EVERY, |limit| NOTIFY_EVERY.min(limit / 4));
        Some(Self { report, every, sent: None, has_been_ready: false, has_failed: false })
    }

    /// Call it after each turn.
    pub fn tick(&mut self) {
        if self.sent.is_some_and(|at| at.elapsed() < self.every) {
            return;
        }
        self.sent = Some(Instant::now());
        let not_ready = self.report.lock().expect("nothing panics with the lock").not_ready.clone();
        let not_ready = not_ready.as_deref();
        let mut states = vec![NotifyState::Watchdog, NotifyState::Status(not_ready.unwrap_or("ready"))];
        if !self.has_been_ready {
            states.push(
                not_ready.map_or(NotifyState::Ready, |_| NotifyState::ExtendTimeoutUsec(START_EXTENSION)),
            );
        }
        match sd_notify::notify(&states) {
            Ok(()) => self.has_been_ready |= not_ready.is_none(),
            Err(_) if self.has_failed => {}
            Err(error) => {
                self.has_failed = true;
                tracing::warn!(%error, "cannot notify systemd through NOTIFY_SOCKET");
            }
        }
    }
}
