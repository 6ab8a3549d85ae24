//! The `global-durability` checker (I76): an acknowledged write is in its region's copy, and whatever one surviving copy has
//! had reaches all others. A copy is deleted only on request.

use io_sim::observe::global::{GlobalEvent, REGIONS};

use super::copies::number;
use super::{Run, excuse, require};

pub(super) fn check(run: &Run, region: usize, event: &GlobalEvent) -> Result<(), String> {
    match event {
        GlobalEvent::Acknowledged { request, reply, .. } => {
            let copy = request["room"].as_str().and_then(|it| run.regions[region].state.copies.get(it));
            let copy =
                copy.filter(|it| Some(it.epoch) == number(&reply["epoch"]) && reply["duplicate"] != true);
            let Some((copy, seq)) = copy.zip(number(&reply["seq"])) else { return Ok(()) };
            let stored = copy.entries.get(&seq).map(|it| &run.originals[&it.id]);
            let is_stored = stored.is_some_and(|it| {
                it.entry.body.is_none() || request.get("body").is_none_or(|body| *body == it.body)
            });
            // While retention waits for no peer, an entry can expire before its copy is inspected.
            let is_unseen = stored.is_none() && seq < copy.first;
            require(is_stored || is_unseen, || {
                format!("{request} was acknowledged as entry {seq} of {copy}, which is another")
            })
        }
        GlobalEvent::Deleted { room } => {
            let copy = run.copy(region, room);
            require(copy.room.is_none_or(|id| run.condemned.iter().any(|(room, _)| *room == id)), || {
                format!("{copy} is deleted without a request")
            })
        }
        GlobalEvent::End(audits) => {
            for (audit, peer) in audits.iter().flat_map(|it| run.survivors().map(move |peer| (it, peer))) {
                let copy = run.copy(audit.region, &audit.room);
                let other = run.regions[peer].state.copies.get(&audit.room);
                let other = other.ok_or_else(|| format!("{copy} has no copy in {}", REGIONS[peer]))?;
                let mut lacking = copy.entries.values().filter(|it| run.lacks(other, it.id));
                let is_excused = |id| {
                    excuse("global-expired-entry", run.is_gone(peer, id))
                        || excuse("global-erasure-before-target", run.may_precede_target(peer, other, id))
                };
                if let Some(entry) = lacking.find(|it| !is_excused(it.id)) {
                    return Err(format!("{other} lacks {entry:?} of {copy}"));
                }
            }
            Ok(())
        }
        _ => Ok(()),
    }
}
