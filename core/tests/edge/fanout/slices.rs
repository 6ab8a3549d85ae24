//! Tests of fan-out in slices.

use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;

use crate::support::cluster::Cluster;
use crate::support::gateway::Harness;
use crate::support::users::{User, column};

const MEMBERS: usize = 6;
const SLICE: usize = 2;
/// Milliseconds between two slices.
const PAUSE: u64 = 50;

/// ada owns the private room `hall`. Its other members have subscribed on edge 1.
struct Hall {
    harness: Harness,
    ada: User,
    members: Vec<User>,
}

impl Hall {
    fn new() -> Self {
        let mut harness = Harness::on(Cluster::with_limits(Limits::tiny()).upgraded());
        harness.pass(1_100);

        let mut ada = harness.user(0, "ada");
        ada.ok(&mut harness, "room_create", json!({"room": "hall", "kind": "private"}));
        let mut members = Vec::new();
        for number in 0..MEMBERS {
            let name = format!("user{number}");
            ada.ok(&mut harness, "member_set", json!({"room": "hall", "user": name, "role": "member"}));
            let mut member = harness.user(1, &name);
            member.ok(&mut harness, "subscribe", json!({"room": "hall", "markers": true}));
            members.push(member);
        }

        harness.pass(1_100);
        for member in &mut members {
            member.all_pushes(&mut harness);
        }
        harness.edge(1).trace_slices(SLICE);
        harness.edge(1).set_slice_pause(Duration::from_millis(PAUSE));
        Self { harness, ada, members }
    }

    fn publish(&mut self, text: &str) -> u64 {
        self.ada.send(&mut self.harness, "hall", text)
    }

    /// The bodies of the entries that a member has received since the last call.
    fn bodies(&mut self, member: usize) -> Value {
        column(&self.members[member].pushes(&mut self.harness, "event"), "body")
    }

    /// The number of members that get a kind of push, for each millisecond in which any does.
    fn recipients(&mut self, kind: &str) -> Vec<usize> {
        let mut counts = Vec::new();
        for _ in 0..8 * PAUSE {
            let pushes = self.members.iter_mut().map(|member| member.pushes(&mut self.harness, kind));
            counts.push(pushes.filter(|pushes| !pushes.is_empty()).count());
            self.harness.pass(1);
        }
        counts.retain(|count| *count > 0);
        counts
    }
}

#[test]
fn h55_the_pushes_of_a_message_go_out_in_slices() {
    for kind in ["event", "room_changed", "marker"] {
        let mut hall = Hall::new();
        hall.publish("a");
        assert_eq!(hall.recipients(kind), [SLICE; MEMBERS / SLICE], "{kind}");
    }
}

#[test]
fn presence_and_signals_go_out_in_slices() {
    let mut hall = Hall::new();
    hall.ada.ok(&mut hall.harness, "subscribe", json!({"room": "hall"}));
    assert_eq!(hall.recipients("presence"), [SLICE; MEMBERS / SLICE]);

    hall.ada.ok(&mut hall.harness, "signal", json!({"room": "hall", "body": {"typing": true}}));
    assert_eq!(hall.recipients("signal"), [SLICE; MEMBERS / SLICE]);
}

#[test]
fn a_small_room_does_not_wait_for_a_pass() {
    let mut hall = Hall::new();
    let last = &mut hall.members[MEMBERS - 1];
    last.ok(&mut hall.harness, "room_open", json!({"room": "small"}));
    last.ok(&mut hall.harness, "subscribe", json!({"room": "small"}));

    hall.publish("large");
    hall.ada.send(&mut hall.harness, "small", "small");
    hall.harness.pass(4 * PAUSE);
    assert_eq!(hall.bodies(MEMBERS - 1), json!(["small", "large"]));
}

