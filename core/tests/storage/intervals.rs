//! Tests of checkpoint intervals, which end by op count or by bytes, whichever comes first
//! (`docs/internals/storage/checkpoints.md`).

use std::time::Duration;

use crate::support::cluster::{Cluster, message_of};
use tigerchat_core::offline::Stopped;
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::wire::chat::Command as ChatCommand;
use tigerchat_core::wire::entry::Digest;

const SLOTS: u32 = 16;

fn ready() -> Cluster {
    Cluster::with_slots(3, SLOTS).with_room()
}

/// Submits an entry so large that six fill an interval of eight ops. Returns whether it was answered in time.
fn try_publish_large(cluster: &mut Cluster, number: u64) -> bool {
    let body = "long ".repeat(190);
    let commands: Vec<ChatCommand<'_>> =
        (0..6).map(|one| message_of(cluster.key(number * 6 + one), &body)).collect();
    let mut outcomes = cluster.request(&commands);
    for _ in 0..3 {
        cluster.pass(Duration::from_millis(50));
        outcomes = outcomes.or_else(|| {
            cluster.pass(Duration::from_millis(400));
            cluster.again(&commands)
        });
    }
    outcomes.is_some_and(|outcomes| outcomes.iter().all(|outcome| outcome.error.is_none()))
}

fn publish_large(cluster: &mut Cluster, number: u64) {
    assert!(try_publish_large(cluster, number));
}

fn checkpoint(cluster: &Cluster, at: usize) -> (u64, Digest) {
    let view = cluster.view(at);
    (view.checkpoint, view.checkpoint_digest)
}

/// One replica restarts after each entry. It recounts the interval's bytes and ends it at the same op.
#[test]
fn h39_a_restart_does_not_move_the_end_of_an_interval() {
    let mut cluster = ready();
    let mut ended = Vec::new();
    for number in 0..40 {
        publish_large(&mut cluster, number);
        cluster.crash(2);
        cluster.start(2);
        cluster.pass(Duration::from_millis(400));
        cluster.ping();
        let (op, digest) = checkpoint(&cluster, 0);
        assert_eq!([1, 2].map(|at| checkpoint(&cluster, at)), [(op, digest); 2]);
        if ended.last() != Some(&op) {
            ended.push(op);
        }
    }
    let by_bytes = ended.windows(2).filter(|pair| pair[1] - pair[0] < u64::from(SLOTS / 2)).count();
    assert!(by_bytes >= 5, "{ended:?}");
}

/// A replica that acknowledges an op after an interval's end must have the second-to-last checkpoint, because
/// the next one overwrites the blocks that it released. Replica 1 cannot write blocks, and its log holds far
/// more than two intervals.
#[test]
fn h36_nothing_is_acknowledged_beyond_the_op_limit() {
    let mut cluster = ready();
    cluster.crash(2);
    cluster.blocks_held = vec![1];
    let (held, _) = checkpoint(&cluster, 1);
    let published =
        (0..u64::from(SLOTS)).take_while(|number| try_publish_large(&mut cluster, *number)).count() as u64;
    let (made, _) = checkpoint(&cluster, 0);
    assert_eq!(checkpoint(&cluster, 1).0, held);
    assert!((held + 1..held + 8).contains(&made), "the first interval ends by bytes: {made}");
    let committed = cluster.view(0).commit;
    assert_eq!(committed, made + 6, "answered: {published}");

    cluster.blocks_held.clear();
    cluster.pass(Duration::from_millis(400));
    publish_large(&mut cluster, published + 1);
    assert!(checkpoint(&cluster, 1).0 > held);
}

/// Small entries end an interval by their number.
#[test]
fn an_interval_has_no_more_ops_than_half_the_log() {
    let mut cluster = ready();
    for number in 1..=20 {
        cluster.publish(number).expect("acknowledged");
        cluster.pass(Duration::from_millis(50));
        assert_eq!(checkpoint(&cluster, 0).0, cluster.view(0).commit.saturating_sub(1) / 8 * 8);
    }
}

/// A file's log may extend beyond the second interval end. The state there depends on a checkpoint whose blocks
/// do not exist, so an offline reader stops before it and shows no invented history.
#[test]
fn a_stopped_file_is_executed_to_the_second_end_of_an_interval() {
    let mut cluster = ready();
    let first = cluster.io[1].disk[..SUPERBLOCK_ZONE].to_vec();
    let mut ends = vec![0];
    for number in 0..13 {
        publish_large(&mut cluster, number);
        let (op, _) = checkpoint(&cluster, 1);
        if ends.last() != Some(&op) {
            ends.push(op);
        }
    }
    assert!(ends.len() >= 3 && cluster.view(1).op <= u64::from(SLOTS), "{ends:?}");
    // As if no checkpoint had been named since.
    let mut disk = cluster.io[1].disk.clone();
    disk[..SUPERBLOCK_ZONE].copy_from_slice(&first);
    let mut read = |offset: u64, into: &mut [u8]| {
        let from = usize::try_from(offset).unwrap();
        disk.get(from..from + into.len()).map(|bytes| into.copy_from_slice(bytes)).is_some()
    };
    let stopped = Stopped::read(&mut read).expect("a whole file");
    assert_eq!(stopped.executed(), ends[2]);
    assert_eq!(stopped.log().count() as u64, cluster.view(1).op, "the rest is shown as entries");
}
