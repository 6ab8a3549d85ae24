//! Rooms whose rows are only on disk. Replicas 0 and 1 evict every room at once, and replica 2 evicts none.

use std::cell::Cell;
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::layout::Layout;
use tigerchat_core::types::RELEASE;

use super::grid::{flip_bit, references};
use crate::rooms::changes::Consumer;
use crate::rooms::purges::{SECRET, TIME_MS, holders};
use crate::rooms::{restart_from_checkpoint, run_release};
use crate::support::cluster::Cluster;
use crate::support::gateway::Harness;
use crate::support::users::User;

const ROOMS: [&str; 4] = ["a", "b", "c", "d"];

thread_local! {
    static IS_IN_TURN: Cell<bool> = const { Cell::new(false) };
}

fn evicting(limits: Limits, layout: &Layout) -> Chat {
    Chat::evicting(limits, layout, || !IS_IN_TURN.get())
}

fn harness(limits: Limits) -> Harness {
    let mut cluster = Cluster::with_limits(limits);
    cluster.machines = vec![evicting, evicting];
    cluster.around_turn = |is_in_turn| IS_IN_TURN.set(is_in_turn);
    cluster.protocol_timeouts.purge = Duration::from_millis(TIME_MS);
    (0..3).for_each(|at| run_release(&mut cluster, at, RELEASE));
    cluster.pass(Duration::from_secs(2));
    Harness::on(cluster)
}

/// Creates rooms in reused slots, so that their names are evicted too. Returns their owner.
fn create_rooms(harness: &mut Harness) -> User {
    let mut ada = harness.user(0, "ada");
    for room in ROOMS {
        let creation = json!({"room": room, "kind": "private", "title": room, "retain_bytes": 9_000});
        ada.ok(harness, "room_create", creation.clone());
        ada.ok(harness, "room_delete", json!({"room": room}));
        ada.ok(harness, "room_create", creation);
        ada.send(harness, room, SECRET);
    }
    ada
}

fn evict_all(harness: &mut Harness) {
    restart_from_checkpoint(harness);
    for at in 0..2 {
        assert!(harness.cluster.replica(at).machine().evicted_rows() >= 3 * ROOMS.len() as u64);
    }
}

fn reloaded(harness: &Harness) -> u64 {
    (0..2).map(|at| harness.cluster.replica(at).machine().reloaded_rows()).sum()
}

fn answers(harness: &mut Harness, user: &mut User) -> [Value; 3] {
    let info = user.ok(harness, "room_info", json!({"room": "a"}))["retain_bytes"].take();
    let messages = user.ok(harness, "history", json!({"room": "b"}))["messages"].take();
    let inbox = user.ok(harness, "rooms", json!({}))["rooms"].take();
    [info, messages, inbox]
}

#[test]
fn evicted_rooms_give_the_same_answers() {
    let harness = &mut harness(Limits::tiny());
    let mut ada = create_rooms(harness);
    let before = answers(harness, &mut ada);

    evict_all(harness);
    harness.cluster.crash(2);
    harness.pass(2_000);
    assert_eq!(answers(harness, &mut ada), before);
    assert!(reloaded(harness) > 0);
}

#[test]
fn h34_an_evicted_room_in_a_damaged_block_comes_from_a_peer() {
    let harness = &mut harness(Limits::tiny());
    let mut ada = create_rooms(harness);
    evict_all(harness);

    for block in references(&harness.cluster, 1) {
        flip_bit(&mut harness.cluster, 1, &block);
    }
    assert_eq!(ada.send(harness, "c", "again"), 3);
    harness.pass(500);
    assert!(harness.cluster.replica(1).machine().reloaded_rows() > 0);
    assert!(harness.cluster.state(1) == harness.cluster.state(2));
}

#[test]
fn evicted_rooms_are_loaded_only_when_their_messages_expire() {
    let harness = &mut harness(Limits { room_age_s: 8, ..Limits::tiny() });
    let mut ada = create_rooms(harness);
    evict_all(harness);

    // These commands take retention's hand past every room.
    let before = reloaded(harness);
    ada.ok(harness, "room_open", json!({"room": "busy"}));
    ada.send_many(harness, "busy", "hello", 3);
    assert_eq!(reloaded(harness), before);

    harness.pass(10_000 + TIME_MS);
    assert_eq!(holders(harness, SECRET), 0);
    let checkpoint = |at| harness.cluster.replica(at).machine().forest().newest();
    assert_eq!(checkpoint(0), checkpoint(2));
}

#[test]
fn the_change_stream_leaves_unchanged_rooms_on_disk() {
    let harness = &mut harness(Limits::tiny());
    let mut ada = create_rooms(harness);
    let mut consumer = Consumer::from_now(harness);
    evict_all(harness);
    harness.cluster.crash(2);
    harness.pass(2_000);

    let before = reloaded(harness);
    ada.ok(harness, "room_create", json!({"room": "busy"}));
    assert_eq!(consumer.page(harness, 10).0.len(), 1);
    assert_eq!(reloaded(harness), before);
}

#[test]
#[should_panic(expected = "is evicted and was not loaded")]
fn a_read_that_cannot_be_repeated_never_takes_an_evicted_room_for_absent() {
    let harness = &mut harness(Limits::tiny());
    create_rooms(harness);
    evict_all(harness);

    IS_IN_TURN.set(true);
    harness.cluster.replica(0).machine().rooms().for_each(drop);
}
