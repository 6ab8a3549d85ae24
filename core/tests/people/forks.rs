//! Deletions that run while the edges compare a tenant's shards after a fork.

use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::shard::lineage::Fork;
use tigerchat_core::types::{ClusterId, ShardId};

use super::accounts::{exported, finished};
use crate::edge::shards;
use crate::support::gateway::Harness;

fn upgraded_harness() -> Harness {
    let mut harness = shards::harness(&[1, 2, 3]);
    shards::finish_upgrade(&mut harness, &[1, 2, 3]);
    harness.pass(500);
    harness
}

fn announce_fork(harness: &mut Harness, shard: u32) {
    let now = harness.cluster.now;
    for edge in 0..harness.edges.len() {
        let fork = Fork::new(ShardId(shard), 0, ClusterId(7));
        harness.edge(edge).set_lineage(now, [fork].into_iter().collect());
    }
}

fn pass_seconds(harness: &mut Harness, seconds: u64) {
    harness.pass_in_steps(seconds * 100, Duration::from_millis(10));
}

#[test]
fn a_deletion_repeats_the_shard_that_has_forked_without_waiting_for_the_comparison() {
    let harness = &mut upgraded_harness();
    let mut ada = harness.user(0, "ada");
    let mut server = harness.user(1, "server");
    let own_room = shards::room(2, 0);
    ada.ok(harness, "room_create", json!({"room": own_room}));
    ada.send_many(harness, &own_room, "x", 300);

    shards::stop(&mut harness.others[1]);
    server.ok(harness, "user_delete", json!({"user": "ada", "erase": true}));
    let mut erased = (0..5_000).map(|_| {
        harness.pass(1);
        server.ok(harness, "user_deletion", json!({"user": "ada"}))["erased"].as_u64().unwrap()
    });
    assert!(erased.find(|count| *count > 0).unwrap() < 300);

    // This stands for a membership whose removal the fork has undone.
    let other_room = shards::room(2, 1);
    server.ok(harness, "room_create", json!({"as": "bob", "room": other_room, "members": ["ada"]}));
    announce_fork(harness, 2);
    pass_seconds(harness, 10);

    let mut server = harness.user(1, "server");
    let status = server.ok(harness, "user_deletion", json!({"user": "ada"}));
    assert_eq!(json!([status["percent"], status["rooms_left"]]), json!([66, 2]));

    (0..3).for_each(|at| harness.others[1].start(at));
    finished(harness, &mut server);
}

#[test]
fn a_comparison_does_not_restore_a_repeated_block_that_a_deletion_has_ended() {
    let harness = &mut upgraded_harness();
    let mut ada = harness.user(0, "ada");
    for _ in 0..2 {
        ada.ok(harness, "block", json!({"user": "eve"}));
        harness.pass(10);
    }

    // The comparison reads the last shard's copy after the deletion has passed the first shard.
    shards::stop(&mut harness.others[1]);
    announce_fork(harness, 1);
    let mut server = harness.user(1, "server");
    server.ok(harness, "user_delete", json!({"user": "ada"}));
    pass_seconds(harness, 5);

    (0..3).for_each(|at| harness.others[1].start(at));
    finished(harness, &mut server);
    assert_eq!(exported(harness, &mut server, "blocks"), [] as [Value; 0]);
}
