//! Edges and their clients across a fork. The shard loses a suffix because all its disks are put back.

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;
use tigerchat_core::edge::{DeliveryOutcome, Webhook};
use tigerchat_core::io::{CloseCode, Transport};
use tigerchat_core::shard::lineage::Fork;
use tigerchat_core::shard::map::ShardMap;
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId, TenantId};
use tigerchat_core::wire::entry::Digest;

use super::changes::Consumer;
use super::{harness, harness_with, team};
use crate::support::cluster::{CLUSTER, SHARD};
use crate::support::gateway::Harness;
use crate::support::users::{User, column};

const FORKED: ClusterId = ClusterId(0xF0);

fn hex(id: ClusterId) -> String {
    format!("{:032x}", id.0)
}

fn announce(harness: &mut Harness, shard: ShardId, op: u64) {
    let now = harness.cluster.now;
    for edge in 0..harness.edges.len() {
        harness.edge(edge).set_lineage(now, [Fork::new(shard, op, FORKED)].into_iter().collect());
    }
}

/// Runs `lost`, and forks the shard where it was before. Returns that op.
fn lose(harness: &mut Harness, lost: impl FnOnce(&mut Harness)) -> u64 {
    harness.pass(50);
    let disks: Vec<_> = harness.cluster.io.iter().map(|io| io.disk.clone()).collect();
    let op = harness.cluster.view(0).commit;
    lost(harness);
    (0..3).for_each(|at| harness.cluster.crash(at));
    disks.into_iter().enumerate().for_each(|(at, disk)| harness.cluster.roll_back(at, disk));
    announce(harness, SHARD, op);
    harness.pass(1_500);
    op
}

fn connect(harness: &mut Harness, connection: u64, cluster: ClusterId) -> Value {
    let connection = harness.open(0, connection, Transport::WebSocket);
    let command = json!({"id": 1, "connect": {"token": "demo:cy", "cluster": hex(cluster)}});
    serde_json::from_str(&harness.ask(0, connection, &command.to_string())).unwrap()
}

/// Publishes, and returns the entry as a position under the cluster's first id.
fn publish(harness: &mut Harness, user: &mut User, body: &str) -> Value {
    let entry = user.ok(harness, "publish", json!({"room": "team", "body": body}));
    json!({"seq": entry["seq"], "epoch": entry["epoch"], "chain": entry["chain"], "cluster": hex(CLUSTER)})
}

/// Subscribes at a position without one of its members, and returns `next` or the error.
fn resume(harness: &mut Harness, user: &mut User, position: &Value, without: &str) -> String {
    let mut since = position.clone();
    since[without] = Value::Null;
    let outcome = match user.call(harness, "subscribe", json!({"room": "team", "since": since})) {
        Ok(reply) => {
            user.ok(harness, "unsubscribe", json!({"room": "team"}));
            vec![reply["next"].clone()]
        }
        Err(error) => vec![error["name"].clone(), error["seq"].clone()],
    };
    outcome.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
}

#[test]
fn h53_a_fork_ends_connections_and_an_earlier_id_is_told_its_op() {
    let mut harness = harness();
    let ((mut ada, mut bob), line) = (team(&mut harness), harness.open(0, 1, Transport::Line));
    bob.ok(&mut harness, "subscribe", json!({"room": "team"}));
    let op = lose(&mut harness, |harness| ada.send_many(harness, "team", "lost", 5));
    assert_eq!(harness.closed(1), [(bob.connection, CloseCode::GOING_AWAY)]);
    assert_eq!(column(&bob.pushes(&mut harness, "error"), "name"), json!(["going_away"]));
    assert!(
        harness.lines(line).pop().unwrap().starts_with("! 14008 cluster_replaced: a shard was recovered")
    );

    let error = connect(&mut harness, 2, CLUSTER)["error"].take();
    assert_eq!((&error["code"], &error["cluster"]), (&json!(14008), &json!(hex(FORKED))));
    assert_eq!(error["forks"], json!([{"shard": 1, "op": op.to_string()}]));
    let foreign = connect(&mut harness, 3, ClusterId(7))["error"].take();
    assert_eq!((&foreign["code"], foreign.get("forks")), (&json!(14008), None));
    assert_eq!(connect(&mut harness, 4, FORKED)["connect"]["recoveries"], 1);

    let (mut ada, mut bob) = (harness.user(0, "ada"), harness.user(1, "bob"));
    bob.ok(&mut harness, "subscribe", json!({"room": "team"}));
    assert_eq!(ada.send(&mut harness, "team", "new"), 2);
    harness.pass(50);
    assert_eq!(column(&bob.pushes(&mut harness, "event"), "body"), json!(["new"]));
}

