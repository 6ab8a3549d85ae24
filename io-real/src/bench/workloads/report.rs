//! The figures of a phase, as rows of a table or a line of JSON.
//!
//! A closed pipe is returned as an error, because `println!` would exit before the rooms are deleted.

use std::io::{self, Write as _, stdout};
use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::json;

use super::phase::Phase;
use super::population::Population;
use crate::bench::{columns, distribution};

pub(super) const HEADER: &str =
    "phase          per second      p50 us     p99 us   p99.9 us     max us   CPU us  retries";

/// The results of one run of a phase.
pub(super) struct Figures {
    pub seconds: f64,
    pub latencies: Histogram<u64>,
    pub bystander: Histogram<u64>,
    pub deliveries: Histogram<u64>,
    /// The markers that users set for their deliveries.
    pub markers: Histogram<u64>,
    pub retries: u64,
    pub rate_limited: u64,
    pub server_cpu_us: Option<f64>,
}

pub(super) fn record(latencies: &mut Histogram<u64>, latency: Duration) {
    latencies.record(latency.as_nanos() as u64).expect("it grows by itself");
}

impl Figures {
    pub(super) fn new() -> Self {
        let empty = || Histogram::new(3).expect("three digits");
        Self {
            seconds: 0.0,
            latencies: empty(),
            bystander: empty(),
            deliveries: empty(),
            markers: empty(),
            retries: 0,
            rate_limited: 0,
            server_cpu_us: None,
        }
    }

    fn rate(&self) -> f64 {
        self.latencies.len() as f64 / self.seconds
    }

    /// The figure by which the median run is chosen. The runs of an open loop all have the same rate.
    pub(super) fn rank(&self) -> f64 {
        if self.deliveries.is_empty() { self.rate() } else { self.deliveries.value_at_quantile(0.99) as f64 }
    }

    fn further_latencies(&self) -> impl Iterator<Item = (&str, &Histogram<u64>)> {
        let all =
            [("bystander", &self.bystander), ("deliveries", &self.deliveries), ("markers", &self.markers)];
        all.into_iter().filter(|(_, latencies)| !latencies.is_empty())
    }

    pub(super) fn print_json(&self, phase: Phase, population: &Population) -> io::Result<()> {
        let mut line = json!({
            "phase": phase.name(),
            "prefix": population.prefix,
            "rooms": population.private_rooms,
            "users": population.users,
            "seconds": self.seconds,
            "per_second": self.rate(),
            "server_cpu_us": self.server_cpu_us,
            "retries": self.retries,
            "rate_limited": self.rate_limited,
        });
        line["latency"] = distribution(&self.latencies);
        for (name, latencies) in self.further_latencies() {
            line[name] = distribution(latencies);
        }
        writeln!(stdout(), "{line}")
    }

    pub(super) fn print_rows(&self, phase: Phase) -> io::Result<()> {
        let cpu = self.server_cpu_us.map_or("-".into(), |micros| format!("{micros:.0}"));
        let latencies = columns(&self.latencies);
        writeln!(
            stdout(),
            "{:<14} {:>10.0} {latencies} {cpu:>8} {:>8}",
            phase.name(),
            self.rate(),
            self.retries
        )?;

        for (name, latencies) in self.further_latencies() {
            writeln!(
                stdout(),
                "  {name:<12} {:>10.0} {}",
                latencies.len() as f64 / self.seconds,
                columns(latencies)
            )?;
        }
        if self.rate_limited > 0 {
            writeln!(
                stdout(),
                "  rate limits refused {} commands: raise the edges' [limits]",
                self.rate_limited
            )?;
        }
        Ok(())
    }
}
