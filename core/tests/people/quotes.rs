//! The copy of a message in its report.

use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;
use tigerchat_core::edge::EdgeLimits;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::EdgeEvent;
use tigerchat_core::shard::map::bucket_of;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::chat::{Command, Erase};
use tigerchat_core::wire::rooms::{Action, Context, RoomCommand, Subject};
use tigerchat_core::wire::{PersonChange, Withdrawal};

use super::delete_ada;
use crate::edge::shards::{self, room};
use crate::rooms::harness;
use crate::rooms::purges::{self, SECRET, TIME_MS};
use crate::support::gateway::{Harness, limits};

fn quoting(mut harness: Harness) -> Harness {
    (0..2).for_each(|edge| harness.edge(edge).quote_in_reports(&[TenantId(1)]));
    harness
}

/// Ada sends a room's first message, and bob reports it.
fn report(harness: &mut Harness, room: &str, text: &str) {
    let mut ada = harness.user(0, "ada");
    ada.ok(harness, "room_open", json!({"room": room}));
    ada.send(harness, room, text);
    harness.user(1, "bob").ok(harness, "report", json!({"room": room, "seq": 1, "idempotency_key": room}));
}

/// One field of each report.
fn reported(harness: &mut Harness, field: &str) -> Value {
    let query = json!({"room": "@reports", "current": true, "consistency": "linearizable"});
    let page = harness.user(0, "server").ok(harness, "history", query);
    page["messages"].as_array().unwrap().iter().map(|it| it["body"][field].clone()).collect()
}

/// A tenant whose reports are on shard 2, and whose first message, on shard 1, has one report.
struct TwoShards {
    harness: Harness,
    order: [u32; 2],
    message: Value,
}

fn two_shards() -> TwoShards {
    let are_reports_first = bucket_of("@reports") < 2048;
    let order = if are_reports_first { [2, 1] } else { [1, 2] };
    let room = room(if are_reports_first { 3 } else { 1 }, 0);

    let mut harness = quoting(shards::harness(&order));
    shards::finish_upgrade(&mut harness, &order);
    report(&mut harness, &room, "threat");
    TwoShards { harness, order, message: json!({"room": room, "seq": 1}) }
}

#[test]
fn an_edge_that_has_not_opened_the_shard_of_reports_quotes_and_withdraws() {
    let TwoShards { harness, order, message } = &mut two_shards();
    let mut reporter = shards::backend_at_new_edge(harness, order);
    harness.edge(reporter.edge).quote_in_reports(&[TenantId(1)]);
    reporter.ok(harness, "report", message.clone());
    assert_eq!(reported(harness, "quote"), json!(["threat", "threat"]));

    shards::backend_at_new_edge(harness, order).ok(harness, "erase", message.clone());
    harness.pass(500);
    assert_eq!(reported(harness, "quote"), json!([null, null]));
}