#[test]
fn a_change_of_a_lost_message_does_not_reach_the_message_that_has_its_sequence() {
    let mut harness = harness();
    let (mut ada, _) = team(&mut harness);
    let kept = ada.send(&mut harness, "team", "kept");
    lose(&mut harness, |harness| ada.send_many(harness, "team", "lost", 1));
    let mut ada = harness.user(0, "ada");
    let reused = ada.send(&mut harness, "team", "new");
    assert_eq!(reused, kept + 1);

    for (method, mut params) in [
        ("edit", json!({"room": "team", "body": "edited"})),
        ("react", json!({"room": "team", "emoji": "+1"})),
        ("read", json!({"room": "team"})),
        ("read", json!({"room": "team", "thread": kept})),
        ("report", json!({"room": "team"})),
        ("erase", json!({"room": "team"})),
    ] {
        let mut error_of = |seq, cluster| {
            params["seq"] = json!(seq);
            params["cluster"] = json!(hex(cluster));
            ada.call(&mut harness, method, params.clone()).err().map(|error| error["name"].clone())
        };
        assert_eq!(error_of(reused, CLUSTER), Some(json!("position_retracted")), "{method}");
        assert_eq!(error_of(kept, ClusterId(7)), Some(json!("position_retracted")), "{method}");
        assert_eq!(error_of(kept, CLUSTER), None, "{method}");
        assert_eq!(error_of(reused, FORKED), None, "{method}");
    }
}

#[test]
fn a_reply_to_a_lost_message_does_not_join_the_message_that_has_its_sequence() {
    let mut harness = harness();
    let (mut ada, _) = team(&mut harness);
    let kept = ada.send(&mut harness, "team", "kept");
    lose(&mut harness, |harness| ada.send_many(harness, "team", "lost", 1));
    let mut ada = harness.user(0, "ada");
    let reused = ada.send(&mut harness, "team", "new");

    let mut error_of = |parent, cluster| {
        let reply = json!({"room": "team", "body": "yes", "parent": parent, "cluster": hex(cluster)});
        ada.call(&mut harness, "publish", reply).err().map(|error| error["name"].clone())
    };
    assert_eq!(error_of(reused, CLUSTER), Some(json!("position_retracted")));
    assert_eq!(error_of(kept, ClusterId(7)), Some(json!("position_retracted")));
    assert_eq!(error_of(reused + 1, CLUSTER), Some(json!("parent_unknown")));
    assert_eq!(error_of(kept, CLUSTER), None);
    assert_eq!(error_of(reused, FORKED), None);
    assert_eq!(error_of(0, ClusterId(7)), None);
}

#[test]
fn a_stored_reply_is_acknowledged_although_its_parent_is_past_the_fork() {
    let mut harness = harness();
    let (mut ada, _) = team(&mut harness);
    let certain_op = harness.cluster.view(0).commit;
    let parent = ada.send(&mut harness, "team", "survives");
    let reply = |key| json!({"room": "team", "body": 1, "parent": parent, "idempotency_key": key, "cluster": hex(CLUSTER)});
    let first = ada.ok(&mut harness, "publish", reply("stored"));

    announce(&mut harness, SHARD, certain_op);
    harness.pass(1_500);
    let mut ada = harness.user(0, "ada");

    let again = ada.ok(&mut harness, "publish", reply("stored"));
    assert_eq!(again["seq"], first["seq"]);
    assert_eq!(again["duplicate"], true);
    assert_eq!(ada.call(&mut harness, "publish", reply("new")).unwrap_err()["name"], "position_retracted");
}

