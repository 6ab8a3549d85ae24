//! The `global-identity` checker (I77): an id occurs once in a copy, and stands for the same entry in all of them.

use io_sim::observe::global::{GlobalEvent, kind};

use super::{Run, require};

pub(super) fn check(run: &Run, region: usize, event: &GlobalEvent) -> Result<(), String> {
    let GlobalEvent::Appended { room, entry } = event else { return Ok(()) };
    let (copy, id) = (run.copy(region, room), entry.id);
    if let Some(seq) = copy.seqs.get(&id) {
        return Err(format!("{copy} has {id:?} as entries {seq} and {}", entry.seq));
    }
    let Some(original) = run.originals.get(&id) else { return Ok(()) };
    require(copy.room.zip(original.room).is_none_or(|(own, its)| own == its), || {
        format!("{copy} gets {id:?} from another room of that name")
    })?;
    // An erasure's body is a sequence of its copy.
    let has_its_body =
        entry.kind == kind::ERASURE || entry.body.is_none() || entry.body == original.entry.body;
    let has_its_target = match copy.target_of(entry) {
        None => original.target.is_none_or(|it| copy.get(it).is_none()),
        target => target == original.target,
    };
    let is_same = (entry.kind, &entry.author) == (original.entry.kind, &original.entry.author);
    require(is_same && has_its_body && has_its_target, || {
        format!("{copy} has {entry:?}, which was written as {:?} for {:?}", original.entry, original.target)
    })
}
