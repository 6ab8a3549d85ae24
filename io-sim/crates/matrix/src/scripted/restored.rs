//! Restores of the homeserver that the link's own position does not show.

use io_sim::application::{Application, Network, OlderStore, number};
use serde_json::{Value, json};

use super::endings::the_room_is_deleted;
use super::expired::{earlier_entries_expire, the_link_redacts_what_expires, the_sender_is_deleted};
use super::gaps::{searches_time_out, the_gap_can_be_filled};
use super::{
    SENDER, Script, Step, a_kick_needs_the_level, check, last_message_has_crossed, sender_joins_and_writes,
    the_database_is_lost, the_link_is_blocked,
};
use crate::actions::{ADMIN, CHAT_USERS};
use crate::homeserver::rooms::{Event, MESSAGE, REDACTION};
use crate::host::names;
use crate::ledger::LOBBY;

/// The link has read its replaced rooms and has searched since the last step.
fn time_passes(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.ledger.now > script.step_began_at + 2 * script.run.host.timing.compare
}

fn an_erasure_is_committed(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.backend.logs[LOBBY].values().any(|it| !it["body"]["erased"].is_null())
}

fn the_room_is_upgraded(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.upgrade_open_room();
    true
}

#[test]
fn a_redaction_in_a_replaced_room_crosses_after_a_restore_has_shortened_that_room() {
    fn events_follow_a_backup(script: &mut Script, _: &mut dyn Network) -> bool {
        script.backup = Some(script.run.copy(OlderStore::Homeserver));

        let room = script.last_event_of_sender().room.clone();
        for _ in 0..5 {
            script.run.homeserver.rooms.store(Event::new(&room, ADMIN, "m.call.candidates", json!({})));
        }
        true
    }

    fn the_sender_redacts_after_the_restore(script: &mut Script, cluster: &mut dyn Network) -> bool {
        script.run.put_back(script.backup.take().expect("a step has made it"), cluster);

        let message = script.last_event_of_sender();
        let redaction = Event::new(&message.room, SENDER, REDACTION, json!({"redacts": message.id}));
        script.run.homeserver.rooms.store(redaction);
        true
    }

    const STEPS: &[Step] = &[
        sender_joins_and_writes,
        last_message_has_crossed,
        the_room_is_upgraded,
        time_passes,
        events_follow_a_backup,
        time_passes,
        the_sender_redacts_after_the_restore,
        an_erasure_is_committed,
    ];
    check(|seed, _| Script::begin(seed, STEPS));
}

fn events_of_ghosts(script: &Script) -> impl Iterator<Item = &Event> {
    let events = script.run.homeserver.rooms.events.iter();
    events.filter(|it| it.kind == MESSAGE && it.sender.starts_with("@_tc_"))
}

fn first_event(script: &Script) -> &Event {
    events_of_ghosts(script).next().expect("it has crossed")
}

fn a_chat_user_writes(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.publish(LOBBY, CHAT_USERS[0], 0);
    true
}

fn events_have_crossed<const COUNT: usize>(script: &mut Script, _: &mut dyn Network) -> bool {
    events_of_ghosts(script).count() == COUNT
}

fn the_homeserver_loses_the_first<const COUNT: usize>(script: &mut Script, _: &mut dyn Network) -> bool {
    let ids = Vec::from_iter(events_of_ghosts(script).take(COUNT).map(|it| it.id.clone()));
    for event in script.run.homeserver.rooms.events.iter_mut().filter(|it| ids.contains(&it.id)) {
        event.is_late = true;
        event.reads_until_fetched = u8::MAX;
    }
    true
}

fn the_first_event_is_visible<const IS_EXPECTED: bool>(script: &mut Script, _: &mut dyn Network) -> bool {
    first_event(script).is_visible() == IS_EXPECTED
}

#[test]
fn a_returned_event_of_a_ghost_is_redacted_if_a_rebuild_has_sent_its_entry_again() {
    const STEPS: &[Step] = &[
        a_chat_user_writes,
        events_have_crossed::<1>,
        the_homeserver_loses_the_first::<1>,
        the_database_is_lost,
        events_have_crossed::<2>,
        time_passes,
        the_gap_can_be_filled,
        the_first_event_is_visible::<false>,
    ];
    check(|seed, _| Script::begin(seed, STEPS));
}

