//! Tests of a primary that abdicates, and of the replicas that take over.

use std::time::Duration;

use crate::support::cluster::{CLUSTER, Cluster, EDGE, SHARD, replica};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::types::{Address, ReplicaId};
use tigerchat_core::vsr::diagnostics::marks::Mark;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::vsr::view::abdication::Abdication;
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};

fn ready() -> Cluster {
    let mut cluster = Cluster::new(3).with_room();
    cluster.pass(Duration::from_millis(200));
    cluster
}

/// Advances time and passes every frame sent to `see`.
fn watch(cluster: &mut Cluster, time: Duration, mut see: impl FnMut(&Address, &Address, &Frame)) {
    for _ in 0..time.as_millis() {
        cluster.advance_clock(Duration::from_millis(1));
        cluster.now.wall.0 += 1_000_000;
        while let frames = cluster.collect()
            && !frames.is_empty()
        {
            for (from, to, frame) in frames {
                see(&from, &to, &frame);
                cluster.deliver(from, to, frame);
            }
            while (0..cluster.nodes.len()).any(|at| cluster.complete_one(at)) {}
        }
    }
}

/// How many heartbeats replica 0 sends.
fn heartbeats(cluster: &mut Cluster, time: Duration) -> usize {
    let mut count = 0;
    watch(cluster, time, |from, _, frame| {
        count += usize::from(*from == replica(0) && frame.header.command() == Command::Commit);
    });
    count
}

/// A primary that receives nothing must stop its heartbeats. One with a bad clock serves until it is replaced.
#[test]
fn an_abdicating_primary_stops_heartbeats_only_if_they_delay_failover() {
    for (why, silent) in [(Abdication::HearsNobody, true), (Abdication::Clock, false)] {
        let mut cluster = ready();
        // Its start_view_change frames are lost, so it keeps sending them.
        cluster.lost = vec![Command::StartViewChange];
        match why {
            Abdication::Clock => cluster.clocks.push((0, 90_000)),
            _ => cluster.cut.extend([(replica(1), replica(0)), (replica(2), replica(0))]),
        }
        for _ in 0..3_000 {
            cluster.pass(Duration::from_millis(1));
            if cluster.replica(0).abdications()[why as usize] > 0 {
                break;
            }
        }
        assert_eq!(cluster.replica(0).abdications()[why as usize], 1, "{why}");
        assert_eq!(
            cluster.view(0).status,
            Status::Normal,
            "{why}: it asks, and leads until somebody else does"
        );
        assert_eq!(heartbeats(&mut cluster, Duration::from_millis(100)) == 0, silent, "{why}");
    }
}

/// Commit latency is attributed to the stage in which it was spent.
#[test]
fn entry_latency_is_measured_by_stage() {
    let mut cluster = ready();
    let before = cluster.replica(0).stages();
    cluster.stalled = vec![1, 2];
    assert_eq!(cluster.publish(1), None, "no quorum writes");
    let [_, _, entries, ..] = cluster.replica(0).loads();
    assert_eq!((entries.what, entries.holds), ("entries in flight", 1));
    cluster.pass(Duration::from_millis(7));
    cluster.stalled.clear();
    cluster.pass(Duration::from_millis(5));
    let after = cluster.replica(0).stages();
    assert_eq!((after.entries - before.entries, after.requests - before.requests), (1, 1));
    assert_eq!(after.quorum - before.quorum, 8_000_000, "the disks go on a millisecond later");
    assert_eq!(after.commit - before.commit, 0, "executed in the turn that heard of it");
    assert_eq!(cluster.replica(0).loads()[2].holds, 0);
}

/// Without jitter, two replicas could keep colliding forever.
#[test]
fn retries_are_jittered() {
    let mut cluster = ready();
    cluster.lost = vec![Command::StartViewChange];
    cluster.crash(0);
    let mut asked: Vec<u32> = Vec::new();
    for now in 0..2_000 {
        watch(&mut cluster, Duration::from_millis(1), |from, to, frame| {
            let asks = frame.header.command() == Command::StartViewChange;
            if asks && (*from, *to) == (replica(1), replica(2)) {
                asked.push(now);
            }
        });
    }
    let gaps: std::collections::BTreeSet<u32> = asked.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(asked.len() > 10 && gaps.len() > 3, "asked at {asked:?}");
}

