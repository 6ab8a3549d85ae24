//! Logging of failed disk operations with their cause, which the replica does not see.
//!
//! A replica retries failed writes, so each kind of operation is logged at most once per [`INTERVAL`].

use std::io::{self, ErrorKind};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tigerchat_core::io::DiskError;

use super::refusal;

const INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct FaultLog(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    reads: RateLimit,
    writes: RateLimit,
    discards: RateLimit,
    /// Offset of the latest failed write, while a logged failure awaits its recovery message.
    failing_at: Option<u64>,
}

#[derive(Debug, Default)]
struct RateLimit {
    logged_at: Option<Instant>,
    suppressed: u64,
}

impl RateLimit {
    /// If a failure is to be logged now: the number of failures that were suppressed since the last line.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        if self.logged_at.is_some_and(|at| now.duration_since(at) < INTERVAL) {
            self.suppressed += 1;
            return None;
        }
        self.logged_at = Some(now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

impl FaultLog {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn read_failed(&self, offset: u64, error: &io::Error) -> DiskError {
        // Not a fault of the disk: a replica also probes blocks that its file has not grown to yet.
        if error.kind() != ErrorKind::UnexpectedEof
            && let Some(suppressed) = self.lock().reads.admit(Instant::now())
        {
            tracing::error!(operation = "read", offset, %error, suppressed, "a read of the data file failed");
        }
        DiskError::Read
    }

    /// `operation` is the step that failed; `offset` is that of the write.
    pub(super) fn write_failed(&self, operation: &str, offset: u64, error: &io::Error) -> DiskError {
        let mut state = self.lock();
        let (admitted, kind) = (state.writes.admit(Instant::now()), refusal(error));
        if admitted.is_some() || state.failing_at.is_some() {
            state.failing_at = Some(offset);
        }
        if let Some(suppressed) = admitted {
            let what =
                if kind == DiskError::Full { "the disk is full" } else { "a write to the data file failed" };
            tracing::error!(operation, offset, %error, suppressed, "{what}");
        }
        kind
    }

    /// True for at least [`INTERVAL`] after each failed write, whether or not that one was logged.
    pub(super) fn has_write_failed_lately(&self) -> bool {
        self.lock().writes.logged_at.is_some_and(|at| at.elapsed() < 2 * INTERVAL)
    }

    /// Only a write to the place that failed counts as recovery: a full disk still accepts writes to allocated space.
    pub(super) fn write_succeeded(&self, offset: u64, len: usize) {
        let written = offset..offset.saturating_add(len as u64);
        if self.lock().failing_at.take_if(|at| written.contains(at)).is_some() {
            tracing::info!(offset, "writes to the data file succeed again");
        }
    }

    pub(super) fn discard_failed(&self, offset: u64, error: &io::Error) -> DiskError {
        // Without support for holes, the space stays with the file and is reused.
        if error.kind() != ErrorKind::Unsupported
            && let Some(suppressed) = self.lock().discards.admit(Instant::now())
        {
            tracing::error!(operation = "discard", offset, %error, suppressed, "unused space cannot be released");
        }
        refusal(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failure_is_logged_per_interval_with_the_count_of_the_others() {
        let (mut limit, start) = (RateLimit::default(), Instant::now());
        let admitted = [0, 1, 9, 10, 19, 60].map(|seconds| limit.admit(start + Duration::from_secs(seconds)));
        assert_eq!(admitted, [Some(0), None, None, Some(2), None, Some(1)]);
    }
}
