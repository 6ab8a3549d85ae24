//! Log entries that a disk has lost after it reported them as durable (H32).

use super::*;

/// Rewrites the entry in a slot as one of another view.
fn make_of_view(cluster: &mut Cluster, at: usize, slot: std::ops::Range<usize>, view: u64) {
    let (offset, first) = (slot.start as u64, slot.start..slot.start + SECTOR);
    let place = Place { cluster: CLUSTER, shard: SHARD, zone: Zone::Wal, sealing: None };
    let mut entry = Vec::new();
    let Found::Valid(stamp) = open(place, offset, &cluster.io[at].disk[first.clone()], &mut entry) else {
        panic!("an entry was written there");
    };
    let (mut header, body) = EntryHeader::read_from_prefix(&entry).unwrap();
    header.view = view.into();
    let entry = [header.as_bytes(), &body[..header.size.get() as usize - ENTRY_HEADER]].concat();
    seal(place, offset, Stamp { view, ..stamp }, &entry, &mut cluster.io[at].disk[first]);
}

/// Replicas 0 and 1 have an entry, replica 2 never had it; the disk of 1 reported it as durable and lost it.
#[test]
fn h32_a_lost_write_is_not_treated_as_never_written() {
    for behind_it in [2, 4] {
        let mut cluster = ready(3, 4);
        isolate(&mut cluster, 2);
        let before = cluster.io[1].disk.clone();
        let lost = cluster.view(0).op + 1;
        for number in 5..5 + behind_it {
            cluster.publish(number).expect("two are a quorum");
        }
        let acknowledged = 4 + behind_it;
        cluster.crash(0);
        cluster.crash(1);
        let slot = slot_at(&cluster, lost);
        cluster.io[1].disk[slot.clone()].copy_from_slice(&before[slot]);
        cluster.cut.clear();
        cluster.start(1);
        cluster.pass(LONG);
        // A replica that lost the entry and one that never had it must not form a nack quorum.
        cluster.start(0);
        cluster.pass(LONG);
        cluster.register();
        assert_eq!(cluster.publish(99).expect("acknowledged").seq, acknowledged + 1, "nothing was truncated");
        cluster.pass(LONG);
        assert_agree(&cluster);
    }
}

/// The same for an entry that the superblock names because a view started with it: the replica knows that it
/// existed.
#[test]
fn h32_a_lost_entry_from_the_start_of_a_view_is_not_nacked() {
    let mut cluster = ready(3, 1);
    isolate(&mut cluster, 2);
    let before = cluster.io[1].disk.clone();
    let lost = cluster.view(0).op + 1;
    // Replicas 0 and 1 have it, and both crash before it is known to be committed.
    cluster.cut.push((replica(1), replica(0)));
    assert_eq!(cluster.publish(2), None, "not acknowledged yet");
    for at in [0, 1] {
        cluster.crash(at);
    }
    cluster.cut.pop();
    for at in [0, 1] {
        cluster.start(at);
    }
    cluster.pass(LONG);
    assert_eq!(cluster.publish(3).expect("two are a quorum").seq, 3, "the new view began with it");
    for at in [0, 1] {
        cluster.crash(at);
    }
    let suffix = Superblock::open(&cluster.io[1].disk).unwrap().suffix;
    assert!(suffix.iter().any(|header| header.op.get() == lost), "the superblock names it");
    let slot = slot_at(&cluster, lost);
    cluster.io[1].disk[slot.clone()].copy_from_slice(&before[slot]);
    cluster.cut.clear();
    cluster.start(1);
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), None, "one who lost it and one who never had it do not decide");
    cluster.start(0);
    cluster.pass(LONG);
    cluster.register();
    assert_eq!(cluster.publish(4).expect("acknowledged").seq, 4, "nothing was truncated");
    cluster.pass(LONG);
    assert_agree(&cluster);
}

/// The disk lost an acknowledged entry, and briefly fails reads of the later entries that witness it. The reads
/// are retried; otherwise the entry would count as never written and be truncated.
#[test]
fn h32_failed_reads_of_witnesses_are_retried() {
    // A slot's first sector is read, and then all of it.
    (0..2).for_each(witnesses_are_refused);
}

fn witnesses_are_refused(which: usize) {
    let mut cluster = ready(3, 7);
    isolate(&mut cluster, 2);
    let lost = cluster.view(1).op + 1;
    (8..=10).for_each(|number| assert!(cluster.publish(number).is_some(), "two are a quorum"));
    cluster.pass(Duration::from_millis(50));
    (0..2).for_each(|at| cluster.crash(at));
    let slot = slot_at(&cluster, lost);
    cluster.io[1].disk[slot].fill(0);
    let witnesses = [lost + 1, lost + 2].map(|op| slot_at(&cluster, op).start as u64);
    cluster.start(1);
    let mut reads = [0, 0];
    while let Some(op) = cluster.io[1].submitted.first() {
        let hit = match op {
            DiskOp::Read { offset, token, .. } => {
                witnesses.iter().position(|witness| witness == offset).map(|at| (at, *token))
            }
            _ => None,
        };
        if let Some((at, token)) = hit {
            reads[at] += 1;
            if reads[at] == which + 1 {
                cluster.io[1].submitted.remove(0);
                cluster.turn(1, Some(Event::Stored { token, result: Err(DiskError::Read) }));
                continue;
            }
        }
        cluster.complete_one(1);
    }
    assert!(reads.iter().all(|reads| *reads > which), "they were refused");
    assert_eq!(cluster.view(1).status, Status::RecoveringHead);
}

