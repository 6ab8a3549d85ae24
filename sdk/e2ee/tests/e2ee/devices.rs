//! Devices that come and go: labels, use, eviction, new identities and full groups.

use data_encoding::BASE64;
use serde_json::{Value, json};
use tigerchat_e2ee::{Command, Event, Options};
use tigerchat_e2ee_core::crypto::Crypto as _;
use tigerchat_e2ee_core::identity::Credential;
use tigerchat_e2ee_scenarios::ModelCrypto;
use tigerchat_e2ee_scenarios::bed::refusal;

use crate::bed::{ADA, BOB, Bed, OpenMls, ROOM, team};
use crate::removals::{Model, end_of, is_listed};

const DAY: u64 = 86_400_000;

/// One of bob's devices, as his first describes it.
fn described(bed: &mut Model, app: usize) -> Value {
    let reply = bed.run(BOB, Command::Devices("bob".into())).unwrap();
    reply["devices"].as_array().unwrap().iter().find(|it| it["device"] == *bed.apps[app].id).unwrap().clone()
}

fn skip_days(bed: &mut Model, days: u64) {
    bed.now += days * DAY;
    bed.settle();
}

/// Registers certified devices that have no key packages, and returns their ids.
fn register(bed: &mut Model, user: &str, count: usize) -> Vec<String> {
    let secret = bed.suite.random();
    let one = |_| {
        let key = bed.suite.random();
        let credential = Credential::issue(&bed.suite, &secret, user, &key);
        let device = Credential::parse(&credential).unwrap().device();
        let certificate = BASE64.encode(credential.strip_suffix(user.as_bytes()).unwrap());
        let params = json!({"device": device, "version": 1, "certificate": certificate});
        bed.server.call(user, "device_set", &params).unwrap();
        device
    };
    (0..count).map(one).collect()
}

#[test]
fn only_the_users_devices_read_a_label_and_the_server_cannot_move_it() {
    let mut bed = Bed::new(OpenMls);
    bed.add("ada");
    let mut options = Options::default();
    options.label = Some("€".repeat(40));
    bed.add_with("bob", options);
    let laptop = bed.add_sibling(BOB);

    let devices = bed.server.devices.get_mut("bob").unwrap();
    let label = devices[&bed.apps[BOB].id].label.clone();
    devices.get_mut(&bed.apps[laptop].id).unwrap().label = label;

    for (app, expected) in [(laptop, vec!["€".repeat(33)]), (ADA, vec![])] {
        let reply = bed.run(app, Command::Devices("bob".into())).unwrap();
        let labels = reply["devices"].as_array().unwrap().iter().filter_map(|it| it["label"].as_str());
        assert_eq!(Vec::from_iter(labels), expected);
    }
}

#[test]
fn a_running_device_reports_its_use_daily() {
    let mut bed = team(ModelCrypto::new(1));
    let first = described(&mut bed, BOB)["used"].take();
    bed.start(BOB);
    assert_eq!(described(&mut bed, BOB)["used"], first);

    skip_days(&mut bed, 1);
    assert_ne!(described(&mut bed, BOB)["used"], first);
}

#[test]
fn a_new_device_is_an_event_and_stays_marked_until_it_is_acknowledged() {
    let mut bed = team(ModelCrypto::new(1));
    let phone = bed.add_sibling(BOB);
    let events =
        |app: usize| bed.apps[app].events.iter().filter(|it| matches!(it, Event::DeviceAdded { .. })).count();
    assert_eq!([ADA, BOB, phone].map(events), [0, 1, 0]);

    bed.start(BOB);
    assert_eq!(described(&mut bed, phone)["unacknowledged"], true);
    bed.run(BOB, Command::AcknowledgeDevice(bed.apps[phone].id.clone())).unwrap();
    assert_eq!(described(&mut bed, phone)["unacknowledged"], false);
}

#[test]
fn an_eleventh_device_replaces_only_one_that_is_unused() {
    let mut bed = team(ModelCrypto::new(1));
    let oldest = bed.add_sibling(BOB);
    bed.stop(oldest);
    register(&mut bed, "bob", 8);
    let eleventh = bed.add_sibling(BOB);
    assert_eq!(end_of(&bed, eleventh), Some("too_many_devices"));

    skip_days(&mut bed, 30);
    bed.start(eleventh);
    assert_eq!([BOB, oldest, eleventh].map(|it| is_listed(&bed, it)), [true, false, true]);
}

