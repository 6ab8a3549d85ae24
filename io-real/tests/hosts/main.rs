//! The steps of `docs/operating/deploy.md` on three hosts, with clients and the operator on a fourth, all network namespaces.
//!
//! While a client publishes, one host is killed, another is black-holed, and a key is rotated. It needs root, iproute2,
//! nftables and tcpdump. `cargo xtask hosts` runs it on a release build, and then measures.

#![allow(unreachable_pub, reason = "in a binary, `pub` marks what other modules may use")]

mod measure;
mod network;
#[path = "../support/mod.rs"]
mod support;
mod traffic;

use std::fs::{self, File};
use std::net::SocketAddr;

use rustix::process::Signal;
use serde_json::{Value, json};

use self::network::{Network, ipv4, ipv6};
use self::support::nodes::Nodes;
use self::support::process::{Process, times_in_file, wait_until};
use self::traffic::{MARKER, Traffic, assert_all_once_in_order};

const ABC: [&str; 3] = ["a", "b", "c"];
const CONFIGURATIONS: [&str; 4] = ["a", "b", "c", "operator"];
const HELP: &str = "\
cargo xtask hosts

Runs a cluster in network namespaces, and measures failover and the cost of TLS and signatures. It needs root, iproute2,
nftables and tcpdump, and takes no options.";

fn main() {
    if std::env::args().any(|argument| argument == "--help" || argument == "-h") {
        return println!("{HELP}");
    }

    let network = Network::enter();
    let mut nodes = start_on_hosts(&network);
    let captures = [7877, 7878].map(|port| capture(&network, &nodes, port));
    nodes.operate("transfer-leader --to 0").unwrap();
    let traffic = Traffic::start(edges(&nodes), &nodes.token);
    traffic.flows();

    kill_the_primary_and_bring_it_back_at_a_new_address(&network, &mut nodes, &traffic);
    black_hole_the_publishers_host(&network, &nodes, &traffic);
    rotate_a_key(&nodes, &traffic);
    refuse_unknown_peers(&mut nodes);
    traffic.flows();

    let count = traffic.finish();
    ABC.iter().for_each(|name| assert_all_once_in_order(&history(&nodes, name), count));
    drop(captures);
    let [peers, clients] = [7877, 7878].map(|port| nodes.path(&format!("{port}.pcap")));
    assert!(
        fs::metadata(&peers).unwrap().len() > 256 * count as u64,
        "the capture has the replication traffic"
    );
    assert!(times_in_file(clients, MARKER) > 0, "a capture can show message text");
    assert_eq!(times_in_file(peers, MARKER), 0);
    println!("{count} messages: each acknowledged, stored and delivered once, in order");
    drop(nodes);

    if std::env::args().any(|argument| argument == "--full") {
        network.renumber("a", ipv4(1));
        network.set_name("a.test", ipv4(1));
        measure::failover(&network);
        measure::security();
    }
    println!("1 passed, 0 failed");
}

/// One node is known by a name, one by an IPv4 address and one by an IPv6 address.
fn start_on_hosts(network: &Network) -> Nodes {
    let mut nodes = Nodes::empty();
    nodes
        .run(&format!("init cluster --node a=a.test --node b={} --node c={} --size dev", ipv4(2), ipv6(3)))
        .unwrap();
    nodes.token = nodes.add_token("ada", &ABC);
    for (name, ip) in ABC.into_iter().zip([ipv4(1), ipv4(2), ipv6(3)]) {
        nodes.addresses.insert(name.into(), (ip, 7877).into());
        serve(network, &mut nodes, name);
    }
    ABC.iter().for_each(|name| nodes.wait_ready(name));
    nodes.open_room("a");
    nodes
}

fn serve(network: &Network, nodes: &mut Nodes, name: &str) {
    // The test's one user publishes as fast as it can, without TLS.
    let settings = "--set tls.plaintext=always --set limits.user_commands_per_second=0 --set limits.address_commands_per_second=0";
    let command = nodes.command(&format!("serve --config cluster/{name}/tigerchat.toml {settings}"));
    nodes.spawn(name, network.on(name, &command));
}

fn edges(nodes: &Nodes) -> Vec<SocketAddr> {
    ABC.map(|name| nodes.port(name, 1)).into()
}

fn capture(network: &Network, nodes: &Nodes, port: u16) -> Process {
    let [packets, log] =
        ["pcap", "log"].map(|end| File::create(nodes.path(&format!("{port}.{end}"))).unwrap());
    let process = Process(network.capture(port).stdout(packets).stderr(log).spawn().unwrap());
    nodes.wait_for_log(&port.to_string(), "listening on");
    process
}

