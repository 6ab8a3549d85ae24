//! Queued drafts that meet another cluster at the same address.

use serde_json::{Value, json};
use tigerchat_e2ee_core::{Cause, Command, Draft, Failure};
use tigerchat_e2ee_scenarios::ModelCrypto;
use tigerchat_e2ee_scenarios::bed::Server;

use crate::bed::{ADA, BOB, Bed, ROOM, team};

/// bob's device stores a draft, and stops before it can send it. Returns the id of the command.
fn queue(bed: &mut Bed<ModelCrypto>, room: &str) -> String {
    bed.intercept(|_, _, _, _| Err(json!(Failure::from(Cause::Unanswered))));
    let draft = Draft { room: room.into(), body: Some(json!("secret").to_string()), ..Draft::default() };
    let id = bed.begin(BOB, Command::Send(draft));
    bed.pass(100);
    bed.stop(BOB);
    bed.stop_intercepting();
    id
}

fn resume(bed: &mut Bed<ModelCrypto>, id: &str) -> Result<Value, Failure> {
    bed.start(BOB);
    bed.apps[BOB].outcome(id).expect("the draft has ended")
}

/// Replaces the cluster with one that has no device, and a room with the epoch of [`ROOM`].
fn replace_cluster(bed: &mut Bed<ModelCrypto>, room: &str, members: &[&str]) {
    let epoch = bed.room(ROOM).epoch;
    bed.stop(ADA);
    bed.restore(&Server::default());
    bed.create_room(room, members);
    bed.room(room).epoch = epoch;
}

fn team_with_group() -> Bed<ModelCrypto> {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(BOB, ROOM, "hello");
    bed
}

#[test]
fn another_deployment_gets_a_draft_only_when_the_application_sends_it_again() {
    for room in [ROOM, "never-read"] {
        let mut bed = team_with_group();
        let id = queue(&mut bed, room);
        replace_cluster(&mut bed, room, &["ada", "bob"]);
        let namesake = bed.add("ada");

        assert!(resume(&mut bed, &id).unwrap_err().is(Cause::RoomUnproven));
        assert!(bed.read(namesake, room).is_empty());

        bed.send(BOB, room, "again");
        assert_eq!(bed.read(namesake, room), ["again"]);
    }
}

#[test]
fn a_cluster_that_lacks_the_device_gets_a_draft_for_the_same_identities() {
    let mut bed = team_with_group();
    let id = queue(&mut bed, ROOM);
    replace_cluster(&mut bed, ROOM, &["ada", "bob"]);
    bed.start(ADA);

    resume(&mut bed, &id).unwrap();
    assert_eq!(bed.read(ADA, ROOM), ["secret"]);
}

#[test]
fn a_draft_is_not_sent_where_a_stranger_without_a_device_could_ask_for_it() {
    let mut bed = team_with_group();
    let id = queue(&mut bed, ROOM);
    replace_cluster(&mut bed, ROOM, &["ada", "bob", "cy"]);
    bed.start(ADA);

    assert!(resume(&mut bed, &id).unwrap_err().is(Cause::RoomUnproven));
}

#[test]
fn a_restore_that_has_the_device_gets_a_draft_whoever_the_members_are() {
    let mut bed = team_with_group();
    let backup = bed.server.clone();
    let id = queue(&mut bed, ROOM);
    bed.restore(&backup);
    bed.backend("member_set", json!({"room": ROOM, "user": "cy", "role": "member"}));

    assert_eq!(resume(&mut bed, &id).unwrap()["left_out"], json!(["cy"]));
}
