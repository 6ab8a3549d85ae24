//! `compare --shards`: TigerChat's throughput, idle CPU and failover with different numbers of shards.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::driver::{Driver, Reply, Room, SILENCE_MAX};
use super::report::figure;
use super::rows::median;
use super::servers::NODES;
use super::tigerchat::{TigerChat, leaders};
use super::workloads::{self, Cluster, IDLE_SETTLING};
use super::{Options, explain};
use crate::repository::Outcome;

const ROOMS: usize = 256;
const IN_FLIGHT: usize = 1024;
/// A quarter of the standard log, for every number of shards: 48 standard logs would take 48 GiB.
const LOG: &str = "shard.log_entries=2048";
/// Leaders count as settled once they have stayed for longer than the balancer pauses between its steps.
const SETTLED_AFTER: Duration = Duration::from_millis(2_500);

/// The figures of one cluster in one round.
#[derive(Clone, Copy)]
struct Round {
    acks_per_second: f64,
    idle_cpu_percent: f64,
    failover_ms: f64,
    /// How many shards the killed node led.
    shards_failed_over: usize,
}

/// Returns the table and the JSON.
pub(super) fn run(program: &Path, options: &Options) -> Outcome<(String, Value)> {
    let settings = [&[LOG.to_owned()], &options.settings[..]].concat();
    let mut results: Vec<(u32, Vec<Round>)> =
        options.shards.iter().map(|count| (*count, Vec::new())).collect();
    for round in 0..options.rounds {
        for turn in 0..results.len() {
            let (count, rounds) = &mut results[(round + turn) % options.shards.len()];
            let mut cluster = TigerChat::start(program, Some(*count), &settings)?;
            cluster.servers.let_disk_settle()?;
            let it = measure(&mut cluster, *count, options.time)
                .map_err(|error| explain(&format!("{count} shards"), &*error, &cluster.servers))?;
            let [acks, cpu, failover] = [it.acks_per_second, it.idle_cpu_percent, it.failover_ms].map(figure);
            eprintln!(
                "round {}, {count} shards: {acks} acks/s, {cpu} % idle, failover in {failover} ms",
                round + 1
            );
            rounds.push(it);
        }
    }
    let json = results.iter().map(|(count, rounds)| {
        let round = |it: &Round| {
            json!({"acks_per_second": it.acks_per_second, "idle_cpu_percent": it.idle_cpu_percent,
                "failover_ms": it.failover_ms, "shards_failed_over": it.shards_failed_over})
        };
        json!({"shards": count, "rounds": rounds.iter().map(round).collect::<Value>()})
    });
    Ok((table(&results), json.collect()))
}

fn measure(cluster: &mut TigerChat, count: u32, time: Duration) -> Outcome<Round> {
    wait_until_balanced(cluster, count)?;
    let rooms = workloads::rooms("room", ROOMS, false);
    // All edges, so that it does not matter which node leads which shard.
    let edges: Vec<_> = (0..NODES).map(|node| cluster.edge(node)).collect();
    let mut driver = Driver::new()?;
    cluster.create(&rooms)?;
    driver.idle(IDLE_SETTLING)?;
    let idle_cpu_percent = cluster.servers.cpu_percent(|| driver.idle(time))?;
    let acks_per_second = workloads::throughput(cluster, &edges, 1, IN_FLIGHT, &rooms, time)?;
    let led = wait_until_balanced(cluster, count)?;
    let (victim, shards) = led.iter().enumerate().max_by_key(|(_, shards)| shards.len()).ok_or("no nodes")?;
    let failover_ms = fail_over(cluster, victim, shards, &rooms)?.as_secs_f64() * 1e3;
    Ok(Round { acks_per_second, idle_cpu_percent, failover_ms, shards_failed_over: shards.len() })
}

/// Returns the shards that each node leads.
fn wait_until_balanced(cluster: &mut TigerChat, count: u32) -> Outcome<Vec<Vec<u64>>> {
    let (admins, mut last, mut since) = (cluster.admins(), Vec::new(), Instant::now());
    cluster.servers.wait_for(|| {
        let led = leaders(admins)?;
        if led != last {
            (last, since) = (led.clone(), Instant::now());
        }
        let is_settled = is_balanced(&led, count as usize) && since.elapsed() > SETTLED_AFTER;
        if is_settled { Ok(led) } else { Err(format!("the nodes lead the shards {led:?}").into()) }
    })
}

