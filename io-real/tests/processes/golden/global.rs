//! A golden file of release 3 with a copy of a global room, and the batch that continues it.

use serde_json::{Value, json};

use super::rows_on_disk::node_on;
use super::{cluster_of, done, golden, inspected, keep, sparse, tiny};
use crate::support::Folder;
use crate::support::nodes::{Nodes, TIMEOUT};
use crate::support::websocket::Client;

struct Region {
    name: &'static str,
    relay: Client,
    _nodes: Nodes,
}

impl Region {
    fn start(mut nodes: Nodes, name: &'static str, peer: &str) -> Self {
        nodes.edit(
            &["a"],
            "[node]",
            &format!("[global_rooms]\nregion = {name:?}\npeers = [{peer:?}]\n[node]"),
        );
        nodes.start_all(&["a"]);
        let token = nodes.operate("token relay --relay").unwrap();
        Self {
            name,
            relay: Client::connect(nodes.port("a", 1), token.trim(), TIMEOUT).unwrap(),
            _nodes: nodes,
        }
    }

    fn call(&mut self, method: &str, mut members: Value) -> Value {
        members["room"] = "world".into();
        self.relay.call(method, &members).unwrap().unwrap()
    }

    /// Returns the target's position.
    fn carry(&mut self, target: &mut Self) -> Value {
        let mut position = Value::Null;
        while let Some(batch) =
            self.call("export", json!({"to": target.name, "after": position})).get("batch")
        {
            position = target.call("import", json!({"batch": batch}))["position"].take();
        }
        self.call("confirm", json!({"to": target.name, "position": position}));
        position
    }
}

#[test]
fn a_file_of_release_3_keeps_a_global_room_and_merges_its_next_batch() {
    let folder = Folder::new("global");
    let file = folder.unpacked("v2-global/data");
    done(&["verify", &file]);
    done(&["moved", "--stopped-before-copying", &file]);
    let mut eu = Region::start(node_on(&file, &cluster_of(&inspected(&file, None))), "eu", "us");
    let info = eu.call("room_info", json!({}));
    assert!(info["home"] == "us" && info["peers"][0]["lag"] == 3, "{info}");

    let batch = std::fs::read_to_string(golden().join("v2-global/batch")).unwrap();
    assert_eq!(eu.call("import", json!({"batch": batch}))["imported"], 3);
    let page = eu.call("history", json!({"order": "merged", "current": true}))["messages"].take();
    let shown = |it: &Value| json!([it["origin"]["region"], it["body"], it["parent"], it["reactions"]]);
    let expected = json!([
        ["us", "later edit", null, null],
        ["us", null, null, null],
        ["eu", "near", null, [{"emoji": "🐯", "count": 1, "own": true}]],
        ["us", "reply", "3", null],
    ]);
    assert_eq!(page.as_array().unwrap().iter().map(shown).collect::<Value>(), expected);
}

/// See `golden/README.md`.
#[test]
#[ignore = "a generator of golden files for the current formats; it overwrites none"]
fn make_golden_file_of_a_global_room() {
    let folder = Folder::new("made-global");
    let file = folder.path("data");
    let mut eu = Region::start(node_on(&file, &tiny(&file)), "eu", "us");
    let mut us = Region::start(Nodes::init(&["a"], ""), "us", "eu");
    us.call("room_create", json!({"regions": ["eu", "us"], "members": ["ada"]}));
    us.call("publish", json!({"body": "first"}));
    us.carry(&mut eu);
    us.call("publish", json!({"body": "far"}));
    eu.call("publish", json!({"body": "near"}));
    eu.call("react", json!({"seq": 3, "emoji": "🐯"}));
    let position = us.carry(&mut eu);
    eu.call("erase", json!({"seq": 5}));
    eu.carry(&mut us);

    us.call("publish", json!({"parent": 4, "body": "reply"}));
    for (region, body) in [(&mut us, "earlier edit"), (&mut eu, "later edit")] {
        region.call("edit", json!({"seq": 2, "body": body}));
        region.call("react", json!({"seq": 2, "emoji": "👍"}));
    }
    eu.call("react", json!({"seq": 2, "emoji": "👍", "remove": true}));
    let next = us.call("export", json!({"to": "eu", "after": position}));
    // These put the rows into a checkpoint.
    for number in 0..20 {
        eu.relay.call("publish", &json!({"room": "general", "body": number})).unwrap().unwrap();
    }
    drop(eu);
    keep("v2-global/data.sparse", &sparse::pack(&std::fs::read(&file).unwrap()));
    keep("v2-global/batch", next["batch"].as_str().unwrap().as_bytes());
}
