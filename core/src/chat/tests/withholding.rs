//! A restore or a fork of a state that has a global room, but has yet to record its history id.

use super::misses::Peer;
use super::*;
use crate::types::RELEASE;

fn withholds(shard: &Harness) -> bool {
    let room = shard.chat.rooms.find(&shard.chat.forest, TENANT, "r").unwrap();
    shard.chat.withholds(room)
}

pub(super) fn record_history(shard: &mut Harness) {
    let command = shard.chat.history_command().unwrap();
    shard.flush();
    shard.fetch(&command);
    shard.chat.apply(shard.at(), 0, &command, &mut Vec::new(), &mut Vec::new());
    assert_eq!(shard.chat.history_command(), None);
}

fn with_first_global_room() -> Harness {
    let mut shard = Harness::of_release(RELEASE);
    shard.open("local");
    Peer::of(&mut shard);
    shard.flush();
    shard
}

#[test]
fn a_first_global_room_from_the_old_log_waits_for_its_peers() {
    let mut replayed = with_first_global_room();
    let loaded = replayed.replica();
    for mut shard in [replayed, loaded] {
        shard.chat.set_history(2, false, shard.op);
        assert!(withholds(&shard));

        record_history(&mut shard);
        assert!(withholds(&shard));
    }
}

#[test]
fn a_first_global_room_of_the_new_log_does_not_wait() {
    let mut shard = with_first_global_room();
    let inherited_op = shard.chat.first_copy_op - 1;
    assert!(inherited_op > 0);

    shard.chat.set_history(2, true, inherited_op);
    assert!(!withholds(&shard));

    record_history(&mut shard);
    assert!(!withholds(&shard));
}
