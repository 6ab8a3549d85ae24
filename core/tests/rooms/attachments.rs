//! Uploads, and the sweeps that remove their objects.

mod unused;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::edge::{AttachmentLimits, AttachmentStore, Attachments, SignedUrl, UrlValidity};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::history::reader::NoBlocks;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::stores::Origin;

use super::{harness, harness_of_release, restart_from_checkpoint, team};
use crate::support::gateway::Harness;
use crate::support::users::User;

/// A URL is the name of its object.
#[derive(Debug)]
struct Names;

impl AttachmentStore for Names {
    fn sign_upload(&self, object: &str, _: UrlValidity, _: u64, _: &[u8; 32]) -> SignedUrl {
        SignedUrl { url: object.into(), headers: Vec::new() }
    }

    fn sign_copy(&self, object: &str, _: UrlValidity, original: &str) -> Option<SignedUrl> {
        Some(SignedUrl { url: object.into(), headers: vec![("original", original.into())] })
    }

    fn sign_download(&self, object: &str, _: UrlValidity, _: &str, _: &str) -> String {
        object.into()
    }
}

pub(crate) fn add_store(harness: &mut Harness, unused: Duration) {
    let mut settings = Attachments::new(Arc::new(Names));
    (settings.unused, settings.sweep) = (unused, Duration::from_millis(200));
    settings.tenants = vec![(TenantId(1), AttachmentLimits::default())];
    harness.edge(0).set_attachments(Some(settings));
}

fn file() -> Value {
    json!({"room": "team", "size": 1, "sha256": "0".repeat(64)})
}

fn upload(harness: &mut Harness, user: &mut User) -> String {
    user.ok(harness, "upload", file())["attachment"].as_str().unwrap().into()
}

/// Lets sweeps run against a store that refuses some ids. Returns the others that it was asked to remove.
fn sweep(harness: &mut Harness, is_refused: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let mut removed = BTreeSet::new();
    for _ in 0..60 {
        harness.pass(50);
        while let Some(removal) = harness.edge(0).next_removal() {
            let ids = removal.objects.iter().map(|object| object.strip_prefix("1/").unwrap().to_owned());
            let (refused, done): (Vec<_>, Vec<_>) = ids.partition(|id| is_refused(id));
            harness.edge(0).removal_ended(removal.ticket, refused.len());
            removed.extend(done);
        }
    }
    removed
}

#[test]
fn a_deleted_rooms_objects_outlast_restarts_and_one_that_is_refused_stops_no_other() {
    let mut harness = harness();
    add_store(&mut harness, Duration::from_secs(3_600));
    let (mut ada, _) = team(&mut harness);
    let mut ids = BTreeSet::new();
    // More than one page of garbage.
    for _ in 0..6 {
        let named = [(); 10].map(|()| upload(&mut harness, &mut ada));
        ada.ok(&mut harness, "publish", json!({"room": "team", "body": 1, "attachments": named}));
        ids.extend(named);
    }
    restart_from_checkpoint(&mut harness);
    assert_eq!(sweep(&mut harness, |_| false), BTreeSet::new());

    ada.ok(&mut harness, "room_delete", json!({"room": "team"}));
    ada.ok(&mut harness, "room_create", json!({"room": "team"}));
    let stuck = ids.pop_first().unwrap();
    let asked = json!({"room": "team", "attachment": stuck});
    assert_eq!(ada.error(&mut harness, "download", asked), "attachment_unknown");
    assert_eq!(sweep(&mut harness, |_| true), BTreeSet::new());
    restart_from_checkpoint(&mut harness);
    assert_eq!(sweep(&mut harness, |id| id == stuck), ids);
    assert!(sweep(&mut harness, |_| false).contains(&stuck));
    assert_eq!(sweep(&mut harness, |_| false), BTreeSet::new());
    assert_eq!(harness.edge(0).attachment_bytes().next().unwrap().1, 0);
}

