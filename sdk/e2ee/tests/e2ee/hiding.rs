//! Texts that are hidden or locked, and their return. ada is stopped meanwhile, so that she cannot supply them again.

use serde_json::json;
use tigerchat_e2ee::{Cause, Command, Draft, Event, Failure};
use tigerchat_e2ee_scenarios::ModelCrypto;
use tigerchat_e2ee_scenarios::bed::{Server, refusal};

use crate::bed::{ADA, BOB, Bed, OpenMls, ROOM, team};

const DAY_MS: u64 = 86_400_000;

fn team_with_text() -> Bed<ModelCrypto> {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "precious");
    bed.stop(ADA);
    bed
}

fn change_bob(bed: &mut Bed<ModelCrypto>, method: &str) {
    bed.backend(method, json!({"room": ROOM, "user": "bob"}));
}

fn is_stored(bed: &Bed<ModelCrypto>, text: &str) -> bool {
    format!("{:?}", bed.apps[BOB].store).contains(text)
}

#[test]
fn a_member_who_returns_has_all_texts_but_the_erased_and_expired() {
    let mut bed = team_with_text();
    let kept = bed.send(BOB, ROOM, "kept");
    let erased = bed.send(BOB, ROOM, "regretted");
    change_bob(&mut bed, "member_remove");
    assert!(bed.read(BOB, ROOM).is_empty());

    bed.backend("erase", json!({"room": ROOM, "seq": erased}));
    bed.room(ROOM).first = kept;
    bed.start(BOB);
    change_bob(&mut bed, "member_set");
    assert_eq!(bed.read(BOB, ROOM), ["kept"]);
    assert!(!is_stored(&bed, "regretted") && !is_stored(&bed, "precious"));
}

#[test]
fn a_crash_at_any_step_of_hiding_or_returning_loses_nothing() {
    for steps in 1..8 {
        let mut bed = team_with_text();
        for (method, count) in [("member_remove", 0), ("member_set", 1)] {
            bed.server.call("backend", method, &json!({"room": ROOM, "user": "bob"})).unwrap();
            for _ in 0..steps {
                bed.step();
            }
            bed.start(BOB);
            assert_eq!(bed.read(BOB, ROOM).len(), count);
        }
    }
}

#[test]
fn texts_follow_their_entries_between_two_backups() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "common");
    let older = bed.server.clone();
    for text in ["a", "b", "c", "d"] {
        bed.send(ADA, ROOM, text);
    }
    let newer = bed.server.clone();
    bed.stop(ADA);

    bed.restore(&older);
    let seq = bed.send(BOB, ROOM, "meanwhile");
    assert!(seq <= newer.rooms[ROOM].head(), "it takes the sequence of a hidden text");
    assert_eq!(bed.read(BOB, ROOM), ["common", "meanwhile"]);
    let mistaken = bed.server.clone();

    bed.restore(&newer);
    assert_eq!(bed.read(BOB, ROOM), ["common", "a", "b", "c", "d"]);
    bed.restore(&mistaken);
    assert_eq!(bed.read(BOB, ROOM), ["common", "meanwhile"]);
}

#[test]
fn a_room_that_is_missing_or_deleted_is_hidden_until_a_restore() {
    let mut bed = team_with_text();
    let complete = bed.server.clone();
    let mut partial = complete.clone();
    partial.rooms.clear();
    bed.restore(&partial);
    assert!(bed.read(BOB, ROOM).is_empty());

    bed.restore(&complete);
    assert_eq!(bed.read(BOB, ROOM), ["precious"]);
    bed.backend("room_delete", json!({"room": ROOM}));
    assert!(bed.read(BOB, ROOM).is_empty());

    bed.restore(&complete);
    assert_eq!(bed.read(BOB, ROOM), ["precious"]);
}

#[test]
fn texts_arrive_and_expire_after_a_restore_between_a_rooms_description_and_its_first_page() {
    let mut bed = team_with_text();
    let kept = bed.send(BOB, ROOM, "kept");
    let backup = bed.server.clone();
    let mut options = bed.apps[BOB].options.clone();
    options.recovery_key = Some(bed.recovery_key(BOB));
    bed.stop(BOB);
    outgrow_and_expire(&mut bed);

    bed.intercept(|server, _, user, call| match call.method {
        "history" => Err(json!(Failure::from(Cause::Unanswered))),
        method => server.call(user, method, &call.params),
    });
    let phone = bed.add_with("bob", options);
    bed.stop(phone);
    bed.stop_intercepting();

    bed.restore(&backup);
    bed.start(phone);
    bed.start(BOB);
    assert_eq!(bed.read(phone, ROOM), ["precious", "kept"]);

    bed.room(ROOM).first = kept;
    bed.run(phone, Command::Sync(ROOM.into(), None)).unwrap();
    assert_eq!(bed.read(phone, ROOM), ["kept"]);
}

/// Gives the room a longer log than bob has read, of which only the last entry is kept.
fn outgrow_and_expire(bed: &mut Bed<ModelCrypto>) {
    for number in 0..20 {
        bed.backend("member_set", json!({"room": ROOM, "user": format!("user{number}")}));
    }
    bed.room(ROOM).first = bed.room(ROOM).head();
}

#[test]
fn the_retention_of_a_later_room_with_the_same_name_deletes_no_text() {
    let mut bed = team_with_text();
    let backup = bed.server.clone();
    bed.stop(BOB);
    bed.backend("room_delete", json!({"room": ROOM}));
    bed.create_room(ROOM, &["bob"]);
    outgrow_and_expire(&mut bed);
    bed.start(BOB);
    assert!(bed.read(BOB, ROOM).is_empty());

    bed.restore(&backup);
    assert_eq!(bed.read(BOB, ROOM), ["precious"]);
}

