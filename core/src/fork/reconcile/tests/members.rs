//! Lost bans and demotions.

use super::*;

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
