//! Lost bans, demotions and departures.

use super::*;
use crate::wire::rooms::{Context, Guarded};

fn keep_only_the_last_entry(shard: &mut Shard) {
    let rule = Retain { tenant: TENANT, room: "old", user: "admin", messages: Some(1), age_s: None };
    let mut command = Vec::new();
    Command::Retain(rule).encode(&mut command).unwrap();
    shard.execute(&command);
    shard.act(Action::Plain(Command::Publish(shard.message("old"))));
}

#[test]
fn a_plan_says_if_the_reversal_of_a_ban_may_have_expired() {
    let witness = lose(|old| old.set_role("old", Role::Banned));
    let verdict =
        |shard: &Shard| only_verdict(plan(&[shard], &Directory::default(), core::slice::from_ref(&witness)));

    let mut shard = Shard::new(3);
    assert!(matches!(verdict(&shard), Verdict::Repeat { note: "", .. }));

    shard.set_role("old", Role::Moderator);
    assert_eq!(verdict(&shard), Verdict::SET_SINCE);

    keep_only_the_last_entry(&mut shard);
    assert!(matches!(verdict(&shard), Verdict::Repeat { note, .. } if note.contains("may have expired")));
}

#[test]
fn a_repeated_demotion_undoes_no_removal_or_ban_from_after_the_plan() {
    for role in [Role::None, Role::Banned] {
        let with_private_room = || {
            let mut shard = Shard::new(4);
            let create = Change::Create {
                kind: RoomKind::Private,
                settings: Settings::default(),
                members: MemberList::default(),
            };
            let entry = Publish { user: "admin", kind: create.kind(), body: b"{}", ..shard.message("team") };
            shard.act(Action::Entry(entry, create));
            shard.set_role("team", Role::Member);
            shard
        };

        let mut old = with_private_room();
        let fork = old.fork();
        old.set_role("team", Role::Reader);

        let mut shard = with_private_room();
        let verdict = only_verdict(plan(&[&shard], &Directory::default(), &[old.witness(fork)]));
        let Verdict::Repeat { orders, .. } = &verdict else { panic!("{verdict:?}") };
        let [Order::Command { command, .. }] = &orders[..] else { panic!("{orders:?}") };

        shard.set_role("team", role);
        assert_eq!(shard.try_execute(command).error, Some(ErrorCode::ExpectationFailed));
        assert_eq!(shard.role("team"), role);
    }
}

