//! The `global-order` checker (I78): an entry follows all that its author's region had, in the merged order and in each
//! copy's own. Merged pages have the retained entries, sorted by id.

use io_sim::observe::global::{Entry, GlobalEvent};

use super::copies::{RoomCopy, id_of};
use super::{Run, excuse, require};

pub(super) fn check(run: &Run, region: usize, event: &GlobalEvent) -> Result<(), String> {
    match event {
        GlobalEvent::Appended { room, entry } => check_place(run, region, run.copy(region, room), entry),
        GlobalEvent::End(audits) => audits.iter().try_for_each(|audit| {
            let (copy, listed) = (run.copy(audit.region, &audit.room), audit.merged.iter());
            require(listed.clone().map(id_of).eq(copy.merged().map(|it| it.id)), || {
                let listed = Vec::from_iter(listed.filter_map(|it| it["seq"].as_str())).join(", ");
                let expected = Vec::from_iter(copy.merged().map(|it| it.seq));
                format!("the merged order of {copy} is {expected:?}, but its pages have [{listed}]")
            })
        }),
        _ => Ok(()),
    }
}

fn check_place(
    run: &Run,
    region: usize,
    copy: &RoomCopy,
    &Entry { id, seq, .. }: &Entry,
) -> Result<(), String> {
    let mut later = copy.seqs.range(id..).map(|(it, _)| it);
    let Some(original) = run.originals.get(&id) else {
        return later.next().map_or(Ok(()), |it| Err(format!("{copy} writes {id:?} after it has {it:?}")));
    };
    let effect = later.find(|it| run.originals[it].before.binary_search(&id).is_ok());
    if let Some(effect) = effect.filter(|_| !excuse("global-late-entry", run.may_be_late(region, id))) {
        return Err(format!("{copy} gets {id:?} after {effect:?}, whose region had it"));
    }
    // A copy that is detached can add an entry and expire it before it is inspected.
    if run.dead == Some(region) && copy.entries.len() as u64 + 1 < seq {
        return Ok(());
    }
    match original.before.iter().find(|it| run.lacks(copy, **it) && !run.may_be_late(region, **it)) {
        Some(cause) => {
            Err(format!("{copy} gets {id:?} without {:?}, which its region had", run.originals[cause].entry))
        }
        None => Ok(()),
    }
}
