//! Tests of a log that is repaired, truncated or replaced.

use std::time::Duration;

use crate::storage::disk_faults::isolate;
use crate::support::cluster::{Cluster, EDGE, message_of, replica};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::Address;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::frame::{Command, Frame};

const MOMENT: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_secs(3);

fn ready(wal_slots: u32) -> Cluster {
    let mut cluster = Cluster::with_slots(3, wal_slots);
    cluster.pass(MOMENT);
    cluster.register();
    cluster.open_room();
    cluster
}

/// A transferred state covers only committed ops, even for a replica that has seen no commit since.
#[test]
fn only_committed_ops_execute_even_after_a_state_transfer() {
    let mut cluster = ready(16);
    isolate(&mut cluster, 2);
    assert_eq!(cluster.transfer_leader(1), None);
    cluster.pass(MOMENT);
    assert_eq!(cluster.primary(), Some(1));
    cluster.register();
    for number in 1..=60 {
        cluster.publish(number).expect("two are a quorum");
    }
    let behind = cluster.view(2).checkpoint;
    cluster.cut.clear();
    for _ in 0..3_000 {
        cluster.advance_clock(Duration::from_millis(1));
        while let frames = cluster.collect()
            && !frames.is_empty()
        {
            for (from, to, frame) in frames {
                cluster.deliver(from, to, frame);
                let view = cluster.view(2);
                assert!(view.commit_max >= view.commit, "{view:?}");
            }
            while (0..3).any(|at| cluster.complete_one(at)) {
                let view = cluster.view(2);
                assert!(view.commit_max >= view.commit, "{view:?}");
            }
        }
    }
    assert!(cluster.view(2).checkpoint > behind + 16, "it took the state of a peer");
    assert_eq!(cluster.statuses(), [Status::Normal; 3]);
}

