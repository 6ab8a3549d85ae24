//! What the servers log, and what they never log.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::process::Stdio;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::nodes::{Nodes, TIMEOUT, http};
use crate::support::port::free_port;
use crate::support::process::{Process, rpc, wait_until};
use crate::support::websocket::Client;

const PLANTED: &str = "planted-7f3a";

#[test]
fn the_most_verbose_log_has_times_and_levels_and_no_body_token_or_key() {
    let names = ["a", "b", "c"];
    let mut nodes = Nodes::init(&names, "");
    nodes.edit(&names, "level = \"info\"", "level = \"trace\"");
    nodes.edit(&["a"], "format = \"text\"", "format = \"json\"");
    nodes.start_all(&names);
    for name in names {
        assert!(nodes.client(name).publish(PLANTED).is_ok());
        assert!(
            nodes.client(name).call("publish", &json!({"room": PLANTED, "body": PLANTED})).unwrap().is_err()
        );
        assert!(Client::connect(nodes.port(name, 1), PLANTED, TIMEOUT).is_none());
        rpc(nodes.port(name, 1), PLANTED, &json!(PLANTED)).unwrap();
        nodes.admin(name, &format!("/{PLANTED}")).unwrap();
        TcpStream::connect(nodes.port(name, 0)).unwrap().write_all(PLANTED.as_bytes()).unwrap();
        nodes.wait_for_log(name, "19004 peer_protocol");
        fs::write(nodes.path(&format!("cluster/{name}/tokens")), format!("ada {}\n", nodes.token)).unwrap();
        assert!(!nodes.reload(name));
    }
    for name in names {
        nodes.signal(name, Signal::TERM);
        assert!(nodes.wait_for_exit(name).success());
        let key = |file| fs::read_to_string(nodes.path(&format!("cluster/{name}/{file}"))).unwrap();
        let (log, keys) = (nodes.log(name), ["node.key", "master.key"].map(key));
        let keys = keys.iter().map(|line| line.split_whitespace().last().unwrap());
        assert_eq!(keys.chain([PLANTED, &nodes.token]).find(|secret| log.contains(secret)), None, "{log}");
    }
    let is_time = |text: &str| humantime::parse_rfc3339(text).is_ok();
    let is_level = |text: &str| ["ERROR", "WARN", "INFO", "DEBUG", "TRACE"].contains(&text);
    for line in nodes.log("a").lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        assert!(is_time(line["timestamp"].as_str().unwrap()) && is_level(line["level"].as_str().unwrap()));
        assert!(line["message"].is_string());
    }
    for line in nodes.log("b").lines() {
        let mut words = line.split_whitespace();
        assert!(is_time(words.next().unwrap()) && is_level(words.next().unwrap()), "{line}");
    }
}

#[test]
fn a_node_whose_standard_error_is_never_read_drops_lines_and_keeps_serving() {
    let mut nodes = Nodes::init(&["a"], "");
    let mut serve = nodes.command("serve --config cluster/a/tigerchat.toml --log-level debug");
    nodes.processes.insert("a".into(), Process(serve.stderr(Stdio::piped()).spawn().unwrap()));
    nodes.wait_ready("a");
    wait_until("the queue overflows", || {
        // Each connection that ends is one line.
        for _ in 0..500 {
            let mut stream = TcpStream::connect(nodes.port("a", 0)).unwrap();
            stream.shutdown(std::net::Shutdown::Write).unwrap();
            let _ = std::io::copy(&mut stream, &mut std::io::sink());
        }
        nodes.metric("a", "tigerchat_log_lines_dropped_total") > 0
    });
    nodes.open_room("a");
    assert_eq!(nodes.client("a").publish("not blocked"), Ok(1));
    nodes.signal("a", Signal::TERM);
    assert!(nodes.wait_for_exit("a").success());
}

#[test]
fn an_edge_warns_of_clear_text_beyond_loopback_and_localhost_is_an_address() {
    let mut nodes = Nodes::empty();
    fs::write(nodes.path("tokens"), "").unwrap();
    let replica = free_port().port();
    let cluster = "c".repeat(32);
    nodes.run(&format!("format data --cluster {cluster} --replica 0 --replicas 1 --size dev")).unwrap();
    nodes.spawn("replica", nodes.command(&format!("start data --peers localhost:{replica}")));
    for (host, warns) in [("localhost", false), ("0.0.0.0", true)] {
        let at = free_port();
        let edge = format!(
            "edge --cluster {cluster} --replicas localhost:{replica} --tokens tokens --listen {host}:{}",
            at.port()
        );
        nodes.spawn(host, nodes.command(&edge));
        wait_until("the edge serves", || http(at, "GET", "/readyz").is_some_and(|(status, _)| status == 200));
        nodes.signal(host, Signal::TERM);
        assert!(nodes.wait_for_exit(host).success());
        assert_eq!(nodes.log(host).contains("WARN the port for clients has no TLS"), warns);
    }
    let error = nodes.run("start data --peers 192.0.2.1:7001").unwrap_err();
    assert!(error.contains("19009 peer_not_loopback"), "{error}");
}
