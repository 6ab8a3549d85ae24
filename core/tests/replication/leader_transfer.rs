//! Tests of leader transfer (H58): leadership moves to the target or stays where it is, and no request fails.

use std::time::Duration;

use crate::support::cluster::{Cluster, message_of};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::{DiskError, DiskOp, Event};
use tigerchat_core::shard::membership::Change;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::vsr::view::abdication::Abdication;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::frame::Command;

const SHORT: Duration = Duration::from_millis(20);
const LONG: Duration = Duration::from_secs(3);

fn ready(replicas: u8) -> Cluster {
    let mut cluster = Cluster::new(replicas).with_room();
    for number in 1..=10 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(Duration::from_millis(150));
    cluster
}

/// Asserts that the transfer failed: replica 0 still leads the same view, and serves.
fn assert_stays(cluster: &mut Cluster, number: u64) {
    cluster.pass(Duration::from_millis(150));
    assert_eq!((cluster.primary(), cluster.view(0).view), (Some(0), 0));
    assert!(!cluster.replica(0).is_handing_over());
    assert_eq!(cluster.publish(number).expect("served").error, None);
}

#[test]
fn h58_leadership_moves_to_the_target_without_a_pause() {
    for replicas in [3, 5, 7] {
        let mut cluster = ready(replicas);
        let mut number = 10;
        for round in 1..3 * usize::from(replicas) {
            // Also across several views at once.
            let target = (round * 2) % usize::from(replicas);
            if cluster.primary() == Some(target) {
                continue;
            }
            let before = cluster.primary().expect("somebody leads");
            assert_eq!(cluster.transfer_leader(target), None);
            cluster.settle();
            cluster.pass(SHORT);
            assert_eq!(cluster.primary(), Some(target));
            let reported = cluster.replica(before).hand_overs();
            assert!(reported.begun > 0);
            assert_eq!((reported.done, reported.given_up, reported.refused), (reported.begun, 0, 0));
            number += 1;
            assert_eq!(cluster.publish(number).expect("served").seq, number);
            cluster.pass(Duration::from_millis(150));
        }
        let reasons =
            (0..usize::from(replicas)).map(|at| cluster.replica(at).abdications().iter().sum::<u64>());
        assert_eq!(reasons.sum::<u64>(), 0, "it was no failure");
    }
}

#[test]
fn h58_entries_in_flight_commit_first_and_new_requests_wait() {
    let mut cluster = ready(3);
    let mut bytes = Vec::new();
    message_of(cluster.key(11), "in flight").encode(&mut bytes).unwrap();
    cluster.number += 1;
    cluster.post_request(RequestKind::Commands, &bytes);
    let (from, to, frame) = cluster.wire.pop_front().unwrap();
    cluster.deliver(from, to, frame);
    let head = cluster.view(0).op;
    assert_eq!(cluster.transfer_leader(1), None);
    assert!(cluster.replica(0).is_handing_over());
    // Another request while the pipeline drains.
    let key = cluster.key(12);
    let mut late = Vec::new();
    message_of(key, "late").encode(&mut late).unwrap();
    cluster.number += 1;
    cluster.post_request(RequestKind::Commands, &late);
    let (from, to, frame) = cluster.wire.pop_back().unwrap();
    cluster.deliver(from, to, frame);
    assert_eq!(cluster.view(0).op, head, "nothing follows what was in flight");
    cluster.to_edge.clear();
    cluster.settle();
    cluster.pass(SHORT);
    assert_eq!(cluster.primary(), Some(1));
    let replies = cluster.to_edge.iter().filter(|frame| frame.header.command() == Command::Reply);
    assert_eq!(replies.count(), 1, "the old primary answered what it had begun");
    let announced = cluster.to_edge.iter().any(|frame| {
        frame.header.command() == Command::PongClient
            && frame.header.a.get() == 1
            && frame.header.b.get() != 0
    });
    assert!(announced, "the new one says so without being asked");
    assert_eq!(cluster.again(&[message_of(key, "late")]).expect("served")[0].seq, 12);
}

