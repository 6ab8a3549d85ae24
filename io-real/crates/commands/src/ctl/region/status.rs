//! How far each shard is copied, from the nodes' own reports. It needs no coordinator, so it works while a region is down.

use std::process::ExitCode;
use std::time::Duration;

use serde_json::Value;
use tigerchat_core::directory::{Directory, MirrorReport, Placed, ShardCopy, ShardEntry};
use tigerchat_runtime::object;

use crate::ctl::fleet::{Fleet, FleetError, Seen};
use crate::ctl::health::differences;
use crate::ctl::shards::reported;
use crate::ctl::terminal::table;

fn copies<'a>(directory: &'a Directory, nodes: &[Seen]) -> Vec<(&'a ShardEntry, ShardCopy)> {
    let observed = reported(directory, nodes);
    directory.data_shards().map(|shard| (shard, ShardCopy::of(directory, &observed, shard))).collect()
}

fn seconds(lag: Option<Duration>) -> String {
    lag.map_or("unknown".into(), |lag| format!("{:.1} s", lag.as_secs_f64()))
}

/// `copied` and `lag_ops`, as far as the nodes that answer can tell.
fn progress(it: &ShardCopy) -> [Option<u64>; 2] {
    let copied =
        (2 * it.mirrors.iter().filter(|(_, it)| it.is_some()).count() > it.wanted).then_some(it.copied);
    [copied, copied.filter(|_| it.is_led).map(|copied| it.commit - copied)]
}

fn state(report: Option<MirrorReport>) -> &'static str {
    match report {
        None => "absent",
        Some(it) if it.is_current() => "current",
        Some(it) if it.has_state && it.op > 0 => "behind",
        Some(_) => "seeding",
    }
}

/// One line about both regions.
pub(in crate::ctl) fn summary(directory: &Directory, nodes: &[Seen]) -> Option<String> {
    let (active, standby) = (directory.active_region()?, directory.standby()?);
    let lag =
        copies(directory, nodes).iter().try_fold(Duration::ZERO, |most, (_, it)| Some(most.max(it.lag?)));
    Some(match standby.lost {
        Some(_) => format!("regions: {active} is active, and {} is lost until it rejoins", standby.name),
        None => format!(
            "regions: {active} is active, and {} is its standby, with {}",
            standby.name,
            lag.map_or("an unknown lag".into(), |_| format!("a lag of {}", seconds(lag)))
        ),
    })
}

pub(in crate::ctl) fn to_json(directory: &Directory, nodes: &[Seen]) -> Value {
    let mirror = |(placed, report): &(Placed, Option<MirrorReport>)| object!({"replica": placed.id.0, "node": directory.nodes[&placed.node].name, "state": state(*report), "op": report.map(|it| it.op)});
    let shards = copies(directory, nodes).into_iter().map(|(shard, it)| {
        object!({
            "shard": shard.id.0, "region": directory.region_of(shard.replicas[0].node), "commit": it.commit, "copied": progress(&it)[0],
            "lag_ops": progress(&it)[1], "lag_seconds": it.lag.map(|lag| lag.as_secs_f64()),
            "mirrors": it.mirrors.iter().map(mirror).collect::<Value>(),
        })
    });
    let standby = directory.standby();
    object!({
        "active": directory.active_region(), "standby": standby.map(|it| &it.name),
        "lost": standby.is_some_and(|it| it.lost.is_some()), "shards": shards.collect::<Value>(),
        "differences": differences(directory, nodes),
    })
}

pub(super) fn run(fleet: &mut Fleet, is_json: bool) -> Result<ExitCode, FleetError> {
    super::require_standby(fleet, None)?;
    let (nodes, directory) = (fleet.survey(), fleet.directory());
    let (copies, obstacle) = (copies(directory, &nodes), super::obstacle(directory, &nodes));
    let row = |(shard, it): &(&ShardEntry, ShardCopy)| {
        let mirrors = it
            .mirrors
            .iter()
            .map(|(placed, report)| format!("{}:{}", directory.nodes[&placed.node].name, state(*report)));
        let (id, commit) = (shard.id.0.to_string(), it.commit.to_string());
        let [copied, behind] = progress(it).map(|it| it.map_or("unknown".into(), |it| it.to_string()));
        let region = directory.region_of(shard.replicas[0].node).unwrap_or_default().into();
        vec![id, region, commit, copied, behind, seconds(it.lag), Vec::from_iter(mirrors).join(" ")]
    };
    if is_json {
        println!("{}", to_json(directory, &nodes));
    } else {
        summary(directory, &nodes).iter().chain(&obstacle).for_each(|line| println!("{line}"));
        differences(directory, &nodes).iter().for_each(|line| println!("warning: {line}"));
        let heading = ["shard", "region", "commit", "copied", "lag_ops", "lag", "mirrors"];
        println!("\n{}", table(&heading, copies.iter().map(row).collect()).join("\n"));
    }
    Ok(ExitCode::from(u8::from(obstacle.is_some() || copies.iter().any(|(_, it)| it.current < it.wanted))))
}
