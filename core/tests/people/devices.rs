//! Devices and key packages.

use serde_json::{Value, json};
use tigerchat_core::shard::lineage::Fork;
use tigerchat_core::types::{ClusterId, ShardId};

use crate::rooms::{harness, harness_of_release, restart_from_checkpoint, team, upgrade};
use crate::support::gateway::Harness;
use crate::support::users::{User, column_of, number};

fn id(number: u32) -> String {
    format!("{number:032x}")
}

fn new_device(number: u32) -> Value {
    json!({"device": id(number), "version": 1, "certificate": "Y2VydA=="})
}

fn devices(harness: &mut Harness, asker: &mut User) -> Value {
    asker.ok(harness, "devices", json!({"users": ["ada"], "consistency": "linearizable"}))["users"][0]["devices"].take()
}

#[test]
fn each_of_the_newest_packages_is_claimed_once_and_then_the_last_resort() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let claim = json!({"user": "ada", "device": id(1)});
    ada.ok(harness, "device_set", new_device(1));
    assert_eq!(bob.ok(harness, "key_package_claim", claim.clone())["key_package"], Value::Null);
    // The later packages take the places of longer ones.
    let package = |number: usize| {
        format!("{number:A<width$}", width = if number.is_multiple_of(8) { 1_200 - number * 10 } else { 4 })
    };
    for batch in 0..9 {
        let packages = Vec::from_iter((8 * batch..8 * batch + 8).map(package));
        let update = json!({"device": id(1), "version": batch + 2, "key_packages": packages, "last_resort": "A".repeat(320)});
        (0..2).for_each(|_| drop(ada.ok(harness, "device_set", update.clone())));
    }
    restart_from_checkpoint(harness);
    assert_eq!(devices(harness, &mut bob)[0]["key_packages"], 32);
    for number in 40..74 {
        let claimed = bob.ok(harness, "key_package_claim", claim.clone());
        assert_eq!(claimed["key_package"], if number < 72 { package(number) } else { "A".repeat(320) });
        assert_eq!(claimed["last_resort"], number >= 72);
    }
}

#[test]
fn a_user_has_ten_devices_and_a_removed_one_is_not_brought_back_by_an_upload() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    (0..10).for_each(|number| drop(ada.ok(harness, "device_set", new_device(number))));
    ada.ok(
        harness,
        "device_set",
        json!({"device": id(3), "version": 2, "last_resort": "AAAA", "key_packages": ["BBBB"]}),
    );
    assert_eq!(ada.error(harness, "device_set", new_device(10)), "too_many_devices");
    assert_eq!(bob.error(harness, "device_remove", json!({"user": "ada", "device": id(3)})), "forbidden");
    ada.ok(harness, "device_remove", json!({"device": id(3)}));
    assert_eq!(ada.error(harness, "device_set", json!({"device": id(3), "version": 3})), "device_unknown");
    ada.ok(harness, "device_set", new_device(10));
    assert_eq!(
        bob.ok(harness, "key_package_claim", json!({"user": "ada", "device": id(10)}))["key_package"],
        Value::Null
    );
}

#[test]
fn a_malformed_update_changes_nothing() {
    let harness = &mut harness();
    let (mut ada, _) = team(harness);
    for (name, value) in [
        ("device", json!("12")),
        ("version", json!(0)),
        ("certificate", Value::Null),
        ("certificate", json!("A".repeat(268))),
        ("last_resort", json!("no base64")),
        ("key_packages", json!(["A".repeat(1_204)])),
        ("key_packages", json!(vec!["AAAA"; 9])),
        ("label", json!("A".repeat(272))),
        ("user", json!("bob")),
    ] {
        let mut update = new_device(1);
        update[name] = value;
        assert_eq!(ada.error(harness, "device_set", update), "malformed", "{name}");
    }
    assert_eq!(devices(harness, &mut ada), json!([]));
}

#[test]
fn a_removed_device_never_gets_its_certificate_back() {
    let harness = &mut harness();
    let (mut ada, _) = team(harness);
    ada.ok(harness, "device_set", new_device(1));
    ada.ok(harness, "device_remove", json!({"device": id(1)}));
    restart_from_checkpoint(harness);
    assert_eq!(ada.error(harness, "device_set", new_device(1)), "forbidden");

    ada.ok(harness, "device_set", json!({"device": id(1), "version": 1, "certificate": "AAAA"}));
    let mut update = new_device(1);
    update["version"] = json!(2);
    assert_eq!(ada.error(harness, "device_set", update), "forbidden");
}

