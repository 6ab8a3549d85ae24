//! Webhooks against a cluster: the cursor, the election, backoff and memory.

use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;
use tigerchat_core::edge::{Delivery, DeliveryOutcome, EdgeLimits, Webhook};
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::chat::{Command, JSON, Key, Publish};
use tigerchat_core::wire::rooms::{
    Action, Change, Context, KIND_ROOM, MemberList, RoomCommand, RoomKind, Settings,
};

use crate::support::cluster::{Cluster, message_of};
use crate::support::gateway::{self, Harness};
use crate::support::users::User;

const FAILED: DeliveryOutcome = DeliveryOutcome::Failed { retry_after: None };

fn configure(harness: &mut Harness, edge: usize) {
    harness.edge(edge).set_webhooks(&[Webhook::new(TenantId(1), "default", "push")]);
}

/// A sender on edge 0, a second candidate on edge 1, and a user there with the open rooms `a` and `b`.
fn start() -> (Harness, User) {
    let limits = Limits { keys: 24_000, ..Limits::tiny() };
    let mut harness = Harness::on(Cluster::with_limits(limits).upgraded());
    for edge in 0..2 {
        configure(&mut harness, edge);
        harness.pass(200);
    }
    let mut ada = harness.user(1, "ada");
    for room in ["a", "b"] {
        ada.ok(&mut harness, "room_open", json!({"room": room}));
    }
    (harness, ada)
}

/// Answers all attempts for some time, and returns them as `ROOM SEQ`.
fn receive(harness: &mut Harness, millis: u64, answer: impl Fn(&str) -> DeliveryOutcome) -> Vec<String> {
    let mut attempts = Vec::new();
    for _ in 0..millis / 5 {
        for edge in 0..harness.edges.len() {
            while let Some(delivery) = harness.edge(edge).next_delivery() {
                let data: Value = serde_json::from_slice(&delivery.data).unwrap();
                attempts.push(format!("{} {}", data["room"], data["event"]["seq"]).replace('"', ""));
                harness.edge(edge).delivery_ended(delivery.ticket, answer(attempts.last().unwrap()));
            }
        }
        harness.pass_in_steps(1, Duration::from_millis(5));
    }
    attempts
}

fn accept(harness: &mut Harness, millis: u64) -> Vec<String> {
    receive(harness, millis, |_| DeliveryOutcome::Accepted)
}

fn senders(harness: &mut Harness) -> Vec<bool> {
    (0..harness.edges.len()).map(|edge| harness.edge(edge).webhook_status().any(|it| it.is_sender)).collect()
}

fn commit(harness: &mut Harness, user: &mut User) -> Value {
    user.ok(harness, "status", json!({}))["commit"].take()
}

#[test]
fn h51_a_new_sender_continues_each_room_at_its_oldest_undelivered_entry() {
    let (mut harness, mut ada) = start();
    assert_eq!(senders(&mut harness), [true, false]);
    for room in ["a", "a", "b"] {
        ada.send(&mut harness, room, "text");
    }
    let attempts =
        receive(
            &mut harness,
            3_000,
            |attempt| if attempt == "a 2" { FAILED } else { DeliveryOutcome::Accepted },
        );
    assert_eq!(attempts[..3], ["a 1", "b 1", "a 2"]);
    harness.edges.remove(0);
    ada.edge = 0;
    ada.send(&mut harness, "a", "while there is no sender");
    assert_eq!(accept(&mut harness, 8_000), ["a 2", "a 3"]);
}

#[test]
fn a_vault_causes_no_event() {
    let (mut harness, mut ada) = start();
    let vault = format!("tigerchat.vault.{:032x}", 7);
    ada.ok(&mut harness, "room_create", json!({"room": vault}));
    ada.send(&mut harness, &vault, "piece");
    ada.send(&mut harness, "a", "text");

    assert_eq!(accept(&mut harness, 3_000), ["a 1"]);
}

#[test]
fn an_idle_webhook_writes_nothing_and_a_removed_one_hands_over_without_repeats() {
    let (mut harness, mut ada) = start();
    ada.send(&mut harness, "a", "text");
    assert_eq!(accept(&mut harness, 3_000), ["a 1"]);
    let before = commit(&mut harness, &mut ada);
    assert_eq!(accept(&mut harness, 5_000), [""; 0]);
    assert_eq!(commit(&mut harness, &mut ada), before);

    harness.edge(0).set_webhooks(&[]);
    ada.send(&mut harness, "a", "text");
    assert_eq!(accept(&mut harness, 3_000), ["a 2"]);
    assert_eq!(senders(&mut harness), [false, true]);
}

