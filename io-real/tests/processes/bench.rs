//! The workloads of `tigerchat bench`, over TLS against a cluster that has other data.

use std::collections::BTreeMap;
use std::fs;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::nodes::Nodes;

const TINY: &str = "--rooms 10 --connections 1 --filler 0 --runs 1 --json";
const TRUSTING: &str = "--ca-file cluster/operator/ca.pem";

fn cluster() -> Nodes {
    let nodes = Nodes::started(&["a"]);
    let token = nodes.operate("token bench --server --cap bench-*=read,write,manage").unwrap();
    fs::write(nodes.path("token"), token).unwrap();
    nodes
}

fn bench(nodes: &Nodes, options: &str) -> String {
    let edge = nodes.port("a", 1);
    let admin = nodes.port("a", 3);
    format!("bench {options} {TINY} --tls --edge {edge} --admin {admin} --token-file token")
}

/// The printed lines by their phases.
fn measure(nodes: &Nodes, options: &str) -> BTreeMap<String, Value> {
    let printed = nodes.run(&bench(nodes, &format!("{options} {TRUSTING} --yes --seconds 1"))).unwrap();
    let lines = printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.map(|line| (line["phase"].as_str().unwrap().to_owned(), line)).collect()
}

fn rooms_left(nodes: &Nodes, prefix: &str) -> usize {
    let mut client = nodes.client("a");
    let exists = |number: &u32| {
        let reply = client.call("room_info", &json!({"room": format!("{prefix}-{number}")})).unwrap();
        !reply.is_err_and(|error| error["name"] == "room_unknown")
    };
    (0..30).filter(exists).count()
}

#[test]
fn peak_measures_each_operation_and_deletes_only_its_own_rooms() {
    let nodes = cluster();
    let before = nodes.client("a").publish("before").unwrap();

    let phases = measure(&nodes, "peak");

    assert_eq!(phases["history"]["latency"]["count"], 250);
    for name in ["pages", "inboxes", "markers", "one_open_room", "open_rooms", "private_rooms"] {
        let line = &phases[name];
        assert!(line["latency"]["count"].as_u64() > Some(0), "{line}");
        assert!(line["bystander"]["p99_ns"].is_u64() && line["server_cpu_us"].is_f64(), "{line}");
    }
    assert_eq!(rooms_left(&nodes, phases["create"]["prefix"].as_str().unwrap()), 0);
    assert_eq!(nodes.client("a").publish("after"), Ok(before + 1));
}

#[test]
fn app_counts_every_delivery_and_marker() {
    let phases = measure(&cluster(), "app --users 15 --rate 20");

    let counts =
        |name: &str| json!(["latency", "deliveries", "markers"].map(|of| &phases[name][of]["count"]));
    assert_eq!(counts("open_app"), json!([15, null, null]));
    assert_eq!(counts("send"), json!([20, 100, null]));
    assert_eq!(counts("type_send_read"), json!([20, 100, 100]));
}

#[test]
fn rooms_are_deleted_after_an_interrupt_and_by_clean_after_a_kill() {
    let mut nodes = cluster();
    let arguments = bench(&nodes, &format!("app {TRUSTING} --yes --rate 10 --seconds 60"));

    for (name, signal, left) in [("interrupted", Signal::INT, 0), ("killed", Signal::KILL, 21)] {
        nodes.spawn(name, nodes.command(&arguments));
        nodes.wait_for_log(name, "open_app");
        nodes.signal(name, signal);
        assert!(!nodes.wait_for_exit(name).success());

        let log = nodes.log(name);
        let prefix = log.split_whitespace().find(|word| word.starts_with("bench-")).unwrap();
        assert_eq!(rooms_left(&nodes, prefix), left);

        nodes.run(&format!("{arguments} --clean {prefix}")).unwrap();
        assert_eq!(rooms_left(&nodes, prefix), 0);
    }
}

#[test]
fn mistakes_are_refused_before_a_room_is_created() {
    let nodes = cluster();
    fs::write(nodes.path("token"), &nodes.token).unwrap();

    for (options, expected) in [
        ("peak", "confirm with --yes"),
        ("peak --clean general", "--clean: expected a prefix"),
        ("app --yes --users 7", "--users: expected a multiple of 5"),
        ("peak --yes", "UnknownIssuer"),
        (&format!("peak --yes {TRUSTING}"), "tigerchat token --server"),
    ] {
        let error = nodes.run(&bench(&nodes, options)).unwrap_err();
        assert!(error.contains(expected) && !error.contains("creating"), "{error}");
        assert!(!error.contains(&nodes.token));
    }
}
