//! Tests of the offline reader that `inspect` uses on a stopped replica's file.

use std::time::Duration;

use crate::support::cluster::{Cluster, message_of};
use tigerchat_core::io::DiskOp;
use tigerchat_core::offline::{FileBlocks, Stopped, verify};
use tigerchat_core::store::grid::block::{BlockRef, Fault};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::entry::RequestKind;

fn ready(messages: u64) -> Cluster {
    let mut cluster = Cluster::with_slots(3, 16).with_room();
    for number in 1..=messages {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(Duration::from_millis(600));
    cluster
}

/// Reads from a file, which may be truncated.
pub(crate) fn read_from(disk: &[u8]) -> impl FnMut(u64, &mut [u8]) -> bool + '_ {
    |offset, into| {
        let from = usize::try_from(offset).unwrap();
        let Some(bytes) = disk.get(from..from + into.len()) else { return false };
        into.copy_from_slice(bytes);
        true
    }
}

pub(crate) fn bodies(stopped: &Stopped, disk: &[u8]) -> Vec<String> {
    let mut read = read_from(disk);
    let mut blocks = FileBlocks::new(&stopped.superblock.config, &mut read);
    let mut bodies = Vec::new();
    let mut sink = |message: tigerchat_core::wire::chat::MessageEvent<'_>| {
        bodies.push(String::from_utf8(message.body.to_vec()).unwrap());
    };
    let shown = stopped.chat().messages(TenantId(1), "general", &mut blocks, &mut sink);
    assert!(shown.is_ok(), "{shown:?}");
    bodies
}

#[test]
fn a_file_shows_all_messages_and_every_entry_of_its_log() {
    let cluster = ready(120);
    let all: Vec<String> = (1..=120_u32).map(|number| number.to_string()).collect();
    for at in 0..3 {
        let disk = &cluster.io[at].disk;
        let mut read = read_from(disk);
        let stopped = Stopped::read(&mut read).expect("a whole file");
        assert_eq!((stopped.executed(), stopped.head_uncertain), (cluster.view(at).commit, false));
        assert!(stopped.known_commit >= cluster.view(at).checkpoint);
        assert_eq!(bodies(&stopped, disk), all, "replica {at}");
        let mut entries = 0;
        for (header, _, intact) in stopped.log() {
            assert!(intact, "{header:?}");
            let entry = stopped.entry(&header, None, &mut read).expect("it is there");
            assert_eq!(entry.len(), header.size.get() as usize);
            entries += 1;
        }
        assert_eq!(entries, cluster.view(at).op - cluster.view(at).checkpoint);
        let verified = verify(&mut read).expect("a whole file");
        assert!(verified.is_complete && verified.damaged.is_empty());
        assert_eq!(verified.whole, stopped.references().count() as u64);
    }
}

/// A file alone cannot prove that its last entries are committed.
#[test]
fn entries_not_proven_committed_can_be_left_out() {
    let cluster = ready(21);
    for at in 0..3 {
        let disk = &cluster.io[at].disk;
        let intact = Stopped::read(&mut read_from(disk)).expect("a whole file");
        let (proven, left_out) = (intact.proven, intact.executed() - intact.proven);
        assert!((1..=u64::from(cluster.config.pipeline)).contains(&left_out), "{left_out}");
        let mut bodies_proven = bodies(&intact, disk);
        bodies_proven.truncate(bodies_proven.len() - usize::try_from(left_out).unwrap());
        let stopped = intact.until_proven(None, &mut read_from(disk)).expect("it was just read");
        assert_eq!((stopped.executed(), stopped.proven), (proven, proven));
        assert_eq!(bodies(&stopped, disk), bodies_proven);
        // Again, and nothing changes.
        assert_eq!(stopped.until_proven(None, &mut |_, _| false).expect("not read").executed(), proven);
    }
}

#[test]
fn only_unreadable_data_is_missing() {
    let cluster = ready(120);
    let disk = &cluster.io[0].disk;
    let stopped = Stopped::read(&mut read_from(disk)).expect("a whole file");
    let (header, ..) = stopped.log().last().expect("a log");
    assert_eq!(stopped.entry(&header, None, &mut |_, _| false), None);
    let mut other = header;
    other.op = (header.op.get() + 16).into();
    assert_eq!(stopped.entry(&other, None, &mut read_from(disk)), None, "its slot has another entry");
    // One block is damaged, and the file ends before another one.
    let config = &stopped.superblock.config;
    let mut blocks: Vec<_> = stopped.references().copied().collect();
    blocks.sort_unstable();
    let offset = |address| usize::try_from(config.layout.grid().offset_of(address)).unwrap();
    let (first, last) = (blocks[0], blocks[blocks.len() - 1]);
    let mut damaged = disk[..offset(last.address)].to_vec();
    damaged[offset(first.address) + 40] ^= 1;
    let mut read = read_from(&damaged);
    let mut found = FileBlocks::new(config, &mut read);
    let intact: Vec<bool> = blocks.iter().map(|block| found.read(block).is_ok()).collect();
    let expected: Vec<bool> = blocks.iter().map(|block| *block != first && *block != last).collect();
    assert_eq!(intact, expected);
    assert_eq!(found.read(&last).err(), Some(Fault::Damaged));
}

