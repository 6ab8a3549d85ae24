//! SIGHUP: a reload for `serve` and `edge`, an orderly stop for `dev` and `start`.

use std::fs;
use std::process::Command;

use rustix::process::Signal;
use serde_json::json;

use crate::support::nodes::{Nodes, TIMEOUT, http, send_signal};
use crate::support::port::free_port;
use crate::support::process::{rpc, tigerchat, wait_until};
use crate::support::shard::Shard;
use crate::support::websocket::Client;

#[test]
fn serve_reloads_tokens_limits_and_log_level_and_keeps_its_connections() {
    let nodes = Nodes::started(&["a", "b", "c"]);
    let mut client = nodes.client("a");
    wait_until("both links are open", || nodes.log("a").matches("peer link opened").count() >= 2);
    fs::write(nodes.path("cluster/a/tokens"), "").unwrap();
    let token = nodes.add_token("bob", &["a"]);
    nodes.edit(&["a"], "[edge]\n", "[edge]\nmax_body_bytes = 64\n");
    nodes.edit(&["a"], "close_removed_tokens = true\n", "");
    nodes.edit(&["a"], "level = \"info\"", "level = \"debug\"");
    nodes.edit(&["a"], "[timeouts]\n", "[timeouts]\nping = \"90ms\"\n");
    assert!(nodes.reload("a"));

    let connect = |token: &str| Client::connect(nodes.port("a", 1), token, TIMEOUT);
    assert_eq!(connect(&token).unwrap().welcome["limits"]["body"], 64);
    assert!(connect(&nodes.token).is_none());
    assert_eq!(
        [client.publish("short"), client.publish(&"long".repeat(20))],
        [Ok(1), Err("body_too_large".into())]
    );
    nodes.members();
    nodes.wait_for_log("a", "DEBUG");
    assert!(nodes.log("a").contains("take effect at the next start: timeouts.ping"));
    assert!(!nodes.log("a").contains("no longer in the configuration"));
}

#[test]
fn serve_keeps_all_of_its_configuration_if_any_part_of_the_new_one_is_wrong() {
    let nodes = Nodes::started(&["a"]);
    let mut client = nodes.client("a");
    let (token, tokens) = (nodes.add_token("bob", &["a"]), nodes.path("cluster/a/tokens"));
    nodes.edit(&["a"], "[edge]\n", "[edge]\nmax_body_bytes = 0\n");
    assert!(!nodes.reload("a"));
    assert!(nodes.log("a").contains("18003 config_value_invalid: cluster/a/tigerchat.toml:"));
    assert!(Client::connect(nodes.port("a", 1), &token, TIMEOUT).is_none());

    nodes.edit(&["a"], "max_body_bytes = 0", "max_body_bytes = 1");
    fs::write(tokens, "not a token line at all\n").unwrap();
    assert!(!nodes.reload("a"));
    assert_eq!(
        [client.publish("still served"), nodes.client("a").publish("with the old token")],
        [Ok(1), Ok(2)]
    );
}

#[test]
fn edge_reloads_its_tokens() {
    let shard = Shard::start("hangup");
    shard.open_room();
    let printed =
        tigerchat().args(["token", "bob", "--append-to"]).arg(shard.folder.join("tokens")).output().unwrap();
    let printed = String::from_utf8(printed.stdout).unwrap();
    let token = printed.lines().find_map(|line| line.strip_prefix("token ")).unwrap().trim();
    let (at, edge) = shard.edge.as_ref().unwrap();
    let user = || rpc(*at, token, &json!({"id": 1, "whoami": {}})).unwrap()["whoami"]["user"].clone();
    assert!(user().is_null());
    send_signal(&edge.0, Signal::HUP);
    wait_until("the new token works", || user() == "bob");
}

/// `dev --ephemeral`, with SIGHUP ignored or at its default.
fn dev(nodes: &mut Nodes, ignores_hangup: bool) -> Client {
    let at = free_port();
    let mut command = if ignores_hangup { Command::new("nohup") } else { tigerchat() };
    command.args(ignores_hangup.then(|| tigerchat().get_program().to_owned()));
    command.args(["dev", "--ephemeral", "--line-port", "0", "--port", &at.port().to_string()]);
    command.env("TMPDIR", nodes.folder.path());
    let disposition = if ignores_hangup { libc::SIG_IGN } else { libc::SIG_DFL };
    // SAFETY: `signal` is async-signal-safe, as code between fork and exec must be.
    unsafe {
        std::os::unix::process::CommandExt::pre_exec(&mut command, move || {
            libc::signal(libc::SIGHUP, disposition);
            Ok(())
        })
    };
    nodes.spawn("dev", command);
    nodes.wait_for_log("dev", "TigerChat is ready");
    assert_eq!(http(at, "GET", "/readyz").unwrap().0, 200);
    Client::connect(at, "demo:ada", TIMEOUT).unwrap()
}

#[test]
fn dev_stops_in_order_when_its_terminal_closes() {
    let mut nodes = Nodes::empty();
    let mut client = dev(&mut nodes, false);
    nodes.signal("dev", Signal::HUP);
    assert_eq!(client.read().unwrap()["push"]["going_away"]["code"], 3000);
    assert!(nodes.wait_for_exit("dev").success());
    assert_eq!(fs::read_dir(&nodes.folder).unwrap().count(), 1, "only the log is left");
}

#[test]
fn dev_under_nohup_keeps_serving() {
    let mut nodes = Nodes::empty();
    let mut client = dev(&mut nodes, true);
    nodes.signal("dev", Signal::HUP);
    client.call("room_open", &json!({"room": "general"})).unwrap().unwrap();
    (1..=20).for_each(|seq| assert_eq!(client.publish("still here"), Ok(seq)));
}
