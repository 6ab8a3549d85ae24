//! `transfer-leader` with real processes: leadership moves to the named replica while messages are published, and stays
//! where it is if that is impossible (H58).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use crate::support::process::{key, wait_until};
use crate::support::shard::Shard;
use serde_json::{Value, json};

fn primary(shard: &Shard) -> usize {
    let mut found = None;
    wait_until("somebody leads", || {
        found = shard.roles().iter().find(|(_, role)| role == "primary").map(|(id, _)| *id);
        found.is_some()
    });
    found.expect("waited for")
}

/// Publishes messages one at a time until stopped, and returns their number. None may fail.
fn publish_on(
    shard: &Arc<Shard>,
    enough: &Arc<AtomicBool>,
    count: &Arc<AtomicU64>,
) -> std::thread::JoinHandle<()> {
    let (shard, enough, count) = (Arc::clone(shard), Arc::clone(enough), Arc::clone(count));
    std::thread::spawn(move || {
        while !enough.load(SeqCst) {
            let number = count.load(SeqCst) + 1;
            let publish = json!({"room": "general", "key": key(number), "body": number});
            let reply = shard.rpc(&json!({"id": 1, "publish": publish})).expect("an answer");
            assert_eq!(reply["publish"]["seq"], json!(number.to_string()), "{reply}");
            count.store(number, SeqCst);
        }
    })
}

#[test]
fn h58_no_request_fails_during_a_leader_transfer() {
    let shard = Shard::start("transfer");
    shard.open_room();
    let (shard, enough, count) = (Arc::new(shard), Arc::default(), Arc::default());
    let publisher = publish_on(&shard, &enough, &count);
    wait_until("messages are published", || count.load(SeqCst) >= 20);

    let mut before = primary(&shard);
    for step in [1, 1, 2] {
        let target = (before + step) % 3;
        let done = shard.operate("transfer-leader", &["--to", &target.to_string(), "--json"]).unwrap();
        let done: Value = serde_json::from_str(&done).unwrap();
        assert_eq!(done["to"], json!(target), "{done}");
        assert!(done["took_ms"].as_f64().is_some_and(|ms| ms > 0.0), "{done}");
        assert_eq!(primary(&shard), target);
        let goal = count.load(SeqCst) + 20;
        wait_until("the new primary serves", || count.load(SeqCst) >= goal);
        before = target;
    }
    // Without a target, any other replica will do.
    let text = shard.operate("transfer-leader", &[]).unwrap();
    assert!(text.contains(&format!("replica {before} transferred leadership in")), "{text}");
    assert_ne!(primary(&shard), before);
    enough.store(true, SeqCst);
    publisher.join().expect("no request failed");
}

#[test]
fn h58_a_refused_leader_transfer_reports_why() {
    let mut shard = Shard::start("transfer-refused");
    shard.open_room();
    let leads = primary(&shard);
    shard.operate("transfer-leader", &["--to", &leads.to_string()]).unwrap();
    let again = shard.operate("transfer-leader", &["--to", &leads.to_string()]).unwrap();
    assert!(again.contains("leads already"), "{again}");
    let unknown = shard.operate("transfer-leader", &["--to", "9"]).unwrap_err();
    assert!(unknown.contains("16005"), "{unknown}");
    let (standby, at) = shard.join();
    let options = ["--replica", &standby.to_string(), "--address", &at.to_string()];
    shard.operate("standby", &options).unwrap();
    let no_voter = shard.operate("transfer-leader", &["--to", &standby.to_string()]).unwrap_err();
    assert!(no_voter.contains("16005"), "{no_voter}");

    let away = (leads + 1) % 3;
    shard.replicas[away] = None;
    let down = shard.operate("transfer-leader", &["--to", &away.to_string()]).unwrap_err();
    assert!(down.contains("the primary is unchanged") && down.contains("16008"), "{down}");
    shard.publish(&json!("served"));
}
