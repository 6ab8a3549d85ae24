//! Tests of state transfers that go wrong: the source disappears, or the abandoned state is needed again.

use std::time::Duration;

use crate::storage::disk_faults::{assert_agree, isolate, ready, ready_of};
use crate::support::cluster::{Cluster, EDGE, message_of, replica};
use tigerchat_core::io::DiskOp;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::Address;
use tigerchat_core::vsr::diagnostics::marks::Mark;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::frame::Command;

const LONG: Duration = Duration::from_secs(3);

/// Publishes until the log of the primary, replica 0, ends at `op`.
fn publish_to(cluster: &mut Cluster, op: u64) {
    while cluster.view(0).op < op {
        let number = 50_000 + cluster.view(0).op;
        cluster.publish(number).expect("acknowledged");
    }
}

/// Transferred blocks cannot overwrite the state at op 0, which has no blocks. Regression: replicas took that
/// state for lost and requested a checkpoint of op 0, which none has.
#[test]
fn h37_a_transfer_started_at_op_0_keeps_the_initial_state() {
    let mut cluster = ready(3, 2);
    cluster.crash(2);
    for number in 3..=56 {
        let (key, body) = (cluster.key(number), number.to_string().repeat(300));
        cluster.request(&[message_of(key, &body)]).expect("two are a quorum");
    }
    cluster.start(2);
    let mut blocks = 0;
    while blocks < 4 {
        while (0..3).any(|at| cluster.complete_one(at)) {}
        for (from, to, frame) in cluster.collect() {
            blocks += usize::from(frame.header.command() == Command::Block && to == replica(2));
            cluster.deliver(from, to, frame);
        }
        cluster.advance_clock(Duration::from_millis(1));
    }
    while cluster.complete_one(2) {}
    let view = cluster.view(2);
    assert!(view.transferring && !view.state_lost && view.checkpoint == 0, "{view:?}");
    (0..3).for_each(|at| cluster.crash(at));
    cluster.start(2);
    cluster.pass(LONG);
    let view = cluster.view(2);
    assert!(view.transferring && !view.state_lost && view.checkpoint == 0, "{view:?}");
    (0..2).for_each(|at| cluster.start(at));
    cluster.pass(LONG);
    assert_agree(&cluster);
}

/// Only replica 0 has a checkpoint, and its log starts there, so replica 2 requests it. Replica 0 then crashes,
/// before or during the transfer. Replica 1 has the whole log, but can neither commit nor checkpoint without
/// replica 2.
fn transfer_that_loses_its_source(messages: u64, given: usize) {
    let mut cluster = ready(3, messages);
    let (executed, checkpoint) = (messages + 2, messages + 6);
    assert_eq!(cluster.view(2).commit, executed);
    isolate(&mut cluster, 2);
    for number in messages + 1..=messages + 4 {
        cluster.publish(number).expect("two are a quorum");
    }
    cluster.pass(Duration::from_millis(30));
    // The next entry triggers the checkpoint. No other replica learns that this entry is committed.
    cluster.lost = vec![Command::Commit, Command::Ping, Command::Pong];
    cluster.publish(messages + 5).expect("two are a quorum");
    cluster.pass(Duration::from_millis(60));
    let (first, second) = (cluster.view(0), cluster.view(1));
    assert_eq!((first.checkpoint, second.commit, second.op), (checkpoint, checkpoint, checkpoint + 1));
    cluster.crash(0);
    cluster.cut.clear();
    cluster.lost = vec![Command::Prepare, Command::PrepareOk];
    while cluster.primary().is_none() {
        cluster.pass(Duration::from_millis(1));
    }
    cluster.start(0);
    let mut blocks = 0;
    let mut asked = false;
    while !asked || blocks < given {
        while (0..3).any(|at| cluster.complete_one(at)) {}
        for (from, to, frame) in cluster.collect() {
            asked |= (from, frame.header.command()) == (replica(2), Command::RequestBlocks);
            let block = frame.header.command() == Command::Block && to == replica(2);
            blocks += usize::from(block);
            if !block || blocks <= given {
                cluster.deliver(from, to, frame);
            }
        }
        cluster.advance_clock(Duration::from_millis(1));
    }
    cluster.crash(0);
    cluster.lost.clear();
    cluster.pass(LONG * 3);
    cluster.register();
    let (waits, next) = (cluster.replica(2).waits_for(), messages + 6);
    let seq = cluster.publish(next).map(|outcome| outcome.seq);
    assert_eq!(seq, Some(next), "{messages} messages, {given} blocks: {waits}");
    cluster.start(0);
    cluster.pass(LONG);
    assert_agree(&cluster);
}

