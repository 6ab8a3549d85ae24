//! Golden files of releases 2 and 3: grown tables, rooms with members and their entries, and a time that was reset.

use std::path::Path;

use serde_json::{Value, json};

use super::{
    MESSAGES, PARTS, Shard, assert_rows_kept, cluster_of, done, golden, inspected, keep, rows, sparse, tiny,
};
use crate::support::Folder;

pub(super) fn call(shard: &Shard, method: &str, members: Value) -> Value {
    shard.ask(&json!({"id": 1, method: members}), method)
}

/// Checks that a shard holds the state that `make_golden_files_of_rooms_with_members` wrote.
fn assert_serves_rooms_with_members(shard: &Shard) {
    let team = json!({"room": "team", "consistency": "linearizable"});
    let members = call(shard, "members", team.clone());
    let roles: Vec<_> = members["members"].as_array().unwrap().iter().map(|row| &row["role"]).collect();
    assert_eq!(roles, ["owner", "reader"], "{members}");
    assert_eq!(call(shard, "room_info", team)["title"], "Tëam");
    let current = json!({"room": "team", "current": true, "consistency": "linearizable"});
    let history = call(shard, "history", current);
    let edited = history["messages"].as_array().unwrap().iter().find(|row| row["body"] == "edited");
    assert!(edited.is_some_and(|row| row["reactions"].to_string().contains("🐯")), "{history}");
    let capacity = ["capacity", "--cluster", &shard.cluster, "--replicas", &shard.replica, "--json"];
    assert_eq!(rows(&done(&capacity))[0]["rooms"]["size"], 40);
}

#[test]
fn files_of_release_2_keep_their_content_and_serve() {
    let folder = Folder::new("rooms");
    let file = folder.unpacked("v2-rooms/data");
    let found = inspected(&file, None);
    assert_rows_kept(&std::fs::read_to_string(golden().join("v2-rooms/data.json")).unwrap(), &found);
    done(&["verify", &file]);
    let export = golden().join("v2-rooms/team.jsonl");
    done(&["verify", export.to_str().unwrap()]);
    let again = done(&["export", "--room", "team", "--file", &file]);
    assert_eq!(again, std::fs::read_to_string(export).unwrap());
    let direct =
        rows(&found).into_iter().find(|row| row["room"].as_str().is_some_and(|id| id.starts_with('@')));
    let (direct, out) = (direct.unwrap()["room"].as_str().unwrap().to_owned(), folder.path("direct.jsonl"));
    done(&["export", "--room", &direct, "--file", &file, "--out", &out]);
    done(&["verify", &out]);
    done(&["moved", "--stopped-before-copying", &file]);
    assert_serves_rooms_with_members(&Shard::start(&folder, &cluster_of(&found), &file, None));

    let (backup, restored) = (folder.unpacked_backup("v2-rooms", &PARTS), folder.path("restored"));
    let cluster = "601d0000000000000000000000000005";
    let words = ["restore", "--unverified", "--from", &backup, "--cluster", cluster, "--replica", "0"];
    done(&[&words[..], &["--out", &restored, "--unsealed"]].concat());
    assert_serves_rooms_with_members(&Shard::start(&folder, cluster, &restored, None));
}

#[test]
fn a_file_of_release_3_whose_time_was_reset_keeps_its_content_and_takes_current_keys() {
    let folder = Folder::new("reset");
    let file = folder.unpacked("v2-reset/data");
    let found = inspected(&file, None);
    assert_rows_kept(&std::fs::read_to_string(golden().join("v2-reset/data.json")).unwrap(), &found);
    done(&["moved", "--stopped-before-copying", &file]);
    let shard = Shard::start(&folder, &cluster_of(&found), &file, None);
    assert_serves_rooms_with_members(&shard);
    assert_eq!(shard.publish("general", 1)["seq"], "64");
}

/// See `golden/README.md`.
#[test]
#[ignore = "a generator of golden files for the current formats; it overwrites none"]
fn make_golden_files_of_rooms_with_members() {
    let folder = Folder::new("made-rooms");
    let (file, backup) = (folder.path("data"), folder.path("backup"));
    let shard = Shard::start(&folder, &tiny(&file), &file, None);
    call(&shard, "room_create", json!({"room": "team", "kind": "private", "title": "Tëam"}));
    call(&shard, "member_set", json!({"room": "team", "user": "bob", "role": "reader"}));
    let seq = shard.publish("team", 1000)["seq"].clone();
    call(&shard, "edit", json!({"room": "team", "seq": seq, "body": "edited"}));
    call(&shard, "react", json!({"room": "team", "seq": seq, "emoji": "🐯"}));
    let direct = call(&shard, "direct_open", json!({"users": ["ada", "bob"]}));
    shard.publish(direct["room"].as_str().unwrap(), 1001);
    shard.open("general");
    (1..=MESSAGES / 2).for_each(|number| drop(shard.publish("general", number)));
    done(&["capacity", "--cluster", &shard.cluster, "--replicas", &shard.replica, "--rooms", "40"]);
    // These put the growth into a checkpoint.
    (MESSAGES / 2 + 1..=MESSAGES).for_each(|number| drop(shard.publish("general", number)));
    assert_serves_rooms_with_members(&shard);
    drop(shard);
    keep("v2-rooms/data.sparse", &sparse::pack(&std::fs::read(&file).unwrap()));
    keep("v2-rooms/data.json", inspected(&file, None).as_bytes());
    keep("v2-rooms/team.jsonl", done(&["export", "--room", "team", "--file", &file]).as_bytes());
    done(&["backup", "--unsigned", "--file", &file, "--out", &backup]);
    for part in PARTS {
        let bytes = std::fs::read(Path::new(&backup).join(part)).unwrap();
        keep(&format!("v2-rooms/backup/{part}.sparse"), &sparse::pack(&bytes));
    }
}