/// A replica that is still processing a start_view is asked to join the next view change.
#[test]
fn a_replica_about_to_start_a_view_joins_the_next_view_change() {
    let mut cluster = ready();
    let head = cluster.view(2).op;
    cluster.crash(2);
    let layout = cluster.config.layout;
    let slot = layout.slot_offset(u32::try_from(head).unwrap());
    cluster.io[2].disk[usize::try_from(slot).unwrap() + 200] ^= 1;
    cluster.lost = vec![Command::StartView];
    cluster.start(2);
    cluster.settle();
    assert_eq!((cluster.view(2).status, cluster.view(2).view), (Status::RecoveringHead, 0));
    cluster.stalled = vec![2];
    cluster.lost.clear();
    for _ in 0..200 {
        cluster.pass(Duration::from_millis(1));
        if cluster.view(2).status == Status::ViewChange {
            break;
        }
    }
    assert_eq!((cluster.view(2).status, cluster.view(2).view), (Status::ViewChange, 0));
    cluster.forge(1, 2, Command::StartViewChange, |frame| frame.header.op = 1.into());
    assert_eq!(cluster.view(2).primary, ReplicaId(1), "two are a quorum");
    cluster.stalled.clear();
    cluster.settle();
    assert_eq!(cluster.view(2).view, 1);
}

/// A new primary also expires sessions that never contacted it, and notifies an edge that uses an unknown
/// session.
#[test]
fn leases_continue_under_the_next_primary() {
    let mut cluster = ready();
    let session = cluster.session;
    assert_eq!(cluster.transfer_leader(1), None);
    cluster.pass(Duration::from_millis(100));
    assert_eq!(cluster.primary(), Some(1));
    let reported = |cluster: &Cluster, of: u64| {
        let evicts =
            |frame: &&Frame| frame.header.command() == Command::Eviction && frame.header.a.get() == of;
        cluster.to_edge.iter().filter(evicts).count()
    };
    // Nothing was committed in its view yet.
    cluster.session = session + 999;
    cluster.ping();
    assert_eq!((reported(&cluster, session), reported(&cluster, session + 999)), (0, 1));
    cluster.pass(Duration::from_secs(8));
    assert_eq!(reported(&cluster, session), 1);
}

/// A deposed primary drops the requests that it had queued.
#[test]
fn requests_queued_at_a_primary_are_dropped_with_its_view() {
    let mut cluster = ready();
    for other in [1, 2] {
        cluster.cut.extend([(replica(0), replica(other)), (replica(other), replica(0))]);
    }
    let mut query = Frame { header: FrameHeader::new(Command::Query, CLUSTER, SHARD), payload: None };
    query.header.flags = 1.into();
    query.seal(Address::Edge(EDGE), replica(0), 1, 7_000);
    cluster.deliver(Address::Edge(EDGE), replica(0), query);
    assert_eq!(cluster.publish(1), None);
    let waits = |cluster: &Cluster| {
        let of =
            ["requests that wait", "requests in flight", "entries in flight", "leases", "reads that wait"];
        let loads = cluster.replica(0).loads();
        of.map(|what| loads.iter().find(|load| load.what == what).expect("there is one").holds)
    };
    assert_eq!(waits(&cluster), [0, 1, 1, 1, 1]);
    cluster.pass(Duration::from_secs(1));
    assert!(cluster.primary().is_some_and(|primary| primary != 0));
    cluster.cut.clear();
    cluster.pass(Duration::from_secs(1));
    assert_eq!((cluster.statuses(), waits(&cluster)), (vec![Status::Normal; 3], [0; 5]));
}

/// A replica that learns of a newer view asks that view's primary first.
#[test]
fn a_start_view_is_requested_from_its_primary_first() {
    for (view, primary) in [(3, 3), (4, 4), (7, 2)] {
        let mut cluster = Cluster::new(5);
        cluster.pass(Duration::from_millis(200));
        cluster.forge(0, 1, Command::Commit, |frame| frame.header.view = view.into());
        let asked: Vec<Address> = cluster
            .collect()
            .into_iter()
            .filter(|(_, _, frame)| frame.header.command() == Command::RequestStartView)
            .map(|(_, to, _)| to)
            .collect();
        assert_eq!(asked, [replica(primary)], "view {view}");
    }
}

/// A repair answer shows only that the sender has the entry. Only heartbeats and its own prepares show that it
/// leads.
#[test]
fn h18_an_answer_does_not_count_as_a_heartbeat() {
    let mut cluster = ready();
    cluster.publish(1).expect("acknowledged");
    let op = cluster.view(0).op;
    cluster.forge(2, 0, Command::RequestPrepare, |frame| {
        (frame.header.op, frame.header.flags) = (op.into(), 1.into());
    });
    let mut answers = cluster.collect();
    answers.retain(|(_, _, frame)| frame.header.command() == Command::Prepare);
    assert_eq!(answers.len(), 1);
    let (from, to, answer) = answers.remove(0);
    cluster.lost = vec![Command::Commit, Command::StartViewChange];
    for _ in 0..40 {
        cluster.pass(Duration::from_millis(10));
        cluster.deliver(from, to, answer.clone());
    }
    assert!(cluster.replica(2).marks().has(Mark::AskPrimarySilent));
}