fn its_entry_is_erased(script: &mut Script, _: &mut dyn Network) -> bool {
    let seq = number(&first_event(script).content["tigerchat.entry"]["seq"]);
    script.run.write(LOBBY, None, "erase", json!({"seq": seq}));
    true
}

/// After these, the rebuild has ended without the first of two messages.
const FIRST_IS_MISSING: &[Step] = &[
    a_chat_user_writes,
    events_have_crossed::<1>,
    a_chat_user_writes,
    events_have_crossed::<2>,
    the_homeserver_loses_the_first::<1>,
    the_database_is_lost,
    time_passes,
];

fn begin_without_first(seed: u64, later_steps: &[Step]) -> Box<dyn Application> {
    Script::begin(seed, [FIRST_IS_MISSING, later_steps].concat().leak())
}

#[test]
fn a_blocked_link_redacts_a_returned_event_of_a_ghost_if_its_entry_is_erased() {
    const STEPS: &[Step] = &[
        a_kick_needs_the_level::<100>,
        the_link_is_blocked,
        its_entry_is_erased,
        the_gap_can_be_filled,
        the_first_event_is_visible::<false>,
        a_kick_needs_the_level::<50>,
    ];
    check(|seed, _| begin_without_first(seed, STEPS));
}

#[test]
fn the_deletion_of_a_room_redacts_an_event_of_a_ghost_that_has_just_returned() {
    fn the_link_is_ending(script: &mut Script, _: &mut dyn Network) -> bool {
        script.run.host.link_records().values().any(|it| it["ending"] == "Deleted")
    }

    const STEPS: &[Step] = &[
        the_room_is_deleted,
        the_link_is_ending,
        the_gap_can_be_filled,
        the_first_event_is_visible::<false>,
    ];
    check(|seed, _| begin_without_first(seed, STEPS));
}

#[test]
fn a_rebuilt_link_ends_although_its_searches_fail() {
    fn the_link_has_ended(script: &mut Script, _: &mut dyn Network) -> bool {
        let room = &first_event(script).room;
        script.run.host.link_records().values().all(|it| it["matrix_rooms"][0] != **room)
    }

    const STEPS: &[Step] = &[
        a_chat_user_writes,
        events_have_crossed::<1>,
        the_database_is_lost,
        time_passes,
        searches_time_out::<true>,
        the_room_is_deleted,
        the_first_event_is_visible::<false>,
        the_link_has_ended,
        searches_time_out::<false>,
    ];
    check(|seed, _| Script::begin(seed, STEPS));
}

#[test]
fn a_returned_event_of_a_ghost_stays_until_its_erasure_if_it_is_the_only_one() {
    const STEPS: &[Step] = &[
        the_gap_can_be_filled,
        time_passes,
        the_first_event_is_visible::<true>,
        its_entry_is_erased,
        the_first_event_is_visible::<false>,
    ];
    check(|seed, _| begin_without_first(seed, STEPS));
}

fn the_bot_is_kicked(script: &mut Script, _: &mut dyn Network) -> bool {
    let kick = Event::member(&first_event(script).room, ADMIN, &names().bot(), "leave");
    script.run.homeserver.rooms.store(kick);
    true
}

fn the_rebuild_has_skipped_a_room(script: &mut Script, _: &mut dyn Network) -> bool {
    let has_skipped =
        |it: &Value| it["replaced"][0]["is_unmatched"] == true && it["recovery"]["rebuilt_at"].is_u64();
    script.run.host.link_records().values().any(has_skipped)
}

fn the_bot_is_invited(script: &mut Script, _: &mut dyn Network) -> bool {
    let invitation = Event::member(&first_event(script).room, ADMIN, &names().bot(), "invite");
    script.run.homeserver.rooms.store(invitation);
    true
}

fn message_of_sender(script: &Script) -> &Event {
    let mut events = script.run.homeserver.rooms.events.iter();
    events.find(|it| it.sender == SENDER && it.kind == MESSAGE).expect("they have written")
}

/// After these, the rebuild has ended without the replaced room, which has a message from each side.
const REPLACED_ROOM_IS_SKIPPED: &[Step] = &[
    sender_joins_and_writes,
    last_message_has_crossed,
    a_chat_user_writes,
    events_have_crossed::<1>,
    the_room_is_upgraded,
    time_passes,
    a_chat_user_writes,
    events_have_crossed::<2>,
    the_bot_is_kicked,
    the_database_is_lost,
    the_rebuild_has_skipped_a_room,
];

