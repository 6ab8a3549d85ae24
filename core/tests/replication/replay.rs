//! Tests of frames that an attacker records and replays to their receivers (H60;
//! `docs/internals/peer-links.md`).

use std::time::Duration;

use crate::support::cluster::{CLUSTER, Cluster, EDGE, SHARD, replica};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::types::Address;
use tigerchat_core::vsr::replica::{Ignored, Status};
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};

const MOMENT: Duration = Duration::from_millis(150);
const AGAIN: Duration = Duration::from_millis(50);

type Sent = (Address, Address, Frame);

/// A shard that serves, with message 1.
fn ready(hears_once: bool) -> Cluster {
    let cluster = Cluster::new(3);
    let mut cluster = if hears_once { cluster.rejecting_replays() } else { cluster };
    cluster.pass(MOMENT);
    cluster.register();
    cluster.open_room();
    cluster.publish(1).expect("acknowledged");
    cluster.pass(MOMENT);
    cluster
}

/// Replays all the frames every 50 ms.
fn replay_all(cluster: &mut Cluster, sent: &[Sent], time: Duration) {
    for _ in 0..time.as_millis() / AGAIN.as_millis() {
        sent.iter().for_each(|(from, to, frame)| cluster.deliver(*from, *to, frame.clone()));
        cluster.pass(AGAIN);
    }
}

fn restart(cluster: &mut Cluster, at: usize) {
    cluster.crash(at);
    cluster.start(at);
    cluster.pass(MOMENT);
}

/// ```text
/// replica 0 (primary)            attacker              replicas 1 and 2
///  │─ commit ───────────────────────┼───────────────────▶│
///  ✕                                │─ the same ────────▶│ every 50 ms: the primary seems alive, so no view change
/// ```
#[test]
fn h60_replayed_frames_of_a_dead_primary_do_not_prevent_failover() {
    for hears_once in [true, false] {
        let mut cluster = ready(hears_once);
        let mut sent = Vec::new();
        while sent.is_empty() {
            cluster.advance_clock(Duration::from_millis(1));
            sent = cluster.collect();
            sent.retain(|(from, _, frame)| *from == replica(0) && frame.header.command() == Command::Commit);
        }
        assert_eq!(sent.len(), 2, "both backups are told");
        cluster.crash(0);
        replay_all(&mut cluster, &sent, Duration::from_secs(2));
        assert_eq!(cluster.primary().is_some(), hears_once);
        if hears_once {
            assert!(cluster.replica(1).ignored()[Ignored::SaidAgain as usize] > 30);
            assert!(cluster.publish(2).is_some());
        }
    }
}

/// Replaying a dead edge's last ping must not keep its users present.
#[test]
fn h60_replayed_frames_do_not_keep_a_dead_edges_session() {
    for hears_once in [true, false] {
        let mut cluster = ready(hears_once);
        let (from, to) = (Address::Edge(EDGE), replica(0));
        let mut frame =
            Frame { header: FrameHeader::new(Command::PingClient, CLUSTER, SHARD), payload: None };
        frame.header.a = cluster.session.into();
        cluster.counter += 1;
        frame.seal(from, to, 1, cluster.counter);
        replay_all(&mut cluster, &[(from, to, frame)], Duration::from_secs(7));
        assert_eq!(cluster.replica(0).sessions().of_client(EDGE.0).is_none(), hears_once);
    }
}

/// A standby may be reformatted under its id, which restarts its incarnation and frame counters.
#[test]
fn h60_frames_of_a_reformatted_standby_are_accepted() {
    for starts in [1, 5] {
        let mut cluster = ready(true);
        let id = cluster.join();
        assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
        (1..starts).for_each(|_| restart(&mut cluster, 3));
        cluster.pass(Duration::from_secs(1));
        cluster.format_to_join(3);
        cluster.start(3);
        cluster.pass(MOMENT);
        assert_eq!(cluster.change(&Change::Promote { id }), None, "it acknowledges the log");
        cluster.crash(2);
        cluster.crash(1);
        assert_eq!(cluster.publish(2), None, "two of four are no quorum");
    }
}

/// An old image of a disk was started more often than the current one, and was refused. The current disk is
/// still accepted.
#[test]
fn h60_frames_of_a_disk_are_accepted_after_an_older_copy_ran_in_its_place() {
    let mut cluster = ready(true);
    let older = cluster.io[1].disk.clone();
    assert_eq!(cluster.transfer_leader(2), None);
    cluster.pass(MOMENT);
    let newest = std::mem::replace(&mut cluster.io[1].disk, older);
    (0..5).for_each(|_| restart(&mut cluster, 1));
    assert!(cluster.io[1].stopped.is_some());
    cluster.crash(1);
    cluster.io[1].disk = newest;
    restart(&mut cluster, 1);
    assert_eq!(cluster.view(1).status, Status::Normal);
    cluster.crash(0);
    assert!(cluster.publish(2).is_some(), "it makes the quorum");
}

/// A reformatted standby reuses an incarnation number. Frames recorded from the old disk must not count for the
/// new one, whose log is empty.
#[test]
fn h60_replayed_frames_of_a_lost_disk_do_not_count_for_its_replacement() {
    let mut cluster = ready(true);
    let id = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
    for number in 2..=11 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(Duration::from_secs(3));
    let mut sent: Vec<Sent> = Vec::new();
    while sent.is_empty() {
        cluster.advance_clock(Duration::from_millis(1));
        for (from, to, frame) in cluster.collect() {
            if (from, to, frame.header.command()) == (replica(3), replica(0), Command::Ping) {
                sent.push((from, to, frame.clone()));
            }
            cluster.deliver(from, to, frame);
        }
        cluster.settle();
    }
    cluster.lost = vec![Command::Prepare];
    cluster.format_to_join(3);
    cluster.start(3);
    cluster.pass(Duration::from_secs(1));
    let promote = Change::Promote { id };
    assert_eq!(cluster.change_once(&promote), Some(ErrorCode::NotCaughtUp));
    assert_eq!(sent[0].2.header.incarnation.get(), cluster.replica(3).incarnation());
    sent.into_iter().for_each(|(from, to, frame)| cluster.deliver(from, to, frame));
    assert_eq!(cluster.change_once(&promote), Some(ErrorCode::NotCaughtUp));
    cluster.lost.clear();
    assert_eq!(cluster.change(&promote), None, "it has the log by now");
}
