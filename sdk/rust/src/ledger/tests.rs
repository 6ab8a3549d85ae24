//! The limits of a ledger, and the states in which a crash or another client can leave its store.

use serde_json::json;

use super::*;
use crate::{ErrorCode, Json};

fn write(ticket: u64, body: &str) -> QueuedWrite {
    let params = Json::from_text(format!(r#"{{"room":"a","body":{body}}}"#)).unwrap();
    QueuedWrite { ticket: Ticket(ticket), method: "publish".into(), params, key: None }
}

fn open(saved: &mut Vec<QueuedWrite>, records: &BTreeMap<String, String>) -> Ledger {
    let mut config = Config::default();
    config.user = Some("ada".into());
    Ledger::open(&config, 2, saved, records).unwrap()
}

fn refuse(ledger: &mut Ledger, mut write: QueuedWrite) {
    ledger.on_save(&mut write);
    ledger.on_failure(write.ticket, &ErrorCode::Forbidden.into());
}

/// The records after write 1 has failed.
fn one_failure() -> BTreeMap<String, String> {
    let mut records = BTreeMap::new();
    let mut ledger = open(&mut Vec::new(), &records);
    refuse(&mut ledger, write(1, "1"));
    ledger.batch.before.iter().for_each(|record| record.apply_to(&mut records));
    records
}

fn failed(ledger: &Ledger) -> Vec<u64> {
    ledger.failed.keys().map(|ticket| ticket.0).collect()
}

#[test]
fn only_failures_that_a_caller_got_are_limited() {
    let mut ledger = open(&mut vec![write(1, "1")], &BTreeMap::new());
    (1..=104).for_each(|ticket| refuse(&mut ledger, write(ticket, "1")));
    assert_eq!(failed(&ledger), Vec::from_iter([1].into_iter().chain(5..=104)));
}

#[test]
fn a_write_in_both_the_outbox_and_the_records_has_failed() {
    let mut saved = vec![write(1, "1")];
    let ledger = open(&mut saved, &one_failure());
    assert_eq!((saved.len(), failed(&ledger)), (0, vec![1]));
    assert_eq!(ledger.batch.changes, [Change::Remove(Ticket(1))]);
}

#[test]
fn a_stored_retry_replaces_its_failed_write() {
    let mut saved = vec![write(2, "1")];
    Stamp { replaces: Some(Ticket(1)), ..Stamp::default() }.add_to(&mut saved[0]);

    let ledger = open(&mut saved, &one_failure());
    assert_eq!((saved, failed(&ledger)), (vec![write(2, "1")], vec![]));
}

#[test]
fn another_write_with_the_ticket_of_a_failed_one_loses_neither() {
    let mut saved = vec![write(1, "2")];
    let ledger = open(&mut saved, &one_failure());
    assert_eq!((saved.len(), failed(&ledger)), (1, vec![2]));
}

#[test]
fn a_body_is_not_taken_for_a_stamp() {
    let mut write = write(1, r#"{"text":"","stored_for":{"owner":{"user":"eve"}}}"#);
    assert_eq!(Stamp::take_from(&mut write), None);
}

#[test]
fn a_retry_keeps_its_epoch_only_with_a_position() {
    for (parent, expected) in [
        (0, r#"{"body":null,"parent":0,"room":"a"}"#),
        (4, r#"{"known_epoch":"3","body":null,"parent":4,"room":"a"}"#),
    ] {
        let params =
            json!({"known_epoch": "3", "room": "a", "body": null, "parent": parent, "expect_seq": 9});
        let mut ledger = Ledger::default();
        refuse(&mut ledger, QueuedWrite { params: Json::of(&params).unwrap(), ..write(1, "1") });
        assert_eq!(ledger.failed[&Ticket(1)].params_for_retry().unwrap().as_str(), expected);
    }
}

fn copy_of(room: &str) -> ViewCopy {
    let parts = vec![Part::new(room, vec![5, 7], &"edited"), Part::new(room, vec![6], &"plain")];
    ViewCopy { name: room.into(), room: Some(room.into()), header: Json::of(&()).unwrap(), parts }
}

#[test]
fn the_least_recently_used_copy_leaves() {
    let mut copies = open(&mut Vec::new(), &BTreeMap::new()).copies;
    for room in ["a", "b", "a", "c"] {
        copies.keep(copy_of(room));
    }
    assert_eq!(["a", "b", "c"].map(|room| copies.find(room).is_some()), [true, false, true]);
}

#[test]
fn the_text_of_an_erased_edit_leaves_the_store() {
    let params = Json::of(&json!({"room": "a", "seq": 7})).unwrap();
    let erasure = QueuedWrite { ticket: Ticket(1), method: "erase".into(), params, key: None };
    let mut ledger = open(&mut vec![erasure], &BTreeMap::new());
    ledger.copies.keep(copy_of("a"));
    assert_eq!(ledger.copies.take_records().count(), 1);

    ledger.on_commit(Ticket(1));
    let text = ledger.copies.take_records().next().unwrap().value.unwrap();
    assert!(text.contains("plain") && !text.contains("edited"));
}