#[test]
fn attempts_back_off_and_respect_the_receivers_pause() {
    let (mut harness, mut ada) = start();
    ada.send(&mut harness, "a", "text");
    ada.send(&mut harness, "b", "text");
    let pause = DeliveryOutcome::Failed { retry_after: Some(Duration::from_secs(60)) };
    let attempts = receive(&mut harness, 7_000, |attempt| if attempt == "a 1" { FAILED } else { pause });
    let count = |wanted: &str| attempts.iter().filter(|attempt| *attempt == wanted).count();
    assert!((5..=6).contains(&count("a 1")) && count("b 1") == 1, "{attempts:?}");
    assert!(harness.edge(0).webhook_status().all(|status| status.lag >= Duration::from_secs(6)));
}

#[test]
fn h55_a_backlog_beyond_the_memory_limit_is_read_from_history() {
    let (mut harness, mut ada) = start();
    // A little more than 4 MiB.
    let (text, count) = ("x".repeat(900), 3_800);
    let publish = json!({"id": 1, "publish": {"room": "a", "body": text}}).to_string();
    for _ in 0..count / 8 {
        harness.pipe(1, ada.connection, &[&publish; 8]);
        harness.pass(2);
        harness.frames(ada.connection);
    }
    ada.send(&mut harness, "b", "behind the limit");
    assert_eq!(receive(&mut harness, 50, |_| FAILED), ["a 1", "b 1"]);
    let mut attempts = accept(&mut harness, 5 * count + 2_000);
    assert_eq!(attempts.extract_if(.., |attempt| attempt.starts_with('b')).count(), 1);
    assert!(
        attempts.iter().cloned().eq((1..=count).map(|seq| format!("a {seq}"))),
        "{} attempts",
        attempts.len()
    );
}

#[test]
fn h53_a_recreated_room_is_sent_whole_and_nothing_more_of_the_deleted_one() {
    let (mut harness, mut ada) = start();
    ada.ok(&mut harness, "room_create", json!({"room": "c"}));
    ada.send_many(&mut harness, "c", "deleted", 2);
    ada.ok(&mut harness, "room_delete", json!({"room": "c"}));
    ada.ok(&mut harness, "room_create", json!({"room": "c"}));
    ada.send(&mut harness, "c", "text");
    // The first attempt began before the deletion.
    assert_eq!(accept(&mut harness, 200), ["c 1", "c 1", "c 2"]);
}

#[test]
fn text_that_is_erased_while_it_waits_is_not_sent() {
    let (mut harness, mut ada) = start();
    let seqs = ["secret", "secret", "kept"].map(|text| ada.send(&mut harness, "a", text));
    assert_eq!(receive(&mut harness, 50, |_| FAILED), ["a 1"]);
    for seq in &seqs[..2] {
        ada.ok(&mut harness, "erase", json!({"room": "a", "seq": seq}));
    }
    let mut events = Vec::new();
    for _ in 0..600 {
        harness.pass_in_steps(1, Duration::from_millis(5));
        while let Some(delivery) = harness.edge(0).next_delivery() {
            let mut data: Value = serde_json::from_slice(&delivery.data).unwrap();
            events.push(json!([data["event"]["erased"].take(), data["event"]["body"].take()]));
            harness.edge(0).delivery_ended(delivery.ticket, DeliveryOutcome::Accepted);
        }
    }
    assert_eq!(events[..3], [json!([true, null]), json!([true, null]), json!([null, "kept"])]);
    assert_eq!(events.len(), 5);
}

/// A lone sender that also sends deletions, and a user who has created the rooms `r0`, `r1` and so on.
fn start_with_rooms(rooms: usize) -> (Harness, User) {
    start_with(Limits::tiny(), rooms)
}

fn start_with(limits: Limits, rooms: usize) -> (Harness, User) {
    let mut harness = Harness::on(Cluster::with_limits(limits).upgraded());
    let mut ada = harness.user(0, "ada");
    replace_sender(&mut harness, 90);
    harness.pass(300);
    for room in (0..rooms).map(|number| format!("r{number}")) {
        ada.ok(&mut harness, "room_create", json!({"room": room}));
    }
    (harness, ada)
}

