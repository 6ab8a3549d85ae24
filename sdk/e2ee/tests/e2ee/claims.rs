//! A dishonest server against the claims of `docs/clients/threat-model.md`, with OpenMLS.

use data_encoding::{BASE64, HEXLOWER};
use serde_json::{Value, json};
use tigerchat_e2ee::{Cause, Event, Unreadable};
use tigerchat_e2ee_core::envelope::{EDIT, JOIN, PART_BYTES, Payload};
use tigerchat_e2ee_scenarios::number;

use crate::authors::{add_impostor, answer, draft};
use crate::bed::{ADA, BOB, Bed, OpenMls, ROOM, team};

const SECRET: &str = "the okapi is loose";

/// Whether any string has the secret, as it is or in base64.
fn reveals(value: &Value) -> bool {
    match value {
        Value::String(text) => {
            let decoded = BASE64.decode(text.as_bytes()).unwrap_or_default();
            text.contains(SECRET) || String::from_utf8_lossy(&decoded).contains(SECRET)
        }
        Value::Array(items) => items.iter().any(reveals),
        Value::Object(fields) => fields.values().any(reveals),
        _ => false,
    }
}

fn has_leaked(bed: &Bed) -> bool {
    bed.apps.iter().flat_map(|it| &it.calls).any(|it| reveals(&it.params))
}

/// Adds any entry to the log, and returns its sequence.
fn append(bed: &mut Bed, mut entry: Value) -> u64 {
    let seq = bed.room(ROOM).head() + 1;
    bed.server.time += 1;
    entry["seq"] = seq.to_string().into();
    entry["time"] = bed.server.time.to_string().into();
    entry["epoch"] = bed.room(ROOM).epoch.to_string().into();
    bed.room(ROOM).entries.push(entry);
    seq
}

fn append_fence(bed: &mut Bed, author: &str, data: &[u8]) {
    let params =
        json!({"room": ROOM, "basis": bed.room(ROOM).basis(), "fence": true, "data": BASE64.encode(data)});
    bed.server.call(author, "handshake", &params).unwrap();
}

/// The server lets this application read all of the room, and lets nobody else know.
fn serve_everything(bed: &mut Bed, accomplice: usize) {
    bed.intercept(move |server, app, user, call| {
        let is_read = ["rooms", "room_info", "history"].contains(&call.method);
        server.call(if app == accomplice && is_read { "ada" } else { user }, call.method, &call.params)
    });
    bed.start(accomplice);
}

#[test]
fn a_server_that_substitutes_its_own_keys_reads_nothing() {
    let mut bed = team(OpenMls);
    let spy = bed.add("spy");
    let spy_id = bed.apps[spy].id.clone();
    let spy_device = bed.server.devices["spy"][&spy_id].clone();
    bed.stop(BOB);

    // It lists its device as bob's, and serves its packages for his real device too.
    let devices = bed.server.devices.get_mut("bob").unwrap();
    devices.values_mut().for_each(|it| it.packages = spy_device.packages.clone());
    devices.insert(spy_id, spy_device);
    let seq = bed.send(ADA, ROOM, SECRET);
    serve_everything(&mut bed, spy);

    let (read_until, _) = bed.apps[spy].device.as_ref().unwrap().position(ROOM).unwrap();
    assert!(read_until >= number(&bed.room(ROOM).entry(seq)["time"]));
    assert!(bed.read(spy, ROOM).is_empty());
    assert!(!has_leaked(&bed));
}

#[test]
fn a_reader_that_the_server_adds_is_reported_and_gets_nothing_without_approval() {
    let mut bed = team(OpenMls);
    bed.send(ADA, ROOM, "hello");
    let impostor = add_impostor(&mut bed);
    let spy = bed.add("spy");
    bed.backend("member_set", json!({"room": ROOM, "user": "spy"}));
    // With its own commit, the server puts both readers into bob's group.
    bed.send(impostor, ROOM, "bait");

    bed.apps[BOB].events.clear();
    bed.apps[BOB].options.approval = true;
    bed.start(BOB);
    let id = bed.begin(BOB, draft(SECRET));
    bed.settle();
    for user in ["ada", "spy"] {
        assert!(
            bed.apps[BOB]
                .events
                .iter()
                .any(|it| matches!(it, Event::Reader { reader, .. } if reader.user == user))
        );
    }

    answer(&mut bed, false);
    assert!(bed.apps[BOB].outcome(&id).unwrap().unwrap_err().is(Cause::NotApproved));
    assert_eq!([bed.read(impostor, ROOM), bed.read(spy, ROOM)], [["bait"]; 2]);
}

