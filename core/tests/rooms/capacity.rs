//! Quotas, and tables that grow while the shard serves.

use serde_json::json;

use super::{harness, harness_of_release_with, restart_from_checkpoint, team};
use crate::support::cluster::Cluster;
use crate::support::gateway::{Harness, limits};
use crate::support::users::column_of;
use tigerchat_core::chat::Limits;
use tigerchat_core::edge::EdgeLimits;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::rooms::{Action, Capacity, Context, Quotas, RoomCommand};

pub(crate) fn grow(harness: &mut Harness, sizes: Capacity) -> Option<ErrorCode> {
    let mut bytes = Vec::new();
    RoomCommand { context: Context::default(), action: Action::Grow(sizes) }.encode(&mut bytes).unwrap();
    harness.cluster.register();
    harness.cluster.request_encoded(&bytes).unwrap()[0].error
}

#[test]
fn rooms_and_threads_grow_in_turns_and_keep_their_history() {
    let harness = &mut harness_of_release_with(
        2,
        Limits { rooms: 1, threads: 1, keys: 64, present: 1, ..Limits::tiny() },
    );
    let (mut ada, mut bob) = team(harness);
    let mut rooms = vec!["team".to_owned()];
    for size in 2..=4 {
        let (room, last) = (format!("room{size}"), rooms.last().unwrap().clone());
        let parent = ada.send(harness, &last, &last);
        ada.ok(harness, "publish", json!({"room": last, "parent": parent, "body": last}));
        assert_eq!(
            ada.error(harness, "publish", json!({"room": last, "parent": 1, "body": 1})),
            "too_many_threads"
        );
        assert_eq!(ada.error(harness, "room_create", json!({"room": room})), "too_many_rooms");
        let sizes = Capacity {
            rooms: size,
            threads: size,
            keys: 64 * size,
            present: size,
            members: 50 * size,
            ..Capacity::default()
        };
        assert_eq!(grow(harness, sizes), None);
        ada.ok(harness, "room_create", json!({"room": room, "members": ["bob"], "title": room}));
        bob.ok(harness, "subscribe", json!({"room": room}));
        rooms.push(room);
        if size == 3 {
            restart_from_checkpoint(harness);
        }
    }
    restart_from_checkpoint(harness);
    for room in &rooms[..3] {
        assert_eq!(
            column_of(&bob.ok(harness, "history", json!({"room": room, "thread": 2}))["messages"], "body"),
            json!([room])
        );
    }
    assert_eq!(bob.ok(harness, "rooms", json!({}))["unread"], 6);
    let chat = harness.cluster.replica(1).machine();
    assert_eq!((chat.limits().keys, chat.capacity().members, chat.occupancy().present), (256, 200, 3));
}

#[test]
fn sizes_that_shrink_or_do_not_fit_are_refused_without_effect() {
    let harness = &mut harness();
    let before = harness.cluster.replica(0).machine().capacity();
    assert_eq!(grow(harness, Capacity { rooms: 1, ..Capacity::default() }), Some(ErrorCode::CapacityInvalid));
    assert_eq!(
        grow(harness, Capacity { keys: u32::MAX, ..Capacity::default() }),
        Some(ErrorCode::CapacityInvalid)
    );
    assert_eq!(
        grow(harness, Capacity { present: 1 << 20, ..Capacity::default() }),
        Some(ErrorCode::CapacityUnfit)
    );
    assert_eq!(harness.cluster.replica(0).machine().capacity(), before);
    restart_from_checkpoint(harness);
}

#[test]
fn a_user_and_a_tenant_fill_only_their_share() {
    let harness = &mut harness_of_release_with(2, Limits { rooms: 20, ..Limits::tiny() });
    (0..2).for_each(|edge| {
        harness.edge(edge).set_quotas([(TenantId(1), Quotas { tenant_percent: 15, user_percent: 10 })]);
    });
    let (mut ada, mut bob) = team(harness);
    ada.ok(harness, "room_open", json!({"room": "second"}));
    restart_from_checkpoint(harness);
    for method in ["room_open", "room_create"] {
        assert_eq!(ada.error(harness, method, json!({"room": "third"})), "quota_exceeded");
    }
    bob.ok(harness, "room_create", json!({"room": "third"}));
    assert_eq!(bob.error(harness, "room_create", json!({"room": "fourth"})), "quota_exceeded");
    let share = harness.cluster.replica(0).machine().capacity().members.div_ceil(10);
    let add = |number: u32| json!({"room": "team", "user": format!("u{number}")});
    for number in 2..share {
        harness.pass(1);
        ada.ok(harness, "member_set", add(number));
    }
    assert_eq!(ada.error(harness, "member_set", add(0)), "quota_exceeded");
    ada.ok(harness, "room_delete", json!({"room": "team"}));
    bob.ok(harness, "room_create", json!({"room": "fourth"}));
}

#[test]
fn entries_that_write_many_rows_end_an_interval_early() {
    const SLOTS: u32 = 128;
    let mut harness = Harness::on(Cluster::with_slots(3, SLOTS).upgraded());
    // The entry's body lists the members, as far as the edge's limit allows.
    harness.add_edge_with(503, EdgeLimits { body: Limits::tiny().body_max, ..limits() });
    harness.pass(500);

    let mut ada = harness.user(2, "ada");
    let members = Vec::from_iter((0..50).map(|number| format!("u{number}")));
    for number in 0..18 {
        harness.pass(100);
        ada.ok(&mut harness, "room_create", json!({"room": format!("r{number}"), "members": members}));
    }
    for _ in 0..40 {
        ada.send(&mut harness, "r0", "hello");
    }

    harness.pass(1_000);
    let ended_at = harness.cluster.view(0).checkpoint;
    assert!((1..u64::from(SLOTS / 2)).contains(&ended_at), "{ended_at}");
    assert!((1..3).all(|at| harness.cluster.view(at).checkpoint == ended_at));
}
