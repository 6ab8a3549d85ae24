//! The `global-identity` checker (I77): an id occurs once in a copy, and stands for the same entry in all of them. Only
//! rooms that were created apart are in conflict.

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

fn check_entry(run: &Run, region: usize, room: &str, entry: &Entry) -> Result<(), String> {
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
