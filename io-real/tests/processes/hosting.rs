//! Nodes that host many replicas: `init --shards`, restarts, lost files, and `dev --shards`.

use std::fs;
use std::net::SocketAddr;

use rustix::process::Signal;
use serde_json::{Value, json};
use tigerchat_core::shard::map::shard_among;
use tigerchat_core::types::ShardId;

use crate::support::nodes::{Nodes, TIMEOUT, http};
use crate::support::process::{key, times_in_file, wait_until};
use crate::support::websocket::Client;
use crate::support::{Dev, Folder};

const ABC: [&str; 3] = ["a", "b", "c"];

/// A room on each shard, from shard 1 on.
fn rooms(shards: u32) -> Vec<String> {
    let ids: Vec<ShardId> = (1..=shards).map(ShardId).collect();
    let names = || (0..).map(|number| format!("room-{number}"));
    ids.iter().map(|id| names().find(|name| shard_among(&ids, name) == *id).unwrap()).collect()
}

/// Repeats a command that is safe to repeat, as a client does while a shard changes its leader.
#[track_caller]
fn call(client: &mut Client, method: &str, parameters: &Value) -> Value {
    let mut reply = Err(Value::Null);
    wait_until(&format!("{method} {parameters} succeeds"), || {
        reply = client.call(method, parameters).expect("the connection is open");
        reply.is_ok()
    });
    reply.unwrap()
}

fn publish(client: &mut Client, rooms: &[String], text: &str) {
    for room in rooms {
        call(client, "room_open", &json!({"room": room}));
        let body = json!({"text": format!("{text} in {room}")});
        call(client, "publish", &json!({"room": room, "key": key(getrandom::u64().unwrap()), "body": body}));
    }
}

#[track_caller]
fn assert_histories(client: &mut Client, rooms: &[String], texts: &[&str]) {
    for room in rooms {
        let page = call(client, "history", &json!({"room": room, "consistency": "linearizable"}));
        let messages = page["messages"].as_array().unwrap().iter();
        let found: Vec<&str> = messages.filter_map(|message| message["body"]["text"].as_str()).collect();
        assert_eq!(found, texts.iter().map(|text| format!("{text} in {room}")).collect::<Vec<_>>());
    }
}

fn placement(at: SocketAddr, path: &str) -> Value {
    let answer = http(at, "GET", path).and_then(|(_, body)| serde_json::from_str::<Value>(&body).ok());
    answer.map_or(Value::Null, |mut answer| answer["placement"].take())
}

/// Waits until every shard has three replicas that serve, and `holds`. Returns the shards, the directory's group first.
fn wait_until_replicated(at: SocketAddr, path: &str, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    let mut shards = Vec::new();
    wait_until("every shard has three replicas that serve", || {
        shards = placement(at, path)["shards"].as_array().cloned().unwrap_or_default();
        let is_intact = |shard: &Value| {
            let replicas = shard["replicas"].as_array().unwrap();
            replicas.len() == 3 && replicas.iter().all(|replica| replica["condition"] == "serving")
        };
        !shards.is_empty() && shards.iter().all(is_intact) && holds(&shards)
    });
    shards
}

fn start(nodes: &mut Nodes, name: &str) {
    let serve = format!("serve --config cluster/{name}/tigerchat.toml --set node.loops=3");
    nodes.spawn(name, nodes.command(&serve));
}

fn started(names: &[&str], options: &str) -> Nodes {
    let mut nodes = Nodes::init(names, options);
    names.iter().for_each(|name| start(&mut nodes, name));
    names.iter().for_each(|name| nodes.wait_ready(name));
    nodes
}

fn stop(nodes: &mut Nodes, name: &str) {
    nodes.signal(name, Signal::TERM);
    assert!(nodes.wait_for_exit(name).success());
}

#[test]
fn four_shards_serve_on_three_nodes_and_an_edge_and_survive_a_restart() {
    let (all, rooms) = (["a", "b", "c", "e"], rooms(4));
    let mut nodes = started(&all, "--shards 4 --zone a=north --zone b=south");
    let mut subscriber = nodes.client("e");
    publish(&mut nodes.client("a"), &rooms, "first");
    rooms.iter().for_each(|room| drop(call(&mut subscriber, "subscribe", &json!({"room": room}))));
    for room in rooms.chunks(1) {
        publish(&mut nodes.client("b"), room, "second");
        // A subscription that began on a lagging replica also gets the room's first message.
        let mut texts = std::iter::repeat_with(|| subscriber.event().unwrap()["body"]["text"].clone());
        let text = texts.find(|text| !text.as_str().unwrap().starts_with("first in"));
        assert_eq!(text.unwrap(), format!("second in {}", room[0]));
    }

    assert_eq!(wait_until_replicated(nodes.port("c", 3), "/placement", |_| true).len(), 5);
    let seen = placement(nodes.port("e", 3), "/placement");
    assert_eq!(
        (&seen["nodes"][1]["zone"], &seen["tenants"][0]["shards"]),
        (&json!("south"), &json!([1, 2, 3, 4]))
    );
    wait_until("the metrics have every shard", || {
        let (_, text) = nodes.admin("c", "/metrics").unwrap();
        (0..=4).all(|shard| text.contains(&format!("\ntigerchat_data_file_bytes{{shard=\"{shard}\"}} ")))
    });
    assert_eq!(
        ["node_replicas", "node_loops"].map(|it| nodes.metric("c", &format!("tigerchat_{it}"))),
        [4, 3]
    );
    assert!(all.iter().all(|name| !nodes.log(name).contains("peer link refused")));

    all.iter().rev().for_each(|name| stop(&mut nodes, name));
    let files = fs::read_dir(nodes.path("cluster/a/data")).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|end| end == "tigerchat"));
    assert_eq!(
        files.map(|path| times_in_file(path, "first in")).collect::<Vec<_>>(),
        [0; 5],
        "all are encrypted"
    );
    let checked = nodes.run("check-config --config cluster/a/tigerchat.toml").unwrap();
    assert_eq!(checked.matches(".tigerchat exists").count(), 5, "{checked}");
    all.iter().for_each(|name| start(&mut nodes, name));
    nodes.wait_ready("e");
    assert_histories(&mut nodes.client("e"), &rooms, &["first", "second"]);
}

