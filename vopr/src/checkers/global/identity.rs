//! The `global-identity` checker (I77): an id occurs once in a copy, and stands for the same entry in all of them. Only
//! rooms that were created apart are in conflict. The entries of a run are from one view.

use io_sim::observe::global::{Entry, GlobalEvent, REGIONS, kind};

use super::{Run, excuse, require};

pub(super) fn check(run: &Run, region: usize, event: &GlobalEvent) -> Result<(), String> {
    match event {
        GlobalEvent::Appended { room, entry } => check_entry(run, region, room, entry),
        GlobalEvent::Conflict { room, peer } => {
            let [own, theirs] = [region, *peer].map(|it| run.regions[it].state.copies.get(room)?.room);
            require(excuse("global-rival-rooms", own.is_none() || own != theirs), || {
                format!("{} refuses {} as another room of that name", REGIONS[*peer], run.copy(region, room))
            })
        }
        _ => Ok(()),
    }
}

/// Peers rely on having a prefix of each run, and a fork can keep an op that a later view has replaced.
fn check_view(run: &Run, new: &Entry) -> Result<(), String> {
    let Some(view) = new.view else { return Ok(()) };
    // The half of an id that follows the stamp.
    let run_of = |entry: &Entry| entry.id.0 & u128::from(u64::MAX);

    let mut written = run.originals.values().map(|it| &it.entry);
    let other = written.find(|it| run_of(it) == run_of(new) && it.view.is_some_and(|its| its != view));
    other.map_or(Ok(()), |it| Err(format!("{new:?} continues the run of {it:?} in another view")))
}

fn check_entry(run: &Run, region: usize, room: &str, entry: &Entry) -> Result<(), String> {
    let (copy, id) = (run.copy(region, room), entry.id);
    if let Some(seq) = copy.seqs.get(&id) {
        return Err(format!("{copy} has {id:?} as entries {seq} and {}", entry.seq));
    }
    let Some(original) = run.originals.get(&id) else { return check_view(run, entry) };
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