/// The process crashed while installing a newer view's log. One of its entries replaced an old entry that a
/// later old entry witnesses as durable. A quorum had abandoned the old log, so nothing is lost or uncertain.
/// Regression: two of three replicas waited for each other forever.
#[test]
fn h32_entries_overwritten_by_a_newer_view_do_not_count_as_lost() {
    let mut cluster = ready(3, 4);
    let head = cluster.view(1).op;
    cluster.crash(1);
    let slot = slot_at(&cluster, head - 1);
    make_of_view(&mut cluster, 1, slot, 3);
    isolate(&mut cluster, 1);
    cluster.start(1);
    cluster.pass(Duration::from_millis(20));
    assert_ne!(cluster.view(1).status, Status::RecoveringHead);
    assert_eq!(cluster.view(1).op, head - 2);
    assert!(!cluster.replica(1).marks().has(Mark::RecoverWitnessPastHead));
    // Its peers have all of it.
    cluster.cut.clear();
    cluster.pass(LONG);
    assert_agree(&cluster);
}

/// 0 and 1 have three entries that 2 lacks. The disk of 1 lost the first, which leaves it uncertain of its
/// head. 0 becomes primary again, announces the end of the log, and crashes before they have the entries. 1
/// must not nack the entry that it lost, even if the slot still holds a truncated entry of the same op from an
/// earlier view.
#[test]
fn h32_a_lost_write_past_an_uncertain_head_is_not_voted_away() {
    for has_truncated_entry in [false, true] {
        assert_the_lost_write_survives(a_write_is_lost_past_the_head(has_truncated_entry));
    }
}

/// 1 restarts before it has fetched the entry. The later entries that witnessed it are gone, as after a truncation.
#[test]
fn h32_a_lost_write_is_still_known_after_a_new_view_and_a_restart() {
    let mut cluster = a_write_is_lost_past_the_head(false);
    let head = cluster.view(1).op;

    cluster.crash(1);
    for op in [head - 1, head] {
        let slot = slot_at(&cluster, op);
        cluster.io[1].disk[slot].fill(0);
    }
    cluster.start(1);

    assert_the_lost_write_survives(cluster);
}

/// Ends once 0 has told both backups where the log ends, and has crashed.
fn a_write_is_lost_past_the_head(has_truncated_entry: bool) -> Cluster {
    let mut cluster = ready(3, 7);
    // Create an earlier view, ending with 0 as primary again.
    for target in [1, 2, 0] {
        assert_eq!(cluster.transfer_leader(target), None);
        cluster.pass(Duration::from_millis(50));
    }
    assert_eq!(cluster.primary(), Some(0));
    isolate(&mut cluster, 2);
    let lost = cluster.view(1).op + 1;
    for number in 8..=10 {
        cluster.publish(number).expect("two are a quorum");
    }
    cluster.pass(Duration::from_millis(50));
    assert!(cluster.view(0).checkpoint < lost, "no checkpoint has it");
    cluster.crash(0);
    cluster.crash(1);
    let slot = slot_at(&cluster, lost);
    if has_truncated_entry {
        make_of_view(&mut cluster, 1, slot, 1);
    } else {
        cluster.io[1].disk[slot].fill(0);
    }
    cluster.cut.clear();
    cluster.lost = vec![Command::Prepare];
    cluster.start(0);
    cluster.start(1);
    cluster.settle();
    assert_eq!(cluster.view(1).status, Status::RecoveringHead);
    let reported = |cluster: &Cluster| [1, 2].map(|at| (cluster.view(at).status, cluster.view(at).op));
    let mut waits = 10_000;
    while reported(&cluster) != [(Status::Normal, lost + 2); 2] {
        waits -= 1;
        assert!(waits > 0, "0 tells them: {:?}", reported(&cluster));
        cluster.pass(Duration::from_millis(1));
    }
    cluster.crash(0);
    cluster.lost.clear();
    cluster
}

fn assert_the_lost_write_survives(mut cluster: Cluster) {
    cluster.pass(LONG);
    assert_eq!(cluster.primary(), None, "1 had what 2 lacks, and can't show it");
    cluster.start(0);
    cluster.pass(LONG);
    cluster.register();
    assert_eq!(cluster.publish(11).expect("acknowledged").seq, 11);
    cluster.pass(LONG);
    assert_agree(&cluster);
}