#[test]
fn an_event_in_a_replaced_room_that_the_rebuild_cannot_read_stays_until_its_erasure() {
    const STEPS: &[Step] = &[
        the_bot_is_invited,
        time_passes,
        the_first_event_is_visible::<true>,
        its_entry_is_erased,
        the_first_event_is_visible::<false>,
    ];
    check(|seed, _| Script::begin(seed, [REPLACED_ROOM_IS_SKIPPED, STEPS].concat().leak()));
}

#[test]
fn a_deletion_reaches_an_expired_message_once_the_bot_is_back_in_a_replaced_room() {
    fn the_message_is_redacted(script: &mut Script, _: &mut dyn Network) -> bool {
        !message_of_sender(script).is_visible()
    }

    const STEPS: &[Step] = &[
        sender_joins_and_writes,
        last_message_has_crossed,
        a_chat_user_writes,
        events_have_crossed::<1>,
        the_room_is_upgraded,
        time_passes,
        earlier_entries_expire,
        time_passes,
        the_bot_is_kicked,
        the_database_is_lost,
        the_rebuild_has_skipped_a_room,
        the_bot_is_invited,
        time_passes,
        the_sender_is_deleted,
        the_message_is_redacted,
    ];
    check(|seed, _| Box::new(Script::with_retention(seed, STEPS, true)));
}

#[test]
fn erasures_reach_the_events_of_both_sides_once_the_bot_is_back_in_a_replaced_room() {
    fn the_senders_entry_is_erased(script: &mut Script, _: &mut dyn Network) -> bool {
        let mut entries = script.run.backend.logs[LOBBY].values();
        let entry =
            entries.find(|it| it["author"] == SENDER && number(&it["kind"]) == 1).expect("it has crossed");
        let seq = number(&entry["seq"]);
        script.run.write(LOBBY, None, "erase", json!({"seq": seq}));
        true
    }

    fn both_are_redacted(script: &mut Script, _: &mut dyn Network) -> bool {
        !message_of_sender(script).is_visible() && !first_event(script).is_visible()
    }

    const STEPS: &[Step] = &[
        its_entry_is_erased,
        the_senders_entry_is_erased,
        time_passes,
        the_bot_is_invited,
        both_are_redacted,
    ];
    check(|seed, _| Script::begin(seed, [REPLACED_ROOM_IS_SKIPPED, STEPS].concat().leak()));
}

#[test]
fn all_files_of_a_returned_message_stay() {
    /// The scenario publishes them in one message.
    fn a_chat_user_uploads_two_files(script: &mut Script, _: &mut dyn Network) -> bool {
        for _ in 0..2 {
            script.run.upload(LOBBY, CHAT_USERS[0]);
        }
        true
    }

    fn all_are_visible(script: &mut Script, _: &mut dyn Network) -> bool {
        events_of_ghosts(script).all(Event::is_visible)
    }

    const STEPS: &[Step] = &[
        a_chat_user_uploads_two_files,
        events_have_crossed::<2>,
        a_chat_user_writes,
        events_have_crossed::<3>,
        the_homeserver_loses_the_first::<2>,
        the_database_is_lost,
        time_passes,
        the_gap_can_be_filled,
        time_passes,
        all_are_visible,
    ];
    check(|seed, _| Script::begin(seed, STEPS));
}

#[test]
fn all_returned_events_of_expired_entries_are_redacted_if_the_link_redacts_those() {
    fn they_are_redacted(script: &mut Script, _: &mut dyn Network) -> bool {
        !events_of_ghosts(script).take(3).any(Event::is_visible)
    }

    const STEPS: &[Step] = &[
        a_chat_user_writes,
        a_chat_user_writes,
        a_chat_user_writes,
        events_have_crossed::<3>,
        earlier_entries_expire,
        time_passes,
        the_homeserver_loses_the_first::<3>,
        the_database_is_lost,
        time_passes,
        the_link_redacts_what_expires,
        time_passes,
        the_gap_can_be_filled,
        they_are_redacted,
    ];
    check(|seed, _| Box::new(Script::with_retention(seed, STEPS, true)));
}
