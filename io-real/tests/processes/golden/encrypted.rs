//! A golden file of release 3, with an encrypted room and a device.

use serde_json::json;

use super::rows_on_disk::serve;
use super::{cluster_of, done, inspected, keep, sparse, tiny};
use crate::support::Folder;

const DEVICE: &str = "000102030405060708090a0b0c0d0e0f";

#[test]
fn a_file_of_release_3_keeps_its_fences_and_devices() {
    let folder = Folder::new("encrypted");
    let file = folder.unpacked("v2-encrypted/data");
    done(&["moved", "--stopped-before-copying", &file]);
    let (_nodes, mut backend) = serve(&file, &cluster_of(&inspected(&file, None)));
    let mut call = |method: &str, members| backend.call(method, &members).unwrap().unwrap();
    let info = call("room_info", json!({"as": "bob", "room": "secret"}));
    let joining = &call("history", json!({"room": "secret", "from": 2}))["messages"][0];
    assert_eq!(
        [&info["encrypted"], &info["basis"], &info["first_joined"]],
        [&json!(true), &json!("3"), &joining["time"]]
    );
    assert_eq!(
        call("devices", json!({"users": ["ada"]}))["users"][0]["devices"][0]["certificate"],
        "Y2VydA=="
    );
    assert_eq!(
        call("key_package_claim", json!({"user": "ada", "device": DEVICE}))["key_package"],
        "A".repeat(400)
    );
}

/// See `golden/README.md`.
#[test]
#[ignore = "a generator of golden files for the current formats; it overwrites none"]
fn make_golden_file_of_encryption() {
    let folder = Folder::new("made-encrypted");
    let file = folder.path("data");
    let (nodes, mut backend) = serve(&file, &tiny(&file));
    let mut call = |method, members| drop(backend.call(method, &members).unwrap().unwrap());
    call("room_create", json!({"room": "secret", "members": ["ada"], "encrypted": true}));
    call("member_set", json!({"room": "secret", "user": "bob"}));
    call("handshake", json!({"room": "secret", "basis": 2, "data": "AAAA", "fence": true}));
    call(
        "device_set",
        json!({"as": "ada", "device": DEVICE, "version": 1, "certificate": "Y2VydA==", "last_resort": "A".repeat(400)}),
    );
    // These put the rows into a checkpoint.
    (0..20).for_each(|number| call("publish", json!({"room": "secret", "body": number, "basis": 3})));
    drop(nodes);
    keep("v2-encrypted/data.sparse", &sparse::pack(&std::fs::read(&file).unwrap()));
}
