//! The first backup, an archive of format 2, and the records of a locked store. The files are never edited.
//!
//! Each has bob's copies of the same two texts. `backup-1.json` has the room, the vault, the recovery key and those texts.

use data_encoding::BASE64;
use serde_json::{Value, json};
use tigerchat_e2ee::{ArchivePart, Cause, HistoryCommand, Options, Text};

use crate::bed::{Bed, OpenMls, ROOM};
use crate::client::open;
use crate::history::run;
use crate::server::Server;

const DAY_MS: u64 = 86_400_000;

fn file(name: &str) -> Vec<u8> {
    std::fs::read(format!("tests/golden/{name}")).unwrap()
}

fn backup() -> Value {
    serde_json::from_slice(&file("backup-1.json")).unwrap()
}

fn recovery_key() -> Option<String> {
    backup()["recovery_key"].as_str().map(String::from)
}

/// A day later, with the room and the vault but no device.
fn recorded_bed() -> Bed {
    let mut bed = Bed::new(OpenMls);
    for room in backup()["rooms"].as_array().unwrap() {
        bed.backend(
            "room_create",
            json!({"room": room["room"], "encrypted": room["encrypted"], "members": ["bob"]}),
        );
        bed.room(room["room"].as_str().unwrap()).entries.clone_from(room["entries"].as_array().unwrap());
    }

    bed.now += DAY_MS;
    bed.intercept(|server, _, user, call| match call.method {
        "whoami" => Ok(json!({"user": user, "tenant": 1})),
        method => server.call(user, method, &call.params),
    });
    bed
}

/// Returns a stopped application with the locked store.
fn add_locked(bed: &mut Bed) -> usize {
    let server = bed.server.clone();
    let bob = bed.add("bob");
    bed.stop(bob);
    bed.server = server;
    bed.apps[bob].store.records = serde_json::from_slice(&file("store-1-locked.json")).unwrap();
    bob
}

#[track_caller]
fn assert_has_texts(bed: &Bed, app: usize) {
    assert_eq!(bed.read(app, ROOM), ["one", "two"]);
    for text in serde_json::from_value::<Vec<Text>>(backup()["texts"].take()).unwrap() {
        assert_eq!(bed.text(app, ROOM, text.seq), Some(&text));
    }
}

#[test]
fn the_first_backup_is_restored() {
    let mut bed = recorded_bed();
    let mut options = Options::default();
    options.recovery_key = recovery_key();

    let bob = bed.add_with("bob", options);
    assert_has_texts(&bed, bob);
}

#[test]
fn the_first_locked_store_keeps_its_owner_and_its_hidden_texts() {
    let mut bed = recorded_bed();
    bed.server.rooms.retain(|name, _| name == ROOM);
    let bob = add_locked(&mut bed);
    bed.apps[bob].options.tenant = Some(2);
    assert!(bed.open(bob).unwrap_err().is(Cause::StoreOfOtherTenant));
    bed.apps[bob].options.tenant = Some(1);
    assert!(bed.open(bob).unwrap_err().is(Cause::LinkRequired));

    bed.apps[bob].options.unlock = true;
    bed.start(bob);
    assert_has_texts(&bed, bob);
    assert_eq!(run(&mut bed, bob, HistoryCommand::Status).unwrap()["backup"], "on");
}

#[test]
fn the_parts_of_the_second_archive_are_imported() {
    let mut bed = recorded_bed();
    let bob = bed.add("bob");
    let bytes = file("archive-2");
    let mut rest = bytes.strip_prefix(b"tigerchat archive 2\n").unwrap();
    let archive = rest.split_off(..16).unwrap().try_into().unwrap();

    for index in 0..2 {
        let length = u32::from_be_bytes(rest.split_off(..4).unwrap().try_into().unwrap());
        let data = BASE64.encode(rest.split_off(..length as usize).unwrap());
        let part = ArchivePart { archive, index, is_last: rest.is_empty() };
        run(&mut bed, bob, HistoryCommand::ImportPart(part, data, recovery_key())).unwrap();
    }
    assert_has_texts(&bed, bob);
}

#[tokio::test]
async fn the_host_reads_the_framing_of_the_second_archive() {
    let server = Server::start();
    let (_client, bob) = open(&server, "bob").await;
    assert_eq!(bob.import_archive(&file("archive-2"), recovery_key().as_deref()).await.unwrap(), 0);
}
