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

#[test]
fn another_region_names_the_remedy_and_gets_the_removal_from_the_sending_one() {
    let all = &mut regions::<2>();
    let file = share_file(all);

    let error = all[US].call("ada", "attachment_remove", file.clone()).unwrap_err();
    assert_eq!(error["name"], "attachment_unknown");
    assert!(error.to_string().contains("remove the file there, or erase the message"), "{error}");

    all[EU].ok("ada", "attachment_remove", file);
    assert_converged(all);
    assert_eq!(all[US].bodies(), json!([{"attachments": [], "text": "mine"}]));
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
