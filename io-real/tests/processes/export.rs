//! `tigerchat export` and `tigerchat verify` from outside.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::support::{Dev, Folder, read_until, send_line};
use serde_json::Value;
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::wire::entry::Digest;

/// More than a checkpoint of ops, so that some are in blocks and some in the log.
const MESSAGES: usize = 200;

fn tigerchat(arguments: &[&str], file: &Path) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tigerchat"));
    command.args(arguments).arg(file).output().expect("the binary starts")
}

fn printed(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!text.contains("panicked"), "{text}");
    text
}

/// The exit code and error of `verify`.
fn verify(file: &Path, options: &[&str]) -> (Option<i32>, String) {
    let output = tigerchat(&[&["verify"], options].concat(), file);
    (output.status.code(), printed(&output))
}

fn json(file: &Path) -> Value {
    let output = tigerchat(&["verify", "--json"], file);
    serde_json::from_slice(&output.stdout).expect("one object")
}

/// Exports `general` from the replica's file with the most messages.
fn exported(folder: &Path) -> (PathBuf, PathBuf) {
    let mut best: Option<(u64, PathBuf, PathBuf)> = None;
    for replica in 0..3 {
        let file = folder.join(format!("replica-{replica}.tigerchat"));
        let out = folder.join(format!("general-{replica}.jsonl"));
        let to = out.to_str().expect("ours");
        let output = tigerchat(&["export", "--room", "general", "--out", to, "--file"], &file);
        assert!(output.status.success(), "{}", printed(&output));
        assert!(!folder.join(format!("general-{replica}.jsonl.part")).exists());
        let head = json(&out)["head"].as_u64().expect("a number");
        if best.as_ref().is_none_or(|best| best.0 < head) {
            best = Some((head, file, out));
        }
    }
    let (head, file, out) = best.expect("three replicas");
    assert_eq!(head, MESSAGES as u64);
    (file, out)
}

#[test]
fn a_room_is_exported_and_verified_away_from_its_cluster() {
    let temporary = Folder::new("export");
    let folder = temporary.0.clone();
    let mut dev = Dev::start(&folder);
    let mut ada = dev.line_client();
    send_line(&mut ada, "join general\n");
    read_until(&mut ada, "joined general");
    for number in 0..MESSAGES {
        send_line(&mut ada, &format!("send number {number} of them\n"));
        read_until(&mut ada, &format!("number {number} of them"));
    }
    dev.stop();
    let (file, out) = exported(&folder);
    intact_export(&file, &out);
    changed_exports(&out);
    signed_exports(&folder, &file, &out);
    refused_exports(&folder, &file, &out);
    data_files(&folder, &file);
}

fn intact_export(file: &Path, out: &Path) {
    assert_eq!(verify(out, &[]), (Some(0), String::new()));
    let intact = json(out);
    assert_eq!(intact["whole"], true);
    assert_eq!((&intact["first"], &intact["count"]), (&1.into(), &MESSAGES.into()));
    // One file cannot prove that its last ops are committed, but that affects at most one pipeline of them.
    assert!(intact["unproven"].as_u64().is_some_and(|unproven| unproven <= 8), "{intact}");
    let chain = intact["chain"].as_str().expect("a text");
    let inspected = tigerchat(&["inspect"], file);
    assert!(String::from_utf8_lossy(&inspected.stdout).contains(chain), "inspect says the same");
    assert_eq!(verify(out, &["--chain", chain]).0, Some(0));
    let (code, printed) = verify(out, &["--chain", &"0".repeat(64)]);
    assert!(code == Some(1) && printed.contains(&format!("found {chain}")), "{printed}");
    assert_eq!(verify(out, &["--chain", "00"]).0, Some(2));
    // Without --out the same text.
    let output = tigerchat(&["export", "--room", "general", "--file"], file);
    assert!(output.status.success() && output.stdout == std::fs::read(out).expect("ours"));
    let text = String::from_utf8(output.stdout).expect("text");
    assert!(text.lines().nth(8).is_some_and(|line| line.contains("number 7 of them")), "{text}");
}

