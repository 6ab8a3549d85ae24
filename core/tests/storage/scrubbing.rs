//! Tests that scrubbing finds and repairs corruption in data that nothing else reads (H30).

use std::time::Duration;

use crate::storage::disk_faults::{ready, ready_of, slot_at};
use crate::support::cluster::{Cluster, SCRUB_CYCLE, replica};
use tigerchat_core::store::layout::{SUPERBLOCK_COPIES, SUPERBLOCK_ZONE};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::vsr::diagnostics::marks::Mark;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::frame::Command;

const LONG: Duration = Duration::from_secs(3);

/// A replica that started uncertain of its head rejoins by a different path, and must scrub too.
#[test]
fn h30_a_replica_that_was_uncertain_of_its_head_scrubs_too() {
    let mut cluster = ready(3, 4);
    let next = slot_at(&cluster, cluster.view(1).op + 1);
    cluster.crash(1);
    cluster.io[1].disk[next.start + 300] ^= 1;
    cluster.start(1);
    cluster.pass(LONG);
    assert!(cluster.replica(1).marks().has(Mark::RecoverCorruptNext), "it was uncertain");
    assert_eq!(cluster.view(1).status, Status::Normal);
    cluster.pass(SCRUB_CYCLE);
    let scrubbed = cluster.replica(1).scrubbed();
    assert!(scrubbed.logs > 0 && scrubbed.entries > 0, "{scrubbed:?}");
}

/// An executed entry is corrupted, and the replica notices while no peer is reachable. The primary then
/// crashes, and the new view recounts durable entries from the checkpoint, so it needs the entry long before
/// the next scrub.
#[test]
fn h30_a_corrupt_committed_entry_is_repaired_for_a_new_view() {
    let mut cluster = ready_of(Cluster::with_slots(3, 64), 26);
    // So long ago that no replica has it in memory.
    let slot = 3;
    assert!(
        cluster.view(1).checkpoint == 0
            && cluster.view(1).commit > 3 + 2 * u64::from(cluster.config.pipeline)
    );
    let offset = usize::try_from(cluster.config.layout.slot_offset(slot)).unwrap();
    cluster.io[1].disk[offset + 200] ^= 8;
    for other in [0, 2] {
        cluster.cut.extend([(replica(1), replica(other)), (replica(other), replica(1))]);
    }
    while cluster.replica(1).scrubbed().rotten == 0 {
        cluster.pass(Duration::from_millis(20));
    }
    cluster.crash(0);
    cluster.cut.clear();
    let mut waited = 0;
    while cluster.primary().is_none_or(|leads| leads == 0) {
        cluster.pass(Duration::from_millis(20));
        waited += 20;
        assert!(waited < 1_500, "{}, {}", cluster.replica(1).waits_for(), cluster.replica(2).waits_for());
    }
    cluster.register();
    cluster.publish(27).expect("two are a quorum");
}

/// The same with a live primary: a lost repair request is retried without waiting for the next cycle.
#[test]
fn h30_a_corrupt_entry_is_requested_until_it_is_repaired() {
    for op in [3, 26] {
        let mut cluster = ready_of(Cluster::with_slots(3, 64), 26);
        cluster.pass(LONG);
        let offset = usize::try_from(cluster.config.layout.slot_offset(op)).unwrap();
        let before = cluster.io[1].disk[offset..offset + 4032].to_vec();
        cluster.io[1].disk[offset + 200] ^= 8;
        for other in [0, 2] {
            cluster.cut.extend([(replica(1), replica(other)), (replica(other), replica(1))]);
        }
        while cluster.replica(1).scrubbed().rotten == 0 {
            cluster.pass(Duration::from_millis(20));
        }
        cluster.pass(Duration::from_millis(20));
        let is_back = |cluster: &Cluster| cluster.io[1].disk[offset..offset + 4032] == before;
        assert_eq!(
            is_back(&cluster),
            op == 26,
            "the newest is in memory still, and nobody is to be asked for it"
        );
        cluster.cut.clear();
        cluster.pass(Duration::from_millis(500));
        assert!(is_back(&cluster), "op {op}: {:?}", cluster.replica(1).scrubbed());
    }
}