#[test]
fn h37_a_transfer_falls_back_to_log_repair_when_its_only_source_is_lost() {
    [0, 1, 3].into_iter().for_each(|given| transfer_that_loses_its_source(2, given));
}

/// The same one interval later: replica 2 abandons a checkpoint and the ops after it for the transfer. The
/// checkpoint that replica 1 offers is as old as its own.
#[test]
fn h37_a_replica_without_state_accepts_a_checkpoint_as_old_as_its_own() {
    [0, 1, 3].into_iter().for_each(|given| transfer_that_loses_its_source(10, given));
}

/// Replica 2 is partitioned just when its first checkpoint is due, and keeps that state until a transfer
/// replaces it with one that already has a checkpoint.
#[test]
fn h37_a_pending_checkpoint_is_not_built_from_a_transferred_state() {
    let mut cluster = ready(3, 6);
    assert_eq!((cluster.view(2).commit, cluster.view(2).checkpoint), (8, 0));
    isolate(&mut cluster, 2);
    for number in 7..=45 {
        cluster.publish(number).expect("two are a quorum");
    }
    cluster.cut.clear();
    // It learns that its peers' logs start later before it learns the commit number.
    let (head, checkpoint) = (cluster.view(0).op, cluster.view(0).checkpoint);
    cluster.forge(0, 2, Command::Ping, |frame| {
        (frame.header.op, frame.header.flags) = (head.into(), 1.into());
        (frame.header.a, frame.header.b) = (checkpoint.into(), checkpoint.into());
    });
    cluster.pass(LONG);
    assert!(cluster.view(2).checkpoint > 8);
    cluster.publish(46).expect("acknowledged");
    cluster.pass(LONG);
    assert_agree(&cluster);
}

/// Replica 2 is still in view 0, certain of its head or not, when it transfers a checkpoint of view 1. It must
/// not report that commit number in the older view, where peers may have other entries at the same ops.
#[test]
fn h07_commits_of_a_transferred_newer_view_are_not_announced_in_the_older_one() {
    for uncertain in [false, true] {
        let mut cluster = ready(3, 10);
        isolate(&mut cluster, 2);
        assert_eq!(cluster.transfer_leader(1), None);
        cluster.pass(Duration::from_millis(100));
        for number in 11..=50 {
            cluster.publish(number).expect("two are a quorum");
        }
        let (before, ahead) = (cluster.view(2).commit_max, cluster.view(1));
        assert_eq!((cluster.view(2).view, ahead.view, ahead.checkpoint > before), (0, 1, true));
        cluster.collect();
        cluster.cut.clear();
        if uncertain {
            lose_state_and_head(&mut cluster, 2);
        } else {
            // It learns that its peers' logs start later before it learns of their view.
            cluster.forge(1, 2, Command::Ping, |frame| {
                (frame.header.op, frame.header.flags) = (ahead.op.into(), 1.into());
                (frame.header.a, frame.header.b) = (ahead.checkpoint.into(), ahead.checkpoint.into());
            });
        }
        let mut taken = false;
        for _ in 0..500 {
            cluster.advance_clock(Duration::from_millis(1));
            while (0..3).any(|at| cluster.complete_one(at)) {}
            for (from, to, frame) in cluster.collect() {
                if from == replica(2) && frame.header.view.get() == 0 && to != Address::Edge(EDGE) {
                    let sent = frame.header.commit.get();
                    assert!(
                        sent <= before,
                        "{:?} says {sent}, uncertain: {uncertain}",
                        frame.header.command()
                    );
                }
                cluster.deliver(from, to, frame);
            }
            taken |= cluster.replica(2).marks().has(Mark::TransferDone);
        }
        assert!(taken, "uncertain: {uncertain}");
        cluster.pass(LONG);
        assert_agree(&cluster);
    }
}