/// Replaces edge 1 with a new process.
fn replace_sender(harness: &mut Harness, id: u64) {
    harness.edges.truncate(1);
    harness.add_edge_with(id, EdgeLimits { body: 1024, ..gateway::limits() });
    reload(harness);
}

fn reload(harness: &mut Harness) {
    let mut webhook = Webhook::new(TenantId(1), "default", "push");
    webhook.has_deletions = true;
    harness.edge(1).set_webhooks(&[webhook]);
}

/// Answers edge 1 with a status and the seconds of a pause, or never. Returns the attempts as `ROOM SEQ`.
fn respond(
    harness: &mut Harness,
    millis: u64,
    answer: impl Fn(&Delivery) -> Option<(u16, u64)>,
) -> Vec<String> {
    let mut attempts = Vec::new();
    for _ in 0..millis / 5 {
        let edge = harness.edge(1);
        while let Some(delivery) = edge.next_delivery() {
            attempts.push(format!("{} {}", delivery.room, delivery.seq));
            match answer(&delivery) {
                Some((200, _)) => edge.delivery_ended(delivery.ticket, DeliveryOutcome::Accepted),
                Some((status, pause)) => edge.delivery_refused(
                    delivery.ticket,
                    status,
                    (pause > 0).then(|| Duration::from_secs(pause)),
                ),
                None => {}
            }
        }
        harness.pass_in_steps(1, Duration::from_millis(5));
    }
    attempts
}

/// Refuses one text, and holds its room for a minute.
fn refuse_poison(harness: &mut Harness, millis: u64) -> Vec<String> {
    respond(harness, millis, |it| {
        Some(if String::from_utf8_lossy(&it.data).contains("poison") { (400, 60) } else { (200, 0) })
    })
}

fn repaired(harness: &mut Harness, millis: u64) -> Vec<String> {
    respond(harness, millis, |_| Some((200, 0)))
}

fn failing_and_skipped(harness: &mut Harness) -> (u64, u64) {
    harness.edge(1).webhook_status().map(|it| (it.failing, it.skipped)).next().unwrap()
}

#[test]
fn erasing_a_refused_message_frees_its_room_at_once() {
    let (mut harness, mut ada) = start_with_rooms(1);
    let seq = ada.send(&mut harness, "r0", "poison");
    ada.send(&mut harness, "r0", "text");
    assert_eq!(refuse_poison(&mut harness, 2_000), ["r0 1", "r0 2"]);
    assert_eq!(failing_and_skipped(&mut harness), (1, 0));
    ada.ok(&mut harness, "erase", json!({"room": "r0", "seq": seq}));
    assert_eq!(refuse_poison(&mut harness, 2_000), ["r0 2", "r0 3", "r0 4"]);
    assert_eq!(failing_and_skipped(&mut harness), (0, 0));
}

#[test]
fn a_failing_deletion_survives_its_sender_and_precedes_the_next_room() {
    let (mut harness, mut ada) = start_with_rooms(2);
    repaired(&mut harness, 100);
    for room in ["r0", "r1"] {
        ada.ok(&mut harness, "room_delete", json!({"room": room}));
        ada.ok(&mut harness, "room_create", json!({"room": room}));
    }
    let attempts =
        respond(&mut harness, 3_000, |it| Some(if &*it.room == "r0" { (400, 60) } else { (200, 0) }));
    assert_eq!(attempts, ["r0 0", "r1 0", "r1 1"]);
    replace_sender(&mut harness, 91);
    assert_eq!(repaired(&mut harness, 9_000), ["r0 0", "r0 1"]);
}

#[test]
fn the_default_retention_of_a_shard_does_not_remove_the_ledger() {
    let (mut harness, mut ada) = start_with(Limits { room_age_s: 1, ..Limits::tiny() }, 2);
    repaired(&mut harness, 100);
    for room in ["r0", "r1"] {
        ada.ok(&mut harness, "room_delete", json!({"room": room}));
    }
    let attempts =
        respond(&mut harness, 9_000, |it| Some(if &*it.room == "r0" { (400, 60) } else { (200, 0) }));
    assert_eq!(attempts, ["r0 0", "r1 0"]);
    replace_sender(&mut harness, 91);
    assert_eq!(repaired(&mut harness, 9_000), ["r0 0"]);
}

