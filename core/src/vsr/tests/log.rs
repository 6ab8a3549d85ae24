//! The log and the disk: accepting, writing, reading and requesting entries.

use super::*;
use crate::store::grid::block::BLOCK_HEADER;
use crate::vsr::checkpoint::block_io::Purpose;
use crate::vsr::log::journal::Traces;
use crate::wire::flags::prepare::ANSWER;

#[test]
fn a_foreign_entry_in_a_valid_frame_is_rejected() {
    let mut one = replica(1);
    let ours = headers(&one, 1)[1];
    for other in [
        EntryHeader { cluster: 2.into(), ..ours },
        EntryHeader { shard: 2.into(), ..ours },
        EntryHeader { view: 1.into(), ..ours },
    ] {
        prepare(&mut one, &other);
        assert_eq!(one.journal.head, 0, "{other:?}");
    }
    prepare(&mut one, &ours);
    assert_eq!(one.journal.head, 1);
}

#[test]
fn h36_no_entry_is_accepted_while_a_checkpoint_is_requested() {
    let mut one = replica(1);
    one.start_sync(IDS[0], &mut Effects::new());
    let next = headers(&one, 1)[1];
    prepare(&mut one, &next);
    assert_eq!(one.journal.head, 0);
}

#[test]
fn a_replacement_entry_is_written_after_the_write_in_flight() {
    let mut one = replica(1);
    let first = headers(&one, 1)[1];
    assert_eq!(submitted(&prepare(&mut one, &first)), [Waits::SlotWritten { slot: 1 }]);
    let second = EntryHeader { timestamp: 9.into(), ..first };
    one.journal.install(&[second], 0);
    assert_eq!(submitted(&prepare(&mut one, &second)), []);
    one.on_slot_written(1, true);
    assert_eq!(one.journal.durable_through(0), 0);
    assert_eq!(
        submitted(&effects_of(|effects| one.write_pending_entries(effects))),
        [Waits::SlotWritten { slot: 1 }]
    );
}

/// A read's completion carries only the address.
#[test]
fn one_address_is_read_once_at_a_time() {
    let mut one = replica(1);
    let reads = [(3, 1), (3, 2), (4, 2)].map(|(address, content)| {
        let block = BlockRef { address, digest: Digest([content; 32]) };
        effects_of(|effects| one.fetch(block, Purpose::Page, effects)).len()
    });
    assert_eq!(reads, [1, 0, 1]);
}

#[test]
fn h37_a_block_is_no_longer_verified_once_an_overwrite_starts() {
    let mut one = replica(1);
    // A header alone, with its size and its address.
    let mut empty = [0; BLOCK_HEADER];
    (empty[0], empty[8]) = (BLOCK_HEADER as u8, 3);
    let [old, new] = [1, 2].map(|content| BlockRef { address: 3, digest: Digest([content; 32]) });
    one.blocks.verified.seen(&old);
    let waits = |address| Waits::BlockTransferred { address };
    assert!(one.write_block(&new, &empty, waits, &mut Effects::new()));
    assert!(!one.blocks.verified.has(&old) && !one.blocks.verified.has(&new));
}

#[test]
fn h14_an_entry_moves_the_head_only_if_its_sender_is_normal() {
    let mut one = replica(1);
    let frame = carrying(&one, headers(&one, 1)[1].as_bytes(), frame!(one, Prepare, op = 1, flags = ANSWER));
    one.on_prepare(IDS[0], &frame, &mut vec![]);
    assert_eq!(one.journal.head, 0);
}

#[test]
fn a_duplicate_entry_is_acknowledged_again_unless_it_is_a_repair() {
    for (flags, again) in [(0, true), (ANSWER, false)] {
        let mut one = replica(1);
        have_log(&mut one, 1);
        turn(&mut one);
        let frame =
            carrying(&one, headers(&one, 1)[1].as_bytes(), frame!(one, Prepare, op = 1, flags = flags));
        one.on_prepare(IDS[0], &frame, &mut vec![]);
        assert_eq!(sends(&turn(&mut one), Command::PrepareOk), again);
    }
}

#[test]
fn the_reorder_buffer_keeps_the_lowest_ops_and_the_gap_is_requested() {
    let mut one = replica(1);
    let log = headers(&one, 10);
    for op in (2..=10).rev() {
        prepare(&mut one, &log[op]);
    }
    assert_eq!(commands_of(|effects| one.repair_turn(effects)), [(0, Command::RequestPrepare)]);
    prepare(&mut one, &log[1]);
    assert_eq!(one.journal.head, 9, "it holds a repair's answers, which are more than a pipeline");
    assert!(one.reorder_buffer.insert(log[5].op.get(), message(&one, &log[5])));
    one.accept_early(&mut vec![]);
    assert_eq!(one.reorder_buffer.len(), 0, "entries at or below the head hold no buffer");
}

