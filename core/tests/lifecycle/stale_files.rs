//! Tests of a copied or rolled-back data file in place of a replica's own (H23;
//! `docs/internals/decisions/0014-copies.md`).

use std::time::Duration;

use crate::support::cluster::{Cluster, replica};
use tigerchat_core::io::Fatal;
use tigerchat_core::pool::SharedBuffer;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::store::home::Home;
use tigerchat_core::store::superblock::{OpenError, Superblock};
use tigerchat_core::vsr::diagnostics::marks::Mark;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::entry::EntryHeader;
use tigerchat_core::wire::frame::{Command, Frame};
use zerocopy::IntoBytes as _;

const MOMENT: Duration = Duration::from_millis(150);
const LONG: Duration = Duration::from_secs(3);
/// After this long, the rollback check stops waiting for answers from all peers.
const HEARTBEAT: Duration = Duration::from_millis(20);

/// A shard that serves, with message 1.
fn ready(replicas: u8) -> Cluster {
    let mut cluster = Cluster::new(replicas).with_room();
    publish(&mut cluster, 1);
    cluster.pass(MOMENT);
    cluster
}

fn publish(cluster: &mut Cluster, number: u64) {
    assert_eq!(cluster.publish(number).expect("acknowledged").seq, number);
}

fn links(one: usize, other: usize) -> [(tigerchat_core::types::Address, tigerchat_core::types::Address); 2] {
    [(replica(one), replica(other)), (replica(other), replica(one))]
}

fn restart(cluster: &mut Cluster, at: usize) {
    cluster.crash(at);
    cluster.start(at);
}

/// Replicas 0 and 1 have message 2, and 2 is partitioned from them. Also returns an earlier image of 1's disk.
fn with_message_2_on_0_and_1() -> (Cluster, Vec<u8>) {
    with_message_2(ready(3))
}

fn with_message_2(mut cluster: Cluster) -> (Cluster, Vec<u8>) {
    let older = cluster.io[1].disk.clone();
    cluster.cut.extend([links(0, 2), links(1, 2)].concat());
    publish(&mut cluster, 2);
    (cluster, older)
}

fn assert_serves_only_once_0_is_back(mut cluster: Cluster) {
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), None, "nobody may lead without message 2");

    cluster.start(0);
    cluster.pass(LONG);
    cluster.register();
    publish(&mut cluster, 3);
}

/// How many answers each replica still needs.
fn waits(cluster: &Cluster) -> Vec<usize> {
    let up = (0..cluster.nodes.len()).filter(|at| cluster.nodes[*at].is_some());
    up.map(|at| cluster.replica(at).recall_waits_for()).collect()
}

#[test]
fn h23_a_moved_data_file_is_refused() {
    let mut cluster = Cluster::new(3);
    let home = |cluster: &Cluster| Superblock::open(&cluster.io[1].disk).unwrap().home;
    assert_eq!(home(&cluster), None, "a file from before there were homes");
    let own = Home { inode: 7, made: 70 };
    let mut start_at = |home| {
        cluster.crash(1);
        cluster.file_identities = vec![(1, home)];
        let opened = cluster.try_start(1);
        cluster.settle();
        (opened, Superblock::open(&cluster.io[1].disk).unwrap().home)
    };
    assert_eq!(start_at(own), (Ok(()), Some(own)), "noted at its first start");
    assert_eq!(start_at(own), (Ok(()), Some(own)));
    for copy in [Home { inode: 8, made: 80 }, Home { inode: 7, made: 80 }] {
        assert_eq!(start_at(copy), (Err(OpenError::Copied), Some(own)));
    }
    assert_eq!(start_at(own), (Ok(()), Some(own)), "nothing was done to it");
    let output = OpenError::Copied.to_string();
    assert!(
        output.starts_with("17012 ")
            && ["replace-replica", "tigerchat moved"].map(|word| output.contains(word)) == [true; 2]
    );
}

/// Older and newer binaries read each other's superblocks.
#[test]
fn h23_the_file_identity_only_extends_the_superblock_encoding() {
    let cluster = Cluster::new(1);
    let old = Superblock::open(&cluster.io[0].disk).unwrap();
    let new = Superblock { home: Some(Home { inode: 1 << 40, made: 9 }), ..old.clone() };
    assert_eq!(new.payload().strip_prefix(&old.payload()[..]).map(<[u8]>::len), Some(16));
    for superblock in [old, new] {
        assert_eq!(Superblock::open(&superblock.zone()).as_ref(), Ok(&superblock));
    }
}

