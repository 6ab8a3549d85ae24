//! The cost of idle nodes, and failures that begin while sessions rest. All times are simulated.

mod nodes;

use std::time::Duration;

use serde_json::json;
use tigerchat_core::types::ReplicaId;

use self::nodes::{Nodes, Work};
use crate::edge::shards::room;

/// The node without replicas.
const EDGE_ONLY: usize = 3;
/// Its work in a cycle: one renewal while its sessions rest, and otherwise four.
const RESTING: Work = Work { signatures: 1, writes: 3 };
const RENEWING: Work = Work { signatures: 4, writes: 12 };
/// Milliseconds into a cycle. At the first two, its pings or its pongs are still delayed.
const PHASES: [u64; 5] = [1, 3, 450, 1_100, 1_990];
const PUBLISHED: &str = r#"{"id":10,"publish""#;

/// Three shards, with a room on the first to which the edge-only node's user subscribes.
fn with_room() -> Nodes {
    let mut nodes = Nodes::new(3);
    for method in ["room_open", "subscribe"] {
        nodes.users[EDGE_ONLY].ok(&mut nodes.harness, method, json!({"room": room(1, 0)}));
    }
    nodes
}

fn publish(nodes: &mut Nodes, node: usize) {
    nodes.send(node, &json!({"id": 10, "publish": {"room": room(1, 0), "body": "hello"}}));
}

#[test]
fn an_idle_nodes_signatures_and_writes_do_not_grow_with_shards_and_sessions() {
    // Four rounds of questions and of answers with two peers, and one answer to the edge-only node.
    let host = Work { signatures: 8, writes: 17 };
    for shards in [1, 3, 12] {
        assert_eq!(Nodes::new(shards).idle_work(), [host, host, host, RESTING], "{shards} shards");
    }
}

#[test]
fn h17_resting_sessions_keep_their_leases_their_feeds_and_the_view() {
    let mut nodes = with_room();
    nodes.rest(0);
    let before = nodes.shard(1).view(0);

    for _ in 0..120 {
        nodes.pass(100);
        assert!(nodes.harness.edge(EDGE_ONLY).is_ready());
        assert!(nodes.shard(1).replica(0).is_idle());
    }
    assert_eq!(nodes.shard(1).view(0).commit, before.commit);
    assert_eq!(nodes.shard(1).view(0).view, before.view);

    publish(&mut nodes, 1);
    assert_eq!(nodes.time_until(EDGE_ONLY, "hello"), 0);
}

#[test]
fn a_rest_does_not_shorten_the_outage_that_a_session_survives() {
    let mut nodes = with_room();
    nodes.rest(1_990);
    let before = nodes.shard(1).replica(0).sessions().clone();

    nodes.cut_off = Some(EDGE_ONLY);
    nodes.pass(4_400);
    nodes.cut_off = None;
    nodes.rest(100);
    assert_eq!(*nodes.shard(1).replica(0).sessions(), before);

    // The rest, the lease, and one period of the primary's check.
    nodes.cut_off = Some(EDGE_ONLY);
    nodes.pass(2_000 + 5_000 + 1_250);
    assert_eq!(nodes.shard(1).replica(0).sessions().iter().count(), before.iter().count() - 1);
}

#[test]
fn publishes_and_linearizable_reads_never_wait_for_routine_frames() {
    let mut nodes = with_room();
    for phase in PHASES {
        nodes.rest(phase);
        publish(&mut nodes, EDGE_ONLY);
        assert_eq!(nodes.time_until(EDGE_ONLY, PUBLISHED), 0, "phase {phase}");

        nodes.rest(phase);
        nodes.send(
            EDGE_ONLY,
            &json!({"id": 11, "history": {"room": room(1, 0), "consistency": "linearizable"}}),
        );
        assert_eq!(nodes.time_until(EDGE_ONLY, r#"{"id":11,"history""#), 0, "phase {phase}");
    }
}

/// Silences node 0's replicas of the first `shards` shards, without a reset, and expects a publish within 300 ms.
fn fail_over(shards: usize, phase: u64) -> Nodes {
    let mut nodes = with_room();
    nodes.rest(phase);
    for number in 1..=shards {
        assert_eq!(nodes.shard(number).primary(), Some(0));
        assert!(nodes.shard(number).replica(1).is_idle());
        nodes.shard(number).crash(0);
    }

    publish(&mut nodes, EDGE_ONLY);
    let took = nodes.time_until(EDGE_ONLY, PUBLISHED);
    assert!(took < 300, "{took} ms at phase {phase}");
    nodes
}

#[test]
fn h18_a_resting_shard_fails_over_within_300_ms_when_all_replicas_of_a_node_go_silent() {
    for phase in PHASES {
        assert_eq!(fail_over(3, phase).shard(1).primary(), Some(1));
    }
}

#[test]
fn h18_a_primary_that_hangs_on_a_live_node_is_replaced_within_300_ms_and_alone() {
    for phase in PHASES {
        let mut nodes = fail_over(1, phase);
        nodes.pass(2_000);
        assert_eq!([1, 2, 3].map(|number| nodes.shard(number).primary()), [Some(1), Some(0), Some(0)]);
    }
}

#[test]
fn h51_a_commit_ends_the_rest_of_an_edge_that_follows_a_hung_backup() {
    let mut nodes = with_room();
    nodes.harness.edge(EDGE_ONLY).prefer_replica(ReplicaId(2));
    assert_eq!(nodes.idle_work()[EDGE_ONLY], RESTING);
    assert_eq!(nodes.followed[EDGE_ONLY], 2);

    nodes.shard(1).crash(2);
    publish(&mut nodes, 1);

    // One renewal finds another replica ahead, and the next moves to it.
    let took = nodes.time_until(EDGE_ONLY, "hello");
    assert!(took <= 1_000, "{took} ms");
}

#[test]
fn sessions_do_not_rest_with_replicas_that_would_not_notify_them() {
    let mut nodes = Nodes::new(1);
    nodes.has_old_replicas = true;
    assert_eq!(nodes.idle_work()[EDGE_ONLY], RENEWING);
}

#[test]
fn sessions_do_not_rest_if_a_late_renewal_would_end_them() {
    let full = Nodes::with(1, |shard| shard.config.sessions = 4);
    let short_lease = Nodes::with(1, |shard| shard.protocol_timeouts.follow_lease = Duration::from_secs(2));
    for mut nodes in [full, short_lease] {
        assert_eq!(nodes.idle_work()[EDGE_ONLY], RENEWING);
    }
}
