//! The home, deletion, and the detachment of a region.

use serde_json::json;
use tigerchat_core::chat::Limits;
use tigerchat_core::wire::rooms::Capacity;

use super::{
    AP, EU, NAMES, Region, US, assert_converged, carry, create, export, heal, import, regions, world,
};
use crate::rooms::capacity::grow;
use crate::rooms::{harness, harness_of_release, harness_with, restart_from_checkpoint, upgrade};
use crate::support::users::{column, number};

#[test]
fn a_room_needs_this_region_and_some_of_its_peers() {
    let [eu] = &mut regions();
    for (members, error) in [
        (json!({"regions": ["eu"]}), "malformed"),
        (json!({"regions": ["eu", "eu"]}), "malformed"),
        (json!({"regions": ["us", "ap"]}), "region_invalid"),
        (json!({"regions": ["eu", "usa"]}), "region_invalid"),
        (json!({"regions": ["eu", "us"], "retain_until_read": true}), "region_invalid"),
    ] {
        assert_eq!(eu.error("ada", "room_create", members), error);
    }
    assert_eq!(eu.error("ada", "room_info", json!({})), "room_unknown");
}

#[test]
fn other_regions_name_the_home() {
    let [_, us] = &mut world();
    for (method, members) in [
        ("member_set", json!({"user": "cy", "role": "owner"})),
        ("room_update", json!({"title": "Mine"})),
        ("room_delete", json!({})),
    ] {
        let error = us.call("ada", method, members).unwrap_err();
        assert_eq!([&error["name"], &error["home"]], ["not_home", "eu"], "{method}");
    }
    assert_eq!(us.ok("bob", "member_set", json!({"user": "bob"}))["duplicate"], true);
}

#[test]
fn a_ban_arrives_even_if_its_entry_was_erased_and_nothing_follows_it() {
    let all = &mut world::<2>();
    all[US].ok("bob", "subscribe", json!({}));
    all[EU].ok("ada", "member_set", json!({"user": "bob", "role": "banned"}));
    all[EU].send("ada", "not for bob");
    all[EU].ok("ada", "erase", json!({"seq": 2}));
    all[US].send("bob", "in time");
    assert_converged(all);
    assert_eq!(all[US].error("bob", "publish", json!({"body": 0})), "banned");
    let Region { users, harness, .. } = &mut all[US];
    assert_eq!(column(&users.get_mut("bob").unwrap().pushes(harness, "event"), "kind"), json!([1, 5]));
    assert_eq!(all[EU].messages().len(), 2);
}

#[test]
fn a_deletion_travels_and_the_name_can_be_used_again() {
    let all = &mut world::<3>();
    all[US].send("bob", "too late");
    all[EU].ok("ada", "room_delete", json!({}));
    assert_eq!(carry(all, US, EU).unwrap_err()["name"], "room_deleted");
    carry(all, EU, AP).unwrap();
    assert_eq!(all[AP].error("ada", "room_info", json!({})), "room_unknown");
    create(all);
    all[EU].send("ada", "again");
    assert_converged(all);
    assert_eq!(all[US].bodies(), json!(["again"]));
}

#[test]
fn retention_waits_for_each_peer_until_it_is_detached() {
    for (room_messages, retain_bytes) in [(3, 0), (Limits::tiny().room_messages, 100)] {
        let all = &mut NAMES
            .map(|name| Region::new(name, harness_with(Limits { room_messages, ..Limits::tiny() })));
        all[EU].ok("ada", "room_create", json!({"regions": NAMES, "retain_bytes": retain_bytes}));
        heal(all);
        for _ in 0..9 {
            all[EU].send("ada", &"x".repeat(30));
        }
        carry(all, EU, US).unwrap();
        let info = all[EU].info("ada");
        assert_eq!([&info["first"], &info["peers"][0]["lag"]], [&json!("2"), &json!(9)]);
        assert!(info["peers"][0]["lag_ms"].as_u64().unwrap() >= 8);
        assert_eq!(info["peers"][1], json!({"region": "us", "lag": 0, "lag_ms": 0}));
        assert_eq!(all[EU].error("ada", "room_update", json!({"detach": "ap"})), "forbidden");
        all[EU].ok("server", "room_update", json!({"detach": "ap"}));
        assert_eq!(number(&all[EU].info("ada")["first"]), 9);

        // The peer still has what has expired here.
        carry(all, US, EU).unwrap();
        assert_eq!(all[EU].info("ada")["head"], "11");
    }
}