/// A rolled-back file has the right file identity, but the peers know of a newer state.
#[test]
fn h23_a_rolled_back_disk_is_refused_by_peers_that_saw_later_progress() {
    let lead_changes = |cluster: &mut Cluster| {
        assert_eq!(cluster.transfer_leader(2), None);
        cluster.pass(MOMENT);
    };
    let checkpoints = |cluster: &mut Cluster| {
        let number = cluster.view(0).op;
        (2..40).for_each(|number| publish(cluster, number));
        assert!(cluster.view(1).checkpoint > number);
    };
    let starts: fn(&mut Cluster) = |cluster| restart(cluster, 1);
    for (continues, again) in [(lead_changes as fn(&mut Cluster), 5), (checkpoints, 5), (starts, 0)] {
        let mut cluster = ready(3);
        let older = cluster.io[1].disk.clone();
        continues(&mut cluster);
        cluster.pass(MOMENT);
        let newest = std::mem::replace(&mut cluster.io[1].disk, older);
        restart(&mut cluster, 1);
        cluster.pass(MOMENT);
        assert_eq!(cluster.io[1].stopped, Some(Fatal::FileOlder));
        assert!(
            cluster.replica(1).marks().has(Mark::RecallRefused) && cluster.replica(1).recall_waits_for() > 0
        );
        // Restarts do not help: it adopts nothing in between that would make it look current.
        for _ in 0..again {
            restart(&mut cluster, 1);
            cluster.pass(MOMENT);
            assert_eq!(cluster.io[1].stopped, Some(Fatal::FileOlder));
        }
        // The others keep serving, and the replica's current file is still accepted.
        cluster.crash(1);
        cluster.register();
        assert!(cluster.publish(900).is_some());
        cluster.io[1].disk = newest;
        cluster.start(1);
        cluster.pass(LONG);
        assert_eq!((cluster.io[1].stopped, cluster.view(1).status), (None, Status::Normal));
        assert!(cluster.state(0) == cluster.state(1));
    }
    let output = Fatal::FileOlder.to_string();
    assert!(output.starts_with("17013 ") && output.contains("replace-replica"), "{output}");
}

/// Message 2 is on replicas 0 and 1. The disk of 1 is rolled back with an unchanged superblock, and 0 crashes.
/// The remaining replicas wait for 0.
#[test]
fn h23_a_rolled_back_disk_with_the_same_superblock_cannot_vote_away_committed_ops() {
    assert_waits_for_message_2(ready(3));
    // The same in a later view.
    let mut cluster = ready(3);
    for next in [1, 2, 0] {
        assert_eq!(cluster.transfer_leader(next), None);
        cluster.pass(MOMENT);
    }
    assert_waits_for_message_2(cluster);
}

fn assert_waits_for_message_2(cluster: Cluster) {
    let (mut cluster, older) = with_message_2(cluster);
    // Replica 2 learns the length of replica 1's log, but not its entries.
    cluster.cut = links(0, 2).to_vec();
    cluster.lost = vec![Command::RequestPrepare];
    cluster.pass(MOMENT);
    assert!(cluster.view(2).op < cluster.view(1).op);
    let superblock = |disk: &[u8]| Superblock::open(disk).unwrap();
    assert_eq!(superblock(&older), superblock(&cluster.io[1].disk));
    cluster.crash(0);
    cluster.roll_back(1, older);
    cluster.cut.clear();
    cluster.lost.clear();
    cluster.pass(LONG);
    assert_eq!((cluster.primary(), cluster.io[1].stopped), (None, None), "nobody may lead without message 2");
    assert!(cluster.replica(1).marks().has(Mark::RecallShort));
    assert!([1, 2].iter().any(|at| cluster.replica(*at).marks().has(Mark::ChoiceWaits)));
    cluster.start(0);
    cluster.pass(LONG);
    cluster.register();
    publish(&mut cluster, 3);
    cluster.pass(MOMENT);
    assert!(cluster.state(0) == cluster.state(1) && cluster.state(0) == cluster.state(2));
}

