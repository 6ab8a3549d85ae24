//! Asking for missed texts, with a dishonest server or member.

use data_encoding::BASE64;
use serde_json::{Value, json};
use tigerchat_e2ee_core::answers::{self, Answer, Ask, Spans};
use tigerchat_e2ee_core::crypto::{Crypto as _, Key};
use tigerchat_e2ee_core::envelope::{ANSWER, ASK, group_prefix};
use tigerchat_e2ee_core::identity::Credential;
use tigerchat_e2ee_core::{Command, HistoryCommand, Options};
use tigerchat_e2ee_scenarios::{ModelCrypto, Suite};

use crate::authors::add_impostor;
use crate::bed::{ADA, BOB, Bed, OpenMls, ROOM, team};
use crate::history::{recover, run};
use crate::resending::{CY, DAY, handshakes, lose_keys, trio};

/// The keys with which a test signs handshakes.
pub(crate) struct Signer {
    pub(crate) seed: Key,
    credential: Vec<u8>,
}

impl Signer {
    pub(crate) fn of(bed: &Bed<impl Suite>, app: usize) -> Self {
        let mut keys: Value = serde_json::from_str(&bed.apps[app].store.records["keys"]).unwrap();
        Self {
            seed: serde_json::from_value(keys["seed"].take()).unwrap(),
            credential: serde_json::from_value(keys["credential"].take()).unwrap(),
        }
    }

    /// A device under an identity that the server has made up.
    fn invented(bed: &Bed<impl Suite>, user: &str) -> Self {
        let crypto = bed.suite.crypto();
        let seed = [1; 32];
        Self { seed, credential: Credential::issue(&crypto, &[2; 32], user, &crypto.signature_key(&seed)) }
    }

    fn send(&self, bed: &mut Bed<impl Suite>, content: &[u8]) {
        let prefix = group_prefix(ROOM, bed.room(ROOM).epoch);
        let data = answers::sign(&bed.suite.crypto(), &self.seed, &self.credential, &prefix, content);
        let params = json!({"room": ROOM, "basis": bed.room(ROOM).basis(), "data": BASE64.encode(&data)});
        bed.server.call(Credential::parse(&self.credential).unwrap().user, "handshake", &params).unwrap();
        bed.settle();
    }

    fn ask_for_all(&self, bed: &mut Bed<impl Suite>) {
        let mut crypto = bed.suite.crypto();
        let seed = crypto.random();
        self.send(
            bed,
            &Ask { key: crypto.encryption_key(&seed), seqs: Spans::between(0, u64::MAX), may_expire: false }
                .encode(),
        );
    }

    /// Answers the first ask with a false text, which claims to have ada's approved identity.
    fn lie(&self, bed: &mut Bed<impl Suite>, seq: u64, is_by_author: bool) {
        let mut crypto = bed.suite.crypto();
        let key = Ask::decode(answers::content(&handshakes(bed, ASK)[0])).unwrap().key;
        let mut text = bed.text(ADA, ROOM, seq).unwrap().clone();
        text.body = Some(r#""false""#.into());

        let copy = answers::encrypt_text(&mut crypto, bed.room(ROOM).entry(seq), &text).unwrap();
        let copies = answers::encrypt_copies(&mut crypto, &key, &self.credential, &[copy]).unwrap();
        self.send(bed, &Answer { key, is_by_author, seqs: Spans::between(seq, seq), copies }.encode());
    }
}

/// bob is in the group again, and has asked for a message of ada, which no running device has. Returns its sequence.
fn open_ask(bed: &mut Bed<impl Suite>) -> u64 {
    lose_keys(bed, BOB);
    let seq = bed.send(ADA, ROOM, "true");
    bed.stop(ADA);
    bed.apps[CY].store.texts.clear();
    bed.start(BOB);
    seq
}

/// ada answers while bob is stopped.
fn answer_unseen(bed: &mut Bed<impl Suite>) {
    bed.stop(BOB);
    bed.start(ADA);
    bed.stop(ADA);
    assert_eq!(handshakes(bed, ANSWER).len(), 1);
}

#[test]
fn a_server_obtains_no_text_by_asking() {
    let mut bed = team(OpenMls);
    bed.send(ADA, ROOM, "secret");

    // Under another identity, and under bob's certificate without its key.
    Signer::invented(&bed, "bob").ask_for_all(&mut bed);
    Signer { seed: [1; 32], ..Signer::of(&bed, BOB) }.ask_for_all(&mut bed);

    // As a member that it claims to have been there from the start.
    bed.backend("member_set", json!({"room": ROOM, "user": "cy", "role": "member"}));
    bed.room(ROOM).members.get_mut("cy").unwrap().first_joined = 0;
    bed.add("cy");
    assert_eq!([ASK, ANSWER].map(|it| handshakes(&bed, it).len()), [3, 0]);

    Signer::of(&bed, BOB).ask_for_all(&mut bed);
    assert_eq!(handshakes(&bed, ANSWER).len(), 1);
}

#[test]
fn a_new_identity_gets_old_texts_only_once_it_is_confirmed() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "secret");
    bed.stop(BOB);
    let mut options = Options::default();
    options.new_identity = true;
    let phone = bed.add_with("bob", options);
    assert_eq!([ASK, ANSWER].map(|it| handshakes(&bed, it).len()), [1, 0]);

    let pending = bed.run(ADA, Command::Identities(None)).unwrap();
    let identity = pending[0]["identity"].as_str().unwrap().into();
    bed.run(ADA, Command::Decide { user: "bob".into(), identity, is_confirmed: true }).unwrap();
    assert_eq!(bed.read(phone, ROOM), ["secret"]);
}