/// Otherwise its stale vote would form a quorum with the next replica that briefly misses the primary.
#[test]
fn h17_a_backup_withdraws_its_vote_when_its_primary_returns() {
    let mut cluster = ready();
    cluster.cut.push((replica(0), replica(2)));
    cluster.pass(Duration::from_millis(400));
    assert!(cluster.replica(2).marks().has(Mark::AskPrimarySilent));
    cluster.cut.clear();
    cluster.pass(Duration::from_millis(30));
    let mut asked = 0;
    watch(&mut cluster, Duration::from_millis(600), |_, _, frame| {
        asked += usize::from(frame.header.command() == Command::StartViewChange);
    });
    assert_eq!((asked, cluster.view(0).view), (0, 0));
}

/// A replica sends no start_view for a view that it has not reached.
#[test]
fn a_start_view_is_sent_for_the_own_view_unless_a_newer_one_is_requested() {
    let mut cluster = ready();
    assert_eq!(cluster.transfer_leader(1), None);
    cluster.pass(Duration::from_millis(50));
    for (wanted, answers) in [(0_u64, 1), (1, 1), (2, 0)] {
        cluster.forge(2, 1, Command::RequestStartView, |frame| frame.header.op = wanted.into());
        let sent = cluster.collect();
        let sent = sent.iter().filter(|(_, _, frame)| frame.header.command() == Command::StartView);
        assert_eq!(sent.count(), answers, "of view {wanted}");
    }
}

/// A change must wait until an entry of this view is committed. If one is in flight, no extra entry is made.
#[test]
fn h57_a_change_waits_only_for_entries_in_flight() {
    for in_flight in [true, false] {
        let mut cluster = ready();
        assert_eq!(cluster.transfer_leader(1), None);
        cluster.pass(Duration::from_millis(150));
        let head = cluster.view(1).op;
        cluster.log_held = vec![0, 2];
        if in_flight {
            assert_eq!(cluster.publish(1), None);
        }
        let change = Change::Standby { id: ReplicaId(3), address: Vec::new() };
        assert_eq!(cluster.change_once(&change), Some(ErrorCode::PrimaryNotSettled));
        assert_eq!(cluster.view(1).op, head + 1, "in flight: {in_flight}");
    }
}

/// A replica without state serves no reads and reports that. It still forwards requests to the primary.
#[test]
fn h36_a_replica_notifies_an_edge_that_it_lost_its_state() {
    let mut cluster = crate::storage::disk_faults::ready(3, 40);
    let is_normal = |cluster: &mut Cluster, at: usize| {
        let mut frame =
            Frame { header: FrameHeader::new(Command::PingClient, CLUSTER, SHARD), payload: None };
        cluster.counter += 1;
        frame.seal(Address::Edge(EDGE), replica(at), 1, cluster.counter);
        cluster.to_edge.clear();
        cluster.deliver(Address::Edge(EDGE), replica(at), frame);
        cluster.settle();
        let pong = cluster.to_edge.iter().find(|frame| frame.header.command() == Command::PongClient);
        pong.expect("an answer").header.flags.get() & 1 == 1
    };
    cluster.crash(2);
    let root = cluster.root_of(2);
    cluster.io[2].disk[root + 40] ^= 1;
    cluster.lost = vec![Command::Block];
    cluster.start(2);
    cluster.pass(Duration::from_millis(200));
    assert_eq!((cluster.view(2).status, cluster.view(2).state_lost), (Status::Normal, true));
    assert!(!is_normal(&mut cluster, 2) && is_normal(&mut cluster, 1));
    cluster.to_edge.clear();
    let mut follow = Frame { header: FrameHeader::new(Command::Follow, CLUSTER, SHARD), payload: None };
    follow.seal(Address::Edge(EDGE), replica(2), 1, 900_000);
    cluster.deliver(Address::Edge(EDGE), replica(2), follow);
    cluster.settle();
    assert!(cluster.to_edge.is_empty(), "nor does it say what is committed");
    cluster.lost.clear();
    cluster.pass(Duration::from_secs(1));
    assert!(is_normal(&mut cluster, 2));
}

