//! Tests of recovery: a restarted replica claims only what its log slots and its superblock hold.

use std::time::Duration;

use crate::support::cluster::{Cluster, message_of};
use tigerchat_core::io::DiskOp;
use tigerchat_core::store::layout::SECTOR;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::frame::Command;
use zerocopy::IntoBytes;

const LONG: Duration = Duration::from_secs(3);

/// Removes the writes to an op's slot from a replica's disk queue, so that they do not complete yet.
fn hold_back(cluster: &mut Cluster, at: usize, op: u64) -> Vec<DiskOp> {
    let layout = cluster.config.layout;
    let slot = u32::try_from(op % u64::from(layout.wal_slots)).unwrap();
    let from = layout.slot_offset(slot);
    let slot = from..from + u64::from(layout.slot_sectors) * SECTOR as u64;
    let is_of_slot = |op: &DiskOp| matches!(op, DiskOp::Write { offset, .. } if slot.contains(offset));
    let (held, others) = cluster.io[at].submitted.drain(..).partition(is_of_slot);
    cluster.io[at].submitted = others;
    held
}

/// Two replicas recovered intact, so their slots above the head hid no lost entry. The next entry reaches both,
/// but neither disk, before the primary crashes. Both nack it, and the new view starts without it.
#[test]
fn a_replica_that_recovered_intact_nacks_ops_that_it_never_had() {
    let mut cluster = Cluster::with_slots(3, 16).with_room();
    for number in 1..=21 {
        cluster.publish(number).expect("acknowledged");
    }
    for at in [1, 2] {
        cluster.crash(at);
        cluster.start(at);
        cluster.pass(LONG);
    }
    assert_eq!((cluster.primary(), cluster.statuses()), (Some(0), vec![Status::Normal; 3]));
    let op = cluster.view(0).op + 1;
    let (mut bytes, body) = (Vec::new(), "22".to_owned());
    message_of(cluster.key(22), &body).encode(&mut bytes).unwrap();
    cluster.number += 1;
    cluster.post_request(RequestKind::Commands, &bytes);
    cluster.settle_frames();
    let held = [1, 2].map(|at| (at, hold_back(&mut cluster, at, op)));
    assert!(held.iter().all(|(at, writes)| writes.len() == 1 && cluster.view(*at).op == op));
    cluster.crash(0);
    cluster.pass(LONG);
    let primary = cluster.primary().expect("two who never had it decide");
    assert_eq!(cluster.view(primary).op, op - 1);
    for (at, writes) in held {
        cluster.io[at].submitted.extend(writes);
    }
    cluster.pass(LONG);
    cluster.register();
    assert_eq!(cluster.publish(23).expect("acknowledged").seq, 22);
    cluster.start(0);
    cluster.pass(LONG);
    assert!((1..3).all(|at| cluster.state(at) == cluster.state(0)));
}

/// A long entry fills its slot and the replica restarts, learning the used length from the slot. A short entry
/// that later takes the slot must leave nothing of the long one.
#[test]
fn h41_a_short_entry_fully_overwrites_a_long_one_from_before_a_restart() {
    let mut cluster = Cluster::with_slots(3, 16).with_room();
    let body = "long ".repeat(190);
    let long: Vec<_> = (1..=6).map(|number| message_of(cluster.key(number), &body)).collect();
    cluster.request(&long).expect("acknowledged");
    cluster.pass(LONG);
    let layout = cluster.config.layout;
    let slot = u32::try_from(cluster.view(1).op % u64::from(layout.wal_slots)).unwrap();
    let second = usize::try_from(layout.slot_offset(slot)).unwrap() + SECTOR;
    let has_long_entry = |cluster: &Cluster| {
        let sector = &cluster.io[1].disk[second..second + SECTOR];
        sector.windows(10).any(|words| words == b"long long ")
    };
    assert!(has_long_entry(&cluster), "it fills more than a sector");
    cluster.crash(1);
    cluster.start(1);
    cluster.pass(Duration::from_millis(30));
    for number in 7..=22 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.settle();
    assert!(!has_long_entry(&cluster));
}

/// The disk lost the head of a replica's log. A delayed earlier frame from the primary would place the end of
/// the log before acknowledged ops, so only an answer to a request made since then counts.
#[test]
fn h24_an_unsolicited_start_view_does_not_resolve_an_uncertain_head() {
    let mut cluster = Cluster::new(3).with_room();
    for number in 1..=4 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(LONG);
    let (head, layout) = (cluster.view(2).op, cluster.config.layout);
    let older = cluster.replica(0).header(head - 1).expect("it is in the log");
    cluster.crash(2);
    let slot = u32::try_from(head % u64::from(layout.wal_slots)).unwrap();
    cluster.io[2].disk[usize::try_from(layout.slot_offset(slot)).unwrap() + 300] ^= 1;
    cluster.start(2);
    while cluster.complete_one(2) {}
    assert_eq!(cluster.view(2).status, Status::RecoveringHead);
    let mut late = cluster.io[2].pool.draft(160).expect("pool");
    late.extend(&[0; 32]).and_then(|()| late.extend(older.as_bytes())).unwrap();
    cluster.forge(0, 2, Command::StartView, |frame| {
        frame.header.op = (head - 1).into();
        frame.payload = Some(late.seal());
    });
    assert_eq!(cluster.view(2).status, Status::RecoveringHead);
    cluster.pass(LONG);
    assert_eq!((cluster.view(2).status, cluster.view(2).op), (Status::Normal, head));
}

/// After a start the log is read and replayed, and the disk never idles waiting for execution.
#[test]
fn log_replay_reads_ahead() {
    let mut cluster = Cluster::with_slots(1, 64).with_room();
    (1..=26).for_each(|number| assert!(cluster.publish(number).is_some()));
    let (head, pipeline) = (cluster.view(0).commit, u64::from(cluster.config.pipeline));
    assert_eq!(cluster.view(0).checkpoint, 0);
    cluster.crash(0);
    cluster.start(0);
    while cluster.view(0).commit < head {
        assert!(cluster.complete_one(0), "something is read as long as something is to be executed");
        // The next one may be in memory.
        let (commit, reads) = (cluster.view(0).commit, cluster.io[0].submitted.len() as u64);
        assert!(
            commit == 0 || reads + 1 >= pipeline.min(head - commit),
            "{reads} reads at op {commit} of {head}"
        );
    }
}

/// The reads of a long log complete in any order. However much is in memory, no single turn executes all of it.
#[test]
fn a_long_log_is_replayed_in_small_steps() {
    let mut cluster = Cluster::with_slots(1, 64);
    cluster.config.pipeline = 16;
    let mut cluster = cluster.reformatted().with_room();
    (1..=28).for_each(|number| assert!(cluster.publish(number).is_some()));
    let head = cluster.view(0).commit;
    cluster.crash(0);
    cluster.start(0);
    while cluster.view(0).commit < head {
        let before = cluster.view(0).commit;
        let op = cluster.io[0].submitted.pop().expect("something is read");
        let event = cluster.complete(0, op);
        cluster.turn(0, Some(event));
        let view = cluster.view(0);
        // Once no read is pending, nothing else would trigger the next turn.
        assert!(view.commit - before <= 5 || view.commit == view.commit_max, "from {before} to {view:?}");
    }
}