#[test]
fn repairs_are_accepted_up_to_two_pipelines_ahead() {
    for (status, last) in [(Status::Normal, 8), (Status::ViewChange, 11)] {
        let mut one = replica(1);
        know_log(&mut one, 12);
        one.status = status;
        one.writes.reset(3);
        for header in &headers(&one, 12)[4..] {
            prepare(&mut one, header);
        }
        assert_eq!(cached(&one), Vec::from_iter(4..=last));
    }
}

/// An entry whose write failed stays cached until a checkpoint covers it.
#[test]
fn after_its_write_an_entry_stays_in_memory_if_it_is_near_the_commit_number() {
    for (written, base, kept) in [(true, 0, 5..=20), (false, 2, 3..=24), (false, 10, 5..=24)] {
        let mut one = replica(1);
        know_log(&mut one, 24);
        skip_to(&mut one, 12);
        one.journal.base = base;
        for op in 1..=24 {
            cache(&mut one, op);
            one.write_entry(op, &mut vec![]);
            one.on_slot_written(op as u32, written);
        }
        assert_eq!(cached(&one), Vec::from_iter(kept));
        assert_eq!(one.journal.at(1).traces.sectors, 1, "even a failed write may leave data");
    }
}

#[test]
fn h35_a_failed_entry_write_is_retried_with_the_next_ping() {
    let mut stored = Stored::new(replica(1));
    stored.execute_next();
    stored.refuse(DiskError::Full);
    assert!(stored.one.is_own_disk_full());
    assert_eq!(submitted(&turn(&mut stored.one)), []);
    stored.act(One::on_ping_timer);
    assert_eq!(submitted(&turn(&mut stored.one)), [Waits::SlotWritten { slot: 1 }]);
}

#[test]
fn h04_a_durable_entry_counts_only_if_the_headers_link_to_it() {
    for (low, durable) in [(1, 3), (2, 0)] {
        let mut one = replica(1);
        have_log(&mut one, 3);
        one.writes.reset(0);
        one.journal.low = low;
        one.advance_durable(&mut vec![]);
        assert_eq!((one.writes.durable_op(), one.header(low - 1)), (durable, None));
    }
}

#[test]
fn h04_a_deferred_acknowledgement_covers_only_durable_entries() {
    let mut one = replica(1);
    know_log(&mut one, 3);
    make_durable(&mut one, 1);
    one.timers.set(Timer::Resend, one.now.mono);

    let headers = sent_by(|effects| one.advance_durable(effects));
    let sent = Vec::from_iter(headers.iter().map(|header| (header.command(), header.op.get())));
    assert_eq!(sent, [(Command::PrepareOk, 1)]);
}

#[test]
fn h07_only_the_primary_has_a_heartbeat() {
    for (from, commit) in [(0, 1), (2, 0)] {
        let mut one = replica(1);
        one.on_commit(IDS[from], &frame!(one, Commit, commit = 1), &mut vec![]);
        assert_eq!(one.commit_max, commit);
    }
}

#[test]
fn h36_the_log_has_slots_for_one_wrap_after_the_checkpoint() {
    let mut one = replica(1);
    one.journal.base = 16;
    let ops = [16, 17, 48, 49];
    assert_eq!(ops.map(|op| one.journal.has_place(op)), [false, true, true, false]);
    assert_eq!(ops.map(|op| one.journal.has_slot_for(op)), [false, true, true, false]);
}

#[test]
fn h14_a_header_that_closes_a_gap_relinks_lower_entries_of_the_same_log() {
    for (timestamp, low) in [(0, 0), (9, 2)] {
        let mut one = replica(1);
        let log = headers(&one, 3);
        let ours = EntryHeader { timestamp: timestamp.into(), ..log[1] };
        one.journal.append(ours, ours.digest());
        one.journal.install(&[log[3]], 1);
        assert!(!one.journal.extend_down(EntryHeader { timestamp: 9.into(), ..log[2] }));
        assert!(one.journal.extend_down(log[2]));
        assert_eq!(one.journal.low, low);
    }
}

