//! Tests of a single replica, which has no peer to repair from: it retries a failed read before it reports data
//! as lost.

use std::time::Duration;

use crate::support::cluster::Cluster;
use tigerchat_core::io::{DiskError, DiskOp, Event, Fatal, Token};
use tigerchat_core::offline::Stopped;
use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_ZONE};

const LONG: Duration = Duration::from_secs(3);

/// A replica with ten messages.
fn ready() -> Cluster {
    let mut cluster = Cluster::new(1).with_room();
    for number in 1..=10 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster
}

fn token_of(op: &DiskOp) -> Token {
    let (DiskOp::Read { token, .. }
    | DiskOp::Write { token, .. }
    | DiskOp::Sync { token }
    | DiskOp::Discard { token, .. }) = op;
    *token
}

/// Advances time. `refuses` selects the disk operations that fail.
fn pass(cluster: &mut Cluster, time: Duration, refuses: &mut dyn FnMut(&DiskOp) -> Option<DiskError>) {
    for _ in 0..time.as_millis() {
        while !cluster.io[0].submitted.is_empty() && cluster.io[0].stopped.is_none() {
            let op = cluster.io[0].submitted.remove(0);
            let event = match refuses(&op) {
                Some(error) => Event::Stored { token: token_of(&op), result: Err(error) },
                None => cluster.complete(0, op),
            };
            cluster.turn(0, Some(event));
        }
        cluster.advance_clock(Duration::from_millis(1));
    }
}

#[test]
fn h24_an_entry_is_read_twice_before_it_counts_as_lost() {
    for (times, stopped) in [(1, None), (2, Some(Fatal::LogLost))] {
        let mut cluster = ready();
        let (op, layout) = (cluster.view(0).op - 3, cluster.config.layout);
        let slot = layout.slot_offset(u32::try_from(op % u64::from(layout.wal_slots)).unwrap());
        cluster.crash(0);
        cluster.start(0);
        // Startup first scans the log, then reads it again to execute it.
        let (mut flushed, mut refused) = (false, 0);
        pass(&mut cluster, LONG, &mut |op| {
            flushed |= matches!(op, DiskOp::Sync { .. });
            let hit =
                flushed && refused < times && matches!(op, DiskOp::Read { offset, .. } if *offset == slot);
            refused += usize::from(hit);
            hit.then_some(DiskError::Read)
        });
        assert_eq!((refused, cluster.io[0].stopped), (times, stopped));
        assert!(stopped.is_some() || cluster.primary() == Some(0));
    }
}

#[test]
fn h24_the_intact_part_of_a_damaged_log_is_readable() {
    let mut cluster = ready();
    let (op, layout) = (cluster.view(0).op, cluster.config.layout);
    cluster.crash(0);
    let slot = layout.slot_offset(u32::try_from(op % u64::from(layout.wal_slots)).unwrap());
    cluster.io[0].disk[usize::try_from(slot).unwrap() + SECTOR / 2] ^= 1;
    cluster.start(0);
    cluster.pass(LONG);
    assert_eq!(cluster.io[0].stopped, Some(Fatal::LogLost));
    let reported = Fatal::LogLost.to_string();
    assert!(reported.starts_with("17016 ") && reported.contains("inspect"), "{reported}");
    let disk = cluster.io[0].disk.clone();
    let mut read = |offset: u64, into: &mut [u8]| {
        let from = usize::try_from(offset).unwrap();
        disk.get(from..from + into.len()).is_some_and(|bytes| {
            into.copy_from_slice(bytes);
            true
        })
    };
    let stopped = Stopped::read(&mut read).expect("the rest is whole");
    assert_eq!((stopped.executed(), stopped.head_uncertain), (op - 1, true));
    let missing = stopped.missing(None, &mut read);
    assert_eq!(missing.iter().map(|one| (one.op, one.is_damaged)).collect::<Vec<_>>(), [(op, true)]);
}

/// A replica that cannot write its superblock can enter no view, so it exits. A full disk may recover.
#[test]
fn a_replica_exits_if_superblock_writes_fail_permanently() {
    for (error, stopped) in [(DiskError::Write, Some(Fatal::SuperblockLost)), (DiskError::Full, None)] {
        let mut cluster = ready();
        cluster.crash(0);
        cluster.start(0);
        pass(&mut cluster, 10 * LONG, &mut |op| {
            let DiskOp::Write { offset, .. } = op else { return None };
            (*offset < SUPERBLOCK_ZONE as u64).then_some(error)
        });
        assert_eq!(cluster.io[0].stopped, stopped);
        pass(&mut cluster, LONG, &mut |_| None);
        assert!(stopped.is_some() || cluster.primary() == Some(0));
    }
}
