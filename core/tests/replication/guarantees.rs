//! Tests of replication guarantees that no other test covered. Each kills a surviving mutant (`cargo xtask
//! mutants`).

use std::time::Duration;

use crate::support::cluster::{CLUSTER, Cluster, EDGE, SHARD, message_of, replica};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::DiskOp;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{Address, RELEASE, ReplicaId};
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};

const MOMENT: Duration = Duration::from_millis(100);
/// Longer than a session's lease plus the expiry check interval, a quarter of the lease.
const LEASE: Duration = Duration::from_secs(8);
/// Flag of a committed frame: earlier ops are no longer available.
const RESET: u16 = 1;

fn ready(replicas: u8) -> Cluster {
    let mut cluster = Cluster::with_slots(replicas, 16);
    cluster.pass(MOMENT);
    cluster.register();
    cluster.open_room();
    cluster.publish(1).expect("acknowledged");
    cluster.pass(MOMENT);
    cluster
}

/// The disk completes all of a checkpoint but one part. Until that is durable too, a crash recovers the old
/// one.
#[test]
fn a_superblock_references_only_a_fully_durable_checkpoint() {
    let mut cluster = ready(1);
    let (zone, area) = (SUPERBLOCK_ZONE as u64, cluster.config.layout.hot_size());
    let named = |cluster: &Cluster| Superblock::open(&cluster.io[0].disk).unwrap().checkpoint.op();
    let before = named(&cluster);
    let mut held = Vec::new();
    let mut superblocks = 0;
    let is_of_a_checkpoint = |op: &DiskOp| match op {
        DiskOp::Write { offset, .. } => *offset >= area,
        DiskOp::Sync { .. } => true,
        // Scrubbing reads the log.
        DiskOp::Read { .. } | DiskOp::Discard { .. } => false,
    };
    for number in 2..14 {
        cluster.number += 1;
        let body = number.to_string();
        let mut bytes = Vec::new();
        message_of(cluster.key(number), &body).encode(&mut bytes).unwrap();
        cluster.post_request(RequestKind::Commands, &bytes);
        for _ in 0..20 {
            cluster.advance_clock(Duration::from_millis(1));
            cluster.settle_frames();
            for op in std::mem::take(&mut cluster.io[0].submitted) {
                superblocks += usize::from(matches!(op, DiskOp::Write { offset, .. } if offset < zone));
                if is_of_a_checkpoint(&op) {
                    held.push(op);
                } else {
                    let event = cluster.complete(0, op);
                    cluster.turn(0, Some(event));
                }
            }
        }
    }
    assert!(!held.is_empty(), "a checkpoint was due");
    while let Some(op) = held.pop() {
        assert_eq!(named(&cluster), before, "{} operations have not ended", held.len() + 1);
        let event = cluster.complete(0, op);
        cluster.turn(0, Some(event));
        // The last of them was the flush, after which the superblock is written.
        let more = std::mem::take(&mut cluster.io[0].submitted);
        let (of_it, other): (Vec<_>, Vec<_>) = more.into_iter().partition(is_of_a_checkpoint);
        held.extend(of_it);
        cluster.io[0].submitted = other;
    }
    cluster.settle();
    assert!(named(&cluster) > before, "and then it is named; {superblocks} writes of the superblock before");
}

/// An op's first command has the op's timestamp and its index in the op.
#[test]
fn the_first_command_of_an_entry_has_the_time_of_the_entry() {
    let mut cluster = ready(3);
    let outcome = cluster.publish(2).expect("acknowledged");
    let header = cluster.replica(0).header(outcome.op).expect("known");
    assert_eq!((outcome.index, outcome.time), (0, header.timestamp.get()));
}

/// An edge is notified when its lease expires, or it would keep using a dead session.
#[test]
fn an_edge_is_notified_when_its_session_expires() {
    let mut cluster = ready(3);
    let session = cluster.session;
    cluster.to_edge.clear();
    cluster.pass(LEASE);
    let reported =
        |frame: &Frame| frame.header.command() == Command::Eviction && frame.header.a.get() == session;
    let why = |cluster: &Cluster| {
        cluster.to_edge.iter().find(|frame| reported(frame)).map(|frame| frame.header.flags.get())
    };
    assert_eq!(why(&cluster), Some(2), "the lease of session {session} ran out");
    // The eviction may be lost, so a ping with that session gets another one.
    cluster.to_edge.clear();
    cluster.ping();
    assert_eq!(why(&cluster), Some(1), "there is no session {session}");
    let pong = cluster.to_edge.iter().find(|frame| frame.header.command() == Command::PongClient);
    assert_eq!(pong.expect("an answer").header.b.get(), 0);
}

