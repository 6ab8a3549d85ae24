//! Clusters of `tigerchat serve` on loopback: clients, operators, and changes of nodes.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;

use crate::support::nodes::{Nodes, http};
use crate::support::port::free_port;
use crate::support::process::{times_in_file, wait_until};
use crate::support::shard::{CLUSTER, Shard};
use crate::support::websocket::sequence;

const ABC: [&str; 3] = ["a", "b", "c"];

fn history(nodes: &Nodes, name: &str) -> Vec<String> {
    let page = nodes.client(name).call("history", &json!({"room": "general", "consistency": "linearizable"}));
    let page = page.unwrap().unwrap();
    page["messages"]
        .as_array()
        .unwrap()
        .iter()
        .map(|message| message["body"]["text"].as_str().unwrap_or("").into())
        .collect()
}

#[test]
fn one_node_is_a_cluster_and_keeps_its_messages_encrypted_across_a_restart() {
    let mut nodes = Nodes::started(&["a"]);
    assert_eq!(nodes.client("a").publish("remember this"), Ok(1));
    nodes.signal("a", Signal::TERM);
    assert!(nodes.wait_for_exit("a").success());
    assert_eq!(times_in_file(nodes.path("cluster/a/data/replica-0.tigerchat"), "remember this"), 0);
    nodes.start_all(&["a"]);
    assert_eq!(history(&nodes, "a"), ["remember this"]);
    assert_eq!(nodes.log("a").matches("formatting a new data file").count(), 1);
}

