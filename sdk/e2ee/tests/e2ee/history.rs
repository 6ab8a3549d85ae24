//! The backup, and history with a link. All other devices are stopped while a new one reads, so none can answer it.

use data_encoding::BASE64;
use serde_json::{Value, json};
use tigerchat_e2ee::{BODY_MAX, Cause, Command, Draft, Event, Failure, HistoryCommand, Options};
use tigerchat_e2ee_scenarios::bed::{BACKEND, refusal};
use tigerchat_e2ee_scenarios::{ModelCrypto, Suite, number};

use crate::bed::{ADA, BOB, Bed, OpenMls, ROOM, team};

const ENABLE: HistoryCommand = HistoryCommand::EnableBackup { accept_revoked: false };
const MINUTE: u64 = 60_000;
const DAY: u64 = 86_400_000;

pub(crate) fn run(bed: &mut Bed<impl Suite>, app: usize, command: HistoryCommand) -> Result<Value, Failure> {
    let id = bed.begin(app, Command::History(command));
    bed.pass(MINUTE);
    bed.apps[app].outcome(&id).expect("the command ends")
}

/// Lets all calls about a room go unanswered.
pub(crate) fn stop_shard_of(bed: &mut Bed<impl Suite>, room: &'static str) {
    bed.intercept(move |server, _, user, call| {
        if call.params["room"] == room {
            return Err(json!(Failure::from(Cause::Unanswered)));
        }
        server.call(user, call.method, &call.params)
    });
}

fn with_backup<S: Suite>(suite: S) -> Bed<S> {
    let mut bed = team(suite);
    run(&mut bed, BOB, ENABLE).unwrap();
    bed
}

/// Stops all devices, and returns the options of bob's next one.
fn lose_devices(bed: &mut Bed<impl Suite>) -> Options {
    let mut options = Options::default();
    options.recovery_key = Some(bed.recovery_key(BOB));
    (0..bed.apps.len()).for_each(|app| bed.stop(app));
    options
}

pub(crate) fn recover(bed: &mut Bed<impl Suite>) -> usize {
    let options = lose_devices(bed);
    bed.add_with("bob", options)
}

fn vault(bed: &Bed<impl Suite>) -> Option<String> {
    bed.server.rooms.keys().find(|it| it.starts_with("tigerchat.vault.")).cloned()
}

/// The vault's entries that have a piece.
pub(crate) fn pieces(bed: &Bed<impl Suite>) -> Vec<Value> {
    let entries = &bed.server.rooms[&vault(bed).unwrap()].entries;
    entries.iter().filter(|it| it["body"]["piece"].is_string()).cloned().collect()
}

/// Returns a stopped device of bob's, and its code.
pub(crate) fn show_code(bed: &mut Bed<impl Suite>) -> (usize, String) {
    let mut options = Options::default();
    options.link = true;
    let new = bed.add_with("bob", options);
    bed.stop(new);

    let code = bed.apps[new].events.iter().find_map(|it| match it {
        Event::LinkCode { code } => Some(code.clone()),
        _ => None,
    });
    (new, code.unwrap())
}

#[test]
fn the_recovery_key_restores_texts_of_any_size_from_before_and_after_the_backup_began() {
    let mut bed = team(OpenMls);
    let longest = "x".repeat(BODY_MAX - 2);
    bed.send(ADA, ROOM, &longest);
    bed.send(ADA, ROOM, &longest);
    run(&mut bed, BOB, ENABLE).unwrap();
    bed.send(BOB, ROOM, "later one");

    let new = recover(&mut bed);
    assert_eq!(bed.read(new, ROOM), [&longest, &longest, "later one"]);
    assert_eq!(bed.apps[new].store.texts, bed.apps[BOB].store.texts);
}

#[test]
fn nothing_is_uploaded_unless_the_application_asks() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "one");
    let (_, code) = show_code(&mut bed);
    run(&mut bed, BOB, HistoryCommand::LinkOnly(code)).unwrap();
    recover(&mut bed);

    assert_eq!(vault(&bed), None);
}

