//! Tests of divergence detection by comparing checkpoints (`core/src/vsr/checkpoint/divergence.rs`).

use std::time::Duration;

use crate::support::cluster::{Cluster, replica};
use tigerchat_core::io::Fatal;
use tigerchat_core::vsr::diagnostics::marks::Mark;
use tigerchat_core::wire::frame::Command;

const SLOTS: u32 = 16;

/// A cluster, and the op of the checkpoint that all its replicas have made.
fn ready(replicas: u8) -> (Cluster, u64) {
    let mut cluster = Cluster::with_slots(replicas, SLOTS).with_room();
    (1..=10).for_each(|number| assert!(cluster.publish(number).is_some()));
    cluster.pass(Duration::from_millis(400));
    let op = cluster.view(0).checkpoint;
    assert!(op > 0 && (0..replicas.into()).all(|at| cluster.view(at).checkpoint == op));
    (cluster, op)
}

/// Replica `from` reports a different state after `op`.
fn differs(cluster: &mut Cluster, from: usize, op: u64, root: u128) {
    cluster.forge(from, 2, Command::Checkpoint, |frame| {
        frame.header.op = op.into();
        frame.header.nonce = root.into();
    });
}

#[test]
fn h39_a_replica_that_diverges_from_the_majority_exits() {
    let (mut cluster, op) = ready(3);
    differs(&mut cluster, 0, op, 7);
    assert_eq!(cluster.io[2].stopped, None, "one against one: nobody knows who is right");
    differs(&mut cluster, 1, op, 8);
    assert_eq!(cluster.io[2].stopped, None, "three states, and no majority");
    differs(&mut cluster, 1, op, 7);
    assert_eq!(cluster.io[2].stopped, Some(Fatal::StateDiffers));
    assert!(Fatal::StateDiffers.to_string().contains("17018 state_differs"));
}

/// Replicas that are ahead may report a checkpoint before this one reaches it.
#[test]
fn h39_peer_digests_of_a_later_op_are_compared_on_reaching_it() {
    let (mut cluster, op) = ready(3);
    let next = op + u64::from(SLOTS / 2);
    [0, 1].iter().for_each(|from| differs(&mut cluster, *from, next, 7));
    assert_eq!(cluster.io[2].stopped, None);
    // Suppress the others' real reports.
    cluster.lost.push(Command::Checkpoint);
    for number in 11..=20 {
        cluster.publish(number);
    }
    cluster.pass(Duration::from_millis(400));
    assert_eq!(cluster.io[2].stopped, Some(Fatal::StateDiffers));
}

/// Five replicas, of which the other four do not all agree either.
#[test]
fn h39_the_majority_decides_among_several_differing_states() {
    let (mut cluster, op) = ready(5);
    let next = op + u64::from(SLOTS / 2);
    [(0, 9), (1, 7), (3, 7), (4, 7)]
        .iter()
        .for_each(|(from, root)| differs(&mut cluster, *from, next, *root));
    cluster.lost.push(Command::Checkpoint);
    for number in 11..=20 {
        cluster.publish(number);
    }
    cluster.pass(Duration::from_millis(400));
    assert_eq!(cluster.io[2].stopped, Some(Fatal::StateDiffers));
}

/// A diverged replica learns of it from the answers to its own report.
#[test]
fn h39_a_peer_that_reports_another_state_is_answered_once() {
    let (mut cluster, op) = ready(3);
    cluster.collect();
    differs(&mut cluster, 0, op, 7);
    let answers = |cluster: &mut Cluster| {
        let mut sent = cluster.collect();
        sent.retain(|(from, _, frame)| *from == replica(2) && frame.header.command() == Command::Checkpoint);
        sent
    };
    let sent = answers(&mut cluster);
    assert_eq!(sent.len(), 1);
    let (_, to, frame) = &sent[0];
    assert_eq!((*to, frame.header.op.get(), frame.header.flags.get()), (replica(0), op, 1));
    cluster.forge(0, 2, Command::Checkpoint, |frame| {
        (frame.header.op, frame.header.nonce, frame.header.flags) = (op.into(), 7.into(), 1.into());
    });
    assert!(answers(&mut cluster).is_empty(), "an answer is not answered");
}

#[test]
fn equal_state_digests_have_no_effect() {
    let (mut cluster, _) = ready(3);
    cluster.crash(2);
    cluster.start(2);
    (11..=40).for_each(|number| assert!(cluster.publish(number).is_some()));
    cluster.pass(Duration::from_millis(400));
    for at in 0..3 {
        assert_eq!(cluster.io[at].stopped, None);
        assert!(!cluster.replica(at).marks().has(Mark::StateDiffers));
    }
    (cluster.missed, cluster.lost) = (Some(Vec::new()), vec![Command::Checkpoint]);
    (41..=48).for_each(|number| assert!(cluster.publish(number).is_some()));
    cluster.pass(Duration::from_millis(400));
    let reported = cluster.missed.take().expect("wanted");
    let mut sent: Vec<_> =
        reported.iter().map(|frame| (frame.header.op.get(), frame.header.nonce.get())).collect();
    assert_eq!(sent.len(), 6, "each tells both others of one checkpoint");
    sent.dedup();
    assert_eq!(sent.len(), 1, "of the same");
}

#[test]
fn h39_half_of_the_voters_is_no_majority() {
    let (mut cluster, op) = ready(4);
    [0, 1].iter().for_each(|from| differs(&mut cluster, *from, op, 7));
    assert_eq!(cluster.io[2].stopped, None, "two against two");
    differs(&mut cluster, 3, op, 7);
    assert_eq!(cluster.io[2].stopped, Some(Fatal::StateDiffers));
}
