//! `tigerctl shards` and `tenant list`: the placement that the directory wants, with what the nodes report.

use serde_json::{Value, json};
use tigerchat_core::directory::{
    Condition, Directory, NodeEntry, NodeState, Observed, Placed, ShardEntry, TenantEntry,
};
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_runtime::object;
use tigerchat_runtime::stdout::printable;

use super::fleet::{Fleet, FleetError, Seen, survey_of};
use super::terminal::table;

pub(crate) const NO_COORDINATOR: &str = "the directory has no leader, so changes wait: see `tigerctl status`";

/// The nodes' own reports, in the form in which the coordinator has them.
pub(crate) fn reported(directory: &Directory, nodes: &[Seen]) -> Observed {
    survey_of(nodes).observed(directory)
}

pub(crate) fn show(fleet: &mut Fleet, as_json: bool) -> Result<(), FleetError> {
    fleet.require_directory()?;
    let (observed, has_coordinator) = fleet.best_view();
    let view = View { directory: fleet.directory(), observed: &observed };
    let shards: Vec<Value> = view.directory.shards.values().map(|shard| view.shard(shard)).collect();
    let listed = view.directory.nodes.values().filter(|node| node.state != NodeState::Removed);
    let nodes: Vec<Value> = listed.map(|node| view.node(node)).collect();
    if as_json {
        let coordinator = shards[0]["leader"].as_str().filter(|_| has_coordinator);
        let version = view.directory.version;
        println!(
            "{}",
            json!({"version": version, "coordinator": coordinator, "shards": shards[1..], "directory": shards[0], "nodes": nodes})
        );
        return Ok(());
    }
    let mut lines: Vec<String> = (!has_coordinator).then(|| NO_COORDINATOR.into()).into_iter().collect();
    lines.extend(table(
        &["shard", "leader", "replicas", "load", "tenants"],
        shards.iter().map(shard_row).collect(),
    ));
    lines.push(String::new());
    let columns = ["node", "zone", "state", "replicas", "leaders", "clients", "memory_mib", "budget_mib"];
    lines.extend(table(
        &columns,
        nodes.iter().map(|node| columns.map(|name| cell(&node[name])).into()).collect(),
    ));
    lines.iter().for_each(|line| println!("{}", printable(line)));
    Ok(())
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => text.clone(),
        Value::Array(items) if items.is_empty() => "-".into(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(" "),
        _ => value.to_string(),
    }
}

fn shard_row(shard: &Value) -> Vec<String> {
    let replica = |it: &Value| {
        let zone = it["zone"].as_str().map(|zone| format!("@{zone}")).unwrap_or_default();
        let state =
            it["state"].as_str().filter(|state| *state != "serving").map(|state| format!("({state})"));
        Value::from(format!("{}:{}{zone}{}", it["replica"], cell(&it["node"]), state.unwrap_or_default()))
    };
    let replicas: Value = shard["replicas"].as_array().into_iter().flatten().map(replica).collect();
    let tenants = if shard["shard"] == DIRECTORY.0 { &json!("(the directory)") } else { &shard["tenants"] };
    [&shard["shard"], &shard["leader"], &replicas, &shard["load"], tenants].map(cell).into()
}

struct View<'a> {
    directory: &'a Directory,
    observed: &'a Observed,
}

impl View<'_> {
    fn shard(&self, shard: &ShardEntry) -> Value {
        let leader = self.observed.leader(shard);
        let replica = |placed: &Placed| {
            let node = &self.directory.nodes[&placed.node];
            object!({"replica": placed.id.0, "node": node.name, "zone": zone(node), "state": self.state(shard, placed)})
        };
        object!({
            "shard": shard.id.0,
            "leader": leader.map(|(node, _)| &self.directory.nodes[&node].name),
            "view": leader.map(|(_, report)| report.view),
            "commit": leader.map(|(_, report)| report.commit),
            "load": leader.map(|(_, report)| report.load),
            "replicas": shard.replicas.iter().map(replica).collect::<Value>(),
            "tenants": self.directory.tenants_on(shard.id).map(|tenant| tenant.name.as_str()).collect::<Value>(),
        })
    }

    fn state(&self, shard: &ShardEntry, placed: &Placed) -> &'static str {
        let leader = self.observed.leader(shard).map(|(_, report)| report);
        match self.observed.replica(shard.id, placed).map(|report| report.condition) {
            _ if placed.is_leaving => "leaving",
            _ if self.observed.live(placed.node).is_none() => "down",
            Some(Condition::Failed) => "failed",
            Some(Condition::Lost) => "lost",
            _ if leader.is_some_and(|it| !it.voters.contains(&placed.id)) => "joining",
            None | Some(Condition::Starting) => "starting",
            _ if leader.is_some_and(|it| !it.caught_up.contains(&placed.id)) => "behind",
            Some(Condition::Serving) => "serving",
        }
    }

    /// The counts leave out the directory's own group, as the balancer's do.
    fn node(&self, node: &NodeEntry) -> Value {
        let report = self.observed.live(node.id).map(|sighting| &sighting.report);
        let state = match report {
            _ if node.state == NodeState::Retiring => "retiring",
            None => "down",
            Some(report) if report.is_draining => "drained",
            Some(_) => "up",
        };
        let hosted = || self.directory.replicas_on(node.id).map(|(shard, _)| shard);
        let leads = |shard: &&ShardEntry| self.observed.leader(shard).is_some_and(|(at, _)| at == node.id);
        object!({
            "node": node.name, "id": node.id.0, "zone": zone(node), "address": node.address, "state": state,
            "replicas": hosted().filter(|shard| shard.id != DIRECTORY).count(),
            "leaders": self.directory.data_shards().filter(leads).count(),
            "clients": report.map(|report| report.clients),
            "memory_mib": hosted().map(|shard| u64::from(shard.sizes.memory_mib)).sum::<u64>(),
            "budget_mib": report.map(|report| report.memory_mib),
        })
    }
}

fn zone(node: &NodeEntry) -> Option<&str> {
    Some(node.zone.as_str()).filter(|zone| !zone.is_empty())
}

pub(crate) fn list_tenants(fleet: &mut Fleet, as_json: bool) -> Result<(), FleetError> {
    fleet.require_directory()?;
    let mut rows = Vec::new();
    for tenant @ TenantEntry { id, name, is_dedicated, is_ready, .. } in &fleet.directory().tenants {
        let owned = Vec::from_iter(
            tenant.shards.iter().map(|shard| (shard.0, fleet.directory().buckets_on(*id, *shard))),
        );
        let ranges =
            owned.iter().flat_map(|(shard, buckets)| buckets.ranges().iter().map(move |it| (shard, it)));
        if as_json {
            let shards: Value = ranges
                .map(|(shard, it)| object!({"shard": shard, "first_bucket": it.0, "last_bucket": it.1}))
                .collect();
            println!(
                "{}",
                object!({"tenant": name, "id": id.0, "dedicated": is_dedicated, "ready": is_ready, "shards": shards})
            );
        } else {
            let shards: Value = ranges.map(|(shard, it)| format!("{shard}:{}-{}", it.0, it.1)).collect();
            let (kind, state) = (
                if *is_dedicated { "dedicated" } else { "shared" },
                if *is_ready { "ready" } else { "waiting" },
            );
            rows.push(vec![name.clone(), id.0.to_string(), kind.into(), state.into(), cell(&shards)]);
        }
    }
    if !as_json {
        table(&["tenant", "id", "kind", "state", "shard:buckets"], rows)
            .iter()
            .for_each(|it| println!("{}", printable(it)));
    }
    Ok(())
}