#[test]
fn an_unused_upload_ends_on_an_idle_shard() {
    let mut harness = harness();
    add_store(&mut harness, Duration::from_secs(1));
    let (mut ada, _) = team(&mut harness);
    let [used, unused] = [(); 2].map(|()| upload(&mut harness, &mut ada));
    ada.ok(&mut harness, "publish", json!({"room": "team", "body": 1, "attachments": [used]}));
    assert_eq!(sweep(&mut harness, |_| false), BTreeSet::from([unused.clone()]));
    let late = json!({"room": "team", "body": 2, "attachments": [unused]});
    assert_eq!(ada.error(&mut harness, "publish", late), "attachment_unknown");
    ada.ok(&mut harness, "download", json!({"room": "team", "attachment": used}));
}

#[test]
fn an_unused_upload_from_before_a_restore_is_removed_only_by_an_edge_that_checks_owners() {
    let mut harness = harness();
    add_store(&mut harness, Duration::from_secs(1));
    let (mut ada, _) = team(&mut harness);
    let unused = upload(&mut harness, &mut ada);
    sweep(&mut harness, |_| true);

    let Origin(own) = Origin::of(harness.edge(0).config().cluster);
    let [original, restored, for_old_edge] =
        [(own, 1_025_u32), (!own, 1_025), (!own, 1_024)].map(|(origin, space)| {
            // The sweep query of `docs/reference/attachments-format.md`.
            let query = [&[32_u8][..], &origin.to_le_bytes(), &[0; 16], &space.to_le_bytes()].concat();
            let mut page = Vec::<u8>::new();
            harness.cluster.replica(0).machine().query(&query, &mut NoBlocks, &mut page).unwrap();
            page
        });
    assert_eq!(restored, original);
    assert_ne!(for_old_edge, original);
    assert_eq!(sweep(&mut harness, |_| false), BTreeSet::from([unused]));
}

#[test]
fn a_shard_of_an_earlier_release_gets_no_upload_and_no_sweep() {
    let mut harness = harness_of_release(2);
    add_store(&mut harness, Duration::from_secs(1));
    let (mut ada, _) = team(&mut harness);
    assert_eq!(ada.call(&mut harness, "upload", file()).unwrap_err()["code"], 12006);
    assert_eq!(sweep(&mut harness, |_| false), BTreeSet::new());
    ada.send(&mut harness, "team", "it still works");
}

const HOUR: Duration = Duration::from_secs(3_600);

/// Sends a message with one file. Returns the fields that name both.
fn send_file(harness: &mut Harness, user: &mut User) -> Value {
    let id = upload(harness, user);
    let message = json!({"room": "team", "body": {"attachments": [{"id": id}]}, "attachments": [id]});
    json!({"room": "team", "seq": user.ok(harness, "publish", message)["seq"], "attachment": id})
}

fn ids(files: &[&Value]) -> BTreeSet<String> {
    files.iter().map(|file| file["attachment"].as_str().unwrap().into()).collect()
}

#[test]
fn a_forwarded_file_outlives_its_first_message_and_ends_with_its_last() {
    let harness = &mut harness();
    add_store(harness, HOUR);
    let (mut ada, _) = team(harness);
    let mut bob = harness.user(0, "bob");
    let original = send_file(harness, &mut ada);
    bob.ok(harness, "room_create", json!({"room": "own"}));

    let forward = json!({"room": "own", "from_room": "team", "attachment": original["attachment"]});
    let copy = bob.ok(harness, "forward", forward.clone());
    assert_eq!(copy["headers"][0]["value"], bob.ok(harness, "download", original.clone())["url"]);
    let sent = bob.ok(harness, "publish", json!({"room": "own", "body": 1, "attachments": ids(&[&copy])}));

    ada.ok(harness, "erase", json!({"room": "team", "seq": original["seq"]}));
    assert_eq!(bob.error(harness, "forward", forward), "attachment_unknown");
    assert_eq!(sweep(harness, |_| false), ids(&[&original]));
    assert_eq!(harness.edge(0).attachment_bytes().next().unwrap().1, 1);
    bob.ok(harness, "download", json!({"room": "own", "attachment": copy["attachment"]}));

    bob.ok(harness, "erase", json!({"room": "own", "seq": sent["seq"]}));
    assert_eq!(sweep(harness, |_| false), ids(&[&copy]));
}

