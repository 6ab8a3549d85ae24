//! Webhooks against a cluster: the cursor, the election, backoff and memory.

use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;
use tigerchat_core::edge::{DeliveryOutcome, Webhook};
use tigerchat_core::types::TenantId;

use crate::support::cluster::Cluster;
use crate::support::gateway::Harness;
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
fn h51_a_new_sender_continues_at_the_oldest_undelivered_entry() {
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
    assert_eq!(accept(&mut harness, 8_000), ["a 2", "b 1", "a 3"]);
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