#[test]
fn h53_each_position_resumes_or_is_told_the_first_retracted_entry() {
    for written in 0..5 {
        let mut harness = harness();
        let (mut ada, _) = team(&mut harness);
        let mut positions: Vec<_> = (2..=3).map(|_| publish(&mut harness, &mut ada, "kept")).collect();
        lose(&mut harness, |harness| positions.extend((4..=6).map(|_| publish(harness, &mut ada, "lost"))));
        let mut ada = harness.user(0, "ada");
        ada.send_many(&mut harness, "team", "new", written);
        for (without, lost) in [
            ("", "position_retracted 4"),
            ("chain", "position_retracted 4"),
            ("cluster", "position_diverged"),
        ] {
            let outcomes: Vec<_> =
                positions.iter().map(|at| resume(&mut harness, &mut ada, at, without)).collect();
            assert_eq!(outcomes, ["3", "4", lost, lost, lost], "{written} new entries, without {without}");
        }
    }
}

#[test]
fn h53_a_chain_value_decides_on_both_sides_of_the_fork() {
    let mut harness = harness();
    let (mut ada, _) = team(&mut harness);
    let (mut before, op) = (publish(&mut harness, &mut ada, "x"), harness.cluster.view(0).commit);
    let mut survivor = publish(&mut harness, &mut ada, "x");
    let erased = ada.send(&mut harness, "team", "x");
    ada.ok(&mut harness, "erase", json!({"room": "team", "seq": erased}));
    announce(&mut harness, SHARD, op);
    harness.pass(100);
    let mut ada = harness.user(0, "ada");
    assert_eq!(resume(&mut harness, &mut ada, &survivor, ""), "4");
    assert_eq!(resume(&mut harness, &mut ada, &survivor, "chain"), "position_retracted 3");
    for (chain, expected) in [("ab".repeat(32), "position_diverged"), ("é".repeat(32), "malformed")] {
        before["chain"] = chain.into();
        assert_eq!(resume(&mut harness, &mut ada, &before, ""), expected);
    }
    survivor["cluster"] = "7".into();
    assert_eq!(resume(&mut harness, &mut ada, &survivor, ""), "cluster_replaced");
}

#[test]
fn h53_a_position_diverges_once_retention_has_removed_the_fork() {
    let mut harness = harness_with(Limits { room_messages: 3, ..Limits::tiny() });
    let ((mut ada, _), mut position) = (team(&mut harness), Value::Null);
    lose(&mut harness, |harness| position = publish(harness, &mut ada, "lost"));
    let mut ada = harness.user(0, "ada");
    ada.send_many(&mut harness, "team", "new", 20);
    assert_eq!(resume(&mut harness, &mut ada, &position, ""), "position_diverged");
    assert!(resume(&mut harness, &mut ada, &position, "cluster").starts_with("position_gone"));
}

#[test]
fn the_fork_of_another_tenants_shard_interrupts_nothing() {
    let mut harness = harness();
    let (mut ada, _) = team(&mut harness);
    let position = publish(&mut harness, &mut ada, "x");
    announce(&mut harness, ShardId(2), 1);
    assert_eq!(resume(&mut harness, &mut ada, &position, "chain"), "3");
    assert_eq!(ada.ok(&mut harness, "status", json!({}))["cluster"], hex(FORKED));
}

#[test]
fn an_edge_whose_session_began_in_the_lost_suffix_registers_again() {
    let mut harness = harness();
    let (mut ada, _) = team(&mut harness);
    lose(&mut harness, |harness| {
        ada.send_many(harness, "team", "lost", 20);
        harness.add_edge(503);
        harness.pass(100);
        assert!(harness.edge(2).session() > 20);
    });
    assert_eq!(harness.user(2, "ada").send(&mut harness, "team", "new"), 2);
    assert!(harness.edge(2).session() < 20);
}

#[test]
fn an_edge_that_may_have_missed_a_fork_does_not_deny_its_id() {
    let mut harness = harness();
    (0..3).for_each(|at| harness.cluster.crash(at));
    harness.pass(1_500);
    assert_eq!(connect(&mut harness, 1, FORKED)["error"]["name"], "behind");
}

