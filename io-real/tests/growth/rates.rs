//! The latency that checkpoints add to commits, in open loops at several rates and at full load.

use std::thread::sleep;

use serde_json::{Value, json};

use crate::{LIGHT_RUNS, Plan, REST, Shard, median};

/// Messages per second.
const RATES: [u64; 5] = [2_000, 10_000, 20_000, 30_000, 45_000];
/// The duration of a run, which covers at least three checkpoint intervals.
const SECONDS: u64 = 15;
/// Messages in a run at full load, which takes about as long.
const FULL: u64 = 1_200_000;
/// The same with `--rates`. All 1,024 messages in flight are delayed together, so in a shorter run p99.9 is just the
/// longest stall.
const FULL_LONG: u64 = 6_000_000;

fn at_full_load(plan: &Plan) -> u64 {
    if plan.only_rates { FULL_LONG } else { FULL }
}

/// The number of messages in all runs together.
pub fn messages(plan: &Plan) -> u64 {
    (RATES.iter().sum::<u64>() * SECONDS + at_full_load(plan)) * LIGHT_RUNS
}

/// A row for each rate, and one for a closed loop. The runs are interleaved, because a host's speed drifts.
pub fn measure(shard: &mut Shard<'_>) -> Value {
    let (rates, rounds) = if shard.plan.full { (&RATES[..], LIGHT_RUNS) } else { (&RATES[..1], 1) };
    let open = rates.iter().map(|rate| (("--rate", *rate), rate * SECONDS));
    let loads: Vec<_> = open.chain([(("--windows", shard.plan.window), at_full_load(shard.plan))]).collect();
    let mut runs = vec![Vec::new(); loads.len()];
    for round in 1..=rounds {
        eprintln!("commits during checkpoints, round {round} of {rounds}");
        if shard.plan.full {
            sleep(REST);
        }
        for ((load, messages), runs) in loads.iter().zip(&mut runs) {
            let messages = if shard.plan.full { *messages } else { 100 };
            runs.push(shard.bench(&[("--messages", messages), *load, ("--runs", 1)]));
            shard.messages += messages;
        }
    }
    let row = |(nth, runs): (usize, &Vec<Value>)| {
        let (during, between) = medians(runs);
        let acks = median(runs.iter().map(|run| run["acks_per_second"].as_f64().expect("a rate")));
        json!({
            "rate": rates.get(nth), "acks_per_second": acks,
            "beside_checkpoints": during, "between_checkpoints": between,
        })
    };
    runs.iter().enumerate().map(row).collect()
}

/// The median latencies during checkpoints and between them.
pub fn medians(runs: &[Value]) -> (Value, Value) {
    let of = |when: &str| {
        let at = |name: &str| median(runs.iter().map(|run| run[when][name].as_f64().unwrap_or(0.0)));
        json!({
            "p50_ns": at("p50_ns"), "p99_ns": at("p99_ns"), "p999_ns": at("p999_ns"), "max_ns": at("max_ns"),
            "count": at("count"), "p999_ns_of_runs": runs.iter().map(|run| &run[when]["p999_ns"]).collect::<Vec<_>>(),
        })
    };
    (of("beside_checkpoints"), of("between_checkpoints"))
}

pub fn print(rows: &Value) {
    println!(" per second   p50 / p99 / p99.9 ms during checkpoints, between them   added at p99.9");
    for row in rows.as_array().expect("one for each rate") {
        let ms = |when: &str| {
            ["p50_ns", "p99_ns", "p999_ns"].map(|at| row[when][at].as_f64().expect("a time") / 1e6)
        };
        let (during, between) = (ms("beside_checkpoints"), ms("between_checkpoints"));
        let shown = |times: [f64; 3]| times.map(|time| format!("{time:5.1}")).join(" / ");
        let rate = row["rate"].as_u64().map_or("full load".into(), |rate| rate.to_string());
        let added = during[2] - between[2];
        println!("{rate:>11} {:>29} {:>25} {added:>+16.1}", shown(during), shown(between));
    }
}
