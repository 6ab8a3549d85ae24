//! Events that the homeserver fetches only after a rebuild, and that are older than all entries which that could read.

use io_sim::application::{Application, Network};
use serde_json::json;

use super::gaps::{messages_are_missed, the_gap_can_be_filled};
use super::{
    SENDER, Script, Step, check, last_message_has_crossed, sender_joins_and_writes, sender_writes,
    the_database_is_lost,
};
use crate::actions::CHAT_USERS;
use crate::homeserver::rooms::Event;
use crate::ledger::LOBBY;

/// After these, the bridge has been rebuilt, and has yet to see the missed messages.
const BEGINNING: &[Step] = &[
    sender_joins_and_writes,
    last_message_has_crossed,
    messages_are_missed,
    earlier_entries_expire,
    the_database_is_lost,
    the_rebuild_has_ended,
];

fn begin(seed: u64, later_steps: &[Step]) -> Box<dyn Application> {
    let steps = [BEGINNING, later_steps].concat().leak();
    Box::new(Script::with_retention(seed, steps, true))
}

pub(super) fn earlier_entries_expire(script: &mut Script, _: &mut dyn Network) -> bool {
    if script.run.backend.is_idle() {
        script.run.publish(LOBBY, CHAT_USERS[0], 0);
    }
    script.run.backend.logs[LOBBY].len() > 20
}

pub(super) fn the_link_redacts_what_expires(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.redact_expired(LOBBY);
    true
}

pub(super) fn the_rebuild_has_ended(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.host.link_records().values().any(|it| it["recovery"]["expired_until"].as_u64() > Some(0))
}

pub(super) fn the_sender_is_deleted(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.ledger.obstacles.deleted_matrix_user = Some(SENDER);
    let deletion = json!({"user": SENDER, "erase": true});
    script.run.backend.call(script.run.ledger.now, None, "user_delete", deletion);
    true
}

fn late_messages(script: &Script) -> impl Iterator<Item = &Event> {
    script.run.homeserver.rooms.events.iter().filter(|it| it.is_late)
}

/// The bridge searches when an event of that server arrives.
pub(super) fn another_event_arrives(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.homeserver.rooms.store(Event { kind: "m.call.candidates", ..script.message("") });
    true
}

#[test]
fn they_are_listed_for_later_deletions() {
    fn they_are_listed(script: &mut Script, _: &mut dyn Network) -> bool {
        let rows = script.run.host.rows_of_links();
        let is_listed = |id: &str| rows.iter().any(|it| it.contains("/unplaced/") && it.ends_with(id));
        late_messages(script).all(|it| is_listed(&it.id))
    }

    check(|seed, _| {
        begin(seed, &[sender_writes, last_message_has_crossed, the_gap_can_be_filled, they_are_listed])
    });
}

#[test]
fn they_are_redacted_if_their_sender_has_been_deleted() {
    fn the_first_message_is_redacted(script: &mut Script, _: &mut dyn Network) -> bool {
        script.run.homeserver.rooms.events.iter().any(|it| it.sender == SENDER && !it.is_visible())
    }

    fn they_are_redacted(script: &mut Script, _: &mut dyn Network) -> bool {
        late_messages(script).all(|it| !it.is_visible())
    }

    const STEPS: &[Step] = &[
        the_sender_is_deleted,
        the_first_message_is_redacted,
        the_gap_can_be_filled,
        another_event_arrives,
        they_are_redacted,
    ];
    check(|seed, _| begin(seed, STEPS));
}
