//! Checkpoint work, turn by turn, and its record in the superblock.

use super::*;
use crate::directory::{Steward, testing};

fn made(stored: &mut Stored) -> u64 {
    stored.one.machine.forest_mut().writer().made()
}

fn is_read(waits: Waits) -> bool {
    matches!(waits, Waits::BlockRead { .. })
}

/// An idle replica with a checkpoint in progress, whose work is not paced.
fn quiet_at(op: u64) -> Stored {
    let mut stored = Stored::working_at(op);
    stored.settle();
    pass(&mut stored.one, ms(20));
    stored
}

#[test]
fn h36_checkpoint_work_begins_when_the_next_op_is_known_to_be_committed() {
    let mut one = Stored::at(16).one;
    for (commit, begins, wanted) in [(16, false, 16), (17, true, 17)] {
        one.commit_max = commit;
        one.work(&mut vec![]);
        assert_eq!((one.is_checkpointing(), one.checkpoint_wanted_from()), (begins, wanted));
    }
}

#[test]
fn blocks_are_paced_to_finish_in_seven_eighths_of_the_interval() {
    let mut stored = Stored::working_at(16);
    let expected = stored.one.checkpoint_progress().unwrap().expected();
    for ops in 1..=6 {
        stored.settle();
        // After the scenario's small first entries these count as crowded, so 1/16 is deferred. A step may
        // build two blocks.
        let share = (expected * 16 * ops / 14 - expected) / 16 + 1;
        assert!((share..=share + 1).contains(&made(&mut stored)), "{share} of {expected}");
        stored.execute_next();
    }
}

#[test]
fn an_idle_turn_builds_two_blocks() {
    let mut stored = Stored::working_at(16);
    stored.settle();
    let before = made(&mut stored);
    holds_after(&mut stored.one, ms(20), |one| !submitted_by(|effects| one.work(effects)).is_empty());
    assert_eq!((made(&mut stored) - before, stored.one.blocks.writing), (2, 2));
}

/// Entries not known to be committed earn no work, and the entry that would report their commit does not
/// fit.
#[test]
fn checkpoint_work_is_unpaced_at_the_op_limit() {
    for (head, is_named) in [(31, false), (32, true)] {
        let mut stored = Stored::working_at(16);
        (18..=head).for_each(|op| append(&mut stored.one, &disk::requests_of(op)));
        stored.settle();
        assert_eq!(stored.one.journal.base == 16, is_named);
    }
}

#[test]
fn h37_no_block_is_built_from_a_lost_or_outgoing_state() {
    let works = |stored: &mut Stored| !submitted_by(|effects| stored.one.checkpoint_turn(effects)).is_empty();
    let take_offer = |stored: &mut Stored| transfer::take_offer(stored, &mut Stored::at(33));
    holds_unless(|| Stored::working_at(16), works, &[|stored| lose_state(&mut stored.one), take_offer]);
}

#[test]
fn h35_a_failed_block_write_is_retried_with_the_next_ping() {
    let mut stored = quiet_at(16);
    stored.turn();
    stored.refuse(DiskError::Full);
    for is_named in [false, true] {
        stored.settle();
        assert_eq!(stored.one.journal.base == 16, is_named);
        stored.act(One::on_ping_timer);
    }
}

#[test]
fn a_merge_reads_ahead_and_no_block_twice() {
    let mut stored = quiet_at(48);
    assert!(stored.run_until(is_read));
    let forest = stored.one.machine.forest();
    assert!(forest.ahead().count() > 0 && forest.ahead().all(|block| stored.one.blocks.is_fetched(block)));
    stored.settle();
    let read: Vec<u64> =
        stored.done.iter().filter(|done| is_read(**done)).map(|read| read.token().0).collect();
    assert_eq!(read.iter().collect::<alloc::collections::BTreeSet<_>>().len(), read.len());
}