/// A cluster in which replica 1 has 400 entries, some damaged on disk. It knows their headers but cannot fetch
/// them yet.
fn with_damaged(damaged: impl Fn(u64) -> bool) -> Cluster {
    let mut cluster = ready(1024);
    while cluster.view(0).op < 400 {
        let number = cluster.view(0).op;
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(MOMENT);
    cluster.crash(1);
    let layout = cluster.config.layout;
    for op in (1..=400).filter(|op| damaged(*op)) {
        let slot = layout.slot_offset(u32::try_from(op).unwrap());
        cluster.io[1].disk[usize::try_from(slot).unwrap() + 200] ^= 1;
    }
    cluster.lost = vec![Command::Prepare];
    cluster.start(1);
    cluster.pass(LONG);
    let view = cluster.view(1);
    assert_eq!((view.status, view.op, view.commit), (Status::Normal, 400, 0));
    cluster
}

/// A replica that is blocked on one entry serves the rest of a long log to peers, without running out of
/// memory.
#[test]
fn a_log_longer_than_memory_is_served_to_peers() {
    let mut cluster = with_damaged(|op| op == 1);
    let view = cluster.view(1).view;
    let mut given = 0;
    for op in 2..=400 {
        let half = cluster.replica(0).header(op).expect("known").digest().half();
        cluster.forge(2, 1, Command::RequestPrepare, |frame| {
            (frame.header.view, frame.header.op) = (view.into(), op.into());
            frame.header.a = u64::try_from(half & u128::from(u64::MAX)).unwrap().into();
            frame.header.b = u64::try_from(half >> 64).unwrap().into();
        });
        while cluster.complete_one(1) {}
        let matches = |frame: &Frame| frame.header.command() == Command::Prepare && frame.header.op == op;
        given +=
            cluster.collect().iter().filter(|(from, _, frame)| *from == replica(1) && matches(frame)).count();
    }
    assert_eq!(given, 399);
}

/// The next primary has executed little of a long log, all of which is damaged on its disk. It repairs the log
/// within the normal memory limit.
#[test]
fn a_new_primary_first_repairs_a_log_longer_than_memory() {
    let mut cluster = with_damaged(|_| true);
    cluster.crash(0);
    cluster.lost.clear();
    for _ in 0..LONG.as_millis() {
        cluster.advance_clock(Duration::from_millis(1));
        while let frames = cluster.collect()
            && !frames.is_empty()
        {
            for (from, to, frame) in frames {
                // Drop replies to the edge, which would otherwise pin the replica's buffers.
                if to != Address::Edge(EDGE) {
                    cluster.deliver(from, to, frame);
                }
            }
            while (0..3).any(|at| cluster.complete_one(at)) {}
        }
    }
    assert_eq!(cluster.primary(), Some(1));
    cluster.to_edge.clear();
    cluster.register();
    cluster.publish(401).expect("acknowledged");
    cluster.start(0);
    cluster.pass(LONG);
    assert_eq!(cluster.statuses(), [Status::Normal; 3]);
    assert!((1..3).all(|at| cluster.state(at) == cluster.state(0)));
}

/// Submits a publish to replica 0 and returns the frames that it sends.
fn prepare(cluster: &mut Cluster, number: u64) -> Vec<(Address, Address, Frame)> {
    let mut bytes = Vec::new();
    message_of(cluster.key(number), "x").encode(&mut bytes).unwrap();
    cluster.number += 1;
    cluster.post_request(RequestKind::Commands, &bytes);
    let (from, to, frame) = cluster.wire.pop_front().expect("there is a primary");
    cluster.deliver(from, to, frame);
    cluster.collect()
}

/// An entry that overtakes its predecessor is buffered, and need not be resent.
#[test]
fn reordered_entries_are_all_accepted() {
    let mut cluster = ready(16);
    cluster.pass(MOMENT);
    let head = cluster.view(1).op;
    let mut frames: Vec<_> = (1..=2).flat_map(|number| prepare(&mut cluster, number)).collect();
    frames.retain(|(_, to, frame)| *to == replica(1) && frame.header.command() == Command::Prepare);
    assert_eq!(frames.len(), 2);
    for (taken, (from, to, frame)) in [0, 2].into_iter().zip(frames.into_iter().rev()) {
        cluster.deliver(from, to, frame);
        assert_eq!(cluster.view(1).op, head + taken);
    }
}

/// A replica that lacks a requested entry answers with its position, so that the requester tries another.
#[test]
fn a_replica_answers_a_request_for_an_entry_that_it_lacks() {
    let mut cluster = ready(16);
    cluster.pass(MOMENT);
    let (op, view) = (cluster.view(1).op, cluster.view(1).view);
    let half = cluster.replica(0).header(op).expect("known").digest().half();
    for (other, answer) in [(0, Command::Prepare), (1, Command::Pong)] {
        cluster.forge(2, 1, Command::RequestPrepare, |frame| {
            (frame.header.view, frame.header.op) = (view.into(), op.into());
            frame.header.a = (u64::try_from(half & u128::from(u64::MAX)).unwrap() ^ other).into();
            frame.header.b = u64::try_from(half >> 64).unwrap().into();
        });
        while cluster.complete_one(1) {}
        let answers: Vec<Command> =
            cluster.collect().iter().map(|(_, _, frame)| frame.header.command()).collect();
        assert_eq!(answers, [answer]);
    }
}

/// A starting replica knows at once what was committed when its last view began.
#[test]
fn the_superblock_of_a_new_view_records_the_commit_number() {
    let mut cluster = ready(32);
    for number in 1..=5 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(MOMENT);
    let committed = cluster.view(1).commit;
    assert_eq!((cluster.transfer_leader(1), cluster.view(1).checkpoint), (None, 0));
    cluster.pass(MOMENT);
    for (at, io) in cluster.io[..3].iter().enumerate() {
        let superblock = Superblock::open(&io.disk).unwrap();
        assert_eq!((superblock.log_view, superblock.commit), (1, committed), "replica {at}");
    }
}

/// A turn in which nothing became durable sends no further acknowledgement.
#[test]
fn an_entry_is_acknowledged_once() {
    let mut cluster = ready(16);
    cluster.pass(MOMENT);
    let mut acks = Vec::new();
    let mut frames = prepare(&mut cluster, 1);
    let op = cluster.view(0).op;
    for _ in 0..40 {
        for (from, to, frame) in std::mem::take(&mut frames) {
            if frame.header.command() == Command::PrepareOk {
                acks.push((from, frame.header.op.get()));
            }
            cluster.deliver(from, to, frame);
        }
        while (0..3).any(|at| cluster.complete_one(at)) {}
        cluster.advance_clock(Duration::from_millis(1));
        frames = cluster.collect();
    }
    acks.sort_unstable();
    assert_eq!(acks, [(replica(1), op), (replica(2), op)]);
}

/// A checkpoint is durable, but the superblock does not name it yet. Commits continue up to the op limit of the
/// previous checkpoint, and then the power fails.
#[test]
fn h36_entries_stay_in_the_log_until_their_checkpoint_is_in_the_superblock() {
    let mut cluster = Cluster::with_slots(1, 16);
    cluster.register();
    cluster.open_room();
    let before = cluster.view(0).checkpoint;
    cluster.superblock_held = vec![0];
    // More requests than the log has space for: the last ones wait.
    let acknowledged = (1..=24).filter(|number| {
        cluster.pass(MOMENT / 10);
        cluster.publish(*number).is_some()
    });
    let acknowledged = acknowledged.count() as u64;
    cluster.pass(LONG);
    let view = cluster.view(0);
    assert!(view.checkpoint == before && view.op > before + 8, "the next one is due: {view:?}");
    cluster.lose_power(0, |_, _| false);
    cluster.superblock_held.clear();
    cluster.start(0);
    cluster.pass(MOMENT);
    assert_eq!((cluster.io[0].stopped, cluster.view(0).commit), (None, view.op));
    cluster.register();
    cluster.number = acknowledged + 1;
    assert_eq!(cluster.publish(99).expect("it serves").seq, acknowledged + 1);
}

/// The replica requests a batch of entries, and the next batch as soon as that arrives.
#[test]
fn h20_a_long_repair_does_not_pause_between_batches() {
    let mut cluster = Cluster::with_slots(3, 64);
    cluster.config.pipeline = 8;
    let mut cluster = cluster.reformatted().with_room();
    cluster.pass(MOMENT);
    isolate(&mut cluster, 2);
    (1..=14).for_each(|number| assert!(cluster.publish(number).is_some()));
    cluster.cut.clear();
    cluster.pass(Duration::from_millis(21));
    assert_eq!(cluster.view(2).op, cluster.view(0).op);
}
