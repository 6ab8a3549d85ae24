//! `tigerchat token` and the tokens file.

use std::fs;
use std::process::{Command, Output};

use tigerchat_core::wire::entry::Digest;

use crate::support::Folder;
use crate::support::nodes::Nodes;
use crate::support::process::tigerchat;

fn token(folder: &Folder, args: &[&str]) -> Output {
    tigerchat().current_dir(&folder.0).arg("token").args(args).output().unwrap()
}

fn error(output: Output) -> String {
    assert!(output.status.code() == Some(1) && output.stdout.is_empty(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_line_is_appended_once_to_each_file_in_its_own_encoding() {
    let folder = Folder::new("token-append");
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    fs::write(folder.path("empty"), "").unwrap();
    fs::write(folder.path("latin1"), b"# caf\xE9").unwrap();
    fs::write(folder.path("utf16"), utf16("\u{feff}# users\r\n")).unwrap();
    let output = token(&folder, &["ada", "--append-to", "empty", "latin1", "utf16", "./empty"]);
    let printed = String::from_utf8(output.stdout).unwrap();
    let secret = printed.lines().next().and_then(|line| line.strip_prefix("token  ")).unwrap();
    let line = format!("ada {}", Digest::of(secret.as_bytes()));
    assert!(printed.contains(&format!("line   {line}\n")) && printed.contains("SIGHUP"), "{printed}");
    let content = |name| fs::read(folder.path(name)).unwrap();
    assert_eq!(content("empty"), format!("{line}\n").as_bytes());
    assert_eq!(content("latin1"), [b"# caf\xE9\n", line.as_bytes(), b"\n"].concat());
    assert_eq!(content("utf16"), utf16(&format!("\u{feff}# users\r\n{line}\r\n")));
}

#[test]
fn no_file_changes_if_one_is_missing_invalid_or_full() {
    let folder = Folder::new("token-refused");
    let (secret, digest) = ("5ec2e7".repeat(8), "01".repeat(32));
    fs::write(folder.path("good"), "").unwrap();
    fs::write(folder.path("pasted"), format!("\nada {secret}\n")).unwrap();
    fs::write(folder.path("shared"), format!("ada {digest}\n\neve {digest}\n")).unwrap();
    for (file, expected) in [
        ("missing", "missing: cannot append"),
        ("pasted", "pasted:2: expected USER SHA256"),
        ("shared", "shared:3: line 1 has the same digest"),
    ] {
        let why = error(token(&folder, &["bob", "--append-to", "good", file]));
        assert!(why.contains(&format!("18006 tokens_invalid: {expected}")), "{why}");
        assert!(!why.contains(&secret) && !why.contains(&digest), "{why}");
        assert_eq!(fs::read(folder.path("good")).unwrap(), b"");
    }

    // The limit is 512 bytes, so only a part of the line fits.
    let almost_full = "#".repeat(500);
    fs::write(folder.path("full"), &almost_full).unwrap();
    let limited = Command::new("sh")
        .args(["-c", "ulimit -f 1; exec \"$@\"", "sh", env!("CARGO_BIN_EXE_tigerchat")])
        .args(["token", "bob", "--append-to", "good", "full"])
        .env("POSIXLY_CORRECT", "1")
        .current_dir(&folder.0)
        .output();
    assert!(error(limited.unwrap()).contains("full: cannot append"));
    assert_eq!(
        ["good", "full"].map(|name| fs::read_to_string(folder.path(name)).unwrap()),
        ["", &almost_full]
    );
}

#[test]
fn a_name_that_would_be_read_as_a_comment_is_refused() {
    let why = error(token(&Folder::new("token-comment"), &["#ops"]));
    assert!(why.contains("18006") && why.contains("cannot begin with #"), "{why}");
}

#[test]
fn an_added_node_gets_the_tenants_and_their_keys() {
    let nodes = Nodes::empty();
    nodes.run("init cluster --node a=a.example").unwrap();
    let operator = nodes.path("cluster/operator/tigerchat.toml");
    let acme =
        "[tenants.acme]\nid = 2\ntokens_file = \"acme.tokens\"\ndefault_cap = { \"a.*\" = [\"read\"] }\n";
    fs::write(&operator, fs::read_to_string(&operator).unwrap() + acme).unwrap();
    nodes.run("init cluster --add --edge e=e.example").unwrap();
    let checked = nodes.run("check-config --config cluster/e/tigerchat.toml").unwrap();
    assert!(
        checked.contains("default: id 1, keys: 1") && checked.contains("acme: id 2, keys: 0"),
        "{checked}"
    );
    let key = |node: &str| fs::read(nodes.path(&format!("cluster/{node}/token.key"))).unwrap();
    assert_eq!(key("e"), key("a"));
}

#[test]
fn a_signed_token_that_no_edge_would_accept_is_not_made() {
    let nodes = Nodes::empty();
    nodes.run("init cluster --node a=a.example").unwrap();
    assert_eq!(nodes.operate("token ada").unwrap().trim().split('.').count(), 3);
    for (options, cause) in [
        ("--tenant acme", "18011 tenant_unknown"),
        ("--lifetime 2d", "max_lifetime"),
        ("--cap a*b=read", "pattern"),
        ("--cap a=all", "read, write or manage"),
        ("--key other", "18010 token_key_invalid"),
        ("--append-to cluster/a/tokens", "cannot be used with"),
    ] {
        let error = nodes.operate(&format!("token ada {options}")).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}
