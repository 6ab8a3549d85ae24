//! The figures of `docs/performance`: failover after a silent host, and the cost of TLS and signatures.

use std::fs;

use serde_json::Value;

use crate::network::Network;
use crate::support::nodes::Nodes;
use crate::traffic::Traffic;
use crate::{ABC, edges, start_on_hosts};

const ROUNDS: usize = 5;
const SECURITY: [&str; 3] = ["plain", "tls", "signed"];

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// The longest pause that a publisher on another node sees when the primary's host stops answering.
pub fn failover(network: &Network) {
    let nodes = start_on_hosts(network);
    let traffic = Traffic::start(edges(&nodes), &nodes.token);
    let round = |_| {
        nodes.operate("transfer-leader --to 0").unwrap();
        traffic.flows();
        let from = traffic.acknowledged();
        network.black_hole("a", true);
        traffic.flows();
        let gap = traffic.longest_gap(from);
        network.black_hole("a", false);
        nodes.wait_ready("a");
        gap.as_secs_f64() * 1e3
    };
    let gaps: Vec<f64> = (0..ROUNDS).map(round).collect();
    println!("failover after a silent host: median {:.0} ms of {gaps:.0?}", median(gaps.clone()));
    traffic.finish();
}

/// Three standard nodes on loopback, with each setting in turn in every round. The client uses a backup's edge, so that every
/// hop crosses a link.
pub fn security() {
    let mut results: [Vec<[f64; 2]>; 3] = Default::default();
    for round in 0..ROUNDS {
        for at in (0..3).map(|turn| (turn + round) % 3) {
            results[at].push(bench(SECURITY[at]));
        }
    }
    println!("peers.security  acks/s at window 1024  p50 at window 1  against plain, median of the rounds");
    for (security, rounds) in SECURITY.iter().zip(&results) {
        let of = |figure: &dyn Fn([f64; 2], [f64; 2]) -> f64| {
            median(rounds.iter().zip(&results[0]).map(|(ours, plain)| figure(*ours, *plain)).collect())
        };
        let (rate, latency) = (of(&|ours, _| ours[0]), of(&|ours, _| ours[1]));
        let (ratio, added) = (of(&|ours, plain| ours[0] / plain[0]), of(&|ours, plain| ours[1] - plain[1]));
        println!(
            "{security:14}  {rate:21.0}  {latency:12.3} ms  {:+.1} %, {added:+.3} ms",
            (ratio - 1.0) * 100.0
        );
    }
}

/// Acknowledgements per second at window 1024, and the median latency in milliseconds at window 1.
fn bench(security: &str) -> [f64; 2] {
    let mut nodes = Nodes::init(&ABC, "");
    let all = ["a", "b", "c", "operator"];
    nodes.edit(&all, "size = \"dev\"", &format!("size = \"standard\"\n[peers]\nsecurity = \"{security}\""));
    nodes.edit(
        &ABC,
        "[log]",
        "[limits]\nuser_commands_per_second = 0\naddress_commands_per_second = 0\n[log]",
    );
    nodes.start_all(&ABC);
    nodes.operate("transfer-leader --to 0").unwrap();
    fs::write(nodes.path("token"), &nodes.token).unwrap();
    let run = |window: u32| -> Value {
        let edge = nodes.port("b", 1);
        let printed =
            nodes.run(&format!("bench --edge {edge} --token-file token --windows {window} --runs 1 --json"));
        let lines: Vec<Value> =
            printed.unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        lines.into_iter().find(|line| line["window"] == window).unwrap()
    };
    let latency = run(1)["p50_ns"].as_f64().unwrap() / 1e6;
    [run(1024)["acks_per_second"].as_f64().unwrap(), latency]
}
