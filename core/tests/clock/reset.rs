//! A shard that has run a year ahead, and whose time is then set back.

use serde_json::json;
use tigerchat_core::chat::Limits;
use tigerchat_core::clock::NodeClock;
use tigerchat_core::shard::release::Releases;

use super::{DAY, SECOND, YEAR};
use crate::rooms::{restart_from_checkpoint, team, world_with};
use crate::support::cluster::Cluster;
use crate::support::gateway::World;
use crate::support::users::{User, column_of, number};

/// Corrects all clocks, and gives the operator's commands.
fn reset(world: &mut World) {
    world.cluster.now.wall.0 -= YEAR;
    let mut clock = NodeClock::new(world.cluster.now);
    clock.confirm();
    let confirmed = clock.state();
    clock.reset_shards();
    for state in [confirmed, clock.state(), confirmed] {
        world.cluster.outside.iter_mut().for_each(|outside| outside.clock = Some(state));
        world.pass(200);
    }
}

/// A shard with one message from before the wrong time, and enough from during it to fill a small key table.
fn ahead(limits: Limits) -> (World, User, User) {
    let mut world = world_with(limits);
    let (mut ada, bob) = team(&mut world);
    ada.send(&mut world, "team", "before");
    world.cluster.now.wall.0 += YEAR;
    world.pass(1_000);
    ada.send_many(&mut world, "team", "during", 3);
    (world, ada, bob)
}

#[test]
fn timestamps_keep_increasing_after_a_reset_and_follow_the_clock_once_it_has_caught_up() {
    let (ref mut world, mut ada, _) = ahead(Limits::tiny());
    reset(world);
    ada.send(world, "team", "after");
    restart_from_checkpoint(world);
    assert_eq!(world.cluster.replica(0).time_ahead(), None);
    ada.send(world, "team", "restarted");
    world.cluster.now.wall.0 += YEAR + DAY;
    world.pass(1_000);
    ada.send(world, "team", "caught up");
    let page = ada.ok(world, "history", json!({"room": "team", "from": 1}));
    let times: Vec<u64> = page["messages"].as_array().unwrap().iter().map(|it| number(&it["time"])).collect();
    assert!(times.len() == 8 && times.is_sorted_by(|a, b| a < b), "{times:?}");
    assert!(times[7].abs_diff(world.cluster.now.wall.0) < SECOND);
    let found = ada.ok(world, "history", json!({"room": "team", "since_time": times[6].to_string()}));
    assert_eq!(column_of(&found["messages"], "body"), json!(["restarted", "caught up"]));
}

#[test]
fn h45_a_full_key_table_takes_keys_of_both_times_after_a_reset_and_executes_each_once() {
    let (ref mut world, mut ada, _) = ahead(Limits { keys: 16, ..Limits::tiny() });
    let mut crowd: Vec<User> = (0..20).map(|at| world.user(at % 2, &format!("user{at}"))).collect();
    ada.ok(world, "room_open", json!({"room": "hall"}));
    crowd.iter_mut().for_each(|user| user.send_many(world, "hall", "during", 2));
    let future = world.key(1);
    reset(world);
    let publish = json!({"room": "hall", "key": world.key(2), "body": "once"});
    let seq = ada.ok(world, "publish", publish.clone())["seq"].clone();
    for round in 0..2 {
        for user in &mut crowd {
            user.send(world, "hall", "after");
            user.ok(world, "publish", json!({"room": "hall", "key": future, "body": 0}));
            user.ok(
                world,
                "publish",
                json!({"room": "hall", "idempotency_key": format!("k{round}"), "body": 0}),
            );
        }
        restart_from_checkpoint(world);
    }
    let retried = ada.ok(world, "publish", publish);
    assert_eq!((&retried["seq"], &retried["duplicate"]), (&seq, &json!(true)));
}

#[test]
fn h45_a_key_that_was_refused_as_too_old_stays_refused_after_a_reset() {
    let (ref mut world, mut ada, _) = ahead(Limits::tiny());
    let key = format!("{:012x}{:020x}", (world.cluster.now.wall.0 - YEAR) / 1_000_000, 1);
    let publish = json!({"room": "team", "key": key, "body": "late"});
    assert_eq!(ada.error(world, "publish", publish.clone()), "key_too_old");
    reset(world);
    assert_eq!(ada.error(world, "publish", publish), "key_too_old");
}

#[test]
fn retention_counts_the_age_of_later_messages_from_the_reset() {
    let (ref mut world, mut ada, _) = ahead(Limits { room_age_s: 10 * 86_400, ..Limits::tiny() });
    reset(world);
    for (body, kept) in
        [("day 9", json!(["during", "during", "during", "day 9"])), ("day 18", json!(["day 9", "day 18"]))]
    {
        world.cluster.now.wall.0 += 9 * DAY;
        restart_from_checkpoint(world);
        ada.send(world, "team", body);
        assert_eq!(column_of(&ada.ok(world, "history", json!({"room": "team"}))["messages"], "body"), kept);
    }
}

#[test]
fn a_mute_and_slow_mode_keep_what_was_left_of_them() {
    let (ref mut world, mut ada, mut bob) = ahead(Limits::tiny());
    ada.ok(world, "room_update", json!({"room": "team", "slow_mode": 100}));
    bob.send(world, "team", "during");
    ada.ok(world, "member_set", json!({"room": "team", "user": "bob", "muted": 50}));
    reset(world);
    for expected in ["muted", "slow_mode", "", "slow_mode", ""] {
        let error = bob.call(world, "publish", json!({"room": "team", "body": 0})).err().unwrap_or_default();
        assert_eq!(error["name"].as_str().unwrap_or_default(), expected);
        world.cluster.now.wall.0 += 60 * SECOND;
    }
}

#[test]
fn a_shard_of_release_2_is_not_reset() {
    let mut cluster = Cluster::new(3).upgraded();
    cluster.crash(2);
    cluster.binaries[2] = Releases { newest: 2, ..Releases::OURS };
    cluster.start(2);
    cluster.now.wall.0 += YEAR;
    let world = &mut World::on(cluster);
    team(world);
    reset(world);
    assert!(world.cluster.replica(0).time_ahead().is_some_and(|ahead| ahead.as_secs() > 364 * 86_400));
}