#[test]
fn the_last_hundred_permanent_removals_refuse_ids_that_no_device_had() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    for number in (0..=100).chain([100]) {
        ada.ok(harness, "device_remove", json!({"device": id(number), "permanent": true}));
    }

    assert_eq!(ada.error(harness, "device_set", new_device(1)), "forbidden");
    assert_eq!(ada.error(harness, "device_set", new_device(100)), "forbidden");
    ada.ok(harness, "device_set", new_device(0));
    bob.ok(harness, "device_set", new_device(1));
}

#[test]
fn release_3_records_neither_removals_nor_use() {
    let harness = &mut harness_of_release(3);
    let (mut ada, _) = team(harness);
    ada.ok(harness, "device_set", new_device(1));
    let permanent = json!({"device": id(1), "permanent": true});
    assert_eq!(ada.error(harness, "device_remove", permanent), "upgrade_pending");

    ada.ok(harness, "device_remove", json!({"device": id(1)}));
    ada.ok(harness, "device_set", new_device(1));
    assert_eq!(devices(harness, &mut ada)[0]["used"], Value::Null);
}

#[test]
fn an_update_sets_the_last_use_and_keeps_the_label_until_the_removal() {
    let harness = &mut harness();
    let (mut ada, _) = team(harness);
    ada.ok(harness, "device_set", new_device(1));
    ada.ok(harness, "device_set", json!({"device": id(1), "version": 2, "label": "AAAA"}));
    let earlier = devices(harness, &mut ada);

    ada.ok(harness, "device_set", json!({"device": id(1), "version": 3}));
    let later = devices(harness, &mut ada);
    assert!(number(&later[0]["used"]) > number(&earlier[0]["used"]));
    assert_eq!(later[0]["label"], "AAAA");

    ada.ok(harness, "device_remove", json!({"device": id(1)}));
    ada.ok(harness, "device_set", new_device(2));
    assert_eq!(devices(harness, &mut ada)[0]["label"], Value::Null);
}

#[test]
fn a_device_of_either_release_is_idle_after_ninety_days() {
    let harness = &mut harness_of_release(3);
    let (mut ada, _) = team(harness);
    ada.ok(harness, "device_set", new_device(1));
    ada.ok(harness, "device_set", json!({"device": id(1), "version": 2, "key_packages": ["AAAA"]}));
    upgrade(harness);
    ada.ok(harness, "device_set", new_device(2));
    assert_eq!(column_of(&devices(harness, &mut ada), "idle"), json!([null, null]));

    harness.cluster.now.wall.0 += 91 * 86_400 * 1_000_000_000;
    harness.pass(1_000);
    ada.ok(harness, "device_set", new_device(3));
    assert_eq!(column_of(&devices(harness, &mut ada), "idle"), json!([true, true, null]));
}

#[test]
fn one_time_packages_end_with_the_id_of_their_cluster() {
    let harness = &mut harness();
    let (mut ada, _) = team(harness);
    for number in [1, 2] {
        ada.ok(harness, "device_set", new_device(number));
        let upload =
            json!({"device": id(number), "version": 2, "last_resort": "AAAA", "key_packages": ["BBBB"]});
        ada.ok(harness, "device_set", upload);
    }

    let now = harness.cluster.now;
    for edge in 0..harness.edges.len() {
        harness.edge(edge).set_lineage(now, [Fork::new(ShardId(2), 0, ClusterId(7))].into_iter().collect());
    }
    ada.ok(harness, "device_set", json!({"device": id(2), "version": 3, "key_packages": ["CCCC"]}));

    for (number, package) in [(1, "AAAA"), (2, "CCCC")] {
        let claimed = ada.ok(harness, "key_package_claim", json!({"user": "ada", "device": id(number)}));
        assert_eq!(claimed["key_package"], package);
    }
}

#[test]
fn a_user_without_devices_is_known_to_have_had_one() {
    let harness = &mut harness();
    let (mut ada, _) = team(harness);
    ada.ok(harness, "device_set", new_device(1));
    ada.ok(harness, "device_remove", json!({"device": id(1)}));

    let page = ada.ok(harness, "devices", json!({"users": ["ada", "bob"]}));
    assert_eq!(column_of(&page["users"], "had_devices"), json!([true, null]));
    assert_eq!(column_of(&page["users"], "devices"), json!([[], []]));
}