/// A primary without a quorum is not stalled by its full disk, and must not report that it is.
#[test]
fn h35_an_isolated_replica_with_a_full_disk_waits_for_peers_and_not_for_space() {
    let mut cluster = ready();
    (cluster.full, cluster.full_refuses_overwrites) = (vec![0], true);
    for other in [1, 2] {
        cluster.cut.extend([(replica(0), replica(other)), (replica(other), replica(0))]);
    }
    assert_eq!(cluster.publish(1), None);
    cluster.pass(Duration::from_millis(900));
    let waits = cluster.replica(0).waits_for();
    assert!(waits.contains("for a quorum of op") && !waits.contains("disk space on a quorum"), "{waits}");
}

/// A vote that a replica no longer stands by does not count for a much later view change.
#[test]
fn h17_an_old_vote_makes_no_quorum_with_a_new_one() {
    let mut cluster = ready();
    for (sender, time) in [(2, 400), (1, 400)] {
        cluster.cut.push((replica(0), replica(sender)));
        cluster.pass(Duration::from_millis(time));
        assert!(cluster.replica(sender).marks().has(Mark::AskPrimarySilent));
        cluster.cut.clear();
        cluster.pass(Duration::from_secs(2));
        assert_eq!(
            (cluster.statuses(), cluster.view(1).view),
            (vec![Status::Normal; 3], 0),
            "{sender} asked"
        );
    }
}

/// The frame to the transfer target was lost. It is resent well before the transfer times out.
#[test]
fn h58_a_lost_leader_transfer_request_is_resent() {
    let mut cluster = ready();
    assert_eq!(cluster.transfer_leader(1), None);
    cluster.wire.retain(|(_, to, _)| *to != replica(1));
    cluster.pass(Duration::from_millis(70));
    assert_eq!(cluster.primary(), Some(1));
}

/// The shard was idle for long. That must not make the first new entry count as stalled.
#[test]
fn h19_an_entry_gets_its_full_timeout_after_any_idle_time() {
    let mut cluster = ready();
    cluster.pass(Duration::from_secs(4));
    cluster.log_held = vec![1, 2];
    assert_eq!(cluster.publish(1), None);
    cluster.pass(Duration::from_millis(300));
    cluster.log_held.clear();
    cluster.settle();
    assert_eq!((cluster.view(0).view, cluster.replica(0).abdications().iter().sum::<u64>()), (0, 0));
    assert_eq!(cluster.view(0).commit, cluster.view(0).op);
}

/// The logs hold only the initial entry that all replicas start with.
#[test]
fn an_empty_shard_also_fails_over() {
    let mut cluster = Cluster::new(3);
    cluster.pass(Duration::from_millis(200));
    cluster.crash(0);
    cluster.pass(Duration::from_millis(600));
    assert_eq!((cluster.primary(), cluster.view(1).op), (Some(1), 0));
}

/// With five replicas and a replication quorum of two, two clocks suffice.
#[test]
fn the_first_entry_needs_a_replication_quorum_of_clocks() {
    let mut cluster = Cluster::with_copies(5, 2);
    for away in 2..5 {
        cluster.cut.extend([(replica(away), replica(0)), (replica(0), replica(away))]);
    }
    let mut cluster = cluster.reformatted();
    cluster.pass(Duration::from_millis(150));
    cluster.register();
    assert_eq!(cluster.view(0).commit, 1);
}

/// When clocks disagree, time continues from the last entry at the primary's rate, even across a view change.
#[test]
fn h60_the_next_primary_continues_from_the_last_timestamp() {
    let mut cluster = ready();
    cluster.clocks = vec![(1, -400_000), (2, 400_000)];
    cluster.pass(Duration::from_secs(12));
    cluster.register();
    let before = cluster.publish(1).expect("served").time;
    cluster.pass(Duration::from_secs(2));
    assert_eq!(cluster.transfer_leader(2), None);
    cluster.pass(Duration::from_millis(50));
    let after = cluster.publish(2).expect("served").time;
    assert!((2_000_000_000..2_200_000_000).contains(&(after - before)), "{} ns", after - before);
}

#[test]
fn the_count_of_reachable_voters_includes_the_reporter() {
    let mut cluster = ready();
    let received = |cluster: &Cluster| cluster.replica(0).quorum_heard(Duration::from_millis(300));
    assert_eq!(received(&cluster), (3, 2));
    cluster.crash(2);
    cluster.pass(Duration::from_millis(400));
    assert_eq!(received(&cluster), (2, 2));
}