#[test]
fn foreign_data_at_the_same_address_deletes_no_text() {
    let mut bed = team_with_text();
    let own = bed.server.clone();
    bed.stop(BOB);
    bed.restore(&Server::default());
    bed.create_room(ROOM, &["bob"]);
    bed.room(ROOM).epoch = own.rooms[ROOM].epoch;
    outgrow_and_expire(&mut bed);

    // At the second visit, the foreign cluster has the device.
    let mut other = own;
    for expected in [&[][..], &["precious"], &[], &["precious"]] {
        bed.open(BOB).unwrap();
        bed.run(BOB, Command::Sync(ROOM.into(), None)).unwrap();
        assert_eq!(bed.read(BOB, ROOM), expected);
        std::mem::swap(&mut bed.server, &mut other);
    }
}

#[test]
fn an_erasure_reaches_an_edit_that_a_restore_has_hidden() {
    let mut bed = team_with_text();
    let parent = bed.send(BOB, ROOM, "first");
    let backup = bed.server.clone();
    let body = Some(json!("regretted").to_string());
    bed.run(BOB, Command::Send(Draft { room: ROOM.into(), body, parent, is_edit: true, ..Draft::default() }))
        .unwrap();
    bed.restore(&backup);
    assert!(is_stored(&bed, "regretted"));

    bed.backend("erase", json!({"room": ROOM, "seq": parent}));
    assert!(!is_stored(&bed, "regretted"));
}

#[test]
fn hidden_texts_last_for_thirty_days_of_use_however_far_the_clock_jumps() {
    let mut bed = team_with_text();
    change_bob(&mut bed, "member_remove");
    bed.now += 365 * DAY_MS;
    for _ in 0..30 {
        assert!(is_stored(&bed, "precious"));
        bed.now += DAY_MS;
        bed.settle();
    }
    assert!(!is_stored(&bed, "precious"));
}

#[test]
fn a_server_that_denies_the_member_or_the_device_destroys_no_text() {
    for denied in ["room_info", "devices"] {
        let mut bed = team_with_text();
        bed.intercept(move |server, _, user, call| match call.method {
            method if method != denied => server.call(user, method, &call.params),
            "devices" => Ok(json!({"users": [{"user": user, "devices": []}]})),
            _ => Err(refusal("banned")),
        });
        bed.start(BOB);
        bed.run(BOB, Command::Sync(ROOM.into(), None)).unwrap_err();
        assert!(bed.read(BOB, ROOM).is_empty());

        bed.stop_intercepting();
        bed.apps[BOB].options.unlock = true;
        bed.start(BOB);
        assert_eq!(bed.read(BOB, ROOM), ["precious"]);
    }
}

#[test]
fn a_removed_devices_store_is_locked_until_a_new_device_is_admitted() {
    let mut bed = team(OpenMls);
    let recovery_key = bed.recovery_key(BOB);
    let removed = bed.apps[BOB].id.clone();
    bed.send(ADA, ROOM, "one");
    bed.stop(ADA);
    bed.backend("device_remove", json!({"user": "bob", "device": removed}));
    bed.start(BOB);
    assert!(bed.run(BOB, Command::Describe).unwrap_err().is(Cause::DeviceRemoved));
    assert!(bed.open(BOB).unwrap_err().is(Cause::LinkRequired));

    bed.apps[BOB].options.unlock = true;
    bed.start(BOB);
    assert_ne!(bed.apps[BOB].id, removed);
    assert_eq!(bed.recovery_key(BOB), recovery_key);
    assert_eq!(bed.read(BOB, ROOM), ["one"]);

    bed.apps[BOB].options.unlock = false;
    bed.start(BOB);
    bed.start(ADA);
    bed.send(ADA, ROOM, "two");
    assert_eq!(bed.read(BOB, ROOM), ["one", "two"]);
}

#[test]
fn a_new_identity_elsewhere_locks_the_store_and_its_recovery_key_opens_it() {
    let mut bed = team_with_text();
    let mut options = bed.apps[BOB].options.clone();
    options.new_identity = true;
    bed.stop(BOB);
    let browser = bed.add_with("bob", options);
    bed.start(BOB);
    assert!(bed.read(BOB, ROOM).is_empty());

    bed.apps[BOB].options.unlock = true;
    bed.start(BOB);
    assert!(bed.run(BOB, Command::Describe).unwrap_err().is(Cause::RecoveryKeyInvalid));

    bed.apps[BOB].options.recovery_key = Some(bed.recovery_key(browser));
    bed.start(BOB);
    assert_eq!(bed.read(BOB, ROOM), ["precious"]);
}

#[test]
fn a_device_that_was_revoked_while_it_was_stopped_empties_its_store() {
    let mut bed = team_with_text();
    let laptop = bed.add_sibling(BOB);
    bed.stop(BOB);
    bed.run(laptop, Command::Revoke(bed.apps[BOB].id.clone())).unwrap();

    bed.start(BOB);
    assert!(bed.apps[BOB].store.records.is_empty() && bed.read(BOB, ROOM).is_empty());
}

#[test]
fn only_a_room_that_is_out_of_reach_can_be_forgotten() {
    let mut bed = team_with_text();
    assert!(bed.run(BOB, Command::Forget(ROOM.into())).unwrap_err().is(Cause::RoomInUse));

    change_bob(&mut bed, "member_remove");
    bed.run(BOB, Command::Forget(ROOM.into())).unwrap();
    assert!(bed.apps[BOB].events.iter().any(|it| matches!(it, Event::Unpinned { .. })));
    assert!(!is_stored(&bed, "precious"));

    bed.start(BOB);
    assert_eq!(bed.run(BOB, Command::Describe).unwrap()["rooms"], json!([]));
}
