//! Erased and expired text leaves the disks of an idle shard in time. The tests search every byte.

use std::time::Duration;

use serde_json::json;
use tigerchat_core::chat::Limits;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::shard::release::Releases;

use super::{run_release, team, upgrade};
use crate::support::cluster::Cluster;
use crate::support::gateway::Harness;
use crate::support::users::User;

pub(crate) const SECRET: &str = "call 555-0100";
const KEPT: &str = "here to stay";
pub(crate) const TIME_MS: u64 = 6_000;

pub(crate) fn purging(limits: Limits, release: u32) -> Harness {
    let mut cluster = Cluster::with_limits(limits);
    cluster.protocol_timeouts.purge = Duration::from_millis(TIME_MS);
    (0..3).for_each(|at| run_release(&mut cluster, at, release));
    cluster.pass(Duration::from_secs(2));
    Harness::on(cluster)
}

pub(crate) fn harness() -> Harness {
    purging(Limits::tiny(), Releases::OURS.newest)
}

/// The number of disks that hold a text.
pub(crate) fn holders(harness: &Harness, text: &str) -> usize {
    let holds = |disk: &[u8]| String::from_utf8_lossy(disk).contains(text);
    harness.cluster.io.iter().filter(|io| holds(&io.disk)).count()
}

/// Publishes so much to another room that the earlier messages are in blocks, and too few to be worth a sweep.
pub(crate) fn bury(harness: &mut Harness, user: &mut User) {
    user.ok(harness, "room_open", json!({"room": "other"}));
    user.send_many(harness, "other", KEPT, 100);
    harness.pass(50);
    assert_eq!(holders(harness, SECRET), 3);
}

/// Returns the author and the sequence of an old secret with a reaction.
fn old_secret(harness: &mut Harness) -> (User, u64) {
    let (mut ada, mut bob) = team(harness);
    let seq = ada.send(harness, "team", SECRET);
    bob.ok(harness, "react", json!({"room": "team", "seq": seq, "emoji": SECRET}));
    bury(harness, &mut ada);
    (ada, seq)
}

pub(crate) fn assert_purged_after(harness: &mut Harness, millis: u64) {
    harness.pass(millis);
    assert_eq!([SECRET, KEPT].map(|text| holders(harness, text)), [0, 3]);
}

fn assert_idle(harness: &mut Harness) {
    let op = harness.cluster.view(0).op;
    harness.pass(TIME_MS);
    assert_eq!(harness.cluster.view(0).op, op);
    assert!((0..3).all(|at| harness.cluster.replica(at).unpurged_for().is_none()));
}

#[test]
fn an_idle_shard_purges_an_erased_message_and_is_idle_before_and_after() {
    let harness = &mut harness();
    let (mut ada, seq) = old_secret(harness);
    assert_idle(harness);
    ada.ok(harness, "erase", json!({"room": "team", "seq": seq}));
    harness.pass(1_000);
    assert_eq!(harness.cluster.replica(1).unpurged_for().map(|age| age.as_secs_f32().round()), Some(1.0));
    assert_purged_after(harness, TIME_MS - 1_000);
    assert_idle(harness);
}

#[test]
fn a_deleted_room_is_purged_with_its_title_and_reactions() {
    let harness = &mut harness();
    let mut ada = old_secret(harness).0;
    ada.ok(harness, "room_update", json!({"room": "team", "title": SECRET}));
    bury(harness, &mut ada);
    ada.ok(harness, "room_delete", json!({"room": "team"}));
    assert_purged_after(harness, TIME_MS);
}

#[test]
fn messages_expire_and_are_purged_without_any_request() {
    let harness = &mut purging(Limits { room_age_s: 4, ..Limits::tiny() }, Releases::OURS.newest);
    old_secret(harness);
    harness.pass(5_000 + TIME_MS);
    assert_eq!([SECRET, KEPT].map(|text| holders(harness, text)), [0, 0]);
    assert_idle(harness);
}

#[test]
fn many_rooms_are_cut_in_slices_and_purged_in_time() {
    const ROOMS: u32 = 12;
    let harness = &mut purging(Limits { room_age_s: 4, ..Limits::tiny() }, Releases::OURS.newest);
    // Replica 1 treats a few rooms as a large shard treats many.
    while let Some(other) = harness.cluster.primary().filter(|primary| *primary != 1) {
        harness.cluster.crash(other);
        harness.pass(2_000);
        harness.cluster.start(other);
        harness.pass(2_000);
    }

    let mut ada = harness.user(0, "ada");
    for room in (0..ROOMS).map(|number| format!("r{number}")) {
        ada.ok(harness, "room_open", json!({"room": room}));
        ada.send(harness, &room, SECRET);
    }

    let mut cut = 0;
    for _ in 0..600 {
        harness.pass(10);
        let forest = harness.cluster.replica(1).machine().forest();
        let before = std::mem::replace(&mut cut, (0..ROOMS).filter(|room| forest.first(*room) > 1).count());
        assert!(cut - before <= 4 + 2, "an entry cuts one slice, and the two rooms of the hand");
    }
    assert_eq!(cut, ROOMS as usize);

    harness.pass(TIME_MS);
    assert_eq!(holders(harness, SECRET), 0);
    assert_idle(harness);
}

#[test]
fn restarts_of_all_replicas_do_not_renew_the_time() {
    let harness = &mut harness();
    let (mut ada, seq) = old_secret(harness);
    ada.ok(harness, "erase", json!({"room": "team", "seq": seq}));
    for _ in 0..3 {
        harness.pass(TIME_MS / 4);
        (0..3).for_each(|at| harness.cluster.crash(at));
        (0..3).for_each(|at| harness.cluster.start(at));
    }
    assert_purged_after(harness, TIME_MS / 4);
}

#[test]
fn a_new_primary_completes_the_purge_and_the_old_one_asks_for_another() {
    let harness = &mut harness();
    let (mut ada, seq) = old_secret(harness);
    ada.ok(harness, "erase", json!({"room": "team", "seq": seq}));
    let primary = harness.cluster.primary().unwrap();
    let begun = (0..TIME_MS).find(|_| {
        harness.pass(1);
        harness.cluster.replica(primary).machine().forest().is_purging()
    });
    harness.cluster.crash(primary);
    harness.pass(TIME_MS - begun.unwrap());
    assert_eq!(holders(harness, SECRET), 1);
    harness.cluster.start(primary);
    assert_purged_after(harness, TIME_MS);
    assert_idle(harness);
}

#[test]
fn what_expired_under_release_2_is_purged_after_the_upgrade() {
    let harness = &mut purging(Limits::tiny(), 2);
    let mut ada = old_secret(harness).0;
    bury(harness, &mut ada);
    bury(harness, &mut ada);
    ada.ok(harness, "room_delete", json!({"room": "team"}));
    ada.send_many(harness, "other", KEPT, 20);
    assert_idle(harness);
    assert_eq!(holders(harness, SECRET), 3);
    upgrade(harness);
    assert_purged_after(harness, TIME_MS);
}
