//! A command of an earlier process of the bridge that is committed only after a rebuild.

use io_sim::application::Network;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::expired::{earlier_entries_expire, the_rebuild_has_ended};
use super::{
    SENDER, Script, Step, check, last_message_has_crossed, sender_joins_and_writes, the_database_is_lost,
};
use crate::homeserver::rooms::EPOCH_MS;
use crate::ledger::LOBBY;

fn the_bridge_is_lost_during_a_message(script: &mut Script, cluster: &mut dyn Network) -> bool {
    script.post();
    the_database_is_lost(script, cluster);
    script.run.host.starts_at = u64::MAX;
    true
}

fn the_bridge_starts(script: &mut Script, _: &mut dyn Network) -> bool {
    script.run.host.starts_at = script.run.ledger.now;
    true
}

/// The key that the bridge gives the command of the sender's last event.
fn key_of_last_event(script: &Script) -> String {
    let earlier =
        script.run.backend.logs[LOBBY].values().find(|it| it["author"] == SENDER && it["kind"] == 1);
    let earlier_key = earlier.and_then(|it| it["key"].as_str()).expect("a message has crossed");
    let tag = &earlier_key[12..20];

    let id = &script.last_event_of_sender().id;
    let hash = Sha256::new().chain_update((id.len() as u64).to_be_bytes()).chain_update(id).finalize();
    let event = u64::from_be_bytes(hash[..8].try_into().expect("it has 32 bytes")) >> 24;

    format!("{:012x}{tag}{event:010x}00", EPOCH_MS + script.run.ledger.now)
}

fn its_command_is_committed(script: &mut Script, _: &mut dyn Network) -> bool {
    let text = &script.last_event_of_sender().content["body"];
    let publish = json!({"room": "lobby", "key": key_of_last_event(script), "body": {"text": text}});
    script.run.backend.call(script.run.ledger.now, Some(SENDER), "publish", publish);
    true
}

#[test]
fn its_entry_stays_if_the_rebuild_has_taken_its_event_for_expired() {
    const STEPS: &[Step] = &[
        sender_joins_and_writes,
        last_message_has_crossed,
        the_bridge_is_lost_during_a_message,
        earlier_entries_expire,
        the_bridge_starts,
        the_rebuild_has_ended,
        its_command_is_committed,
        last_message_has_crossed,
    ];
    check(|seed, _| Box::new(Script::with_retention(seed, STEPS, true)));
}