/// The id of a cluster's first fork, in the form that `docs/internals/vsr/forks.md` gives.
fn first_fork_of(cluster: ClusterId) -> ClusterId {
    let mut id = [9, 9, 9, 9, 9, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0];
    let checksum = Digest::of(&[&cluster.0.to_be_bytes()[..], &id[..12]].concat());
    id[12..].copy_from_slice(&checksum.0[..4]);
    ClusterId(u128::from_be_bytes(id))
}

#[test]
fn h53_an_edge_whose_shards_answer_is_behind_a_later_fork_until_it_learns_of_it() {
    let mut harness = harness();
    let (mut ada, _) = team(&mut harness);
    let later = first_fork_of(CLUSTER);
    let mut position = publish(&mut harness, &mut ada, "x");
    position["cluster"] = hex(later).into();

    assert_eq!(connect(&mut harness, 2, later)["error"]["name"], "behind");
    assert_eq!(resume(&mut harness, &mut ada, &position, "chain"), "behind");
    let foreign = first_fork_of(ClusterId(CLUSTER.0 + 1));
    assert_eq!(connect(&mut harness, 3, foreign)["error"]["name"], "cluster_replaced");
    assert_eq!(harness.edge(0).later_history_refusals(), 2);

    let now = harness.cluster.now;
    harness.edge(0).set_lineage(now, [Fork::new(ShardId(2), 0, later)].into_iter().collect());
    assert_eq!(connect(&mut harness, 4, later)["connect"]["recoveries"], 1);
}

#[test]
fn replicas_from_before_the_fork_are_ignored() {
    let mut harness = harness();
    harness.add_edge(503);
    // Its registration is answered after the fork, while it waits for the new group.
    harness.turn(2, None);
    announce(&mut harness, SHARD, 1);
    let (mut map, now) = (ShardMap::default(), harness.cluster.now);
    map.replicas.insert(SHARD, (100..103).map(ReplicaId).collect());
    harness.edge(2).set_shard_map(now, map);
    harness.pass(100);
    assert!(harness.cluster.replica(0).sessions().iter().any(|session| session.client == 503));
    assert_eq!(harness.edge(2).session(), 0);
}

#[test]
fn webhooks_continue_and_only_entries_past_the_fork_have_new_ids() {
    let mut harness = harness();
    harness.edge(0).set_webhooks(&[Webhook::new(TenantId(1), "default", "hook")]);
    harness.pass(2_000);
    let (mut ada, _) = team(&mut harness);
    harness.pass(50);
    let unanswered = harness.edge(0).next_delivery().unwrap();
    lose(&mut harness, |harness| ada.send_many(harness, "team", "lost", 1));
    harness.user(0, "ada").send(&mut harness, "team", "new");
    let mut ids = Vec::new();
    for _ in 0..30 {
        harness.pass(100);
        while let Some(delivery) = harness.edge(0).next_delivery() {
            harness.edge(0).delivery_ended(delivery.ticket, DeliveryOutcome::Accepted);
            ids.push(delivery.id);
        }
    }
    assert!(
        matches!(&ids[..], [kept, new] if *kept == unanswered.id && new.contains(&hex(FORKED))),
        "{ids:?}"
    );
}

#[test]
fn h53_a_cursor_of_the_change_stream_outlives_a_fork_unless_it_includes_lost_ops() {
    let harness = &mut harness();
    let (mut ada, before, mut after) = (team(harness).0, Consumer::from_now(harness).cursor, Value::Null);
    ada.send(harness, "team", "kept");
    lose(harness, |harness| {
        ada.send(harness, "team", "lost");
        after = Consumer::from_now(harness).cursor;
    });
    harness.user(0, "ada").send(harness, "team", "new");
    assert_eq!(Consumer { cursor: before, ..Consumer::new(harness) }.rest(harness), ["team 2", "team 3"]);
    assert_eq!(Consumer { cursor: after, ..Consumer::new(harness) }.error(harness), "cluster_replaced");
}
