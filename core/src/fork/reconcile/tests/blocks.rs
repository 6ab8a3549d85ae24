//! The repetition of lost blocks.

use super::*;
use crate::wire::filter::EventKeys;
use crate::wire::people::{PersonEvent, person_id};

#[test]
fn a_lost_block_is_found_on_a_shard_that_has_none_of_its_tenants_rooms() {
    let blocker = Subject { tenant: TenantId(2), ..ZED };
    let witness = lose(|old| {
        old.act(Action::Plain(Command::RoomOpen { tenant: SYSTEM, room: "buckets.2", user: "admin" }));
        old.act(Action::Person(blocker, PersonChange::Block { user: "eve", is_on: true, stamp: 0 }));
    });
    assert!(witness.changes.iter().any(|it| it.kind == LostKind::Block && it.tenant == blocker.tenant));
}

#[test]
fn a_lost_block_is_left_out_if_a_lost_deletion_of_its_blocker_follows_it() {
    let block = || PersonChange::Block { user: "eve", is_on: true, stamp: 0 };
    let witness_of = |changes: Vec<PersonChange<'static>>| {
        lose(|old| {
            for change in changes {
                old.act(Action::Person(ZED, change));
            }
        })
    };
    let is_repeated = |witnesses: &[Witness]| {
        let steps = plan(&[&Shard::new(4)], &Directory::default(), witnesses);
        steps.iter().any(|it| it.what.starts_with("block of eve") && it.is_repeat())
    };

    assert!(!is_repeated(&[witness_of(vec![block(), DELETE])]));
    // One file ends before the deletion.
    assert!(!is_repeated(&[witness_of(vec![block()]), witness_of(vec![block(), DELETE])]));
    // The name has a new user.
    assert!(is_repeated(&[witness_of(vec![DELETE, block()])]));
}

#[test]
fn a_block_that_is_repeated_without_the_blockers_name_is_announced_to_every_edge() {
    let mut shard = Shard::new(4);
    let person = person_id(TENANT, ZED.user);
    let row = UserRow { person, name: "eve".into(), time: time_of(1), flag: true, ..UserRow::default() };
    shard.execute(&row.as_block(true).command(Subject { user: "", ..ZED }));

    let event = PersonEvent::decode(&mut Reader::new(&shard.feed)).unwrap();
    assert_eq!(event.unnamed_blocker(), Some(person));
    assert!(EventKeys::all(&shard.feed).all(|keys| keys.passes(&[0])));
}

#[test]
fn a_repeated_block_reaches_a_direct_room_that_was_created_after_its_plan() {
    let block = PersonChange::Block { user: "eve", is_on: true, stamp: 0 };
    let witness = lose(|old| old.act(Action::Person(ZED, block)));
    let mut shard = Shard::new(4);
    let plan_for = |shard: &Shard| plan(&[shard], &Directory::default(), core::slice::from_ref(&witness));
    let first = plan_for(&shard);
    let [Step { verdict: Verdict::Repeat { orders, .. }, .. }] = &first[..] else { panic!("{first:?}") };
    let [Order::Command { command, .. }] = &orders[..] else { panic!("{orders:?}") };

    let room = direct_id(&["eve", ZED.user].into(), false);
    let mut list = Vec::new();
    let members = MemberList::encode([("eve", Role::Member), (ZED.user, Role::Member)], &mut list).unwrap();
    let create = Change::Create { kind: RoomKind::Direct, settings: Settings::default(), members };
    shard.act(Action::Entry(Publish { kind: create.kind(), ..shard.message(&room) }, create));
    shard.execute(command);

    let query = RepairQuery::Blocker { blocker: person_id(TENANT, ZED.user), user: "eve", from: 0 };
    let can_write = |shard: &Shard| shard.ask(query).head.thread[1] == 1;
    let missed =
        |shard: &Shard| execution::missed_blocks(&first, || Ok::<_, ()>(plan_for(shard))).unwrap().len();
    assert!(can_write(&shard));
    assert_eq!(missed(&shard), 1);

    let while_down = || Ok::<_, ()>(plan(&[], &Directory::default(), core::slice::from_ref(&witness)));
    assert!(matches!(only_verdict(execution::missed_blocks(&first, while_down).unwrap()), Verdict::Waits(_)));

    shard.reconcile(&witness);
    assert!(!can_write(&shard));
    assert_eq!(missed(&shard), 0);
}
