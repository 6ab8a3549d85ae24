//! Progress output: a bar on a terminal, plain lines otherwise.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::swarm::{FAILURES_TOLD, Harvest, Orders, SeedResult};

/// The interval between plain lines.
const LINE_EVERY: Duration = Duration::from_secs(10);

/// Accumulates finished seeds and writes progress to standard error.
#[derive(Debug)]
pub struct Progress {
    bar: Option<ProgressBar>,
    /// `None` if only time limits the swarm.
    total: Option<u64>,
    /// No seed starts after this.
    until: Option<Instant>,
    began: Instant,
    last_line: Instant,
    done: u64,
    crashes: u64,
    faults: u64,
    view_changes: u64,
    virtual_time: Duration,
}

impl Progress {
    #[must_use]
    pub fn new(orders: &Orders) -> Self {
        Self::of_seeds(orders, (orders.seeds.end < u64::MAX).then(|| orders.seeds.end - orders.seeds.start))
    }

    /// For a swarm that runs only `total` of its seeds.
    #[doc(hidden)]
    #[must_use]
    pub fn of_seeds(orders: &Orders, total: Option<u64>) -> Self {
        let now = Instant::now();
        Self {
            bar: std::io::stderr().is_terminal().then(|| bar(total)),
            total,
            until: orders.until,
            began: now,
            last_line: now,
            done: 0,
            crashes: 0,
            faults: 0,
            view_changes: 0,
            virtual_time: Duration::ZERO,
        }
    }

    pub fn update(&mut self, harvest: &Harvest, result: Option<&SeedResult>) {
        if let Some(result) = result {
            self.done += 1;
            self.crashes += result.stats.crashes;
            self.faults += result.stats.faults;
            self.view_changes += result.stats.view_changes;
            self.virtual_time += result.stats.virtual_time;
            // A long swarm reports only at its end, but its first failures can be replayed at once.
            if let Some(failure) = result
                .failure
                .as_ref()
                .filter(|_| self.bar.is_none() && harvest.failed <= FAILURES_TOLD as u64)
            {
                eprintln!("failure of {} at seed {}", failure.checker, result.seed);
            }
        }
        match &self.bar {
            Some(bar) => {
                bar.set_position(self.done);
                bar.set_message(self.status_line(harvest.failed, Instant::now()));
            }
            None if self.last_line.elapsed() >= LINE_EVERY => {
                self.last_line = Instant::now();
                let of = self.total.map_or(String::new(), |total| format!(" of {total}"));
                let line = self.status_line(harvest.failed, self.last_line);
                eprintln!("{}{of} seeds, {:.1}/s, {line}", self.done, self.rate(self.last_line));
            }
            None => {}
        }
    }

    /// Removes the bar; the report follows.
    pub fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }

    /// The time since the swarm started.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    fn status_line(&self, failed: u64, now: Instant) -> String {
        let minutes = self.virtual_time.as_secs() / 60;
        let failed = if failed == 0 { String::new() } else { format!(", {failed} FAILED") };
        let left = self.left(now).map_or(String::new(), |left| format!(", {} left", in_words(left)));
        let (faults, crashes, views) = (self.faults, self.crashes, self.view_changes);
        format!(
            "{minutes} virtual minutes, {faults} faults ({crashes} crashes), {views} view changes{failed}{left}"
        )
    }

    /// The estimated time until all seeds have run or the time limit is reached, whichever is first.
    fn left(&self, now: Instant) -> Option<Duration> {
        let by_clock = self.until.map(|until| until.saturating_duration_since(now));
        #[expect(clippy::cast_precision_loss, reason = "an estimate for display; no seed depends on it")]
        let by_seeds = self.total.filter(|_| self.done > 0).and_then(|total| {
            let seconds = total.saturating_sub(self.done) as f64 / self.rate(now);
            Duration::try_from_secs_f64(seconds).ok()
        });
        by_clock.into_iter().chain(by_seeds).min()
    }

    #[expect(clippy::cast_precision_loss, reason = "a rate for display; no seed depends on it")]
    fn rate(&self, now: Instant) -> f64 {
        self.done as f64 / now.saturating_duration_since(self.began).as_secs_f64().max(0.001)
    }
}

/// Formats an estimate with a precision that suits its size.
fn in_words(left: Duration) -> String {
    match left.as_secs() {
        seconds @ 0..100 => format!("{seconds} s"),
        seconds @ 100..6_000 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{}:{:02} h", seconds / 3600, seconds / 60 % 60),
    }
}

fn bar(total: Option<u64>) -> ProgressBar {
    let (template, bar) = match total {
        Some(total) => ("{bar:30} {pos}/{len} seeds, {per_sec}, {msg}", ProgressBar::new(total)),
        None => ("{spinner} {pos} seeds, {per_sec}, {msg}", ProgressBar::new_spinner()),
    };
    bar.set_draw_target(ProgressDrawTarget::stderr_with_hz(5));
    bar.set_style(ProgressStyle::with_template(template).expect("the template is correct"));
    bar
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_shows_fault_counts_and_remaining_time() {
        let now = Instant::now();
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        let progress = |seeds, until| {
            let mut progress = Progress::new(&Orders { seeds, jobs: 1, until, stop_at_first: false });
            (progress.began, progress.done, progress.faults, progress.crashes) = (now, 10, 900, 30);
            progress
        };
        let later = now + minutes(1);
        let by_clock = progress(0..u64::MAX, Some(now + minutes(4)));
        let line = by_clock.status_line(0, later);
        assert_eq!(line, "0 virtual minutes, 900 faults (30 crashes), 0 view changes, 3 min left");
        // Ten seeds took a minute, so the remaining twenty take two.
        assert_eq!(progress(0..30, None).left(later), Some(minutes(2)));
        assert_eq!(progress(0..30, Some(now + minutes(2))).left(later), Some(minutes(1)));
        assert_eq!(progress(0..u64::MAX, None).left(later), None);
        let words = [7, 99, 100, 5_999, 7_260].map(|seconds| in_words(Duration::from_secs(seconds)));
        assert_eq!(words, ["7 s", "99 s", "2 min", "100 min", "2:01 h"]);
    }
}
