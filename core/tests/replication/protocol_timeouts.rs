//! Protocol timeouts other than the defaults.

use std::time::Duration;

use crate::support::cluster::Cluster;

#[test]
fn a_leader_transfer_is_abandoned_after_leader_transfer() {
    let mut cluster = Cluster::new(3);
    cluster.protocol_timeouts.leader_transfer = Duration::from_millis(400);
    let mut cluster = cluster.reformatted().with_room();
    cluster.pass(Duration::from_millis(150));
    cluster.crash(1);
    assert_eq!(cluster.transfer_leader(1), None);
    cluster.pass(Duration::from_millis(390));
    assert!(cluster.replica(0).is_handing_over());
    cluster.pass(Duration::from_millis(20));
    assert_eq!(cluster.replica(0).hand_overs().given_up, 1);
}

#[test]
fn a_restarted_replica_waits_for_a_quorum_until_rollback_check() {
    let mut cluster = Cluster::new(5).with_room();
    cluster.protocol_timeouts.rollback_check = Duration::from_millis(900);
    (1..5).for_each(|at| cluster.crash(at));
    cluster.start(1);
    cluster.pass(Duration::from_millis(850));
    assert_eq!(cluster.replica(1).recall_waits_for(), 1, "one peer has answered, and a quorum needs two");
    cluster.pass(Duration::from_millis(100));
    assert_eq!(cluster.replica(1).recall_waits_for(), 0);
}
