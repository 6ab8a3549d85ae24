//! How long an operator's procedures take on a large shard under full load, and what they cost its throughput.

use std::time::Instant;

use serde_json::{Value, json};

use crate::process::tigerchat;
use crate::{PART, Shard, allocated, millis};

/// The most `bench` runs beside one procedure. A replica may not catch up before the load ends.
const RUNS_MAX: u64 = 10;

/// The results of a procedure, and of the load beside it.
struct Loaded {
    procedure_ms: u64,
    load_ms: u64,
    messages: u64,
    acks_per_second: f64,
    p999_ms: f64,
}

/// Deletes a backup's file and replaces the replica.
pub fn rebuild(shard: &mut Shard<'_>) -> Value {
    let lost = shard.a_backup();
    std::fs::remove_file(shard.cluster.file(lost)).unwrap();
    shard.cluster.kill(lost);

    let began = Instant::now();
    let new = shard.cluster.replace(lost);
    let loaded = under_load(shard, began, |shard| shard.wait_for(new, began));

    let bytes = allocated(&shard.cluster.file(new));
    let seconds = loaded.procedure_ms as f64 / 1000.0;
    json!({
        "rebuild of a replica, ms": loaded.procedure_ms,
        "bytes": bytes,
        "MiB a second": bytes as f64 / 1_048_576.0 / seconds,
        "messages meanwhile": loaded.messages,
        "in ms": loaded.load_ms,
        "it had all while they went on": loaded.procedure_ms <= loaded.load_ms,
        "acks a second": loaded.acks_per_second,
        "p99.9 ms": loaded.p999_ms,
    })
}

/// Backs up the file of a running replica that does not lead.
pub fn back_up(shard: &mut Shard<'_>) -> Value {
    let replica = shard.a_backup();
    let file = shard.cluster.file(replica);
    let bytes = allocated(&file);
    let out = shard.cluster.folder.join("backup");

    let mut backup = tigerchat();
    backup.args(["backup", "--unsigned"]).args(&shard.cluster.key);
    backup.arg("--file").arg(&file).arg("--out").arg(&out);

    let loaded = under_load(shard, Instant::now(), |_| {
        let output = backup.output().unwrap();
        assert!(output.status.success(), "backup: {}", String::from_utf8_lossy(&output.stderr));
    });
    std::fs::remove_dir_all(&out).unwrap();

    json!({
        "backup, ms": loaded.procedure_ms,
        "bytes": bytes,
        "load, ms": loaded.load_ms,
        "acks a second": loaded.acks_per_second,
    })
}

/// Erases an old message from all disks: one under load, then another on the idle shard.
pub fn erase(shard: &mut Shard<'_>) -> Value {
    let loaded = under_load(shard, Instant::now(), |shard| erase_now(shard, "bench-0"));

    let began = Instant::now();
    erase_now(shard, "bench-1");
    let idle_ms = millis(began);

    json!({
        "erase --now, ms": loaded.procedure_ms,
        "load, ms": loaded.load_ms,
        "acks a second": loaded.acks_per_second,
        "erase --now when idle, ms": idle_ms,
    })
}

fn erase_now(shard: &Shard<'_>, room: &str) {
    let erased = shard.cluster.operate("erase", &["--room", room, "--seq", "2", "--now"]);
    erased.unwrap_or_else(|error| panic!("erase: {error}"));
}

/// Sets retention to a tenth of each room, then publishes until every file has shrunk to half, or the number of
/// messages has doubled.
pub fn shrink(shard: &mut Shard<'_>) -> Value {
    let messages_before = shard.messages;
    let bytes_before = largest_history(shard);
    let kept = (messages_before / shard.plan.rooms / 10).max(1);
    let set = shard.cluster.operate("retention set", &["--messages", &kept.to_string()]);
    set.unwrap_or_else(|error| panic!("retention set: {error}"));

    let began = Instant::now();
    let part = PART.min(messages_before / 4);
    let mut bytes = bytes_before;
    let mut runs = Vec::new();
    while bytes > bytes_before / 2 && shard.messages < 2 * messages_before {
        runs.push(publish(shard, part));
        shard.messages += part;
        bytes = largest_history(shard);

        let later = shard.messages - messages_before;
        eprintln!("{} MiB of {} are left, {later} messages later", bytes >> 20, bytes_before >> 20);
    }

    json!({
        "messages of a room kept": kept,
        "bytes before": bytes_before,
        "after": bytes,
        "messages meanwhile": shard.messages - messages_before,
        "in ms": millis(began),
        "acks a second": mean_rate(&runs),
    })
}

/// The bytes of the largest file, without those of an empty one, which are mostly the log.
fn largest_history(shard: &Shard<'_>) -> u64 {
    let files = shard.cluster.alive().into_iter().map(|replica| allocated(&shard.cluster.file(replica)));
    files.max().expect("replicas run").saturating_sub(shard.empty)
}

/// Publishes until `procedure` has ended, for at most [`RUNS_MAX`] runs. Times count from `began`.
fn under_load(shard: &mut Shard<'_>, began: Instant, procedure: impl FnOnce(&Shard<'_>) + Send) -> Loaded {
    let part = if shard.plan.full { 200_000 } else { 1_000 };
    let shared = &*shard;

    let loaded = std::thread::scope(|scope| {
        let running = scope.spawn(|| {
            procedure(shared);
            millis(began)
        });

        let mut runs = vec![publish(shared, part)];
        while !running.is_finished() && (runs.len() as u64) < RUNS_MAX {
            runs.push(publish(shared, part));
        }
        let load_ms = millis(began);

        let p999_ns = runs.iter().filter_map(|run| run["p999_ns"].as_u64()).max().expect("a latency");
        Loaded {
            procedure_ms: running.join().expect("the procedure succeeds"),
            load_ms,
            messages: part * runs.len() as u64,
            acks_per_second: mean_rate(&runs),
            p999_ms: p999_ns as f64 / 1e6,
        }
    });

    shard.messages += loaded.messages;
    loaded
}

fn publish(shard: &Shard<'_>, messages: u64) -> Value {
    shard.bench(&[("--messages", messages), ("--windows", shard.plan.window), ("--runs", 1)])
}

fn mean_rate(runs: &[Value]) -> f64 {
    let rates = runs.iter().map(|run| run["acks_per_second"].as_f64().expect("a rate"));
    rates.sum::<f64>() / runs.len() as f64
}
