//! The `global-erasure` checker (I80): in a copy that has an erasure, its target has no body, nor have the target's edits and
//! reactions. No body returns. At the end, no region serves what any has erased.

use std::collections::BTreeSet;

use io_sim::observe::global::{Audit, GlobalEvent, Id, kind};

use super::copies::{RoomCopy, id_of};
use super::{Run, require};

pub(super) fn check(run: &Run, region: usize, event: &GlobalEvent) -> Result<(), String> {
    match event {
        GlobalEvent::Rewritten { room, entry } => require(entry.body.is_none(), || {
            format!("entry {} of {} has a body again", entry.seq, run.copy(region, room))
        }),
        GlobalEvent::Inspected { room } => {
            let copy = run.copy(region, room);
            let erased = erased_in(run, copy).collect();
            let kept = copy.merged().find(|it| it.body.is_some() && is_covered(run, &erased, it.id));
            kept.map_or(Ok(()), |it| Err(format!("{copy} keeps the body of {it:?} after an erasure")))
        }
        GlobalEvent::End(audits) => {
            let erased = audits.iter().flat_map(|it| erased_in(run, run.copy(it.region, &it.room))).collect();
            audits.iter().try_for_each(|audit| check_answers(run, &erased, audit))
        }
        _ => Ok(()),
    }
}

pub(super) fn erased_in(run: &Run, copy: &RoomCopy) -> impl Iterator<Item = Id> {
    copy.entries.values().filter_map(|it| match it.kind {
        kind::ERASURE => run.originals[&it.id].target,
        _ => it.body.is_none().then_some(it.id),
    })
}

fn is_covered(run: &Run, erased: &BTreeSet<Id>, id: Id) -> bool {
    let amendment = run.originals.get(&id).filter(|it| matches!(it.entry.kind, kind::EDIT | kind::REACTION));
    erased.contains(&id) || amendment.and_then(|it| it.target).is_some_and(|it| erased.contains(&it))
}

fn check_answers(run: &Run, erased: &BTreeSet<Id>, audit: &Audit) -> Result<(), String> {
    let copy = run.copy(audit.region, &audit.room);
    for event in audit.merged.iter().chain(&audit.current) {
        require(event["body"].is_null() || !is_covered(run, erased, id_of(event)), || {
            format!("{copy} serves {event}, which is erased")
        })?;
    }
    let settings = erased.iter().map(|it| &run.originals[it]).filter(|it| it.entry.kind == kind::SETTINGS);
    for (original, name) in settings.flat_map(|it| [(it, "title"), (it, "meta")]) {
        require(original.body.get(name) != Some(&audit.info[name]), || {
            format!("{copy} has the {name} of {:?}, which is erased", original.entry)
        })?;
    }
    Ok(())
}
