//! Checks that a warm chat state machine does not allocate, even when its tables are full and evicting.

use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::machine::{At, Machine};
use tigerchat_core::store::layout;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::chat::{Command, KIND_MESSAGE, Key, OUTCOME, Outcome, Publish};
use tigerchat_core::wire::codec::Reader;

use crate::ALLOCATIONS;

const NOW_MS: u64 = 1_800_000_000_000;
const BODY: [u8; 200] = [7; 200];

/// A batch as an edge would send it: publishes by several users, a room open, an enter and a leave.
fn batch(op: u64, has_terms: bool, commands: &mut Vec<u8>) {
    commands.clear();
    let tenant = TenantId(1);
    let (user, room) = (["ann", "bob", "cy"][op as usize % 3], ["lobby", "ops"][op as usize % 2]);
    let publish = |number: u8| {
        Command::Publish(Publish {
            tenant,
            room,
            user,
            key: Key::new(NOW_MS + op, [number; 10]),
            kind: KIND_MESSAGE,
            parent: 0,
            expect_seq: None,
            salt: [number; 16],
            content_type: "text/plain",
            body: &BODY,
        })
    };
    let first = [Command::RoomOpen { tenant, room, user }, Command::Enter { tenant, room, user }];
    let last = [publish(0), Command::Leave { tenant, room, user }];
    for command in first.into_iter().chain((0..8).map(publish)).chain(last) {
        if has_terms {
            // Kind 9: one of two tenants, whose users have half each.
            commands.extend((command.size() as u32 + 5).to_le_bytes().into_iter().chain([9, 2, 0, 0, 50]));
        }
        command.encode(commands).expect("a Vec is never full");
    }
}

#[test]
fn a_warm_machine_allocates_nothing() {
    assert_no_allocation(false);
}

#[test]
fn fair_shares_allocate_nothing() {
    assert_no_allocation(true);
}

fn assert_no_allocation(has_terms: bool) {
    let limits = Limits { room_messages: 200, keys: 1000, ..Limits::tiny() };
    // The whole test fits in one checkpoint interval.
    let layout = layout::Layout {
        wal_slots: 10_000,
        slot_sectors: 16,
        block_sectors: 16,
        blocks_max: if has_terms { 100_000 } else { 1000 },
        grid_step: 16,
    };
    let mut chat = Chat::new(limits, &layout);
    let (mut commands, mut reply, mut feed) =
        (Vec::with_capacity(1 << 16), Vec::with_capacity(1 << 16), Vec::with_capacity(1 << 16));
    if has_terms {
        // The first command adds the table of stored bytes.
        chat.set_release(3);
        batch(0, true, &mut commands);
        chat.apply(At { op: 1, index: 0, time: NOW_MS * 1_000_000 }, 1, &commands, &mut reply, &mut feed);
        assert_eq!(chat.shares().len(), 3);
    }
    let mut allocations = 0;
    for op in 1..5_000 {
        batch(op, has_terms, &mut commands);
        reply.clear();
        feed.clear();
        let before = ALLOCATIONS.get();
        let at = At { op, index: 0, time: (NOW_MS + op) * 1_000_000 };
        assert!(chat.check(&commands));
        let count = chat.apply(at, op % 5, &commands, &mut reply, &mut feed);
        allocations += ALLOCATIONS.get() - before;
        let outcomes =
            reply.as_chunks::<OUTCOME>().0.iter().map(|bytes| Outcome::decode(&mut Reader::new(bytes)));
        assert_eq!((count, outcomes.filter(|outcome| outcome.unwrap().error.is_none()).count()), (12, 12));
    }
    assert_eq!(allocations, 0);
    assert_eq!(chat.usage().keys, 375, "the tables were full all the time");
    assert!(chat.rooms().all(|room| room.head - room.first + 1 == 200), "rooms were full all the time");
}
