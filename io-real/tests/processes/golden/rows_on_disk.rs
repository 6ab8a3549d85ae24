//! A golden file of release 3, with each kind of row on disk.

use std::os::unix::fs::FileExt as _;

use serde_json::json;
use tigerchat_core::offline::Stopped;

use super::rooms::call;
use super::{MESSAGES, Shard, cluster_of, done, inspected, keep, sparse, tiny};
use crate::support::Folder;
use crate::support::nodes::{Nodes, TIMEOUT};
use crate::support::websocket::Client;

/// A node that is configured to use the file.
pub(super) fn node_on(file: &str, cluster: &str) -> Nodes {
    let nodes = Nodes::init(&["a"], &format!("--cluster {cluster}"));
    nodes.edit(
        &["a"],
        r#"master_key_file = "master.key""#,
        &format!("data_file = {file:?}\nencrypt = false"),
    );
    nodes
}

/// Runs `serve` on a file, which brings fair shares and a server token.
pub(super) fn serve(file: &str, cluster: &str) -> (Nodes, Client) {
    start(node_on(file, cluster))
}

pub(super) fn start(mut nodes: Nodes) -> (Nodes, Client) {
    nodes.start_all(&["a"]);
    let token = nodes.operate("token backend --server").unwrap();
    let backend = Client::connect(nodes.port("a", 1), token.trim(), TIMEOUT).unwrap();
    (nodes, backend)
}

#[test]
fn a_file_of_release_3_keeps_its_deletions_and_its_count_of_bytes() {
    let folder = Folder::new("deletions");
    let file = std::fs::File::open(folder.unpacked("v2-rows/data")).unwrap();
    let stopped = Stopped::read(&mut |offset, into| file.read_exact_at(into, offset).is_ok()).unwrap();
    assert_eq!(stopped.chat().deletions().map(|it| it.1).collect::<Vec<_>>(), ["gone"]);
    assert!(stopped.chat().shares().iter().any(|it| it.resource.name() == "bytes" && it.used > 0));
}

#[test]
fn a_file_of_release_3_keeps_its_rows_also_through_a_backup() {
    let folder = Folder::new("rows");
    let file = folder.unpacked("v2-rows/data");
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
        let current = &call(&shard, "history", json!({"room": "team", "current": true}))["messages"][0];
        assert!(current["body"] == "edited" && current["reactions"][0]["emoji"] == "🐯", "{current}");
        assert_eq!(
            call(&shard, "history", json!({"room": "team", "thread": 2}))["messages"][0]["erased"],
            true
        );
        assert_eq!(call(&shard, "rooms", json!({}))["rooms"][0]["role"], "owner");
        let reactions = || call(&shard, "history", team.clone()).to_string().matches("emoji").count();
        assert_eq!(reactions(), 3);
        call(&shard, "erase", json!({"room": "team", "seq": 2}));
        assert_eq!(reactions(), 0);
    }
}

/// See `golden/README.md`.
#[test]
#[ignore = "a generator of golden files for the current formats; it overwrites none"]
fn make_golden_file_of_rows() {
    let folder = Folder::new("made-rows");
    let file = folder.path("data");
    let shard = Shard::start(&folder, &tiny(&file), &file, None);
    shard.open("general");
    (1..=MESSAGES / 2).for_each(|number| drop(shard.publish("general", number)));
    call(&shard, "room_create", json!({"room": "team", "members": ["b".repeat(255)]}));
    shard.publish("team", 1000);
    for remove in [false, true, false] {
        call(&shard, "react", json!({"room": "team", "seq": 2, "emoji": "🐯", "remove": remove}));
    }
    call(&shard, "edit", json!({"room": "team", "seq": 2, "body": "edited", "idempotency_key": "edit"}));
    let reply = call(&shard, "publish", json!({"room": "team", "parent": 2, "body": "reply"}));
    call(&shard, "erase", json!({"room": "team", "seq": reply["seq"]}));
    // These evict the key, and put the rows into a checkpoint.
    (MESSAGES / 2 + 1..=MESSAGES + 20).for_each(|number| drop(shard.publish("general", number)));
    drop(shard);
    let (nodes, mut backend) = serve(&file, &cluster_of(&inspected(&file, None)));
    let mut call = |method, members| backend.call(method, &members).unwrap().unwrap();
    call("changes", json!({"after": "now"}));
    call("room_create", json!({"room": "gone"}));
    call("room_delete", json!({"room": "gone"}));
    (0..20).for_each(|number| drop(call("publish", json!({"room": "general", "body": number}))));
    drop(nodes);

    keep("v2-rows/data.sparse", &sparse::pack(&std::fs::read(&file).unwrap()));
}
