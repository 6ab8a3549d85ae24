//! `cargo xtask gate --binary`: with default settings, a second read of all last pages and inboxes reads no disk.

use std::path::Path;

use serde_json::Value;

use super::driver::{Driver, Room, SILENCE_MAX};
use super::servers::NODES;
use super::tigerchat::{TigerChat, framed};
use crate::repository::{Outcome, output_of};

const ROOMS: usize = 20_000;
/// The rooms whose reads are in flight together, within the limit of one connection.
const BATCH: usize = 4;
const REPEATS_MAX: usize = 5;

/// The state of the cluster between two passes, which read through the first node.
struct Sample {
    misses: u64,
    checkpoint: u64,
    /// The lookups in the caches of the other nodes.
    elsewhere: u64,
}

/// The cache misses of a pass that follows an equal pass.
pub(super) fn misses(binary: &Path) -> Outcome<u64> {
    let mut cluster = TigerChat::start(binary, None, &[])?;
    let prefix = populate(&cluster, binary)?;
    let mut driver = cluster.backend(binary)?;

    let mut earliest = sample(&mut cluster)?;
    read_all(&mut driver, &prefix)?;
    let mut previous = sample(&mut cluster)?;
    if previous.misses == 0 {
        return Err("expected history on disk, found that no block was ever read".into());
    }

    for _ in 0..REPEATS_MAX {
        read_all(&mut driver, &prefix)?;
        let latest = sample(&mut cluster)?;
        let misses = latest.misses - previous.misses;

        // A checkpoint moves data to new blocks, and on a busy machine an edge can turn to another replica.
        let were_equal = latest.checkpoint == earliest.checkpoint && latest.elsewhere == earliest.elsewhere;
        if misses == 0 || were_equal {
            return Ok(misses);
        }
        earliest = std::mem::replace(&mut previous, latest);
    }
    Err(format!("no two of {REPEATS_MAX} passes read the same blocks from the same replica").into())
}

/// Creates the rooms and users of `bench peak`, and returns the prefix of their names.
fn populate(cluster: &TigerChat, binary: &Path) -> Outcome<String> {
    let mut bench = cluster.bench_command(binary)?;
    bench.args(["peak", "--yes", "--keep", "--json", "--runs=1", "--seconds=1"]);
    let printed = output_of(bench.arg(format!("--rooms={ROOMS}")))?;

    let line: Value = serde_json::from_str(printed.lines().next().unwrap_or_default())?;
    Ok(line["prefix"].as_str().ok_or("the benchmark printed no prefix")?.into())
}

/// There are as many users as rooms.
fn read_all(driver: &mut Driver, prefix: &str) -> Outcome<()> {
    for first in (0..ROOMS).step_by(BATCH) {
        let mut requests = Vec::new();
        for number in first..first + BATCH {
            let page = format!(r#"{{"room":"{prefix}-{number}","current":true,"limit":20}}"#);
            requests.push(framed(&format!(r#"{{"id":1,"history":{page}}}"#)));
            requests.push(framed(&format!(r#"{{"id":2,"rooms":{{}},"as":"{prefix}-u{number}"}}"#)));
        }
        driver.ask_all(&requests, SILENCE_MAX)?;
    }
    Ok(())
}

fn sample(cluster: &mut TigerChat) -> Outcome<Sample> {
    // Metrics are periodic snapshots. One that has a later write has all earlier reads.
    let name = format!("after-{}", cluster.metric(0, "replica_commit")?);
    let opened = cluster.open(&[Room { name, has_subscribers: false }])?;
    cluster.wait_for_commit(opened[0]["op"].as_str().ok_or("the reply has no op")?.parse()?)?;

    let mut elsewhere = 0;
    for node in 1..NODES {
        elsewhere += cluster.metric(node, "block_cache_hits_total")?;
        elsewhere += cluster.metric(node, "block_cache_misses_total")?;
    }
    Ok(Sample {
        misses: cluster.metric(0, "block_cache_misses_total")?,
        checkpoint: cluster.metric(0, "replica_checkpoint")?,
        elsewhere,
    })
}
