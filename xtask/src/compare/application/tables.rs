//! The results of a workload as Markdown tables and as JSON.

use std::fmt::Write as _;

use serde_json::{Value, json};

use super::{TIGERCHAT, VARIANTS, Workload};
use crate::compare::postgres::OPERATIONS;
use crate::compare::report::figure;
use crate::compare::rows::median;
use crate::repository::Outcome;

const RATE: &str = "/per_second";
const CPU: &str = "/server_cpu_us";
const PEAK_PHASES: [&str; 6] =
    ["pages", "inboxes", "markers", "one_open_room", "open_rooms", "private_rooms"];

pub(in crate::compare) struct Report {
    pub(super) workload: Workload,
    /// PostgreSQL's version, if it was measured.
    pub(super) postgres: Option<String>,
    pub(super) cache_mib: u32,
    pub(super) data_sets: Vec<DataSet>,
}

pub(super) struct DataSet {
    pub rooms: u32,
    /// One for each round, system and phase.
    pub lines: Vec<Value>,
}

impl Report {
    pub(in crate::compare) fn tables(&self) -> Outcome<String> {
        let mut out = String::new();
        if let Some(version) = &self.postgres {
            writeln!(
                out,
                "PostgreSQL {version}. Each node of both systems has {} MiB of caches.",
                self.cache_mib
            )?;
        }

        for data_set in &self.data_sets {
            let rows = match self.workload {
                Workload::Peak => {
                    out += &data_set.comparison()?;
                    data_set.peak_rows(&self.data_sets[0])?
                }
                Workload::App => data_set.app_rows()?,
            };
            write!(out, "\n| {} | {TIGERCHAT} |\n|---|--:|\n{rows}", data_set.title())?;
        }
        Ok(out)
    }

    pub(in crate::compare) fn json(&self) -> Value {
        let data_sets: Value =
            self.data_sets.iter().map(|set| json!({"rooms": set.rooms, "lines": set.lines})).collect();
        json!({
            "name": self.workload.name(),
            "postgres": self.postgres,
            "cache_mib": self.cache_mib,
            "data_sets": data_sets,
        })
    }
}

impl DataSet {
    fn title(&self) -> String {
        format!("{} rooms", figure(self.rooms.into()))
    }

    /// The median over the rounds of the figure at a JSON pointer.
    fn median(&self, system: &str, phase: &str, pointer: &str) -> Outcome<f64> {
        let lines = self.lines.iter().filter(|line| line["system"] == system && line["phase"] == phase);
        let figures: Vec<f64> = lines.filter_map(|line| line.pointer(pointer)?.as_f64()).collect();
        if figures.is_empty() {
            return Err(format!("{system} reported no {pointer} for {phase}").into());
        }
        Ok(median(&figures))
    }

    fn ours(&self, phase: &str, pointer: &str) -> Outcome<f64> {
        self.median(TIGERCHAT, phase, pointer)
    }

    fn comparison(&self) -> Outcome<String> {
        let names = VARIANTS.map(|variant| variant.name).join(" | ");
        let mut table =
            format!("\n| {} | {TIGERCHAT} | {names} |\n|---|--:|--:|--:|--:|--:|\n", self.title());

        for operation in &OPERATIONS {
            let ours = self.ours(operation.phase, RATE)?;
            write!(table, "| {} | {} |", operation.title, figure(ours))?;
            for variant in &VARIANTS {
                let theirs = self.median(variant.name, operation.phase, RATE)?;
                // Rounded down, so that a loss never reads 1.00.
                let ratio = (ours / theirs * 100.0).floor() / 100.0;
                write!(table, " {} ({ratio:.2} x) |", figure(theirs))?;
            }
            table.push('\n');
        }
        Ok(table)
    }

    fn peak_rows(&self, first: &Self) -> Outcome<String> {
        let cpu_ratio = self.ours("private_rooms", CPU)? / self.ours("one_open_room", CPU)?;
        let mut rows = row("CPU time of a private publish, relative to one open room", cpu_ratio);

        let mut bystander: f64 = 0.0;
        for phase in PEAK_PHASES {
            bystander = bystander.max(self.ours(phase, "/bystander/p99_ns")?);
        }
        rows += &row("the bystander's p99 in its worst phase, ms", bystander / 1e6);

        if self.rooms != first.rooms {
            let share = self.ours("private_rooms", RATE)? / first.ours("private_rooms", RATE)?;
            rows +=
                &row(&format!("private publishes/s, % of the rate with {}", first.title()), 100.0 * share);
        }
        Ok(rows)
    }

    fn app_rows(&self) -> Outcome<String> {
        let mut rows = row("`open_app`: CPU time for a user, µs", self.ours("open_app", CPU)?);
        for phase in ["send", "type_send_read"] {
            rows += &row(
                &format!("`{phase}`: p99 of delivery, ms"),
                self.ours(phase, "/deliveries/p99_ns")? / 1e6,
            );
            rows += &row(&format!("`{phase}`: CPU time for a message, µs"), self.ours(phase, CPU)?);
        }
        Ok(rows)
    }
}

fn row(title: &str, value: f64) -> String {
    format!("| {title} | {} |\n", figure(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_variant_has_the_ratio_of_the_medians() {
        let mut lines = Vec::new();
        for operation in &OPERATIONS {
            let line = |system: &str, rate: u32| json!({"system": system, "phase": operation.phase, "per_second": rate});
            lines.extend([9_000, 1_000, 10].map(|rate| line(TIGERCHAT, rate)));
            lines.extend(
                VARIANTS.iter().zip([250, 500, 1_001, 2_000]).map(|(variant, rate)| line(variant.name, rate)),
            );
        }

        let table = DataSet { rooms: 100, lines }.comparison().unwrap();
        let expected = "| pages/s | 1,000 | 250 (4.00 x) | 500 (2.00 x) | 1,001 (0.99 x) | 2,000 (0.50 x) |";
        assert!(table.contains(expected), "{table}");
    }
}