#[test]
fn a_broken_file_stops_only_its_replica_and_lost_files_are_replaced() {
    let (mut nodes, rooms) = (started(&ABC, "--shards 2"), rooms(2));
    publish(&mut nodes.client("a"), &rooms, "before");
    let shards = wait_until_replicated(nodes.port("a", 3), "/placement", |_| true);
    let on_c = |shard: &Value| {
        shard["replicas"].as_array().unwrap().iter().find(|it| it["node"] == 2).unwrap()["id"]
            .as_u64()
            .unwrap()
    };
    stop(&mut nodes, "c");
    let file = nodes.path(&format!("cluster/c/data/shard-2-replica-{}.tigerchat", on_c(&shards[2])));
    fs::write(&file, "not a data file").unwrap();
    start(&mut nodes, "c");
    nodes.wait_for_log("c", "cannot start a replica, the others continue");
    wait_until("c serves clients", || {
        http(nodes.port("c", 1), "GET", "/readyz").is_some_and(|it| it.0 == 200)
    });
    assert_eq!(nodes.admin("c", "/readyz").unwrap().0, 503);
    wait_until("c counts it", || nodes.metric("c", "tigerchat_node_replicas_failed") == 1);
    // Shard 1 now needs its replica on that node.
    stop(&mut nodes, "b");
    publish(&mut nodes.client("c"), &rooms[..1], "during");
    start(&mut nodes, "b");
    publish(&mut nodes.client("c"), &rooms[1..], "during");

    fs::remove_file(&file).unwrap();
    wait_until_replicated(nodes.port("a", 3), "/placement", |shards| on_c(&shards[2]) == 3);
    wait_until("the file of the lost replica is deleted", || !file.exists());

    stop(&mut nodes, "c");
    fs::remove_dir_all(nodes.path("cluster/c/data")).unwrap();
    start(&mut nodes, "c");
    wait_until_replicated(nodes.port("a", 3), "/placement", |shards| shards.iter().map(on_c).eq([3, 3, 4]));
    stop(&mut nodes, "a");
    publish(&mut nodes.client("c"), &rooms, "after");
    assert_histories(&mut nodes.client("c"), &rooms, &["before", "during", "after"]);
}

#[test]
fn dev_keeps_its_shards_through_a_killed_node_and_a_restart() {
    let (folder, rooms) = (Folder::new("shards"), rooms(3));
    let client = |dev: &Dev| Client::connect(dev.web.parse().unwrap(), "demo:ada", TIMEOUT).unwrap();
    let mut dev = Dev::start_with(&folder.0, &["--shards", "3"]);
    let web = dev.web.parse().unwrap();
    publish(&mut client(&dev), &rooms, "one");
    assert_eq!(http(web, "POST", "/dev/replicas/0/kill").unwrap().0, 200);
    publish(&mut client(&dev), &rooms, "two");
    assert_eq!(http(web, "POST", "/dev/replicas/0/start").unwrap().0, 200);
    assert_eq!(wait_until_replicated(web, "/dev/placement", |_| true).len(), 4);
    dev.stop();

    let mut dev = Dev::start(&folder.0);
    assert_histories(&mut client(&dev), &rooms, &["one", "two"]);
    dev.stop();
}

#[test]
fn init_checks_shards_and_zones_and_a_new_node_inherits_the_shards() {
    let mut nodes = Nodes::empty();
    let (a, d) = (nodes.host("a"), nodes.host("d"));
    for (options, cause) in [
        ("--shards 0", "1..=256"),
        ("--zone b=north", "expected the name of a --node"),
        ("--zone a=north --zone a=south", "once"),
        ("--zone a=North", "expected NODE=ZONE"),
    ] {
        let error = nodes.run(&format!("init cluster {a} {options}")).unwrap_err();
        assert!(error.contains(cause) && !nodes.path("cluster").exists(), "{error}");
    }
    nodes.run(&format!("init cluster {a} --size dev --shards 2")).unwrap();
    let printed = nodes.run(&format!("init cluster --add {d} --zone d=east")).unwrap();
    assert!(printed.contains("tigerctl node add d"), "{printed}");
    let file = fs::read_to_string(nodes.path("cluster/d/tigerchat.toml")).unwrap();
    assert!(file.contains("\nshards = 2\n") && file.contains("\nzone = \"east\"\n"), "{file}");

    nodes.start("d");
    wait_until("d waits", || {
        nodes.admin("d", "/readyz") == Some((503, "the node waits for the directory\n".into()))
    });
    assert!(!nodes.log("d").contains("formatting"));
}
