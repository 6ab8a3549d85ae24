//! A link against scripted replies. The simulator runs it against clusters.

use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::time::Duration;

use serde_json::{Value, json};

use crate::{Link, Output, Report, Side};

/// Lists two rooms, and lets `answer` reply to their commands for half a minute. Returns all output.
fn run(mut answer: impl FnMut(&Value) -> Option<Value>) -> (Link, Vec<Output>) {
    let (mut link, mut now, mut outputs) = (Link::new("eu", "us"), Duration::ZERO, Vec::new());
    [Side::Source, Side::Destination].into_iter().for_each(|side| link.connected(now, side, "cluster"));
    let mut changes = json!({"id": crate::FIRST_ID, "changes": {"items": [{"room": "a"}, {"room": "b"}]}});
    while now < Duration::from_secs(30) {
        while let Some(output) = link.poll(now) {
            if let Output::Send(_, frame) = &output {
                let command: Value = serde_json::from_str(frame).unwrap();
                if command.get("changes").is_some() {
                    changes["id"] = command["id"].clone();
                } else if let Some(mut reply) = answer(&command) {
                    reply["id"] = command["id"].clone();
                    link.receive(now, &reply.to_string());
                }
            }
            outputs.push(output);
        }
        link.receive(now, &core::mem::replace(&mut changes, json!({})).to_string());
        now += Duration::from_millis(100);
    }
    (link, outputs)
}

#[test]
fn a_silent_destination_gets_one_window_of_an_endless_backlog() {
    let (batch, mut sent) = ("x".repeat(40_000), [0, 0]);
    let (link, outputs) = run(|command| {
        if let Some(import) = command.get("import") {
            sent[usize::from(import["room"] == "b")] += 1;
            return None;
        }
        Some(json!({"export": {"batch": batch, "position": "p", "more": true}}))
    });
    assert!((26..=31).contains(&(sent[0] + sent[1])) && sent[1] > 0, "{sent:?}");
    assert!(outputs.contains(&Output::Reconnect(Side::Destination)));
    assert_eq!(link.stats(Duration::from_secs(30)).lag, Duration::from_secs(30));
}

#[test]
fn a_blocked_room_is_reported_once_and_stops_no_other() {
    let (mut refusals, mut confirmed) = (0, Vec::new());
    let (link, outputs) = run(|command| {
        confirmed.extend(command.get("confirm").map(|it| it["room"].clone()));
        Some(match command.get("export") {
            Some(export) if export["after"].is_null() => json!({"export": {"batch": "probe", "more": true}}),
            Some(_) => json!({"export": {"position": "p", "lag": 1}}),
            None if command["import"]["room"] == "a" && refusals < 9 => {
                refusals += 1;
                json!({"error": {"code": 13010}})
            }
            None => json!({"import": {"position": "p"}}),
        })
    });
    let reports: Vec<_> = outputs.iter().filter(|it| !matches!(it, Output::Send(..))).collect();
    assert!(
        matches!(
            reports[..],
            [Output::Report(Report::Blocked { .. }), Output::Report(Report::Resumed { .. })]
        ),
        "{reports:?}"
    );
    assert_eq!(confirmed, ["b", "a"]);
    assert_eq!(link.stats(Duration::from_secs(30)).behind, 0);
}
