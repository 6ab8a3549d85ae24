//! Edits that arrive after their message has been erased or has expired.

use io_sim::application::{Application, Network, OlderStore};
use serde_json::json;

use super::expired::{
    another_event_arrives, earlier_entries_expire, the_link_redacts_what_expires, the_rebuild_has_ended,
};
use super::gaps::{hide, the_gap_can_be_filled};
use super::{
    SENDER, Script, Step, check, last_message_has_crossed, sender_joins_and_writes, sender_writes,
    the_database_is_lost,
};
use crate::homeserver::rooms::{Event, MESSAGE};
use crate::ledger::LOBBY;

/// After these, the copy of the database knows of the erasure, and the cluster no longer does.
const BEGINNING: &[Step] = &[
    sender_joins_and_writes,
    last_message_has_crossed,
    an_edit_is_missed_and_its_message_is_erased,
    the_database_is_copied_after_the_redaction,
    earlier_entries_expire,
    sender_writes,
    last_message_has_crossed,
];

fn begin(seed: u64, later_steps: &[Step]) -> Box<dyn Application> {
    let steps = [BEGINNING, later_steps, &[the_edit_is_redacted]].concat().leak();
    Box::new(Script::with_retention(seed, steps, true))
}

fn edit_of(script: &mut Script, message: &str) -> Event {
    let text = script.run.draft(LOBBY, SENDER, true);
    let mut edit = script.message(&format!("* {text}"));
    edit.content["m.new_content"] = json!({"msgtype": "m.text", "body": text});
    edit.content["m.relates_to"] = json!({"rel_type": "m.replace", "event_id": message});
    edit
}

fn an_edit_is_missed_and_its_message_is_erased(script: &mut Script, _: &mut dyn Network) -> bool {
    let message = script.last_event_of_sender().id.clone();
    let edit = edit_of(script, &message);
    hide(script, edit);

    let seq = script.run.host.entries_of(&message)[0];
    script.run.write(LOBBY, None, "erase", json!({"seq": seq}));
    true
}

fn the_database_is_copied_after_the_redaction(script: &mut Script, _: &mut dyn Network) -> bool {
    let is_redacted = script.run.homeserver.rooms.events.iter().any(|it| !it.is_visible());
    let has_settled = script.run.ledger.now > script.step_began_at + script.run.host.timing.compare;
    if is_redacted && has_settled {
        script.backup = Some(script.run.copy(OlderStore::Bridge));
    }
    script.backup.is_some()
}

fn the_copy_is_put_back(script: &mut Script, cluster: &mut dyn Network) -> bool {
    script.run.put_back(script.backup.take().expect("a step has made it"), cluster);
    true
}

fn the_edit_is_redacted(script: &mut Script, _: &mut dyn Network) -> bool {
    let is_edit = |it: &&Event| it.is_late;
    !script.run.homeserver.rooms.events.iter().find(is_edit).expect("a step has made it").is_visible()
}

#[test]
fn it_is_redacted_if_it_arrives_after_the_rebuild() {
    const STEPS: &[Step] =
        &[the_copy_is_put_back, the_rebuild_has_ended, the_gap_can_be_filled, another_event_arrives];
    check(|seed, _| begin(seed, STEPS));
}

#[test]
fn it_is_redacted_if_the_rebuild_sees_it_first() {
    fn it_arrives_while_the_bridge_is_down(script: &mut Script, cluster: &mut dyn Network) -> bool {
        script.run.homeserver.rooms.events.iter_mut().for_each(|it| it.reads_until_fetched = 0);
        the_copy_is_put_back(script, cluster)
    }

    check(|seed, _| begin(seed, &[it_arrives_while_the_bridge_is_down]));
}

#[test]
fn it_is_redacted_if_a_transaction_announces_it_after_the_rebuild() {
    fn a_second_edit_is_announced(script: &mut Script, _: &mut dyn Network) -> bool {
        let erased = script.run.homeserver.rooms.events.iter().find(|it| !it.is_visible());
        let message = erased.expect("a step has waited for it").id.clone();
        let edit = edit_of(script, &message);
        script.run.homeserver.rooms.store(edit);
        true
    }

    fn the_second_edit_is_redacted(script: &mut Script, _: &mut dyn Network) -> bool {
        !script.last_event_of_sender().is_visible()
    }

    const STEPS: &[Step] = &[
        the_database_is_lost,
        the_rebuild_has_ended,
        a_second_edit_is_announced,
        the_second_edit_is_redacted,
        the_gap_can_be_filled,
        another_event_arrives,
    ];
    check(|seed, _| begin(seed, STEPS));
}

#[test]
fn a_refused_edit_is_redacted_with_its_expired_message() {
    fn the_sender_edits(script: &mut Script, _: &mut dyn Network) -> bool {
        let message = script.last_event_of_sender().id.clone();
        let edit = edit_of(script, &message);
        script.run.homeserver.rooms.store(edit);
        true
    }

    fn the_edit_is_refused(script: &mut Script, _: &mut dyn Network) -> bool {
        script.run.host.rows_of_links().iter().any(|it| it.contains("/uncarried/"))
    }

    fn both_are_redacted(script: &mut Script, _: &mut dyn Network) -> bool {
        let events = &script.run.homeserver.rooms.events;
        !events.iter().any(|it| it.sender == SENDER && it.kind == MESSAGE && it.is_visible())
    }

    const STEPS: &[Step] = &[
        sender_joins_and_writes,
        last_message_has_crossed,
        earlier_entries_expire,
        the_sender_edits,
        the_edit_is_refused,
        the_link_redacts_what_expires,
        both_are_redacted,
    ];
    check(|seed, _| Box::new(Script::matching(seed, STEPS, |it| !it.adopts && it.ledger.has_retention)));
}
