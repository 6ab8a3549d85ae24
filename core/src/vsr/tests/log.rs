//! The log and the disk: what is taken in, written, read and asked for.

use super::*;
use crate::io::DiskOp;
use crate::store::grid::block::{BLOCK_HEADER, BlockRef};
use crate::vsr::blocks::Purpose;
use crate::vsr::normal::OF_THE_VIEW;
use crate::vsr::tokens::Waits;

/// The primary sends an entry.
fn prepare(one: &mut One, header: &EntryHeader) -> Effects {
    let mut frame = one.frame(Command::Prepare);
    (frame.header.op, frame.header.flags) = (header.op, OF_THE_VIEW.into());
    frame.payload = Some(message(one, header));
    effects_of(|effects| one.on_prepare(IDS[0], &frame, effects))
}

fn written(effects: &Effects) -> Vec<Waits> {
    let write = |effect: &Effect| match effect {
        Effect::Disk(DiskOp::Write { token, .. }) => Some(Waits::of(*token)),
        _ => None,
    };
    effects.iter().filter_map(write).collect()
}

#[test]
fn an_entry_of_another_cluster_shard_or_view_is_not_taken_though_its_frame_is_ours() {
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
fn h36_no_entry_is_taken_while_a_state_is_asked_for() {
    let mut one = replica(1);
    one.start_sync(IDS[0], &mut Effects::new());
    let next = headers(&one, 1)[1];
    prepare(&mut one, &next);
    assert_eq!(one.journal.head, 0);
}

#[test]
fn an_entry_that_replaces_one_on_its_way_to_the_disk_is_written_after_it() {
    let mut one = replica(1);
    let first = headers(&one, 1)[1];
    assert_eq!(written(&prepare(&mut one, &first)), [Waits::SlotWritten { slot: 1 }]);
    let second = EntryHeader { timestamp: 9.into(), ..first };
    one.journal.install(&[second], 0);
    assert_eq!(written(&prepare(&mut one, &second)), []);
    one.on_slot_written(1, true);
    assert_eq!(one.journal.durable_through(0), 0);
    assert_eq!(
        written(&effects_of(|effects| one.write_what_waits(effects))),
        [Waits::SlotWritten { slot: 1 }]
    );
}

#[test]
fn h14_headers_are_asked_for_from_right_below_those_that_are_known() {
    let mut one = replica(1);
    let log = headers(&one, 9);
    one.journal.install(&[log[9], log[8]], 0);
    let asked = frames_of(|effects| one.repair_turn(effects))[0].1.header;
    assert_eq!((asked.command(), asked.op.get(), asked.a.get()), (Command::RequestHeaders, 7, 1));
}

#[test]
fn who_is_offered_no_state_between_views_looks_for_its_primary_again() {
    for is_between in [false, true] {
        let mut one = replica(2);
        if is_between {
            one.enter_view_change(1);
        }
        one.start_sync(IDS[0], &mut Effects::new());
        let said = said_by(|effects| (0..8).for_each(|_| one.sync_timed_out(effects)));
        assert!(one.sync.is_none());
        assert_eq!(said.iter().any(|(_, command)| *command == Command::RequestStartView), is_between);
    }
}

/// What comes back names the address and nothing else.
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
fn h30_nothing_is_scrubbed_without_a_state_or_a_certain_head() {
    for (state_lost, status, reads) in
        [(false, Status::Normal, true), (true, Status::Normal, false), (false, Status::RecoveringHead, false)]
    {
        let mut one = replica(1);
        (one.state_lost, one.status) = (state_lost, status);
        assert_eq!(!effects_of(|effects| one.on_scrub_timer(effects)).is_empty(), reads, "{status:?}");
    }
}

#[test]
fn h37_a_block_is_held_no_more_from_the_moment_that_it_is_written_over() {
    let mut one = replica(1);
    // A header alone, with its size and its address.
    let mut empty = [0; BLOCK_HEADER];
    (empty[0], empty[8]) = (BLOCK_HEADER as u8, 3);
    let [old, new] = [1, 2].map(|content| BlockRef { address: 3, digest: Digest([content; 32]) });
    one.blocks.held.seen(&old);
    let waits = |address| Waits::BlockTransferred { address };
    assert!(one.write_block(&new, &empty, waits, &mut Effects::new()));
    assert!(!one.blocks.held.has(&old) && !one.blocks.held.has(&new));
}

#[test]
fn room_that_backups_have_said_holds_entries_back_until_it_is_stale() {
    let mut one = replica(0);
    for id in &IDS[1..] {
        let acked = one.acked.get_mut(*id).unwrap();
        (acked.room, acked.room_at) = (1, one.now.mono);
    }
    for (time, room) in [(Duration::from_millis(250), 1), (MOMENT, one.room())] {
        pass(&mut one, time);
        assert_eq!(one.room_of_shard(), room);
    }
}
