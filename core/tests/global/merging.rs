//! Concurrent writes, and the features of a room that they touch.

use serde_json::json;

use super::{EU, NAMES, Region, US, assert_converged, carry, create, heal, world};
use crate::rooms::purges::{self, SECRET, TIME_MS, holders};
use crate::rooms::restart_from_checkpoint;
use crate::support::users::column;

#[test]
fn each_copy_has_its_own_sequence_and_all_have_one_merged_order() {
    let all = &mut world::<2>();
    all[US].ok("bob", "subscribe", json!({}));
    all[US].harness.pass(500);
    assert_eq!([all[EU].send("ada", "early"), all[US].send("bob", "late")], [2, 2]);
    assert_converged(all);
    let Region { users, harness, .. } = &mut all[US];
    let pushed = users.get_mut("bob").unwrap().pushes(harness, "event");
    assert_eq!(
        (column(&pushed, "body"), column(&pushed, "seq")),
        (json!(["late", "early"]), json!(["2", "3"]))
    );
    let origin = &pushed[1]["origin"];
    assert_eq!(
        [&origin["region"], &origin["seq"], &origin["id"]],
        [&json!("eu"), &json!("2"), &pushed[1]["key"]]
    );

    // Its clock is behind, but it has seen the other message.
    all[EU].send("ada", "answer");
    restart_from_checkpoint(&mut all[US].harness);
    heal(all);
    assert_eq!(all[US].bodies(), json!(["early", "late", "answer"]));
}

#[test]
fn the_last_edit_wins_until_it_is_erased() {
    let all = &mut world::<2>();
    let seq = all[EU].send("ada", "draft");
    heal(all);
    all[US].harness.pass(500);
    all[EU].ok("ada", "edit", json!({"seq": seq, "body": "early"}));
    all[US].ok("ada", "edit", json!({"seq": seq, "body": "late"}));
    assert_converged(all);
    assert_eq!(all[US].bodies(), json!(["late"]));
    assert_eq!(all.each_mut().map(|it| it.read(json!({}))[3]["origin"]["superseded"] == true), [false, true]);
    all[US].ok("ada", "erase", json!({"seq": 3}));
    assert_converged(all);
    assert_eq!(all[EU].bodies(), json!(["early"]));
}

#[test]
fn an_erasure_wins_and_the_text_leaves_every_disk() {
    let all = &mut [EU, US].map(|at| Region::new(NAMES[at], purges::harness()));
    create(all);
    let seq = all[EU].send("ada", SECRET);
    carry(all, EU, US).unwrap();
    all[EU].ok("ada", "erase", json!({"seq": seq}));
    all[EU].harness.pass(TIME_MS);
    all[US].ok("ada", "edit", json!({"seq": seq, "body": SECRET}));
    all[US].ok("bob", "react", json!({"seq": seq, "emoji": SECRET}));
    carry(all, US, EU).unwrap();
    assert_eq!(column(&all[EU].read(json!({})), "erased"), json!([null, true, null, true, true]));
    assert_converged(all);
    for region in all {
        region.harness.pass(TIME_MS);
        assert_eq!(holders(&region.harness, SECRET), 0, "{}", region.name);
    }
}

#[test]
fn the_regions_divide_the_limit_of_reactions() {
    let all = &mut world::<2>();
    let seq = all[EU].send("ada", "vote");
    heal(all);
    for region in all.iter_mut() {
        for nth in 0..12 {
            region.ok("bob", "react", json!({"seq": seq, "emoji": format!("{}{nth}", region.name)}));
        }
        assert_eq!(region.error("bob", "react", json!({"seq": seq, "emoji": "+"})), "message_limit");
    }
    assert_converged(all);
    assert_eq!(all[US].messages()[0]["reactions"].as_array().unwrap().len(), 24);
}

#[test]
fn imported_messages_are_unread_unless_they_are_erased_or_ones_own() {
    let all = &mut world::<2>();
    all[US].ok("bob", "block", json!({"user": "eve"}));
    for user in ["ada", "ada", "ada", "eve", "bob"] {
        all[EU].ok(user, "publish", json!({"body": 0, "mentions": ["bob"]}));
    }
    all[EU].ok("ada", "erase", json!({"seq": 2}));
    heal(all);
    let counts =
        |region: &mut Region| ["unread", "mentions"].map(|it| region.info("bob")[it].as_u64().unwrap_or(0));
    assert_eq!(counts(&mut all[US]), [3, 2]);
    all.iter_mut().for_each(|region| drop(region.ok("ada", "erase", json!({"seq": 3}))));
    all[EU].ok("ada", "edit", json!({"seq": 4, "body": 1, "mentions": []}));
    all[EU].ok("bob", "read", json!({}));
    heal(all);
    assert_eq!(all.each_mut().map(counts), [[0, 0], [2, 0]]);
}

#[test]
fn a_mention_of_the_room_and_unread_replies_count_in_other_regions() {
    let all = &mut world::<2>();
    let root = all[EU].ok("server", "publish", json!({"body": 0, "mention_room": true}))["seq"].take();
    all[EU].ok("ada", "publish", json!({"body": 1, "parent": root}));
    heal(all);

    assert_eq!(all[US].info("bob")["mentions"], 1);
    let page = all[US].ok("bob", "history", json!({"order": "merged", "replies": false, "limit": 1}));
    assert_eq!(page["messages"][0]["mentioned"], true);
    assert_eq!(page["messages"][0]["unread_replies"], 1);
}

#[test]
fn a_deleted_users_erasures_and_departure_travel() {
    let all = &mut world::<2>();
    all[EU].send("bob", "mine");
    heal(all);
    all[US].ok("server", "user_delete", json!({"user": "bob", "erase": true}));
    all[US].harness.pass(3_000);
    assert_converged(all);
    assert_eq!((all[EU].bodies(), all[EU].info("bob")["role"].take()), (json!([null]), json!("none")));
}

#[test]
fn a_deletion_does_not_report_a_title_that_another_user_has_set_again() {
    let all = &mut world::<2>();
    all[EU].ok("ada", "room_update", json!({"title": "Team"}));
    all[EU].ok("server", "room_update", json!({"title": "Other"}));
    all[EU].ok("server", "room_update", json!({"title": "Team"}));
    all[EU].ok("server", "user_delete", json!({"user": "ada", "erase": true}));
    all[EU].harness.pass(3_000);

    let result = all[EU].ok("server", "user_deletion", json!({"user": "ada"}));
    assert_eq!(result["state"], "done");
    assert_eq!(result["rooms"][0]["settings_cleared"], false);
    assert_eq!(all[EU].info("bob")["title"], "Team");
}

#[test]
fn the_largest_message_of_the_longest_name_travels_and_is_erased() {
    let (all, user) = (&mut world::<2>(), &"n".repeat(255));
    all[EU].ok("ada", "member_set", json!({"user": user}));
    let text = "x".repeat(1024 - (255 - 80) - 2);
    assert_eq!(all[EU].error(user, "publish", json!({"body": text.clone() + "x"})), "body_too_large");
    all[EU].send("ada", "unread");
    let seq = all[EU].send(user, &text);
    assert_converged(all);
    all[EU].ok(user, "erase", json!({"seq": seq}));
    assert_converged(all);
    assert_eq!(all[US].info(user)["unread"], 1);
}