#[test]
fn an_erasure_awaits_the_shard_of_reports_after_the_setting_is_removed() {
    let TwoShards { harness, message, .. } = &mut two_shards();
    let server = harness.user(0, "server");
    harness.edge(0).quote_in_reports(&[]);
    shards::stop(&mut harness.others[0]);

    harness.send(0, server.connection, &json!({"id": 7, "erase": message}).to_string());
    harness.pass(500);
    assert!(harness.frames(server.connection).iter().all(|frame| !frame.contains(r#""erase":"#)));
    let page = harness.user(0, "server").ok(harness, "history", json!({"room": message["room"]}));
    assert_eq!(page["messages"][0]["erased"], true);
}

#[test]
fn no_report_quotes_while_an_edge_of_an_earlier_version_may_run() {
    let harness = &mut quoting(shards::harness(&[1]));
    harness.pass(500);
    report(harness, "before", "threat");
    shards::finish_upgrade(harness, &[1]);
    report(harness, "after", "threat");
    assert_eq!(reported(harness, "quote"), json!([null, "threat"]));
}

#[test]
fn an_erasure_in_a_room_without_quotes_does_not_await_the_shard_of_reports() {
    let TwoShards { harness, order, .. } = &mut two_shards();
    let room = room(if order[0] == 1 { 1 } else { 3 }, 1);
    let mut server = harness.user(0, "server");
    server.ok(harness, "room_open", json!({"room": room}));
    let seq = harness.user(0, "ada").send(harness, &room, "spam");

    harness.edge(0).quote_in_reports(&[]);
    shards::stop(&mut harness.others[0]);
    server.ok(harness, "erase", json!({"room": room, "seq": seq}));
}

#[test]
fn an_erasure_at_an_edge_without_the_setting_leaves_no_quote_of_a_concurrent_report() {
    let harness = &mut harness();
    harness.edge(1).quote_in_reports(&[TenantId(1)]);
    let mut ada = harness.user(0, "ada");
    ada.ok(harness, "room_open", json!({"room": "open"}));
    let message = json!({"room": "open", "seq": ada.send(harness, "open", "threat")});

    let connections = [harness.user(0, "server").connection, harness.user(1, "bob").connection];
    for (edge, method) in ["erase", "report"].into_iter().enumerate() {
        let frame = json!({"id": 7, method: message}).to_string();
        harness.turn(edge, [EdgeEvent::Frame { connection: connections[edge], bytes: frame.as_bytes() }]);
    }
    harness.pass(500);
    assert_eq!(reported(harness, "quote"), json!([null]));
}

/// The errors of an operator's erasure, a backend's erasure and a deletion's progress, as 0.1.2 encodes them.
fn errors_of_earlier_programs(mut harness: Harness) -> [Option<ErrorCode>; 3] {
    report(&mut harness, "open", "threat");
    let opened = harness.user(0, "ada").ok(&mut harness, "room_open", json!({"room": "open"}));
    let cluster = &mut harness.cluster;
    cluster.register();

    let erase = Erase {
        tenant: TenantId(1),
        room: "open",
        user: "operator",
        key: cluster.key(1),
        epoch: opened["epoch"].as_str().unwrap().parse().unwrap(),
        seq: 1,
        author: "ada",
        of: cluster.key(2),
        salt: [1; 16],
        now: false,
    };
    let ada = Subject { tenant: TenantId(1), room: "", user: "ada" };
    let context = Context { is_admin: true, ..Context::default() };
    let commands = [
        Command::Erase(erase).into(),
        RoomCommand { context, action: Action::Moderate(Erase { user: "server", ..erase }) },
        RoomCommand { context, action: Action::Person(ada, PersonChange::Progress(Default::default())) },
    ];

    commands.map(|command| {
        let mut encoded = Vec::new();
        command.encode(&mut encoded).unwrap();
        cluster.request_encoded(&encoded).unwrap()[0].error
    })
}

#[test]
fn only_a_shard_with_quotes_refuses_programs_that_would_leave_them() {
    assert_eq!(errors_of_earlier_programs(harness()), [None, None, Some(ErrorCode::ExpectationFailed)]);
    let refusals = [ErrorCode::Unsupported, ErrorCode::UpgradePending, ErrorCode::UpgradePending];
    assert_eq!(errors_of_earlier_programs(quoting(harness())), refusals.map(Some));
}

#[test]
fn the_room_of_reports_becomes_immutable_only_without_quotes() {
    let update = json!({"room": "@reports", "immutable": true});
    let plain = &mut harness();
    report(plain, "open", "threat");
    plain.user(0, "server").ok(plain, "room_update", update.clone());

    let quoted = &mut quoting(harness());
    report(quoted, "open", "threat");
    assert_eq!(quoted.user(0, "server").error(quoted, "room_update", update), "forbidden");
}

#[test]
fn a_report_has_no_quote_by_default() {
    let harness = &mut harness();
    report(harness, "open", "threat");
    assert_eq!(reported(harness, "quote"), json!([null]));
}

#[test]
fn a_quote_has_the_current_body_and_outlasts_its_authors_erasure() {
    let harness = &mut quoting(harness());
    let mut ada = harness.user(0, "ada");
    let mut bob = harness.user(1, "bob");
    report(harness, "open", "first");
    ada.ok(harness, "edit", json!({"room": "open", "seq": 1, "body": "second"}));
    assert_eq!(
        bob.ok(harness, "report", json!({"room": "open", "seq": 1, "idempotency_key": "open"}))["duplicate"],
        true
    );
    bob.ok(harness, "report", json!({"room": "open", "seq": 1}));

    ada.ok(harness, "erase", json!({"room": "open", "seq": 1}));
    assert_eq!(reported(harness, "quote"), json!(["first", "second"]));
}

#[test]
fn a_message_of_the_largest_size_is_quoted_in_part() {
    let harness = &mut quoting(harness());
    let body = Limits::tiny().body_max;
    harness.add_edge_with(9, EdgeLimits { body, ..limits() });
    harness.edge(2).quote_in_reports(&[TenantId(1)]);
    let mut ada = harness.user(2, "ada");
    harness.pass(500);

    ada.ok(harness, "room_open", json!({"room": "open"}));
    let seq = ada.send(harness, "open", &"é".repeat(body as usize / 2 - 1));
    ada.ok(harness, "report", json!({"room": "open", "seq": seq}));
    assert!(reported(harness, "quote_start")[0].as_str().unwrap().starts_with("\"éé"));
}

#[test]
fn a_backends_erasure_ends_the_quotes_from_any_shard() {
    let harness = &mut quoting(shards::harness(&[1, 2, 3]));
    shards::finish_upgrade(harness, &[1, 2, 3]);
    let mut ada = harness.user(0, "ada");
    let mut server = harness.user(1, "server");
    harness.pass(500);
    report(harness, "other", "stays");
    for room in (1..=3).map(|shard| room(shard, 0)) {
        report(harness, &room, "threat");
        server.ok(harness, "report", json!({"as": "cy", "room": room, "seq": 1}));
        ada.ok(harness, "erase", json!({"room": room, "seq": 1}));
        server.ok(harness, "erase", json!({"room": room, "seq": 1}));
    }
    assert_eq!(reported(harness, "quote"), json!(["stays", null, null, null, null, null, null]));
}

#[test]
fn a_backends_erasure_ends_a_quote_after_the_setting_is_turned_off() {
    let harness = &mut quoting(harness());
    let mut server = harness.user(0, "server");
    report(harness, "open", "threat");
    harness.edge(0).quote_in_reports(&[]);
    server.ok(harness, "erase", json!({"room": "open", "seq": 1}));
    harness.pass(100);
    assert_eq!(reported(harness, "quote"), json!([null]));
}

#[test]
fn the_authors_deletion_takes_the_quotes_off_the_disks() {
    let harness = &mut quoting(purges::harness());
    let mut bob = harness.user(0, "bob");
    bob.ok(harness, "room_create", json!({"room": "team"}));
    for room in ["one", "two"] {
        report(harness, room, SECRET);
    }
    assert_eq!(reported(harness, "quote"), json!([SECRET, SECRET]));
    purges::bury(harness, &mut bob);

    delete_ada(harness, json!({"erase": true}));
    purges::assert_purged_after(harness, TIME_MS);
}

/// Sends the withdrawal of the deletion of ada that has this id, until it is complete.
fn withdraw_for_deletion(harness: &mut Harness, id: u64) {
    harness.cluster.register();
    let withdrawal =
        Withdrawal { epoch: u64::MAX, seq: id, bars_late_reports: true, ..Withdrawal::default() };

    let is_complete = (0..3).any(|_| {
        let outcome = harness.cluster.request_encoded(&withdrawal.command(TenantId(1), "ada")).unwrap()[0];
        assert_eq!(outcome.error, None);
        Withdrawal::is_complete(&outcome)
    });
    assert!(is_complete);
}

fn outlast_the_bar_of_late_reports(harness: &mut Harness) {
    harness.pass_in_steps(6_100, Duration::from_millis(100));
}

#[test]
fn a_revived_deletion_leaves_the_quotes_of_the_names_next_user() {
    let harness = &mut quoting(harness());
    let deletion = delete_ada(harness, json!({"erase": true}));
    outlast_the_bar_of_late_reports(harness);
    report(harness, "open", "threat");

    // The lower id stands for an earlier deletion that this one has replaced.
    let id: u64 = deletion["time"].as_str().unwrap().parse().unwrap();
    for revived in [id, id - 1] {
        withdraw_for_deletion(harness, revived);
        assert_eq!(reported(harness, "quote"), json!(["threat"]));
    }

    delete_ada(harness, json!({"erase": true}));
    assert!(!reported(harness, "quote").to_string().contains("threat"));
}

#[test]
fn a_deletion_that_is_still_running_withdraws_later_quotes_too() {
    let harness = &mut quoting(harness());
    withdraw_for_deletion(harness, 1);
    outlast_the_bar_of_late_reports(harness);
    report(harness, "open", "threat");
    assert_eq!(reported(harness, "quote"), json!(["threat"]));

    withdraw_for_deletion(harness, 1);
    assert!(!reported(harness, "quote").to_string().contains("threat"));
}
