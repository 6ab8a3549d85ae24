//! Queued drafts that meet another cluster at the same address.

use serde_json::{Value, json};
use tigerchat_e2ee_core::{Cause, Command, Draft, Failure};
use tigerchat_e2ee_scenarios::ModelCrypto;
use tigerchat_e2ee_scenarios::bed::Server;

use crate::bed::{ADA, BOB, Bed, ROOM, team};

/// bob's device stores a draft, and stops before it can send it. Returns the id of the command.
fn queue(bed: &mut Bed<ModelCrypto>, room: &str) -> String {
    queue_draft(bed, draft(room))
}

fn draft(room: &str) -> Draft {
    Draft { room: room.into(), body: Some(json!("secret").to_string()), ..Draft::default() }
}

fn queue_draft(bed: &mut Bed<ModelCrypto>, draft: Draft) -> String {
    bed.intercept(|_, _, _, _| Err(json!(Failure::from(Cause::Unanswered))));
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

/// A restore loses bob's message, whose sequence goes to a message from his other device. That message is dated
/// before the lost one if the restored cluster's clock is behind.
fn assert_lost_parent_is_refused(is_edit: bool, is_clock_behind: bool) {
    let mut bed = team_with_group();
    let sibling = bed.add_sibling(BOB);
    bed.send(sibling, ROOM, "joined");
    bed.stop(sibling);
    bed.stop(ADA);
    let backup = bed.server.clone();
    let backup_time = bed.now;

    bed.now += 3_600_000;
    let parent = (0..10).map(|_| bed.send(BOB, ROOM, "lost")).max().unwrap();
    let id = queue_draft(&mut bed, Draft { parent, is_edit, ..draft(ROOM) });

    if is_clock_behind {
        bed.now = backup_time;
        bed.server = backup.clone();
    }
    bed.restore(&backup);
    bed.start(sibling);
    while bed.send(sibling, ROOM, "innocent") < parent {}
    let texts = bed.read(sibling, ROOM);

    assert!(resume(&mut bed, &id).unwrap_err().is(Cause::PositionRetracted));
    assert_eq!(bed.read(sibling, ROOM), texts);
}

#[test]
fn an_edit_or_a_reply_does_not_reach_the_message_that_replaces_its_lost_parent() {
    assert_lost_parent_is_refused(true, false);
    assert_lost_parent_is_refused(false, false);
}

#[test]
fn an_edit_does_not_reach_a_replacement_that_is_dated_before_its_lost_parent() {
    assert_lost_parent_is_refused(true, true);
}

#[test]
fn an_edit_is_sent_if_its_message_has_survived_the_loss_of_later_entries() {
    let mut bed = team_with_group();
    let parent = bed.send(BOB, ROOM, "kept");
    let backup = bed.server.clone();
    bed.send(BOB, ROOM, "lost");
    let id = queue_draft(&mut bed, Draft { parent, is_edit: true, ..draft(ROOM) });
    bed.restore(&backup);

    resume(&mut bed, &id).unwrap();
    assert_eq!(bed.read(ADA, ROOM), ["hello", "kept", "secret"]);
}
