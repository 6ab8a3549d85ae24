//! A shard that has run a year ahead, and whose time is then set back.

use serde_json::json;
use tigerchat_core::chat::Limits;
use tigerchat_core::clock::NodeClock;
use tigerchat_core::shard::release::Releases;

use super::{DAY, SECOND, YEAR};
use crate::rooms::{harness_with, restart_from_checkpoint, team};
use crate::support::cluster::Cluster;
use crate::support::gateway::Harness;
use crate::support::users::{User, column_of, number};

/// Corrects all clocks, and gives the operator's commands.
fn reset(harness: &mut Harness) {
    harness.cluster.now.wall.0 -= YEAR;
    let mut clock = NodeClock::new(harness.cluster.now);
    clock.confirm();
    let confirmed = clock.state();
    clock.reset_shards();
    for state in [confirmed, clock.state(), confirmed] {
        harness.cluster.io.iter_mut().for_each(|io| io.clock = Some(state));
        harness.pass(200);
    }
}

/// A shard with one message from before the wrong time, and enough from during it to fill a small key table.
fn ahead(limits: Limits) -> (Harness, User, User) {
    let mut harness = harness_with(limits);
    let (mut ada, bob) = team(&mut harness);
    ada.send(&mut harness, "team", "before");
    harness.cluster.now.wall.0 += YEAR;
    harness.pass(1_000);
    ada.send_many(&mut harness, "team", "during", 3);
    (harness, ada, bob)
}

#[test]
fn timestamps_keep_increasing_after_a_reset_and_follow_the_clock_once_it_has_caught_up() {
    let (ref mut harness, mut ada, _) = ahead(Limits::tiny());
    reset(harness);
    ada.send(harness, "team", "after");
    restart_from_checkpoint(harness);
    assert_eq!(harness.cluster.replica(0).time_ahead(), None);
    ada.send(harness, "team", "restarted");
    harness.cluster.now.wall.0 += YEAR + DAY;
    harness.pass(1_000);
    ada.send(harness, "team", "caught up");
    let page = ada.ok(harness, "history", json!({"room": "team", "from": 1}));
    let times: Vec<u64> = page["messages"].as_array().unwrap().iter().map(|it| number(&it["time"])).collect();
    assert!(times.len() == 8 && times.is_sorted_by(|a, b| a < b), "{times:?}");
    assert!(times[7].abs_diff(harness.cluster.now.wall.0) < SECOND);
    let found = ada.ok(harness, "history", json!({"room": "team", "since_time": times[6].to_string()}));
    assert_eq!(column_of(&found["messages"], "body"), json!(["restarted", "caught up"]));
}

#[test]
fn h45_a_full_key_table_takes_keys_of_both_times_after_a_reset_and_executes_each_once() {
    let (ref mut harness, mut ada, _) = ahead(Limits { keys: 16, ..Limits::tiny() });
    let mut crowd: Vec<User> = (0..20).map(|at| harness.user(at % 2, &format!("user{at}"))).collect();
    ada.ok(harness, "room_open", json!({"room": "hall"}));
    crowd.iter_mut().for_each(|user| user.send_many(harness, "hall", "during", 2));
    let future = harness.key(1);
    reset(harness);
    let publish = json!({"room": "hall", "key": harness.key(2), "body": "once"});
    let seq = ada.ok(harness, "publish", publish.clone())["seq"].clone();
    for round in 0..2 {
        for user in &mut crowd {
            user.send(harness, "hall", "after");
            user.ok(harness, "publish", json!({"room": "hall", "key": future, "body": 0}));
            user.ok(
                harness,
                "publish",
                json!({"room": "hall", "idempotency_key": format!("k{round}"), "body": 0}),
            );
        }
        restart_from_checkpoint(harness);
    }
    let retried = ada.ok(harness, "publish", publish);
    assert_eq!((&retried["seq"], &retried["duplicate"]), (&seq, &json!(true)));
}

#[test]
fn h45_a_key_that_was_refused_as_too_old_stays_refused_after_a_reset() {
    let (ref mut harness, mut ada, _) = ahead(Limits::tiny());
    let key = format!("{:012x}{:020x}", (harness.cluster.now.wall.0 - YEAR) / 1_000_000, 1);
    let publish = json!({"room": "team", "key": key, "body": "late"});
    assert_eq!(ada.error(harness, "publish", publish.clone()), "key_too_old");
    reset(harness);
    assert_eq!(ada.error(harness, "publish", publish), "key_too_old");
}

#[test]
fn retention_counts_the_age_of_later_messages_from_the_reset() {
    let (ref mut harness, mut ada, _) = ahead(Limits { room_age_s: 10 * 86_400, ..Limits::tiny() });
    reset(harness);
    for (body, kept) in
        [("day 9", json!(["during", "during", "during", "day 9"])), ("day 18", json!(["day 9", "day 18"]))]
    {
        harness.cluster.now.wall.0 += 9 * DAY;
        restart_from_checkpoint(harness);
        ada.send(harness, "team", body);
        assert_eq!(column_of(&ada.ok(harness, "history", json!({"room": "team"}))["messages"], "body"), kept);
    }
}

#[test]
fn a_mute_and_slow_mode_keep_what_was_left_of_them() {
    let (ref mut harness, mut ada, mut bob) = ahead(Limits::tiny());
    ada.ok(harness, "room_update", json!({"room": "team", "slow_mode": 100}));
    bob.send(harness, "team", "during");
    ada.ok(harness, "member_set", json!({"room": "team", "user": "bob", "muted": 50}));
    reset(harness);
    for expected in ["muted", "slow_mode", "", "slow_mode", ""] {
        let error =
            bob.call(harness, "publish", json!({"room": "team", "body": 0})).err().unwrap_or_default();
        assert_eq!(error["name"].as_str().unwrap_or_default(), expected);
        harness.cluster.now.wall.0 += 60 * SECOND;
    }
}

#[test]
fn a_shard_of_release_2_is_not_reset() {
    let mut cluster = Cluster::new(3).upgraded();
    cluster.crash(2);
    cluster.binaries[2] = Releases { newest: 2, ..Releases::OURS };
    cluster.start(2);
    cluster.now.wall.0 += YEAR;
    let harness = &mut Harness::on(cluster);
    team(harness);
    reset(harness);
    assert!(harness.cluster.replica(0).time_ahead().is_some_and(|ahead| ahead.as_secs() > 364 * 86_400));
}