#[test]
fn a_forward_needs_access_to_both_rooms() {
    let harness = &mut harness();
    add_store(harness, HOUR);
    let (mut ada, _) = team(harness);
    let original = send_file(harness, &mut ada);
    let mut eve = harness.user(0, "eve");
    eve.ok(harness, "room_create", json!({"room": "own"}));

    let from = |room: &str| json!({"room": "own", "from_room": room, "attachment": original["attachment"]});
    assert_eq!(eve.error(harness, "forward", from("team")), "not_member");
    assert_eq!(eve.error(harness, "forward", from("own")), "attachment_unknown");
    assert_eq!(ada.error(harness, "forward", from("team")), "not_member");
}

#[test]
fn a_moderator_removes_a_file_with_its_preview_and_the_rest_of_the_message_stays() {
    let harness = &mut harness();
    add_store(harness, HOUR);
    let (mut ada, _) = team(harness);
    let mut bob = harness.user(0, "bob");
    let [id, preview, other] = [(); 3].map(|()| upload(harness, &mut bob));
    let sent =
        bob.ok(harness, "publish", json!({"room": "team", "body": 1, "attachments": [id, preview, other]}));
    let body =
        json!({"attachments": [{"id": id, "preview": {"id": preview}}, 7, {"id": other}], "text": "new"});
    bob.ok(harness, "edit", json!({"room": "team", "seq": sent["seq"], "body": body}));

    let file = json!({"room": "team", "seq": sent["seq"], "attachment": id});
    ada.ok(harness, "attachment_remove", file.clone());
    let page =
        bob.ok(harness, "history", json!({"room": "team", "current": true, "consistency": "linearizable"}));
    assert_eq!(page["messages"][0]["body"], json!({"attachments": [7, {"id": other}], "text": "new"}));
    assert_eq!(bob.error(harness, "download", file), "attachment_unknown");

    restart_from_checkpoint(harness);
    assert_eq!(sweep(harness, |_| false), BTreeSet::from([id, preview]));
    assert_eq!(harness.edge(0).attachment_bytes().next().unwrap().1, 1);
}

#[test]
fn a_member_cannot_remove_the_file_of_another_user() {
    let harness = &mut harness();
    add_store(harness, HOUR);
    let (mut ada, _) = team(harness);
    let mut bob = harness.user(0, "bob");
    let others = send_file(harness, &mut ada);
    let own = send_file(harness, &mut bob);
    assert_eq!(bob.error(harness, "attachment_remove", others.clone()), "forbidden");

    let misplaced = json!({"room": "team", "seq": own["seq"], "attachment": others["attachment"]});
    assert_eq!(bob.error(harness, "attachment_remove", misplaced), "attachment_unknown");

    let body = json!({"attachments": [{"id": own["attachment"], "preview": {"id": others["attachment"]}}]});
    bob.ok(harness, "edit", json!({"room": "team", "seq": own["seq"], "body": body}));
    bob.ok(harness, "attachment_remove", own.clone());
    assert_eq!(sweep(harness, |_| false), ids(&[&own]));
}

fn file_of_type(room: &str, content_type: &str) -> Value {
    json!({"room": room, "size": 20, "sha256": "0".repeat(64), "content_type": content_type})
}

/// Creates the plain room `team` and the encrypted room `secret`. Returns their owner.
fn plain_and_encrypted_rooms(harness: &mut Harness) -> User {
    add_store(harness, HOUR);
    let (mut ada, _) = team(harness);
    ada.ok(harness, "room_create", json!({"room": "secret", "kind": "private", "encrypted": true}));
    ada
}

#[test]
fn an_encrypted_room_refuses_an_upload_whose_type_shows_a_plain_file() {
    let harness = &mut harness();
    let mut ada = plain_and_encrypted_rooms(harness);

    for plain in ["image/png", "application/pdf", "application/octet-stream; plain=1"] {
        assert_eq!(ada.error(harness, "upload", file_of_type("secret", plain)), "room_encrypted");
        ada.ok(harness, "upload", file_of_type("team", plain));
    }
    for opaque in ["", "application/octet-stream", "Application/Octet-Stream; charset=binary"] {
        ada.ok(harness, "upload", file_of_type("secret", opaque));
    }
}

