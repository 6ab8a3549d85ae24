//! Messages from before a link whose server's clock was ahead. The search for late events must not carry them.

use io_sim::application::{Application, Network};
use serde_json::{Value, json};

use super::{SENDER, Script, Step, check, last_message_has_crossed, sender_writes};
use crate::homeserver::rooms::{EPOCH_MS, Event};
use crate::host::names;
use crate::ledger::LOBBY;

const HOUR_MS: u64 = 3_600_000;
/// The bridge lists the events that it has handled for this long.
const MONTH_MS: u64 = 30 * 24 * HOUR_MS;
const EARLY_TEXT: &str = "written before the link";

/// Stores events before the link exists. The sender's clock is ahead by each of `leads` in turn.
fn begin_after(seed: u64, leads: &[u64], steps: &'static [Step]) -> Box<dyn Application> {
    let mut script = Script::new(seed, steps);
    let room = script.run.matrix_room(LOBBY);

    // A later join of the bot would show the search where the link begins.
    for user in [SENDER, &names().bot()] {
        script.run.homeserver.rooms.store(Event::member(&room, user, user, "join"));
    }

    for (index, lead) in leads.iter().enumerate() {
        let mut event = Event { time: Some(EPOCH_MS + lead), ..script.message(EARLY_TEXT) };
        if index + 1 < leads.len() {
            // The bridge ignores these, so they cost little.
            event.kind = "m.call.candidates";
        }
        script.run.homeserver.rooms.store(event);
    }

    script.run.homeserver.skip_transactions();
    Box::new(script)
}

fn no_early_message_has_crossed(script: &mut Script, _: &mut dyn Network) -> bool {
    let mut events = script.run.homeserver.rooms.events.iter().filter(|it| it.content["body"] == EARLY_TEXT);
    assert!(events.all(|it| script.run.host.entries_of(&it.id).is_empty()));
    true
}

/// The cluster's clock cannot jump, so this moves the events and the link's start into the past.
fn a_month_passes(script: &mut Script, cluster: &mut dyn Network) -> bool {
    let run = &mut script.run;
    for event in &mut run.homeserver.rooms.events {
        event.time = Some(event.time.unwrap_or(EPOCH_MS + event.stored_at) - MONTH_MS - 2 * HOUR_MS);
    }

    let mut rows = run.host.rows();
    rows.retain(|key, _| !key.contains("/seen"));
    for (_, row) in rows.iter_mut().filter(|(key, _)| key.starts_with("links/")) {
        let mut record: Value = serde_json::from_str(row).expect("it is JSON");
        let since = record["since_event"].as_u64().expect("it is a number");
        record["since_event"] = json!(since - MONTH_MS - 2 * HOUR_MS);
        *row = record.to_string();
    }
    run.host.put_back(rows, cluster, &mut run.ledger);
    true
}

#[test]
fn they_do_not_cross_at_the_limit_of_a_search() {
    const STEPS: &[Step] = &[sender_writes, last_message_has_crossed, no_early_message_has_crossed];
    check(|seed, _| begin_after(seed, &[HOUR_MS; 1_100], STEPS));
}

#[test]
fn they_do_not_cross_when_the_link_has_forgotten_its_first_events() {
    const STEPS: &[Step] =
        &[a_month_passes, sender_writes, last_message_has_crossed, no_early_message_has_crossed];
    check(|seed, _| begin_after(seed, &[HOUR_MS, 3 * HOUR_MS], STEPS));
}