/// The same, but 0 starts another view first, and crashes before the others have fetched message 2.
#[test]
fn h23_a_rolled_back_disk_cannot_vote_away_committed_ops_of_a_new_view() {
    let (mut cluster, older) = with_message_2_on_0_and_1();
    cluster.cut = links(0, 2).to_vec();
    cluster.lost = vec![Command::RequestPrepare, Command::Prepare];
    cluster.pass(MOMENT);
    let head = cluster.view(1).op;

    cluster.crash(0);
    cluster.roll_back(1, older);
    cluster.cut.clear();
    cluster.start(0);

    let is_told = |cluster: &Cluster, at| cluster.view(at).log_view > 0 && cluster.view(at).op >= head;
    let mut waits = 10_000;
    while !(is_told(&cluster, 1) && is_told(&cluster, 2)) {
        waits -= 1;
        assert!(waits > 0, "0 starts a view");
        cluster.pass(Duration::from_millis(1));
    }

    cluster.crash(0);
    restart(&mut cluster, 1);
    cluster.lost.clear();
    assert_serves_only_once_0_is_back(cluster);
}

/// Like the first of these, but replica 2 never learned what replica 1 had. It knows only that message 2 was committed.
#[test]
fn h23_no_view_starts_with_a_log_that_lacks_committed_ops() {
    let (mut cluster, older) = with_message_2_on_0_and_1();
    cluster.cut = links(1, 2).to_vec();
    cluster.lost = vec![Command::RequestPrepare];
    cluster.pass(MOMENT);
    assert!(cluster.view(2).op < cluster.view(0).commit);
    cluster.crash(0);
    cluster.roll_back(1, older);
    cluster.cut.clear();
    cluster.lost.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), None, "nobody may lead without message 2");
    assert!(!cluster.replica(1).marks().has(Mark::RecallShort), "nobody told it");
    cluster.start(0);
    cluster.pass(LONG);
    cluster.register();
    publish(&mut cluster, 3);
}

/// Advances time, holding back the frames from replica 0 to replica 1, and returns them.
fn pass_holding_frames_of_0(cluster: &mut Cluster, time: Duration) -> Vec<Frame> {
    let mut late = Vec::new();
    for _ in 0..time.as_millis() {
        cluster.advance_clock(Duration::from_millis(1));
        loop {
            let worked = (0..3).any(|at| cluster.complete_one(at));
            let frames = cluster.collect();
            if !worked && frames.is_empty() {
                break;
            }
            for (from, to, frame) in frames {
                if (from, to) == (replica(0), replica(1)) {
                    late.push(frame);
                } else {
                    cluster.deliver(from, to, frame);
                }
            }
        }
    }
    late
}

/// Message 2 is on replicas 0 and 1, and the disk of 1 is rolled back. 2, which cannot tell, answers at once; 0
/// answers after the wait has ended. Then 0 crashes.
#[test]
fn h23_a_late_report_of_a_rollback_still_counts() {
    let (mut cluster, older) = with_message_2_on_0_and_1();
    cluster.cut = links(0, 2).to_vec();
    cluster.roll_back(1, older);
    let late = pass_holding_frames_of_0(&mut cluster, HEARTBEAT * 3 / 2);
    assert_eq!(cluster.replica(1).recall_waits_for(), 0);
    assert!(!cluster.replica(1).marks().has(Mark::RecallShort));
    late.into_iter().for_each(|frame| cluster.deliver(replica(0), replica(1), frame));
    assert!(cluster.replica(1).marks().has(Mark::RecallShort));
    cluster.crash(0);
    cluster.collect();
    cluster.cut.clear();
    assert_serves_only_once_0_is_back(cluster);
}

/// A do_view_change or start_view payload from replica 2: the log up to `head`, plus an entry of its view 2.
fn log_of_view_2(cluster: &Cluster, head: u64) -> Option<SharedBuffer> {
    let header = |op| cluster.replica(1).header(op).expect("known");
    let last = header(head);
    let (op, parent, timestamp) = (head + 1, last.digest(), last.timestamp.get() + 1_000_000);
    let newest = EntryHeader { view: 2.into(), op: op.into(), parent, timestamp: timestamp.into(), ..last };
    let (present, nacks) = (7_u128.to_le_bytes(), 0_u128.to_le_bytes());
    let headers = [newest, last, header(head - 1)];
    let mut draft = cluster.io[1].pool.draft(1024).expect("pool");
    [&present, &nacks, headers.as_bytes()].into_iter().for_each(|part| draft.extend(part).unwrap());
    Some(draft.seal())
}

