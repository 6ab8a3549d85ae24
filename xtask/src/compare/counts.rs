//! `cargo xtask gate --binary`: the work that three `serve` nodes do for an entry with one message.
//!
//! Each message waits until the last has reached a subscriber on every node, so nothing is batched. Timers add work on a
//! slow machine, which is why the least of many short rounds counts.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::rereads;
use super::servers::{NODES, prepare_process};
use super::tigerchat::TigerChat;
use super::workloads::{Audience, Seating};
use crate::repository::{Outcome, root, verdict};

const BASELINE: &str = "xtask/src/compare/counts.json";
/// Before each round. An edge whose own replica was late follows another for 10 s, with more frames, and the rounds
/// must outlast that.
const PAUSE: Duration = Duration::from_millis(1_500);
const ROUNDS: usize = 15;
const MESSAGES: usize = 30;
/// Two events may or may not share a turn, so the counts vary.
const TOLERANCE_PERCENT: f64 = 20.0;

type Counts = BTreeMap<String, f64>;

pub(crate) fn gate(binary: &Path, is_update: bool) -> Outcome<bool> {
    prepare_process()?;
    let counts = measure(&TigerChat::start(binary, None, &[])?)?;
    if is_update {
        fs::write(root().join(BASELINE), serde_json::to_string_pretty(&counts)? + "\n")?;
    }
    let expected: Counts = serde_json::from_slice(&fs::read(root().join(BASELINE))?)?;
    for (name, count) in &counts {
        println!("{name:<14} {count:>6.1} per entry, baseline {}", expected.get(name).unwrap_or(&f64::NAN));
    }
    let mut problems = problems_of(&expected, &counts);

    let misses = rereads::misses(binary)?;
    println!("{misses} reads from disk for pages and inboxes that were read before");
    problems.extend((misses > 0).then(|| "the default cache does not hold what was just read".to_owned()));
    Ok(verdict("gate", &problems))
}

fn problems_of(expected: &Counts, found: &Counts) -> Vec<String> {
    let problem = |(name, baseline): (&String, &f64)| match found.get(name).filter(|count| **count > 0.0) {
        None => Some(format!("no {name} was counted")),
        Some(count) => (*count > baseline * (1.0 + TOLERANCE_PERCENT / 100.0)).then(|| {
            format!("{name}: {count} per entry, against {baseline}. If that is intended, add --update")
        }),
    };
    expected.iter().filter_map(problem).collect()
}

fn measure(cluster: &TigerChat) -> Outcome<Counts> {
    let mut audience =
        Audience::gather(cluster, "counted", Seating { rooms: 1, subscribers: NODES, is_spread: true })?;
    let (mut round, mut least) = (|| (0..MESSAGES).try_for_each(|_| audience.deliver_one()), Counts::new());
    for _ in 0..ROUNDS {
        std::thread::sleep(PAUSE);
        let before = cluster.work()?;
        round()?;
        let mut grown = cluster.work()?;
        grown.iter_mut().for_each(|(name, total)| *total -= before[name]);
        // Tracing slows the nodes, so it has rounds of its own.
        grown.insert("system_call".into(), system_calls(cluster, &mut round)?);
        for (name, total) in grown {
            let count = (10.0 * total as f64 / MESSAGES as f64).round() / 10.0;
            least.entry(name).and_modify(|least| *least = least.min(count)).or_insert(count);
        }
    }
    Ok(least)
}

/// The system calls of all nodes during `load`.
fn system_calls(cluster: &TigerChat, load: &mut dyn FnMut() -> Outcome<()>) -> Outcome<u64> {
    let summary = cluster.servers.folder().join("system-calls");
    let mut strace = Command::new("strace");
    strace.args(["-f", "-c", "-U", "calls,name", "-o"]).arg(&summary).stderr(Stdio::piped());
    strace.args(cluster.servers.process_ids().map(|id| format!("--attach={id}")));
    let mut strace = strace.spawn().map_err(|error| format!("cannot run strace: {error}"))?;
    let mut log = BufReader::new(strace.stderr.take().expect("it is piped")).lines().map_while(Result::ok);
    let refusal = log.by_ref().take(NODES).find(|line| !line.contains("attached"));
    let outcome = refusal.map_or_else(load, |line| Err(line.into()));
    kill_process(Pid::from_child(&strace), Signal::INT)?;
    log.for_each(drop);
    strace.wait()?;
    outcome?;
    let summary = fs::read_to_string(summary)?;
    let total = summary.lines().find_map(|line| line.strip_suffix("total")?.trim().parse().ok());
    Ok(total.ok_or("strace printed no total")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_work_and_a_missing_count_are_problems() {
        let flushes = |count| Counts::from([("flush".to_owned(), count)]);
        let problems = [0.0, 2.0, 3.5, 4.0].map(|count| problems_of(&flushes(3.0), &flushes(count)).len());
        assert_eq!(problems, [1, 0, 0, 1]);
    }
}
