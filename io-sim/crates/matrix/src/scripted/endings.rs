//! Deletions of a room at the worst moment of another accident.

use io_sim::application::{Network, OlderStore};
use serde_json::json;

use super::{
    SENDER, Script, bridge_restarts, check, last_message_has_crossed, sender_joins_and_writes,
    the_database_is_lost, the_homeserver_is_restored_during_the_rebuild,
};
use crate::actions::CHAT_USERS;
use crate::homeserver::rooms::{Event, MESSAGE, REDACTION};
use crate::host::names;
use crate::ledger::LOBBY;
use crate::obstacles::BOT_LEVEL;

fn a_chat_user_writes(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.publish(LOBBY, CHAT_USERS[0], 0);
    true
}

pub(super) fn the_room_is_deleted(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.delete_open_room();
    script.run.ledger.link_changes[LOBBY] += 1;
    true
}

#[test]
fn a_link_ends_if_its_room_is_deleted_before_a_lost_redaction_is_repeated() {
    fn the_sender_redacts_after_a_backup(script: &mut Script, _: &mut dyn Network) -> bool {
        script.backup = Some(script.run.copy(OlderStore::Homeserver));
        let content = json!({"redacts": script.last_event_of_sender().id});
        let redaction = Event::new(&script.run.matrix_room(LOBBY), SENDER, REDACTION, content);
        script.run.homeserver.rooms.store(redaction);
        true
    }

    fn the_room_is_deleted_at_the_restore(script: &mut Script, cluster: &mut dyn Network) -> bool {
        the_homeserver_is_restored_during_the_rebuild(script, cluster) && the_room_is_deleted(script, cluster)
    }

    check(|seed, _| {
        Script::begin(
            seed,
            &[
                sender_joins_and_writes,
                last_message_has_crossed,
                the_database_is_lost,
                the_sender_redacts_after_a_backup,
                the_room_is_deleted_at_the_restore,
            ],
        )
    });
}

#[test]
fn a_link_ends_if_the_database_is_lost_just_after_its_refused_redactions_are_done() {
    fn redactions_are_refused_once_it_has_crossed(script: &mut Script, _: &mut dyn Network) -> bool {
        let is_of_ghost = |it: &Event| it.kind == MESSAGE && it.sender != names().bot();
        let has_crossed = script.run.homeserver.rooms.events.iter().any(is_of_ghost);
        if has_crossed {
            script.run.set_power(BOT_LEVEL, Some(100));
        }
        has_crossed
    }

    fn redactions_are_allowed_once_they_are_listed(script: &mut Script, _: &mut dyn Network) -> bool {
        let is_listed = script.run.homeserver.list()["pages"]["count"] == 1;
        if is_listed {
            script.run.end_obstacles();
        }
        is_listed
    }

    fn the_database_is_lost_when_the_bot_leaves(script: &mut Script, cluster: &mut dyn Network) -> bool {
        let room = script.run.matrix_room(LOBBY);
        if script.run.homeserver.rooms.membership(&room, &names().bot()) != "leave" {
            return false;
        }

        // Otherwise the homeserver would accept a repeated redaction by its transaction id.
        script.run.homeserver.crash(&mut script.run.ledger);
        the_database_is_lost(script, cluster)
    }

    check(|seed, _| {
        Script::begin(
            seed,
            &[
                a_chat_user_writes,
                redactions_are_refused_once_it_has_crossed,
                the_room_is_deleted,
                redactions_are_allowed_once_they_are_listed,
                the_database_is_lost_when_the_bot_leaves,
            ],
        )
    });
}

#[test]
fn a_restart_before_the_end_is_listed_does_not_rebuild_the_link() {
    fn the_bridge_restarts_when_it_has_left(script: &mut Script, cluster: &mut dyn Network) -> bool {
        let records = script.run.host.link_records();
        let Some((id, _)) = records.iter().find(|(_, it)| it["ending"] == "Left") else { return false };

        assert_eq!(script.run.homeserver.list()["links"][id.to_string()]["ending"], "Redacting");
        bridge_restarts(script, cluster)
    }

    fn the_link_ends_without_a_rebuild(script: &mut Script, _: &mut dyn Network) -> bool {
        let records = script.run.host.link_records();
        assert!(records.values().all(|it| it["recovery"]["is_database_behind"] == false));
        records.values().all(|it| it["ending"].is_null())
    }

    check(|seed, _| {
        Script::begin(
            seed,
            &[
                sender_joins_and_writes,
                last_message_has_crossed,
                the_room_is_deleted,
                the_bridge_restarts_when_it_has_left,
                the_link_ends_without_a_rebuild,
            ],
        )
    });
}

#[test]
fn a_restore_before_the_end_is_listed_repeats_that_end() {
    fn the_homeserver_is_backed_up(script: &mut Script, _: &mut dyn Network) -> bool {
        script.backup = Some(script.run.copy(OlderStore::Homeserver));
        true
    }

    fn it_is_restored_when_the_bridge_has_left(script: &mut Script, cluster: &mut dyn Network) -> bool {
        if !script.run.host.link_records().values().any(|it| it["ending"] == "Left") {
            return false;
        }

        script.run.put_back(script.backup.take().expect("a step has made it"), cluster);
        bridge_restarts(script, cluster)
    }

    check(|seed, _| {
        Script::begin(
            seed,
            &[
                a_chat_user_writes,
                sender_joins_and_writes,
                last_message_has_crossed,
                the_homeserver_is_backed_up,
                the_room_is_deleted,
                it_is_restored_when_the_bridge_has_left,
            ],
        )
    });
}