/// A follower that is missing some ops receives them, not a reset.
#[test]
fn a_follower_catches_up_from_the_op_that_it_names() {
    let mut cluster = ready(3);
    for number in 2..=6 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(MOMENT);
    let commit = cluster.view(0).commit;
    let mut count = 5_000;
    let mut follow = |from: u64, nonce: u128| {
        let mut frame = Frame { header: FrameHeader::new(Command::Follow, CLUSTER, SHARD), payload: None };
        (frame.header.op, frame.header.nonce) = (from.into(), nonce.into());
        count += 1;
        frame.seal(Address::Edge(EDGE), replica(0), 1, count);
        cluster.to_edge.clear();
        cluster.deliver(Address::Edge(EDGE), replica(0), frame);
        cluster.settle();
        let committed = |frame: &&Frame| frame.header.command() == Command::Committed;
        let reported = |frame: &Frame| (frame.header.op.get(), frame.header.flags.get() & RESET);
        cluster.to_edge.iter().filter(committed).map(reported).collect::<Vec<_>>()
    };
    assert_eq!(follow(0, 9), [(commit, RESET)], "whoever names none begins now");
    let lacking = [(commit - 2, 0), (commit - 1, 0), (commit, 0)];
    assert_eq!(follow(commit - 2, 10), lacking);
    assert_eq!(follow(commit - 2, 10), [], "what it lacks is on its way: it renews its lease");
    assert_eq!(follow(commit - 2, 11), lacking, "it got lost");
    assert_eq!(follow(commit, 13), [(commit, 0)]);
    assert_eq!(follow(commit + 1, 12), [(commit, RESET)], "it lacks nothing, and hears that it is heard");
}

/// Four voters with a quorum of three, and one is down. No other may be removed, because the leaving replica's
/// own acknowledgement does not count.
#[test]
fn a_departing_voter_does_not_commit_its_own_removal() {
    let mut cluster = ready(3);
    let id = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
    assert_eq!(cluster.change(&Change::Promote { id }), None);
    let primary = cluster.primary().expect("somebody leads");
    let others: Vec<usize> = (0..4).filter(|at| *at != primary).collect();
    cluster.crash(others[0]);
    cluster.pass(Duration::from_secs(2));
    assert_eq!(cluster.primary(), Some(primary));
    let leaving = ReplicaId(u16::try_from(others[1]).unwrap());
    assert_eq!(cluster.change_once(&Change::Remove { id: leaving }), Some(ErrorCode::NoHealthyQuorum));
    cluster.start(others[0]);
    cluster.pass(Duration::from_secs(2));
    assert_eq!(cluster.change(&Change::Remove { id: leaving }), None, "all four are there");
}

/// Submits a publish to replica 0 and drops the frames that it sends.
fn prepare_unsent(cluster: &mut Cluster, number: u64) {
    let mut bytes = Vec::new();
    message_of(cluster.key(number), "x").encode(&mut bytes).unwrap();
    cluster.number += 1;
    cluster.post_request(RequestKind::Commands, &bytes);
    let (from, to, frame) = cluster.wire.pop_front().unwrap();
    cluster.deliver(from, to, frame);
    cluster.collect();
}

fn is_direct_prepare(from: &Address, frame: &Frame) -> bool {
    *from == replica(0) && frame.header.command() == Command::Prepare && frame.header.flags.get() & 1 == 0
}

/// A primary resends lost prepares without being asked, and stops once it is deposed.
#[test]
fn a_primary_resends_unacknowledged_entries_only_while_it_leads() {
    let mut cluster = ready(3);
    prepare_unsent(&mut cluster, 2);
    let op = cluster.view(0).op;
    let (mut again, mut deposed) = (0, 0);
    for _ in 0..3_000 {
        cluster.advance_clock(Duration::from_millis(1));
        let (leads, view) = (cluster.view(0).is_primary, cluster.view(0).view);
        for (from, to, frame) in cluster.collect() {
            if is_direct_prepare(&from, &frame) {
                assert!(frame.header.view.get() == 0 && frame.header.op.get() == op, "in view {view}");
                again += 1;
            }
            // The backups continue without it. Their frames still reach it, so it learns of their view.
            if from != replica(0) {
                cluster.deliver(from, to, frame);
            }
        }
        while (0..3).any(|at| cluster.complete_one(at)) {}
        deposed += usize::from(!leads && view > 0);
    }
    assert!(again >= 6, "{again} times to both backups");
    assert!(deposed > 500, "and others lead for a while: {deposed}");
}

