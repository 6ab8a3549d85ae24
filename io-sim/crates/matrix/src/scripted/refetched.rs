//! A message that has crossed, and that a restored homeserver fetches again only after a recovery.

use io_sim::application::{Application, Network};
use serde_json::json;

use super::expired::{another_event_arrives, earlier_entries_expire};
use super::gaps::the_gap_can_be_filled;
use super::{
    SENDER, Script, Step, a_kick_needs_the_level, check, last_message_has_crossed, sender_joins_and_writes,
    sender_writes, the_database_is_lost, the_link_is_blocked,
};
use crate::homeserver::rooms::{Event, REDACTION};
use crate::ledger::LOBBY;

/// After these, the rebuild has ended without the message.
const BEGINNING: &[Step] = &[
    sender_joins_and_writes,
    last_message_has_crossed,
    sender_writes,
    last_message_has_crossed,
    the_homeserver_loses_the_message,
    the_database_is_lost,
    an_entry_waits::<true>,
];

fn begin(seed: u64, later_steps: &[Step]) -> Box<dyn Application> {
    Script::begin(seed, [BEGINNING, later_steps].concat().leak())
}

fn the_message(script: &Script) -> &Event {
    script.run.homeserver.rooms.events.iter().find(|it| it.is_late).expect("a step has made it late")
}

fn the_homeserver_loses_the_message(script: &mut Script, _: &mut dyn Network) -> bool {
    let mut events = script.run.homeserver.rooms.events.iter_mut();
    let message = events.rfind(|it| it.sender == SENDER).expect("they have written");
    message.is_late = true;
    message.reads_until_fetched = u8::MAX;
    true
}

fn an_entry_waits<const IS_EXPECTED: bool>(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.host.rows_of_links().iter().any(|it| it.contains("/unmatched/")) == IS_EXPECTED
}

#[test]
fn it_gets_no_second_entry() {
    check(|seed, _| begin(seed, &[the_gap_can_be_filled, another_event_arrives, an_entry_waits::<false>]));
}

fn the_entry_is_erased(script: &mut Script, _: &mut dyn Network) -> bool {
    let seq = script.run.host.entries_of(&the_message(script).id)[0];
    script.run.write(LOBBY, None, "erase", json!({"seq": seq}));
    true
}

fn the_link_has_passed_the_erasure(script: &mut Script, _: &mut dyn Network) -> bool {
    let erasure = script.run.backend.logs[LOBBY].iter().find(|(_, it)| !it["body"]["erased"].is_null());
    let links = script.run.host.link_records();
    let link = links.values().find(|it| it["matrix_rooms"][0] == *the_message(script).room);
    erasure.zip(link).is_some_and(|((seq, _), link)| link["next"].as_u64() > Some(*seq))
}

fn it_is_redacted(script: &mut Script, _: &mut dyn Network) -> bool {
    !the_message(script).is_visible()
}

#[test]
fn it_is_redacted_if_its_entry_has_been_erased() {
    const STEPS: &[Step] = &[
        the_entry_is_erased,
        the_link_has_passed_the_erasure,
        the_gap_can_be_filled,
        another_event_arrives,
        it_is_redacted,
    ];
    check(|seed, _| begin(seed, STEPS));
}

#[test]
fn a_blocked_link_redacts_it_if_its_entry_is_erased() {
    const STEPS: &[Step] = &[
        a_kick_needs_the_level::<100>,
        the_link_is_blocked,
        the_gap_can_be_filled,
        the_entry_is_erased,
        it_is_redacted,
        a_kick_needs_the_level::<50>,
    ];
    check(|seed, _| begin(seed, STEPS));
}

#[test]
fn an_ending_link_redacts_it_if_its_entry_has_been_erased() {
    fn it_returns_as_the_room_is_unlinked(script: &mut Script, cluster: &mut dyn Network) -> bool {
        script.run.unlink_open_room() && the_gap_can_be_filled(script, cluster)
    }

    const STEPS: &[Step] = &[
        the_entry_is_erased,
        the_link_has_passed_the_erasure,
        sender_writes,
        last_message_has_crossed,
        it_returns_as_the_room_is_unlinked,
        it_is_redacted,
    ];
    check(|seed, _| begin(seed, STEPS));
}

#[test]
fn it_is_redacted_if_its_erased_entry_has_expired() {
    const STEPS: &[Step] = &[
        the_entry_is_erased,
        the_link_has_passed_the_erasure,
        earlier_entries_expire,
        the_gap_can_be_filled,
        another_event_arrives,
        it_is_redacted,
    ];
    check(|seed, _| Box::new(Script::with_retention(seed, [BEGINNING, STEPS].concat().leak(), true)));
}

#[test]
fn it_is_redacted_again_if_it_returns_without_its_redaction() {
    fn it_returns_visible(script: &mut Script, _: &mut dyn Network) -> bool {
        let mut events = script.run.homeserver.rooms.events.iter_mut();
        let message = events.find(|it| it.is_late).expect("a step has made it late");
        message.redacted_by = None;

        // Otherwise the homeserver would accept a repeated redaction by its transaction id.
        script.run.homeserver.crash(&mut script.run.ledger);
        true
    }

    const STEPS: &[Step] = &[
        the_gap_can_be_filled,
        another_event_arrives,
        an_entry_waits::<false>,
        the_entry_is_erased,
        it_is_redacted,
        the_link_has_passed_the_erasure,
        it_returns_visible,
        sender_writes,
        it_is_redacted,
    ];
    check(|seed, _| begin(seed, STEPS));
}

fn the_sender_redacts_it(script: &mut Script, _: &mut dyn Network) -> bool {
    let message = the_message(script);
    let redaction = Event::new(&message.room, SENDER, REDACTION, json!({"redacts": message.id}));
    script.run.homeserver.rooms.store(redaction);
    true
}

#[test]
fn its_entry_is_erased_if_its_sender_has_redacted_it_meanwhile() {
    const STEPS: &[Step] = &[
        the_sender_redacts_it,
        sender_writes,
        last_message_has_crossed,
        the_gap_can_be_filled,
        another_event_arrives,
        the_link_has_passed_the_erasure,
    ];
    check(|seed, _| begin(seed, STEPS));
}

#[test]
fn a_blocked_link_erases_its_entry_if_its_sender_has_redacted_it() {
    fn the_log_has_an_erasure(script: &mut Script, _: &mut dyn Network) -> bool {
        script.run.backend.logs[LOBBY].values().any(|it| !it["body"]["erased"].is_null())
    }

    const STEPS: &[Step] = &[
        the_sender_redacts_it,
        sender_writes,
        last_message_has_crossed,
        a_kick_needs_the_level::<100>,
        the_link_is_blocked,
        the_gap_can_be_filled,
        the_log_has_an_erasure,
        a_kick_needs_the_level::<50>,
    ];
    check(|seed, _| begin(seed, STEPS));
}