fn kill_the_primary_and_bring_it_back_at_a_new_address(
    network: &Network,
    nodes: &mut Nodes,
    traffic: &Traffic,
) {
    nodes.signal("a", Signal::KILL);
    nodes.wait_for_exit("a");
    traffic.flows();
    network.renumber("a", ipv4(11));
    network.set_name("a.test", ipv4(11));
    nodes.addresses.insert("a".into(), (ipv4(11), 7877).into());
    *traffic.shared.edges.lock().unwrap() = edges(nodes);
    serve(network, nodes, "a");
    nodes.wait_ready("a");
    // An edge-only node connects by itself, so it must look the name up, and again after the next change.
    nodes.run(&format!("init cluster --add --edge e={}", ipv4(4))).unwrap();
    assert!(ABC.iter().all(|name| nodes.reload(name)));
    nodes.addresses.insert("e".into(), (ipv4(4), 7877).into());
    network.set_name("a.test", ipv4(1));
    nodes.start("e");
    nodes.wait_for_log("e", "19011 peer_unreachable");
    network.set_name("a.test", ipv4(11));
    nodes.wait_for_log("e", &format!("peer link opened node=\"a\" address={}", nodes.addresses["a"]));
    nodes.processes.remove("e");
}

fn black_hole_the_publishers_host(network: &Network, nodes: &Nodes, traffic: &Traffic) {
    nodes.operate("transfer-leader --to 1").unwrap();
    network.black_hole("b", true);
    traffic.flows();
    nodes.wait_for_log("c", "peer link closed: nothing was received for timeouts.link_silent node=\"b\"");
    nodes.wait_for_log("b", "no quorum");
    network.black_hole("b", false);
    nodes.wait_ready("b");
    traffic.flows();
}

/// The three steps of `docs/operating/security.md`.
fn rotate_a_key(nodes: &Nodes, traffic: &Traffic) {
    let public = |file: &str| nodes.run(&format!("key public cluster/c/{file}")).unwrap().trim().to_owned();
    let reload_all = || assert!(ABC.iter().all(|name| nodes.reload(name)));
    nodes.run("key make-signing cluster/c/new.key").unwrap();
    let (old, new) = (public("node.key"), public("new.key"));
    nodes.edit(&CONFIGURATIONS, &format!("\"{old}\""), &format!("\"{old}\", \"{new}\""));
    reload_all();

    fs::rename(nodes.path("cluster/c/node.key"), nodes.path("old.key")).unwrap();
    fs::rename(nodes.path("cluster/c/new.key"), nodes.path("cluster/c/node.key")).unwrap();
    assert!(nodes.reload("c"));
    ["a", "b"].iter().for_each(|name| nodes.wait_for_log(name, &format!("key={new}")));
    traffic.flows();

    nodes.edit(&CONFIGURATIONS, &format!("\"{old}\", "), "");
    reload_all();
    nodes.operate("transfer-leader --to 2").unwrap();
    traffic.flows();
    assert!(ABC.iter().all(|name| !nodes.log(name).contains("peer link refused")));
}

fn refuse_unknown_peers(nodes: &mut Nodes) {
    let rejections = |nodes: &Nodes, reason: &str| {
        wait_until(reason, || {
            nodes.metric("b", &format!("tigerchat_peer_rejections_total{{reason=\"{reason}\"}}")) > 0
        });
    };
    // The edge comes back with the key that c has just retired, which only its own configuration lists.
    let public = |file: &str| nodes.run(&format!("key public {file}")).unwrap().trim().to_owned();
    let (own, retired, current) =
        (public("cluster/e/node.key"), public("old.key"), public("cluster/c/node.key"));
    nodes.edit(&["e"], &retired, &current);
    nodes.edit(&["e"], &own, &retired);
    fs::rename(nodes.path("old.key"), nodes.path("cluster/e/node.key")).unwrap();
    nodes.start("e");
    nodes.wait_for_log(
        "b",
        &format!("19001 peer_key_unknown: the peer's key {retired} is not listed under [nodes]"),
    );
    nodes.wait_for_log("e", "19003 peer_distrusts_us: the peer does not accept this node's key");
    rejections(nodes, "key_unknown");
    assert_eq!(nodes.admin("e", "/readyz").unwrap().0, 503);
    nodes.processes.remove("e");

    nodes.run(&format!("init other --node a={} --node b={} --size dev", ipv4(4), ipv4(2))).unwrap();
    nodes.spawn("foreign", nodes.command("serve --config other/a/tigerchat.toml"));
    ["b", "foreign"].iter().for_each(|name| {
        nodes.wait_for_log(name, "19002 peer_other_cluster: the peer belongs to another cluster")
    });
    rejections(nodes, "other_cluster");
    nodes.processes.remove("foreign");

    // Flags configure plain links, which may not leave the machine.
    let cluster = "c".repeat(32);
    let error =
        nodes.run(&format!("members --cluster {cluster} --replicas {}", nodes.addresses["b"])).unwrap_err();
    assert!(error.contains("19009 peer_not_loopback"), "{error}");
}

fn history(nodes: &Nodes, name: &str) -> Vec<Value> {
    let (mut client, mut messages) = (nodes.client(name), Vec::new());
    loop {
        let from = (messages.len() + 1).to_string();
        let query = json!({"room": "general", "from": from, "limit": 200, "consistency": "linearizable"});
        let page = client.call("history", &query).unwrap().unwrap();
        messages.extend(page["messages"].as_array().unwrap().iter().cloned());
        if page["head"] == messages.len().to_string() {
            return messages;
        }
    }
}