#[test]
fn failing_rooms_that_the_ledger_cannot_list_are_not_lost() {
    let (mut harness, _) = start_with_rooms(24);
    respond(&mut harness, 3_000, |_| Some((400, 0)));
    assert_eq!(failing_and_skipped(&mut harness), (24, 0));
    replace_sender(&mut harness, 91);
    assert_eq!(repaired(&mut harness, 9_000).len(), 24);
}

#[test]
fn retries_that_hang_leave_places_for_other_rooms() {
    let (mut harness, mut ada) = start_with_rooms(20);
    assert_eq!(respond(&mut harness, 500, |_| Some((400, 1))).len(), 20);
    assert_eq!(respond(&mut harness, 2_000, |_| None).len(), 8);
    ada.ok(&mut harness, "room_create", json!({"room": "other"}));
    assert_eq!(repaired(&mut harness, 20), ["other 1"]);
}

#[test]
fn a_receiver_pauses_all_rooms_until_a_reload() {
    for answer in [(410, 0), (429, 120), (503, 120)] {
        let (mut harness, _) = start_with_rooms(24);
        assert_eq!(respond(&mut harness, 3_000, |_| Some(answer)).len(), 16, "only those in flight");
        assert!(harness.edge(1).webhook_status().all(|it| it.pause > Duration::from_secs(100)));
        reload(&mut harness);
        assert_eq!(repaired(&mut harness, 1_000).len(), 24);
    }
}

#[test]
fn an_answer_from_before_a_reload_causes_no_pause() {
    let (mut harness, _) = start_with_rooms(1);
    harness.pass(20);
    let ticket = harness.edge(1).next_delivery().unwrap().ticket;
    reload(&mut harness);
    harness.edge(1).delivery_refused(ticket, 503, Some(Duration::from_secs(3_600)));
    assert_eq!(repaired(&mut harness, 100), ["r0 1"]);
}

#[test]
fn overload_slows_all_rooms_but_one_failing_event_does_not() {
    for status in [429, 502, 504] {
        let (mut harness, _) = start_with_rooms(24);
        let attempts = respond(&mut harness, 10_000, |_| Some((status, 0))).len();
        assert!((24..=56).contains(&attempts), "{attempts} after {status}");
    }
    let (mut harness, mut ada) = start_with_rooms(1);
    respond(&mut harness, 10_000, |_| Some((502, 0)));
    ada.ok(&mut harness, "room_create", json!({"room": "other"}));
    assert_eq!(repaired(&mut harness, 20), ["other 1"]);
}

#[test]
fn a_bare_cursor_from_before_the_change_stream_is_continued() {
    for is_tracked in [false, true] {
        let mut harness = Harness::on(Cluster::with_limits(Limits::tiny()).upgraded());
        let mut ada = harness.user(0, "ada");
        for room in ["a", "b"] {
            ada.ok(&mut harness, "room_create", json!({"room": room}));
        }
        let time = ada.ok(&mut harness, "publish", json!({"room": "a", "body": "text"}))["time"].take();
        let meta = json!({"cursor": time}).to_string();
        let body = format!(r#"{{"meta":{meta}}}"#);
        let Command::Publish(entry) = message_of(Key::opaque("old"), &body) else { unreachable!() };
        let entry = Publish {
            tenant: TenantId(0),
            room: "webhook.1.push",
            kind: KIND_ROOM,
            content_type: JSON,
            ..entry
        };
        let settings = Settings { meta: Some(&meta), ..Settings::default() };
        let create = Change::Create { kind: RoomKind::Open, settings, members: MemberList::default() };
        let (context, mut commands) = (Context { is_admin: true, ..Context::default() }, Vec::new());
        for action in
            [Action::Entry(entry, create)].into_iter().chain(is_tracked.then_some(Action::TrackChanges))
        {
            RoomCommand { context, action }.encode(&mut commands).unwrap();
        }
        harness.cluster.register();
        assert!(harness.cluster.request_encoded(&commands).unwrap().iter().all(|it| it.error.is_none()));
        replace_sender(&mut harness, 90);
        assert_eq!(repaired(&mut harness, 8_000), ["a 2"]);
    }
}
