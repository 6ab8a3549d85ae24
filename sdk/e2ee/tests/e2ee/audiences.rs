//! The evidence of whom a text was for: authors' statements of who was left out, and lists that travel with copies.

use data_encoding::BASE64;
use serde_json::{Value, json};
use tigerchat_e2ee_core::crypto::Crypto as _;
use tigerchat_e2ee_core::envelope::{ANSWER, digest};
use tigerchat_e2ee_core::identity::statement;
use tigerchat_e2ee_core::{BODY_MAX, Command, Draft, Event, HistoryCommand, Options};
use tigerchat_e2ee_scenarios::bed::{BACKEND, refusal};
use tigerchat_e2ee_scenarios::{ModelCrypto, Suite};

use crate::bed::{ADA, BOB, Bed, OpenMls, ROOM, team};
use crate::history::{pieces, recover, run, show_code};
use crate::resending::{CY, handshakes, regained_texts, replace_bob, trio};
use crate::resending_guards::Signer;

const SIGNATURE_BYTES: usize = 64;

/// The server claims that the user has always been a member, so the user's device asks for all texts.
fn invite(bed: &mut Bed<impl Suite>, user: &str) {
    bed.server.call(BACKEND, "member_set", &json!({"room": ROOM, "user": user, "role": "member"})).unwrap();
    bed.room(ROOM).members.get_mut(user).unwrap().first_joined = 0;
}

/// Returns one of them. Their names need many lists, of about 200 bytes for each.
fn invite_many(bed: &mut Bed<impl Suite>, count: usize) -> String {
    let mut users = Vec::from_iter((0..count).map(|it| format!("{it:x>200}")));
    for user in &users {
        invite(bed, user);
    }
    users.pop().unwrap()
}

fn texts_at_first_login(bed: &mut Bed<impl Suite>, user: &str) -> Vec<String> {
    let app = bed.add(user);
    bed.settle();
    bed.read(app, ROOM)
}

fn statement_of(bed: &mut Bed<impl Suite>, seq: u64) -> Vec<u8> {
    BASE64.decode(bed.room(ROOM).entry(seq)["body"]["left_out"].as_str().unwrap().as_bytes()).unwrap()
}

#[test]
fn a_statement_costs_no_entry_and_has_long_lists_only_once() {
    let mut bed = team(ModelCrypto::new(1));
    let before = bed.send(ADA, ROOM, "before");
    assert!(bed.room(ROOM).entry(before)["body"]["left_out"].is_null());

    let invitee = invite_many(&mut bed, 70);
    let head = bed.room(ROOM).head();
    let seqs = ["one", "two", "three"].map(|it| bed.send(ADA, ROOM, it));
    assert_eq!(bed.room(ROOM).head(), head + 3);
    assert_eq!(seqs.map(|it| statement_of(&mut bed, it).len() > 200), [true, true, false]);

    bed.stop(ADA);
    assert_eq!(texts_at_first_login(&mut bed, &invitee), ["one", "two", "three"]);
}

#[test]
fn the_lists_of_a_kept_text_outlast_the_message_that_brought_them() {
    let mut bed = team(ModelCrypto::new(1));
    let invitee = invite_many(&mut bed, 10);
    bed.send(ADA, ROOM, "expired");
    for _ in 0..1_010 {
        bed.server.call("ada", "room_update", &json!({"room": ROOM})).unwrap();
    }

    // ada repeats the lists after so many entries, which would renew them at bob.
    bed.stop(BOB);
    let repeating = bed.send(ADA, ROOM, "expired too");
    bed.room(ROOM).entry(repeating)["body"]["left_out"].take();
    bed.start(BOB);
    bed.room(ROOM).first = bed.send(ADA, ROOM, "kept");

    bed.stop(ADA);
    assert_eq!(texts_at_first_login(&mut bed, &invitee), ["kept"]);
}