/// Asserts that replicas 0 and 1 serve and that no acknowledged message is missing.
fn assert_two_serve(cluster: &mut Cluster) {
    cluster.cut.clear();
    cluster.lost.clear();
    cluster.stalled.clear();
    cluster.pass(2 * LONG);
    assert!(
        cluster.primary().is_some(),
        "{}; {}",
        cluster.replica(0).waits_for(),
        cluster.replica(1).waits_for()
    );
    cluster.register();
    publish(cluster, 2);
}

/// Only replica 1 has replica 0's last entries on disk, and replica 2 knows that it does.
fn last_is_on_1() -> (Cluster, u64) {
    let mut cluster = ready(3);
    let head = cluster.view(0).op;
    cluster.cut.extend(links(0, 2));
    cluster.lost = vec![Command::RequestPrepare, Command::StartViewChange];
    cluster.stalled = vec![0];
    (2..4).for_each(|number| assert!(cluster.publish(number).is_none(), "no quorum has it"));
    // No client retries them.
    cluster.number -= 2;
    cluster.pass(MOMENT);
    assert_eq!([0, 1, 2].map(|at| cluster.view(at).op), [head + 2, head + 2, head]);
    (cluster, head)
}

/// A quorum truncated replica 1's entries, so it dropped them for the log of view 2. The only replica with all
/// of that log then crashes, and no view starts with it.
#[test]
fn h27_a_replica_stops_waiting_for_ops_that_a_newer_log_replaced() {
    let (mut cluster, head) = last_is_on_1();
    cluster.crash(0);
    restart(&mut cluster, 1);
    cluster.pass(HEARTBEAT * 3 / 2);
    assert_eq!((cluster.replica(1).recall_waits_for(), cluster.view(1).op), (0, head + 2));
    cluster.crash(2);
    let payload = log_of_view_2(&cluster, head);
    cluster.forge(2, 1, Command::DoViewChange, |frame| {
        (frame.header.view, frame.header.a, frame.header.op) = (4.into(), 2.into(), (head + 1).into());
        (frame.header.commit, frame.payload) = (head.into(), payload);
    });
    cluster.settle();
    assert!(cluster.replica(1).marks().has(Mark::LogRepaired));
    assert_eq!((cluster.view(1).log_view, cluster.view(1).op), (0, head + 1));
    cluster.start(0);
    assert_two_serve(&mut cluster);
}

/// Replica 1 lost entries of view 0. Replica 0 learned of an entry of view 2 that only replica 2 had. That
/// entry cannot be among those that replica 1 lost.
#[test]
fn h27_remembered_ops_of_a_rolled_back_disk_exclude_newer_views() {
    let older = ready(3).io[1].disk.clone();
    let (mut cluster, head) = last_is_on_1();
    cluster.cut.extend(links(0, 1));
    cluster.roll_back(1, older);
    cluster.pass(HEARTBEAT * 3 / 2);
    assert!(cluster.replica(1).marks().has(Mark::RecallShort));
    cluster.crash(2);
    cluster.cut = links(0, 1).to_vec();
    let payload = log_of_view_2(&cluster, head);
    cluster.forge(2, 0, Command::StartView, |frame| {
        (frame.header.view, frame.header.op) = (2.into(), (head + 1).into());
        (frame.header.commit, frame.payload) = (head.into(), payload);
    });
    cluster.stalled.clear();
    cluster.settle();
    assert_eq!((cluster.view(0).log_view, cluster.view(0).op), (2, head + 1));
    // Replica 1 does not receive the start of view 2 before both move to the next view.
    cluster.cut.clear();
    cluster.lost = vec![Command::RequestStartView];
    cluster.pass(LONG);
    assert_two_serve(&mut cluster);
}

/// No replica remembers its peers' state, and none waits for more than one round of answers.
#[test]
fn h23_a_full_restart_waits_for_one_round_trip() {
    for replicas in [1, 2, 3, 5] {
        let mut cluster = ready(replicas);
        let all = 0..usize::from(replicas);
        all.clone().for_each(|at| cluster.crash(at));
        all.for_each(|at| cluster.start(at));
        cluster.settle();
        assert_eq!(waits(&cluster), vec![0; replicas.into()]);
        cluster.pass(LONG);
        cluster.register();
        publish(&mut cluster, 2);
    }
}

