//! Tests of the stages at which an entry, or a replica in a view change, can wait
//! (`docs/internals/vsr/states.md`).

use std::time::Duration;

use crate::storage::disk_faults::{assert_agree, isolate, ready, ready_of};
use crate::support::cluster::{Cluster, replica};
use tigerchat_core::io::DiskOp;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::frame::Command;

const LONG: Duration = Duration::from_secs(3);
const SOON: Duration = Duration::from_millis(1);

/// Advances time until the condition holds.
fn pass_until(cluster: &mut Cluster, is_so: impl Fn(&Cluster) -> bool) {
    let waited = (0..1_000).position(|_| {
        cluster.pass(SOON);
        is_so(cluster)
    });
    let waits: Vec<String> = (0..3).map(|at| cluster.replica(at).waits_for()).collect();
    assert!(waited.is_some(), "it never was: {waits:#?}");
}

/// Asserts that a replica's next entry waits at `stage`, and is executed after `continues`.
fn assert_waits_at(cluster: &mut Cluster, at: usize, stage: &str, continues: impl FnOnce(&mut Cluster)) {
    let (before, next) =
        (cluster.view(at), format!("to execute op {} ({stage};", cluster.view(at).commit + 1));
    pass_until(cluster, |cluster| cluster.view(at).commit_max > before.commit);
    cluster.pass(SOON);
    let waits = cluster.replica(at).waits_for();
    assert!(waits.contains(&next), "{next} {waits}");
    assert_eq!(cluster.view(at).commit, before.commit);
    continues(cluster);
    cluster.pass(LONG);
    assert!(cluster.view(at).commit > before.commit);
    assert_agree(cluster);
}

/// The replica missed more entries than a start_view carries.
#[test]
fn h15_an_entry_waits_for_the_headers_that_link_it() {
    let mut cluster = ready_of(Cluster::with_slots(3, 64), 1);
    isolate(&mut cluster, 2);
    for number in 2..=29 {
        cluster.publish(number).expect("two are a quorum");
    }
    assert_eq!(cluster.transfer_leader(1), None);
    pass_until(&mut cluster, |cluster| cluster.view(1).is_primary);
    cluster.collect();
    cluster.cut.clear();
    cluster.lost = vec![Command::Headers];
    pass_until(&mut cluster, |cluster| {
        let view = cluster.view(2);
        (view.status, view.view) == (Status::Normal, 1)
    });
    assert_waits_at(&mut cluster, 2, "Linking", |cluster| cluster.lost.clear());
}

/// A checkpoint is due while a corrupted block of the previous one is being rewritten.
#[test]
fn an_entry_waits_until_the_state_before_it_can_be_frozen() {
    let mut cluster = ready(3, 60);
    cluster.pass(LONG);
    let (hot, due) = (cluster.config.layout.hot_size(), cluster.view(1).commit.next_multiple_of(8));
    let hot = usize::try_from(hot).unwrap();
    cluster.io[1].disk[hot..].iter_mut().skip(40).step_by(512).for_each(|byte| *byte ^= 4);
    let is_repair = |op: &DiskOp| matches!(op, DiskOp::Write { offset, .. } if *offset >= hot as u64);
    while !cluster.io[1].submitted.iter().any(is_repair) {
        for at in 0..3 {
            while cluster.io[at].submitted.first().is_some_and(|op| !is_repair(op)) {
                cluster.complete_one(at);
            }
        }
        for (from, to, frame) in cluster.collect() {
            cluster.deliver(from, to, frame);
        }
        cluster.advance_clock(SOON);
    }
    cluster.stalled = vec![1];
    while cluster.view(0).commit <= due {
        let number = cluster.number;
        cluster.publish(number).expect("two are a quorum");
    }
    assert_eq!(cluster.view(1).commit, due);
    assert_waits_at(&mut cluster, 1, "Freezing", |cluster| cluster.stalled.clear());
}

/// After a start, the log is only on disk.
#[test]
fn an_entry_waits_for_its_requests_to_be_read() {
    let mut cluster = ready(3, 4);
    cluster.crash(1);
    cluster.start(1);
    while cluster.view(1).status != Status::Normal {
        assert!(cluster.complete_one(1), "{}", cluster.replica(1).waits_for());
    }
    cluster.stalled = vec![1];
    assert_waits_at(&mut cluster, 1, "Reading", |cluster| cluster.stalled.clear());
}

/// Replicas 1 and 2 elect replica 1, which lacks a committed entry.
#[test]
fn a_replica_enters_a_view_stage_by_stage() {
    let mut cluster = ready(3, 1);
    cluster.cut.push((replica(0), replica(1)));
    cluster.publish(2).expect("two are a quorum");
    cluster.crash(0);
    cluster.collect();
    cluster.cut.clear();
    cluster.lost = vec![Command::Prepare];
    let stand = |cluster: &mut Cluster, first: &str, second: &str| {
        let is_at_stage = |cluster: &Cluster, at, stage: &str| {
            let waits = cluster.replica(at).waits_for();
            if stage == "Idle" {
                !waits.contains("ViewChange")
            } else {
                waits.contains(&format!("ViewChange: {stage},"))
            }
        };
        let waited = (0..300).any(|_| {
            cluster.pass(SOON);
            is_at_stage(cluster, 1, first) && is_at_stage(cluster, 2, second)
        });
        let (one, other) = (cluster.replica(1).waits_for(), cluster.replica(2).waits_for());
        assert!(waited, "{first} and {second} it never was: {one}\n{other}");
        assert!(cluster.view(1).view <= 1, "in the first view that is tried");
    };
    cluster.superblock_held = vec![1, 2];
    stand(&mut cluster, "Silent", "Silent");
    cluster.superblock_held = vec![2];
    stand(&mut cluster, "Choosing", "Silent");
    cluster.superblock_held.clear();
    stand(&mut cluster, "Repairing", "Choosing");
    cluster.superblock_held = vec![1];
    cluster.lost.clear();
    stand(&mut cluster, "Installing", "Choosing");
    cluster.superblock_held = vec![2];
    stand(&mut cluster, "Idle", "Installing");
    cluster.superblock_held.clear();
    stand(&mut cluster, "Idle", "Idle");
    cluster.start(0);
    cluster.pass(LONG);
    assert_agree(&cluster);
}

/// Replica 1 leaves view 2 after installing that view's log but before becoming normal. It must report that log
/// as view 2's, as it would after a restart.
#[test]
fn h02_an_installed_log_keeps_its_log_view_when_the_next_view_change_starts() {
    let mut cluster = ready(3, 1);
    cluster.superblock_held = vec![1];
    assert_eq!(cluster.transfer_leader(2), None);
    pass_until(&mut cluster, |cluster| cluster.replica(1).waits_for().contains("ViewChange: Installing,"));
    assert_eq!((cluster.view(0).view, cluster.view(2).is_primary), (2, true));
    cluster.crash(2);
    while cluster.view(0).view < 3 {
        cluster.pass(SOON);
    }
    cluster.collect();
    while cluster.complete_one(1) {}
    let sent = cluster
        .collect()
        .into_iter()
        .find(|(from, _, frame)| *from == replica(1) && frame.header.command() == Command::DoViewChange);
    let header = sent.expect("it votes").2.header;
    assert_eq!((header.view.get(), header.a.get()), (3, 2));
}
