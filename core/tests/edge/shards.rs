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
use crate::support::cluster::Cluster;
use crate::support::gateway::World;
use crate::support::users::{User, column, column_of, number};

/// Gives the demo's tenant these shards.
fn place(world: &mut World, shards: &[u32]) {
    let mut map = ShardMap::default();
    map.is_complete = true;
    map.replicas = (1..=3).map(|shard| (ShardId(shard), (0..3).map(ReplicaId).collect())).collect();
    if !shards.is_empty() {
        let shards = shards.iter().copied().map(ShardId).collect();
        map.tenants.insert(TenantId(1), TenantShards { shards, is_dedicated: false });
    }
    let now = world.cluster.now;
    (0..world.edges.len()).for_each(|edge| world.edge(edge).set_shard_map(now, map.clone()));
}

fn world(shards: &[u32]) -> World {
    let shard = || Cluster::with_limits(Limits::tiny()).upgraded();
    let mut world = World::on(shard());
    world.others = vec![shard().hearing_once(), shard().hearing_once()];
    for other in &mut world.others {
        while other.now.mono < world.cluster.now.mono {
            other.pass(Duration::from_millis(1));
        }
    }
    (0..2).for_each(|edge| world.edge(edge).filter_feeds());
    place(&mut world, shards);
    world.pass(10);
    world
}

/// The `index`-th room on a shard of a tenant that has all three.
fn room(shard: u16, index: usize) -> String {
    let third = |bucket| [0..1365, 1365..2730, 2730..4096].iter().position(|range| range.contains(&bucket));
    let rooms = (0..).map(|number| format!("room-{number}"));
    rooms.filter(|room| third(bucket_of(room)) == Some(usize::from(shard) - 1)).nth(index).unwrap()
}

fn create(world: &mut World, owner: &mut User, room: &str) -> Value {
    world.pass(1);
    owner.ok(world, "room_create", json!({"room": room, "kind": "private", "members": ["bob"]}))
}

fn stop(cluster: &mut Cluster) {
    (0..3).for_each(|at| cluster.crash(at));
}

/// Sends a command, and returns its reply after 2.5 s.
fn slow_call(world: &mut World, user: &User, command: &Value) -> Value {
    world.say(user.edge, user.connection, &command.to_string());
    world.pass_in_steps(250, Duration::from_millis(10));
    let frames =
        world.frames(user.connection).into_iter().map(|frame| serde_json::from_str::<Value>(&frame).unwrap());
    frames.into_iter().find(|frame| frame["id"] == command["id"]).unwrap()
}

#[test]
fn h59_each_room_is_on_the_shard_of_its_bucket_and_its_subscribers_get_its_messages() {
    let mut world = world(&[1, 2, 3]);
    let (mut ada, mut bob) = (world.user(0, "ada"), world.user(1, "bob"));
    for shard in 1..=3 {
        let room = room(shard, 0);
        assert_eq!(create(&mut world, &mut ada, &room)["shard"], shard);
        bob.ok(&mut world, "subscribe", json!({"room": room}));
        ada.send(&mut world, &room, "hello");
    }
    world.pass(300);
    assert_eq!(column(&bob.pushes(&mut world, "event"), "shard"), json!([1, 2, 3]));
    let rooms_of = |cluster: &Cluster| {
        cluster.replica(0).machine().rooms().map(|it| it.name.into()).collect::<Vec<String>>()
    };
    assert_eq!(
        [&world.cluster, &world.others[0], &world.others[1]].map(rooms_of),
        [1, 2, 3].map(|shard| vec![room(shard, 0)])
    );
    let direct = ada.ok(&mut world, "direct_open", json!({"users": ["bob"]}));
    assert_eq!(bob.ok(&mut world, "room_info", json!({"room": direct["room"]}))["shard"], direct["shard"]);
}

