//! Edges and their clients across a fork. The shard loses a suffix because all its disks are put back.

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;
use tigerchat_core::edge::{DeliveryOutcome, Webhook};
use tigerchat_core::io::{CloseCode, Transport};
use tigerchat_core::shard::lineage::Fork;
use tigerchat_core::shard::map::ShardMap;
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId, TenantId};

use super::{team, world, world_with};
use crate::support::cluster::{CLUSTER, SHARD};
use crate::support::gateway::World;
use crate::support::users::{User, column};

const FORKED: ClusterId = ClusterId(0xF0);

fn hex(id: ClusterId) -> String {
    format!("{:032x}", id.0)
}

fn announce(world: &mut World, shard: ShardId, op: u64) {
    let now = world.cluster.now;
    for edge in 0..world.edges.len() {
        world.edge(edge).set_lineage(now, [Fork::new(shard, op, FORKED)].into_iter().collect());
    }
}

/// Runs `lost`, and forks the shard where it was before. Returns that op.
fn lose(world: &mut World, lost: impl FnOnce(&mut World)) -> u64 {
    world.pass(50);
    let disks: Vec<_> = world.cluster.outside.iter().map(|outside| outside.disk.clone()).collect();
    let op = world.cluster.view(0).commit;
    lost(world);
    (0..3).for_each(|at| world.cluster.crash(at));
    disks.into_iter().enumerate().for_each(|(at, disk)| world.cluster.put_back(at, disk));
    announce(world, SHARD, op);
    world.pass(1_500);
    op
}

fn connect(world: &mut World, connection: u64, cluster: ClusterId) -> Value {
    let connection = world.open(0, connection, Transport::WebSocket);
    let command = json!({"id": 1, "connect": {"token": "demo:cy", "cluster": hex(cluster)}});
    serde_json::from_str(&world.ask(0, connection, &command.to_string())).unwrap()
}

/// Publishes, and returns the entry as a position under the cluster's first id.
fn publish(world: &mut World, user: &mut User, body: &str) -> Value {
    let entry = user.ok(world, "publish", json!({"room": "team", "body": body}));
    json!({"seq": entry["seq"], "epoch": entry["epoch"], "chain": entry["chain"], "cluster": hex(CLUSTER)})
}

/// Subscribes at a position without one of its members, and returns `next` or the error.
fn resume(world: &mut World, user: &mut User, position: &Value, without: &str) -> String {
    let mut since = position.clone();
    since[without] = Value::Null;
    let outcome = match user.call(world, "subscribe", json!({"room": "team", "since": since})) {
        Ok(reply) => {
            user.ok(world, "unsubscribe", json!({"room": "team"}));
            vec![reply["next"].clone()]
        }
        Err(error) => vec![error["name"].clone(), error["seq"].clone()],
    };
    outcome.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
}

#[test]
fn h53_a_fork_ends_connections_and_an_earlier_id_is_told_its_op() {
    let mut world = world();
    let ((mut ada, mut bob), line) = (team(&mut world), world.open(0, 1, Transport::Line));
    bob.ok(&mut world, "subscribe", json!({"room": "team"}));
    let op = lose(&mut world, |world| ada.send_many(world, "team", "lost", 5));
    assert_eq!(world.closed(1), [(bob.connection, CloseCode::GOING_AWAY)]);
    assert_eq!(column(&bob.pushes(&mut world, "error"), "name"), json!(["going_away"]));
    assert!(world.lines(line).pop().unwrap().starts_with("! 14008 cluster_replaced: a shard was recovered"));

    let error = connect(&mut world, 2, CLUSTER)["error"].take();
    assert_eq!((&error["code"], &error["cluster"]), (&json!(14008), &json!(hex(FORKED))));
    assert_eq!(error["forks"], json!([{"shard": 1, "op": op.to_string()}]));
    let foreign = connect(&mut world, 3, ClusterId(7))["error"].take();
    assert_eq!((&foreign["code"], foreign.get("forks")), (&json!(14008), None));
    assert_eq!(connect(&mut world, 4, FORKED)["connect"]["recoveries"], 1);

    let (mut ada, mut bob) = (world.user(0, "ada"), world.user(1, "bob"));
    bob.ok(&mut world, "subscribe", json!({"room": "team"}));
    assert_eq!(ada.send(&mut world, "team", "new"), 2);
    world.pass(50);
    assert_eq!(column(&bob.pushes(&mut world, "event"), "body"), json!(["new"]));
}

#[test]
fn h53_each_position_resumes_or_is_told_the_first_retracted_entry() {
    for written in 0..5 {
        let mut world = world();
        let (mut ada, _) = team(&mut world);
        let mut positions: Vec<_> = (2..=3).map(|_| publish(&mut world, &mut ada, "kept")).collect();
        lose(&mut world, |world| positions.extend((4..=6).map(|_| publish(world, &mut ada, "lost"))));
        let mut ada = world.user(0, "ada");
        ada.send_many(&mut world, "team", "new", written);
        for (without, lost) in [
            ("", "position_retracted 4"),
            ("chain", "position_retracted 4"),
            ("cluster", "position_diverged"),
        ] {
            let outcomes: Vec<_> =
                positions.iter().map(|at| resume(&mut world, &mut ada, at, without)).collect();
            assert_eq!(outcomes, ["3", "4", lost, lost, lost], "{written} new entries, without {without}");
        }
    }
}

