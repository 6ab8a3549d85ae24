//! Removals and revocations of devices, across restores and with limited tokens.

use data_encoding::BASE64;
use serde_json::json;
use tigerchat_e2ee::{Cause, Command, Event, Options};
use tigerchat_e2ee_scenarios::ModelCrypto;
use tigerchat_e2ee_scenarios::bed::refusal;

use crate::bed::{ADA, BOB, Bed, ROOM, team};

pub(crate) type Model = Bed<ModelCrypto>;

const PHONE: usize = 2;
/// The first byte of a handshake with a revocation.
const REVOKE: u8 = 4;

/// bob's phone is in the group, and offline.
fn lose_phone(bed: &mut Model) {
    assert_eq!(bed.add_sibling(BOB), PHONE);
    bed.send(ADA, ROOM, "before");
    bed.stop(PHONE);
}

fn with_lost_phone() -> Model {
    let mut bed = team(ModelCrypto::new(1));
    lose_phone(&mut bed);
    bed
}

fn revoke_phone(bed: &Model) -> Command {
    Command::Revoke(bed.apps[PHONE].id.clone())
}

fn remove_phone(bed: &mut Model) {
    bed.backend("device_remove", json!({"user": "bob", "device": bed.apps[PHONE].id}));
}

pub(crate) fn is_listed(bed: &Model, app: usize) -> bool {
    bed.server.devices[&bed.apps[app].user].contains_key(&bed.apps[app].id)
}

/// The name of the error with which a device has stopped.
pub(crate) fn end_of(bed: &Model, app: usize) -> Option<&str> {
    bed.apps[app].events.iter().find_map(|it| match it {
        Event::Stopped { error } => Some(&*error.name),
        _ => None,
    })
}

fn has_revocation(bed: &mut Model) -> bool {
    let mut handshakes = bed.room(ROOM).entries.iter().filter_map(|it| it["body"]["data"].as_str());
    handshakes.any(|it| BASE64.decode(it.as_bytes()).unwrap()[0] == REVOKE)
}

/// bob's token has no right in any room.
fn limit_token(bed: &mut Model) {
    bed.intercept(|server, _, user, call| match call.method {
        "rooms" if user == "bob" => Ok(json!({"rooms": []})),
        _ if user == "bob" && call.params["room"].is_string() => Err(refusal("forbidden")),
        method => server.call(user, method, &call.params),
    });
}

#[track_caller]
fn assert_phone_stays_out(bed: &mut Model) {
    bed.start(PHONE);
    assert_eq!(end_of(bed, PHONE), Some("device_removed"));
    assert!(!is_listed(bed, PHONE));
}

#[test]
fn a_removal_from_before_the_backup_holds_without_any_other_device() {
    let mut bed = with_lost_phone();
    bed.stop(BOB);
    remove_phone(&mut bed);
    bed.restore(&bed.server.clone());
    assert_phone_stays_out(&mut bed);
}

#[test]
fn a_device_repeats_a_backends_removal_that_a_restore_has_lost() {
    let mut bed = with_lost_phone();
    let backup = bed.server.clone();
    remove_phone(&mut bed);
    bed.start(BOB);

    bed.restore(&backup);
    assert_phone_stays_out(&mut bed);
}

#[test]
fn a_revocation_is_sent_again_after_a_restore() {
    let mut bed = with_lost_phone();
    let backup = bed.server.clone();
    bed.run(BOB, revoke_phone(&bed)).unwrap();

    bed.restore(&backup);
    assert!(has_revocation(&mut bed));
    assert_phone_stays_out(&mut bed);
}

#[test]
fn of_the_devices_that_a_backup_lacks_only_the_revoked_stays_out() {
    let mut bed = team(ModelCrypto::new(1));
    let backup = bed.server.clone();
    lose_phone(&mut bed);
    let tablet = bed.add_sibling(BOB);
    bed.stop(tablet);
    bed.run(BOB, revoke_phone(&bed)).unwrap();

    bed.restore(&backup);
    bed.restore(&backup);
    bed.stop(BOB);
    assert_phone_stays_out(&mut bed);
    bed.start(tablet);
    bed.start(BOB);
    assert!(is_listed(&bed, tablet));
}