#[test]
fn h48_a_floor_applies_to_its_own_shard_only() {
    let mut world = world(&[1, 2, 3]);
    let mut ada = world.user(0, "ada");
    for shard in 1..=3 {
        create(&mut world, &mut ada, &room(shard, 0));
    }
    let far = json!({"room": room(2, 0), "floor": "9000", "floors": {"1": "9000", "3": "9000"}});
    assert_eq!(ada.ok(&mut world, "history", far)["shard"], 2);
    world.say(
        0,
        ada.connection,
        &json!({"id": 8, "history": {"room": room(2, 0), "floors": {"2": "9000"}}}).to_string(),
    );
    world.pass_in_steps(1_050, Duration::from_millis(10));
    assert!(world.frames(ada.connection).concat().contains(r#"{"id":8,"error":{"code":12003"#));
}

#[test]
fn rooms_are_merged_by_time_in_pages_that_skip_none() {
    let mut world = world(&[1, 2, 3]);
    let (mut ada, mut bob) = (world.user(0, "ada"), world.user(1, "bob"));
    let mut names: Vec<String> =
        [(3, 0), (1, 0), (1, 1), (2, 0), (1, 2), (1, 3), (3, 1)].map(|(shard, at)| room(shard, at)).into();
    for name in &names {
        create(&mut world, &mut ada, name);
        ada.send(&mut world, name, "hello");
    }
    names.reverse();
    for limit in [1, 2, 3, 100] {
        let (mut listed, mut asked) = (Vec::new(), json!({"limit": limit}));
        loop {
            let page = bob.ok(&mut world, "rooms", asked.clone());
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
fn h60_a_shard_that_is_down_makes_rooms_partial_and_holds_up_no_other() {
    let mut world = world(&[1, 2, 3]);
    let (mut ada, mut bob) = (world.user(0, "ada"), world.user(1, "bob"));
    for name in (0..5).map(|at| room(2, at)).chain([room(3, 0)]) {
        create(&mut world, &mut ada, &name);
    }
    stop(&mut world.others[0]);
    let page = slow_call(&mut world, &bob, &json!({"id": 8, "rooms": {}}))["rooms"].take();
    assert_eq!((column_of(&page["rooms"], "room"), &page["partial"]), (json!([room(3, 0)]), &json!(true)));
    // More subscriptions and requests than one shard may have in flight.
    let flood = world.user(0, "ada");
    for at in 0..40 {
        world.say(
            1,
            bob.connection,
            &json!({"id": 100 + at, "subscribe": {"room": room(2, at % 5)}}).to_string(),
        );
        let publish =
            json!({"id": 100 + at, "publish": {"room": room(2, 0), "body": "x".repeat(1_000)}}).to_string();
        world.pipe(0, flood.connection, &vec![publish; 8]);
    }
    assert!(world.frames(flood.connection).concat().contains("overloaded"));
    world.frames(bob.connection);
    bob.ok(&mut world, "subscribe", json!({"room": room(3, 0)}));
    let seq = ada.send(&mut world, &room(3, 0), "hello");
    assert_eq!(number(&bob.pushes(&mut world, "event")[0]["seq"]), seq);
    stop(&mut world.cluster);
    world.pass_in_steps(700, Duration::from_millis(10));
    assert!(world.edge(0).is_ready());
    stop(&mut world.others[1]);
    world.pass_in_steps(700, Duration::from_millis(10));
    assert!(!world.edge(0).is_ready());
}

#[test]
fn h46_shards_open_on_demand_and_one_that_was_closed_serves_again() {
    let mut world = world(&[1, 2, 3]);
    let open = |world: &mut World| world.edge(0).open_shards().count();
    let mut server = world.user(0, "server");
    assert_eq!(open(&mut world), 1);
    server.ok(&mut world, "room_open", json!({"room": room(3, 0)}));
    assert_eq!((server.send(&mut world, &room(3, 0), "first"), open(&mut world)), (1, 2));
    for _ in 0..70 {
        world.say(0, server.connection, "{}");
        world.pass_in_steps(20, Duration::from_millis(50));
        if open(&mut world) == 1 {
            break;
        }
    }
    // The shard still has the old session, whose request numbers must not be used again.
    assert_eq!((open(&mut world), world.others[1].replica(0).sessions().iter().count()), (1, 1));
    assert_eq!(server.send(&mut world, &room(3, 0), "second"), 2);
}

#[test]
fn h56_a_signed_token_waits_for_the_revocations_on_its_tenants_first_shard() {
    let mut world = world(&[2, 3]);
    world.edge(0).set_token_verifier(Some(Arc::new(Unsigned)));
    let issued = world.cluster.now.wall.0 / 1_000_000_000 - 1;
    let [revoked, valid] =
        ["ada", "bob"].map(|user| token(&world, "own", json!({"sub": user, "iat": issued})));
    let mut server = world.user(1, "server");
    assert_eq!(server.ok(&mut world, "revoke", json!({"user": "ada"}))["shard"], 2);
    assert_eq!(log_in(&mut world, 1, &revoked).1["error"]["name"], "behind");
    world.pass(100);
    assert_eq!(log_in(&mut world, 2, &revoked).1["error"]["name"], "token_revoked");
    let (bob, reply) = log_in(&mut world, 3, &valid);
    assert_eq!(reply["connect"]["user"], "bob");
    server.ok(&mut world, "revoke", json!({"user": "bob"}));
    assert_eq!(world.closed(0).last(), Some(&(bob, CloseCode::TOKEN_REVOKED)));
}

#[test]
fn a_tenant_without_shards_is_refused_until_it_has_some() {
    let mut world = world(&[]);
    assert_eq!(log_in(&mut world, 1, "demo:ada").1["error"]["name"], "tenant_unplaced");
    place(&mut world, &[3]);
    let mut ada = world.user(0, "ada");
    assert_eq!(ada.ok(&mut world, "room_open", json!({"room": "general"}))["shard"], 3);
}

#[test]
fn the_line_protocol_prints_and_takes_a_floor_for_each_shard() {
    let mut world = world(&[1, 2, 3]);
    let first = world.open(0, 1, Transport::Line);
    world.pipe(0, first, &[format!("join {}", room(3, 0)), "send hello".into(), "floor".into()]);
    world.pass(100);
    let lines = world.lines(first);
    let floor =
        lines.iter().find_map(|line| line.strip_prefix("* floor ")).unwrap().split_once(": ").unwrap().0;
    assert!(floor.starts_with("0,3:"), "{lines:?}");
    let second = world.open(1, 2, Transport::Line);
    world.pipe(1, second, &[format!("login demo:bob {floor}"), "floor".into()]);
    assert!(world.lines(second).last().unwrap().starts_with(&format!("* floor {floor}: ")));
}

#[test]
fn a_webhook_gets_the_entries_of_every_shard() {
    let mut world = world(&[1, 2, 3]);
    world.edge(1).set_webhooks(&[Webhook::new(TenantId(1), "default", "push")]);
    let (mut ada, mut shards) = (world.user(0, "ada"), Vec::new());
    for shard in 1..=3 {
        ada.ok(&mut world, "room_open", json!({"room": room(shard, 0)}));
        ada.send(&mut world, &room(shard, 0), "hello");
    }
    for _ in 0..400 {
        while let Some(delivery) = world.edge(1).next_delivery() {
            shards.push(serde_json::from_slice::<Value>(&delivery.data).unwrap()["event"]["shard"].as_u64());
            world.edge(1).delivery_ended(delivery.ticket, DeliveryOutcome::Accepted);
        }
        world.pass(5);
    }
    shards.sort_unstable();
    assert_eq!(
        (shards, world.edge(1).webhook_status().next().unwrap().accepted),
        (vec![Some(1), Some(2), Some(3)], 3)
    );
}