/// An acknowledgement was lost. The primary's heartbeat shows that, and the backup sends it again.
#[test]
fn a_heartbeat_triggers_the_resend_of_a_lost_acknowledgement() {
    let mut cluster = ready(3);
    let head = cluster.view(0).op + 1;
    let mut bytes = Vec::new();
    message_of(cluster.key(2), "x").encode(&mut bytes).unwrap();
    cluster.number += 1;
    cluster.post_request(RequestKind::Commands, &bytes);
    for step in 0.. {
        let frames = cluster.collect();
        let lost = frames.iter().any(|(from, _, frame)| {
            *from == replica(1) && frame.header.command() == Command::PrepareOk && frame.header.op == head
        });
        if lost {
            break;
        }
        assert!(step < 50, "it never acknowledges");
        frames.into_iter().for_each(|(from, to, frame)| cluster.deliver(from, to, frame));
        while cluster.complete_one(1) {}
    }
    let (view, commit) = (cluster.view(1).view, cluster.view(1).commit_max);
    assert!(commit < head);
    cluster.forge(0, 1, Command::Commit, |frame| {
        frame.header.view = view.into();
        frame.header.op = head.into();
        frame.header.commit = commit.into();
    });
    let answers = cluster.collect();
    let again = |(from, to, frame): &(Address, Address, Frame)| {
        let acknowledges = frame.header.command() == Command::PrepareOk && frame.header.op == head;
        *from == replica(1) && *to == replica(0) && acknowledges
    };
    assert!(answers.iter().any(again));
}

/// The reply to a membership query. Per member: its acknowledged op, its binary's release, and milliseconds
/// since it was last heard. Then the current release and this replica's erasure progress.
fn member_status(cluster: &mut Cluster) -> (Vec<(u64, u32, u32)>, Vec<u8>) {
    let mut frame = Frame { header: FrameHeader::new(Command::Reconfigure, CLUSTER, SHARD), payload: None };
    frame.seal(Address::Edge(EDGE), replica(0), 1, 7_000);
    cluster.to_edge.clear();
    cluster.deliver(Address::Edge(EDGE), replica(0), frame);
    cluster.settle();
    let answer = cluster.to_edge.iter().find(|frame| frame.header.command() == Command::Members);
    let body = answer.expect("an answer").body();
    let (members, rest) = body[body.len() - (3 * 16 + 12)..].split_at(3 * 16);
    let four = |bytes: &[u8]| u32::from_le_bytes(bytes.try_into().expect("4 bytes"));
    let one = |one: &[u8; 16]| {
        let op = u64::from_le_bytes(one[..8].try_into().expect("8 bytes"));
        (op, four(&one[8..12]), four(&one[12..]))
    };
    (members.as_chunks::<16>().0.iter().map(one).collect(), rest.to_vec())
}

/// A membership query reports each member's progress, including members that lag or are down.
#[test]
fn the_member_list_shows_lagging_and_silent_replicas() {
    let mut cluster = ready(3);
    cluster.crash(2);
    cluster.pass(MOMENT);
    let behind = cluster.view(0).op;
    (2..=5).for_each(|number| assert!(cluster.publish(number).is_some()));
    cluster.pass(MOMENT * 10);
    let (members, rest) = member_status(&mut cluster);
    let known: Vec<_> = members.iter().map(|(op, release, _)| (*op, *release)).collect();
    assert_eq!(known, [(behind + 4, 1), (behind + 4, 1), (behind, 1)]);
    let silent = [0, 1, 2].map(|at: usize| members[at].2);
    assert!(silent[0] == 0 && silent[1] <= 200 && (1000..2000).contains(&silent[2]), "{silent:?}");
    assert_eq!(rest, [&1_u32.to_le_bytes()[..], &[0; 8]].concat());

    // A new incarnation appears. The acknowledgements of the previous one do not count for it.
    let mut ping = Frame { header: FrameHeader::new(Command::Ping, CLUSTER, SHARD), payload: None };
    ping.seal(replica(2), replica(0), 99, 1);
    cluster.deliver(replica(2), replica(0), ping);
    assert_eq!(member_status(&mut cluster).0[2], (0, RELEASE, 0));
}

