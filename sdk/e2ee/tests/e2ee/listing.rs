//! The start of a device with many rooms, and with a shard that is down.

use data_encoding::BASE64;
use serde_json::json;
use tigerchat_e2ee::{Cause, Command, Failure, Input};
use tigerchat_e2ee_core::envelope::REVOKE;
use tigerchat_e2ee_scenarios::ModelCrypto;

use crate::bed::{ADA, BOB, Bed, ROOM, team};

const FAR_ROOM: &str = "far";

fn two_rooms() -> Bed<ModelCrypto> {
    let mut bed = team(ModelCrypto::new(1));
    bed.create_room(FAR_ROOM, &["ada", "bob"]);
    bed.send(ADA, ROOM, "one");
    bed.send(ADA, FAR_ROOM, "one");
    bed
}

fn stop_far_shard(bed: &mut Bed<ModelCrypto>) {
    bed.intercept(|server, _, user, call| {
        if call.params["room"] == FAR_ROOM {
            return Err(json!(Failure::from(Cause::Unanswered)));
        }

        let mut reply = server.call(user, call.method, &call.params)?;
        if call.method == "rooms" {
            reply["rooms"].as_array_mut().unwrap().retain(|it| it["room"] != FAR_ROOM);
            reply["partial"] = true.into();
        }
        Ok(reply)
    });
}

#[test]
fn a_start_with_a_thousand_unchanged_rooms_takes_fewer_than_twenty_calls() {
    let mut bed = Bed::new(ModelCrypto::new(1));
    let ada = bed.add("ada");
    for number in 0..1_000 {
        let params = json!({"room": format!("room{number}"), "encrypted": true});
        bed.server.call("ada", "room_create", &params).unwrap();
    }
    bed.settle();

    bed.apps[ada].calls.clear();
    bed.start(ada);
    assert_eq!(bed.run(ada, Command::Describe).unwrap()["rooms"].as_array().unwrap().len(), 1_000);
    let methods = Vec::from_iter(bed.apps[ada].calls.iter().map(|it| it.method));
    println!("{} calls", methods.len());
    assert!(methods.len() < 20, "{methods:?}");
}

#[test]
fn retention_reaches_an_unchanged_room_within_an_hour_and_from_then_on_at_each_start() {
    let mut bed = two_rooms();
    let second = bed.send(ADA, ROOM, "two");
    bed.room(ROOM).first = second;
    bed.start(BOB);
    bed.pass(3_600_000);
    assert_eq!(bed.read(BOB, ROOM), ["two"]);

    bed.room(ROOM).first = second + 1;
    bed.start(BOB);
    assert!(bed.read(BOB, ROOM).is_empty());
}

#[test]
fn a_new_device_serves_the_rooms_that_it_reaches_and_joins_the_others_later() {
    let mut bed = two_rooms();
    stop_far_shard(&mut bed);
    let phone = bed.add_sibling(BOB);
    let ready = bed.begin(phone, Command::Ready);
    assert_eq!(bed.run(phone, Command::Describe).unwrap()["outstanding"], true);
    bed.send(ADA, ROOM, "near");
    assert_eq!(bed.read(phone, ROOM).last().unwrap(), "near");
    assert!(bed.apps[phone].outcome(&ready).is_none());

    bed.stop_intercepting();
    bed.settle();
    assert_eq!(bed.apps[phone].outcome(&ready).unwrap().unwrap()["outstanding"], false);
    assert!(bed.apps[phone].calls.iter().any(|it| it.method == "handshake" && it.params["room"] == FAR_ROOM));
}

#[test]
fn a_revocation_reports_a_shard_that_is_down_and_stays_due() {
    let mut bed = two_rooms();
    let phone = bed.add_sibling(BOB);
    bed.stop(phone);
    let near_head = bed.room(ROOM).head();
    let far_head = bed.room(FAR_ROOM).head();
    stop_far_shard(&mut bed);
    let error = bed.run(BOB, Command::Revoke(bed.apps[phone].id.clone())).unwrap_err();
    assert!(error.is(Cause::RoomsOutstanding), "{error}");
    assert_eq!(bed.room(ROOM).head(), near_head + 1);

    bed.stop_intercepting();
    bed.start(BOB);
    assert_eq!(bed.room(FAR_ROOM).head(), far_head + 1);
}

#[test]
fn a_revocation_stays_due_in_a_store_that_is_locked_meanwhile() {
    let mut bed = two_rooms();
    let phone = bed.add_sibling(BOB);
    bed.stop(phone);
    stop_far_shard(&mut bed);
    bed.run(BOB, Command::Revoke(bed.apps[phone].id.clone())).unwrap_err();
    bed.backend("device_remove", json!({"user": "bob", "device": bed.apps[BOB].id}));
    bed.start(BOB);

    bed.stop_intercepting();
    bed.apps[BOB].options.unlock = true;
    bed.start(BOB);
    let mut handshakes = bed.room(FAR_ROOM).entries.iter().filter_map(|it| it["body"]["data"].as_str());
    assert!(handshakes.any(|it| BASE64.decode(it.as_bytes()).unwrap()[0] == REVOKE));
}

#[test]
fn rooms_are_read_while_the_shard_with_the_devices_is_down() {
    let mut bed = two_rooms();
    bed.stop(BOB);
    bed.send(ADA, ROOM, "two");
    bed.intercept(|server, _, user, call| match call.method {
        "devices" | "status" => Err(json!(Failure::from(Cause::Unanswered))),
        method => server.call(user, method, &call.params),
    });

    bed.open(BOB).unwrap();
    bed.apps[BOB].inputs.push(Input::Cluster(bed.server.cluster()));
    assert_eq!(bed.run(BOB, Command::Describe).unwrap()["outstanding"], true);
    bed.run(BOB, Command::Sync(ROOM.into(), None)).unwrap();
    assert_eq!(bed.read(BOB, ROOM), ["one", "two"]);
}
