//! Gaps in the timeline that are larger than a routine search, and that the homeserver fills behind the link's position.

use io_sim::application::Network;

use super::{
    SENDER, Script, Step, bridge_restarts, check, last_message_has_crossed, sender_joins_and_writes,
    sender_writes,
};
use crate::homeserver::rooms::Event;
use crate::ledger::LOBBY;

/// Stores an event that the homeserver lacks until a later step.
pub(super) fn hide(script: &mut Script, event: Event) {
    script.run.homeserver.rooms.store(Event { is_late: true, reads_until_fetched: u8::MAX, ..event });
}

pub(super) fn messages_are_missed(script: &mut Script, _: &mut dyn Network) -> bool {
    for _ in 0..5 {
        let text = script.run.draft(LOBBY, SENDER, false);
        hide(script, script.message(&text));
    }
    true
}

/// The bridge ignores these, so they cost little.
fn other_events_are_missed<const COUNT: usize>(script: &mut Script, _: &mut dyn Network) -> bool {
    for _ in 0..COUNT {
        hide(script, Event { kind: "m.call.candidates", ..script.message("") });
    }
    true
}

/// The homeserver fetches the events at the next backward read.
pub(super) fn the_gap_can_be_filled(script: &mut Script, _: &mut dyn Network) -> bool {
    let hidden = script.run.homeserver.rooms.events.iter_mut().filter(|it| !it.is_fetched());
    hidden.for_each(|it| it.reads_until_fetched = 1);
    true
}

/// Waits until no earlier message makes the bridge search.
fn searches_have_settled(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.ledger.now > script.step_began_at + 2 * script.run.host.timing.compare
}

pub(super) fn searches_time_out<const IS_ON: bool>(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.homeserver.is_fetch_stalled = IS_ON;
    true
}

fn the_room_has_a_notice(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.backend.logs[LOBBY].values().any(|it| it["body"].to_string().contains("arrived too late"))
}

#[test]
fn a_gap_that_is_filled_in_the_background_crosses() {
    const STEPS: &[Step] = &[
        sender_joins_and_writes,
        last_message_has_crossed,
        searches_have_settled,
        messages_are_missed,
        other_events_are_missed::<450>,
        sender_writes,
        last_message_has_crossed,
        the_gap_can_be_filled,
    ];
    check(|seed, _| Script::begin(seed, STEPS));
}

#[test]
fn a_restart_does_not_forget_a_gap() {
    const STEPS: &[Step] = &[
        sender_joins_and_writes,
        last_message_has_crossed,
        searches_have_settled,
        messages_are_missed,
        other_events_are_missed::<450>,
        sender_writes,
        last_message_has_crossed,
        bridge_restarts,
        the_gap_can_be_filled,
    ];
    check(|seed, _| Script::begin(seed, STEPS));
}

#[test]
fn a_gap_crosses_after_its_searches_have_failed() {
    const STEPS: &[Step] = &[
        sender_joins_and_writes,
        last_message_has_crossed,
        searches_have_settled,
        searches_time_out::<true>,
        messages_are_missed,
        other_events_are_missed::<450>,
        sender_writes,
        last_message_has_crossed,
        searches_time_out::<false>,
        the_gap_can_be_filled,
    ];
    check(|seed, _| Script::begin(seed, STEPS));
}

#[test]
fn the_newest_part_of_a_gap_beyond_the_limit_crosses_with_a_notice() {
    const STEPS: &[Step] = &[
        sender_joins_and_writes,
        last_message_has_crossed,
        searches_have_settled,
        other_events_are_missed::<1_100>,
        messages_are_missed,
        sender_writes,
        last_message_has_crossed,
        the_gap_can_be_filled,
        the_room_has_a_notice,
    ];
    check(|seed, _| Script::begin(seed, STEPS));
}