#[test]
fn a_link_brings_the_history_and_leaves_none_on_the_server() {
    let mut bed = team(OpenMls);
    bed.send(ADA, ROOM, "one");
    let (new, code) = show_code(&mut bed);
    bed.run(BOB, Command::Link(code)).unwrap();
    lose_devices(&mut bed);

    bed.start(new);
    assert_eq!(bed.read(new, ROOM), ["one"]);
    assert_eq!(vault(&bed), None);
}

#[test]
fn a_link_continues_after_a_restart_at_any_step() {
    for steps in 2..20 {
        let mut bed = team(ModelCrypto::new(1));
        bed.send(ADA, ROOM, "one");
        bed.stop(ADA);
        let (new, code) = show_code(&mut bed);
        bed.begin(BOB, Command::Link(code));
        for _ in 0..steps {
            bed.step();
        }
        bed.start(BOB);
        bed.stop(BOB);

        bed.start(new);
        assert_eq!(bed.read(new, ROOM), ["one"], "after {steps} steps");
    }
}

#[test]
fn a_flush_ends_if_the_linking_device_stops_during_the_transfer() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "one");
    bed.stop(ADA);
    let (new, code) = show_code(&mut bed);
    bed.begin(BOB, Command::Link(code));
    while vault(&bed).is_none() {
        assert!(bed.step());
    }
    bed.stop(BOB);

    bed.start(new);
    assert_eq!(run(&mut bed, new, HistoryCommand::Flush).unwrap()["receiving"], true);

    bed.start(BOB);
    assert_eq!(run(&mut bed, new, HistoryCommand::Flush).unwrap()["receiving"], false);
    assert_eq!(bed.read(new, ROOM), ["one"]);
}

#[test]
fn history_that_no_device_takes_is_deleted_after_a_week() {
    let mut bed = team(ModelCrypto::new(1));
    let (_, code) = show_code(&mut bed);
    bed.run(BOB, Command::Link(code)).unwrap();
    assert!(vault(&bed).is_some());

    bed.now += 7 * DAY;
    bed.settle();
    assert_eq!(vault(&bed), None);
}

#[test]
fn an_interrupted_link_sends_nothing_to_a_device_that_was_removed() {
    let mut bed = team(ModelCrypto::new(1));
    let (new, code) = show_code(&mut bed);
    let link = bed.begin(BOB, Command::Link(code));
    while bed.apps[BOB].outcome(&link).is_none() {
        assert!(bed.step());
    }
    bed.stop(BOB);
    bed.backend("device_remove", json!({"user": "bob", "device": bed.apps[new].id}));
    bed.send(ADA, ROOM, "after the removal");

    bed.start(BOB);
    assert_eq!(bed.read(BOB, ROOM), ["after the removal"]);
    assert!(bed.apps[BOB].calls.iter().all(|it| it.method != "publish"));
}

#[test]
fn a_server_can_neither_read_a_backup_nor_alter_or_reattribute_its_texts() {
    let mut bed = with_backup(OpenMls);
    let sent = ["altered", "reattributed", "moved", "intact"].map(|it| bed.send(ADA, ROOM, it));
    let options = lose_devices(&mut bed);
    let name = vault(&bed).unwrap();
    let stored = pieces(&bed);

    let mut bytes = BASE64.decode(stored[0]["body"]["piece"].as_str().unwrap().as_bytes()).unwrap();
    assert!(["altered", ROOM].iter().all(|it| !String::from_utf8_lossy(&bytes).contains(it)));
    *bytes.last_mut().unwrap() ^= 1;
    bed.room(&name).entry(number(&stored[0]["seq"]))["body"]["piece"] = BASE64.encode(&bytes).into();
    bed.room(ROOM).entry(sent[1])["author"] = "bob".into();
    bed.room(ROOM).entry(sent[2])["parent"] = sent[0].into();
    bed.backend("publish", json!({"room": name, "body": {"piece": "AAAA"}}));

    let new = bed.add_with("bob", options);
    assert_eq!(bed.read(new, ROOM), ["intact"]);
}

