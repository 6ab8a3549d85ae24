//! `tigerctl status`.

use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::json;
use tigerchat_core::directory::Directory;
use tigerchat_core::directory::health::{State, Verdict};
use tigerchat_core::shard::map::{DIRECTORY, FIRST_SHARD};
use tigerchat_node::control::protocol::{LOOK_EVERY, LOOKS};
use tigerchat_node::health::to_json;
use tigerchat_runtime::stdout::printable;

use super::fleet::{Fleet, Seen, primary};
use super::health::of_cluster;
use super::region;
use super::shards::reported;
use super::terminal::table;
use crate::cli::ctl;

const WATCH_EVERY: Duration = Duration::from_secs(1);

pub(crate) fn run(fleet: &mut Fleet, args: &ctl::Status) -> ExitCode {
    loop {
        let nodes = steady_survey(fleet);
        let (directory, health) = (fleet.directory(), of_cluster(fleet.directory(), &nodes));
        if args.json {
            let primary = match directory.shards.get(&FIRST_SHARD) {
                Some(first) => {
                    reported(directory, &nodes).leader(first).map(|(node, _)| &directory.nodes[&node].name)
                }
                None => primary(&nodes).map(|(node, _)| &node.name),
            };
            let mut value = to_json(&health);
            value["cluster"] = json!(fleet.config.cluster.to_string());
            value["primary"] = json!(primary);
            value["nodes"] = json!(nodes);
            value["shards"] = json!(directory.exists().then(|| directory.data_shards().count()));
            if directory.standby().is_some() {
                value["regions"] = region::to_json(directory, &nodes);
            }
            println!("{value}");
        } else {
            let clear = if args.watch && std::io::stdout().is_terminal() { "\x1b[H\x1b[2J" } else { "" };
            println!("{clear}{}", text(&health, directory, &nodes).join("\n"));
        }
        if !args.watch {
            return ExitCode::from(u8::from(health.state != State::Healthy));
        }
        std::thread::sleep(WATCH_EVERY);
    }
}

/// Looks again at a cluster whose nodes all answer, because their reports may be from before and after a change.
fn steady_survey(fleet: &mut Fleet) -> Vec<Seen> {
    let mut nodes = fleet.survey();
    for _ in 1..LOOKS {
        let is_healthy = of_cluster(fleet.directory(), &nodes).state == State::Healthy;
        if is_healthy || nodes.iter().any(|node| node.status.is_none()) {
            break;
        }
        std::thread::sleep(LOOK_EVERY);
        nodes = fleet.survey();
    }
    nodes
}

fn text(health: &Verdict, directory: &Directory, nodes: &[Seen]) -> Vec<String> {
    let mut lines = vec![health.summary.clone()];
    lines.extend(health.problems.iter().skip(1).map(|problem| format!("also: {problem}")));
    lines.extend(health.advice.iter().map(|advice| format!("advice: {advice}")));
    lines.extend(region::summary(directory, nodes));
    lines.push(String::new());
    lines.extend(if directory.exists() {
        let heading =
            ["node", "state", "zone", "replicas", "leaders", "clients", "version", "clock", "address"];
        table(&heading, nodes.iter().map(|node| row_with_shards(health, directory, node)).collect())
    } else {
        let heading =
            ["node", "state", "replica", "role", "view", "commit", "clients", "version", "clock", "address"];
        table(&heading, nodes.iter().map(|node| row(health, node).into()).collect())
    });
    lines.iter().map(|line| printable(line)).collect()
}

fn cell(value: Option<impl ToString>) -> String {
    value.map_or("-".into(), |value| value.to_string())
}

/// The counts leave out the directory's own group.
fn row_with_shards(health: &Verdict, directory: &Directory, node: &Seen) -> Vec<String> {
    let [name, state, .., clients, version, clock, address] = row(health, node);
    let hosted = node.report.as_ref().map(|report| report.replicas.iter().filter(|it| it.shard != DIRECTORY));
    let zone = directory.node_named(&node.name).map(|entry| &entry.zone).filter(|zone| !zone.is_empty());
    let leaders = hosted.clone().map(|all| all.filter(|it| it.leads_for.is_some()).count());
    vec![
        name,
        state,
        cell(zone),
        cell(hosted.map(Iterator::count)),
        cell(leaders),
        clients,
        version,
        clock,
        address,
    ]
}

fn row(health: &Verdict, node: &Seen) -> [String; 10] {
    let (status, replica) = (node.status.as_ref(), node.replica());
    let edge = status.and_then(|status| status.edge.as_ref());
    let state = match status {
        None => "down",
        Some(status) if status.stopping => "stopping",
        Some(status) if status.draining => "drained",
        _ if health.unready.contains_key(&node.name) => "not ready",
        _ => "ready",
    };
    let role = status.map(|_| match replica {
        None => "edge",
        Some(replica) if replica.is_primary => "primary",
        Some(replica) if replica.voters.contains(&replica.id) => "voter",
        Some(_) => "standby",
    });
    [
        node.name.clone(),
        state.into(),
        cell(replica.map(|replica| replica.id).or(node.replica_id)),
        cell(role),
        cell(replica.map(|replica| replica.view)),
        cell(replica.map(|replica| replica.commit)),
        cell(edge.map(|edge| edge.connections)),
        cell(status.map(|status| &status.version)),
        cell(super::clock::offset(node)),
        node.error.as_ref().map_or(node.address.clone(), |error| format!("{} ({error})", node.address)),
    ]
}
