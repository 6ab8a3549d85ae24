//! `tigerchat format`: its options are stored in the file, and `--like` copies them for another replica.

use std::path::Path;

use crate::support::Folder;
use crate::support::process::{tigerchat, wait_until};
use crate::support::shard::Shard;
use serde_json::{Value, json};
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::Superblock;

fn superblock(file: &Path) -> Superblock {
    Superblock::open(&std::fs::read(file).unwrap()[..SUPERBLOCK_ZONE]).unwrap()
}

#[test]
fn format_like_copies_sizes_and_quorums() {
    const CLUSTER: &str = "11ce0000000000000000000000000000";
    let temporary = Folder::new("format-like");
    let folder = &temporary.0;
    let (first, second) = (folder.join("first"), folder.join("second"));
    let format = |file: &Path, replica: &str, options: &[&str]| {
        let words = ["format", "--json", "--cluster", CLUSTER, "--replica", replica];
        let output = tigerchat().args(words).args(options).arg(file).output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        if output.status.success() {
            Ok(serde_json::from_slice::<Value>(&output.stdout).unwrap())
        } else {
            Err(text)
        }
    };
    let unusual = [
        "--replicas",
        "5",
        "--replication-quorum",
        "2",
        "--size",
        "dev",
        "--rooms",
        "50",
        "--retain-age",
        "90d",
        "--log-entries",
        "64",
        "--file-max",
        "2",
    ];
    let made = format(&first, "0", &unusual).unwrap();
    let like = ["--like", first.to_str().unwrap()];
    let again = format(&second, "4", &like).unwrap();
    for (made, file, replica) in [(&made, &first, 0), (&again, &second, 4)] {
        assert_eq!((&made["file"], &made["cluster"]), (&json!(file), &json!(CLUSTER)), "{made}");
        assert_eq!((&made["replica"], &made["replicas"]), (&json!(replica), &json!(5)), "{made}");
        assert_eq!((&made["sealed_with"], made["memory_max"].is_u64()), (&Value::Null, true), "{made}");
    }
    assert_eq!(made["memory_max"], again["memory_max"]);
    let (first, second) = (superblock(&first), superblock(&second));
    assert_eq!((first.config.limits, first.config.layout), (second.config.limits, second.config.layout));
    assert_eq!((first.config.limits.rooms, first.members.quorums().replication), (50, 2));
    let layout = first.config.layout;
    assert_eq!((layout.wal_slots, layout.grid().file_size(layout.blocks_max.into()) >> 30), (64, 2));
    assert_eq!(first.members, second.members);

    // A replica outside the initial members needs --standby, and --like conflicts with explicit sizes.
    let beyond = format(&folder.join("third"), "5", &like).unwrap_err();
    assert!(beyond.contains("expected --standby") && beyond.contains("[0, 1, 2, 3, 4]"), "{beyond}");
    let joins = format(&folder.join("third"), "5", &[&like[..], &["--standby"]].concat()).unwrap();
    assert_eq!(joins["replicas"], Value::Null, "{joins}");
    for twice in [["--replicas", "5"], ["--rooms", "50"]] {
        let refused = format(&folder.join("none"), "1", &[&like[..], &twice].concat()).unwrap_err();
        assert!(refused.contains("cannot be used with"), "{refused}");
    }
}

#[test]
fn the_limits_given_to_format_are_stored_in_the_file() {
    let temporary = Folder::new("format-limits");
    let folder = &temporary.0;
    let file = folder.join("data");
    let format = |options: &[&str]| {
        let words = ["format", "--cluster", "new", "--replica", "0", "--replicas", "1", "--size", "dev"];
        tigerchat().args(words).args(options).arg(&file).output().unwrap()
    };
    for wrong in [
        &["--retain-age", "7"][..],
        &["--retain-messages", "0"],
        &["--threads", "4294967295"],
        &["--keys", "0"],
        &["--log-entries", "14"],
        &["--log-entries", "33"],
        &["--file-max", "0"],
        &["--entry-size", "100"],
        &["--block-size", "128"],
    ] {
        let refused = format(wrong);
        let text = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(!refused.status.success() && text.contains("expected"), "{wrong:?}: {text}");
        assert!(!file.exists());
    }
    let rules = ["--retain-age", "90d", "--retain-messages", "5000"];
    let made = format(
        &[&rules[..], &["--threads", "17", "--rooms", "50", "--keys", "600", "--present", "70"]].concat(),
    );
    assert!(made.status.success(), "{made:?}");
    let limits = superblock(&file).config.limits;
    assert_eq!((limits.room_age_s, limits.room_messages), (90 * 86_400, 5_000));
    assert_eq!((limits.threads, limits.rooms, limits.keys, limits.present), (17, 50, 600, 70));
    let shown = tigerchat().arg("inspect").arg(&file).output().unwrap();
    let shown = String::from_utf8(shown.stdout).unwrap();
    assert!(shown.contains("limits: 50 rooms, 600 keys, 70 present, 17 threads"), "{shown}");
    assert!(shown.contains("limits: 5000 messages of each room are kept, for 7776000 s"), "{shown}");
}

/// The edge does not know these sizes. One replica misses everything, catches up by state transfer, and is then needed for a quorum.
#[test]
fn a_shard_serves_with_the_largest_entries_and_blocks() {
    let mut shard = Shard::formatted("large-units");
    for replica in 0..3 {
        std::fs::remove_file(shard.file(replica)).unwrap();
        shard.format(replica, &["--entry-size", "512", "--block-size", "512", "--log-entries", "16"]);
    }
    let layout = superblock(&shard.file(0)).config.layout;
    assert_eq!((layout.slot_sectors, layout.block_sectors, layout.file_size_max() >> 30), (128, 128, 4));
    (0..3).for_each(|replica| shard.begin(replica));
    shard.start_edge();
    shard.open_room();
    shard.replicas[2] = None;
    let body = json!("x".repeat(15_000));
    (0..40).for_each(|_| shard.publish(&body));
    shard.begin(2);
    shard.replicas[0] = None;
    shard.publish(&body);
    let mut messages = None;
    wait_until("a page is served", || {
        let page = shard.rpc(&json!({"id": 1, "history": {"room": "general", "from": "1", "limit": 30}}));
        messages = page.and_then(|page| page["history"]["messages"].as_array().cloned());
        messages.is_some()
    });
    let messages = messages.expect("waited for");
    assert_eq!(messages.len(), 8, "a page has 128 KiB at most");
    assert!(messages.iter().all(|one| one["body"] == body));
    for words in [
        "backup --file replica-2.tigerchat --out backup",
        "restore --unverified --from backup --cluster new --replica 2 --out restored",
        "verify restored",
    ] {
        let output = tigerchat().current_dir(&shard.folder).args(words.split(' ')).output().unwrap();
        assert!(output.status.success(), "{words}: {output:?}");
    }
}