#[test]
fn the_largest_text_has_a_statement_and_fits_each_answer() {
    let mut bed = team(OpenMls);
    invite(&mut bed, "cy");
    let texts = ["x".repeat(BODY_MAX - 2)];
    let seq = bed.send(ADA, ROOM, &texts[0]);
    assert!(bed.room(ROOM).entry(seq)["body"].to_string().len() <= 16_384);

    bed.stop(ADA);
    let phone = bed.add_sibling(BOB);
    assert_eq!(bed.read(phone, ROOM), texts);
    assert_eq!(texts_at_first_login(&mut bed, "cy"), texts);
}

#[test]
fn lists_make_no_message_and_no_answer_too_large_for_the_server() {
    let mut bed = team(ModelCrypto::new(1));
    let invitee = invite_many(&mut bed, 30);
    bed.intercept(|server, _, user, call| {
        if matches!(call.method, "publish" | "handshake") && call.params.to_string().len() > 6_000 {
            return Err(refusal("body_too_large"));
        }
        server.call(user, call.method, &call.params)
    });

    bed.send(ADA, ROOM, "hello");
    assert_eq!(texts_at_first_login(&mut bed, &invitee), ["hello"]);
}

#[test]
fn lists_make_no_message_too_large_for_a_frame() {
    let mut bed = team(ModelCrypto::new(1));
    invite_many(&mut bed, 30);
    bed.intercept(|server, _, user, call| {
        if call.method == "publish" && call.params.to_string().len() > 6_000 {
            return Err(refusal("frame_too_large"));
        }
        server.call(user, call.method, &call.params)
    });

    bed.send(ADA, ROOM, "hello");
    assert_eq!(bed.read(BOB, ROOM), ["hello"]);
}

#[test]
fn a_server_cannot_move_alter_or_sign_a_statement() {
    let mut bed = trio(OpenMls);
    bed.stop(BOB);
    invite(&mut bed, "dee");
    let seqs = ["moved", "altered", "signed by cy", "cut"].map(|it| bed.send(ADA, ROOM, it));
    invite(&mut bed, "eve");
    let later = bed.send(ADA, ROOM, "for eve");
    bed.stop(ADA);
    bed.stop(CY);

    let genuine = statement_of(&mut bed, later);
    let content = &genuine[SIGNATURE_BYTES..];
    let message = bed.room(ROOM).entry(seqs[2])["body"]["mls"].as_str().unwrap().to_owned();
    let subject = [&digest(&BASE64.decode(message.as_bytes()).unwrap()), content].concat();
    let of_cy = bed.suite.crypto().sign(&Signer::of(&bed, CY).seed, &statement("left out", "ada", &subject));
    let forgeries = [
        genuine.clone(),
        [&statement_of(&mut bed, seqs[1])[..SIGNATURE_BYTES], content].concat(),
        [&of_cy[..], content].concat(),
        genuine[..SIGNATURE_BYTES].into(),
    ];
    for (seq, forgery) in seqs.into_iter().zip(forgeries) {
        bed.room(ROOM).entry(seq)["body"]["left_out"] = BASE64.encode(&forgery).into();
    }

    bed.start(BOB);
    assert_eq!(bed.read(BOB, ROOM).len(), 5);
    assert_eq!(texts_at_first_login(&mut bed, "eve"), ["for eve"]);
}

#[test]
fn a_server_that_hides_a_known_members_devices_gets_nothing_under_another_identity() {
    let mut bed = team(ModelCrypto::new(1));
    bed.add("cy");
    bed.create_room("other", &["ada", "cy"]);
    bed.send(ADA, "other", "only ada knows cy's identity");
    bed.stop(CY);
    bed.server.devices.remove("cy");

    invite(&mut bed, "cy");
    bed.send(ADA, ROOM, "secret");
    bed.stop(ADA);
    let impostor = bed.add("cy");
    bed.send(BOB, ROOM, "bob trusts the first identity");
    assert_eq!(bed.read(impostor, ROOM), ["bob trusts the first identity"]);
}