/// Damages one bit, or all, of each entry above the checkpoint, regardless of what follows it.
#[test]
fn h30_a_damaged_entry_is_reported_anywhere_in_the_log_but_a_torn_one_is_not() {
    // The last entry comes after the checkpoint was named.
    let cluster = ready(126);
    let intact = &cluster.io[0].disk;
    let stopped = Stopped::read(&mut read_from(intact)).expect("a whole file");
    let layout = &stopped.superblock.config.layout;
    let slot_bytes = layout.slot_offset(1) - layout.slot_offset(0);
    let log: Vec<u64> = stopped.log().map(|(header, ..)| header.op.get()).collect();
    assert!(log.len() > 3 && stopped.missing(None, &mut read_from(intact)).is_empty(), "{log:?}");
    let damaged = |disk: &[u8]| {
        let mut read = read_from(disk);
        let stopped = Stopped::read(&mut read).expect("its superblock and checkpoint are whole");
        let missing = stopped.missing(None, &mut read);
        missing.iter().filter(|one| one.is_damaged).map(|one| one.op).collect::<Vec<_>>()
    };
    for op in &log {
        let slot = u32::try_from(op % u64::from(layout.wal_slots)).unwrap();
        let at = usize::try_from(layout.slot_offset(slot)).unwrap();
        let mut disk = intact.clone();
        disk[at + 100] ^= 1;
        assert_eq!(damaged(&disk), [*op], "a flipped bit, log {log:?}");
        disk[at..at + usize::try_from(slot_bytes).unwrap()].fill(0);
        // No later entry witnesses that the last one was durable, so its loss looks like a power failure.
        let lost = if Some(op) == log.last() { vec![] } else { vec![*op] };
        assert_eq!(damaged(&disk), lost, "all of it is gone, log {log:?}");
    }
}

/// The blocks of a damaged list are unknown, but the other lists are still verified.
#[test]
fn known_blocks_are_checked_even_if_the_start_of_a_checkpoint_is_damaged() {
    let cluster = ready(120);
    let intact = &cluster.io[0].disk;
    let stopped = Stopped::read(&mut read_from(intact)).expect("a whole file");
    let grid = stopped.superblock.config.layout.grid();
    let at = |block: &BlockRef| usize::try_from(grid.offset_of(block.address)).unwrap() + 40;
    let mut disk = intact.clone();
    stopped.references().for_each(|block| disk[at(block)] ^= 1);
    // At first only the root is known, then the blocks that it references, and so on.
    let mut most_damaged = 0;
    for known in 0.. {
        let verified = verify(&mut read_from(&disk)).expect("its superblock is whole");
        if verified.is_complete {
            break;
        }
        assert_eq!(verified.whole, known);
        most_damaged = most_damaged.max(verified.damaged.len());
        disk[at(&verified.damaged[0])] ^= 1;
    }
    assert!(most_damaged > 2, "{most_damaged} damaged blocks at once");
}

/// The log extends nearly two intervals past its checkpoint, and the superblock marks all of it committed, as
/// in a restored file. Reading it must not make a checkpoint, whose blocks would not exist.
#[test]
fn a_file_whose_log_is_longer_than_an_interval_is_read_as_it_is() {
    let mut cluster = Cluster::with_slots(1, 64).with_room();
    let grid = cluster.config.layout.hot_size();
    let of_a_checkpoint = |op: &DiskOp| match op {
        DiskOp::Write { offset, .. } => *offset >= grid,
        DiskOp::Read { .. } | DiskOp::Sync { .. } | DiskOp::Discard { .. } => false,
    };
    let without_checkpoints = |cluster: &mut Cluster| {
        while let Some(at) = cluster.io[0].submitted.iter().position(|op| !of_a_checkpoint(op)) {
            let op = cluster.io[0].submitted.remove(at);
            let event = cluster.complete(0, op);
            cluster.turn(0, Some(event));
        }
    };
    let mut bodies_sent = Vec::new();
    for number in cluster.view(0).op..62 {
        let mut bytes = Vec::new();
        bodies_sent.push(format!("{number} {}", "long ".repeat(180)));
        message_of(cluster.key(number), &bodies_sent[bodies_sent.len() - 1]).encode(&mut bytes).unwrap();
        cluster.number += 1;
        cluster.post_request(RequestKind::Commands, &bytes);
        let (from, to, frame) = cluster.wire.pop_back().expect("just put there");
        cluster.deliver(from, to, frame);
        without_checkpoints(&mut cluster);
        if cluster.view(0).op == number {
            // The entry waits for the checkpoint until that is seen to be stalled.
            cluster.advance_clock(Duration::from_millis(300));
            without_checkpoints(&mut cluster);
        }
        assert_eq!(cluster.view(0).op, number + 1);
    }
    assert_eq!((cluster.view(0).checkpoint, cluster.view(0).commit), (0, 62));
    let mut disk = cluster.io[0].disk.clone();
    let mut superblock = Superblock::open(&disk).unwrap();
    superblock.commit = 62;
    let zone = superblock.zone();
    disk[..zone.len()].copy_from_slice(&zone);
    let stopped = Stopped::read(&mut read_from(&disk)).expect("a whole file");
    assert_eq!((stopped.executed(), stopped.known_commit), (62, 62));
    assert_eq!(stopped.references().count(), 0, "there is no checkpoint");
    assert_eq!(bodies(&stopped, &disk), bodies_sent);
}
