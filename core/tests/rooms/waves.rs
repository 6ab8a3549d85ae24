//! Pages of current messages between long waves of other entries.

use serde_json::{Value, json};

use super::{harness, restart_from_checkpoint, team};
use crate::support::gateway::Harness;
use crate::support::users::{User, column_of, number};

/// Adds this many entries to `team`, by setting and removing a reaction.
pub(super) fn react_often(harness: &mut Harness, user: &mut User, seq: u64, count: usize) {
    for nth in 0..count {
        // A user has a limited number of idempotency keys with one time.
        if nth % 16 == 0 {
            harness.pass(1);
        }
        user.ok(harness, "react", json!({"room": "team", "seq": seq, "emoji": "x", "remove": nth % 2 == 1}));
    }
}

fn page(harness: &mut Harness, user: &mut User, mut fields: Value) -> Value {
    fields["room"] = "team".into();
    fields["current"] = true.into();
    user.ok(harness, "history", fields)
}

#[test]
fn a_page_finds_the_messages_beyond_a_wave_in_both_directions() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let first = ada.send(harness, "team", "a");
    let second = ada.send(harness, "team", "b");
    react_often(harness, &mut ada, first, 4_200);

    let newest = page(harness, &mut ada, json!({}));
    assert_eq!(column_of(&newest["messages"], "body"), json!(["a", "b"]));
    assert_eq!(number(&newest["to"]), second + 4_200);

    let rest = page(harness, &mut ada, json!({"from": second + 1}));
    assert_eq!([&rest["messages"], &rest["to"], &rest["newer"]], [&json!([]), &newest["to"], &json!(false)]);

    ada.send(harness, "team", "c");
    restart_from_checkpoint(harness);
    for (fields, bodies) in [
        (json!({"from": second + 1}), json!(["c"])),
        (json!({"limit": 2}), json!(["b", "c"])),
        (json!({"around": second + 2_000, "limit": 2}), json!(["b", "c"])),
    ] {
        assert_eq!(column_of(&page(harness, &mut ada, fields)["messages"], "body"), bodies);
    }
}

#[test]
fn no_message_between_waves_is_skipped() {
    let harness = &mut harness();
    let mut ada = team(harness).0;
    let first = ada.send(harness, "team", "first");
    let mut seqs = vec![first];
    for length in [30, 32, 34, 36, 70, 0, 300] {
        let target = if length % 4 == 0 { first } else { seqs[seqs.len() - 1] };
        react_often(harness, &mut ada, target, length);
        seqs.push(ada.send(harness, "team", "next"));
    }

    for pair in seqs.windows(2) {
        for inset in 0..(pair[1] - pair[0]).min(3) {
            let older = page(harness, &mut ada, json!({"before": pair[1] - inset, "limit": 1}));
            let newer = page(harness, &mut ada, json!({"from": pair[0] + 1 + inset, "limit": 1}));
            assert_eq!([older, newer].map(|page| number(&page["messages"][0]["seq"])), pair);
        }
    }
}
