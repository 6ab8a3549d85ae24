//! Erasures whose edge has read the entry before another erasure.

use super::Harness;
use super::misses::BOB;
use crate::types::RELEASE;
use crate::wire::rooms::{Change, Finding, KIND_EDIT, KIND_ROOM, RoomKind, STRICT_RELEASE};

/// Executes an erasure, and then ops and checkpoints until the shard has completed it.
fn erase_completely(shard: &mut Harness, epoch: u64, seq: u64, finding: Finding) {
    assert_eq!(shard.run_from_disk(&shard.erasing(epoch, seq, finding)).error, None);
    for _ in 0..10 {
        shard.run_from_disk(&shard.sending(BOB, 0, None));
    }
    assert_eq!(shard.chat.forest.pending_erasures(), 0);
}

#[test]
fn a_completed_erasure_of_any_entry_is_not_repeated_from_release_4_on() {
    for (release, is_skipped) in [(STRICT_RELEASE, false), (RELEASE, true)] {
        let mut shard = Harness::of_release(release);
        let epoch = shard.create_team(RoomKind::Open, None);
        let finding = Finding::Entry { kind: KIND_ROOM, parent: 0, texts: [0; 2] };
        erase_completely(&mut shard, epoch, 1, finding);

        let again = shard.run_from_disk(&shard.erasing(epoch, 1, finding));

        assert_eq!((again.error, again.duplicate), (None, is_skipped));
    }
}

#[test]
fn an_edit_that_was_erased_with_its_message_is_not_erased_again() {
    let mut shard = Harness::of_release(RELEASE);
    let epoch = shard.create_team(RoomKind::Open, None);
    let parent = shard.run_from_disk(&shard.sending(BOB, 0, None)).seq;
    let edit =
        shard.run_from_disk(&shard.changing(BOB, parent, Change::Edit { epoch, head: parent }, None)).seq;
    erase_completely(&mut shard, epoch, parent, Finding::Nothing);

    let finding = Finding::Entry { kind: KIND_EDIT, parent, texts: [0; 2] };
    let again = shard.run_from_disk(&shard.erasing(epoch, edit, finding));

    assert_eq!((again.error, again.duplicate), (None, true));
}
