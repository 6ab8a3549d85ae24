//! What a member does for a mirror that follows it.

use super::*;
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
