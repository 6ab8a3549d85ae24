//! `tigerctl connections` and `disconnect`, which ask every edge.

use serde_json::{Value, json};
use tigerchat_node::audit::statement::Action;
use tigerchat_node::control::protocol::Connection;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::stdout::printable;

use super::fleet::{Fleet, FleetError};
use crate::admin::tenant_id;
use crate::cli::{self, ctl};

pub(crate) fn list(fleet: &mut Fleet, shard: &cli::Shard, args: &ctl::Connections) -> Result<(), Failure> {
    let tenant = args.tenant.as_ref().map(|tenant| tenant_id(shard, tenant)).transpose()?;
    let action = Action::Connections { tenant: tenant.map(|id| id.0), user: args.user.clone() };
    let line = |[node, tenant, user, transport, address, age, rooms, queued]: [&str; 8]| {
        let line = format!(
            "{node:<10} {tenant:<6} {user:<20} {transport:<9} {address:<22} {age:>8} {rooms:>5} {queued:>8}"
        );
        println!("{}", printable(&line));
    };
    if !args.json {
        line(["node", "tenant", "user", "transport", "address", "age_s", "rooms", "queued"]);
    }
    let print = |node: &str, it: Connection| {
        if args.json {
            let mut value = json!(it);
            value["node"] = json!(node);
            return println!("{value}");
        }
        let [tenant, user, address] =
            [it.tenant.map(|id| id.to_string()), it.user, it.address].map(|cell| cell.unwrap_or("-".into()));
        let [age, rooms, queued] =
            [it.age_s, it.subscriptions as u64, it.queued_bytes as u64].map(|n| n.to_string());
        line([node, &tenant, &user, &it.transport, &address, &age, &rooms, &queued]);
    };
    Ok(on_edges(fleet, args.node.as_deref(), |fleet, node| {
        let page = |page: Value| serde_json::from_value::<Vec<Connection>>(page).unwrap_or_default();
        fleet.act(node, action.clone(), |value| page(value).into_iter().for_each(|it| print(node, it)))
    })?)
}

pub(crate) fn disconnect(
    fleet: &mut Fleet,
    shard: &cli::Shard,
    args: &ctl::Disconnect,
) -> Result<(), Failure> {
    let action = Action::Disconnect { tenant: tenant_id(shard, &args.tenant)?.0, user: args.user.clone() };
    Ok(on_edges(fleet, args.node.as_deref(), |fleet, node| {
        let closed: u64 = fleet.act(node, action.clone(), drop)?;
        println!("node {node}: closed {closed} connection{}", if closed == 1 { "" } else { "s" });
        Ok(())
    })?)
}

/// Calls one node, or every edge. A failure does not keep the others from being called.
fn on_edges(
    fleet: &mut Fleet,
    only: Option<&str>,
    mut call: impl FnMut(&mut Fleet, &str) -> Result<(), FleetError>,
) -> Result<(), FleetError> {
    let edges = fleet.config.nodes.iter().filter(|node| node.edge).map(|node| node.name.clone());
    let names: Vec<String> = only.map_or_else(|| edges.collect(), |name| vec![name.into()]);
    let errors: Vec<FleetError> = names.iter().filter_map(|name| call(fleet, name).err()).collect();
    if errors.is_empty() { Ok(()) } else { Err(FleetError::Several(errors)) }
}