#[test]
fn h34_work_that_lacks_a_block_requests_a_checkpoint_until_it_is_repaired() {
    for is_given_up in [false, true] {
        let mut stored = quiet_at(48);
        assert!(stored.run_until(is_read));
        stored.refuse(DiskError::Read);
        stored.settle();
        (0..8).for_each(|_| stored.act(One::on_blocks_timer));
        stored.turn();
        assert_eq!((stored.one.sync.is_some(), stored.one.checkpoint_wanted_from()), (true, 48));
        stored.turn();
        stored.complete_all();
        if is_given_up {
            stored.one.forget_checkpoint();
        }
        stored.turn();
        assert_eq!((stored.one.is_checkpointing(), stored.one.checkpoint_wanted_from()), (!is_given_up, 50));
    }
}

#[test]
fn h32_a_checkpoints_superblock_records_the_commit_number_and_the_durable_log() {
    let checkpoint = Stored::at(17).one.superblock.durable().checkpoint;
    for (status, witness) in [(Status::Normal, 19), (Status::ViewChange, 0)] {
        let mut one = replica(1);
        (one.status, one.commit_max) = (status, 18);
        one.writes.reset(19);
        one.record_checkpoint(checkpoint);
        let wanted = one.superblock.wanted();
        assert_eq!((wanted.commit, wanted.witness, wanted.suffix_head()), (18, witness, 16));
    }
}

/// None of the entries is ever written.
#[test]
fn h35_checkpointed_entries_count_as_durable_and_all_but_the_newest_are_released() {
    for (head, kept) in [(20, 13), (30, 17)] {
        let mut stored = Stored::new(replica(1));
        (0..head).for_each(|_| drop(execute(&mut stored.one, &[])));
        stored.idle();
        assert_eq!((cached(&stored.one), stored.one.writes.durable_op()), (Vec::from_iter(kept..=head), 16));
    }
}

#[test]
fn verified_blocks_are_forgotten_once_the_replica_has_caught_up() {
    for (commit, is_held) in [(32, false), (33, true)] {
        let (mut stored, block) = (Stored::working_at(16), BlockRef { address: 999, digest: Digest::ZERO });
        stored.one.blocks.verified.seen(&block);
        stored.one.commit_max = commit;
        stored.idle();
        assert_eq!(stored.one.blocks.verified.has(&block), is_held);
    }
}

#[test]
fn h39_a_state_transfer_starts_a_new_interval() {
    let mut one = Stored::at(15).one;
    assert_eq!(one.op_expected_at(|total| total), 16);
    one.adopt(headers(&one, 32)[32]);
    assert_eq!(one.op_expected_at(|total| total), 48);
}

#[test]
fn h26_superblocks_are_consecutive_and_written_in_the_requesting_turn() {
    let mut stored = Stored::new(replica(1));
    let before = stored.one.superblock.durable().clone();
    leave_view(&mut stored.one);
    stored.act(One::work);
    stored.complete_all();
    let after = Superblock::open(&stored.file).unwrap();
    assert_eq!((after.parent, after.sequence), (before.digest(), before.sequence + 1));
    stored.one.superblock.change(|superblock| superblock.view = 1);
    assert!(stored.one.superblock.is_settled(), "that is no change");
}

#[test]
fn h26_a_pair_with_one_failed_write_is_not_durable() {
    let mut stored = Stored::new(replica(1));
    leave_view(&mut stored.one);
    stored.turn();
    stored.refuse(DiskError::Write);
    assert!(stored.one.superblock.retry());
    stored.settle();
    assert_eq!(stored.one.superblock.durable().view, 0);
}

/// A primary whose grid is full of blocks that nothing references.
fn full() -> One {
    let mut stored = Stored::at(16);
    let free = &mut stored.one.machine.forest_mut().writer().free;
    (60..=1_024).for_each(|address| assert!(free.take_at(address)));
    stored.execute_through(17);
    stored.one.view = 1;
    stored.one
}