#[test]
fn a_server_that_keeps_a_piece_cannot_bring_back_an_erased_or_expired_text() {
    let mut bed = with_backup(OpenMls);
    let [_, erased, kept] = ["expired", "erased", "kept"].map(|it| bed.send(ADA, ROOM, it));
    let options = lose_devices(&mut bed);

    // The server denies the erasure, but no longer has the entry's body.
    let other_body = bed.room(ROOM).entry(kept)["body"].clone();
    bed.room(ROOM).entry(erased)["body"] = other_body;
    bed.room(ROOM).first = erased;

    let new = bed.add_with("bob", options);
    assert_eq!(pieces(&bed).len(), 3);
    assert_eq!(bed.read(new, ROOM), ["kept"]);
}

#[test]
fn erasure_retention_and_deletion_free_the_space_of_a_backup() {
    let mut bed = with_backup(ModelCrypto::new(1));
    let [_, erased, _] = ["expired", "erased", "deleted"].map(|it| bed.send(ADA, ROOM, it));
    bed.backend("erase", json!({"room": ROOM, "seq": erased}));
    let before = pieces(&bed);
    assert_eq!(before.len(), 2);

    // The expired piece had the list of the audience, which moves to a new piece.
    bed.room(ROOM).first = erased;
    bed.pass(61 * MINUTE);
    assert_eq!(pieces(&bed).split_last().unwrap().1, &before[1..]);

    bed.backend("room_delete", json!({"room": ROOM}));
    assert_eq!(pieces(&bed).len(), 0);
}

#[test]
fn two_devices_share_one_backup_and_merge_its_small_pieces() {
    let mut bed = with_backup(ModelCrypto::new(1));
    let second = bed.add_sibling(BOB);
    run(&mut bed, second, ENABLE).unwrap();
    let texts = Vec::from_iter((0..20).map(|it| it.to_string()));
    for text in &texts {
        bed.send(ADA, ROOM, text);
    }

    assert!(pieces(&bed).len() <= 8);
    let new = recover(&mut bed);
    assert_eq!(bed.read(new, ROOM), texts);
}

#[test]
fn a_backup_outlasts_a_removal_from_the_room() {
    let mut bed = with_backup(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "one");
    bed.backend("member_remove", json!({"room": ROOM, "user": "bob"}));
    let new = recover(&mut bed);
    assert!(bed.read(new, ROOM).is_empty());

    bed.backend("member_set", json!({"room": ROOM, "user": "bob"}));
    assert_eq!(bed.read(new, ROOM), ["one"]);
}

#[test]
fn a_device_uploads_again_what_the_server_has_lost() {
    for loss in ["restore", "retention", "deletion"] {
        let mut bed = with_backup(ModelCrypto::new(1));
        let name = vault(&bed).unwrap();
        let empty = bed.room(&name).clone();
        bed.send(ADA, ROOM, "one");

        match loss {
            "restore" => {
                *bed.room(&name) = empty;
                bed.restore(&bed.server.clone());
            }
            "retention" => bed.room(&name).first = bed.room(&name).head() + 1,
            _ => drop(bed.server.call(BACKEND, "room_delete", &json!({"room": name}))),
        }
        bed.pass(61 * MINUTE);

        let new = recover(&mut bed);
        assert_eq!(bed.read(new, ROOM), ["one"], "{loss}");
    }
}

#[test]
fn a_revocation_pauses_the_backup_until_the_application_accepts_it() {
    let mut bed = with_backup(ModelCrypto::new(1));
    let stolen = bed.add_sibling(BOB);
    bed.stop(stolen);
    bed.run(BOB, Command::Revoke(bed.apps[stolen].id.clone())).unwrap();
    bed.send(ADA, ROOM, "after the theft");

    assert!(run(&mut bed, BOB, ENABLE).unwrap_err().is(Cause::BackupPaused));
    assert_eq!(run(&mut bed, BOB, HistoryCommand::Status).unwrap()["backup"], "paused");
    assert!(pieces(&bed).is_empty());

    run(&mut bed, BOB, HistoryCommand::EnableBackup { accept_revoked: true }).unwrap();
    assert_eq!(pieces(&bed).len(), 1);
}

