//! Mentions of a room, and the ways in which a reader finds a mention.

use serde_json::{Value, json};

use super::{in_team, publish};
use crate::rooms::{harness, restart_from_checkpoint, team};
use crate::support::gateway::Harness;
use crate::support::users::{User, column_of};

/// The count and the first mention, on which the list, `room_info` and the last push must agree.
fn badge(harness: &mut Harness, user: &mut User) -> Value {
    harness.pass(200);
    let row = user.ok(harness, "rooms", json!({}))["rooms"][0].take();
    let info = in_team(harness, user, "room_info", json!({}));
    let push = user.pushes(harness, "room_changed").pop().unwrap();

    let [row, info, push] = [row, info, push].map(|it| json!([it["mentions"], it["first_mention"]]));
    assert_eq!([&info, &push], [&row; 2]);
    row
}

fn pushed_marks(harness: &mut Harness, user: &mut User) -> Value {
    harness.pass(200);
    column_of(&user.pushes(harness, "event").into(), "mentioned")
}

#[test]
fn a_mention_of_the_room_counts_once_for_the_others_until_it_is_read_or_erased() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let seqs =
        [(); 3].map(|()| publish(harness, &mut ada, json!({"mention_room": true, "mentions": ["bob"]})));
    in_team(harness, &mut ada, "edit", json!({"seq": seqs[0], "body": 1, "mentions": []}));
    assert_eq!(badge(harness, &mut bob), json!([3, seqs[0]]));
    assert_eq!(badge(harness, &mut ada), json!([null, null]));

    restart_from_checkpoint(harness);
    in_team(harness, &mut bob, "read", json!({"seq": seqs[0]}));
    in_team(harness, &mut ada, "erase", json!({"seq": seqs[1]}));
    for mut device in [bob, harness.user(0, "bob")] {
        assert_eq!(badge(harness, &mut device), json!([1, seqs[2]]));
    }
}

#[test]
fn mentioning_the_room_needs_a_moderator() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let message = json!({"room": "team", "body": 0, "mention_room": true});
    assert_eq!(bob.error(harness, "publish", message.clone()), "forbidden");

    in_team(harness, &mut ada, "member_set", json!({"user": "bob", "role": "moderator"}));
    bob.ok(harness, "publish", message);
}

#[test]
fn pushes_and_pages_mark_a_mention_only_for_its_reader() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    in_team(harness, &mut ada, "subscribe", json!({}));
    in_team(harness, &mut bob, "subscribe", json!({}));
    let named = publish(harness, &mut ada, json!({"mentions": ["bob"]}));
    publish(harness, &mut ada, json!({}));
    publish(harness, &mut ada, json!({"mention_room": true}));
    in_team(harness, &mut ada, "edit", json!({"seq": named, "body": 1}));

    let marks = json!([true, null, true, true]);
    assert_eq!(pushed_marks(harness, &mut bob), marks);
    assert_eq!(pushed_marks(harness, &mut ada), json!([null, null, null, null]));

    let mut late = harness.user(0, "bob");
    in_team(harness, &mut late, "subscribe", json!({"last": 4}));
    assert_eq!(pushed_marks(harness, &mut late), marks);
    assert_eq!(
        column_of(&in_team(harness, &mut bob, "history", json!({"limit": 4}))["messages"], "mentioned"),
        marks
    );
}

#[test]
fn the_level_of_a_room_decides_what_it_adds_to_the_totals() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    publish(harness, &mut ada, json!({}));
    publish(harness, &mut ada, json!({"mentions": ["bob"]}));

    for (level, expected) in [
        ("mentions", json!([0, 1, "mentions"])),
        ("none", json!([0, null, "none"])),
        ("all", json!([2, 1, null])),
    ] {
        in_team(harness, &mut bob, "inbox_set", json!({"notify": level}));
        let list = bob.ok(harness, "rooms", json!({}));
        assert_eq!(json!([list["unread"], list["mentions"], list["rooms"][0]["notify"]]), expected);
    }
}
