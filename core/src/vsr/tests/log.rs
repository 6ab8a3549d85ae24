//! The log and the disk: what is taken in, written, read and asked for.

use super::*;
use crate::io::DiskOp;
use crate::store::grid::block::BlockRef;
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
