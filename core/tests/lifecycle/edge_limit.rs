//! Raising the limit on edges while the shard serves. The files are formatted for four.

use serde_json::json;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::vsr::edges::limit::RaiseEdges;

use crate::rooms::{harness, harness_of_release, restart_from_checkpoint};
use crate::support::gateway::Harness;

fn raise(harness: &mut Harness, limit: u16) -> Option<ErrorCode> {
    let error = harness.cluster.reconfigure(&RaiseEdges(limit).encode());
    harness.pass(3_000);
    error
}

fn limits(harness: &Harness) -> [u16; 3] {
    [0, 1, 2].map(|at| harness.cluster.replica(at).sessions().limit())
}

fn ready_edges(harness: &Harness) -> usize {
    harness.edges.iter().filter(|(_, node, _)| node.edge().unwrap().is_ready()).count()
}

fn with_seven_edges() -> Harness {
    let mut harness = harness();
    while harness.edges.len() < 7 {
        harness.add_edge(600 + harness.edges.len() as u64);
    }

    // The harness's own session expires.
    harness.pass(7_000);
    harness
}

#[test]
fn a_shard_without_a_free_session_takes_waiting_edges_up_to_its_new_limit() {
    let harness = &mut with_seven_edges();
    assert_eq!(ready_edges(harness), 4);

    assert_eq!(raise(harness, 6), None);
    assert_eq!(ready_edges(harness), 6);
}

#[test]
fn h44_a_raised_limit_and_its_sessions_survive_a_restart() {
    let harness = &mut with_seven_edges();
    assert_eq!(raise(harness, 9), None);
    restart_from_checkpoint(harness);

    assert_eq!(limits(harness), [9; 3]);
    assert_eq!(ready_edges(harness), 7);
    let loads = harness.cluster.replica(0).loads();
    let requests = loads.iter().find(|load| load.what == "requests that wait").unwrap();
    assert_eq!(requests.limit, 9 * usize::from(harness.cluster.config.window));
}

#[test]
fn a_replica_that_has_missed_the_op_gets_the_limit_by_state_transfer() {
    let harness = &mut with_seven_edges();
    let backup = (harness.cluster.primary().unwrap() + 1) % 3;
    harness.cluster.crash(backup);
    assert_eq!(raise(harness, 9), None);

    let mut ada = harness.user(0, "ada");
    ada.ok(harness, "room_create", json!({"room": "team"}));
    for _ in 0..2 * harness.cluster.config.layout.wal_slots {
        ada.send(harness, "team", "wraps the log");
    }

    harness.cluster.start(backup);
    harness.pass(3_000);
    assert_eq!(limits(harness), [9; 3]);
}

#[test]
fn a_limit_that_is_lower_or_does_not_fit_a_checkpoint_is_refused() {
    let harness = &mut harness();
    for invalid in [0, 3, 65] {
        assert_eq!(raise(harness, invalid), Some(ErrorCode::CapacityInvalid));
    }
    assert_eq!(limits(harness), [4; 3]);

    assert_eq!(raise(harness, 64), None);
    assert_eq!(raise(harness, 64), None, "a retry");
    assert_eq!(limits(harness), [64; 3]);
}

#[test]
fn release_3_keeps_its_limit() {
    let harness = &mut harness_of_release(3);
    assert_eq!(raise(harness, 9), Some(ErrorCode::UpgradePending));
    assert_eq!(limits(harness), [4; 3]);
}
