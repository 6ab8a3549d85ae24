//! `tigerchat erase --now` with three replica processes and an edge: no byte of an erased message remains in any file,
//! and the other messages remain and verify.

use crate::support::process::{key, tigerchat, times_in_file, wait_until};
use crate::support::shard::Shard;
use serde_json::json;

fn publish(shard: &mut Shard, text: &str) {
    shard.publish(&json!({"text": text}));
}

fn publish_many(shard: &mut Shard, count: u64) {
    for _ in 0..count {
        let text = format!("number {}", shard.published + 1);
        publish(shard, &text);
    }
}

/// How often a text occurs in each replica's file.
fn found(shard: &Shard, text: &str) -> Vec<usize> {
    (0..3).map(|replica| times_in_file(shard.file(replica), text)).collect()
}

/// Repeats the word, so that any surviving sector of the message contains a full copy.
fn secret(word: &str) -> String {
    word.repeat(6_000 / word.len())
}

fn verified(shard: &Shard, replica: usize) -> String {
    let out = shard.folder.join(format!("general-{replica}.jsonl"));
    let exported = tigerchat()
        .args(["export", "--room", "general", "--file"])
        .arg(shard.file(replica))
        .arg("--out")
        .arg(&out)
        .output();
    assert!(exported.unwrap().status.success());
    let verified = tigerchat().arg("verify").arg(&out).output().unwrap();
    assert!(verified.status.success(), "{}", String::from_utf8_lossy(&verified.stderr));
    std::fs::read_to_string(out).unwrap()
}

/// The registry's advice is for clients. The room's last entry is 506.
fn errors_have_advice_for_operators(shard: &Shard) {
    for (seq, room, expected) in [
        (
            "507",
            "general",
            "14003 position_ahead: expected a sequence number of room general, whose last one is 506",
        ),
        ("9999", "general", "whose last one is 506, found 9999"),
        ("1", "nowhere", "13001 room_unknown: tenant 1 has no room \"nowhere\""),
    ] {
        let wrong = shard.operate("erase", &["--room", room, "--seq", seq]).unwrap_err();
        assert!(wrong.contains(expected), "{wrong}");
        assert!(!wrong.contains("resubscribe") && !wrong.contains("open the room"), "{wrong}");
    }
}

#[test]
fn erase_now_removes_the_message_from_every_replicas_file() {
    let mut shard = Shard::start("erase");
    shard.open_room();
    // One message that was compacted into runs, and one that is only in memory and the log.
    publish_many(&mut shard, 100);
    publish(&mut shard, &secret("an-old-secret."));
    publish_many(&mut shard, 400);
    publish(&mut shard, &secret("a-new-secret."));
    publish_many(&mut shard, 3);
    for word in ["an-old-secret.", "a-new-secret."] {
        wait_until("all have it", || found(&shard, word).iter().all(|count| *count > 0));
    }

    // The author erases one and the operator the other, whose `--now` wipes both from the disks.
    let erase = json!({"id": 1, "erase": {"room": "general", "key": key(9_999), "seq": "101"}});
    let erased = shard.rpc(&erase).unwrap();
    assert_eq!(erased["erase"]["seq"], json!("506"), "{erased}");
    assert_eq!(shard.rpc(&erase).unwrap()["erase"]["duplicate"], json!(true));
    let wrong = shard.operate("erase", &["--room", "general", "--seq", "506"]).unwrap_err();
    assert!(wrong.contains("13008") && wrong.contains("the record of an erasure"), "{wrong}");
    errors_have_advice_for_operators(&shard);
    let printed = shard.operate("erase", &["--room", "general", "--seq", "502", "--now"]).unwrap();
    for replica in 0..3 {
        assert!(printed.contains(&format!("replica {replica}: gone from its disk")), "{printed}");
    }
    assert_eq!(found(&shard, "an-old-secret."), [0, 0, 0], "{printed}");
    assert_eq!(found(&shard, "a-new-secret."), [0, 0, 0], "{printed}");
    println!("{printed}");

    // The other messages remain, and the room accepts new ones.
    shard.published += 2;
    publish_many(&mut shard, 3);
    let page = |from: &str| {
        let history = json!({"id": 1, "history": {"room": "general", "from": from, "limit": 3,
            "consistency": "linearizable"}});
        shard.rpc(&history).unwrap()["history"]["messages"].clone()
    };
    for (from, seq) in [("100", 101), ("501", 502)] {
        let messages = page(from);
        assert_eq!(messages[0]["body"]["text"], json!(format!("number {from}")), "{messages}");
        assert_eq!((&messages[1]["erased"], messages[1].get("body")), (&json!(true), None), "{messages}");
        assert_eq!(messages[2]["body"]["text"], json!(format!("number {}", seq + 1)), "{messages}");
    }
    // A range of two messages and two erasure records.
    let range = ["--room", "general", "--from", "504", "--to", "507"];
    let printed = shard.operate("erase", &range).unwrap();
    assert!(printed.contains("2 of messages 504 to 507 of room general are erased"), "{printed}");
    let messages = page("504");
    let erased = |at: usize| (messages[at]["kind"].clone(), messages[at]["erased"] == json!(true));
    assert_eq!([0, 1, 2].map(erased), [(json!(1), true), (json!(1), true), (json!(2), false)], "{messages}");
    let wrong = shard.operate("erase", &["--room", "general", "--from", "1", "--to", "257"]).unwrap_err();
    assert!(wrong.contains("expected 1 to 256 messages"), "{wrong}");
    wait_until("all have the newest", || found(&shard, "number 510").iter().all(|count| *count > 0));
    shard.operate("erase", &["--room", "general", "--seq", "11", "--now"]).unwrap();
    shard.edge = None;
    shard.replicas.clear();
    for replica in 0..3 {
        let text = verified(&shard, replica);
        assert!(text.contains("number 1\\\"") && text.contains("number 500"), "{text}");
        assert!(!text.contains("secret"));
    }
    assert_eq!(found(&shard, "an-old-secret."), [0, 0, 0]);
}
