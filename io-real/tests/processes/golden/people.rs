//! A golden file of release 3, with the rows about users.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::rows_on_disk::serve;
use super::{cluster_of, done, inspected, keep, sparse, tiny};
use crate::support::Folder;
use crate::support::nodes::TIMEOUT;

fn finished_deletion(call: &mut impl FnMut(&str, Value) -> Value) -> Value {
    let began = Instant::now();
    loop {
        let status = call("user_deletion", json!({"user": "eve"}));
        if status["state"] == "done" {
            return status;
        }
        assert!(began.elapsed() < TIMEOUT, "{status}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_file_of_release_3_keeps_its_people_and_finishes_their_deletion() {
    let folder = Folder::new("people");
    let file = folder.unpacked("v2-people/data");
    done(&["moved", "--stopped-before-copying", &file]);
    let (_nodes, mut backend) = serve(&file, &cluster_of(&inspected(&file, None)));
    let mut call = |method: &str, members| backend.call(method, &members).unwrap().unwrap();
    let status = finished_deletion(&mut call);
    assert_eq!([&status["rooms_left"], &status["kept"]], [&json!(1), &json!(["team"])]);
    let profile = json!({"user": "ada", "name": "Ada", "meta": "m".repeat(500)});
    assert_eq!(call("users", json!({"users": ["ada"]}))["users"], json!([profile]));
    assert_eq!(call("blocks", json!({"as": "ada"}))["users"], json!(["eve"]));
    let room = &call("rooms", json!({"as": "ada"}))["rooms"][0];
    assert!(room["mentions"] == 1 && room["silenced"] == true, "{room}");
    assert_eq!(call("history", json!({"room": "@reports"}))["messages"][0]["body"]["reason"], "spam");
}

/// See `golden/README.md`.
#[test]
#[ignore = "a generator of golden files for the current formats; it overwrites none"]
fn make_golden_file_of_people() {
    let folder = Folder::new("made-people");
    let file = folder.path("data");
    let (nodes, mut backend) = serve(&file, &tiny(&file));
    let mut call = |method, members| drop(backend.call(method, &members).unwrap().unwrap());
    call("room_create", json!({"room": "team", "members": ["ada", "eve"], "immutable": true}));
    call("publish", json!({"as": "eve", "room": "team", "body": 1, "mentions": ["ada"]}));
    call("user_set", json!({"user": "ada", "name": "Ada", "meta": "m".repeat(500)}));
    call("inbox_set", json!({"as": "ada", "room": "team", "silenced": true}));
    call("report", json!({"as": "ada", "room": "team", "seq": 2, "reason": "spam"}));
    call("block", json!({"as": "ada", "user": "eve"}));
    call("user_delete", json!({"user": "eve", "erase": true}));
    // These put the rows into a checkpoint.
    (0..20).for_each(|number| call("publish", json!({"room": "team", "body": number})));
    drop(nodes);
    keep("v2-people/data.sparse", &sparse::pack(&std::fs::read(&file).unwrap()));
}