fn is_balanced(led: &[Vec<u64>], count: usize) -> bool {
    let fair = count / led.len()..=count.div_ceil(led.len());
    led.iter().map(Vec::len).sum::<usize>() == count && led.iter().all(|shards| fair.contains(&shards.len()))
}

/// The time from killing `victim` until each of its `shards` has acknowledged a message that was sent afterwards.
fn fail_over(cluster: &mut TigerChat, victim: usize, shards: &[u64], rooms: &[Room]) -> Outcome<Duration> {
    let opened = cluster.open(rooms)?;
    let room_on = |shard: &u64| {
        let at = opened.iter().position(|opened| opened["shard"] == *shard);
        at.map(|at| &rooms[at]).ok_or_else(|| format!("no room is on shard {shard}"))
    };
    let probes = shards.iter().map(room_on).collect::<Result<Vec<_>, _>>()?;
    let mut driver = Driver::to(cluster.edge((victim + 1) % NODES), &|user| cluster.codec(user))?;
    // This opens the edge's sessions, as those of a serving edge would be.
    publish_once(&mut driver, &probes)?;
    let killed = Instant::now();
    cluster.servers.kill(victim)?;
    publish_once(&mut driver, &probes)?;
    Ok(killed.elapsed())
}

fn publish_once(driver: &mut Driver, rooms: &[&Room]) -> Outcome<()> {
    rooms.iter().for_each(|room| driver.publish(0, room));
    let (began, mut left) = (Instant::now(), rooms.len());
    while left > 0 {
        driver.turn(|_, reply| left -= usize::from(matches!(reply, Reply::Acknowledged(_))))?;
        if began.elapsed() > SILENCE_MAX {
            return Err(format!("{left} shards acknowledged nothing for {SILENCE_MAX:?}").into());
        }
    }
    Ok(())
}

fn table(results: &[(u32, Vec<Round>)]) -> String {
    let mut table = "| Shards | Acks/s | Of the first row | Idle CPU, % of a core | Shards that failed over \
        | Failover, ms | Worst failover, ms |\n|--:|--:|--:|--:|--:|--:|--:|\n"
        .to_owned();
    for (count, rounds) in results {
        let column = |of: fn(&Round) -> f64| rounds.iter().map(of).collect::<Vec<_>>();
        let paired =
            rounds.iter().zip(&results[0].1).map(|(it, first)| it.acks_per_second / first.acks_per_second);
        let failovers = column(|it| it.failover_ms);
        table += &format!(
            "| {count} | {} | {:.0} % | {} | {} | {} | {} |\n",
            figure(median(&column(|it| it.acks_per_second))),
            100.0 * median(&paired.collect::<Vec<_>>()),
            figure(median(&column(|it| it.idle_cpu_percent))),
            median(&column(|it| it.shards_failed_over as f64)),
            figure(median(&failovers)),
            figure(failovers.iter().copied().fold(0.0, f64::max)),
        );
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaders_are_balanced_if_all_exist_and_differ_by_at_most_one() {
        assert!(is_balanced(&[vec![], vec![1], vec![]], 1));
        assert!(is_balanced(&[vec![1, 4], vec![2], vec![3]], 4));
        assert!(!is_balanced(&[vec![1, 4], vec![2, 3], vec![]], 4));
        assert!(!is_balanced(&[vec![1], vec![2], vec![3]], 4));
    }

    #[test]
    fn throughput_is_compared_within_each_round() {
        let round = |(acks_per_second, failover_ms)| Round {
            acks_per_second,
            idle_cpu_percent: 2.0,
            failover_ms,
            shards_failed_over: 2,
        };
        let one = [(1000.0, 1.0), (2000.0, 1.0), (4000.0, 1.0)].map(round).to_vec();
        let four = [(900.0, 20.0), (1000.0, 150.0), (3200.0, 30.0)].map(round).to_vec();
        let table = table(&[(1, one), (4, four)]);
        assert_eq!(table.lines().last(), Some("| 4 | 1,000 | 80 % | 2.00 | 2 | 30.0 | 150 |"));
    }
}
