//! Asking for missed texts, among honest parties.

use data_encoding::BASE64;
use serde_json::json;
use tigerchat_e2ee_core::envelope::{ANSWER, ASK, JOIN};
use tigerchat_e2ee_core::{BODY_MAX, Command, Draft, HistoryCommand, Options};
use tigerchat_e2ee_scenarios::{ModelCrypto, Suite};

use crate::bed::{ADA, BOB, Bed, OpenMls, ROOM, team};
use crate::history::{recover, run};

pub(crate) const CY: usize = 2;
pub(crate) const DAY: u64 = 86_400_000;

/// ada, bob and cy are in the group of [`ROOM`].
pub(crate) fn trio<S: Suite>(suite: S) -> Bed<S> {
    let mut bed = team(suite);
    bed.add("cy");
    bed.backend("member_set", json!({"room": ROOM, "user": "cy", "role": "member"}));
    bed.run(ADA, Command::Send(Draft { room: ROOM.into(), ..Draft::default() })).unwrap();
    bed
}

/// Stops a device, and takes its groups away.
pub(crate) fn lose_keys(bed: &mut Bed<impl Suite>, app: usize) {
    bed.stop(app);
    bed.apps[app].store.records.retain(|key, _| !key.contains("/group"));
}

/// The data of the room's handshakes of one type.
pub(crate) fn handshakes(bed: &Bed<impl Suite>, kind: u8) -> Vec<Vec<u8>> {
    let encoded = bed.server.rooms[ROOM].entries.iter().filter_map(|it| it["body"]["data"].as_str());
    encoded.map(|it| BASE64.decode(it.as_bytes()).unwrap()).filter(|it| it.first() == Some(&kind)).collect()
}

#[test]
fn a_kept_message_is_read_although_its_welcome_has_expired() {
    let mut bed = team(OpenMls);
    bed.stop(BOB);
    bed.send(ADA, ROOM, "expired");
    let kept = bed.send(ADA, ROOM, "kept");
    bed.room(ROOM).first = kept;

    bed.start(BOB);
    assert_eq!(bed.read(BOB, ROOM), ["kept"]);
    assert_eq!(bed.text(BOB, ROOM, kept), bed.text(ADA, ROOM, kept));
    assert!(!bed.apps[BOB].store.records.keys().any(|it| it.contains("/ask/")), "the ask's key is deleted");
}

#[test]
fn a_device_rejoins_if_the_parts_of_a_later_commit_have_expired() {
    let mut bed = team(OpenMls);
    bed.apps[ADA].options.part_bytes = Some(600);
    bed.start(ADA);
    bed.send(ADA, ROOM, "before");
    bed.add("cy");
    bed.backend("member_set", json!({"room": ROOM, "user": "cy", "role": "member"}));
    bed.stop(BOB);
    let cursor = bed.room(ROOM).head();
    bed.send(ADA, ROOM, "after");
    bed.stop(ADA);
    bed.stop(CY);

    // bob skips the parts before the commit exists.
    let commit = bed.room(ROOM).basis();
    assert!(commit > cursor + 1, "the commit has parts");
    let later = bed.room(ROOM).entries.split_off(commit as usize - 1);
    bed.room(ROOM).first = commit;
    bed.start(BOB);

    bed.room(ROOM).entries.extend(later);
    bed.start(BOB);
    bed.start(ADA);
    bed.send(ADA, ROOM, "last");
    assert_eq!(handshakes(&bed, JOIN).len(), 1, "bob has asked to join");
    assert_eq!(bed.read(BOB, ROOM), ["after", "last"]);
}

/// The room is at its limit of bytes, and bob is stopped and has missed all messages.
fn full_room(counts_handshakes: bool) -> Bed {
    let mut bed = team(OpenMls);
    bed.room(ROOM).counts_handshakes = counts_handshakes;
    bed.backend("room_update", json!({"room": ROOM, "retain_bytes": 16_000}));
    bed.stop(BOB);
    for _ in 0..12 {
        bed.send(ADA, ROOM, &"x".repeat(1_000));
    }
    bed
}

#[test]
fn answers_do_not_displace_the_messages_that_they_supply() {
    let mut bed = full_room(false);
    let kept = bed.room(ROOM).head() + 1 - bed.room(ROOM).first;

    bed.start(BOB);
    bed.settle();
    assert!(!handshakes(&bed, ANSWER).is_empty());
    assert_eq!(bed.read(BOB, ROOM).len() as u64, kept);
}

