//! Lost bans.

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
