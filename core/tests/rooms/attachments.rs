//! Uploads, and the sweeps that remove their objects.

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

    fn sign_download(&self, object: &str, _: UrlValidity, _: &str, _: &str) -> String {
        object.into()
    }
}

fn add_store(harness: &mut Harness, unused: Duration) {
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