/// Makes a replica's checkpoint and the end of its log unreadable at the next start.
fn lose_state_and_head(cluster: &mut Cluster, at: usize) {
    let next = cluster.view(at).op + 1;
    cluster.crash(at);
    let (layout, root) = (cluster.config.layout, cluster.root_of(at));
    let slot = u32::try_from(next % u64::from(layout.wal_slots)).unwrap();
    let slot = usize::try_from(layout.slot_offset(slot)).unwrap();
    let disk = &mut cluster.io[at].disk;
    disk[root + 9] ^= 1;
    disk[slot..slot + SECTOR].fill(0x55);
    cluster.start(at);
    while cluster.complete_one(at) {}
    assert_eq!((cluster.view(at).status, cluster.view(at).state_lost), (Status::RecoveringHead, true));
}

/// Each lost answer is requested again. Old losses are no evidence about what is missing now.
#[test]
fn h20_occasional_lost_answers_do_not_discard_a_valid_state() {
    let mut large = Cluster::with_slots(3, 256);
    large.config.layout.blocks_max = 4_096;
    let mut cluster = ready_of(large.reformatted(), 2);
    cluster.crash(2);
    cluster.pass(Duration::from_millis(100));
    for number in 3..=200 {
        cluster.publish(number).expect("two are a quorum");
    }
    cluster.pass(LONG);
    cluster.start(2);
    let mut answers = 0;
    while cluster.view(2).commit < cluster.view(0).commit {
        cluster.advance_clock(Duration::from_millis(1));
        loop {
            while (0..3).any(|at| cluster.complete_one(at)) {}
            let frames = cluster.collect();
            if frames.is_empty() {
                break;
            }
            for (from, to, frame) in frames {
                answers += u32::from(frame.header.command() == Command::Prepare);
                if frame.header.command() != Command::Prepare || !answers.is_multiple_of(5) {
                    cluster.deliver(from, to, frame);
                }
            }
        }
        assert!(!cluster.replica(2).marks().has(Mark::TransferGivenUp), "at {:?}", cluster.view(2));
        assert!(answers < 2_000, "it does not get on: {:?}", cluster.view(2));
    }
    assert!(answers > 200, "from the log: {answers}");
}

/// A replica has executed up to a due checkpoint and its log is full, so it cannot fetch the next op, which
/// would start the checkpoint. It makes the checkpoint anyway, or transfers the same one from a peer.
#[test]
fn h20_a_full_log_frees_slots_before_the_next_op_executes() {
    let mut cluster = Cluster::with_slots(3, 16);
    cluster.register();
    cluster.open_room();
    let mut number = 0;
    let mut publish_until = |cluster: &mut Cluster, commit: u64| {
        while cluster.view(0).commit < commit {
            number += 1;
            cluster.publish(number).expect("acknowledged");
        }
    };
    publish_until(&mut cluster, 8);
    cluster.pass(Duration::from_millis(50));
    assert_eq!(cluster.view(2).commit, 8);
    for other in [0, 1] {
        cluster.cut.extend([(replica(other), replica(2)), (replica(2), replica(other))]);
    }
    publish_until(&mut cluster, 16);
    cluster.lost = vec![Command::PrepareOk];
    assert_eq!(cluster.publish(1_000), None);
    assert_eq!((cluster.view(1).op, cluster.view(1).checkpoint, cluster.view(2).checkpoint), (17, 8, 0));
    cluster.crash(0);
    (cluster.lost, cluster.cut) = (Vec::new(), Vec::new());
    cluster.pass(Duration::from_secs(3));
    cluster.publish(1_001).expect("two of three serve");
}

