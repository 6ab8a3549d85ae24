//! A golden file of release 4, whose indexes have sector maps.

use std::os::unix::fs::FileExt as _;

use serde_json::json;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::offline::Stopped;
use tigerchat_core::store::history::run::{ENTRY, Run};

use super::rooms::call;
use super::{MESSAGES, Shard, cluster_of, done, inspected, keep, sparse, tiny};
use crate::support::Folder;

/// The messages of `team`. They fill more than a sector within one interval.
const LONG_MESSAGES: usize = 12;

fn body(number: usize) -> String {
    format!("{number:02} ").repeat(200)
}

fn assert_has_maps(path: &str) {
    let file = std::fs::File::open(path).unwrap();
    let stopped = Stopped::read(&mut |offset, into| file.read_exact_at(into, offset).is_ok()).unwrap();
    // Without maps, an index has only its entries and 12 bytes for each room.
    let has_maps = |run: &Run| !(run.index_bytes() - run.entries.len() * ENTRY).is_multiple_of(12);
    assert!(stopped.chat().forest().tree().runs().any(has_maps));
}

#[test]
fn a_file_of_release_4_finds_records_and_rows_by_its_sector_maps() {
    let folder = Folder::new("sectors");
    let file = folder.unpacked("v2-sectors/data");
    assert_has_maps(&file);
    done(&["verify", &file]);
    done(&["moved", "--stopped-before-copying", &file]);

    let shard = Shard::start(&folder, &cluster_of(&inspected(&file, None)), &file, None);
    let members = call(&shard, "members", json!({"room": "team", "consistency": "linearizable"}));
    assert_eq!(members["members"][1]["user"], "bob");

    for number in 0..LONG_MESSAGES {
        let page = call(&shard, "history", json!({"room": "team", "from": number + 2, "limit": 1}));
        assert_eq!(page["messages"][0]["body"], body(number));
    }
}

/// See `golden/README.md`.
#[test]
#[ignore = "a generator of golden files for the current formats; it overwrites none"]
fn make_golden_file_of_sector_maps() {
    let folder = Folder::new("made-sectors");
    let file = folder.path("data");
    let shard = Shard::start(&folder, &tiny(&file), &file, None);
    shard.open("general");
    call(&shard, "room_create", json!({"room": "team", "members": ["bob"]}));
    for number in 0..LONG_MESSAGES {
        call(&shard, "publish", json!({"room": "team", "body": body(number)}));
    }

    // These put the messages and the members into a checkpoint.
    (1..=MESSAGES / 2).for_each(|number| drop(shard.publish("general", number)));
    drop(shard);

    assert_has_maps(&file);
    keep("v2-sectors/data.sparse", &sparse::pack(&std::fs::read(&file).unwrap()));
}
