//! What a loop reports about itself: readiness and metrics.
//!
//! Invariant: the loop only copies numbers into a [`Snapshot`]. The thread that answers a request encodes it, and makes the system
//! calls that could block.

mod edge;
mod host;
mod readiness;
mod replica;
mod snapshot;

use std::time::Duration;

use tigerchat_core::edge::Edge;
use tigerchat_core::metrics::Histogram;
use tigerchat_core::node::Node;
use tigerchat_core::types::Instant;

pub use self::edge::count_http_refusal;
pub use self::host::Host;
use self::readiness::CatchUp;
pub use self::readiness::{edge_not_ready, not_ready, quorum_contact};
pub use self::snapshot::{Snapshot, encode};
use super::logging;
use crate::net::peers::Peers;

/// What a loop measures about itself between two reports.
#[derive(Debug, Default)]
pub struct Monitor {
    catch_up: CatchUp,
    turns: Histogram,
    uptime: Duration,
}

impl Monitor {
    /// Records a turn, whose times count from the loop's start. Returns a reason for `/readyz` if a replica is behind.
    pub fn after_turn(&mut self, node: &Node, began: Instant, ended: Duration) -> Option<&'static str> {
        self.turns.record(ended.saturating_sub(Duration::from_nanos(began.0)));
        self.uptime = ended;
        self.catch_up.not_ready(node, began)
    }

    /// The current metrics. `ping` is how often replicas ping each other.
    pub fn collect(&self, node: &Node, peers: &Peers, ping: Duration) -> Snapshot {
        let mut out = Snapshot::default();
        out.add("uptime_seconds", "How long the event loop had run when it reported.", &[], self.uptime);
        out.add(
            "loop_turn_duration_seconds",
            "Time that the event loop took to handle its events.",
            &[],
            &self.turns,
        );
        // Series that 0.1.0 published have no `shard` label, and mean the first shard.
        let state = node.replicas().next().map(|(_, replica)| replica.observe());
        let leader = state.map(|state| (state.view, state.primary)).or(node.edge().map(Edge::leader));
        if let Some((view, primary)) = leader {
            out.add("shard_view", "The current view, as this node knows it.", &[], view);
            out.add("shard_primary", "The id of that view's primary.", &[], u64::from(primary.0));
        }
        node.replicas().for_each(|(_, it)| replica::collect(&mut out, it, ping));
        node.edge().into_iter().for_each(|it| edge::collect(&mut out, it));
        links(&mut out, peers);
        let help = "Log lines lost because standard error blocked.";
        out.add("log_lines_dropped_total", help, &[], logging::dropped_lines());
        out
    }
}

fn links(out: &mut Snapshot, peers: &Peers) {
    out.add("peer_links", "Open links to other nodes and operators.", &[], peers.open_links() as u64);
    out.linked = peers.linked_nodes().map(String::from).collect();
    let counters = peers.counters();
    let lost = [
        ("unroutable", counters.unroutable),
        ("dropped", counters.dropped),
        ("refused", counters.rejections.total()),
    ];
    for (why, count) in lost {
        let help = "Frames without a link or queue space, and refused links.";
        out.add("peer_frames_lost_total", help, &[("why", &why)], count);
    }
    for (reason, count) in counters.rejections.by_reason() {
        out.add("peer_rejections_total", "Peer links that one side refused.", &[("reason", &reason)], count);
    }
}