#[test]
fn the_newest_messages_are_supplied_where_answers_count_toward_retention() {
    let mut bed = full_room(true);

    bed.start(BOB);
    assert!(bed.read(BOB, ROOM).len() >= 3);
    assert_eq!(bed.read(BOB, ROOM), bed.read(ADA, ROOM));
}

const AUTHORS: usize = 10;

/// bob is stopped, and has missed four messages of each author. Returns the authors' devices.
fn miss_many_authors(bed: &mut Bed<impl Suite>) -> Vec<usize> {
    let mut authors = Vec::new();
    for user in (0..AUTHORS).map(|it| format!("user{it}")) {
        authors.push(bed.add(&user));
        bed.backend("member_set", json!({"room": ROOM, "user": user, "role": "member"}));
    }
    bed.run(ADA, Command::Send(Draft { room: ROOM.into(), ..Draft::default() })).unwrap();
    bed.stop(ADA);
    lose_keys(bed, BOB);
    for author in authors.repeat(4) {
        bed.send(author, ROOM, "hello");
    }
    authors
}

fn ask_again(bed: &mut Bed<impl Suite>) {
    bed.run(BOB, Command::AskAgain(ROOM.into())).unwrap();
    bed.settle();
}

/// bob is stopped, and has missed one message.
fn miss_one(bed: &mut Bed<impl Suite>, text: &str) {
    bed.run(ADA, Command::Send(Draft { room: ROOM.into(), ..Draft::default() })).unwrap();
    lose_keys(bed, BOB);
    bed.send(ADA, ROOM, text);
}

#[test]
fn near_a_limit_by_number_a_device_asks_once_for_each_order() {
    for names_limit in [true, false] {
        let mut bed = team(ModelCrypto::new(1));
        bed.intercept(move |server, _, user, call| {
            let mut reply = server.call(user, call.method, &call.params)?;
            if call.method == "room_info" && !names_limit {
                reply.as_object_mut().unwrap().remove("retain_messages");
            }
            Ok(reply)
        });
        bed.room(ROOM).retain_entries = Some(20);
        for _ in 0..20 {
            bed.send(ADA, ROOM, "old");
        }

        for (orders, text) in ["one", "two"].into_iter().enumerate() {
            miss_one(&mut bed, text);
            bed.start(BOB);
            bed.pass(DAY / 12);
            assert_eq!(handshakes(&bed, ASK).len(), orders);

            ask_again(&mut bed);
            assert_eq!(bed.read(BOB, ROOM).last().unwrap(), text);
        }
    }
}

#[test]
fn an_ask_without_an_order_is_answered_only_while_the_room_has_space() {
    let mut bed = team(ModelCrypto::new(1));
    bed.room(ROOM).retain_entries = Some(100);
    miss_one(&mut bed, "missed");
    bed.stop(ADA);
    bed.start(BOB);
    assert_eq!(handshakes(&bed, ASK).len(), 1);

    // One entry is left for the commit that admits bob.
    bed.room(ROOM).retain_entries = Some(bed.room(ROOM).head() + 1);
    bed.start(ADA);
    assert!(handshakes(&bed, ANSWER).is_empty());
    assert_eq!(bed.room(ROOM).first, 1);

    bed.room(ROOM).retain_entries = Some(100);
    bed.pass(DAY / 12);
    assert_eq!(bed.read(BOB, ROOM), ["missed"]);
}

#[test]
fn many_authors_send_two_answers_in_a_room_at_its_limit_by_number() {
    for online in [AUTHORS, 1] {
        let mut bed = team(ModelCrypto::new(1));
        let authors = miss_many_authors(&mut bed);
        authors[online..].iter().for_each(|it| bed.stop(*it));
        bed.room(ROOM).retain_entries = Some(40);

        bed.start(BOB);
        ask_again(&mut bed);
        authors[online..].iter().for_each(|it| bed.start(*it));
        assert_eq!(handshakes(&bed, ANSWER).len(), 2, "{online} online");
        assert!(bed.read(BOB, ROOM).len() >= 30);
        assert_eq!(bed.read(BOB, ROOM), bed.read(authors[0], ROOM));
    }
}