#[test]
fn a_forged_moved_or_replayed_body_is_invalid() {
    let mut bed = team(OpenMls);
    bed.create_room("other", &["ada", "bob"]);
    let genuine = bed.send(ADA, ROOM, "genuine");
    bed.stop(BOB);

    let changes = [
        ("author", json!("bob")),
        ("parent", json!(genuine)),
        ("kind", json!(EDIT)),
        ("body", json!({"text": "plain"})),
    ];
    let mut invalid = Vec::new();
    for (field, value) in changes {
        let seq = bed.send(ADA, ROOM, field);
        bed.room(ROOM).entry(seq)[field] = value;
        invalid.push(seq);
    }

    let elsewhere = bed.send(ADA, "other", "elsewhere");
    for entry in [bed.room("other").entry(elsewhere).clone(), bed.room(ROOM).entry(genuine).clone()] {
        invalid.push(append(&mut bed, entry));
    }

    bed.start(BOB);
    for seq in invalid {
        assert_eq!(bed.text(BOB, ROOM, seq).unwrap().unreadable, Some(Unreadable::Invalid), "{seq}");
    }
}

#[test]
fn a_replayed_welcome_does_not_let_its_messages_be_replayed() {
    let mut bed = team(OpenMls);
    // The private key of a last-resort package outlives its use.
    bed.server.devices.get_mut("bob").unwrap().values_mut().for_each(|it| it.packages.clear());
    let seq = bed.send(ADA, ROOM, "pay 100");
    bed.stop(ADA);

    let room = bed.room(ROOM);
    let message = room.entry(seq).clone();
    let fence = room.entry(number(&message["body"]["basis"]))["body"].clone();
    let data = BASE64.decode(fence["data"].as_str().unwrap().as_bytes()).unwrap();
    let payload =
        Payload { commit: vec![0], ..Payload::assemble(&data, number(&fence["basis"]), &|_| None).unwrap() };
    let parts = payload.split(room.basis(), PART_BYTES).unwrap();
    append_fence(&mut bed, "ada", &parts[0]);

    // A request in its name makes the device stale, so that it no longer expects the latest basis.
    let device = HEXLOWER.decode(bed.apps[BOB].id.as_bytes()).unwrap();
    append_fence(&mut bed, "bob", &[&[JOIN], &device[..]].concat());
    let replayed = append(&mut bed, message);

    bed.start(BOB);
    assert_eq!(bed.text(BOB, ROOM, replayed).unwrap().body, None);
    assert_eq!(bed.read(BOB, ROOM), ["pay 100"]);
}

#[test]
fn a_room_that_the_server_declares_plain_takes_and_shows_no_plain_text() {
    let mut bed = team(OpenMls);
    bed.send(ADA, ROOM, "genuine");
    bed.room(ROOM).is_encrypted = false;
    bed.server.call("ada", "publish", &json!({"room": ROOM, "body": "planted"})).unwrap();

    bed.start(BOB);
    assert!(bed.run(BOB, draft(SECRET)).unwrap_err().is(Cause::NotEncrypted));
    assert!(!bed.read(BOB, ROOM).contains(&"planted".into()));
    assert!(!has_leaked(&bed));
}

#[test]
fn a_member_who_gets_the_entire_log_reads_only_the_time_of_their_membership() {
    let mut bed = team(OpenMls);
    let cy = bed.add("cy");
    bed.stop(cy);
    bed.send(ADA, ROOM, "before");
    bed.backend("member_set", json!({"room": ROOM, "user": "cy"}));
    serve_everything(&mut bed, cy);
    bed.send(ADA, ROOM, "during");

    bed.backend("member_remove", json!({"room": ROOM, "user": "cy"}));
    let after = bed.send(ADA, ROOM, "after");
    bed.start(cy);
    assert_eq!(bed.read(cy, ROOM), ["during"]);
    assert_eq!(bed.text(cy, ROOM, after).unwrap().unreadable, Some(Unreadable::MissedKeys));
}
