//! A golden file of release 3, with the keys of a deleted room, of a deletion, and of a command that changed nothing.

use serde_json::{Value, json};

use super::{
    MESSAGES, Shard, assert_rows_kept, cluster_of, done, golden, inspected, keep, key, sparse, tiny,
};
use crate::support::Folder;

/// Repeats the commands that `make_golden_file_of_keys` has sent.
fn assert_remembers(shard: &Shard, [publish, delete, add]: &[Value; 3]) {
    assert_eq!(shard.ask(publish, "error")["name"], "room_deleted");
    assert_eq!(shard.ask(delete, "room_delete")["duplicate"], true);
    assert_eq!(shard.ask(add, "member_set")["seq"], "1");
    let members = json!({"id": 1, "members": {"room": "team", "consistency": "linearizable"}});
    assert_eq!(shard.ask(&members, "members")["members"][1]["role"], "banned");
}

#[test]
fn a_file_of_release_3_remembers_keys_that_have_no_entry() {
    let folder = Folder::new("keys");
    let file = folder.unpacked("v2-keys/data");
    let read = |name: &str| std::fs::read_to_string(golden().join("v2-keys").join(name)).unwrap();
    let found = inspected(&file, None);
    assert_rows_kept(&read("data.json"), &found);
    done(&["moved", "--stopped-before-copying", &file]);
    let commands = serde_json::from_str(&read("commands.json")).unwrap();
    assert_remembers(&Shard::start(&folder, &cluster_of(&found), &file, None), &commands);
}

/// See `golden/README.md`.
#[test]
#[ignore = "a generator of golden files for the current formats; it overwrites none"]
fn make_golden_file_of_keys() {
    let folder = Folder::new("made-keys");
    let file = folder.path("data");
    let shard = Shard::start(&folder, &tiny(&file), &file, None);
    shard.open("general");
    (1..=MESSAGES).for_each(|number| drop(shard.publish("general", number)));
    let create = json!({"id": 1, "room_create": {"room": "team", "members": ["bob"]}});
    let commands = [
        json!({"id": 1, "publish": {"room": "team", "key": key(1001), "body": "first room"}}),
        json!({"id": 1, "room_delete": {"room": "team", "key": key(1002), "expect_seq": 2}}),
        json!({"id": 1, "member_set": {"room": "team", "key": key(1003), "user": "bob", "role": "member"}}),
    ];
    shard.ask(&create, "room_create");
    // The condition waits for release 3.
    shard
        .ask(&json!({"id": 1, "room_update": {"room": "team", "title": "", "expect_seq": 1}}), "room_update");
    shard.ask(&commands[0], "publish");
    shard.ask(&commands[1], "room_delete");
    shard.ask(&create, "room_create");
    shard.ask(&commands[2], "member_set");
    shard.ask(
        &json!({"id": 1, "member_set": {"room": "team", "user": "bob", "role": "banned"}}),
        "member_set",
    );
    // These put the keys into a checkpoint, and use none.
    let refused = json!({"id": 1, "publish": {"room": "nowhere", "body": 1}});
    (1..=MESSAGES).for_each(|_| drop(shard.ask(&refused, "error")));
    assert_remembers(&shard, &commands);
    drop(shard);
    keep("v2-keys/data.sparse", &sparse::pack(&std::fs::read(&file).unwrap()));
    keep("v2-keys/data.json", inspected(&file, None).as_bytes());
    keep("v2-keys/commands.json", &serde_json::to_vec(&commands).unwrap());
}
