//! A golden file of release 3, with a long name and the trace of a reaction.

use serde_json::json;

use super::rooms::call;
use super::{MESSAGES, Shard, cluster_of, done, inspected, keep, sparse, tiny};
use crate::support::Folder;

#[test]
fn a_file_of_release_3_keeps_long_names_and_traces_also_through_a_backup() {
    let folder = Folder::new("long-names");
    let file = folder.unpacked("v2-long-names/data");
    let (backup, restored) = (folder.path("backup"), folder.path("restored"));
    let (cluster, other) = (cluster_of(&inspected(&file, None)), "601d0000000000000000000000000006");
    done(&["verify", &file]);
    done(&["backup", "--unsigned", "--file", &file, "--out", &backup]);
    let words = ["restore", "--unverified", "--from", &backup, "--cluster", other, "--replica", "0"];
    done(&[&words[..], &["--out", &restored, "--unsealed"]].concat());
    done(&["moved", "--stopped-before-copying", &file]);
    for (cluster, file) in [(&*cluster, &file), (other, &restored)] {
        let shard = Shard::start(&folder, cluster, file, None);
        let team = json!({"room": "team", "consistency": "linearizable"});
        assert_eq!(call(&shard, "members", team.clone())["members"][1]["user"], "b".repeat(255));
        let reactions = || call(&shard, "history", team.clone()).to_string().matches("emoji").count();
        assert_eq!(reactions(), 3);
        call(&shard, "erase", json!({"room": "team", "seq": 2}));
        assert_eq!(reactions(), 0);
    }
}

/// See `golden/README.md`.
#[test]
#[ignore = "a generator of golden files for the current formats; it overwrites none"]
fn make_golden_file_of_long_names() {
    let folder = Folder::new("made-long-names");
    let file = folder.path("data");
    let shard = Shard::start(&folder, &tiny(&file), &file, None);
    shard.open("general");
    (1..=MESSAGES / 2).for_each(|number| drop(shard.publish("general", number)));
    call(&shard, "room_create", json!({"room": "team", "members": ["b".repeat(255)]}));
    shard.publish("team", 1000);
    for remove in [false, true, false] {
        call(&shard, "react", json!({"room": "team", "seq": 2, "emoji": "🐯", "remove": remove}));
    }
    // These put the rows into a checkpoint.
    (MESSAGES / 2 + 1..=MESSAGES).for_each(|number| drop(shard.publish("general", number)));
    drop(shard);
    keep("v2-long-names/data.sparse", &sparse::pack(&std::fs::read(&file).unwrap()));
}