#[test]
fn a_shard_of_release_3_ignores_the_mark_of_a_plain_upload() {
    let harness = &mut harness_of_release(3);
    let mut ada = plain_and_encrypted_rooms(harness);

    let id = ada.ok(harness, "upload", file_of_type("secret", "image/png"))["attachment"].take();
    ada.ok(harness, "publish", json!({"room": "secret", "basis": 1, "body": 1, "attachments": [id]}));
}

/// Sends a file to a new encrypted room. Returns the fields of its removal.
fn send_encrypted_file(harness: &mut Harness, user: &mut User, room: &Value) -> Value {
    let file = json!({"room": room, "size": 1, "sha256": "0".repeat(64)});
    let id = user.ok(harness, "upload", file)["attachment"].take();
    let sent = user.ok(harness, "publish", json!({"room": room, "basis": 1, "body": 1, "attachments": [id]}));
    json!({"room": room, "seq": sent["seq"], "attachment": id, "basis": 1, "data": "AAAA"})
}

#[test]
fn a_blocked_author_cannot_write_through_the_removal_of_an_encrypted_file() {
    let harness = &mut harness();
    add_store(harness, HOUR);
    let (mut ada, _) = team(harness);
    let mut bob = harness.user(0, "bob");
    let room = ada.ok(harness, "direct_open", json!({"users": ["bob"], "encrypted": true}))["room"].take();
    let removal = send_encrypted_file(harness, &mut bob, &room);

    ada.ok(harness, "block", json!({"user": "bob"}));
    assert_eq!(bob.error(harness, "attachment_remove", removal.clone()), "blocked");

    ada.ok(harness, "unblock", json!({"user": "bob"}));
    bob.ok(harness, "attachment_remove", removal);
}

#[test]
fn a_retried_removal_gets_its_first_result_after_another_edit() {
    let harness = &mut harness();
    add_store(harness, HOUR);
    let (mut ada, _) = team(harness);
    let mut removal = send_file(harness, &mut ada);
    removal["idempotency_key"] = "once".into();

    let first = ada.ok(harness, "attachment_remove", removal.clone());
    ada.ok(harness, "edit", json!({"room": "team", "seq": removal["seq"], "body": 2}));
    assert_eq!(ada.ok(harness, "attachment_remove", removal)["seq"], first["seq"]);
}

#[test]
fn a_download_gets_a_longer_lifetime_up_to_the_limit() {
    let harness = &mut harness();
    add_store(harness, HOUR);
    let (mut ada, _) = team(harness);
    let mut file = send_file(harness, &mut ada);

    let [usual, longer, longest] = [1, 3_600, u32::MAX].map(|seconds| {
        file["lifetime"] = seconds.into();
        ada.ok(harness, "download", file.clone())["expires_at"].as_str().unwrap().parse::<u64>().unwrap()
    });
    assert_eq!([longer, longest].map(|end| (end - usual) / 60_000), [55, 355]);
}

#[test]
fn an_authors_erasure_reaches_a_moderators_removal_that_has_outlived_the_message() {
    let harness = &mut harness();
    add_store(harness, HOUR);
    let (mut ada, _) = team(harness);
    let mut bob = harness.user(0, "bob");
    ada.ok(harness, "room_update", json!({"room": "team", "retain_bytes": 2_800}));
    let file = send_file(harness, &mut bob);
    let fill = |harness: &mut Harness, user: &mut User| {
        for _ in 0..16 {
            user.send(harness, "team", &"x".repeat(98));
        }
    };

    fill(harness, &mut ada);
    let edit = ada.ok(harness, "attachment_remove", file.clone());
    fill(harness, &mut ada);
    let read =
        |it: &Value| json!({"room": "team", "from": it["seq"], "limit": 1, "consistency": "linearizable"});
    assert_eq!(ada.error(harness, "history", read(&file)), "position_gone");
    restart_from_checkpoint(harness);

    let mut server = harness.user(0, "server");
    server.ok(harness, "user_delete", json!({"user": "bob", "erase": true}));
    assert!((0..300).any(|_| {
        harness.pass(100);
        server.ok(harness, "user_deletion", json!({"user": "bob"}))["state"] == "done"
    }));
    assert_eq!(ada.ok(harness, "history", read(&edit))["messages"][0]["erased"], true);
}