/// An acknowledgement counts only within the same configuration.
#[test]
fn h57_an_acknowledgement_from_another_configuration_is_not_counted() {
    let mut cluster = ready(3);
    prepare_unsent(&mut cluster, 2);
    while cluster.complete_one(0) {}
    let view = cluster.view(0);
    assert_eq!(view.commit_max + 1, view.op);
    let half = cluster.replica(0).header(view.op).expect("known").digest().half();
    let members = cluster.replica(0).members().number;
    for (of, counted) in [(members + 1, 0), (members, 1)] {
        cluster.forge(1, 0, Command::PrepareOk, |frame| {
            frame.header.config = of.into();
            frame.header.view = view.view.into();
            frame.header.op = view.op.into();
            frame.header.a = u64::try_from(half & u128::from(u64::MAX)).unwrap().into();
            frame.header.b = u64::try_from(half >> 64).unwrap().into();
        });
        assert_eq!(cluster.view(0).commit_max, view.commit_max + counted, "of members {of}");
    }
}

/// Entries truncated by a view change are still on disk and chain to the remaining log. A starting replica must
/// follow its superblock, before it has heard from any peer.
#[test]
fn h25_a_truncated_entry_is_not_recovered_even_if_it_links() {
    let mut cluster = ready(3);
    let links = [(0, 1), (0, 2), (1, 0), (2, 0)].map(|(from, to)| (replica(from), replica(to)));
    cluster.cut.extend(links);
    prepare_unsent(&mut cluster, 2);
    prepare_unsent(&mut cluster, 3);
    while cluster.complete_one(0) {}
    let alone = cluster.view(0).op;
    // Not long enough to expire the session: the entry for that would overwrite these.
    cluster.pass(MOMENT * 10);
    cluster.cut.clear();
    cluster.pass(MOMENT * 10);
    let kept = cluster.view(0).op;
    assert_eq!(kept + 2, alone, "cut off");
    cluster.crash(0);
    cluster.cut.extend(links);
    cluster.start(0);
    while cluster.complete_one(0) {}
    assert_eq!(cluster.view(0).op, kept);
}

/// Another replica may have executed the registration before the primary, and answered the edge.
#[test]
fn h45_a_session_with_a_pending_registration_is_not_evicted() {
    let mut cluster = Cluster::new(3);
    cluster.pass(MOMENT);
    cluster.stalled = vec![0, 1, 2];
    cluster.post_request(RequestKind::Register, &[]);
    cluster.settle();
    cluster.session = cluster.view(0).op;
    cluster.to_edge.clear();
    cluster.ping();
    let is_notified = |frame: &Frame| frame.header.command() == Command::Eviction;
    assert!(!cluster.to_edge.iter().any(is_notified));
    cluster.stalled.clear();
    cluster.settle();
    let sessions: Vec<u64> = cluster.replica(0).sessions().iter().map(|one| one.session).collect();
    assert_eq!(sessions, [cluster.session], "that was its op");
}

/// A follower that does not renew its subscription receives nothing more.
#[test]
fn a_feed_expires_after_five_seconds() {
    let mut cluster = ready(3);
    for (renews, receives) in [(true, true), (false, false)] {
        for second in 0..7_u64 {
            if renews || second == 0 {
                let mut frame =
                    Frame { header: FrameHeader::new(Command::Follow, CLUSTER, SHARD), payload: None };
                frame.header.nonce = (7 + u128::from(renews)).into();
                cluster.counter += 1;
                frame.seal(Address::Edge(EDGE), replica(0), 1, cluster.counter);
                cluster.deliver(Address::Edge(EDGE), replica(0), frame);
            }
            cluster.ping();
            cluster.pass(Duration::from_secs(1));
        }
        cluster.to_edge.clear();
        cluster.publish(100 + u64::from(renews)).expect("acknowledged");
        let committed = |frame: &Frame| frame.header.command() == Command::Committed;
        assert_eq!(cluster.to_edge.iter().any(committed), receives);
    }
}