#[test]
fn a_link_evicts_a_device_too() {
    let mut bed = team(ModelCrypto::new(1));
    register(&mut bed, "bob", 9);
    let mut options = Options::default();
    options.link = true;
    let phone = bed.add_with("bob", options);
    let Some(Event::LinkCode { code }) = bed.apps[phone].events.pop() else { panic!("it shows no code") };
    assert_eq!(bed.run(BOB, Command::Link(code.clone())).unwrap_err().name, "too_many_devices");

    bed.apps[BOB].options.evict_after_days = Some(0);
    bed.start(BOB);
    bed.run(BOB, Command::Link(code)).unwrap();
    assert!(is_listed(&bed, BOB) && is_listed(&bed, phone));
}

#[test]
fn an_idle_device_leaves_the_group_unless_it_is_the_last_and_rejoins_on_its_return() {
    let mut bed = team(ModelCrypto::new(1));
    let tablet = bed.add_sibling(ADA);
    bed.send(ADA, ROOM, "before");
    bed.stop(tablet);
    bed.stop(BOB);
    skip_days(&mut bed, 91);
    bed.send(ADA, ROOM, "meanwhile");

    bed.stop(ADA);
    for (app, has_left) in [(BOB, false), (tablet, true)] {
        bed.start(app);
        assert_eq!(bed.apps[app].events.iter().any(|it| matches!(it, Event::Rejoining { .. })), has_left);
    }
    bed.start(ADA);
    bed.send(ADA, ROOM, "after");
    assert_eq!(bed.read(BOB, ROOM), ["before", "meanwhile", "after"]);
    assert_eq!(bed.read(tablet, ROOM).last().unwrap(), "after");
}

#[test]
fn one_device_too_many_leaves_out_the_least_recently_used_further_device() {
    let mut bed = team(ModelCrypto::new(1));
    bed.stop(BOB);
    skip_days(&mut bed, 1);
    let users = Vec::from_iter((0..100).map(|number| format!("user{number}")));
    let oldest = register(&mut bed, &users[0], 1).remove(0);
    skip_days(&mut bed, 1);
    register(&mut bed, &users[0], 8);
    users[1..].iter().for_each(|user| drop(register(&mut bed, user, 10)));

    bed.create_room("hall", &Vec::from_iter(users.iter().map(String::as_str).chain(["ada", "bob"])));
    bed.send(ADA, "hall", "hello");
    let claims = Vec::from_iter(bed.apps[ADA].calls.iter().filter(|it| it.method == "key_package_claim"));
    assert!(claims.len() >= 999 && claims.iter().all(|it| it.params["device"] != *oldest));

    bed.stop(ADA);
    bed.start(BOB);
    assert_eq!(bed.read(BOB, "hall"), ["hello"]);
}

#[test]
fn after_the_last_logout_no_identity_is_made_unasked() {
    let mut bed = team(ModelCrypto::new(1));
    let key = bed.recovery_key(BOB);
    bed.run(BOB, Command::Revoke(bed.apps[BOB].id.clone())).unwrap();
    let next = bed.add("bob");
    assert_eq!(end_of(&bed, next), Some("link_required"));

    bed.apps[next].options.recovery_key = Some(key);
    bed.start(next);
    assert_eq!(bed.run(next, Command::Describe).unwrap()["recovery_key_is_new"], false);
}

#[test]
fn a_recovery_key_is_new_until_the_application_confirms_it() {
    let mut bed = team(ModelCrypto::new(1));
    for expected in [true, false] {
        bed.start(BOB);
        assert_eq!(bed.run(BOB, Command::Describe).unwrap()["recovery_key_is_new"], expected);
        bed.run(BOB, Command::ConfirmRecoveryKey).unwrap();
    }
}

#[test]
fn a_first_device_that_may_not_remove_itself_still_yields_to_an_earlier_one() {
    let mut bed = team(ModelCrypto::new(1));
    let mut is_first_list = true;
    bed.intercept(move |server, app, user, call| match call.method {
        "device_remove" => Err(refusal("forbidden")),
        "devices" if app > BOB && std::mem::take(&mut is_first_list) => Ok(json!({})),
        method => server.call(user, method, &call.params),
    });
    let twin = bed.add("bob");
    assert_eq!(end_of(&bed, twin), Some("link_required"));
    assert_eq!(described(&mut bed, twin)["identity"], Value::Null);

    bed.apps[twin].options.recovery_key = Some(bed.recovery_key(BOB));
    bed.start(twin);
    assert_eq!(described(&mut bed, twin)["identity"], described(&mut bed, BOB)["identity"]);
}

#[test]
fn a_last_resort_package_is_replaced_after_its_use() {
    let mut bed = team(ModelCrypto::new(1));
    let id = bed.apps[BOB].id.clone();
    let registered = bed.server.devices.get_mut("bob").unwrap().get_mut(&id).unwrap();
    registered.packages.clear();
    let used = registered.last_resort.clone();

    bed.send(ADA, ROOM, "hello");
    assert_eq!(bed.read(BOB, ROOM), ["hello"]);
    assert_ne!(bed.server.devices["bob"][&id].last_resort, used);
}