#[test]
fn h56_a_member_who_is_removed_during_a_pass_gets_only_the_earlier_entries() {
    let mut hall = Hall::new();
    hall.publish("a");
    hall.publish("b");
    hall.ada.ok(&mut hall.harness, "member_remove", json!({"room": "hall", "user": "user5"}));
    hall.publish("secret");
    hall.harness.pass(10 * PAUSE);

    let removed = hall.bodies(5).to_string();
    assert!(removed.starts_with(r#"["a","b""#) && !removed.contains("secret"), "{removed}");
    assert_eq!(hall.bodies(4)[3], "secret");
}

#[test]
fn h52_a_room_that_shrinks_during_a_pass_keeps_its_order() {
    let mut hall = Hall::new();
    hall.publish("a");
    for member in &mut hall.members[..MEMBERS - 1] {
        member.ok(&mut hall.harness, "unsubscribe", json!({"room": "hall"}));
    }
    hall.publish("b");
    hall.harness.pass(10 * PAUSE);

    assert_eq!(hall.bodies(MEMBERS - 1), json!(["a", "b"]));
    assert_eq!(hall.harness.edge(1).stats().lagged, 0);
}

#[test]
fn h55_an_overloaded_room_stays_in_slices_and_loses_no_entry() {
    let mut hall = Hall::new();
    hall.harness.edge(1).set_slice_pause(Duration::from_secs(2));
    for number in 0..100 {
        hall.publish(&number.to_string());
    }
    assert_eq!(hall.bodies(MEMBERS - 1), json!([]));

    hall.harness.edge(1).set_slice_pause(Duration::from_millis(1));
    hall.harness.pass(3_000);
    for member in 0..MEMBERS {
        assert_eq!(hall.bodies(member), (0..100).map(|number| number.to_string()).collect::<Value>());
    }
    assert!(hall.harness.edge(1).stats().lagged >= MEMBERS as u64, "the queue is bounded");
}

#[test]
fn h55_a_deletion_delivers_a_last_message_but_no_backlog() {
    for (messages, expected) in [(1, json!(["text"])), (20, json!([]))] {
        let mut hall = Hall::new();
        hall.harness.edge(1).set_slice_pause(Duration::from_secs(2));
        hall.ada.send_many(&mut hall.harness, "hall", "text", messages);
        hall.ada.ok(&mut hall.harness, "room_delete", json!({"room": "hall"}));
        hall.harness.pass(200);

        assert_eq!(hall.bodies(MEMBERS - 1), expected);
        assert_eq!(hall.members[MEMBERS - 2].pushes(&mut hall.harness, "resync").len(), 1);
    }
}

#[test]
fn h55_a_surge_beyond_the_rooms_own_batches_stays_in_slices() {
    let mut hall = Hall::new();
    hall.harness.edge(1).trace_slices(MEMBERS - 1);

    // The second surge needs the space that the first has freed.
    for _ in 0..2 {
        hall.harness.edge(1).set_slice_pause(Duration::from_secs(2));
        hall.ada.send_many(&mut hall.harness, "hall", "text", 90);
        assert_eq!(hall.bodies(MEMBERS - 1), json!([]));

        hall.harness.edge(1).set_slice_pause(Duration::from_millis(1));
        hall.harness.pass(2_500);
        assert_eq!(hall.bodies(MEMBERS - 1), Value::from(vec!["text"; 90]));
    }
}

#[test]
fn a_reaction_during_a_backlog_makes_no_subscriber_read_history() {
    let mut hall = Hall::new();
    let member = &mut hall.members[0];
    member.ok(&mut hall.harness, "unsubscribe", json!({"room": "hall"}));
    member.ok(&mut hall.harness, "subscribe", json!({"room": "hall", "reactions": "counts"}));

    let seq = hall.publish("text");
    hall.ada.send_many(&mut hall.harness, "hall", "text", 49);
    hall.ada.ok(&mut hall.harness, "react", json!({"room": "hall", "seq": seq, "emoji": "a"}));
    hall.harness.pass(60 * PAUSE);

    let summaries = hall.members[0].pushes(&mut hall.harness, "summary");
    assert_eq!(summaries[0]["messages"][0]["reactions"], json!([{"emoji": "a", "count": 1}]));
    assert_eq!(hall.bodies(0), Value::from(vec!["text"; 50]));
    assert_eq!(hall.harness.edge(1).stats().lagged, 0);
}