#[test]
fn h35_a_full_grid_checks_once_a_second_whether_entries_would_free_space() {
    let mut one = full();
    let makes_entry = |one: &mut One| {
        one.on_heartbeat(&mut vec![]);
        one.pipeline.pop(usize::MAX).is_some()
    };
    assert!(one.machine.forest().is_full() && !makes_entry(&mut one));
    (60..=1_024).for_each(|address| one.machine.forest_mut().writer().free.release(address));
    holds_after(&mut one, ms(1_000), makes_entry);
    assert_eq!((makes_entry(&mut one), timer(&one, Timer::Freeing)), (true, Some(ms(2))));
}

#[test]
fn h35_a_full_shard_admits_edges_although_it_lacks_its_ranges() {
    let admits_edges = |mut one: One| {
        let mut directory = testing::with_ready_tenant();
        testing::restart_empty(&mut directory, one.config.shard);
        Steward::default().tick(one.now, &directory, &mut one, &mut vec![], &mut vec![]);
        one.sole_client.is_none()
    };
    assert!(!admits_edges(Stored::at(16).one));
    assert!(admits_edges(full()));
}

/// Executes six intervals of 128 ops, with `messages` long messages per op. For each op during a
/// checkpoint, returns the blocks read, the blocks written and the checkpoint's expected effort.
fn efforts(messages: impl Fn(u64) -> u8) -> Vec<(u64, u64, u64)> {
    let mut config = config(1);
    (config.layout.wal_slots, config.layout.blocks_max, config.limits.fan_out) = (256, 4_096, 4);
    let mut stored =
        Stored::new(normal_on(Superblock::born(config, voters(3)), StartOptions::with_seed([7; 32])));
    let mut efforts = Vec::new();
    for op in 1..6 * 128 {
        let number = stored.one.sessions.of_client(EDGE.0).map_or(0, |session| session.number) + 1;
        let commands: Vec<u8> =
            (0..messages(op % 128)).flat_map(|nth| disk::publish(op, nth, 1_000)).collect();
        let requests = match op {
            1 | 2 => disk::requests_of(op),
            _ if commands.is_empty() => commands,
            _ => request(RequestKind::Commands, 1, number, &commands),
        };
        execute(&mut stored.one, &requests);
        stored.act(|one, effects| one.write_entry(op, effects));
        let expected = stored.one.checkpoint_progress().map(|work| work.expected());
        stored.settle();
        assert!(stored.one.soft_op_limit() > op, "work that keeps pace holds nothing back: {op}");
        assert!(op % 128 != 127 || !stored.one.is_checkpointing(), "nothing is left over: {op}");
        let done = core::mem::take(&mut stored.done);
        let read = done.iter().filter(|done| is_read(**done)).count() as u64;
        let written = done.iter().filter(|done| matches!(done, Waits::BlockWritten { .. })).count() as u64;
        efforts.extend(expected.map(|expected| (read, written, expected)));
    }
    efforts
}

#[test]
fn a_merge_reads_its_share_with_each_op() {
    // Only the first ops of each interval have messages, so there is less work than ops.
    let efforts = efforts(|op| u8::from(op < 24));
    let reads: Vec<_> = efforts.iter().filter(|(read, ..)| *read > 0).collect();
    assert!(reads.len() > 3, "{reads:?}");
    assert!(reads.iter().all(|(read, written, _)| (*read, *written) == (1, 0)), "{reads:?}");
}

/// As when slow commits produce large batches.
#[test]
fn entries_that_grow_mid_interval_get_no_more_than_their_share_of_work() {
    for (read, written, expected) in efforts(|op| if (40..56).contains(&op) { 6 } else { 0 }) {
        // The last step may build two more blocks.
        assert!(read + written <= expected.div_ceil(112) + 2, "{read} and {written} of {expected}");
    }
}

#[test]
fn h35_each_pair_of_copies_is_tried_a_hundred_times() {
    let mut stored = Stored::new(replica(1));
    leave_view(&mut stored.one);
    stored.run_until(|next| next == Waits::SuperblockWritten { copy: 2 });
    let given_up = (1..200).find(|_| {
        stored.turn();
        stored.refuse(DiskError::Write);
        stored.complete();
        !stored.one.superblock.retry()
    });
    assert_eq!(given_up, Some(100));
}