#[test]
fn each_author_answers_in_a_room_whose_entries_expire_by_age() {
    let mut bed = team(ModelCrypto::new(1));
    miss_many_authors(&mut bed);
    bed.room(ROOM).first = 2;
    bed.pass(DAY / 12);

    bed.start(BOB);
    assert!(handshakes(&bed, ANSWER).len() >= AUTHORS);
    assert_eq!(bed.apps[BOB].store.texts[ROOM].values().filter(|it| it.approved).count(), 4 * AUTHORS);
}

#[test]
fn a_device_that_a_restore_has_lost_reads_what_was_sent_before_its_return() {
    let mut bed = team(ModelCrypto::new(1));
    let backup = bed.server.clone();
    let phone = bed.add_sibling(BOB);
    bed.create_room("other", &["ada", "bob"]);
    bed.send(ADA, "other", "uses a key package");
    bed.stop(BOB);
    bed.stop(phone);

    bed.restore(&backup);
    bed.send(ADA, ROOM, "after the restore");
    for app in [phone, BOB] {
        bed.start(app);
        assert_eq!(bed.read(app, ROOM), ["after the restore"]);
        bed.stop(app);
    }
}

#[test]
fn an_invited_user_is_named_as_left_out_and_reads_after_the_first_login() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "before the invitation");
    bed.backend("member_set", json!({"room": ROOM, "user": "cy", "role": "member"}));
    let draft = Draft { room: ROOM.into(), body: Some(r#""welcome""#.into()), ..Draft::default() };
    assert_eq!(bed.run(ADA, Command::Send(draft)).unwrap()["left_out"], json!(["cy"]));

    bed.stop(ADA);
    bed.now += 3 * DAY;
    bed.settle();
    bed.add("cy");
    assert_eq!(bed.read(CY, ROOM), ["welcome"], "bob has the author's statement");

    bed.start(ADA);
    assert!(bed.apps[CY].store.texts[ROOM].values().all(|it| it.approved));
}

/// Leaves only a new device of bob running, which has all its texts from the backup.
pub(crate) fn replace_bob(bed: &mut Bed<impl Suite>) {
    run(bed, BOB, HistoryCommand::EnableBackup { accept_revoked: false }).unwrap();
    recover(bed);
}

/// The texts that a device gets back after it has lost them all.
pub(crate) fn regained_texts(bed: &mut Bed<impl Suite>, app: usize) -> Vec<String> {
    bed.apps[app].store.texts.clear();
    bed.start(app);
    bed.run(app, Command::Send(Draft { room: ROOM.into(), ..Draft::default() })).unwrap();
    bed.run(app, Command::AskAgain(ROOM.into())).unwrap();
    bed.read(app, ROOM)
}

#[test]
fn a_text_from_a_backup_is_supplied_to_the_same_group_and_to_its_author() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "for two");
    bed.backend("member_set", json!({"room": ROOM, "user": "cy", "role": "member"}));
    // cy then asks for the earlier message too.
    bed.room(ROOM).members.get_mut("cy").unwrap().first_joined = 0;
    bed.add("cy");
    bed.send(BOB, ROOM, "for three");
    replace_bob(&mut bed);

    assert_eq!(regained_texts(&mut bed, CY), ["for three"]);
    assert_eq!(regained_texts(&mut bed, ADA), ["for two", "for three"]);
}

#[test]
fn the_authors_next_device_supplies_the_one_member_who_was_left_out() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(BOB, ROOM, "before the invitation");
    bed.backend("member_set", json!({"room": ROOM, "user": "cy", "role": "member"}));
    bed.send(BOB, ROOM, "welcome");
    replace_bob(&mut bed);

    let cy = bed.add("cy");
    assert_eq!(bed.read(cy, ROOM), ["welcome"]);

    bed.backend("member_set", json!({"room": ROOM, "user": "dee", "role": "member"}));
    bed.room(ROOM).members.get_mut("dee").unwrap().first_joined = 0;
    let dee = bed.add("dee");
    assert!(regained_texts(&mut bed, dee).is_empty());
}

