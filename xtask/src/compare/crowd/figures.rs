//! The figures of one phase of a crowd.

use std::time::Duration;

use serde_json::{Value, json};

use super::Phase;
use crate::compare::report::figure;

pub(super) const HEADER: &str = "\
| phase | seconds | nodes' CPU, s | pushes per user | most pushes | retries | p99 of commands, ms | of deliveries | of the bystander |
|---|--:|--:|--:|--:|--:|--:|--:|--:|";

#[derive(Default)]
pub(super) struct Figures {
    pub(super) time: Duration,
    pub(super) cpu: Duration,
    /// For each user.
    pub(super) pushes: Vec<u64>,
    pub(super) retries: u64,
    pub(super) commands: Vec<Duration>,
    pub(super) deliveries: Vec<Duration>,
    pub(super) bystander: Vec<Duration>,
}

impl Figures {
    fn pushes_max(&self) -> u64 {
        self.pushes.iter().copied().max().unwrap_or(0)
    }

    fn pushes_mean(&self) -> f64 {
        self.pushes.iter().sum::<u64>() as f64 / self.pushes.len() as f64
    }

    pub(super) fn excess(&self, phase: Phase) -> Option<String> {
        let found = self.pushes_max();
        let limit = phase.pushes_max.filter(|limit| found > *limit)?;
        Some(format!("{}: expected at most {limit} pushes for each user, found {found}", phase.name))
    }

    pub(super) fn row(&self, name: &str) -> String {
        let costs =
            [self.time.as_secs_f64(), self.cpu.as_secs_f64(), self.pushes_mean()].map(figure).join(" | ");
        let latencies = [&self.commands, &self.deliveries, &self.bystander];
        let latencies = latencies.map(|times| p99_ms(times).map(figure).unwrap_or_default()).join(" | ");
        format!("| {name} | {costs} | {} | {} | {latencies} |", self.pushes_max(), self.retries)
    }

    pub(super) fn json(&self, name: &str) -> Value {
        json!({
            "phase": name,
            "users": self.pushes.len(),
            "seconds": self.time.as_secs_f64(),
            "cpu_seconds": self.cpu.as_secs_f64(),
            "pushes_mean": self.pushes_mean(),
            "pushes_max": self.pushes_max(),
            "retries": self.retries,
            "command_p99_ms": p99_ms(&self.commands),
            "delivery_p99_ms": p99_ms(&self.deliveries),
            "bystander_p99_ms": p99_ms(&self.bystander),
        })
    }
}

fn p99_ms(times: &[Duration]) -> Option<f64> {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    sorted.get(times.len() * 99 / 100).map(|time| time.as_secs_f64() * 1e3)
}

#[cfg(test)]
mod tests {
    use super::super::ENTER;
    use super::*;

    #[test]
    fn one_user_with_too_many_pushes_is_a_problem() {
        let excess = |most| Figures { pushes: vec![1, most, 1], ..Figures::default() }.excess(ENTER);
        assert_eq!(excess(20), None);
        assert_eq!(excess(21).unwrap(), "enter: expected at most 20 pushes for each user, found 21");
    }
}
