//! Uploads that no message names: their limit, and their early end.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::edge::{AttachmentLimits, Attachments};
use tigerchat_core::types::TenantId;

use super::{HOUR, Names, add_store, file, send_file, sweep, upload};
use crate::rooms::{harness, harness_of_release, restart_from_checkpoint, team};
use crate::support::gateway::Harness;

fn named(id: &str) -> Value {
    json!({"room": "team", "attachment": id})
}

fn message(id: &str) -> Value {
    json!({"room": "team", "body": 1, "attachments": [id]})
}

fn allow_two_unused_bytes(harness: &mut Harness) {
    let mut limits = AttachmentLimits::default();
    limits.user_unused_bytes = Some(2);

    let mut settings = Attachments::new(Arc::new(Names));
    settings.sweep = Duration::from_millis(200);
    settings.tenants = vec![(TenantId(1), limits)];
    harness.edge(0).set_attachments(Some(settings));
}

#[test]
fn a_user_at_the_limit_of_unused_uploads_must_publish_or_cancel_one() {
    let harness = &mut harness();
    allow_two_unused_bytes(harness);
    let (mut ada, _) = team(harness);
    let [used, cancelled] = [(); 2].map(|()| upload(harness, &mut ada));
    assert_eq!(ada.call(harness, "upload", file()).unwrap_err()["limit"], "2");
    harness.user(0, "bob").ok(harness, "upload", file());

    ada.ok(harness, "publish", message(&used));
    for _ in 0..2 {
        ada.ok(harness, "upload_cancel", named(&cancelled));
        upload(harness, &mut ada);
    }
    assert_eq!(ada.error(harness, "publish", message(&cancelled)), "attachment_unknown");

    assert_eq!(sweep(harness, |_| false), BTreeSet::from([cancelled]));
    assert_eq!(ada.error(harness, "upload", file()), "quota_exceeded");
}

#[test]
fn a_shard_of_release_3_takes_uploads_without_the_new_limit() {
    let harness = &mut harness_of_release(3);
    allow_two_unused_bytes(harness);
    let (mut ada, _) = team(harness);
    let [id, ..] = [(); 3].map(|()| upload(harness, &mut ada));
    assert_eq!(ada.call(harness, "upload_cancel", named(&id)).unwrap_err()["name"], "upgrade_pending");
}

#[test]
fn a_cancellation_spares_a_published_file_and_the_upload_of_another_user() {
    let harness = &mut harness();
    add_store(harness, HOUR);
    let (mut ada, _) = team(harness);
    let mut bob = harness.user(0, "bob");
    let published = send_file(harness, &mut ada);
    let others = upload(harness, &mut bob);

    for id in [published["attachment"].as_str().unwrap(), &others] {
        ada.ok(harness, "upload_cancel", named(id));
    }
    assert_eq!(sweep(harness, |_| false), BTreeSet::new());
    bob.ok(harness, "publish", message(&others));
}

#[test]
fn unused_uploads_end_with_their_room() {
    let harness = &mut harness();
    add_store(harness, HOUR);
    let (mut ada, _) = team(harness);
    // More than one page of garbage.
    let ids = BTreeSet::from([(); 50].map(|()| upload(harness, &mut ada)));
    ada.ok(harness, "room_delete", json!({"room": "team"}));
    ada.ok(harness, "room_create", json!({"room": "team"}));
    let later = upload(harness, &mut ada);

    restart_from_checkpoint(harness);
    assert_eq!(sweep(harness, |_| false), ids);
    assert_eq!(harness.edge(0).attachment_bytes().next().unwrap().1, 1);
    ada.ok(harness, "publish", message(&later));
}

#[test]
fn unused_uploads_end_with_their_user() {
    for erases in [false, true] {
        let harness = &mut harness();
        add_store(harness, HOUR);
        let (mut ada, _) = team(harness);
        let mut bob = harness.user(0, "bob");
        let published = send_file(harness, &mut bob);
        let unused = upload(harness, &mut bob);
        upload(harness, &mut ada);

        let mut server = harness.user(0, "server");
        server.ok(harness, "user_delete", json!({"user": "bob", "erase": erases}));
        assert!((0..300).any(|_| {
            harness.pass(100);
            server.ok(harness, "user_deletion", json!({"user": "bob"}))["state"] == "done"
        }));
        assert_eq!(server.error(harness, "download", named(&unused)), "attachment_unknown");

        let mut ended = BTreeSet::from([unused]);
        ended.extend(published["attachment"].as_str().filter(|_| erases).map(String::from));
        assert_eq!(sweep(harness, |_| false), ended);
    }
}

#[test]
fn only_a_backend_reads_an_upload_before_its_message() {
    let harness = &mut harness();
    add_store(harness, HOUR);
    let (mut ada, _) = team(harness);
    let id = upload(harness, &mut ada);
    let mut server = harness.user(0, "server");
    assert_eq!(server.ok(harness, "download", named(&id))["url"], format!("1/{id}"));
    assert_eq!(ada.error(harness, "download", named(&id)), "attachment_unknown");

    let of_message = json!({"room": "team", "attachment": id, "seq": 1});
    assert_eq!(server.error(harness, "download", of_message), "attachment_unknown");
    let forward = json!({"room": "team", "from_room": "team", "attachment": id});
    assert_eq!(server.error(harness, "forward", forward), "attachment_unknown");
}