#[test]
fn h58_a_transfer_without_an_eligible_target_is_refused_at_once() {
    let mut cluster = ready(3);
    assert_eq!(cluster.transfer_leader(0), Some(ErrorCode::ReplicaUnknown), "it leads already");
    assert_eq!(cluster.transfer_leader(9), Some(ErrorCode::ReplicaUnknown));
    let id = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
    cluster.pass(LONG);
    assert_eq!(
        cluster.transfer_leader(usize::from(id.0)),
        Some(ErrorCode::ReplicaUnknown),
        "a standby does not lead"
    );
    assert_stays(&mut cluster, 11);
    assert_eq!(cluster.replica(0).hand_overs().begun, 0);
}

#[test]
fn h58_leadership_is_not_transferred_to_a_crashed_replica() {
    let mut cluster = ready(3);
    cluster.crash(1);
    // The primary does not know yet, so it attempts the transfer and times out.
    assert_eq!(cluster.transfer_leader(1), None);
    assert_eq!(cluster.transfer_leader(2), Some(ErrorCode::ChangeInFlight));
    assert_stays(&mut cluster, 11);
    assert_eq!(cluster.replica(0).hand_overs().given_up, 1);
    cluster.pass(Duration::from_secs(1));
    assert_eq!(cluster.transfer_leader(1), Some(ErrorCode::NotCaughtUp));
    assert_eq!(cluster.transfer_leader(2), None);
    cluster.settle();
    cluster.pass(SHORT);
    assert_eq!(cluster.primary(), Some(2));
}

#[test]
fn h58_leadership_is_not_transferred_to_a_lagging_replica() {
    let mut cluster = ready(3);
    cluster.stalled.push(1);
    for number in 11..=20 {
        cluster.publish(number).expect("acknowledged");
    }
    assert_eq!(cluster.transfer_leader(1), Some(ErrorCode::NotCaughtUp));
    cluster.stalled.clear();
    cluster.pass(Duration::from_millis(100));
    // The target is slightly behind: it knows of an entry that is not durable on its disk, and declines.
    cluster.stalled.push(1);
    cluster.publish(21).expect("acknowledged");
    assert_eq!(cluster.transfer_leader(1), None);
    cluster.settle();
    assert_eq!(cluster.replica(0).hand_overs().refused, 1);
    assert_stays(&mut cluster, 22);
}

#[test]
fn h58_leadership_is_not_transferred_during_a_state_transfer() {
    let mut cluster = ready(3);
    cluster.crash(1);
    cluster.pass(Duration::from_millis(500));
    for number in 11..=120 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.start(1);
    cluster.stalled.push(1);
    let mut refused = 0;
    for _ in 0..3_000 {
        cluster.pass(Duration::from_millis(1));
        cluster.complete_one(1);
        let behind = cluster.view(1).commit < cluster.view(0).commit;
        if !behind {
            break;
        }
        refused += 1;
        assert!(cluster.transfer_leader(1).is_some() || cluster.replica(0).is_handing_over());
        cluster.settle();
        assert_eq!(cluster.primary(), Some(0));
    }
    assert!(refused > 10, "it was behind for a while");
    cluster.stalled.clear();
    assert_stays(&mut cluster, 121);
}

#[test]
fn h58_leadership_is_not_transferred_to_a_failing_disk_or_a_skewed_clock() {
    let mut cluster = ready(3);
    cluster.stalled.push(1);
    cluster.publish(11).expect("acknowledged");
    let write = cluster.io[1].submitted.iter().position(|op| matches!(op, DiskOp::Write { .. }));
    let DiskOp::Write { token, .. } = cluster.io[1].submitted.remove(write.expect("its log")) else {
        panic!("a write")
    };
    cluster.turn(1, Some(Event::Stored { token, result: Err(DiskError::Full) }));
    assert_eq!(cluster.transfer_leader(1), None);
    cluster.settle();
    assert_eq!(cluster.replica(0).hand_overs().refused, 1);
    assert_stays(&mut cluster, 12);
    cluster.stalled.clear();
    cluster.pass(LONG);

    cluster.clocks.push((1, 5_000));
    assert_eq!(cluster.transfer_leader(1), None);
    cluster.settle();
    assert_eq!(cluster.replica(0).hand_overs().refused, 2);
    assert_stays(&mut cluster, 13);
    assert_eq!(cluster.replica(0).abdications()[Abdication::Clock as usize], 0);
}

