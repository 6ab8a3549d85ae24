//! The `global-convergence` checker (I75): at the end, all surviving regions give the same members, settings, mentions, bodies
//! and reactions. Bodies and reactions also follow from the merged order, and a deleted room is in no region.

use std::collections::BTreeMap;

use io_sim::observe::global::{Audit, GlobalEvent, Id, kind};
use serde_json::{Value, json};

use super::copies::{RoomCopy, body_of, id_of};
use super::{Run, excuse, require};

const SETTINGS: [&str; 6] = ["kind", "title", "meta", "slow_mode", "retain_bytes", "home"];

/// A message's current body, and the count of each emoji.
type Message = (Value, BTreeMap<String, u64>);

pub(super) fn check(run: &Run, _: usize, event: &GlobalEvent) -> Result<(), String> {
    let GlobalEvent::End(audits) = event else { return Ok(()) };
    for audit in audits {
        let copy = run.copy(audit.region, &audit.room);
        let is_deleted = |room| {
            run.survivors().any(|it| run.regions[it].state.deleted.contains_key(&room))
                && !excuse("global-void-deletion", run.may_return(room))
        };
        require(!copy.room.is_some_and(is_deleted), || format!("{copy} has outlived its deletion"))?;
        let messages = copy.merged().filter(|it| it.kind == kind::MESSAGE).map(|it| it.id);
        require(messages.eq(audit.current.iter().map(id_of)), || {
            format!("the current pages of {copy} have other messages than its history")
        })?;
        for event in &audit.current {
            let expected = merge(run, copy, id_of(event));
            require(shown(event) == expected, || format!("{copy} serves {event}, expected {expected:?}"))?;
        }
        for twin in audits.iter().filter(|it| it.room == audit.room && it.region > audit.region) {
            let other = run.copy(twin.region, &twin.room);
            compare(audit, twin).map_err(|what| format!("{copy} and {other} differ in {what}"))?;
        }
    }
    Ok(())
}

fn shown(event: &Value) -> Message {
    let reactions = event["reactions"].as_array().into_iter().flatten();
    let counts = reactions.map(|it| (it["emoji"].to_string(), it["count"].as_u64().unwrap_or_default()));
    (event["body"].clone(), counts.collect())
}

/// Applies a message's edits and reactions in the merged order.
fn merge(run: &Run, copy: &RoomCopy, message: Id) -> Message {
    let (mut body, mut reactions) = (copy.get(message).map(body_of).unwrap_or_default(), BTreeMap::new());
    for entry in copy.merged().filter(|it| run.originals[&it.id].target == Some(message)) {
        let written = &run.originals[&entry.id].body;
        if entry.kind == kind::EDIT && entry.body.is_some() {
            body = written.clone();
        } else if entry.kind == kind::REACTION {
            let stands = entry.body.is_some() && written["remove"] != true;
            reactions.insert((written["emoji"].to_string(), &entry.author), stands);
        }
    }
    let mut counts = BTreeMap::new();
    for ((emoji, _), _) in reactions.into_iter().filter(|(_, stands)| *stands) {
        *counts.entry(emoji).or_default() += 1;
    }
    (body, counts)
}

fn compare(one: &Audit, other: &Audit) -> Result<(), String> {
    let same = |name: &str, of: &dyn Fn(&Audit) -> Value| {
        require(of(one) == of(other), || format!("{name}: {} and {}", of(one), of(other)))
    };
    SETTINGS.into_iter().try_for_each(|name| same(name, &|it| it.info[name].clone()))?;
    same("members", &|audit| {
        let members = audit.members["members"].as_array().into_iter().flatten();
        members
            .map(|it| json!([it["user"], it["role"], it["muted"]]))
            .chain([audit.members["count"].clone()])
            .collect()
    })?;
    // Each copy expires its messages in its own order of arrival.
    if one.current.iter().map(id_of).eq(other.current.iter().map(id_of)) {
        same("mentions", &|it| it.info["mentions"].clone())?;
    }
    let twins = BTreeMap::from_iter(other.current.iter().map(|it| (id_of(it), it)));
    let mut pairs = one.current.iter().filter_map(|it| Some((it, twins.get(&id_of(it))?)));
    pairs.try_for_each(|(event, twin)| require(shown(event) == shown(twin), || format!("{event} and {twin}")))
}
