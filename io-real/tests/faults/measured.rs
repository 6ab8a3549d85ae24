//! Latency and throughput bounds of some cases. They are relative to the same cluster a moment earlier, so that a slow
//! machine does not fail them.

use std::fmt;
use std::time::Duration;

use serde_json::{Value, json};

use crate::table::ms;

/// The most that a leader transfer may add to the 99th percentile of latency.
const ADDED: Duration = Duration::from_millis(20);
/// The percentage of throughput that must remain when one of three replicas hangs or is dead.
const LEFT: f64 = 90.0;

/// What was measured in the rounds of a row.
#[derive(Default)]
pub enum Measured {
    /// The case has only its bound on the time without service.
    #[default]
    Nothing,
    /// Latencies before and during leader transfers, each transfer's duration as the command reports it, and the number
    /// of failed requests.
    Transfer { before: Vec<Duration>, during: Vec<Duration>, took: Vec<Duration>, refused: u64 },
    /// The remaining throughput in each round, in percent.
    Throughput { left: Vec<f64> },
}

/// The nearest-rank percentile.
fn percentile(times: &[Duration], percent: usize) -> Duration {
    let mut times = times.to_vec();
    times.sort_unstable();
    times.get((times.len() * percent).div_ceil(100).saturating_sub(1)).copied().unwrap_or_default()
}

fn median(values: &[f64]) -> f64 {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    // With an even count, take the lower value, which is the conservative one here.
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or_default()
}

impl Measured {
    pub fn add_transfer(&mut self, latencies: [Vec<Duration>; 2], time: Duration) {
        if let Self::Nothing = self {
            *self = Self::Transfer { before: Vec::new(), during: Vec::new(), took: Vec::new(), refused: 0 };
        }
        if let Self::Transfer { before, during, took, .. } = self {
            let [earlier, meanwhile] = latencies;
            before.extend(earlier);
            during.extend(meanwhile);
            took.push(time);
        }
    }

    /// How many requests got an error in all rounds together.
    pub fn set_refused(&mut self, count: u64) {
        if let Self::Transfer { refused, .. } = self {
            *refused = count;
        }
    }

    /// Records how long the same number of messages took with all replicas, and without one.
    pub fn add_throughput(&mut self, all: Duration, without_one: Duration) {
        let share = 100.0 * all.as_secs_f64() / without_one.as_secs_f64();
        match self {
            Self::Throughput { left } => left.push(share),
            _ => *self = Self::Throughput { left: vec![share] },
        }
    }

    /// By how much the 99th percentile is higher than before.
    fn added(before: &[Duration], during: &[Duration]) -> Duration {
        percentile(during, 99).saturating_sub(percentile(before, 99))
    }

    pub fn is_kept(&self) -> bool {
        match self {
            Self::Nothing => true,
            Self::Transfer { before, during, refused, .. } => {
                *refused == 0 && !during.is_empty() && Self::added(before, during) < ADDED
            }
            Self::Throughput { left } => median(left) >= LEFT,
        }
    }

    pub fn json(&self) -> Value {
        match self {
            Self::Nothing => Value::Null,
            Self::Transfer { before, during, took, refused } => json!({
                "p99_before_ms": ms(percentile(before, 99)),
                "p99_during_ms": ms(percentile(during, 99)),
                "added_ms": ms(Self::added(before, during)),
                "bound_added_ms": ms(ADDED),
                "took_ms": took.iter().copied().map(ms).collect::<Vec<_>>(),
                "refused": refused,
            }),
            Self::Throughput { left } => {
                json!({"left_percent": left, "median_percent": median(left), "bound_percent": LEFT})
            }
        }
    }
}

impl fmt::Display for Measured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => Ok(()),
            Self::Transfer { before, during, took, refused } => write!(
                f,
                "{} messages in flight during leader transfers took {} ms longer (p99 {} ms, {} ms before; bound {} ms), \
                 and {refused} requests failed; transfers took {} ms in the median, {} ms at worst",
                during.len(),
                ms(Self::added(before, during)),
                ms(percentile(during, 99)),
                ms(percentile(before, 99)),
                ms(ADDED),
                ms(percentile(took, 50)),
                ms(percentile(took, 100)),
            ),
            Self::Throughput { left } => {
                let least = left.iter().copied().fold(f64::INFINITY, f64::min);
                let median = median(left);
                write!(
                    f,
                    "{median:.0} % of the throughput was left in the median round, {least:.0} % in the worst "
                )?;
                write!(f, "(bound: {LEFT:.0} % in the median)")
            }
        }
    }
}
