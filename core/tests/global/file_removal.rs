//! The removal of a file from a message of a global room.

use std::time::Duration;

use serde_json::{Value, json};

use super::regions::keeping;
use super::{EU, Region, US, assert_converged, create, heal, regions};
use crate::rooms::attachments::add_store;

/// Creates the room, in which bob sends a file in `eu`. Returns the fields of its removal.
fn share_file(all: &mut [Region]) -> Value {
    for region in &mut *all {
        add_store(&mut region.harness, Duration::from_secs(3_600));
    }
    create(all);

    let id = all[EU].ok("bob", "upload", json!({"size": 1, "sha256": "0".repeat(64)}))["attachment"].take();
    let body = json!({"attachments": [{"id": id}], "text": "mine"});
    let sent = all[EU].ok("bob", "publish", json!({"body": body, "attachments": [id]}));
    heal(all);
    json!({"seq": sent["seq"], "attachment": id})
}

fn assert_removed(all: &mut [Region], file: &Value) {
    for region in all {
        for method in ["download", "attachment_remove"] {
            let error = region.call("ada", method, file.clone()).unwrap_err();
            assert_eq!(error["name"], "attachment_unknown", "{method} in {}", region.name);
        }
    }
}

#[test]
fn a_removal_in_any_region_ends_the_file_in_all() {
    for remover in [EU, US] {
        let all = &mut regions::<3>();
        let file = share_file(all);
        all[US].ok("ada", "download", file.clone());

        all[remover].ok("ada", "attachment_remove", file.clone());
        assert_converged(all);
        assert_eq!(all[EU].bodies(), json!([{"attachments": [], "text": "mine"}]));
        assert_removed(all, &file);
    }
}

#[test]
fn a_removal_arrives_even_if_its_edit_is_erased() {
    let all = &mut regions::<2>();
    let file = share_file(all);

    let edit = all[US].ok("ada", "attachment_remove", file.clone());
    all[US].ok("ada", "erase", json!({"seq": edit["seq"]}));
    assert_converged(all);
    assert_removed(all, &file);
}

#[test]
fn a_removal_in_another_region_spares_the_file_of_another_message() {
    let all = &mut regions::<2>();
    let file = share_file(all);
    let id = &file["attachment"];
    let plain = all[EU].ok("ada", "publish", json!({"body": "none"}));
    let naming = all[EU].ok("ada", "publish", json!({"body": {"attachments": [{"id": id}]}}));
    heal(all);

    let refused = all[US].call("ada", "attachment_remove", json!({"seq": plain["seq"], "attachment": id}));
    assert_eq!(refused.unwrap_err()["name"], "attachment_unknown");
    all[US].ok("ada", "attachment_remove", json!({"seq": naming["seq"], "attachment": id}));
    heal(all);
    for region in all {
        region.ok("ada", "download", file.clone());
    }
}

#[test]
fn an_authors_erasure_reaches_an_imported_removal_that_has_outlived_the_message() {
    let all = &mut keeping([100, 8]);
    let file = share_file(all);
    let fill = |all: &mut [Region]| {
        for _ in 0..4 {
            all[EU].send("ada", "later");
        }
        heal(all);
    };

    fill(all);
    let edit = all[EU].ok("ada", "attachment_remove", file);
    heal(all);
    fill(all);
    assert_eq!(all[US].info("ada")["first"], "4");

    all[US].ok("server", "user_delete", json!({"user": "bob", "erase": true}));
    all[US].harness.pass(3_000);
    heal(all);
    for region in all {
        let page = region.ok("server", "history", json!({"from": edit["seq"], "limit": 1}));
        assert_eq!(page["messages"][0]["erased"], true, "{}", region.name);
    }
}