#[test]
fn a_new_identity_removes_the_old_one_again_after_a_restore() {
    let mut bed = with_lost_phone();
    let backup = bed.server.clone();
    bed.stop(BOB);
    remove_phone(&mut bed);
    let mut options = Options::default();
    options.new_identity = true;
    let next = bed.add_with("bob", options);

    bed.restore(&backup);
    assert_eq!(Vec::from_iter(bed.server.devices["bob"].keys()), [&bed.apps[next].id]);
    assert_phone_stays_out(&mut bed);
}

#[test]
fn a_server_that_brings_back_a_revoked_device_gets_it_no_message() {
    let mut bed = team(ModelCrypto::new(1));
    bed.add_sibling(BOB);
    bed.stop(PHONE);
    let backup = bed.server.clone();
    bed.run(BOB, revoke_phone(&bed)).unwrap();
    bed.stop(BOB);

    bed.restore(&backup);
    bed.start(PHONE);
    bed.send(ADA, ROOM, "after");
    assert!(is_listed(&bed, PHONE));
    assert!(bed.read(PHONE, ROOM).is_empty());
}

#[test]
fn a_revocation_that_a_room_refuses_fails_and_stays_due() {
    let mut bed = with_lost_phone();
    limit_token(&mut bed);
    bed.start(BOB);
    assert!(bed.run(BOB, revoke_phone(&bed)).unwrap_err().is(Cause::RevocationPending));
    assert!(!has_revocation(&mut bed));

    bed.stop_intercepting();
    bed.start(BOB);
    assert!(has_revocation(&mut bed));
}

#[test]
fn a_revocation_waits_for_the_senders_of_rooms_that_its_token_cannot_list() {
    let mut bed = with_lost_phone();
    limit_token(&mut bed);
    let settings = bed.add_sibling(BOB);
    bed.stop(BOB);
    let command = bed.begin(settings, revoke_phone(&bed));
    bed.pass(59_000);
    assert_eq!(bed.apps[settings].outcome(&command), None);
    bed.settle();
    bed.apps[settings].outcome(&command).unwrap().unwrap();

    bed.stop_intercepting();
    bed.start(settings);
    assert!(has_revocation(&mut bed));
}

#[test]
fn a_refused_removal_stops_no_device_and_stays_due() {
    let mut bed = with_lost_phone();
    bed.intercept(|server, _, user, call| match call.method {
        "device_remove" => Err(refusal("forbidden")),
        method => server.call(user, method, &call.params),
    });
    assert!(bed.run(BOB, revoke_phone(&bed)).unwrap_err().is(Cause::RevocationPending));
    assert!(has_revocation(&mut bed));
    bed.start(BOB);
    bed.send(BOB, ROOM, "after");

    bed.stop_intercepting();
    bed.start(BOB);
    assert!(!is_listed(&bed, PHONE));
}

#[test]
fn a_logout_revokes_the_device_and_empties_its_store() {
    let mut bed = with_lost_phone();
    bed.start(PHONE);
    bed.run(PHONE, revoke_phone(&bed)).unwrap();

    assert!(has_revocation(&mut bed) && !is_listed(&bed, PHONE));
    assert!(bed.apps[PHONE].store.records.is_empty() && bed.read(PHONE, ROOM).is_empty());
}

#[test]
fn a_device_that_a_backend_has_removed_can_still_be_revoked() {
    let mut bed = with_lost_phone();
    remove_phone(&mut bed);
    bed.run(BOB, revoke_phone(&bed)).unwrap();
    bed.start(PHONE);
    assert!(bed.apps[PHONE].store.records.is_empty());

    assert!(bed.run(BOB, Command::Revoke("0".repeat(32))).unwrap_err().is(Cause::DeviceUnknown));
}
