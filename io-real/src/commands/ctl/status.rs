//! `tigerctl status`.

use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::json;

use super::fleet::{Fleet, Seen, primary};
use super::health::{Health, State, assess};
use crate::cli::ctl;
use crate::cli::stdout::printable;

const WATCH_EVERY: Duration = Duration::from_secs(1);

pub fn run(fleet: &mut Fleet, args: &ctl::Status) -> ExitCode {
    loop {
        let nodes = fleet.survey();
        let health = assess(&nodes);
        if args.json {
            let (Health { state, summary, problems }, cluster) = (&health, fleet.config.cluster.to_string());
            let primary = primary(&nodes).map(|(node, _)| &node.name);
            let value = json!({
                "state": state, "summary": summary, "problems": problems, "cluster": cluster, "primary": primary,
                "nodes": nodes,
            });
            println!("{value}");
        } else {
            let clear = if args.watch && std::io::stdout().is_terminal() { "\x1b[H\x1b[2J" } else { "" };
            println!("{clear}{}", text(&health, &nodes).join("\n"));
        }
        if !args.watch {
            return ExitCode::from(u8::from(health.state != State::Healthy));
        }
        std::thread::sleep(WATCH_EVERY);
    }
}

fn text(health: &Health, nodes: &[Seen]) -> Vec<String> {
    let mut lines = vec![health.summary.clone()];
    lines.extend(health.problems.iter().skip(1).map(|problem| format!("also: {problem}")));
    lines.push(String::new());
    let heading = ["node", "state", "replica", "role", "view", "commit", "clients", "version", "address"];
    let rows: Vec<_> = [heading.map(String::from)].into_iter().chain(nodes.iter().map(row)).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    for row in &rows {
        let cells = row.iter().enumerate().map(|(column, cell)| format!("{cell:<0$}  ", width(column)));
        lines.push(cells.collect::<String>().trim_end().into());
    }
    lines.iter().map(|line| printable(line)).collect()
}

fn row(node: &Seen) -> [String; 9] {
    fn cell(value: Option<impl ToString>) -> String {
        value.map_or("-".into(), |value| value.to_string())
    }
    let (status, replica) = (node.status.as_ref(), node.replica());
    let edge = status.and_then(|status| status.edge.as_ref());
    let state = match status {
        None => "down",
        Some(status) if status.stopping => "stopping",
        Some(status) if status.draining => "drained",
        _ if replica.is_some_and(|it| !it.is_caught_up()) || edge.is_some_and(|it| !it.ready) => "not ready",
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
        node.error.as_ref().map_or(node.address.clone(), |error| format!("{} ({error})", node.address)),
    ]
}
