//! Tests of disk faults, one scenario each, named by hazard (`docs/internals/hazards.md`).

mod lost_writes;

use std::time::Duration;

use crate::support::cluster::{CLUSTER, Cluster, SHARD, message_of, replica};
use tigerchat_core::io::{DiskError, DiskOp, Event, Fatal};
use tigerchat_core::shard::membership::Change;
use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_COPIES, SUPERBLOCK_ZONE};
use tigerchat_core::store::sector::{Found, Place, Stamp, Zone, open, seal};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::vsr::diagnostics::marks::Mark;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::entry::{ENTRY_HEADER, EntryHeader, RequestKind};
use tigerchat_core::wire::frame::Command;
use zerocopy::{FromBytes as _, IntoBytes as _};

const LONG: Duration = Duration::from_secs(3);

pub(crate) fn ready(replicas: u8, messages: u64) -> Cluster {
    ready_of(Cluster::with_slots(replicas, 16), messages)
}

pub(crate) fn ready_of(cluster: Cluster, messages: u64) -> Cluster {
    let mut cluster = cluster.with_room();
    for number in 1..=messages {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(Duration::from_millis(50));
    cluster
}

pub(crate) fn assert_agree(cluster: &Cluster) {
    assert_eq!(cluster.statuses(), vec![Status::Normal; cluster.nodes.len()]);
    assert!((1..cluster.nodes.len()).all(|at| cluster.state(at) == cluster.state(0)));
}

pub(crate) fn slot_at(cluster: &Cluster, op: u64) -> std::ops::Range<usize> {
    let layout = cluster.config.layout;
    let slot = u32::try_from(op % u64::from(layout.wal_slots)).unwrap();
    let at = usize::try_from(layout.slot_offset(slot)).unwrap();
    at..at + layout.slot_sectors as usize * SECTOR
}

/// Isolates a replica from all others, both ways.
pub(crate) fn isolate(cluster: &mut Cluster, at: usize) {
    for other in (0..cluster.nodes.len()).filter(|other| *other != at) {
        cluster.cut.push((replica(at), replica(other)));
        cluster.cut.push((replica(other), replica(at)));
    }
}

/// Damages each written sector in turn. The cluster continues, and the replica is repaired.
#[test]
fn h26_one_damaged_sector_anywhere_costs_nothing() {
    let written = {
        let cluster = ready(3, 30);
        let disk = &cluster.io[1].disk;
        let sectors = disk.chunks(SECTOR).enumerate();
        sectors.filter(|(_, bytes)| bytes.iter().any(|byte| *byte != 0)).map(|(at, _)| at).collect::<Vec<_>>()
    };
    assert!(written.len() > 25, "superblock, log and checkpoints: {written:?}");
    for sector in written {
        let mut cluster = ready(3, 30);
        cluster.crash(1);
        for byte in [0, 17, 4000, 4070, 4095] {
            cluster.io[1].disk[sector * SECTOR + byte] ^= 0x40;
        }
        cluster.publish(31).expect("the others serve meanwhile");
        cluster.start(1);
        cluster.pass(Duration::from_millis(600));
        assert_eq!(cluster.publish(32).expect("acknowledged").seq, 32, "sector {sector}");
        cluster.pass(Duration::from_millis(600));
        assert_agree(&cluster);
    }
}

/// A damaged slot just after the head may have held an acknowledged entry.
#[test]
fn h24_a_replica_that_is_not_certain_of_its_head_does_not_vote() {
    let mut cluster = ready(3, 4);
    isolate(&mut cluster, 2);
    cluster.publish(5).expect("two are a quorum");
    let head = cluster.view(1).op;
    cluster.crash(0);
    cluster.crash(1);
    let slot = slot_at(&cluster, head);
    cluster.io[1].disk[slot.start + 300] ^= 1;
    cluster.cut.clear();
    cluster.start(1);
    cluster.pass(LONG);
    assert_eq!(cluster.view(1).status, Status::RecoveringHead);
    assert_eq!(cluster.primary(), None, "its vote and that of 2, who lacks the entry, would lose it");
    cluster.start(0);
    cluster.pass(LONG);
    cluster.register();
    assert_eq!(cluster.publish(6).expect("acknowledged").seq, 6);
    cluster.pass(LONG);
    assert_agree(&cluster);
}

#[test]
fn h24_a_removed_replica_exits_even_with_an_uncertain_head() {
    let mut cluster = ready(3, 4);
    let left = (cluster.primary().unwrap() + 1) % 3;
    let head = cluster.view(left).op;
    let id = ReplicaId(u16::try_from(left).unwrap());
    assert_eq!(cluster.change(&Change::Remove { id }), None);
    assert_eq!(cluster.io[left].stopped.take(), Some(Fatal::Removed));
    cluster.crash(left);
    let slot = slot_at(&cluster, head);
    cluster.io[left].disk[slot.start + 300] ^= 1;
    cluster.start(left);
    cluster.pass(LONG);
    assert_eq!(cluster.io[left].stopped, Some(Fatal::Removed));
}

/// 0 and 1 have an entry that 2 lacks, and 0 stays down. When 1 opens its log, the read of that slot is
/// misdirected to blank sectors. If 1 believed it, 1 and 2 would form a nack quorum.
#[test]
fn h29_a_read_that_lands_on_blank_sectors_is_no_empty_slot() {
    // A slot's first sector is read, and then all of it.
    (0..2).for_each(one_read_lands_on_blank_sectors);
}

fn one_read_lands_on_blank_sectors(which: usize) {
    let mut cluster = ready(3, 4);
    isolate(&mut cluster, 2);
    cluster.publish(5).expect("two are a quorum");
    let slot = slot_at(&cluster, cluster.view(1).op);
    cluster.crash(0);
    cluster.crash(1);
    cluster.cut.clear();
    cluster.start(1);
    let (mut reads, mut misdirected) = (0, false);
    while let Some(op) = cluster.io[1].submitted.first() {
        let hits = matches!(op, DiskOp::Read { offset, .. } if *offset == slot.start as u64);
        reads += usize::from(hits);
        if hits && reads == which + 1 {
            misdirected = true;
            let there = cluster.io[1].disk[slot.clone()].to_vec();
            cluster.io[1].disk[slot.clone()].fill(0);
            cluster.complete_one(1);
            cluster.io[1].disk[slot.clone()].copy_from_slice(&there);
        } else {
            cluster.complete_one(1);
        }
    }
    assert!(misdirected, "the slot was read");
    cluster.pass(LONG);
    cluster.register();
    assert_eq!(cluster.publish(6).expect("acknowledged").seq, 6);
    cluster.start(0);
    cluster.pass(LONG);
    assert_agree(&cluster);
}

/// Only 2 enters the next view, crashes, and restarts uncertain of its head. The others never left their view.
/// Regression: the older view's primary did not answer, and 2 waited forever.
#[test]
fn h24_an_uncertain_replica_that_alone_entered_a_newer_view_rejoins() {
    let mut cluster = ready(3, 4);
    let (head, newer) = (cluster.view(2).op, cluster.view(2).view + 1);
    cluster.cut = vec![(replica(2), replica(0)), (replica(2), replica(1)), (replica(0), replica(2))];
    cluster.forge(1, 2, Command::StartViewChange, |frame| {
        frame.header.view = newer.into();
        frame.header.op = newer.into();
    });
    cluster.settle();
    assert_eq!((cluster.view(2).view, cluster.view(2).status), (newer, Status::ViewChange));
    cluster.crash(2);
    let slot = slot_at(&cluster, head);
    cluster.io[2].disk[slot.start + 300] ^= 1;
    cluster.cut.clear();
    cluster.start(2);
    cluster.settle();
    assert_eq!(cluster.view(2).status, Status::RecoveringHead);
    assert!(cluster.view(0).view < newer && cluster.view(1).view < newer);
    cluster.pass(LONG);
    assert_agree(&cluster);
    cluster.register();
    assert_eq!(cluster.publish(5).expect("acknowledged").seq, 5);
}

/// The checkpoint of 1 is damaged while 2 is down: 1 votes, so that 0 can lead, and takes the state from it.
#[test]
fn h36_a_replica_without_state_votes_but_does_not_acknowledge() {
    let mut cluster = ready(3, 20);
    assert!(cluster.view(1).checkpoint > 0);
    cluster.crash(2);
    cluster.crash(1);
    cluster.crash(0);
    let root = cluster.root_of(1);
    cluster.io[1].disk[root + 99] ^= 1;
    cluster.start(1);
    cluster.start(0);
    // Until it receives a checkpoint, it follows the view and acknowledges nothing.
    for _ in 0..1_000 {
        cluster.advance_clock(Duration::from_millis(1));
        while cluster.complete_one(0) || cluster.complete_one(1) {}
        for (from, to, frame) in cluster.collect() {
            let command = frame.header.command();
            assert!(from != replica(1) || command != Command::PrepareOk);
            if command != Command::Block {
                cluster.deliver(from, to, frame);
            }
        }
    }
    assert!(cluster.view(1).state_lost && cluster.primary() == Some(0), "{:?}", cluster.view(0));
    cluster.pass(LONG);
    assert!(!cluster.view(1).state_lost, "a quorum has all the data");
    cluster.register();
    assert_eq!(cluster.publish(21).expect("acknowledged").seq, 21);
    cluster.start(2);
    cluster.pass(LONG);
    assert_agree(&cluster);
}

/// A primary finds its own entry damaged at execution and repairs it from a backup.
#[test]
fn h34_a_primary_with_a_damaged_entry_keeps_serving() {
    for damaged in 1..=6_u64 {
        let mut cluster = ready(3, 6);
        let primary = cluster.primary().unwrap();
        let op = cluster.view(primary).op + 1 - damaged;
        // It restarts, and becomes primary again when the views come round to it.
        cluster.crash(primary);
        let slot = slot_at(&cluster, op);
        cluster.io[primary].disk[slot.start + 200] ^= 1;
        cluster.start(primary);
        cluster.pass(LONG);
        for _ in 0..6 {
            let leads = cluster.primary().expect("somebody leads");
            if leads == primary {
                break;
            }
            cluster.crash(leads);
            cluster.pass(Duration::from_millis(800));
            cluster.start(leads);
            cluster.pass(LONG);
        }
        assert_eq!(cluster.primary(), Some(primary));
        cluster.register();
        assert_eq!(cluster.publish(7).expect("acknowledged").seq, 7, "entry {op}");
        cluster.pass(LONG);
        assert_agree(&cluster);
    }
}

/// Lagging peers request more old entries than can be read at once. Entries needed for execution are still
/// read, and no peer takes another's read slots.
#[test]
fn h34_serving_repairs_does_not_delay_commits() {
    let mut cluster = ready_of(Cluster::with_slots(3, 64), 28);
    cluster.crash(1);
    cluster.start(1);
    // It does not learn the commit number yet, and then its disk is slow.
    cluster.lost = vec![Command::Commit, Command::Ping, Command::Pong];
    cluster.pass(Duration::from_millis(50));
    assert_eq!((cluster.view(1).op, cluster.view(1).commit), (30, 0));
    cluster.stalled.push(1);
    for (peer, ops) in [(0, 6..=20), (2, 21..=30)] {
        for op in ops {
            let digest = cluster.replica(1).header(op).expect("known").digest().half();
            cluster.forge(peer, 1, Command::RequestPrepare, |frame| {
                frame.header.op = op.into();
                frame.header.a = u64::try_from(digest & u128::from(u64::MAX)).unwrap().into();
                frame.header.b = u64::try_from(digest >> 64).unwrap().into();
            });
        }
    }
    cluster.lost.clear();
    cluster.pass(Duration::from_millis(30));
    let being_read = |ops: std::ops::RangeInclusive<u64>| {
        let offsets: Vec<u64> = ops.map(|op| slot_at(&cluster, op).start as u64).collect();
        let submitted = cluster.io[1].submitted.iter();
        submitted.filter(|op| matches!(op, DiskOp::Read { offset, .. } if offsets.contains(offset))).count()
    };
    assert!(being_read(1..=5) >= 5, "what is executed next");
    assert!(being_read(6..=20) >= 8 && being_read(21..=30) >= 8, "as much for one as for the other");
    cluster.stalled.clear();
    cluster.pass(LONG);
    assert_agree(&cluster);
}

/// A backup's disk refuses writes for a while. It lags without affecting service, and recovers by itself.
#[test]
fn h35_a_backup_whose_disk_is_full_lags_and_returns() {
    let mut cluster = ready(3, 2);
    let refuse = |cluster: &mut Cluster| {
        for op in std::mem::take(&mut cluster.io[2].submitted) {
            let event = match op {
                DiskOp::Write { token, .. } => Event::Stored { token, result: Err(DiskError::Full) },
                other => cluster.complete(2, other),
            };
            cluster.turn(2, Some(event));
        }
    };
    for number in 3..=12 {
        let mut bytes = Vec::new();
        let body = number.to_string();
        message_of(cluster.key(number), &body).encode(&mut bytes).unwrap();
        cluster.number += 1;
        cluster.post_request(RequestKind::Commands, &bytes);
        let (from, to, frame) = cluster.wire.pop_front().unwrap();
        cluster.deliver(from, to, frame);
        for _ in 0..6 {
            let frames = cluster.collect();
            frames.into_iter().for_each(|(from, to, frame)| cluster.deliver(from, to, frame));
            refuse(&mut cluster);
            while cluster.complete_one(0) {}
            while cluster.complete_one(1) {}
        }
    }
    assert!(cluster.view(0).commit >= 12, "the others go on: {:?}", cluster.view(0));
    assert!(cluster.replica(2).waits_for().contains("to be durable here"));
    cluster.pass(LONG);
    cluster.register();
    assert_eq!(cluster.publish(13).expect("acknowledged").seq, 13, "{}", cluster.replica(2).waits_for());
    cluster.pass(LONG);
    assert_agree(&cluster);
}

/// The disk refuses a superblock write. No frame that depends on it is sent until the write succeeds.
#[test]
fn h02_a_failed_superblock_write_is_retried_before_anything_is_announced() {
    let mut cluster = ready(3, 2);
    cluster.crash(0);
    let mut refused = 0;
    for _ in 0..1500 {
        cluster.advance_clock(Duration::from_millis(1));
        let frames = cluster.collect();
        for (from, to, frame) in frames {
            if from == replica(1) && frame.header.command() == Command::DoViewChange {
                let disk = &cluster.io[1].disk;
                assert!(Superblock::open(disk).unwrap().view >= frame.header.view.get());
            }
            cluster.deliver(from, to, frame);
        }
        while cluster.complete_one(2) {}
        for op in std::mem::take(&mut cluster.io[1].submitted) {
            let event = match op {
                DiskOp::Write { token, offset, .. } if offset < SUPERBLOCK_ZONE as u64 && refused < 9 => {
                    refused += 1;
                    Event::Stored { token, result: Err(DiskError::Write) }
                }
                other => cluster.complete(1, other),
            };
            cluster.turn(1, Some(event));
        }
    }
    assert_eq!(refused, 9);
    cluster.pass(LONG);
    assert!(cluster.primary().is_some());
}

/// A superblock update was torn, and one copy reached the disk. A start opens the durable version and removes
/// that copy, or later corruption could bring it back. Regression: keys reappeared after a power loss had
/// removed them.
#[test]
fn h32_a_start_leaves_no_copy_of_a_superblock_that_was_never_durable() {
    let mut cluster = ready(3, 4);
    cluster.crash(1);
    let zone = |cluster: &Cluster| cluster.io[1].disk[..SUPERBLOCK_ZONE].to_vec();
    let durable = Superblock::open(&zone(&cluster)).unwrap();
    let mut torn = durable.clone();
    torn.sequence += 1;
    torn.view += 7;
    let copy_bytes = SUPERBLOCK_ZONE / SUPERBLOCK_COPIES;
    cluster.io[1].disk[..copy_bytes].copy_from_slice(&torn.zone()[..copy_bytes]);
    assert_eq!(Superblock::open(&zone(&cluster)).unwrap(), durable);
    cluster.start(1);
    cluster.pass(LONG);
    for copy in Superblock::read_copies(&zone(&cluster)) {
        let copy = copy.expect("a whole one");
        assert_eq!((copy.view, copy.sequence), (durable.view, durable.sequence + 1));
    }
}

/// A crash left a copy of a superblock that was never durable, and the next start reused its sequence number.
/// The disk then lost one write of each pair, exposing the old copy. It must not win, even after a torn update.
#[test]
fn h32_a_superblock_that_was_never_durable_does_not_win_by_its_number() {
    let cluster = ready(1, 3);
    let older = Superblock::open(&cluster.io[0].disk).unwrap();
    let sequence = older.sequence + 1;
    let never = Superblock { sequence, view: older.view + 7, ..older.clone() };
    let durable = Superblock { sequence, incarnation: older.incarnation + 1, ..older.clone() };
    let next = Superblock { sequence: sequence + 1, ..durable.clone() }.zone();
    let copy_bytes = SUPERBLOCK_ZONE / SUPERBLOCK_COPIES;
    for (left, lost) in (0..4).flat_map(|left| (0..4).map(move |lost| (left, lost))) {
        if left / 2 == lost / 2 {
            continue;
        }
        let mut zone = durable.zone();
        for (copy, of) in [(left, &never), (lost, &older)] {
            let range = copy * copy_bytes..(copy + 1) * copy_bytes;
            zone[range.clone()].copy_from_slice(&of.zone()[range]);
        }
        assert_eq!(Superblock::open(&zone).as_ref(), Ok(&durable), "left in {left}, lost in {lost}");
        let first = durable.weaker_pair(&zone) * copy_bytes;
        for survivors in 0..16_u32 {
            let mut torn = zone.clone();
            for sector in (0..2 * copy_bytes / SECTOR).filter(|sector| survivors >> sector & 1 == 1) {
                let at = first + sector * SECTOR;
                torn[at..at + SECTOR].copy_from_slice(&next[at..at + SECTOR]);
            }
            let opened = Superblock::open(&torn).unwrap();
            assert_ne!(opened, never, "left in {left}, lost in {lost}, survived {survivors:b}");
        }
    }
}

/// Flips every bit of every superblock copy. The copy is rejected or unchanged in meaning, and the zone opens
/// as before.
#[test]
fn h28_every_flipped_bit_of_every_superblock_copy_is_survived() {
    let cluster = ready(1, 3);
    let zone = cluster.io[0].disk[..SUPERBLOCK_ZONE].to_vec();
    let intact = Superblock::open(&zone).unwrap();
    let copy_bytes = SUPERBLOCK_ZONE / SUPERBLOCK_COPIES;
    let mut bytes = zone.clone();
    for copy in 0..SUPERBLOCK_COPIES {
        let range = copy * copy_bytes..(copy + 1) * copy_bytes;
        for bit in 0..copy_bytes * 8 {
            bytes[range.start + bit / 8] ^= 1 << (bit % 8);
            assert!(Superblock::read_copy(copy, &bytes[range.clone()]).is_err(), "copy {copy}, bit {bit}");
            bytes[range.start + bit / 8] ^= 1 << (bit % 8);
        }
        // Open the zone once per copy, with that copy destroyed.
        bytes[range.clone()].fill(0xFF);
        assert_eq!(Superblock::open(&bytes).unwrap(), intact);
        bytes[range.clone()].copy_from_slice(&zone[range]);
    }
}

/// A lagging replica crashes during a state transfer, and does not request the received blocks again.
#[test]
fn a_state_transfer_resumes_after_a_crash() {
    let blocks_until_intact = |crash_after: Option<usize>| {
        let mut cluster = ready(3, 2);
        cluster.crash(2);
        cluster.pass(Duration::from_millis(100));
        for number in 3..=56 {
            let body = number.to_string().repeat(300);
            let key = cluster.key(number);
            cluster.request(&[message_of(key, &body)]).expect("two are a quorum");
        }
        cluster.start(2);
        let mut blocks = 0;
        let mut crash_after = crash_after;
        for _ in 0..4_000 {
            while (0..3).any(|at| cluster.complete_one(at)) {}
            for (from, to, frame) in cluster.collect() {
                blocks += usize::from(frame.header.command() == Command::Block && to == replica(2));
                cluster.deliver(from, to, frame);
                if crash_after == Some(blocks) {
                    // What came before is on its disk.
                    while cluster.complete_one(2) {}
                    cluster.crash(2);
                    cluster.start(2);
                    crash_after = None;
                }
            }
            if cluster.view(2).checkpoint > 0 && cluster.view(2).status == Status::Normal {
                break;
            }
            cluster.advance_clock(Duration::from_millis(1));
        }
        cluster.pass(LONG);
        assert_agree(&cluster);
        blocks
    };
    let all = blocks_until_intact(None);
    assert!(all >= 15, "a state of many blocks: {all}");
    for crash_after in 4..all {
        // The first answer is the offer, and up to eight blocks of the last request may have been in flight.
        let blocks = blocks_until_intact(Some(crash_after));
        assert!(blocks <= all + 2 + 8, "after {crash_after}: {blocks} blocks in all instead of {all}");
    }
}

/// Replica 2 lacks everything and starts to fetch the newest checkpoint, of which the only holder has lost a
/// part. The holder waits for a newer checkpoint, which is made once replica 2 takes the older, intact one.
#[test]
fn h20_a_checkpoint_damaged_on_all_peers_is_abandoned_for_an_older_one() {
    let mut cluster = ready(3, 2);
    cluster.crash(2);
    cluster.pass(Duration::from_millis(100));
    let mut number = 3;
    let mut publish = |cluster: &mut Cluster| {
        let (key, body) = (cluster.key(number), number.to_string().repeat(300));
        number += 1;
        cluster.request(&[message_of(key, &body)]).expect("two are a quorum");
    };
    while cluster.view(0).checkpoint < 40 {
        publish(&mut cluster);
    }
    cluster.pass(LONG);
    let (leads, follows) = if cluster.view(0).is_primary { (0, 1) } else { (1, 0) };
    let older = cluster.io[follows].disk.clone();
    let before = cluster.view(follows).checkpoint;
    while cluster.view(leads).checkpoint == before {
        publish(&mut cluster);
    }
    cluster.pass(LONG);
    cluster.start(2);
    let mut begun = false;
    while !begun {
        while (0..3).any(|at| cluster.complete_one(at)) {}
        for (from, to, frame) in cluster.collect() {
            // Drop the follower's checkpoint reports, which would be held against its disk.
            if !begun && (from, to) != (replica(follows), replica(2)) {
                begun = frame.header.command() == Command::Block && to == replica(2);
                cluster.deliver(from, to, frame);
            }
        }
        cluster.advance_clock(Duration::from_millis(1));
    }
    // The follower never had the newer checkpoint; it has all of the log.
    let layout = cluster.config.layout;
    cluster.crash(leads);
    cluster.crash(follows);
    let newer = cluster.io[follows].disk.clone();
    let log = usize::try_from(layout.slot_offset(0)).unwrap()..usize::try_from(layout.hot_size()).unwrap();
    let root = cluster.root_of(leads);
    let other = |at: &usize| newer[*at..*at + SECTOR] != older[*at..*at + SECTOR] && *at != root;
    let changed = (log.end..newer.len()).step_by(SECTOR).find(other).expect("a checkpoint has many blocks");
    cluster.io[follows].disk = older;
    cluster.io[follows].disk[log.clone()].copy_from_slice(&newer[log]);
    cluster.io[leads].disk[changed + 9] ^= 1;
    cluster.start(leads);
    cluster.start(follows);
    cluster.pass(LONG * 2);
    assert_eq!(cluster.statuses(), [Status::Normal; 3]);
    cluster.register();
    cluster.publish(9_000).expect("served again");
    cluster.pass(LONG);
    assert_agree(&cluster);
}
