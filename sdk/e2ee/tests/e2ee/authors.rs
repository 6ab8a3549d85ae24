//! The identities of authors and readers, with a backend that impersonates a user.

use serde_json::{Value, json};
use tigerchat_e2ee::{Cause, Command, Draft, Event, Failure, Identity, Options, Trust};
use tigerchat_e2ee_scenarios::{ModelCrypto, Suite};

use crate::bed::{ADA, BOB, Bed, OpenMls, ROOM, team};

const DAY: u64 = 86_400_000;

/// Stops both users, and registers a device of ada under a fresh identity. Her own device stays listed.
pub(crate) fn add_impostor(bed: &mut Bed<impl Suite>) -> usize {
    bed.stop(ADA);
    bed.stop(BOB);
    let genuine = bed.server.devices.remove("ada").unwrap();
    let mut options = Options::default();
    options.new_identity = true;
    let impostor = bed.add_with("ada", options);

    bed.server.devices.get_mut("ada").unwrap().extend(genuine);
    impostor
}

/// Sends as ada while both users are offline, and removes the device again. Returns the message's sequence.
fn impersonate(bed: &mut Bed<impl Suite>) -> u64 {
    let impostor = add_impostor(bed);
    let seq = bed.send(impostor, ROOM, "forged");
    bed.stop(impostor);
    bed.backend("device_remove", json!({"user": "ada", "device": bed.apps[impostor].id}));

    bed.start(ADA);
    bed.start(BOB);
    seq
}

pub(crate) fn draft(text: &str) -> Command {
    Command::Send(Draft { room: ROOM.into(), body: Some(json!(text).to_string()), ..Draft::default() })
}

fn identities(bed: &mut Bed<impl Suite>, app: usize, user: Option<&str>) -> Vec<Identity> {
    serde_json::from_value(bed.run(app, Command::Identities(user.map(Into::into))).unwrap()).unwrap()
}

fn bobs_trust_in_ada(bed: &mut Bed<impl Suite>) -> Vec<Trust> {
    identities(bed, BOB, Some("ada")).iter().map(|it| it.trust).collect()
}

fn is_approved(bed: &mut Bed<impl Suite>, app: usize, seq: u64) -> bool {
    let text = bed.text(app, ROOM, seq).unwrap().into();
    bed.run(app, Command::Verify(vec![text])).unwrap()[0] == true
}

/// bob decides about the identity that has signed a message.
fn decide(bed: &mut Bed<impl Suite>, seq: u64, is_confirmed: bool) -> Result<Value, Failure> {
    let text = bed.text(BOB, ROOM, seq).unwrap().clone();
    bed.run(BOB, Command::Decide { user: text.author, identity: text.identity.unwrap(), is_confirmed })
}

/// Answers bob's latest question.
pub(crate) fn answer(bed: &mut Bed<impl Suite>, is_approved: bool) {
    let events = std::mem::take(&mut bed.apps[BOB].events);
    let question = events.into_iter().rfind(|it| matches!(it, Event::Approval { .. }));
    let Some(Event::Approval { room, readers }) = question else { panic!("expected a question") };
    bed.run(BOB, Command::Approve(room, readers, is_approved)).unwrap();
}

#[test]
fn a_message_under_a_fresh_identity_stays_marked_after_its_device_is_gone() {
    let mut bed = team(OpenMls);
    let genuine = bed.send(ADA, ROOM, "genuine");
    let forged = impersonate(&mut bed);

    for app in [ADA, BOB] {
        bed.run(app, Command::Devices("ada".into())).unwrap();
        bed.start(app);
        assert!(is_approved(&mut bed, app, genuine));
        assert!(!is_approved(&mut bed, app, forged));

        let pending = Vec::from_iter(identities(&mut bed, app, None).into_iter().map(|it| it.identity));
        assert_eq!(pending, [bed.text(app, ROOM, forged).unwrap().identity.clone().unwrap()]);
    }
}

#[test]
fn a_confirmed_identity_replaces_the_earlier_one_only_for_new_messages() {
    let mut bed = team(ModelCrypto::new(1));
    let before = bed.send(ADA, ROOM, "before");
    let changed = impersonate(&mut bed);
    decide(&mut bed, changed, true).unwrap();
    assert_eq!(bobs_trust_in_ada(&mut bed), [Trust::Replaced, Trust::Confirmed]);

    let after = bed.send(ADA, ROOM, "after");
    assert_eq!([before, changed, after].map(|seq| is_approved(&mut bed, BOB, seq)), [true, true, false]);
}