#[test]
fn h53_a_chain_value_decides_on_both_sides_of_the_fork() {
    let mut world = world();
    let (mut ada, _) = team(&mut world);
    let (mut before, op) = (publish(&mut world, &mut ada, "x"), world.cluster.view(0).commit);
    let mut survivor = publish(&mut world, &mut ada, "x");
    let erased = ada.send(&mut world, "team", "x");
    ada.ok(&mut world, "erase", json!({"room": "team", "seq": erased}));
    announce(&mut world, SHARD, op);
    world.pass(100);
    let mut ada = world.user(0, "ada");
    assert_eq!(resume(&mut world, &mut ada, &survivor, ""), "4");
    assert_eq!(resume(&mut world, &mut ada, &survivor, "chain"), "position_retracted 3");
    for (chain, expected) in [("ab".repeat(32), "position_diverged"), ("é".repeat(32), "malformed")] {
        before["chain"] = chain.into();
        assert_eq!(resume(&mut world, &mut ada, &before, ""), expected);
    }
    survivor["cluster"] = "7".into();
    assert_eq!(resume(&mut world, &mut ada, &survivor, ""), "cluster_replaced");
}

#[test]
fn h53_a_position_diverges_once_retention_has_removed_the_fork() {
    let mut world = world_with(Limits { room_messages: 3, ..Limits::tiny() });
    let ((mut ada, _), mut position) = (team(&mut world), Value::Null);
    lose(&mut world, |world| position = publish(world, &mut ada, "lost"));
    let mut ada = world.user(0, "ada");
    ada.send_many(&mut world, "team", "new", 20);
    assert_eq!(resume(&mut world, &mut ada, &position, ""), "position_diverged");
    assert!(resume(&mut world, &mut ada, &position, "cluster").starts_with("position_gone"));
}

#[test]
fn the_fork_of_another_tenants_shard_interrupts_nothing() {
    let mut world = world();
    let (mut ada, _) = team(&mut world);
    let position = publish(&mut world, &mut ada, "x");
    announce(&mut world, ShardId(2), 1);
    assert_eq!(resume(&mut world, &mut ada, &position, "chain"), "3");
    assert_eq!(ada.ok(&mut world, "status", json!({}))["cluster"], hex(FORKED));
}

#[test]
fn an_edge_whose_session_began_in_the_lost_suffix_registers_again() {
    let mut world = world();
    let (mut ada, _) = team(&mut world);
    lose(&mut world, |world| {
        ada.send_many(world, "team", "lost", 20);
        world.add_edge(503);
        world.pass(100);
        assert!(world.edge(2).session() > 20);
    });
    assert_eq!(world.user(2, "ada").send(&mut world, "team", "new"), 2);
    assert!(world.edge(2).session() < 20);
}

#[test]
fn an_edge_that_may_have_missed_a_fork_does_not_deny_its_id() {
    let mut world = world();
    (0..3).for_each(|at| world.cluster.crash(at));
    world.pass(1_500);
    assert_eq!(connect(&mut world, 1, FORKED)["error"]["name"], "behind");
}

#[test]
fn replicas_from_before_the_fork_are_ignored() {
    let mut world = world();
    world.add_edge(503);
    // Its registration is answered after the fork, while it waits for the new group.
    world.turn(2, None);
    announce(&mut world, SHARD, 1);
    let (mut map, now) = (ShardMap::default(), world.cluster.now);
    map.replicas.insert(SHARD, (100..103).map(ReplicaId).collect());
    world.edge(2).set_shard_map(now, map);
    world.pass(100);
    assert!(world.cluster.replica(0).sessions().iter().any(|session| session.client == 503));
    assert_eq!(world.edge(2).session(), 0);
}

#[test]
fn webhooks_continue_and_only_entries_past_the_fork_have_new_ids() {
    let mut world = world();
    world.edge(0).set_webhooks(&[Webhook::new(TenantId(1), "default", "hook")]);
    world.pass(2_000);
    let (mut ada, _) = team(&mut world);
    world.pass(50);
    let unanswered = world.edge(0).next_delivery().unwrap();
    lose(&mut world, |world| ada.send_many(world, "team", "lost", 1));
    world.user(0, "ada").send(&mut world, "team", "new");
    let mut ids = Vec::new();
    for _ in 0..30 {
        world.pass(100);
        while let Some(delivery) = world.edge(0).next_delivery() {
            world.edge(0).delivery_ended(delivery.ticket, DeliveryOutcome::Accepted);
            ids.push(delivery.id);
        }
    }
    assert!(
        matches!(&ids[..], [kept, new] if *kept == unanswered.id && new.contains(&hex(FORKED))),
        "{ids:?}"
    );
}
