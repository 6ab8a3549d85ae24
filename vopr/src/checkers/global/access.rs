//! The `global-access` checker (I79, I102): a user who is banned, or removed from a private room, is sent nothing that follows that
//! entry in their region's copy, unless they have been admitted again.

use io_sim::observe::global::{GlobalEvent, Id, kind};

use super::copies::Original;
use super::{Run, require};

pub(super) fn check(run: &Run, region: usize, event: &GlobalEvent) -> Result<(), String> {
    let GlobalEvent::Received { user, room, epoch, seq } = event else { return Ok(()) };
    let Some(copy) = run.regions[region].state.copies.get(room).filter(|it| it.epoch == *epoch) else {
        return Ok(());
    };
    let is_private = copy.room.is_some_and(|it| run.originals[&it].body["kind"] == "private");
    // `None` unless the entry changes this user's role. A user's own step yields to a concurrent change.
    let removes = |change: &Original| {
        let role = change.body["role"]
            .as_str()
            .filter(|_| change.body["user"] == *user && change.entry.author != *user)?;
        Some(role == "banned" || (is_private && role == "none"))
    };
    // Across a gap, an admission arrives without its entry.
    let admits = |(_, change): (&Id, &Original)| removes(change) == Some(false) && run.may_have_gap();
    let (mut newest, mut removal) = (Id::default(), None);
    for entry in copy.entries.values().filter(|it| it.kind == kind::MEMBER) {
        if let Some(is_out) = removes(&run.originals[&entry.id]).filter(|_| newest < entry.id) {
            removal = removal.filter(|_| !run.originals.range(newest..entry.id).any(admits));
            (newest, removal) = (entry.id, removal.or(Some(entry.seq)).filter(|_| is_out));
        }
    }

    let Some(removal) = removal.filter(|_| !run.originals.range(newest..).any(admits)) else { return Ok(()) };
    require(*seq <= removal, || {
        format!("{user} gets entry {seq} of {copy}, but was removed by entry {removal}")
    })
}
