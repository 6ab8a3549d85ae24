//! The change stream. The reference model checks its order and completeness under faults.

use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::chat::Command;
use tigerchat_core::wire::retention::Retain;
use tigerchat_core::wire::rooms::Capacity;

use super::{capacity, harness, harness_of_release, harness_with, restart_from_checkpoint, team, upgrade};
use crate::support::gateway::Harness;
use crate::support::users::{User, number};

pub(crate) struct Consumer {
    pub(crate) server: User,
    pub(crate) cursor: Value,
}

impl Consumer {
    pub(crate) fn new(harness: &mut Harness) -> Self {
        Self { server: harness.user(1, "server"), cursor: "start".into() }
    }

    pub(crate) fn from_now(harness: &mut Harness) -> Self {
        let mut consumer = Self { cursor: "now".into(), ..Self::new(harness) };
        assert_eq!(consumer.page(harness, 1), (Vec::new(), false));
        consumer
    }

    /// The next items, and `more`.
    pub(crate) fn page(&mut self, harness: &mut Harness, limit: u32) -> (Vec<String>, bool) {
        let page = self.server.ok(harness, "changes", json!({"after": self.cursor, "limit": limit}));
        self.cursor = page["cursor"].clone();
        (described(&page), page["more"] == true)
    }

    pub(crate) fn rest(&mut self, harness: &mut Harness) -> Vec<String> {
        let (items, more) = self.page(harness, 100);
        [items, if more { self.rest(harness) } else { Vec::new() }].concat()
    }

    pub(crate) fn error(&mut self, harness: &mut Harness) -> String {
        self.server.error(harness, "changes", json!({"after": self.cursor}))
    }
}

fn described(page: &Value) -> Vec<String> {
    let describe = |item: &Value| {
        let room = item["room"].as_str().unwrap();
        match ["event", "gap", "trimmed"].into_iter().find(|kind| item.get(kind).is_some()) {
            Some("event") => format!("{room} {}", number(&item["event"]["seq"])),
            Some(kind) => format!("{room} {kind} {}", number(&item[kind]["first"])),
            None => format!("{room} deleted {}", item["deleted"]),
        }
    };
    page["items"].as_array().unwrap().iter().map(describe).collect()
}

fn recreate(harness: &mut Harness, owner: &mut User) {
    owner.ok(harness, "room_delete", json!({"room": "team"}));
    owner.ok(harness, "room_create", json!({"room": "team"}));
}

#[test]
fn h51_a_deletion_in_the_middle_of_a_pass_precedes_the_next_room_of_that_name() {
    let harness = &mut harness_with(Limits { room_messages: 3, ..Limits::tiny() });
    let (mut ada, mut consumer) = (team(harness).0, Consumer::new(harness));
    ada.send_many(harness, "team", "old", 2);
    assert_eq!(consumer.page(harness, 1), (vec!["team 1".into()], true));
    recreate(harness, &mut ada);
    ada.send_many(harness, "team", "new", 3);
    restart_from_checkpoint(harness);
    assert_eq!(consumer.rest(harness), ["team deleted true", "team gap 2", "team 2", "team 3", "team 4"]);
    ada.send(harness, "team", "text");
    assert_eq!(consumer.rest(harness), ["team trimmed 3", "team 5"]);
    ada.send_many(harness, "team", "text", 4);
    assert_eq!(consumer.rest(harness), ["team gap 7", "team 7", "team 8", "team 9"]);
}

#[test]
fn h51_entries_that_expire_in_an_idle_room_are_trimmed_and_stay_removed() {
    let harness = &mut harness_with(Limits { room_age_s: 1, ..Limits::tiny() });
    let (mut ada, mut consumer) = (team(harness).0, Consumer::new(harness));
    assert_eq!(consumer.rest(harness), ["team 1"]);
    harness.pass_in_steps(300, Duration::from_millis(10));
    ada.ok(harness, "room_open", json!({"room": "other"}));
    assert_eq!(consumer.rest(harness), ["team trimmed 2"]);
    ada.ok(harness, "room_update", json!({"room": "team", "immutable": true}));
    assert_eq!(Consumer::new(harness).rest(harness), ["team gap 2", "team 2"]);
}

