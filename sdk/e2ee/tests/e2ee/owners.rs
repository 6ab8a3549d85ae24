//! Whose a store is, and what it does without its server.

use serde_json::json;
use tigerchat_e2ee::{Cause, Command, Draft, Event, Failure, Input};
use tigerchat_e2ee_scenarios::ModelCrypto;
use tigerchat_e2ee_scenarios::bed::Server;

use crate::bed::{ADA, BOB, Bed, ROOM, team};

/// Both have read one message, and are stopped.
fn stopped_team() -> Bed<ModelCrypto> {
    let mut bed = team(ModelCrypto::new(1));
    bed.send(ADA, ROOM, "one");
    bed.stop(ADA);
    bed.stop(BOB);
    bed
}

fn draft(text: &str) -> Command {
    Command::Send(Draft { room: ROOM.into(), body: Some(json!(text).to_string()), ..Draft::default() })
}

fn log_in_as(bed: &mut Bed<ModelCrypto>, user: &'static str, tenant: u64) {
    bed.intercept(move |server, _, _, call| match call.method {
        "whoami" => Ok(json!({"user": user, "tenant": tenant})),
        method => server.call(user, method, &call.params),
    });
}

fn start_offline(bed: &mut Bed<ModelCrypto>) {
    bed.intercept(|_, _, _, _| Err(json!(Failure::from(Cause::Unanswered))));
    bed.open(BOB).unwrap();
    bed.apps[BOB].inputs = vec![Input::Offline];
}

#[track_caller]
fn assert_refused(bed: &mut Bed<ModelCrypto>, cause: Cause) {
    let store = bed.apps[BOB].store.clone();
    bed.apps[BOB].calls.clear();
    bed.open(BOB).unwrap();
    bed.begin(BOB, draft("misdirected"));
    bed.settle();

    let bob = &bed.apps[BOB];
    assert!(matches!(bob.events.last(), Some(Event::Stopped { error }) if error.is(cause)));
    assert_eq!(bob.store, store);
    assert!(bob.calls.iter().all(|it| ["whoami", "devices", "history"].contains(&it.method)));
}

#[test]
fn another_tenant_or_user_is_refused_without_a_change() {
    let mut bed = stopped_team();
    log_in_as(&mut bed, "bob", 9);
    assert_refused(&mut bed, Cause::StoreOfOtherTenant);

    log_in_as(&mut bed, "eve", 0);
    assert_refused(&mut bed, Cause::StoreOfOtherUser);

    bed.apps[BOB].options.tenant = Some(9);
    assert!(bed.open(BOB).unwrap_err().is(Cause::StoreOfOtherTenant));
}

#[test]
fn another_deployment_is_refused_until_the_application_adopts_it() {
    let mut bed = stopped_team();
    let own = bed.server.clone();
    bed.restore(&Server::default());
    bed.create_room(ROOM, &["bob"]);
    bed.apps[BOB].options.address = Some("staging".into());
    assert_refused(&mut bed, Cause::StoreOfOtherDeployment);

    bed.apps[BOB].options.adopt = true;
    bed.start(BOB);
    bed.send(BOB, ROOM, "elsewhere");
    assert_eq!(bed.read(BOB, ROOM), ["elsewhere"]);

    bed.restore(&own);
    assert_eq!(bed.read(BOB, ROOM), ["one"]);
}

#[test]
fn a_deployment_is_recognized_at_a_new_address_by_the_device_or_by_an_entry() {
    let losses: [fn(&mut Server); 2] = [|it| it.rooms.clear(), |it| it.devices.clear()];
    for lose in losses {
        let mut bed = stopped_team();
        let mut backup = bed.server.clone();
        lose(&mut backup);
        bed.restore(&backup);

        bed.apps[BOB].options.address = Some("moved".into());
        bed.start(BOB);
        assert_eq!(bed.run(BOB, Command::Describe).unwrap()["outstanding"], false);
    }
}

#[test]
fn a_store_of_the_first_release_is_bound_only_to_the_tenant_that_has_its_device() {
    let mut bed = stopped_team();
    let owner = bed.apps[BOB].store.records.remove("owner").unwrap();
    let own = std::mem::take(&mut bed.server);
    assert_refused(&mut bed, Cause::StoreOfOtherDeployment);

    bed.server = own;
    bed.start(BOB);
    assert_eq!(bed.apps[BOB].store.records["owner"], owner);
}

#[test]
fn a_store_opens_offline_and_sends_what_it_has_queued_later() {
    let mut bed = stopped_team();
    start_offline(&mut bed);
    bed.begin(BOB, draft("two"));
    let description = bed.run(BOB, Command::Describe).unwrap();
    assert_eq!(description["outstanding"], true);
    assert_eq!(description["rooms"], json!([ROOM]));

    let text = bed.apps[BOB].store.texts[ROOM].values().next().unwrap().clone();
    bed.run(BOB, Command::Sync(ROOM.into(), Some((text.seq, text.time)))).unwrap();

    bed.stop_intercepting();
    bed.start(BOB);
    bed.start(ADA);
    assert_eq!(bed.read(ADA, ROOM), ["one", "two"]);
}

#[test]
fn what_another_tenant_has_queued_offline_is_taken_back() {
    let mut bed = stopped_team();
    start_offline(&mut bed);
    let id = bed.begin(BOB, draft("misdirected"));
    bed.settle();

    log_in_as(&mut bed, "bob", 9);
    bed.apps[BOB].inputs.push(Input::Connected);
    bed.settle();
    assert!(bed.apps[BOB].outcome(&id).unwrap().is_err());
    assert!(bed.apps[BOB].store.records.values().all(|it| !it.contains("misdirected")));
}