#[test]
fn a_member_who_returns_gets_nothing_from_the_absence() {
    let mut bed = trio(ModelCrypto::new(1));
    lose_keys(&mut bed, BOB);
    bed.send(ADA, ROOM, "before");
    bed.backend("member_remove", json!({"room": ROOM, "user": "bob"}));
    bed.send(ADA, ROOM, "meanwhile");
    bed.backend("member_set", json!({"room": ROOM, "user": "bob", "role": "member"}));

    bed.start(BOB);
    assert_eq!(bed.read(BOB, ROOM), ["before"]);
}

#[test]
fn an_ask_is_not_answered_after_its_member_or_its_device_was_removed() {
    for method in ["member_remove", "device_remove"] {
        let mut bed = trio(ModelCrypto::new(1));
        open_ask(&mut bed);
        bed.stop(BOB);
        bed.backend(method, json!({"room": ROOM, "user": "bob", "device": bed.apps[BOB].id}));

        bed.start(ADA);
        assert!(handshakes(&bed, ANSWER).is_empty(), "{method}");
    }
}

#[test]
fn a_revoked_device_gets_no_answer_although_the_server_lists_it() {
    let mut bed = team(ModelCrypto::new(1));
    let phone = bed.add_sibling(BOB);
    bed.send(ADA, ROOM, "secret");
    bed.stop(phone);
    let listed = bed.server.devices.clone();
    bed.run(BOB, Command::Revoke(bed.apps[phone].id.clone())).unwrap();
    bed.stop(BOB);
    bed.server.devices = listed;

    Signer::of(&bed, phone).ask_for_all(&mut bed);
    assert!(handshakes(&bed, ANSWER).is_empty());
}

#[test]
fn a_server_cannot_supply_a_text() {
    let mut bed = trio(OpenMls);
    let seq = open_ask(&mut bed);
    for is_by_author in [true, false] {
        for user in ["ada", "bob"] {
            Signer::invented(&bed, user).lie(&mut bed, seq, is_by_author);
        }
        Signer { seed: [1; 32], ..Signer::of(&bed, ADA) }.lie(&mut bed, seq, is_by_author);
    }
    assert!(bed.read(BOB, ROOM).is_empty());

    bed.start(ADA);
    assert_eq!(bed.read(BOB, ROOM), ["true"]);
}

#[test]
fn a_false_text_of_a_member_is_marked_and_never_replaces_the_authors() {
    let mut bed = trio(ModelCrypto::new(1));
    let seq = open_ask(&mut bed);
    let cy = Signer::of(&bed, CY);
    cy.lie(&mut bed, seq, true);
    assert!(bed.read(BOB, ROOM).is_empty());

    cy.lie(&mut bed, seq, false);
    let text = bed.text(BOB, ROOM, seq).unwrap();
    assert_eq!(text.forwarded_by.as_deref(), Some("cy"));
    assert!(text.identity.is_none() && !text.approved);

    bed.start(ADA);
    cy.lie(&mut bed, seq, false);
    assert_eq!(bed.read(BOB, ROOM), ["true"]);
}