/// A restarted peer has its log only from its checkpoint on, while other peers have more.
#[test]
fn h20_one_short_peer_log_does_not_discard_a_valid_state() {
    let mut cluster = ready_of(Cluster::with_slots(3, 64), 2);
    cluster.crash(2);
    cluster.pass(Duration::from_millis(100));
    let mut number = 2;
    while cluster.view(0).checkpoint <= cluster.view(0).commit / 2 {
        number += 1;
        cluster.publish(number).expect("two are a quorum");
    }
    cluster.pass(LONG);
    let primary = cluster.primary().expect("it serves");
    cluster.crash(1 - primary);
    cluster.start(1 - primary);
    cluster.pass(LONG);
    cluster.start(2);
    cluster.pass(LONG);
    assert_eq!(cluster.state(2), cluster.state(primary));
    let marks = cluster.replica(2).marks();
    assert!(!marks.has(Mark::TransferBehind) && !marks.has(Mark::TransferGivenUp));
}

/// A transfer may bring a newer membership than its superblock names, and crash before the next one is written.
#[test]
fn h31_startup_flushes_the_recovered_data_before_it_writes() {
    let mut cluster = ready(3, 10);
    let first = cluster.replica(1).members().clone();
    let id = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
    (11..=50).for_each(|number| assert!(cluster.publish(number).is_some()));
    cluster.pass(LONG);
    cluster.crash(1);
    let superblock = Superblock::open(&cluster.io[1].disk).unwrap();
    let between = Superblock { members: first.clone(), ..superblock };
    cluster.io[1].disk[..SUPERBLOCK_ZONE].copy_from_slice(&between.zone());
    cluster.start(1);
    while !cluster.io[1].submitted.iter().any(|op| matches!(op, DiskOp::Sync { .. })) {
        let writes = cluster.io[1].submitted.iter().filter(|op| matches!(op, DiskOp::Write { .. }));
        assert_eq!(writes.count(), 0);
        assert!(cluster.complete_one(1), "it never flushes");
    }
    cluster.pass(LONG);
    assert!(cluster.replica(1).members().number > first.number);
    assert_agree(&cluster);
}

/// The ops that it needs are still in its peers' logs. That its own log is not in memory yet is no reason for a
/// transfer.
#[test]
fn h20_a_replica_within_reach_of_its_peers_logs_does_no_state_transfer() {
    let mut cluster = ready(3, 1);
    publish_to(&mut cluster, 23);
    cluster.pass(Duration::from_millis(50));
    assert_eq!((cluster.view(2).checkpoint, cluster.view(2).op), (16, 23));
    cluster.crash(2);
    cluster.pass(Duration::from_millis(500));
    publish_to(&mut cluster, 38);
    cluster.start(2);
    cluster.pass(Duration::from_secs(1));
    assert!(!cluster.replica(2).marks().has(Mark::TransferDone));
    assert_agree(&cluster);
}

/// Its log starts with the entry of the transferred checkpoint, which is in none of its slots.
#[test]
fn h27_the_entry_of_a_transferred_checkpoint_is_reported_as_present() {
    let mut cluster = ready(3, 1);
    cluster.crash(2);
    publish_to(&mut cluster, 41);
    cluster.pass(Duration::from_millis(300));
    cluster.lost = vec![Command::Prepare];
    cluster.start(2);
    cluster.pass(Duration::from_millis(300));
    assert_eq!((cluster.view(2).checkpoint, cluster.view(2).op), (40, 40));
    (cluster.missed, cluster.lost) = (Some(Vec::new()), vec![Command::Prepare, Command::DoViewChange]);
    cluster.crash(0);
    cluster.pass(Duration::from_millis(300));
    let sent = cluster.missed.take().expect("wanted");
    let sent = sent.iter().find(|frame| frame.header.op.get() == 40).expect("it votes");
    assert_eq!(sent.body()[..32], [&1_u128.to_le_bytes()[..], &[0; 16]].concat(), "present, and not missing");
}