#[test]
fn replicas_edges_and_both_serve_together_and_each_has_an_admin_port() {
    let all = ["a", "b", "c", "e"];
    let mut nodes = Nodes::init(&all, "");
    nodes.edit(
        &["a", "b", "c", "e", "operator"],
        "\"replica\", \"edge\"]\nreplica = 2",
        "\"replica\"]\nreplica = 2",
    );
    nodes.start("c");
    wait_until("c is live", || nodes.admin("c", "/livez") == Some((200, "ok\n".into())));
    assert_eq!(nodes.admin("c", "/readyz").unwrap().0, 503);
    nodes.start_all(&["a", "b", "e"]);
    nodes.wait_ready("c");

    let mut subscriber = nodes.client("e");
    subscriber.call("subscribe", &json!({"room": "general"})).unwrap().unwrap();
    assert_eq!([nodes.client("a").publish("one"), nodes.client("b").publish("two")], [Ok(1), Ok(2)]);
    assert_eq!([(); 2].map(|()| sequence(&subscriber.event().unwrap())), [1, 2]);

    wait_until("the metrics show it", || nodes.metric("c", r#"tigerchat_replica_commit{shard="1"}"#) > 2);
    wait_until("the metrics show it", || nodes.metric("e", "tigerchat_edge_deliveries_total") == 2);
    wait_until("one link per pair of nodes", || {
        all.map(|name| nodes.metric(name, "tigerchat_peer_links")) == [3; 4]
    });
    assert_eq!(http(nodes.port("c", 3), "HEAD", "/livez"), Some((200, String::new())));
    assert_eq!(http(nodes.port("c", 3), "POST", "/livez").unwrap().0, 405);
    assert_eq!(http(nodes.port("a", 1), "GET", "/metrics").unwrap().0, 404, "metrics are not for clients");
    assert!(
        TcpStream::connect(nodes.port("c", 1)).is_err() && TcpStream::connect(nodes.port("a", 2)).is_err()
    );

    nodes.processes.retain(|name, _| name == "c");
    wait_until("c has no quorum", || nodes.admin("c", "/readyz").unwrap().0 == 503);
}

#[test]
fn operator_commands_take_the_operators_configuration_and_no_other() {
    let nodes = Nodes::started(&ABC);
    assert_eq!(nodes.client("a").publish("regretted"), Ok(1));
    assert_eq!(nodes.members()["replicas"][1]["address"], nodes.addresses["b"].to_string());
    nodes.operate("transfer-leader --to 2").unwrap();
    nodes.operate("erase --room general --seq 1").unwrap();
    nodes.operate("retention set --age 90d").unwrap();
    assert!(nodes.operate("retention show").unwrap().contains("90d"));
    assert_eq!(history(&nodes, "b"), ["", ""]);

    let as_node = "remove --replica 1 --config cluster/a/tigerchat.toml";
    assert!(nodes.run(as_node).unwrap_err().contains("19008 peer_role"));
    // The other nodes go by their own configuration, whatever this one claims.
    nodes.edit(
        &["a"],
        "\"replica\", \"edge\"]\nreplica = 0",
        "\"replica\", \"edge\", \"operator\"]\nreplica = 0",
    );
    assert!(nodes.run(as_node).unwrap_err().contains("no replica answers"));
    nodes.wait_for_log("b", "19008 peer_role");
    let plain = format!(
        "members --cluster {} --replicas {}",
        nodes.members()["cluster"].as_str().unwrap(),
        nodes.addresses["a"]
    );
    assert!(nodes.run(&plain).unwrap_err().contains("Nodes that run `serve` need --config"));
    nodes.wait_for_voters(&[0, 1, 2]);
}

#[test]
fn a_node_that_lost_its_disk_is_refused_and_replaced_by_the_steps_that_it_prints() {
    let mut nodes = Nodes::started(&ABC);
    assert_eq!(nodes.client("a").publish("before"), Ok(1));
    nodes.processes.remove("b");
    fs::remove_dir_all(nodes.path("cluster/b/data")).unwrap();
    nodes.start("b");
    assert!(!nodes.wait_for_exit("b").success());
    let log = nodes.log("b");
    assert!(
        log.contains("17011 formatted_anew") && log.contains("Set `replica = 3` under [nodes.b]"),
        "{log}"
    );

    nodes.edit(&["a", "b", "c", "operator"], "replica = 1\n", "replica = 3\n");
    assert!(nodes.reload("a") && nodes.reload("c"));
    nodes.start("b");
    let command = log.lines().find_map(|line| line.strip_prefix("  3. Run: tigerchat ")).unwrap();
    nodes.run(&command.replace("operator/", "cluster/operator/")).unwrap();
    nodes.wait_for_voters(&[0, 2, 3]);
    nodes.processes.remove("a");
    nodes.wait_ready("b");
    assert_eq!(nodes.client("b").publish("after"), Ok(2));
    assert_eq!(history(&nodes, "b"), ["before", "after"]);
}

#[test]
fn a_cluster_of_one_node_grows_by_the_steps_that_init_prints() {
    let mut nodes = Nodes::started(&["a"]);
    let mut client = nodes.client("a");
    assert_eq!(client.publish("alone"), Ok(1));
    let hosts = ["b", "c", "e"].map(|name| nodes.host(name)).join(" ");
    let printed = nodes.run(&format!("init cluster --add {hosts}")).unwrap();
    assert!(nodes.reload("a"));
    for name in ["b", "c", "e"] {
        fs::copy(nodes.path("cluster/a/tokens"), nodes.path(&format!("cluster/{name}/tokens"))).unwrap();
        nodes.start(name);
    }
    let commands = printed.lines().filter_map(|line| line.trim().strip_prefix("tigerchat "));
    for command in commands.filter(|command| command.starts_with("standby") || command.starts_with("promote"))
    {
        nodes.run(command).unwrap();
    }
    nodes.wait_for_voters(&[0, 1, 2]);
    assert_eq!(client.publish("three"), Ok(2));
    nodes.processes.remove("a");
    nodes.wait_ready("e");
    assert_eq!(history(&nodes, "e"), ["alone", "three"]);
    assert!(nodes.operate("standby --replica 9").unwrap_err().contains("a node with `replica = 9`"));
}

#[test]
fn data_files_of_format_and_start_are_served_in_place() {
    let mut shard = Shard::start("adopted");
    shard.open_room();
    shard.publish(&json!({"text": "from flags"}));
    shard.edge = None;
    shard.replicas.clear();

    let mut nodes = Nodes::init(&ABC, &format!("--cluster {CLUSTER}"));
    let point_at = |nodes: &Nodes, name, replica| {
        nodes.edit(&[name], "[storage]\n", &format!("[storage]\ndata_file = {:?}\n", shard.file(replica)));
    };
    (0..3).for_each(|replica| point_at(&nodes, ABC[replica], replica));
    let wrong = format!(
        "check-config --config cluster/a/tigerchat.toml --set storage.data_file={}",
        shard.file(1).display()
    );
    assert!(nodes.run(&wrong).unwrap_err().contains("expected replica 0 of cluster"));
    nodes.start_all(&ABC);
    assert_eq!(nodes.client("c").publish("from a file"), Ok(2));
    assert_eq!(history(&nodes, "a"), ["from flags", "from a file"]);
    assert!(nodes.log("a").contains("the data file is not encrypted"));
}

#[test]
fn nodes_with_and_without_signatures_work_together_and_so_do_plain_ones() {
    for (security, names) in [("tls", &["a", "b"][..]), ("plain", &["a", "b", "c", "operator"])] {
        let mut nodes = Nodes::init(&ABC, "");
        nodes.edit(names, "[timeouts]", &format!("[peers]\nsecurity = \"{security}\"\n[timeouts]"));
        nodes.start_all(&ABC);
        assert_eq!(ABC.map(|name| nodes.client(name).publish(name)), [Ok(1), Ok(2), Ok(3)]);
        nodes.wait_for_voters(&[0, 1, 2]);
    }
}

/// Forwards connections from `listener` to `to`, and delays each direction. Its threads end with the process.
fn delay(listener: TcpListener, to: SocketAddr, by: Duration) {
    let pump = move |mut from: TcpStream, mut into: TcpStream| {
        let (sender, queue) = mpsc::channel::<(Instant, Vec<u8>)>();
        into.set_nodelay(true).unwrap();
        thread::spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(len @ 1..) = from.read(&mut buffer) {
                let _ = sender.send((Instant::now() + by, buffer[..len].to_vec()));
            }
        });
        thread::spawn(move || {
            for (due, bytes) in queue {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                let _ = into.write_all(&bytes);
            }
            let _ = into.shutdown(Shutdown::Both);
        });
    };
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(to) else { continue };
            pump(near.try_clone().unwrap(), far.try_clone().unwrap());
            pump(far, near);
        }
    });
}

#[test]
fn the_wan_preset_works_behind_proxies_with_round_trips_of_150_ms() {
    let mut nodes = Nodes::init(&ABC, "--timeouts wan");
    for name in ABC {
        let behind = free_port();
        nodes.edit(&[name], "[listen]\n", &format!("[listen]\npeers = \"{behind}\"\n"));
        delay(TcpListener::bind(nodes.addresses[name]).unwrap(), behind, Duration::from_millis(75));
    }
    nodes.start_all(&ABC);
    assert_eq!(ABC.map(|name| nodes.client(name).publish(name)), [Ok(1), Ok(2), Ok(3)]);

    // If the target stalls, the view change that follows takes longer than the command waits.
    let transfer = || nodes.operate("transfer-leader --to 2");
    transfer().or_else(|_| transfer()).or_else(|_| transfer()).unwrap();
    nodes.processes.remove("c");
    assert_eq!(nodes.client("a").publish("after failover"), Ok(4));
    assert_eq!(history(&nodes, "b"), ["a", "b", "c", "after failover"]);
}