/// The texts that bob's next device restores from a backup of his present one.
fn restored_texts(bed: &mut Bed<impl Suite>) -> Vec<String> {
    run(bed, BOB, HistoryCommand::EnableBackup { accept_revoked: false }).unwrap();
    let new = recover(bed);
    bed.read(new, ROOM)
}

#[test]
fn a_server_cannot_forward_under_a_blank_name_which_would_leave_no_mark() {
    let mut bed = trio(ModelCrypto::new(1));
    let blank = bed.add(" ");
    bed.backend("member_set", json!({"room": ROOM, "user": " ", "role": "member"}));
    bed.stop(blank);
    let seq = open_ask(&mut bed);
    bed.apps[ADA].store.texts.get_mut(ROOM).unwrap().get_mut(&seq).unwrap().audiences.clear();

    Signer::of(&bed, blank).lie(&mut bed, seq, false);
    assert!(restored_texts(&mut bed).is_empty());
}

#[test]
fn a_malformed_audience_in_an_answer_does_not_corrupt_the_backup() {
    let mut bed = trio(ModelCrypto::new(1));
    let seq = open_ask(&mut bed);
    bed.apps[ADA].store.texts.get_mut(ROOM).unwrap().get_mut(&seq).unwrap().audiences = vec!["a b".into()];

    Signer::of(&bed, CY).lie(&mut bed, seq, false);
    assert_eq!(restored_texts(&mut bed), ["false"]);
}

#[test]
fn a_text_of_a_rejected_identity_is_not_forwarded() {
    let mut bed = trio(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "true");
    let impostor = add_impostor(&mut bed);
    let seq = bed.send(impostor, ROOM, "forged");
    bed.stop(impostor);
    bed.start(BOB);
    bed.backend("device_remove", json!({"user": "ada", "device": bed.apps[impostor].id}));

    let identity = bed.text(BOB, ROOM, seq).unwrap().identity.clone().unwrap();
    bed.run(BOB, Command::Decide { user: "ada".into(), identity, is_confirmed: false }).unwrap();
    bed.apps[CY].store.texts.clear();
    bed.run(CY, Command::AskAgain(ROOM.into())).unwrap();
    assert_eq!(bed.read(CY, ROOM), ["true"]);
}

#[test]
fn an_impostors_answer_does_not_silence_a_forwarder() {
    let mut bed = trio(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "first");
    lose_keys(&mut bed, BOB);
    let seq = bed.send(ADA, ROOM, "true");
    let impostor = add_impostor(&mut bed);
    bed.start(CY);
    bed.send(impostor, ROOM, "forged");
    for app in [ADA, CY, impostor] {
        bed.stop(app);
    }

    bed.start(BOB);
    Signer::of(&bed, impostor).lie(&mut bed, seq, false);
    bed.start(CY);
    assert_eq!(bed.text(BOB, ROOM, seq).unwrap().forwarded_by.as_deref(), Some("cy"));
}

#[test]
fn a_server_cannot_move_a_supplied_text_to_another_parent() {
    let mut bed = trio(ModelCrypto::new(1));
    let seq = open_ask(&mut bed);
    answer_unseen(&mut bed);
    bed.room(ROOM).entry(seq)["parent"] = "1".into();

    bed.start(BOB);
    assert!(bed.read(BOB, ROOM).is_empty());
}

#[test]
fn an_answer_cannot_be_decrypted_without_the_original_ciphertext() {
    let mut bed = trio(OpenMls);
    let seq = open_ask(&mut bed);
    answer_unseen(&mut bed);

    // The server conceals the erasure, but no longer has the body.
    bed.room(ROOM).entry(seq)["body"]["mls"] = "AAAA".into();
    bed.start(BOB);
    assert!(bed.read(BOB, ROOM).is_empty());
}

#[test]
fn a_member_who_keeps_asking_gets_a_limited_number_of_answers_a_day() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "hello");
    bed.stop(BOB);
    let bob = Signer::of(&bed, BOB);
    (0..203).for_each(|_| bob.ask_for_all(&mut bed));
    bed.start(ADA);
    assert_eq!(handshakes(&bed, ANSWER).len(), 200);

    bed.pass(DAY);
    assert_eq!(handshakes(&bed, ANSWER).len(), 203);
}