#[test]
fn a_dead_home_is_replaced_and_learns_that_when_it_returns() {
    let all = &mut world::<3>();
    all[EU].ok("ada", "member_set", json!({"user": "cy", "role": "reader"}));
    carry(all, EU, AP).unwrap();
    for wrong in [
        json!({"home": "us"}),
        json!({"detach": "us"}),
        json!({"detach": "sa"}),
        json!({"detach": "eu", "home": "eu"}),
    ] {
        assert_eq!(all[US].error("server", "room_update", wrong), "region_invalid");
    }
    all[US].harness.pass(500);
    all[US].ok("server", "room_update", json!({"detach": "eu"}));
    assert_eq!(all[US].error("ada", "room_update", json!({"home": "us"})), "forbidden");
    all[US].ok("server", "room_update", json!({"home": "us"}));
    all[US].ok("ada", "member_set", json!({"user": "cy", "role": "moderator"}));
    assert_eq!(carry(all, EU, US).unwrap_err()["name"], "region_detached");
    heal(all);
    assert_eq!(all[EU].info("ada")["detached"], true);
    assert_eq!(all[EU].error("ada", "publish", json!({"body": 0})), "region_detached");
    all[EU].ok("ada", "room_delete", json!({}));
    heal(all);
    assert_eq!(all[US].shared_state(), all[AP].shared_state());
    assert_eq!(["role", "home"].map(|it| all[AP].info("cy")[it].take()), ["moderator", "us"]);
}

#[test]
fn an_erased_title_goes_also_where_its_entry_has_expired() {
    let all = &mut keeping([100, 1]);
    create(all);
    all[EU].send("ada", "later");
    heal(all);
    assert_eq!(["first", "title"].map(|it| all[US].info("ada")[it].take()), ["2", "Wörld"]);
    all[EU].ok("ada", "erase", json!({"seq": 1}));
    heal(all);
    assert_eq!(all[US].info("ada")["title"], "");
}

#[test]
fn a_replaced_home_cannot_delete_the_room_through_a_region_that_still_obeys_it() {
    let all = &mut world::<3>();
    all[US].ok("server", "room_update", json!({"detach": "eu", "home": "us"}));
    all[US].send("bob", "kept");
    all[EU].ok("ada", "room_delete", json!({}));
    carry(all, EU, AP).unwrap();
    carry(all, AP, US).unwrap();
    assert_eq!(all[AP].error("ada", "room_info", json!({})), "room_unknown");
    heal(all);
    assert_eq!(all[AP].bodies(), json!(["kept"]));
    assert_eq!(all[US].shared_state(), all[AP].shared_state());
}

#[test]
fn a_mute_by_a_restored_home_leaves_the_ban_that_it_has_lost() {
    let all = &mut world::<2>();
    let backup = all[EU].backup();
    all[EU].ok("ada", "member_set", json!({"user": "bob", "role": "banned"}));
    heal(all);
    all[EU].restore(&backup);
    all[EU].ok("ada", "member_set", json!({"user": "bob", "muted": true}));
    heal(all);
    for region in all {
        let page = region.ok("server", "members", json!({}));
        let bob = page["members"].as_array().unwrap().iter().find(|it| it["user"] == "bob").unwrap();
        assert_eq!(json!([bob["role"], bob["muted"]]), json!(["banned", true]));
    }
}

#[test]
fn a_peer_of_release_3_gets_back_the_ban_that_a_departure_has_undone_once_it_is_upgraded() {
    let [eu, us] = regions();
    let all = &mut [eu, us, Region::of_release(NAMES[AP], harness_of_release(3), 3)];
    let has_ban = |region: &mut Region| region.roles().to_string().contains("banned");
    create(all);
    carry(all, EU, US).unwrap();

    // us has not heard from ap, and its departure has the later id.
    all[EU].ok("ada", "member_set", json!({"user": "bob", "role": "banned"}));
    all[US].harness.pass(1_000);
    all[US].ok("bob", "member_remove", json!({"user": "bob"}));
    heal(all);
    assert_eq!(all.each_mut().map(has_ban), [true, true, false]);

    upgrade(&mut all[AP].harness);
    all[AP].users.clear();
    all[AP].send("ada", "upgraded");
    heal(all);
    assert_eq!(all.each_mut().map(has_ban), [true; 3]);
}

#[test]
fn only_the_home_moderates_a_room_from_a_peer_of_release_3_that_arrives_through_another() {
    let all = &mut [
        Region::of_release(NAMES[EU], harness_of_release(3), 3),
        Region::new(NAMES[US], harness()),
        Region::new(NAMES[AP], harness()),
    ];
    create(all);
    carry(all, EU, US).unwrap();
    carry(all, US, AP).unwrap();

    assert_eq!(all[AP].error("bob", "member_remove", json!({"user": "bob"})), "not_home");
}

/// `us` has lost the room. In `eu` its first entry has expired, and it has a member whom `ap` does not know.
fn after_loss() -> [Region; 3] {
    let mut all = keeping([1, 100, 100]);
    let backup = all[US].backup();
    create(&mut all);
    heal(&mut all);
    all[EU].send("ada", "later");
    heal(&mut all);
    all[US].restore(&backup);
    all[EU].ok("ada", "member_set", json!({"user": "cy", "role": "moderator"}));
    all
}

fn import_state(all: &mut [Region]) {
    let state = export(all, EU, US).unwrap();
    assert_eq!(import(&mut all[US], &state).unwrap()["imported"], 0);
    assert_eq!(all[US].info("cy")["role"], "moderator");
}