#[test]
fn h23_with_a_peer_down_a_quorum_of_answers_suffices_after_a_heartbeat() {
    let mut cluster = ready(3);
    cluster.crash(2);
    restart(&mut cluster, 1);
    cluster.settle();
    assert_eq!(waits(&cluster), [0, 1]);
    // Until then it acknowledges nothing.
    cluster.pass(HEARTBEAT - Duration::from_millis(1));
    assert!(cluster.publish(2).is_none());
    cluster.pass(Duration::from_millis(2));
    assert_eq!((waits(&cluster), cluster.view(0).commit), (vec![0, 0], cluster.view(0).op));
}

/// Two of five are down and the link between two backups is cut, so a quorum of answers never arrives.
#[test]
fn h23_without_a_quorum_one_answer_suffices_after_a_timeout() {
    let mut cluster = ready(5);
    [3, 4].into_iter().for_each(|at| cluster.crash(at));
    cluster.cut.extend(links(1, 2));
    restart(&mut cluster, 1);
    cluster.pass(HEARTBEAT * 5);
    assert_eq!(waits(&cluster), [0, 1, 0]);
    cluster.pass(HEARTBEAT * 11);
    assert_eq!(waits(&cluster), [0, 0, 0]);
    cluster.pass(LONG);
    cluster.register();
    publish(&mut cluster, 2);
}

/// A standby may be reformatted any number of times: its earlier state does not count as a rollback.
#[test]
fn h23_a_reformatted_standby_is_not_a_rollback() {
    let mut cluster = ready(3);
    let id = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
    (0..4).for_each(|_| restart(&mut cluster, 3));
    cluster.pass(MOMENT);
    cluster.format_to_join(3);
    cluster.start(3);
    cluster.pass(MOMENT);
    restart(&mut cluster, 3);
    cluster.pass(MOMENT);
    assert_eq!((cluster.io[3].stopped, cluster.view(3).status), (None, Status::Normal));
}

/// Two processes share an id. When the older one sends a frame after the newer one, it is notified and exits.
#[test]
fn h23_the_older_of_two_processes_with_one_id_exits() {
    let mut cluster = ready(3);
    restart(&mut cluster, 1);
    cluster.pass(MOMENT);
    cluster.collect();
    // A ping as its first incarnation would send it.
    cluster.forge(1, 0, Command::Ping, |frame| frame.header.flags = 1.into());
    let reported: Vec<_> = cluster.collect().into_iter().filter(|(_, to, _)| *to == replica(1)).collect();
    let [(_, _, pong)] = reported.as_slice() else { panic!("one answer: {reported:?}") };
    assert_eq!(
        (pong.header.command(), pong.body().first_chunk()),
        (Command::Pong, Some(&2_u64.to_le_bytes()))
    );
    let mut report = |received: &[u8]| {
        let mut output = cluster.io[1].pool.draft(received.len()).expect("pool");
        output.extend(received).unwrap();
        cluster.forge(0, 1, Command::Pong, |frame| frame.payload = Some(output.seal()));
        cluster.io[1].stopped
    };
    // The newer process ignores that pong, and impossible contents are rejected.
    assert_eq!(report(pong.body()), None);
    assert_eq!(report(&[0xFF; 40]), None);
    assert_eq!(report(&[1; 39]), None);
    let later: Vec<u8> = [3_u64, 0, 0, 0, 0].iter().flat_map(|field| field.to_le_bytes()).collect();
    assert_eq!(report(&later), Some(Fatal::FileOlder));
}

/// One peer saw the process that ran on the newer state of the file, and one did not. The second peer's answer
/// must not let the replica continue.
#[test]
fn h23_a_replica_notified_of_its_rollback_waits_for_no_other_peer() {
    let mut cluster = Cluster::new(3).with_room();
    cluster.pass(Duration::from_millis(200));
    let older = cluster.io[1].disk.clone();
    cluster.cut = vec![(replica(1), replica(2)), (replica(2), replica(1))];
    cluster.crash(1);
    cluster.start(1);
    cluster.pass(Duration::from_millis(200));
    cluster.cut.clear();
    cluster.roll_back(1, older);
    cluster.pass(Duration::from_millis(500));
    assert_eq!(cluster.io[1].stopped, Some(Fatal::FileOlder));
    assert!(cluster.replica(1).recall_waits_for() > 0);
}
