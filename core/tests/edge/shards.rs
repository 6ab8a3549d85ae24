//! An edge in front of three shards: routing, floors, merged lists, and what happens while one shard is down.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;
use tigerchat_core::edge::{DeliveryOutcome, Webhook};
use tigerchat_core::io::{CloseCode, Transport};
use tigerchat_core::shard::map::{ShardMap, TenantShards, bucket_of};
use tigerchat_core::types::{ReplicaId, ShardId, TenantId};

use super::tokens::{Unsigned, log_in, token};
use crate::rooms::changes::Consumer;
use crate::support::cluster::Cluster;
use crate::support::gateway::Harness;
use crate::support::users::{User, column, column_of, number};

/// A map in which the demo's tenant has these shards.
fn map_of(shards: &[u32]) -> ShardMap {
    let mut map = ShardMap::default();
    map.is_complete = true;
    map.replicas = (1..=3).map(|shard| (ShardId(shard), (0..3).map(ReplicaId).collect())).collect();
    if !shards.is_empty() {
        let shards = shards.iter().copied().map(ShardId).collect();
        map.tenants.insert(TenantId(1), TenantShards { shards, is_dedicated: false });
    }
    map
}

fn set_map(harness: &mut Harness, map: &ShardMap) {
    let now = harness.cluster.now;
    (0..harness.edges.len()).for_each(|edge| harness.edge(edge).set_shard_map(now, map.clone()));
}

fn place(harness: &mut Harness, shards: &[u32]) {
    set_map(harness, &map_of(shards));
}

/// Tells the edges that every node runs this version.
pub(crate) fn finish_upgrade(harness: &mut Harness, shards: &[u32]) {
    let mut map = map_of(shards);
    map.is_extended = true;
    map.is_upgraded = true;
    set_map(harness, &map);
}

/// Logs a backend in at a new edge, which has opened only shard 1.
pub(crate) fn backend_at_new_edge(harness: &mut Harness, shards: &[u32]) -> User {
    let edge = harness.edges.len();
    harness.add_edge(100 + edge as u64);
    finish_upgrade(harness, shards);
    harness.pass(100);
    harness.user(edge, "server")
}

pub(crate) fn harness(shards: &[u32]) -> Harness {
    let shard = || Cluster::with_limits(Limits::tiny()).upgraded();
    let mut harness = Harness::on(shard());
    harness.others = vec![shard().rejecting_replays(), shard().rejecting_replays()];
    for other in &mut harness.others {
        while other.now.mono < harness.cluster.now.mono {
            other.pass(Duration::from_millis(1));
        }
    }
    (0..2).for_each(|edge| harness.edge(edge).filter_feeds());
    place(&mut harness, shards);
    harness.pass(10);
    harness
}

/// The `index`-th room on a shard of a tenant that has all three.
pub(crate) fn room(shard: u16, index: usize) -> String {
    let third = |bucket| [0..1365, 1365..2730, 2730..4096].iter().position(|range| range.contains(&bucket));
    let rooms = (0..).map(|number| format!("room-{number}"));
    rooms.filter(|room| third(bucket_of(room)) == Some(usize::from(shard) - 1)).nth(index).unwrap()
}

fn create(harness: &mut Harness, owner: &mut User, room: &str) -> Value {
    harness.pass(1);
    owner.ok(harness, "room_create", json!({"room": room, "kind": "private", "members": ["bob"]}))
}

pub(crate) fn stop(cluster: &mut Cluster) {
    (0..3).for_each(|at| cluster.crash(at));
}

/// Sends a command, and returns its reply after 2.5 s.
fn slow_call(harness: &mut Harness, user: &User, command: &Value) -> Value {
    harness.send(user.edge, user.connection, &command.to_string());
    harness.pass_in_steps(250, Duration::from_millis(10));
    let frames = harness
        .frames(user.connection)
        .into_iter()
        .map(|frame| serde_json::from_str::<Value>(&frame).unwrap());
    frames.into_iter().find(|frame| frame["id"] == command["id"]).unwrap()
}

#[test]
fn h59_each_room_is_on_the_shard_of_its_bucket_and_its_subscribers_get_its_messages() {
    let mut harness = harness(&[1, 2, 3]);
    let (mut ada, mut bob) = (harness.user(0, "ada"), harness.user(1, "bob"));
    for shard in 1..=3 {
        let room = room(shard, 0);
        assert_eq!(create(&mut harness, &mut ada, &room)["shard"], shard);
        bob.ok(&mut harness, "subscribe", json!({"room": room}));
        ada.send(&mut harness, &room, "hello");
    }
    harness.pass(300);
    assert_eq!(column(&bob.pushes(&mut harness, "event"), "shard"), json!([1, 2, 3]));
    let rooms_of = |cluster: &Cluster| {
        cluster.replica(0).machine().rooms().map(|it| it.name.into()).collect::<Vec<String>>()
    };
    assert_eq!(
        [&harness.cluster, &harness.others[0], &harness.others[1]].map(rooms_of),
        [1, 2, 3].map(|shard| vec![room(shard, 0)])
    );
    let direct = ada.ok(&mut harness, "direct_open", json!({"users": ["bob"]}));
    assert_eq!(bob.ok(&mut harness, "room_info", json!({"room": direct["room"]}))["shard"], direct["shard"]);
}