#[test]
fn the_members_of_a_copy_without_entries_end_with_it() {
    let all = &mut after_loss();
    import_state(all);
    all[EU].ok("ada", "room_delete", json!({}));
    carry(all, EU, US).unwrap();
    all[US].ok("dee", "room_create", json!({"kind": "private"}));
    assert_eq!(all[US].error("cy", "history", json!({})), "not_member");
    // The skipped position survives a checkpoint and a restart.
    assert_eq!((0..80).map(|_| all[US].send("dee", "new")).max(), Some(81));
    let disks = all[US].backup();
    all[US].restore(&disks);
    assert_eq!(all[US].ok("dee", "members", json!({}))["count"], 1);
}

#[test]
fn state_from_a_region_that_is_then_detached_reaches_the_others() {
    let all = &mut after_loss();
    carry(all, AP, US).unwrap();
    carry(all, US, AP).unwrap();
    import_state(all);
    all[US].ok("server", "room_update", json!({"detach": "eu", "home": "us"}));
    carry(all, US, AP).unwrap();
    assert_eq!(all[AP].info("cy")["role"], "moderator");
}

#[test]
fn a_title_that_a_detached_region_has_erased_goes_through_a_copy_that_lacks_its_entry() {
    let all = &mut keeping([100, 1, 100]);
    create(all);
    all[EU].send("ada", "later");
    heal(all);
    all[AP].ok("ada", "erase", json!({"seq": 1}));
    carry(all, AP, US).unwrap();
    all[US].ok("server", "room_update", json!({"detach": "ap"}));
    carry(all, US, EU).unwrap();
    assert_eq!(all[EU].info("ada")["title"], "");
}

#[test]
fn a_title_is_cleared_through_a_copy_that_has_dropped_the_erasure() {
    let all = &mut keeping([100, 1, 100]);
    create(all);
    all[EU].send("ada", "later");
    heal(all);
    all[AP].ok("ada", "erase", json!({"seq": 1}));
    carry(all, AP, US).unwrap();
    assert_eq!(all[US].info("ada")["head"], "2");
    carry(all, US, EU).unwrap();
    assert_eq!(all[EU].info("ada")["title"], "");
}

#[test]
fn an_edit_gets_its_mentions_if_it_first_comes_from_a_copy_whose_message_has_expired() {
    let all = &mut keeping([100, 1, 100]);
    create(all);
    all[EU].ok("ada", "member_set", json!({"user": "eve"}));
    let seq = all[EU].ok("ada", "publish", json!({"body": 0, "mentions": ["bob"]}))["seq"].take();
    heal(all);
    all[EU].ok("ada", "edit", json!({"seq": seq, "body": 1, "mentions": ["eve"]}));
    carry(all, EU, US).unwrap();
    assert_eq!(all[US].info("ada")["first"], "4");
    carry(all, US, AP).unwrap();
    let counts =
        |region: &mut Region| ["bob", "eve"].map(|it| region.info(it)["mentions"].as_u64().unwrap_or(0));
    assert_eq!((all[AP].bodies(), counts(&mut all[AP])), (json!([1]), [1, 0]));
    carry(all, EU, AP).unwrap();
    assert_eq!(counts(&mut all[AP]), [0, 1]);
}

/// Regions that keep these numbers of entries in a room.
pub(super) fn keeping<const N: usize>(counts: [u32; N]) -> [Region; N] {
    std::array::from_fn(|at| {
        Region::new(NAMES[at], harness_with(Limits { room_messages: counts[at], ..Limits::tiny() }))
    })
}

/// A region whose tables have grown to their limit.
fn fully_grown() -> Region {
    let mut eu = Region::new("eu", harness_with(Limits { rooms: 400, ..Limits::tiny() }));
    for step in (0..20).rev() {
        // A checkpoint renews the spare blocks, so that only the limit refuses a step.
        restart_from_checkpoint(&mut eu.harness);
        let present = eu.harness.cluster.replica(0).machine().capacity().present + (1 << step);
        grow(&mut eu.harness, Capacity { present, ..Capacity::default() });
    }

    restart_from_checkpoint(&mut eu.harness);
    eu
}

#[test]
fn a_shard_whose_tables_have_grown_to_their_limit_gets_its_first_global_room() {
    let eu = &mut fully_grown();
    eu.ok("ada", "room_create", json!({"regions": NAMES}));
    restart_from_checkpoint(&mut eu.harness);
}

#[test]
fn a_shard_whose_tables_have_grown_to_their_limit_lists_several_deletions() {
    let eu = &mut fully_grown();
    eu.ok("ada", "room_create", json!({"regions": NAMES}));
    restart_from_checkpoint(&mut eu.harness);
    let cursor = eu.ok("relay", "changes", json!({"after": "now"}))["cursor"].take();

    for room in ["one", "two", "three"] {
        eu.ok("ada", "room_create", json!({"room": room}));
        eu.ok("ada", "room_delete", json!({"room": room}));
    }
    let page = eu.ok("relay", "changes", json!({"after": cursor}));
    assert_eq!(page["items"].as_array().unwrap().iter().filter(|it| it["deleted"] == true).count(), 3);
}