/// One replica exports and signs, and another signs if its file confirms the export.
fn signed_exports(folder: &Path, file: &Path, all: &Path) {
    let out = folder.join("signed.jsonl");
    let to = out.to_str().expect("ours");
    let [(key, mine), (other, yours)] = ["mine", "yours"].map(|name| {
        let key = folder.join(name);
        assert!(tigerchat(&["key", "make-signing"], &key).status.success());
        let public = String::from_utf8(tigerchat(&["key", "public"], &key).stdout).expect("text");
        (key.to_str().expect("ours").to_owned(), public.trim().to_owned())
    });
    let output = tigerchat(&["export", "--room", "general", "--sign-key", &key, "--out", to, "--file"], file);
    assert!(output.status.success() && printed(&output).contains(&mine), "{}", printed(&output));
    let intact = json(&out);
    assert_eq!(intact["signed_by"], Value::from(vec![mine.clone()]));
    // Unproven messages are exported, but never signed.
    let unproven = json(all)["unproven"].as_u64().expect("a number");
    assert_eq!((&intact["unproven"], &intact["count"]), (&0.into(), &(MESSAGES as u64 - unproven).into()));
    let left_out = format!("the newest {unproven} messages are left out");
    assert_eq!(printed(&output).contains(&left_out), unproven > 0, "{}", printed(&output));
    let refused = tigerchat(&["sign", all.to_str().expect("ours"), "--sign-key", &key, "--file"], file);
    assert_eq!(printed(&refused).contains(&format!("found {unproven} that may not be")), unproven > 0);
    let _ = std::fs::remove_file(all.with_extension("jsonl.sig"));
    let both = format!("{mine},{yours}");
    assert_eq!(verify(&out, &["--signed-by", &mine]), (Some(0), String::new()));
    let (code, lacking) = verify(&out, &["--signed-by", &both]);
    let expected = format!("expected the signatures of 2 keys, found 1 of them: none by {yours}");
    assert!(code == Some(1) && lacking.contains("17010") && lacking.contains(&expected), "{lacking}");

    let sign = |export: &str| tigerchat(&["sign", export, "--sign-key", &other, "--file"], file);
    assert!(sign(to).status.success() && sign(to).status.success(), "the second time it is there already");
    assert_eq!(json(&out)["signed_by"], Value::from(vec![mine.clone(), yours]));
    assert_eq!(verify(&out, &["--signed-by", &both]), (Some(0), String::new()));
    let foreign = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/v2/general.jsonl");
    let refused = sign(foreign);
    assert!(!refused.status.success() && printed(&refused).contains("expected a file of cluster 601d"));

    // Recomputing the export's digest does not repair its signature.
    let text = std::fs::read_to_string(&out).expect("ours");
    let (op, head) = (intact["op"].as_u64().expect("a number"), intact["head"].as_u64().expect("a number"));
    let changes = [
        (format!(r#""op":"{op}""#), format!(r#""op":"{}""#, op + 1)),
        (r#""unproven":"0""#.into(), r#""unproven":"1""#.into()),
        (r#""shard":1"#.into(), r#""shard":2"#.into()),
    ];
    for (from, to) in changes {
        let other = resealed(&text.replacen(&from, &to, 1));
        assert_ne!(other, text);
        std::fs::write(&out, other).expect("room");
        let (code, wrong) = verify(&out, &["--signed-by", &mine]);
        assert!(code == Some(1) && wrong.contains("signed.jsonl.sig:1: 17010"), "{to}: {wrong}");
    }
    // An export that omits the room's last message is not signed.
    std::fs::write(&out, shortened(&text, head)).expect("room");
    let refused = printed(&sign(to));
    let expected =
        format!("expected message {} to be the newest of room general as of op {op}, found {head}", head - 1);
    assert!(refused.contains(&expected), "{refused}");
    std::fs::write(&out, text).expect("room");

    // An invalid signature is an error even if --signed-by does not name its key.
    let signature = out.with_extension("jsonl.sig");
    let signatures = std::fs::read_to_string(&signature).expect("signed");
    let (rest, digits) = signatures.trim_end().rsplit_once(' ').expect("three words in each line");
    std::fs::write(&signature, format!("{rest} {}\n", digits.chars().rev().collect::<String>()))
        .expect("room");
    let (code, wrong) = verify(&out, &["--signed-by", &mine]);
    assert!(code == Some(1) && wrong.contains("signed.jsonl.sig:2: 17010"), "{wrong}");
}

/// The export with a recomputed digest.
fn resealed(text: &str) -> String {
    let (above, _) = text.split_at(text.rfind(r#""sha256":""#).expect("the last line has it") + 10);
    format!("{above}{}\"}}\n", Digest::of(above.as_bytes()))
}

/// A valid export without the last message, the one at `head`.
fn shortened(text: &str, head: u64) -> String {
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let (first, messages) = (lines[0], &lines[1..lines.len() - 2]);
    let value = |line: &str| serde_json::from_str::<Value>(line).expect("a line is JSON");
    let chain = |line: &str| value(line)["chain"].as_str().expect("a text").to_owned();
    let end =
        lines[lines.len() - 1].replace(&chain(lines[lines.len() - 2]), &chain(messages[messages.len() - 1]));
    let before = |line: &str, field: &str, count: u64| {
        line.replace(&format!(r#""{field}":"{count}""#), &format!(r#""{field}":"{}""#, count - 1))
    };
    let end = before(&before(&end, "head", head), "count", head);
    resealed(&[before(first, "head", head), messages.concat(), end].concat())
}

fn changed_exports(out: &Path) {
    let text = std::fs::read_to_string(out).expect("ours");
    let changed = out.with_file_name("changed");
    let check = |text: &str, what: &str| {
        std::fs::write(&changed, text).expect("room");
        let (code, printed) = verify(&changed, &[]);
        assert_eq!(code, Some(1), "{printed}");
        assert!(printed.contains(what), "expected {what:?}, found {printed}");
        assert_eq!(json(&changed)["whole"], false);
    };
    check(&text.replace("number 7 of them", "number 8 of them"), "line 9: chain: expected ");
    assert_eq!(json(&changed)["line"], 9);
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    check(&[&lines[..5], &lines[6..]].concat().concat(), "line 6: seq: expected 5, found 6");
    check(&lines[..50].concat(), "line 51: ");
    check(&text[..text.len() / 2], "a line break at its end");
    check(&text.replacen("\"shard\":1", "\"shard\":2", 1), &format!("line {}: sha256: ", MESSAGES + 2));
    let long = format!("{}{}", lines[0], "x".repeat(65 << 20));
    std::fs::write(&changed, long).expect("room");
    assert!(verify(&changed, &[]).1.contains("line 2: expected at most 67108864 bytes"));
}

fn refused_exports(folder: &Path, file: &Path, out: &Path) {
    let failed = |arguments: &[&str], file: &Path| {
        let output = tigerchat(&[&["export"], arguments, &["--file"]].concat(), file);
        assert_eq!(output.status.code(), Some(1));
        assert!(output.stdout.is_empty());
        printed(&output)
    };
    let unknown = failed(&["--room", "generel"], file);
    assert!(unknown.contains(r#"no room "generel" here; it has ["general"]"#), "{unknown}");
    assert!(failed(&["--room", "general", "--tenant", "9"], file).contains("it has []"));
    let before = std::fs::read(out).expect("ours");
    let exists = failed(&["--room", "general", "--out", out.to_str().expect("ours")], file);
    assert!(exists.contains("exists already") && std::fs::read(out).expect("ours") == before);
    let part = folder.join("another.part");
    std::fs::write(&part, "mine").expect("room");
    let another = folder.join("another");
    let exists = failed(&["--room", "general", "--out", another.to_str().expect("ours")], file);
    assert!(exists.contains("interrupted") && std::fs::read(part).expect("ours") == b"mine", "{exists}");
    assert!(failed(&["--room", "general"], out).contains("found something else"));
    let nowhere = folder.join("none").join("out");
    assert!(failed(&["--room", "general", "--out", nowhere.to_str().expect("ours")], file).contains("none"));
}

fn data_files(folder: &Path, file: &Path) {
    assert_eq!(verify(file, &[]), (Some(0), String::new()));
    let copy = folder.join("copy");
    std::fs::copy(file, &copy).expect("room for a copy");
    let mut zone = vec![0; SUPERBLOCK_ZONE];
    std::fs::File::open(file).expect("ours").read_exact_at(&mut zone, 0).expect("as long");
    let grid = Superblock::open(&zone).expect("whole").config.layout.hot_size();
    let len = std::fs::metadata(&copy).expect("ours").len() - grid;
    let damaged = OpenOptions::new().write(true).open(&copy).expect("ours");
    damaged.write_all_at(&vec![0x55; usize::try_from(len).expect("small")], grid).expect("ours");
    let (code, error) = verify(&copy, &[]);
    assert!(code == Some(1) && error.contains("damaged"), "{error}");
    let out = folder.join("no-export");
    let to = out.to_str().expect("ours");
    let output = tigerchat(&["export", "--room", "general", "--out", to, "--file"], &copy);
    assert!(!output.status.success() && printed(&output).contains("not intact"), "{}", printed(&output));
    assert!(!out.exists(), "nothing is left of it");

    for (name, bytes) in [("foreign", &b"Dear diary. "[..]), ("empty", b""), ("json", b"{\"a\":1}\n")] {
        let path = folder.join(name);
        std::fs::write(&path, bytes.repeat(usize::from(!bytes.is_empty()) * 5000)).expect("room");
        let (code, error) = verify(&path, &[]);
        assert!(code == Some(2) && error.contains("expected an export from `tigerchat export`"), "{error}");
    }
    assert_eq!(verify(&folder.join("none"), &[]).0, Some(2));
    assert_eq!(verify(folder, &[]).0, Some(2));
}