#[test]
fn the_asker_and_the_supplier_need_not_be_online_together() {
    let mut bed = trio(ModelCrypto::new(1));
    lose_keys(&mut bed, BOB);
    bed.send(ADA, ROOM, "hello");
    bed.stop(ADA);
    bed.stop(CY);

    for app in [BOB, ADA, CY, BOB] {
        bed.start(app);
        bed.stop(app);
    }
    assert_eq!(bed.read(BOB, ROOM), ["hello"]);
    assert_eq!([ASK, ANSWER].map(|it| handshakes(&bed, it).len()), [1, 1]);
}

#[test]
fn a_text_is_marked_as_forwarded_until_its_author_answers() {
    let mut bed = trio(ModelCrypto::new(1));
    lose_keys(&mut bed, BOB);
    let seq = bed.send(ADA, ROOM, "hello");
    bed.stop(ADA);

    bed.start(BOB);
    let text = bed.text(BOB, ROOM, seq).unwrap();
    assert_eq!(text.forwarded_by.as_deref(), Some("cy"));
    assert!(text.identity.is_none() && !text.approved);

    bed.start(ADA);
    assert_eq!(bed.text(BOB, ROOM, seq), bed.text(ADA, ROOM, seq));
}

#[test]
fn one_device_of_many_forwards_a_text() {
    let mut bed = trio(ModelCrypto::new(1));
    for user in (0..8).map(|it| format!("user{it}")) {
        bed.add(&user);
        bed.backend("member_set", json!({"room": ROOM, "user": user, "role": "member"}));
    }
    lose_keys(&mut bed, BOB);
    bed.send(ADA, ROOM, "hello");
    bed.stop(ADA);

    bed.start(BOB);
    assert_eq!(bed.read(BOB, ROOM), ["hello"]);
    assert_eq!(handshakes(&bed, ANSWER).len(), 1);
}

#[test]
fn an_old_copy_of_a_store_gets_its_own_later_messages() {
    let mut bed = trio(ModelCrypto::new(1));
    let copy = bed.apps[BOB].store.clone();
    bed.send(BOB, ROOM, "mine");
    bed.send(ADA, ROOM, "hers");

    bed.apps[BOB].store = copy;
    bed.start(BOB);
    assert_eq!(bed.read(BOB, ROOM), ["mine", "hers"]);
}

#[test]
fn the_largest_texts_fit_an_answer() {
    let mut bed = team(OpenMls);
    let texts = ["a", "b"].map(|it| it.repeat(BODY_MAX - 2));
    for text in &texts {
        bed.send(ADA, ROOM, text);
    }
    bed.stop(ADA);

    let phone = bed.add_sibling(BOB);
    assert_eq!(bed.read(phone, ROOM), texts);
}

#[test]
fn a_new_device_asks_for_old_messages_once_the_application_wants_them() {
    let mut bed = team(ModelCrypto::new(1));
    let mut options = Options::default();
    options.recovery_key = Some(bed.recovery_key(BOB));
    bed.stop(BOB);
    let seqs = ["oldest", "old"].map(|text| {
        let seq = bed.send(ADA, ROOM, text);
        for _ in 0..1_000 {
            bed.server.call("ada", "room_update", &json!({"room": ROOM})).unwrap();
        }
        seq
    });
    bed.send(ADA, ROOM, "recent");
    bed.pass(DAY / 12);

    let phone = bed.add_with("bob", options);
    assert_eq!(bed.read(phone, ROOM), ["recent"]);

    let time = bed.text(ADA, ROOM, seqs[1]).unwrap().time.clone();
    bed.run(phone, Command::Sync(ROOM.into(), Some((seqs[1], time)))).unwrap();
    assert_eq!(bed.read(phone, ROOM), ["old", "recent"]);

    bed.run(phone, Command::AskAgain(ROOM.into())).unwrap();
    assert_eq!(bed.read(phone, ROOM), ["oldest", "old", "recent"]);
}

#[test]
fn a_device_without_resending_neither_asks_nor_answers() {
    for (app, asks) in [(BOB, 0), (ADA, 1)] {
        let mut bed = trio(ModelCrypto::new(1));
        bed.stop(CY);
        bed.apps[app].options.without_resending = true;
        bed.start(app);
        lose_keys(&mut bed, BOB);
        bed.send(ADA, ROOM, "hello");

        bed.start(BOB);
        assert_eq!([ASK, ANSWER].map(|it| handshakes(&bed, it).len()), [asks, 0]);
    }
}
