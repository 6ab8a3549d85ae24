//! A Matrix moderator's redaction of a ghost's event, which a rebuild sees and a restore of the homeserver then loses.

use io_sim::application::{Network, OlderStore, number};
use serde_json::json;

use super::{Script, check, the_database_is_lost, the_homeserver_is_restored_during_the_rebuild};
use crate::actions::{CHAT_USERS, MATRIX_USERS};
use crate::homeserver::rooms::{Event, MESSAGE, REDACTION};
use crate::host::names;
use crate::ledger::{LOBBY, TEAM};

/// A moderator in both Matrix rooms, who has that role in TigerChat only in the private room.
const MODERATOR: &str = MATRIX_USERS[2];

fn events_of_ghosts(script: &Script) -> impl Iterator<Item = &Event> {
    let events = script.run.homeserver.rooms.events.iter();
    events.filter(|it| it.kind == MESSAGE && it.sender.starts_with("@_tc_"))
}

fn last_event_of_ghost(script: &Script) -> &Event {
    events_of_ghosts(script).last().expect("it has crossed")
}

fn last_seq(script: &Script) -> u64 {
    number(&last_event_of_ghost(script).content["tigerchat.entry"]["seq"])
}

fn a_chat_user_writes<const ROOM: usize>(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.publish(ROOM, CHAT_USERS[0], 0);
    true
}

/// The scenario publishes them in one message.
fn a_chat_user_uploads_two_files(script: &mut Script, _: &mut dyn Network) -> bool {
    for _ in 0..2 {
        script.run.upload(TEAM, CHAT_USERS[0]);
    }
    true
}

fn the_user_edits<const ROOM: usize>(script: &mut Script, _: &mut dyn Network) -> bool {
    let text = script.run.draft(ROOM, CHAT_USERS[0], true);
    let edit = json!({"seq": last_seq(script), "body": {"text": text}});
    script.run.write(ROOM, Some(CHAT_USERS[0]), "edit", edit);
    true
}

fn events_have_crossed<const COUNT: usize>(script: &mut Script, _: &mut dyn Network) -> bool {
    events_of_ghosts(script).count() == COUNT
}

fn the_moderator_redacts_after_a_backup(script: &mut Script, _: &mut dyn Network) -> bool {
    script.backup = Some(script.run.copy(OlderStore::Homeserver));

    let target = last_event_of_ghost(script);
    let redaction = Event::new(&target.room, MODERATOR, REDACTION, json!({"redacts": target.id}));
    script.run.homeserver.rooms.store(redaction);
    true
}

fn the_bot_has_repeated_the_redaction(script: &mut Script, _: &mut dyn Network) -> bool {
    last_event_of_ghost(script).redacted_by == Some(names().bot())
}

fn an_erasure_was_committed<const ROOM: usize, const IS_EXPECTED: bool>(
    script: &mut Script,
    _: &mut dyn Network,
) -> bool {
    let mut writes = script.run.ledger.writes.of_room(ROOM);
    let is_erased = writes.any(|it| it.is_erasure && it.target == last_seq(script) && !it.result.is_null());
    assert_eq!(is_erased, IS_EXPECTED);
    true
}

#[test]
fn the_entry_is_erased_if_the_moderator_has_the_right() {
    check(|seed, _| {
        Script::begin(
            seed,
            &[
                a_chat_user_writes::<TEAM>,
                events_have_crossed::<1>,
                the_user_edits::<TEAM>,
                events_have_crossed::<2>,
                the_database_is_lost,
                the_moderator_redacts_after_a_backup,
                the_homeserver_is_restored_during_the_rebuild,
                the_bot_has_repeated_the_redaction,
                an_erasure_was_committed::<TEAM, true>,
            ],
        )
    });
}

#[test]
fn the_redaction_of_a_second_file_removes_the_whole_message() {
    fn the_first_event_is_redacted(script: &mut Script, _: &mut dyn Network) -> bool {
        events_of_ghosts(script).all(|it| !it.is_visible())
    }

    check(|seed, _| {
        Script::begin(
            seed,
            &[
                a_chat_user_uploads_two_files,
                events_have_crossed::<2>,
                the_database_is_lost,
                the_moderator_redacts_after_a_backup,
                the_homeserver_is_restored_during_the_rebuild,
                the_first_event_is_redacted,
            ],
        )
    });
}

#[test]
fn a_message_stays_in_tigerchat_if_the_moderator_has_no_role_there() {
    check(|seed, _| {
        Script::begin(
            seed,
            &[
                a_chat_user_writes::<LOBBY>,
                events_have_crossed::<1>,
                the_database_is_lost,
                the_moderator_redacts_after_a_backup,
                the_homeserver_is_restored_during_the_rebuild,
                the_bot_has_repeated_the_redaction,
                an_erasure_was_committed::<LOBBY, false>,
            ],
        )
    });
}

#[test]
fn an_edit_stays_in_tigerchat_if_the_moderator_has_no_role_there() {
    check(|seed, _| {
        Script::begin(
            seed,
            &[
                a_chat_user_writes::<LOBBY>,
                events_have_crossed::<1>,
                the_user_edits::<LOBBY>,
                events_have_crossed::<2>,
                the_database_is_lost,
                the_moderator_redacts_after_a_backup,
                the_homeserver_is_restored_during_the_rebuild,
                the_bot_has_repeated_the_redaction,
                an_erasure_was_committed::<LOBBY, false>,
            ],
        )
    });
}
