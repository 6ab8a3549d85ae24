//! `tigerchat init` and `tigerchat check-config`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::support::nodes::Nodes;

const THREE: &str = "init cluster --node a=a.example --node b=192.0.2.2 --node c=2001:db8::3";

/// The contents of all files, by `node/file`.
fn files(nodes: &Nodes) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for folder in fs::read_dir(nodes.path("cluster")).unwrap().flatten() {
        assert_eq!(folder.metadata().unwrap().permissions().mode() & 0o777, 0o700);
        for file in fs::read_dir(folder.path()).unwrap().flatten() {
            assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
            let name = format!("{}/{}", folder.file_name().display(), file.file_name().display());
            files.insert(name, fs::read(file.path()).unwrap());
        }
    }
    files
}

#[test]
fn each_node_gets_a_private_folder_that_works_anywhere_and_no_secret_is_printed() {
    let nodes = Nodes::empty();
    let printed = nodes.run(&format!("{THREE} --edge e=e.example")).unwrap();
    let files = files(&nodes);
    let of = |node: &str| -> Vec<&str> { files.keys().filter_map(|name| name.strip_prefix(node)).collect() };
    assert_eq!(
        of("a/"),
        ["master.key", "node.key", "tigerchat.toml", "tls.key", "tls.pem", "token.key", "tokens"]
    );
    assert_eq!(of("e/"), ["node.key", "tigerchat.toml", "tls.key", "tls.pem", "token.key", "tokens"]);
    assert_eq!(
        of("operator/"),
        ["backup.key", "ca.key", "ca.pem", "node.key", "tigerchat.toml", "token.key"]
    );
    for step in [
        "tigerchat token ada --append-to cluster/a/tokens",
        "tigerchat serve --config cluster/c/tigerchat.toml",
    ] {
        assert!(printed.contains(step), "{printed}");
    }
    for (name, key) in files.iter().filter(|(name, _)| name.ends_with(".key")) {
        // The last word of the key itself, also in PEM.
        let mut lines = str::from_utf8(key).unwrap().lines().filter(|line| !line.starts_with("-----"));
        let digits = lines.next_back().unwrap().split_whitespace().last().unwrap();
        let holders = files.values().filter(|file| str::from_utf8(file).unwrap().contains(digits));
        // All edges share the public key of tokens.
        let expected = if name.ends_with("token.key") && !name.starts_with("operator") { 4 } else { 1 };
        assert!(holders.count() == expected && !printed.contains(digits));
    }

    fs::rename(nodes.path("cluster/c"), nodes.path("elsewhere")).unwrap();
    fs::remove_dir_all(nodes.path("cluster")).unwrap();
    let checked = nodes.run("check-config --config elsewhere/tigerchat.toml").unwrap();
    for expected in
        ["[2001:db8::3]:7877", "[2001:db8::3]:7878", "[2001:db8::3]:7880", "formatted on the first start"]
    {
        assert!(checked.contains(expected), "{checked}");
    }
    assert!(!checked.contains("line") && !nodes.path("elsewhere/data").exists());
}

#[test]
fn nothing_is_overwritten_and_a_refused_command_writes_nothing() {
    let nodes = Nodes::empty();
    nodes.run(THREE).unwrap();
    let before = files(&nodes);
    for (command, cause) in [
        (THREE, "18007 cannot_create: cluster/a exists already"),
        ("init cluster --node z=z.example", "cluster/operator exists already"),
        ("init cluster --add --node z=z.example --node b=other.example", "cluster/b exists already"),
        ("init cluster --add --node z=a.example", "would both listen on a.example:7877"),
        ("init other --node a=127.0.0.1:7001 --node b=localhost:7002", "would both listen on"),
        ("init other --node a=x --node a=y", "the name \"a\" is taken"),
        ("init other --node operator=x", "the name \"operator\" is taken"),
        ("init other --node ../a=x", "expected NAME=HOST"),
        ("init other --node a=0.0.0.0", "that other nodes can reach"),
        ("init other --edge e=x", "expected 1 to 7 of --node"),
        ("init other --add --node a=x", "18001 config_unreadable: other/operator/tigerchat.toml"),
    ] {
        let error = nodes.run(command).unwrap_err();
        assert!(error.contains(cause), "{command}: {error}");
    }
    assert!(files(&nodes) == before && !nodes.path("other").exists());
}

#[test]
fn check_config_names_the_file_and_line_or_the_variable() {
    let nodes = Nodes::empty();
    nodes.run(THREE).unwrap();
    let check = "check-config --config cluster/a/tigerchat.toml";
    let output = nodes.command(check).env("TIGERCHAT_EDGE_MAX_QUERIES", "many").output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(
        error.contains("18003 config_value_invalid: environment variable TIGERCHAT_EDGE_MAX_QUERIES"),
        "{error}"
    );
    let checked = nodes.run(&format!("{check} --set listen.line=127.0.0.1:7879")).unwrap();
    assert!(checked.contains("line       127.0.0.1:7879"), "{checked}");

    nodes.edit(&["a"], "[node]\n", "[node]\nnmae = 1\n");
    let error = nodes.run(check).unwrap_err();
    assert!(error.contains("18002 config_key_unknown: cluster/a/tigerchat.toml:8: "), "{error}");
    fs::copy(nodes.path("cluster/a/node.key"), nodes.path("cluster/b/node.key")).unwrap();
    let error = nodes.run("check-config --config cluster/b/tigerchat.toml").unwrap_err();
    assert!(error.contains("nodes.b.keys lacks this node's own public key"), "{error}");
    let error = nodes.run("serve --config cluster/operator/tigerchat.toml").unwrap_err();
    assert!(error.contains("this is an operator's configuration"), "{error}");
}
