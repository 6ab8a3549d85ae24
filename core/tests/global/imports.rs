//! Imports that are refused or delayed.

use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use serde_json::json;
use tigerchat_core::wire::entry::Digest;

use super::{AP, EU, US, assert_converged, carry, create, export, import, regions, world};
use crate::rooms::restart_from_checkpoint;
use crate::support::users::column_of;

#[test]
fn a_refused_import_changes_nothing() {
    let all = &mut world::<3>();
    all[EU].send("ada", "one");
    let first = export(all, EU, US).unwrap();
    all[EU].send("ada", "two");
    let (both, batch) = (export(all, EU, US).unwrap(), first["batch"].as_str().unwrap());
    let second = all[EU].ok("relay", "export", json!({"to": "us", "after": first["position"]}));
    let before = all[US].harness.cluster.state(0);
    for (user, members, error) in [
        ("ada", json!({"batch": batch}), "forbidden"),
        ("server", json!({"batch": batch}), "forbidden"),
        ("relay", json!({"batch": batch, "as": "ada"}), "forbidden"),
        ("relay", json!({"batch": batch[..batch.len() - 4]}), "batch_invalid"),
        ("relay", json!({"batch": batch, "room": "other"}), "batch_invalid"),
        ("relay", json!({"batch": second["batch"]}), "import_misplaced"),
    ] {
        assert_eq!(all[US].error(user, "import", members), error);
    }
    assert!(all[US].harness.cluster.state(0) == before);
    assert_eq!(import(&mut all[AP], &first).unwrap_err()["name"], "batch_invalid");

    assert_eq!([&first, &both].map(|it| import(&mut all[US], it).unwrap()["imported"].take()), [1, 1]);
    assert_eq!([&first, &both].map(|it| import(&mut all[US], it).unwrap_err()["code"].take()), [14013; 2]);
    assert_eq!(all[US].bodies(), json!(["one", "two"]));
}

#[test]
fn a_wrong_batch_with_a_right_checksum_leaves_a_valid_state() {
    let (all, mut refused) = (&mut world::<2>(), 0);
    for round in 0..150 {
        let seq = all[EU].ok("ada", "publish", json!({"body": 0, "mentions": ["bob"]}))["seq"].take();
        let (method, members) = [
            ("react", json!({"seq": seq, "emoji": "+"})),
            ("edit", json!({"seq": seq, "body": 1})),
            ("erase", json!({"seq": seq})),
            ("member_set", json!({"user": format!("u{round}")})),
            ("room_update", json!({"meta": round})),
        ][round % 5]
            .clone();
        all[EU].ok("ada", method, members);
        let mut bytes = BASE64URL_NOPAD
            .decode(export(all, EU, US).unwrap()["batch"].as_str().unwrap().as_bytes())
            .unwrap();
        bytes.truncate(bytes.len() - 6);
        let at = bytes.len() - 1 - round * 7 % 260;
        bytes[at] ^= 1 << (round % 3);
        bytes.extend(&Digest::of(&[b"world ", &bytes[..]].concat()).0[..6]);
        refused +=
            u32::from(import(&mut all[US], &json!({"batch": BASE64URL_NOPAD.encode(&bytes)})).is_err());
        carry(all, EU, US).unwrap();
    }
    assert!((20..130).contains(&refused), "{refused}");
    restart_from_checkpoint(&mut all[US].harness);
    assert!(!all[US].messages().is_empty());
}

#[test]
fn a_local_room_of_the_same_name_is_never_merged() {
    let all = &mut regions::<2>();
    all[US].ok("eve", "room_open", json!({}));
    create(all);
    assert_eq!(carry(all, EU, US).unwrap_err()["name"], "room_exists");
    assert_eq!(carry(all, US, EU).unwrap_err()["name"], "room_unknown");
    all[US].ok("server", "room_delete", json!({}));
    assert_converged(all);
}

#[test]
fn entries_wait_while_their_regions_clock_is_far_ahead() {
    let all = &mut world::<2>();
    all[EU].users.clear();
    all[EU].harness.pass_in_steps(3_100, Duration::from_millis(20));
    all[EU].send("ada", "ahead");
    assert_eq!(carry(all, EU, US).unwrap_err()["name"], "stamp_ahead");
    all[US].harness.pass(3_000);
    assert_converged(all);
}

#[test]
fn the_change_stream_lists_the_global_rooms_that_have_changed() {
    let [eu, _] = &mut world();
    eu.ok("ada", "room_create", json!({"room": "local"}));
    let mut after = json!("start");
    for (room, heads) in [("local", json!(["1"])), ("local", json!([])), ("world", json!(["2"]))] {
        eu.ok("ada", "publish", json!({"room": room, "body": 0}));
        let mut page = eu.ok("relay", "changes", json!({"global": true, "after": after}));
        assert_eq!(column_of(&page["items"], "head"), heads);
        after = page["cursor"].take();
    }
}
