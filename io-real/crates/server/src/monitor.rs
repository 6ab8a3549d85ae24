//! The metrics that a loop collects about itself, its replicas, its edge and its links.

use std::cell::Cell;
use std::time::Duration;

use tigerchat_core::edge::Edge;
use tigerchat_core::metrics::Histogram;
use tigerchat_core::node::Node;
use tigerchat_core::types::Instant;
use tigerchat_node::logging;
use tigerchat_node::metrics::{self, Snapshot, Value};
use tigerchat_runtime::net::peers::Peers;
use tigerchat_runtime::shard::SHARD;
use tigerchat_runtime::work::Work;
use tracing::warn;

use super::front::host::Host;
use super::hosting::Hosting;
use super::hosting::seats::Seats;
use super::outside::Outside;

/// Any client can cause the warning about a later history, so it is not repeated sooner.
const WARNING_PAUSE: Duration = Duration::from_secs(600);

/// What a loop measures about itself between two reports.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    turns: Histogram,
    uptime: Duration,
    /// When the loop was created.
    created: Instant,
    /// The edge's refusals of a later history at the last report.
    refusals: Cell<u64>,
    /// The uptime from which they may be logged again.
    next_warning: Cell<Duration>,
}

impl Monitor {
    pub(crate) fn new(created: Instant) -> Self {
        Self { created, ..Self::default() }
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.uptime
    }

    /// Records a turn, whose times count from the loop's start.
    pub(crate) fn record_turn(&mut self, began: Instant, ended: Duration) {
        self.turns.record(ended.saturating_sub(Duration::from_nanos(began.0)));
        self.uptime = Instant(0).after(ended).since(self.created);
        Work::Turn.count();
    }

    fn warn_of_later_history(&self, refusals: u64) {
        let earlier = self.refusals.replace(refusals);
        if refusals > earlier && self.uptime >= self.next_warning.get() {
            self.next_warning.set(self.uptime + WARNING_PAUSE);
            warn!(
                "clients claim a recovery or promotion that this node does not know: if that lasts, and its history \
                 is lost, see `tigerctl recover --accept-older`"
            );
        }
    }

    /// The current metrics of a loop that has only replicas. `ping` is how often they ping their peers.
    pub(crate) fn collect_loop(&self, number: usize, node: &Node, seats: &Seats, ping: Duration) -> Snapshot {
        let mut out = Snapshot::default();
        let help = "Time that a further event loop took to handle its replicas' events.";
        out.add("replica_loop_turn_duration_seconds", help, &[("loop", &number)], &self.turns);
        replicas(&mut out, node, seats, ping);
        out
    }

    /// The current metrics of the main loop, and the last ones of the others.
    pub(crate) fn collect(
        &self,
        node: &Node,
        edge: Option<&Edge>,
        outside: &Outside,
        hosting: &Hosting,
    ) -> Snapshot {
        let mut out = Snapshot::default();
        out.add("uptime_seconds", "How long the event loop had run when it reported.", &[], self.uptime);
        out.add(
            "loop_turn_duration_seconds",
            "Time that the event loop took to handle its events.",
            &[],
            &self.turns,
        );
        // Series that 0.1.0 published have no `shard` label, and mean the first shard.
        let first = node.replicas().find(|(_, replica)| replica.config().shard == SHARD);
        let state = first.map(|(_, replica)| replica.observe());
        let leader = state.map(|state| (state.view, state.primary)).or(edge.map(Edge::leader));
        if let Some((view, primary)) = leader {
            out.add("shard_view", "The current view, as this node knows it.", &[], view);
            out.add("shard_primary", "The id of that view's primary.", &[], u64::from(primary.0));
        }
        replicas(&mut out, node, &outside.seats, hosting.ping);
        out.loops = hosting.metrics();
        if let Some(edge) = edge {
            metrics::collect_edge(&mut out, edge);
            self.warn_of_later_history(edge.later_history_refusals());
        }
        links(&mut out, &outside.peers, hosting.dropped() + outside.front.as_ref().map_or(0, Host::dropped));
        let offset = Value::Seconds(tigerchat_runtime::clock::locked().offset_ms() as f64 / 1e3);
        out.add(
            "clock_offset_seconds",
            "How far the system clock is ahead of the cluster's time.",
            &[],
            offset,
        );
        let help = "Log lines lost because standard error blocked.";
        out.add("log_lines_dropped_total", help, &[], logging::dropped_lines());
        out
    }
}

fn replicas(out: &mut Snapshot, node: &Node, seats: &Seats, ping: Duration) {
    for (file, it) in node.replicas() {
        metrics::collect_replica(out, it, ping);
        out.files.extend(seats.path(file).map(|path| (it.config().shard, path.clone())));
    }
}

/// `between_loops` counts the frames that were dropped on their way between two loops.
fn links(out: &mut Snapshot, peers: &Peers, between_loops: u64) {
    out.add("peer_links", "Open links to other nodes and operators.", &[], peers.open_links() as u64);
    out.linked = peers.linked_nodes().map(String::from).collect();
    let counters = peers.counters();
    let lost = [
        ("unroutable", counters.unroutable),
        ("dropped", counters.dropped + between_loops),
        ("skipped", counters.skipped),
        ("refused", counters.rejections.total()),
    ];
    for (why, count) in lost {
        let help = "Frames without a link, queue space or running receiver, and refused links.";
        out.add("peer_frames_lost_total", help, &[("why", &why)], count);
    }
    for (reason, count) in counters.rejections.by_reason() {
        out.add("peer_rejections_total", "Peer links that one side refused.", &[("reason", &reason)], count);
    }
}
