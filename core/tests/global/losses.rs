//! Regions that go back to an earlier state.

use serde_json::json;
use tigerchat_core::chat::Limits;

use super::{
    AP, EU, NAMES, Region, US, assert_converged, carry, create, export, heal, import, regions, world,
};
use crate::rooms::harness_with;

#[test]
fn a_restored_home_gets_its_entries_back_after_it_has_written_new_ones() {
    let all = &mut world::<2>();
    let seq = all[EU].send("ada", "erased");
    let backup = all[EU].backup();
    all[EU].send("ada", "lost");
    all[EU].ok("ada", "erase", json!({"seq": seq}));
    all[EU].ok("ada", "room_update", json!({"title": "Lost", "meta": 1}));
    heal(all);
    all[EU].restore(&backup);
    all[EU].ok("ada", "room_update", json!({"title": "New"}));
    assert_eq!(["a", "b", "c"].map(|text| all[EU].send("ada", text)), [4, 5, 6]);
    assert_converged(all);
    assert_eq!(all[EU].bodies(), json!([null, "lost", "a", "b", "c"]));
    assert_eq!(["title", "meta"].map(|it| all[EU].info("ada")[it].take()), [json!("New"), json!(1)]);
}

/// A fork can keep an op that the next view has replaced, and peers skip an entry if they have a later one of its run.
#[test]
fn entries_of_different_views_have_different_runs() {
    let [eu, _] = &mut world::<2>();
    eu.send("ada", "first");
    eu.send("ada", "second");

    let successor = (eu.harness.cluster.primary().unwrap() + 1) % 3;
    eu.harness.pass(100);
    assert_eq!(eu.harness.cluster.transfer_leader(successor), None);
    eu.harness.pass(1_500);
    assert_eq!(eu.harness.cluster.primary(), Some(successor));
    eu.send("ada", "third");

    let messages = eu.messages();
    let runs = Vec::from_iter(messages.iter().map(|it| &it["origin"]["id"].as_str().unwrap()[16..]));
    assert_eq!(runs[0], runs[1]);
    assert_ne!(runs[1], runs[2]);
}

#[test]
fn a_lost_creation_and_a_lost_deletion_come_back() {
    let all = &mut regions::<2>();
    let empty = all[EU].backup();
    create(all);
    heal(all);
    all[EU].restore(&empty);
    assert_converged(all);
    let with_room = all[EU].backup();
    all[EU].ok("ada", "room_delete", json!({}));
    heal(all);
    all[EU].restore(&with_room);
    heal(all);
    assert_eq!(all.each_mut().map(|it| it.error("ada", "room_info", json!({}))), ["room_unknown"; 2]);
}

#[test]
fn an_erasure_is_written_again_if_only_its_effect_has_survived() {
    let all = &mut world::<2>();
    let seq = all[EU].send("ada", "erased");
    for _ in 0..6 {
        all[EU].send("ada", &"x".repeat(1_000));
    }
    let backup = all[EU].backup();
    all[EU].ok("ada", "erase", json!({"seq": seq}));
    let first = export(all, EU, US).unwrap();
    assert_eq!(first["more"], true);
    import(&mut all[US], &first).unwrap();
    all[EU].restore(&backup);
    assert_converged(all);
    assert_eq!(all[EU].messages()[0]["erased"], true);
    assert_eq!(all[US].info("bob")["unread"], 6);
}

#[test]
fn members_and_settings_come_back_after_their_entries_have_expired() {
    let limits = Limits { room_messages: 3, ..Limits::tiny() };
    let all = &mut [EU, US].map(|at| Region::new(NAMES[at], harness_with(limits)));
    let empty = all[US].backup();
    create(all);
    heal(all);
    let early = all[US].backup();
    all[EU].ok("ada", "member_remove", json!({"user": "bob"}));
    all[EU].ok("ada", "room_update", json!({"title": "Later"}));
    for nth in 0..60 {
        all[EU].ok("ada", "member_set", json!({"user": format!("user{nth}"), "role": "banned"}));
    }
    for backup in [early, empty] {
        heal(all);
        all[US].restore(&backup);
        assert_eq!(export(all, EU, US).unwrap()["gap"], true);
        assert_converged(all);
        assert_eq!(all[US].roles().as_array().unwrap().len(), 61);
    }
}

/// Three regions, of which `ap` keeps only three entries of a room.
fn regions_with_short_history_in_ap() -> [Region; 3] {
    let limits = Limits { room_messages: 3, ..Limits::tiny() };
    let mut all = regions::<3>();
    all[AP] = Region::new(NAMES[AP], harness_with(limits));
    all
}

#[test]
fn a_slower_peer_does_not_bring_back_text_whose_erasure_or_edit_was_dropped() {
    for (method, members, expected) in [
        ("erase", json!({"seq": 2}), json!(["a", "b"])),
        ("edit", json!({"seq": 2, "body": "third"}), json!(["a", "b"])),
        ("erase", json!({"seq": 3}), json!(["first", "a", "b"])),
    ] {
        let all = &mut regions_with_short_history_in_ap();
        let empty = all[US].backup();
        create(all);
        assert_eq!(all[EU].send("ada", "first"), 2);
        all[EU].ok("ada", "edit", json!({"seq": 2, "body": "second"}));
        heal(all);
        all[AP].ok("ada", method, members);
        assert_eq!(["a", "b"].map(|text| all[AP].send("ada", text)), [5, 6]);
        all[US].restore(&empty);
        carry(all, AP, US).unwrap();
        carry(all, EU, US).unwrap();
        assert_eq!(all[US].bodies(), expected, "{method}");
    }
}

#[test]
fn a_reaction_stays_removed_if_the_erasure_of_its_removal_was_dropped() {
    let all = &mut regions_with_short_history_in_ap();
    let empty = all[US].backup();
    create(all);
    assert_eq!(all[EU].send("ada", "first"), 2);
    all[EU].ok("ada", "react", json!({"seq": 2, "emoji": "+"}));
    all[EU].ok("ada", "react", json!({"seq": 2, "emoji": "+", "remove": true}));
    heal(all);
    all[AP].ok("ada", "erase", json!({"seq": 4}));
    assert_eq!(["a", "b"].map(|text| all[AP].send("ada", text)), [6, 7]);

    all[US].restore(&empty);
    carry(all, AP, US).unwrap();
    carry(all, EU, US).unwrap();
    assert_eq!(all[US].bodies(), json!(["first", "a", "b"]));
    assert_eq!(all[US].messages()[0]["reactions"], json!(null));
}