#[test]
fn h06_a_suffix_keeps_the_entries_that_it_names_or_links_to() {
    for (ops, kept) in [(&[4][..], &[1, 2, 3][..]), (&[3, 2], &[1, 2, 3]), (&[2], &[1, 2])] {
        let mut one = replica(1);
        know_log(&mut one, 3);
        (1..=3).for_each(|op| cache(&mut one, op));
        let log = headers(&one, 4);
        one.journal.install(&ops.iter().map(|op| log[*op]).collect::<Vec<_>>(), 0);
        assert_eq!((one.journal.low, &cached(&one)[..]), (0, kept));
    }
}

#[test]
fn h06_the_log_spans_at_most_a_wrap_and_stops_at_a_checkpoint_without_a_header() {
    let mut one = replica(1);
    let log = headers(&one, 32);
    know_log(&mut one, 31);
    one.journal.install(&[log[32]], 0);
    assert_eq!(one.journal.low, 1);
    let mut one = replica(1);
    one.journal.base = 16;
    one.journal.install(&[log[17], log[16], log[15]], 16);
    assert_eq!((one.journal.low, one.header(16)), (17, None));
}

/// Ops 0 to 9, of which two fill an interval.
fn large_headers(one: &One) -> Vec<EntryHeader> {
    let mut log = headers(one, 9);
    for op in 1..=9 {
        log[op].size.set(one.config.layout.interval_bytes() as u32 / 2);
        log[op].parent = log[op - 1].digest();
    }
    log
}

#[test]
fn h36_intervals_are_recounted_after_a_transferred_checkpoint() {
    let mut one = replica(1);
    let log = large_headers(&one);
    one.journal.install(&log[5..].iter().rev().copied().collect::<Vec<_>>(), 0);
    one.journal.restart_at(&log[4]);
    assert_eq!(one.journal.op_limit(), 8, "two entries are an interval, to the byte");
}

#[test]
fn entries_covered_by_a_transferred_checkpoint_are_released() {
    let mut one = replica(1);
    (0..3).for_each(|_| append(&mut one, &[]));
    one.journal.restart_at(&one.header(2).unwrap());
    assert_eq!(cached(&one), [3]);
}

#[test]
fn h41_blank_slots_hold_no_erased_data() {
    let mut one = replica(1);
    one.journal.at_mut(5).traces = Traces::seen(1, 5);
    assert_eq!(one.journal.cleared(), 4);
}

#[test]
fn h06_a_truncated_or_replaced_entry_is_dropped_from_every_buffer() {
    let mut one = replica(1);
    (0..3).for_each(|_| append(&mut one, &[]));
    let other = headers(&one, 9);
    one.journal.install(&[other[9]], 3);
    one.journal.install(&[other[3], other[2]], 1);
    assert_eq!(cached(&one), [1]);
}

#[test]
fn h36_earlier_interval_ends_are_kept_for_peers_with_older_checkpoints() {
    let mut one = replica(0);
    for header in &large_headers(&one)[1..] {
        one.journal.base = one.journal.head / 2 * 2;
        one.journal.append(*header, header.digest());
    }
    assert_eq!([0, 2, 4].map(|checkpoint| one.journal.op_limit_after(checkpoint)), [4, 6, 8]);
}

#[test]
fn h16_an_entry_commits_exactly_when_its_quorum_is_complete() {
    for many in [3, 5, 7] {
        let mut one = one_of(voters(many), 0);
        have_log(&mut one, 1);
        one.advance_durable(&mut vec![]);
        for backup in 1..=many / 2 {
            assert_eq!(one.commit_max, 0, "{backup} of {many} have it");
            acknowledge(&mut one, ReplicaId(backup.into()), 1);
        }
        assert_eq!(one.commit_max, 1, "of {many}");
    }
}

#[test]
fn h36_nothing_is_acknowledged_while_the_state_is_lost_or_being_replaced() {
    let acknowledges = |one: &mut One| {
        have_log(one, 1);
        sends(&effects_of(|effects| one.advance_durable(effects)), Command::PrepareOk)
    };
    holds_unless(|| replica(1), acknowledges, &[lose_state, ask_for_state]);
}

#[test]
fn a_truncated_entry_returns_its_buffer() {
    let mut one = replica(1);
    know_log(&mut one, 3);
    let free = one.pool.free(ENTRY_HEADER);
    cache(&mut one, 3);
    assert_eq!(one.pool.free(ENTRY_HEADER), free - 1);

    one.journal.install(&[one.header(2).unwrap()], 0);
    assert_eq!(one.pool.free(ENTRY_HEADER), free);
}
