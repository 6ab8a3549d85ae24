//! Tests of temporary buffer pool exhaustion: deferred work resumes once there is a buffer, and a primary
//! without buffers is replaced.

use std::time::Duration;

use crate::support::cluster::{Cluster, replica};
use tigerchat_core::io::{DiskError, DiskOp, Event};
use tigerchat_core::pool::Draft;
use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::vsr::view::abdication::Abdication;
use tigerchat_core::wire::frame::Command;

const MOMENT: Duration = Duration::from_millis(200);

fn ready() -> Cluster {
    let mut cluster = Cluster::new(3).with_room();
    cluster.publish(1).expect("acknowledged");
    cluster.pass(MOMENT);
    cluster
}

/// Takes all but `leaves` of a replica's buffers that fit a sector. Small frames still find buffers.
fn take(cluster: &Cluster, at: usize, leaves: usize) -> Vec<Draft> {
    let pool = &cluster.io[at].pool;
    let taken = pool.free(SECTOR) - leaves;
    (0..taken).map(|_| pool.draft(SECTOR).expect("counted")).collect()
}

/// The others commit an entry that a backup, or the primary, could not write. One of them then crashes, and the
/// quorum needs this replica's whole log.
#[test]
fn h19_an_entry_write_without_a_buffer_is_retried() {
    for (at, leaves) in [(0, 1), (1, 0)] {
        let mut cluster = ready();
        let taken = take(&cluster, at, leaves);
        cluster.publish(2);
        drop(taken);
        cluster.pass(MOMENT);
        cluster.crash(2);
        cluster.publish(3);
        cluster.pass(MOMENT);
        let view = cluster.view(0);
        assert_eq!((view.is_primary, view.commit), (true, view.op), "replica {at}: {view:?}");
        assert_eq!(cluster.view(1).op, view.op);
    }
}

/// A new view has entries that a backup lacks. They arrive while it has no buffer to write them.
#[test]
fn h19_a_repair_write_without_a_buffer_is_retried() {
    let mut cluster = ready();
    cluster.cut.extend([(replica(0), replica(2)), (replica(1), replica(2))]);
    (2..=4).for_each(|number| assert!(cluster.publish(number).is_some(), "two are a quorum"));
    cluster.crash(0);
    cluster.cut.clear();
    cluster.lost = vec![Command::Prepare];
    cluster.pass(5 * MOMENT);
    assert_eq!((cluster.primary(), cluster.view(2).status), (Some(1), Status::Normal));
    let taken = take(&cluster, 2, 0);
    cluster.lost.clear();
    cluster.pass(MOMENT);
    assert!(cluster.view(1).commit < cluster.view(1).op, "nothing can be written");
    drop(taken);
    cluster.pass(MOMENT);
    assert_eq!(cluster.view(1).commit, cluster.view(1).op);
}

#[test]
fn h19_a_primary_that_finds_no_buffer_for_an_entry_is_replaced() {
    let mut cluster = ready();
    let taken = take(&cluster, 0, 0);
    assert!(cluster.publish(2).is_none(), "there is no buffer");
    cluster.pass(10 * MOMENT);
    assert!(cluster.primary().is_some_and(|primary| primary != 0), "{:?}", cluster.view(0));
    assert_eq!(cluster.replica(0).abdications()[Abdication::NoProgress as usize], 1);
    cluster.register();
    // The request that was queued there is dropped.
    cluster.number -= 1;
    cluster.publish(3).expect("the others serve");
    drop(taken);
    cluster.pass(10 * MOMENT);
    assert_eq!(cluster.statuses(), [Status::Normal; 3]);
}

/// Fails all pending log writes of a replica.
fn refuse_log(cluster: &mut Cluster, at: usize) {
    let log = SUPERBLOCK_ZONE as u64..cluster.config.layout.hot_size();
    for op in std::mem::take(&mut cluster.io[at].submitted) {
        let DiskOp::Write { token, offset, .. } = op else { panic!("only the log waits: {op:?}") };
        assert!(log.contains(&offset));
        cluster.turn(at, Some(Event::Stored { token, result: Err(DiskError::Write) }));
    }
}

/// The entries are never written again, whether the disk fails them before or after the checkpoint. Regression:
/// a backup leaked all its buffers.
#[test]
fn h19_entries_with_failed_writes_are_released_once_checkpointed() {
    for (late, end) in [(1, 103), (25, 90)] {
        let mut cluster = ready();
        cluster.log_held = vec![1];
        for number in 2..end {
            cluster.publish(number).expect("two are a quorum");
            cluster.pass(Duration::from_millis(20));
            if number % late == 0 {
                refuse_log(&mut cluster, 1);
            }
        }
        refuse_log(&mut cluster, 1);
        cluster.log_held.clear();
        cluster.pass(5 * MOMENT);
        assert!(cluster.view(1).checkpoint > 50);
        let free = [1, 2].map(|at| cluster.io[at].pool.free(1));
        assert_eq!(free[0], free[1], "as where nothing was refused");
    }
}

/// The backups report that they have reached their op limit.
fn report_op_limit(cluster: &mut Cluster) {
    let head = cluster.view(0).op;
    let half = cluster.replica(0).header(head).expect("known").digest().half();
    for backup in [1, 2] {
        cluster.forge(backup, 0, Command::PrepareOk, |frame| {
            (frame.header.op, frame.header.nonce) = (head.into(), u128::from(head).into());
            frame.header.a = u64::try_from(half & u128::from(u64::MAX)).unwrap().into();
            frame.header.b = u64::try_from(half >> 64).unwrap().into();
        });
    }
}

/// Buffers were briefly scarce. The request then waits for a quorum's disks, which would be no faster under
/// another primary.
#[test]
fn h35_a_brief_buffer_shortage_is_not_treated_as_a_full_disk() {
    let mut cluster = ready();
    let taken = take(&cluster, 0, 0);
    assert!(cluster.publish(2).is_none(), "there is no buffer");
    report_op_limit(&mut cluster);
    drop(taken);
    let head = cluster.view(0).op;
    for _ in 0..10 {
        cluster.pass(MOMENT);
        assert_eq!(cluster.view(0).op, head, "held");
        report_op_limit(&mut cluster);
    }
    assert_eq!(cluster.replica(0).abdications()[Abdication::NoProgress as usize], 0);
    cluster.pass(2 * MOMENT);
    assert_eq!((cluster.primary(), cluster.view(0).commit), (Some(0), head + 1), "and then it goes on");
}