#[test]
fn a_rejected_identity_loses_its_approval_and_gets_no_message_until_it_is_confirmed() {
    let mut bed = team(ModelCrypto::new(1));
    let first = bed.send(ADA, ROOM, "first");
    let own = bed.send(BOB, ROOM, "own");
    decide(&mut bed, first, false).unwrap();
    assert!(bed.run(BOB, draft("withheld")).unwrap_err().is(Cause::NotApproved));
    assert!(!is_approved(&mut bed, BOB, first));
    assert!(decide(&mut bed, own, false).unwrap_err().is(Cause::IdentityUnknown));

    decide(&mut bed, first, true).unwrap();
    bed.send(BOB, ROOM, "again");
    assert_eq!(bed.read(ADA, ROOM), ["first", "own", "again"]);
    assert!(is_approved(&mut bed, BOB, first));
}

#[test]
fn two_identities_at_first_sight_stay_pending_even_as_approved_readers() {
    let mut bed = team(ModelCrypto::new(1));
    let impostor = add_impostor(&mut bed);
    bed.send(impostor, ROOM, "forged");
    bed.start(BOB);
    assert_eq!(bobs_trust_in_ada(&mut bed), [Trust::Pending; 2]);

    bed.apps[BOB].options.approval = true;
    bed.start(BOB);
    let id = bed.begin(BOB, draft("to both"));
    bed.settle();
    answer(&mut bed, true);
    bed.apps[BOB].outcome(&id).unwrap().unwrap();
    assert_eq!(bobs_trust_in_ada(&mut bed), [Trust::Pending; 2]);
}

#[test]
fn an_application_that_approves_readers_trusts_no_author_on_first_use() {
    let mut bed = team(ModelCrypto::new(1));
    bed.apps[BOB].options.approval = true;
    bed.start(BOB);
    let seq = bed.send(ADA, ROOM, "hello");
    assert!(!is_approved(&mut bed, BOB, seq));

    bed.begin(BOB, draft("reply"));
    bed.settle();
    answer(&mut bed, true);
    assert!(is_approved(&mut bed, BOB, seq));
}

#[test]
fn approving_a_changed_reader_confirms_nothing_and_supplies_no_earlier_text() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(BOB, ROOM, "earlier");
    let impostor = add_impostor(&mut bed);
    bed.apps[BOB].options.approval = true;
    bed.start(BOB);
    bed.begin(BOB, draft("later"));
    bed.settle();
    answer(&mut bed, true);

    bed.start(impostor);
    assert_eq!(bobs_trust_in_ada(&mut bed), [Trust::FirstUse, Trust::Pending]);
    assert_eq!(bed.read(impostor, ROOM), ["later"]);
}

#[test]
fn a_pin_of_the_first_release_counts_as_first_use() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "genuine");
    for (_, record) in bed.apps[BOB].store.records.iter_mut().filter(|(key, _)| key.starts_with("pin/")) {
        let pin: Value = serde_json::from_str(record).unwrap();
        *record = json!({"identities": pin["identities"], "has_changed": false}).to_string();
    }

    impersonate(&mut bed);
    assert_eq!(bobs_trust_in_ada(&mut bed), [Trust::FirstUse, Trust::Pending]);
}

#[test]
fn a_flood_of_identities_is_bounded_and_keeps_the_approved_one() {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "genuine");
    let forged = Vec::from_iter((0..18).map(|_| impersonate(&mut bed)));

    assert_eq!(identities(&mut bed, BOB, None).len(), 16);
    assert_eq!(bobs_trust_in_ada(&mut bed)[0], Trust::FirstUse);
    assert!(!is_approved(&mut bed, BOB, forged[0]));
}

#[test]
fn a_clock_that_was_ahead_does_not_postpone_the_weekly_renewal() {
    let mut bed = team(ModelCrypto::new(1));
    bed.stop(BOB);
    bed.now += 365 * DAY;
    bed.send(ADA, ROOM, "from the future");

    bed.now -= 365 * DAY;
    bed.start(ADA);
    let basis = bed.room(ROOM).basis();
    bed.now += 7 * DAY;
    bed.settle();
    assert!(bed.room(ROOM).basis() > basis);
}
