//! What a loop reports about itself: readiness, and metrics in the Prometheus text format.

use std::fmt::{Display, Write as _};
use std::time::Duration;

use tigerchat_core::chat::Chat;
use tigerchat_core::edge::{Edge, Webhook, WebhookStatus};
use tigerchat_core::node::Node;
use tigerchat_core::vsr::replica::{Replica, Status};

use super::logging;
use crate::net::peers::Peers;

/// A peer that has sent nothing for this long does not count towards a quorum, unless pings are rarer than that.
const SILENT: Duration = Duration::from_secs(2);

/// How many voters a replica is in contact with, itself included, and how many a commit needs.
pub fn quorum_contact(replica: &Replica<Chat>, ping: Duration) -> (usize, usize) {
    replica.quorum_heard(SILENT.max(ping * 4))
}

/// Why the node should get no traffic now, if there is a reason.
pub fn not_ready(node: &Node, ping: Duration) -> Option<&'static str> {
    let of_replica = |(_, replica): (_, &Replica<Chat>)| {
        let (state, (reached, needed)) = (replica.observe(), quorum_contact(replica, ping));
        if state.status != Status::Normal {
            Some("the replica is starting, or is in a view change")
        } else if state.state_lost || state.transferring {
            Some("the replica is fetching its state from a peer")
        } else {
            (reached < needed).then_some("the replica reaches no quorum")
        }
    };
    node.replicas().find_map(of_replica).or_else(|| edge_not_ready(node))
}

pub fn edge_not_ready(node: &Node) -> Option<&'static str> {
    node.edge().filter(|edge| !edge.is_ready()).map(|_| "the edge has no session with the shard")
}

/// Replaces `out` with the current metrics.
pub fn write(out: &mut String, node: &Node, peers: &Peers) {
    out.clear();
    let replica = node.replicas().next().map(|(_, replica)| replica.observe());
    let leader = replica.map(|state| (state.view, state.primary)).or(node.edge().map(Edge::leader));
    let mut metric = |name: &str, help: &str, value: u64| family(out, name, help, [(String::new(), value)]);
    if let Some(stats) = node.edge().map(Edge::stats) {
        metric("edge_connections", "Open client connections.", stats.connections);
        metric("edge_subscriptions", "Subscriptions of all clients.", stats.subscriptions);
        metric("edge_requests_in_flight", "Unanswered requests to the shard.", stats.requests_in_flight);
        metric("edge_commands_total", "Commands that the shard answered.", stats.commands);
        metric("edge_requests_total", "Requests that the shard answered.", stats.requests);
        metric(
            "edge_request_nanoseconds_total",
            "Superseded by edge_request_seconds_total.",
            stats.request_nanos,
        );
        metric("edge_deliveries_total", "Messages sent to subscribers.", stats.deliveries);
        metric("edge_lagged_total", "Subscriptions that fell back to history.", stats.lagged);
        metric("edge_ignored_total", "Frames that the edge ignored.", stats.ignored);
    }
    if let Some((view, primary)) = leader {
        metric("shard_view", "The current view, as this node knows it.", view);
        metric("shard_primary", "The id of that view's primary.", primary.0.into());
    }
    if let Some(state) = replica {
        metric("replica_is_primary", "1 if this replica is the primary.", state.is_primary.into());
        metric("replica_op", "The newest op in this replica's log.", state.op);
        metric("replica_commit", "The newest op that this replica has executed.", state.commit);
        metric("replica_checkpoint", "The op of this replica's checkpoint.", state.checkpoint);
    }
    metric("peer_links", "Open links to other nodes and operators.", peers.open_links() as u64);
    metric(
        "log_lines_dropped_total",
        "Log lines lost because standard error blocked.",
        logging::dropped_lines(),
    );
    if let Some(stats) = node.edge().map(Edge::stats) {
        let seconds = [(String::new(), Duration::from_nanos(stats.request_nanos).as_secs_f64())];
        family(out, "edge_request_seconds_total", "Time that answered requests to the shard took.", seconds);
    }
    node.edge().into_iter().for_each(|edge| webhooks(out, edge));
    let counters = peers.counters();
    let lost = [
        ("unroutable", counters.unroutable),
        ("dropped", counters.dropped),
        ("refused", counters.rejections.total()),
    ];
    let lost = lost.map(|(why, count)| (format!("{{why=\"{why}\"}}"), count));
    family(out, "peer_frames_lost_total", "Frames without a link or queue space, and refused links.", lost);
    let rejections =
        counters.rejections.by_reason().map(|(reason, count)| (format!("{{reason=\"{reason}\"}}"), count));
    family(out, "peer_rejections_total", "Peer links that one side refused.", rejections);
}

/// Names of tenants and webhooks need no escapes.
fn webhooks(out: &mut String, edge: &Edge) {
    let all: Vec<WebhookStatus<'_>> = edge.webhook_status().collect();
    if all.is_empty() {
        return;
    }
    let mut metric = |name, help, value: fn(&WebhookStatus<'_>) -> f64| {
        let labels = |it: &Webhook| format!("{{tenant=\"{}\",webhook=\"{}\"}}", it.tenant_name, it.name);
        family(out, name, help, all.iter().map(|status| (labels(status.webhook), value(status))));
    };
    metric("webhook_is_sender", "1 if this edge sends the webhook.", |it| u8::from(it.is_sender).into());
    metric("webhook_lag_seconds", "The age of the oldest event that the sender has not delivered.", |it| {
        it.lag.as_secs_f64()
    });
    metric("webhook_accepted_total", "Events that the receiver accepted from this edge.", |it| {
        it.accepted as f64
    });
    metric("webhook_failed_total", "Attempts of this edge that failed.", |it| it.failed as f64);
}

fn family(
    out: &mut String,
    name: &str,
    help: &str,
    samples: impl IntoIterator<Item = (String, impl Display)>,
) {
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    let _ = writeln!(out, "# HELP tigerchat_{name} {help}\n# TYPE tigerchat_{name} {kind}");
    for (labels, value) in samples {
        let _ = writeln!(out, "tigerchat_{name}{labels} {value}");
    }
}
