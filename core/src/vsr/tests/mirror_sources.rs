//! What a member does for a mirror that follows it.

use core::ops::Range;

use super::*;
use crate::vsr::checkpoint::block_io::{ASKED_MAX, SERVED_MAX};
use crate::vsr::mirror::{Copies, OUTSIDE};
use crate::wire::flags::ping::WANTS_PURGE;

const MIRROR: ReplicaId = ReplicaId(5);

fn source() -> Stored {
    let mut stored = Stored::at(26);
    stored.one.set_copies(Copies { members: IDS.into(), mirrors: vec![MIRROR], ..Copies::default() });
    stored
}

fn receive(stored: &mut Stored, frame: &Frame) {
    stored.act(|one, effects| one.on_outside_frame((one.config.shard, MIRROR), frame, effects));
}

#[test]
fn a_mirror_gets_entries_only_while_it_has_credit() {
    let mut stored = source();
    let mut follow = frame!(stored.one, Follow, config = OUTSIDE, op = 24);
    follow.header.set_follow_id(1);
    follow.header.set_credit(0, 1);
    receive(&mut stored, &follow);

    stored.settle();
    let sent = sent_by(|effects| effects.append(&mut stored.effects));
    let entries = sent.iter().filter(|it| it.command() == Command::Prepare);
    assert_eq!(Vec::from_iter(entries.map(|it| it.op.get())), [24]);
}

#[test]
fn a_mirror_that_has_the_latest_purge_can_ask_for_another() {
    for (flags, is_asked) in [(0, false), (WANTS_PURGE, true)] {
        let mut stored = source();
        let probe = frame!(stored.one, Ping, config = OUTSIDE, flags = flags);
        receive(&mut stored, &probe);
        assert_eq!(stored.one.checkpointing.purging.is_asked, is_asked);
    }
}

#[test]
fn a_mirror_gets_a_block_only_if_the_members_keep_their_reads_and_buffers() {
    let can_spare = |stored: &mut Stored| stored.one.can_spare_block(&stored.blocks()[0]);
    let read_same_block = |stored: &mut Stored| serve_blocks(stored, 0..1);
    let read_other_blocks = |stored: &mut Stored| serve_blocks(stored, 1..1 + SERVED_MAX - ASKED_MAX);
    let use_buffers = |stored: &mut Stored| {
        leave_buffers(&mut stored.one, 4);
        (192..=193).for_each(|op| cache(&mut stored.one, op));
    };
    holds_unless(|| Stored::at(193), can_spare, &[read_same_block, read_other_blocks, use_buffers]);
}

/// Begins to read these blocks of its checkpoint for a member.
fn serve_blocks(stored: &mut Stored, positions: Range<usize>) {
    for block in stored.blocks().drain(positions) {
        stored.act(|one, effects| one.serve_block(block, IDS[0], effects));
    }
}