#[test]
fn h58_an_interrupted_transfer_loses_nothing() {
    for victim in [0, 1] {
        for delivered in 0..12 {
            let mut cluster = ready(3);
            assert_eq!(cluster.transfer_leader(1), None);
            for _ in 0..delivered {
                let frames = cluster.collect();
                frames.into_iter().for_each(|(from, to, frame)| cluster.deliver(from, to, frame));
                (0..3).for_each(|at| {
                    cluster.complete_one(at);
                });
            }
            cluster.crash(victim);
            cluster.pass(LONG);
            cluster.start(victim);
            cluster.pass(LONG);
            assert_eq!(cluster.statuses(), [Status::Normal; 3], "victim {victim} after {delivered}");
            cluster.register();
            assert_eq!(cluster.publish(11).expect("served").seq, 11);
            cluster.pass(Duration::from_millis(200));
            assert!((1..3).all(|at| cluster.state(at) == cluster.state(0)));
        }
    }
}

#[test]
fn h58_only_the_target_may_announce_a_planned_view_change() {
    let mut cluster = ready(3);
    for (from, view) in [(2, 1_u64), (1, 2), (2, 4)] {
        cluster.forge(from, 0, Command::StartViewChange, |frame| {
            frame.header.op = view.into();
            frame.header.flags = 1.into();
        });
        cluster.settle();
        assert_eq!((cluster.primary(), cluster.view(0).view), (Some(0), 0), "{from} asks for {view}");
    }
    // And only its primary may ask a replica to lead.
    cluster.forge(2, 1, Command::HandOver, |frame| frame.header.op = 1.into());
    cluster.settle();
    cluster.pass(Duration::from_millis(100));
    assert_eq!((cluster.primary(), cluster.view(0).view), (Some(0), 0));
}

/// Two balancers disagree. Leadership moves only as often as they request, and every request is served.
#[test]
fn h58_two_balancers_that_disagree_cost_a_view_each_and_no_request() {
    let mut cluster = ready(3);
    let (mut asked, mut number) = (0, 10);
    for round in 0..60 {
        if cluster.transfer_leader(1 + round % 2).is_none() {
            asked += 1;
        }
        cluster.settle();
        cluster.pass(SHORT);
        number += 1;
        assert_eq!(cluster.publish(number).expect("served").seq, number);
    }
    let leader = cluster.primary().expect("somebody leads");
    // From 1 to 2 is one view further, from 2 to 1 two.
    assert!(asked > 10 && cluster.view(leader).view <= 2 * asked, "{asked}: {}", cluster.view(leader).view);
}

#[test]
fn h58_a_stopping_primary_transfers_leadership_first() {
    let mut cluster = ready(3);
    cluster.shut_down(0);
    assert!(cluster.replica(0).is_handing_over());
    cluster.settle();
    cluster.pass(SHORT);
    assert!(!cluster.replica(0).is_handing_over());
    let led = cluster.primary().expect("somebody else leads");
    assert_ne!(led, 0);
    cluster.crash(0);
    assert_eq!(cluster.publish(11).expect("served").seq, 11);
    assert_eq!(cluster.primary(), Some(led));
}

/// The target could not enter the next view until its pending superblock write completes.
#[test]
fn h58_leadership_is_not_transferred_during_a_superblock_write() {
    let mut cluster = Cluster::with_slots(3, 16).with_room();
    cluster.superblock_held = vec![1];
    for number in 1..=10 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(Duration::from_millis(150));
    assert!(cluster.view(0).checkpoint > 0 && cluster.view(1).checkpoint == 0);
    assert_eq!(cluster.transfer_leader(1), None);
    cluster.settle();
    assert_eq!(cluster.replica(0).hand_overs().refused, 1);
    assert_stays(&mut cluster, 11);
    cluster.superblock_held.clear();
    cluster.pass(SHORT);
    assert_eq!(cluster.transfer_leader(1), None);
    cluster.settle();
    assert_eq!(cluster.primary(), Some(1));
}