/// Zed leaves the open room `old`.
fn leave(shard: &mut Shard) {
    let body = member_body(ZED.user, "role", r#""none""#);
    let entry = Publish { kind: KIND_MEMBER, body: body.as_bytes(), ..shard.message("old") };
    let change = Change::Member { user: ZED.user, role: Some(Role::None), mute_s: None };
    shard.execute(&users_command(Action::Entry(entry, change)));
}

fn users_command(action: Action<'_>) -> Vec<u8> {
    let command = RoomCommand { context: Context::default(), action };
    let mut bytes = Vec::new();
    Guarded { terms: None, guard: None, command }.encode(&mut bytes).unwrap();
    bytes
}

fn can_write(shard: &mut Shard) -> bool {
    let command = users_command(Action::Plain(Command::Publish(shard.message("old"))));
    shard.try_execute(&command).error.is_none()
}

/// The witness of zed's demotion and departure, of which the fork has kept the first `kept`, and the recovered shard.
fn lose_a_readers_departure(kept: usize) -> (Witness, Shard) {
    let changes: [fn(&mut Shard); 2] = [|it| it.set_role("old", Role::Reader), leave];
    let mut old = Shard::new(4);
    let mut shard = Shard::new(4);
    for change in &changes[..kept] {
        change(&mut old);
        change(&mut shard);
    }

    let fork = old.fork();
    for change in &changes[kept..] {
        change(&mut old);
    }
    (old.witness(fork), shard)
}

#[test]
fn a_reader_whose_departure_was_lost_cannot_write_afterwards() {
    for (kept, role) in [(0, Role::None), (1, Role::Reader)] {
        let (witness, mut shard) = lose_a_readers_departure(kept);
        shard.reconcile(&witness);
        assert_eq!(shard.role("old"), role);
        assert!(!can_write(&mut shard), "{kept} kept");
        assert!(!shard.reconcile(&witness).iter().any(Step::is_repeat));
    }
}

#[test]
fn a_former_reader_is_not_muted_if_restricted_already_or_given_a_role_since() {
    let (witness, mut shard) = lose_a_readers_departure(1);
    leave(&mut shard);
    assert_eq!(shard.reconcile(&witness), []);

    shard.set_role("old", Role::Member);
    shard.reconcile(&witness);
    assert!(can_write(&mut shard));
}

#[test]
fn a_lost_departure_does_not_end_a_demotion_that_another_file_has() {
    let mut old = Shard::new(4);
    let fork = old.fork();
    leave(&mut old);
    let departure = old.witness(fork);

    let mut newer = Shard::new(4);
    newer.set_role("old", Role::Reader);

    let mut shard = Shard::new(4);
    shard.reconcile(&newer.witness(fork));
    let verdict = only_verdict(shard.reconcile(&departure));
    assert_eq!(verdict, Verdict::LeftOut("it would let a reader write"));
    assert!(!can_write(&mut shard));
}

#[test]
fn a_lost_demotion_does_not_make_a_deleted_user_a_reader() {
    let with_visitor = || {
        let mut shard = Shard::new(4);
        shard.set_role("old", Role::None);
        shard
    };

    let mut old = with_visitor();
    let fork = old.fork();
    old.set_role("old", Role::Reader);

    let mut shard = with_visitor();
    shard.act(Action::Person(ZED, DELETE));
    let verdict = only_verdict(shard.reconcile(&old.witness(fork)));
    assert_eq!(verdict, Verdict::LeftOut("the user has been deleted since"));
    assert_eq!(shard.role("old"), Role::None);
}

#[test]
fn the_lost_departure_of_a_deleted_reader_is_repeated() {
    let (witness, mut shard) = lose_a_readers_departure(1);
    shard.act(Action::Person(ZED, DELETE));
    shard.reconcile(&witness);
    assert_eq!(shard.role("old"), Role::None);
}

/// The witness of ada's handing the room `old` over to zed, who had this role at the fork, and the recovered shard.
fn lose_a_succession(role: Role) -> (Witness, Shard) {
    let with_owner = || {
        let mut shard = Shard::new(4);
        shard.set_role_of("ada", "old", Role::Owner);
        shard.set_role("old", role);
        shard
    };

    let mut old = with_owner();
    let fork = old.fork();
    old.set_role("old", Role::Owner);
    old.set_role_of("ada", "old", Role::Member);
    (old.witness(fork), with_owner())
}

#[track_caller]
fn assert_no_successor(shard: &mut Shard, witness: &Witness) {
    let role = shard.role("old");
    let steps = shard.reconcile(witness);
    assert_eq!(shard.role("old"), role);
    assert!(steps.iter().any(|it| matches!(it.verdict, Verdict::Waits(_))), "{steps:?}");
}

#[test]
fn a_member_succeeds_a_lost_owner() {
    let (witness, mut shard) = lose_a_succession(Role::Member);
    shard.reconcile(&witness);
    assert_eq!(shard.role("old"), Role::Owner);
}

#[test]
fn a_banned_user_does_not_succeed_a_lost_owner() {
    let (witness, mut shard) = lose_a_succession(Role::Member);
    shard.set_role("old", Role::Banned);
    keep_only_the_last_entry(&mut shard);
    assert_no_successor(&mut shard, &witness);
}

#[test]
fn a_user_who_was_no_member_at_the_fork_does_not_succeed_a_lost_owner() {
    let (witness, mut shard) = lose_a_succession(Role::None);
    assert_no_successor(&mut shard, &witness);

    // The name may have a new user by now.
    shard.set_role("old", Role::Member);
    keep_only_the_last_entry(&mut shard);
    assert_no_successor(&mut shard, &witness);
}

#[test]
fn a_successor_who_loses_rights_after_the_plan_is_not_appointed() {
    for role in [Role::Banned, Role::None, Role::Reader] {
        let (witness, mut shard) = lose_a_succession(Role::Member);
        let steps = plan(&[&shard], &Directory::default(), &[witness]);
        let Verdict::Repeat { orders, .. } = &steps[0].verdict else { panic!("{steps:?}") };
        let [Order::Command { command, .. }] = &orders[..] else { panic!("{orders:?}") };

        shard.set_role("old", role);
        assert_eq!(shard.try_execute(command).error, Some(ErrorCode::ExpectationFailed));
        assert_eq!(shard.role("old"), role);
    }
}