#[test]
fn a_shards_first_retention_rule_is_reported_without_a_further_write() {
    let harness = &mut harness_with(Limits { room_messages: 0, ..Limits::tiny() });
    let mut server = harness.user(0, "server");
    // Each command also cuts a few rooms, beginning with the first.
    for number in 0..8 {
        server.ok(harness, "room_open", json!({"room": format!("other-{number}")}));
    }
    team(harness).0.send_many(harness, "team", "text", 3);
    let mut consumer = Consumer::new(harness);
    consumer.rest(harness);

    let retain =
        Retain { tenant: TenantId(1), room: "team", user: "operator", messages: Some(1), age_s: None };
    harness.cluster.register();
    assert_eq!(harness.cluster.request(&[Command::Retain(retain)]).unwrap()[0].error, None);
    harness.pass(1_000);
    assert_eq!(consumer.rest(harness), ["team trimmed 4"]);
}

#[test]
fn h53_a_cursor_expires_when_a_deletion_after_it_has_left_the_list() {
    let harness = &mut harness_with(Limits { rooms: 2, ..Limits::tiny() });
    let mut ada = team(harness).0;
    let mut early = Consumer::from_now(harness);
    recreate(harness, &mut ada);
    let mut late = Consumer::from_now(harness);
    (0..2).for_each(|_| recreate(harness, &mut ada));
    assert_eq!(capacity::grow(harness, Capacity { rooms: 3, ..Capacity::default() }), None);
    recreate(harness, &mut ada);
    restart_from_checkpoint(harness);
    assert_eq!(early.error(harness), "cursor_expired");
    assert_eq!(late.rest(harness), [&["team deleted true"; 3][..], &["team 1"]].concat());
}

#[test]
fn h51_a_pass_finds_the_changed_rooms_among_many_and_continues_over_many_blocks() {
    let harness = &mut harness_with(Limits { rooms: 200, ..Limits::tiny() });
    let (mut ada, mut consumer) = (harness.user(0, "ada"), Consumer::from_now(harness));
    let rooms = Vec::from_iter((0..200).map(|number| format!("r{number}")));
    for room in &rooms {
        ada.ok(harness, "room_open", json!({"room": room}));
        ada.send(harness, room, &"x".repeat(900));
    }
    restart_from_checkpoint(harness);
    assert_eq!(consumer.rest(harness), Vec::from_iter(rooms.iter().map(|room| format!("{room} 1"))));
    for room in ["r192", "r63"] {
        ada.send(harness, room, "text");
    }
    assert_eq!(consumer.rest(harness), ["r63 2", "r192 2"]);
}

#[test]
fn a_wait_ends_with_the_first_item_of_its_prefix_or_else_on_time() {
    let harness = &mut harness();
    let (mut ada, consumer) = (team(harness).0, Consumer::from_now(harness));
    for (id, prefix) in [(1, "te"), (2, "none")] {
        let command =
            json!({"id": id, "changes": {"after": consumer.cursor, "prefix": prefix, "wait_ms": 1_500}});
        harness.send(1, consumer.server.connection, &command.to_string());
    }
    let pages = |harness: &mut Harness, millis| {
        harness.pass(millis);
        let frames = harness.frames(consumer.server.connection).into_iter();
        Vec::from_iter(
            frames.map(|frame| described(&serde_json::from_str::<Value>(&frame).unwrap()["changes"])),
        )
    };
    assert!(pages(harness, 300).is_empty());
    ada.send(harness, "team", "text");
    assert_eq!(pages(harness, 5), [["team 2"]]);
    assert!(pages(harness, 1_100).is_empty());
    assert_eq!(pages(harness, 100), [[""; 0]]);
}

#[test]
fn h56_only_a_server_token_reads_and_bad_members_are_named() {
    let harness = &mut harness();
    assert_eq!(harness.user(0, "ada").error(harness, "changes", json!({})), "forbidden");
    let Consumer { mut server, cursor } = Consumer::from_now(harness);
    for (member, value) in [
        ("after", &cursor.as_str().unwrap()[4..]),
        ("after", ""),
        ("prefix", "team.*"),
        ("room", "team"),
        ("cursor", "now"),
    ] {
        let error = server.call(harness, "changes", json!({member: value})).unwrap_err();
        assert!(error["message"].as_str().unwrap().starts_with(&format!("`{member}`")), "{error}");
    }
}

#[test]
fn the_stream_begins_with_release_3_and_has_the_earlier_entries() {
    let harness = &mut harness_of_release(2);
    harness.pass(3_000);
    let (mut ada, mut consumer) = (harness.user(0, "ada"), Consumer::new(harness));
    ada.ok(harness, "room_open", json!({"room": "old"}));
    ada.send(harness, "old", "text");
    assert_eq!(consumer.error(harness), "upgrade_pending");
    upgrade(harness);
    harness.pass(1_500);
    assert_eq!(consumer.rest(harness), ["old 1"]);
}