#[test]
fn a_new_identity_restores_and_deletes_the_backup_of_the_old_one() {
    let mut bed = with_backup(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "one");
    let mut options = lose_devices(&mut bed);
    let old_key = options.recovery_key.take();
    options.new_identity = true;
    let new = bed.add_with("bob", options);
    assert!(bed.read(new, ROOM).is_empty());

    run(&mut bed, new, HistoryCommand::Restore(old_key.clone())).unwrap();
    run(&mut bed, new, HistoryCommand::DeleteBackup(old_key)).unwrap();
    assert_eq!(bed.read(new, ROOM), ["one"]);
    assert_eq!(vault(&bed), None);
}

#[test]
fn a_room_that_is_down_delays_only_its_own_history() {
    let mut bed = with_backup(ModelCrypto::new(1));
    bed.create_room("far", &["ada", "bob"]);
    bed.send(ADA, "far", "far away");
    bed.send(ADA, ROOM, "near");
    stop_shard_of(&mut bed, "far");

    let new = recover(&mut bed);
    assert!(run(&mut bed, new, HistoryCommand::Flush).unwrap_err().is(Cause::RoomsBehind));
    assert_eq!(bed.read(new, ROOM), ["near"]);

    bed.stop_intercepting();
    bed.settle();
    assert_eq!(bed.read(new, "far"), ["far away"]);
}

#[test]
fn a_refused_upload_is_reported_once_and_repeated() {
    let mut bed = with_backup(ModelCrypto::new(1));
    bed.intercept(|server, app, user, call| match (app, call.method) {
        (BOB, "publish") => Err(refusal("quota_exceeded")),
        _ => server.call(user, call.method, &call.params),
    });
    bed.send(ADA, ROOM, "one");
    assert_eq!(run(&mut bed, BOB, HistoryCommand::Flush).unwrap_err().name, "quota_exceeded");
    assert_eq!(bed.apps[BOB].events.iter().filter(|it| matches!(it, Event::HistoryFailed { .. })).count(), 1);

    bed.stop_intercepting();
    bed.pass(10 * MINUTE);
    assert_eq!(pieces(&bed).len(), 1);
}

#[test]
fn a_logout_first_backs_up_the_latest_texts() {
    let mut bed = with_backup(ModelCrypto::new(1));
    let options = lose_devices(&mut bed);
    bed.start(BOB);
    let draft = Draft { room: ROOM.into(), body: Some(json!("last").to_string()), ..Draft::default() };
    let send = bed.begin(BOB, Command::Send(draft));
    while bed.apps[BOB].outcome(&send).is_none() {
        bed.pass(100);
    }
    bed.run(BOB, Command::Revoke(bed.apps[BOB].id.clone())).unwrap();

    let new = bed.add_with("bob", options);
    assert_eq!(bed.read(new, ROOM), ["last"]);
}

#[test]
fn an_erasure_replaces_its_piece_and_keeps_the_other_texts() {
    let mut bed = team(ModelCrypto::new(1));
    let [erased, _] = ["erased", "kept"].map(|it| bed.send(ADA, ROOM, it));
    run(&mut bed, BOB, ENABLE).unwrap();
    let shared = pieces(&bed).remove(0);
    bed.backend("erase", json!({"room": ROOM, "seq": erased}));

    assert!(!pieces(&bed).contains(&shared));
    let new = recover(&mut bed);
    assert_eq!(bed.read(new, ROOM), ["kept"]);
}

#[test]
fn a_linked_device_reports_the_end_of_its_history_only_once_the_texts_are_stored() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "early");
    let (new, code) = show_code(&mut bed);
    bed.run(BOB, Command::Link(code)).unwrap();
    bed.stop(ADA);
    bed.stop(BOB);

    bed.open(new).unwrap();
    let is_end = |it: &Event| matches!(it, Event::HistoryChanged { status } if !status.receiving);
    while !bed.apps[new].events.iter().any(is_end) {
        assert!(bed.step(), "the history needs no pause");
    }
    assert_eq!(bed.read(new, ROOM), ["early"]);
}