#[test]
fn no_reader_supplies_an_invitee_for_an_author_with_approval_or_without_resending() {
    for approves in [true, false] {
        let mut bed = team(ModelCrypto::new(1));
        bed.apps[ADA].options.approval = approves;
        bed.apps[ADA].options.without_resending = !approves;
        bed.start(ADA);
        invite(&mut bed, "cy");

        let draft = Draft { room: ROOM.into(), body: Some(r#""secret""#.into()), ..Draft::default() };
        bed.begin(ADA, Command::Send(draft));
        bed.settle();
        for event in std::mem::take(&mut bed.apps[ADA].events) {
            if let Event::Approval { room, readers } = event {
                bed.run(ADA, Command::Approve(room, readers, true)).unwrap();
            }
        }
        bed.stop(ADA);

        bed.send(BOB, ROOM, "open");
        assert_eq!(bed.read(BOB, ROOM), ["secret", "open"]);
        assert_eq!(texts_at_first_login(&mut bed, "cy"), ["open"]);
    }
}

/// Leaves only a new device of bob running, which has got its texts in this way.
fn copy_bobs_texts(bed: &mut Bed<impl Suite>, way: &str) {
    match way {
        "backup" => replace_bob(bed),
        "archive" => {
            let texts = bed.apps[BOB].store.texts[ROOM].values().cloned().collect();
            let Ok(Value::String(archive)) = bed.run(BOB, Command::Export(texts)) else {
                panic!("no archive")
            };
            let new = recover(bed);
            bed.run(new, Command::Import(archive, None)).unwrap();
            assert_eq!(bed.apps[new].store.texts, bed.apps[BOB].store.texts);
        }
        "link" => {
            let (new, code) = show_code(bed);
            bed.run(BOB, Command::Link(code)).unwrap();
            run(bed, BOB, HistoryCommand::Flush).unwrap();
            bed.stop(BOB);
            bed.start(new);
        }
        _ => {
            let mut options = Options::default();
            options.recovery_key = Some(bed.recovery_key(BOB));
            bed.stop(BOB);
            bed.add_with("bob", options);
            let supplier = if way == "author's answer" { ADA } else { BOB };
            bed.start(supplier);
            bed.stop(supplier);
        }
    }
    assert_eq!(handshakes(bed, ANSWER).is_empty(), !way.ends_with("answer"));
}

#[test]
fn a_copied_text_goes_to_its_earlier_group_and_its_invitees_and_to_nobody_else() {
    for way in ["backup", "archive", "link", "author's answer", "sibling's answer"] {
        let mut bed = trio(ModelCrypto::new(1));
        let invitee = invite_many(&mut bed, 10);
        bed.send(ADA, ROOM, "hello");
        invite(&mut bed, "eve");
        let eve = bed.add("eve");
        for app in [ADA, CY, eve] {
            bed.stop(app);
        }
        copy_bobs_texts(&mut bed, way);

        assert!(regained_texts(&mut bed, eve).is_empty(), "{way}");
        assert_eq!(regained_texts(&mut bed, CY), ["hello"], "{way}");
        assert_eq!(texts_at_first_login(&mut bed, &invitee), ["hello"], "{way}");
    }
}

#[test]
fn a_backup_keeps_lists_of_several_pieces_until_their_last_text_is_erased() {
    let mut bed = team(ModelCrypto::new(1));
    let enable = || HistoryCommand::EnableBackup { accept_revoked: false };
    run(&mut bed, BOB, enable()).unwrap();
    let invitee = invite_many(&mut bed, 70);
    let seqs = ["erased", "kept"].map(|text| {
        let seq = bed.send(BOB, ROOM, text);
        run(&mut bed, BOB, HistoryCommand::Flush).unwrap();
        seq
    });
    assert_eq!(pieces(&bed).len(), 3);

    bed.backend("erase", json!({"room": ROOM, "seq": seqs[0]}));
    run(&mut bed, BOB, HistoryCommand::Flush).unwrap();
    let new = recover(&mut bed);
    let lists = |app: usize| bed.apps[app].store.records.keys().filter(|it| it.contains("/audience/"));
    assert!(lists(new).eq(lists(BOB)));
    assert_eq!(texts_at_first_login(&mut bed, &invitee), ["kept"]);

    run(&mut bed, new, enable()).unwrap();
    bed.backend("erase", json!({"room": ROOM, "seq": seqs[1]}));
    run(&mut bed, new, HistoryCommand::Flush).unwrap();
    assert!(pieces(&bed).is_empty());
}