#[test]
fn h48_a_floor_applies_to_its_own_shard_only() {
    let mut harness = harness(&[1, 2, 3]);
    let mut ada = harness.user(0, "ada");
    for shard in 1..=3 {
        create(&mut harness, &mut ada, &room(shard, 0));
    }
    let far = json!({"room": room(2, 0), "floor": "9000", "floors": {"1": "9000", "3": "9000"}});
    assert_eq!(ada.ok(&mut harness, "history", far)["shard"], 2);
    harness.send(
        0,
        ada.connection,
        &json!({"id": 8, "history": {"room": room(2, 0), "floors": {"2": "9000"}}}).to_string(),
    );
    harness.pass_in_steps(1_050, Duration::from_millis(10));
    assert!(harness.frames(ada.connection).concat().contains(r#"{"id":8,"error":{"code":12003"#));
}

#[test]
fn rooms_are_merged_by_time_in_pages_that_skip_none() {
    let mut harness = harness(&[1, 2, 3]);
    let (mut ada, mut bob) = (harness.user(0, "ada"), harness.user(1, "bob"));
    let mut names: Vec<String> =
        [(3, 0), (1, 0), (1, 1), (2, 0), (1, 2), (1, 3), (3, 1)].map(|(shard, at)| room(shard, at)).into();
    for name in &names {
        create(&mut harness, &mut ada, name);
        ada.send(&mut harness, name, "hello");
    }
    names.reverse();
    for limit in [1, 2, 3, 100] {
        let (mut listed, mut asked) = (Vec::new(), json!({"limit": limit}));
        loop {
            let page = bob.ok(&mut harness, "rooms", asked.clone());
            assert_eq!(
                (
                    &page["unread"],
                    page.get("partial"),
                    column_of(&page["ops"], "shard").as_array().unwrap().len()
                ),
                (&json!(7), None, 3)
            );
            assert!(page["rooms"].as_array().unwrap().len() <= limit);
            listed.extend(page["rooms"].as_array().unwrap().iter().map(|it| it["room"].clone()));
            if page["more"] == false {
                break;
            }
            asked["before"] = page["before"].clone();
        }
        assert_eq!(json!(listed), json!(names));
    }
}

#[test]
fn a_read_with_fail_fast_does_not_wait_for_a_shard_that_is_down() {
    let harness = &mut harness(&[1, 2, 3]);
    let mut ada = harness.user(0, "ada");
    let read = |shard| json!({"room": room(shard, 0), "consistency": "linearizable", "fail_fast": true});
    create(harness, &mut ada, &room(2, 0));
    create(harness, &mut ada, &room(3, 0));

    // This read begins before the edge can know of the outage.
    stop(&mut harness.others[0]);
    harness.send(0, ada.connection, &json!({"id": 8, "history": read(2)}).to_string());
    harness.send(0, ada.connection, &json!({"id": 9, "history": {"room": room(2, 0)}}).to_string());
    harness.pass_in_steps(400, Duration::from_millis(10));
    let frames = harness.frames(ada.connection).concat();
    assert!(frames.contains(r#"{"id":8,"error":{"code":12003"#), "{frames}");
    assert!(!frames.contains(r#"{"id":9,"#), "{frames}");

    for method in ["history", "room_info"] {
        assert_eq!(ada.error(harness, method, read(2)), "behind");
        ada.ok(harness, method, read(3));
    }
    let page = ada.ok(harness, "rooms", json!({"fail_fast": true}));
    assert_eq!(column_of(&page["rooms"], "room"), json!([room(3, 0)]));
    assert_eq!(page["partial"], true);

    (0..3).for_each(|at| harness.others[0].start(at));
    harness.pass(3_000);
    harness.frames(ada.connection);
    ada.ok(harness, "history", read(2));
}

#[test]
fn h60_a_shard_that_is_down_makes_rooms_partial_and_holds_up_no_other() {
    let mut harness = harness(&[1, 2, 3]);
    let (mut ada, mut bob) = (harness.user(0, "ada"), harness.user(1, "bob"));
    for name in (0..5).map(|at| room(2, at)).chain([room(3, 0)]) {
        create(&mut harness, &mut ada, &name);
    }
    stop(&mut harness.others[0]);
    let page = slow_call(&mut harness, &bob, &json!({"id": 8, "rooms": {}}))["rooms"].take();
    assert_eq!((column_of(&page["rooms"], "room"), &page["partial"]), (json!([room(3, 0)]), &json!(true)));
    // More subscriptions and requests than one shard may have in flight.
    let flood = harness.user(0, "ada");
    for at in 0..40 {
        harness.send(
            1,
            bob.connection,
            &json!({"id": 100 + at, "subscribe": {"room": room(2, at % 5)}}).to_string(),
        );
        let publish =
            json!({"id": 100 + at, "publish": {"room": room(2, 0), "body": "x".repeat(1_000)}}).to_string();
        harness.pipe(0, flood.connection, &vec![publish; 8]);
    }
    assert!(harness.frames(flood.connection).concat().contains("overloaded"));
    harness.frames(bob.connection);
    bob.ok(&mut harness, "subscribe", json!({"room": room(3, 0)}));
    let seq = ada.send(&mut harness, &room(3, 0), "hello");
    assert_eq!(number(&bob.pushes(&mut harness, "event")[0]["seq"]), seq);
    stop(&mut harness.cluster);
    harness.pass_in_steps(700, Duration::from_millis(10));
    assert!(harness.edge(0).is_ready());
    stop(&mut harness.others[1]);
    harness.pass_in_steps(700, Duration::from_millis(10));
    assert!(!harness.edge(0).is_ready());
}

#[test]
fn h46_shards_open_on_demand_and_one_that_was_closed_serves_again() {
    let mut harness = harness(&[1, 2, 3]);
    let open = |harness: &mut Harness| harness.edge(0).open_shards().count();
    let mut server = harness.user(0, "server");
    assert_eq!(open(&mut harness), 1);
    server.ok(&mut harness, "room_open", json!({"room": room(3, 0)}));
    assert_eq!((server.send(&mut harness, &room(3, 0), "first"), open(&mut harness)), (1, 2));
    for _ in 0..70 {
        harness.send(0, server.connection, "{}");
        harness.pass_in_steps(20, Duration::from_millis(50));
        if open(&mut harness) == 1 {
            break;
        }
    }
    // The shard still has the old session, whose request numbers must not be used again.
    assert_eq!((open(&mut harness), harness.others[1].replica(0).sessions().iter().count()), (1, 1));
    assert_eq!(server.send(&mut harness, &room(3, 0), "second"), 2);
}

#[test]
fn h56_a_signed_token_waits_for_the_revocations_on_its_tenants_first_shard() {
    let mut harness = harness(&[2, 3]);
    harness.edge(0).set_token_verifier(Some(Arc::new(Unsigned)));
    let issued = harness.cluster.now.wall.0 / 1_000_000_000 - 1;
    let [revoked, valid] =
        ["ada", "bob"].map(|user| token(&harness, "own", json!({"sub": user, "iat": issued})));
    let mut server = harness.user(1, "server");
    assert_eq!(server.ok(&mut harness, "revoke", json!({"user": "ada"}))["shard"], 2);
    assert_eq!(log_in(&mut harness, 1, &revoked).1["error"]["name"], "behind");
    harness.pass(100);
    assert_eq!(log_in(&mut harness, 2, &revoked).1["error"]["name"], "token_revoked");
    let (bob, reply) = log_in(&mut harness, 3, &valid);
    assert_eq!(reply["connect"]["user"], "bob");
    server.ok(&mut harness, "revoke", json!({"user": "bob"}));
    assert_eq!(harness.closed(0).last(), Some(&(bob, CloseCode::TOKEN_REVOKED)));
}

#[test]
fn a_tenant_without_shards_is_refused_until_it_has_some() {
    let mut harness = harness(&[]);
    assert_eq!(log_in(&mut harness, 1, "demo:ada").1["error"]["name"], "tenant_unplaced");
    place(&mut harness, &[3]);
    let mut ada = harness.user(0, "ada");
    assert_eq!(ada.ok(&mut harness, "room_open", json!({"room": "general"}))["shard"], 3);
}

#[test]
fn h48_an_edge_without_a_map_refuses_a_client_that_has_seen_another_shard() {
    let mut harness = Harness::on(Cluster::with_limits(Limits::tiny()).upgraded());
    let cluster = harness.user(0, "ada").ok(&mut harness, "status", json!({}))["cluster"].take();
    let connect =
        json!({"id": 1, "connect": {"token": "demo:ada", "cluster": cluster, "floors": {"2": "7"}}});
    let connection = harness.open(0, 1, Transport::WebSocket);
    assert!(harness.ask(0, connection, &connect.to_string()).contains(r#""name":"behind""#));
}

#[test]
fn the_line_protocol_prints_and_takes_a_floor_for_each_shard() {
    let mut harness = harness(&[1, 2, 3]);
    let first = harness.open(0, 1, Transport::Line);
    harness.pipe(0, first, &[format!("join {}", room(3, 0)), "send hello".into(), "floor".into()]);
    harness.pass(100);
    let lines = harness.lines(first);
    let floor =
        lines.iter().find_map(|line| line.strip_prefix("* floor ")).unwrap().split_once(": ").unwrap().0;
    assert!(floor.starts_with("0,3:"), "{lines:?}");
    let second = harness.open(1, 2, Transport::Line);
    harness.pipe(1, second, &[format!("login demo:bob {floor}"), "floor".into()]);
    assert!(harness.lines(second).last().unwrap().starts_with(&format!("* floor {floor}: ")));
}

/// The continuation of an export at the start of the tenant's third shard.
fn export_of_third_shard() -> Value {
    json!({"user": "ada", "after": "AgAAAAAAAAAAAAAAAAAA"})
}

#[test]
fn an_export_cursor_is_void_if_no_split_has_made_its_shard() {
    let harness = &mut harness(&[1, 2]);
    let mut server = harness.user(0, "server");
    assert_eq!(server.error(harness, "user_export", export_of_third_shard()), "cluster_replaced");
}

#[test]
fn an_export_cursor_stays_valid_while_a_split_may_have_made_its_shard() {
    let harness = &mut harness(&[1, 2]);
    let server = harness.user(0, "server");
    stop(&mut harness.others[0]);

    harness.send(0, server.connection, &json!({"id": 8, "user_export": export_of_third_shard()}).to_string());
    let reply = (0..3_000).find_map(|_| {
        harness.pass_in_steps(1, Duration::from_millis(10));
        harness.frames(server.connection).into_iter().find(|frame| frame.contains(r#""id":8"#))
    });

    let reply: Value = serde_json::from_str(&reply.unwrap()).unwrap();
    assert_eq!(reply["error"]["temporary"], true, "{reply}");
}

#[test]
fn a_webhook_gets_the_entries_of_every_shard() {
    let mut harness = harness(&[1, 2, 3]);
    harness.edge(1).set_webhooks(&[Webhook::new(TenantId(1), "default", "push")]);
    let (mut ada, mut shards) = (harness.user(0, "ada"), Vec::new());
    for shard in 1..=3 {
        ada.ok(&mut harness, "room_open", json!({"room": room(shard, 0)}));
        ada.send(&mut harness, &room(shard, 0), "hello");
    }
    for _ in 0..400 {
        while let Some(delivery) = harness.edge(1).next_delivery() {
            shards.push(serde_json::from_slice::<Value>(&delivery.data).unwrap()["event"]["shard"].as_u64());
            harness.edge(1).delivery_ended(delivery.ticket, DeliveryOutcome::Accepted);
        }
        harness.pass(5);
    }
    shards.sort_unstable();
    assert_eq!(
        (shards, harness.edge(1).webhook_status().next().unwrap().accepted),
        (vec![Some(1), Some(2), Some(3)], 3)
    );
}

#[test]
fn h51_the_change_stream_takes_shards_in_turn_and_keeps_the_position_of_one_that_is_down() {
    let harness = &mut harness(&[1, 2, 3]);
    let (mut ada, mut consumer) = (harness.user(0, "ada"), Consumer::from_now(harness));
    let item = |shard, seq| format!("{} {seq}", room(shard, 0));
    for name in [room(1, 0), room(2, 0)] {
        create(harness, &mut ada, &name);
        ada.send(harness, &name, "text");
    }
    let mut first = [consumer.page(harness, 1).0, consumer.page(harness, 1).0].concat();
    first.sort_by_key(|it| *it == item(2, 1));
    assert_eq!(first, [item(1, 1), item(2, 1)]);
    stop(&mut harness.others[0]);
    let mut ask =
        |after: &Value| slow_call(harness, &consumer.server, &json!({"id": 8, "changes": {"after": after}}));
    assert_eq!(ask(&"now".into())["error"]["name"], "behind");
    let page = ask(&consumer.cursor)["changes"].take();
    assert_eq!((column_of(&page["items"], "room"), &page["partial"]), (json!([room(1, 0)]), &json!(true)));
    (0..3).for_each(|at| harness.others[0].start(at));
    harness.pass(3_000);
    consumer.cursor = page["cursor"].clone();
    assert_eq!(consumer.rest(harness), [item(2, 2)]);
}