#[test]
fn a_logout_is_refused_while_an_upload_is_unfinished() {
    for error in [refusal("quota_exceeded"), json!(Failure::from(Cause::Unanswered))] {
        let mut bed = with_backup(ModelCrypto::new(1));
        bed.intercept(move |server, app, user, call| match (app, call.method) {
            (BOB, "publish") => Err(error.clone()),
            _ => server.call(user, call.method, &call.params),
        });
        bed.send(ADA, ROOM, "one");

        let logout = Command::Revoke(bed.apps[BOB].id.clone());
        let id = bed.begin(BOB, logout.clone());
        bed.pass(MINUTE);
        assert!(bed.apps[BOB].outcome(&id).unwrap().unwrap_err().is(Cause::HistoryUnsaved));
        assert_eq!(bed.read(BOB, ROOM), ["one"]);

        run(&mut bed, BOB, HistoryCommand::AbandonUploads).unwrap();
        bed.run(BOB, logout).unwrap();
        assert!(bed.apps[BOB].store.records.is_empty());
    }
}

#[test]
fn two_logouts_in_a_row_lose_no_text() {
    let mut bed = with_backup(ModelCrypto::new(1));
    let browser = bed.add_sibling(BOB);
    let options = bed.apps[browser].options.clone();
    bed.run(browser, Command::Revoke(bed.apps[browser].id.clone())).unwrap();
    bed.send(ADA, ROOM, "one");
    bed.stop(ADA);

    let logout = Command::Revoke(bed.apps[BOB].id.clone());
    assert!(bed.run(BOB, logout.clone()).unwrap_err().is(Cause::HistoryUnsaved));
    bed.begin(BOB, Command::History(HistoryCommand::EnableBackup { accept_revoked: true }));
    bed.run(BOB, logout).unwrap();

    let new = bed.add_with("bob", options);
    assert_eq!(bed.read(new, ROOM), ["one"]);
}

#[test]
fn the_history_of_a_link_waits_for_a_room_that_is_out_of_reach() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "one");
    let (new, code) = show_code(&mut bed);
    bed.run(BOB, Command::Link(code)).unwrap();
    lose_devices(&mut bed);

    bed.backend("member_remove", json!({"room": ROOM, "user": "bob"}));
    bed.start(new);
    bed.backend("member_set", json!({"room": ROOM, "user": "bob"}));
    assert_eq!(bed.read(new, ROOM), ["one"]);
    assert_eq!(vault(&bed), None);
}

#[test]
fn an_export_waits_for_the_backup_and_reports_one_that_has_stalled() {
    let mut bed = with_backup(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "one");
    let name = vault(&bed).unwrap();
    bed.intercept(move |server, _, user, call| match call.method {
        "history" if call.params["room"] == name => Err(json!(Failure::from(Cause::Unanswered))),
        method => server.call(user, method, &call.params),
    });

    let new = recover(&mut bed);
    let export = |partial| HistoryCommand::CatchUp { rooms: None, partial };
    assert!(run(&mut bed, new, export(false)).unwrap_err().is(Cause::RoomsBehind));
    assert_eq!(run(&mut bed, new, export(true)).unwrap()["behind"], json!(["*"]));
    run(&mut bed, new, HistoryCommand::ReadRooms).unwrap();

    let id = bed.begin(new, Command::History(export(false)));
    bed.pass(1_000);
    assert!(bed.apps[new].outcome(&id).is_none());

    bed.stop_intercepting();
    bed.pass(MINUTE);
    assert_eq!(bed.apps[new].outcome(&id).unwrap().unwrap()["behind"], json!([]));
    assert_eq!(bed.read(new, ROOM), ["one"]);
}

#[test]
fn a_link_without_history_does_not_fail_an_export() {
    let mut bed = team(ModelCrypto::new(1));
    let (new, code) = show_code(&mut bed);
    run(&mut bed, BOB, HistoryCommand::LinkOnly(code)).unwrap();

    bed.open(new).unwrap();
    let result = run(&mut bed, new, HistoryCommand::CatchUp { rooms: None, partial: false });
    assert_eq!(result.unwrap()["behind"], json!([]));
}