/// One bad copy of four triggers a rewrite, because the next corruption would be the second.
#[test]
fn h30_a_single_corrupt_superblock_copy_is_rewritten() {
    for copy in 0..SUPERBLOCK_COPIES {
        let mut cluster = ready(1, 4);
        cluster.pass(LONG);
        let at = usize::try_from(Superblock::copy_offset(copy)).unwrap() + 100;
        cluster.io[0].disk[at] ^= 1;
        let corrupt = |cluster: &Cluster| {
            let zone = &cluster.io[0].disk[..SUPERBLOCK_ZONE];
            Superblock::open(zone).expect("three are whole").rotten_copies(zone)
        };
        assert_eq!(corrupt(&cluster), [copy]);
        cluster.pass(2 * SCRUB_CYCLE);
        assert_eq!(corrupt(&cluster), [0; 0], "copy {copy}");
    }
}

/// Two entries are corrupted while no peer is reachable. The replica requests both.
#[test]
fn h30_several_corrupt_entries_are_all_repaired() {
    let mut cluster = ready_of(Cluster::with_slots(3, 64), 26);
    cluster.pass(LONG);
    let places = [3, 7].map(|op| usize::try_from(cluster.config.layout.slot_offset(op)).unwrap() + 200);
    let intact = cluster.io[1].disk.clone();
    places.iter().for_each(|at| cluster.io[1].disk[*at] ^= 8);
    for other in [0, 2] {
        cluster.cut.extend([(replica(1), replica(other)), (replica(other), replica(1))]);
    }
    while cluster.replica(1).scrubbed().rotten < 2 {
        cluster.pass(Duration::from_millis(20));
    }
    cluster.cut.clear();
    cluster.pass(Duration::from_millis(500));
    assert!(places.iter().all(|at| cluster.io[1].disk[*at] == intact[*at]));
}

/// A replica that finds an entry corrupted while serving it repairs it without waiting for the next cycle.
#[test]
fn h34_an_entry_found_corrupt_while_serving_a_peer_is_repaired() {
    let mut cluster = ready_of(Cluster::with_slots(3, 64), 26);
    cluster.pass(LONG);
    let (op, view) = (3, cluster.view(1).view);
    let at = usize::try_from(cluster.config.layout.slot_offset(3)).unwrap() + 200;
    let intact = cluster.io[1].disk[at];
    cluster.io[1].disk[at] ^= 8;
    let half = cluster.replica(1).header(op).expect("known").digest().half();
    cluster.forge(2, 1, Command::RequestPrepare, |frame| {
        (frame.header.view, frame.header.op) = (view.into(), op.into());
        frame.header.a = u64::try_from(half & u128::from(u64::MAX)).unwrap().into();
        frame.header.b = u64::try_from(half >> 64).unwrap().into();
    });
    cluster.pass(Duration::from_millis(100));
    assert_eq!(cluster.io[1].disk[at], intact);
}

/// Two peers request an entry that must be read from disk. It is read once and sent to both.
#[test]
fn one_read_of_an_entry_serves_all_requesters() {
    let mut cluster = ready_of(Cluster::with_slots(3, 64), 26);
    let (op, view) = (3, cluster.view(0).view);
    cluster.collect();
    for from in [1, 2] {
        cluster.forge(from, 0, Command::RequestPrepare, |frame| {
            (frame.header.view, frame.header.op, frame.header.flags) = (view.into(), op.into(), 1.into());
        });
    }
    assert_eq!(cluster.io[0].submitted.len(), 1);
    while cluster.complete_one(0) {}
    let mut given: Vec<_> =
        cluster.collect().into_iter().map(|(_, to, frame)| (to, frame.header.op.get())).collect();
    given.sort_unstable();
    assert_eq!(given, [(replica(1), op), (replica(2), op)]);
}
