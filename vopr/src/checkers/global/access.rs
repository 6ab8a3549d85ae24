//! The `global-access` checker (I79, I102): a user who is banned, or removed from a private room, is sent nothing that follows that
//! entry in their region's copy, unless they have been admitted again.

use io_sim::observe::global::{GlobalEvent, Id, kind};

use super::copies::{Original, RoomCopy};
use super::{Run, excuse, require};

pub(super) fn check(run: &Run, region: usize, event: &GlobalEvent) -> Result<(), String> {
    let GlobalEvent::Received { user, room, epoch, seq } = event else { return Ok(()) };
    let Some(copy) = run.regions[region].state.copies.get(room).filter(|it| it.epoch == *epoch) else {
        return Ok(());
    };
    let Some(removal) = removal_of(run, copy, user, &|_| false).filter(|it| it < seq) else { return Ok(()) };
    if excuse("global-ban-at-release-3", has_undone(run, copy, user, removal)) {
        return Ok(());
    }

    // A peer's state brings an admission without its entry.
    let with_state = removal_of(run, copy, user, &|id| run.was_sent_as_state(region, room, id));
    require(excuse("global-state-before-entry", with_state.is_none_or(|it| *seq <= it)), || {
        format!("{user} gets entry {seq} of {copy}, but was removed by entry {removal}")
    })
}

/// Whether the copy may have applied a user's own step under release 3, which lets the later id win over their removal.
fn has_undone(run: &Run, copy: &RoomCopy, user: &str, removal: u64) -> bool {
    let removal_id = copy.entries.values().find(|it| it.seq == removal).map(|it| it.id);
    copy.entries.values().any(|entry| {
        let is_own_step = entry.kind == kind::MEMBER
            && entry.author == user
            && run.originals[&entry.id].body["user"] == user;
        is_own_step && !entry.is_superseded && entry.view.is_none() && Some(entry.id) > removal_id
    })
}

/// The sequence since which a user has been excluded. The changes that are `in_state` count without their entries.
fn removal_of(run: &Run, copy: &RoomCopy, user: &str, in_state: &dyn Fn(Id) -> bool) -> Option<u64> {
    let is_private = copy.room.is_some_and(|it| run.originals[&it].body["kind"] == "private");
    // `None` unless the entry changes this user's role. A user's own step yields to a concurrent change.
    let removes = |change: &Original| {
        let role = change.body["role"]
            .as_str()
            .filter(|_| change.body["user"] == user && change.entry.author != user)?;
        Some(role == "banned" || (is_private && role == "none"))
    };
    let admits = |(id, change): (&Id, &Original)| {
        let is_of_room = change.room.zip(copy.room).is_none_or(|(its, own)| its == own);
        in_state(*id) && is_of_room && removes(change) == Some(false)
    };

    let mut newest = Id::default();
    let mut removal = None;
    for entry in copy.entries.values().filter(|it| it.kind == kind::MEMBER) {
        if let Some(is_out) = removes(&run.originals[&entry.id]).filter(|_| newest < entry.id) {
            removal = removal.filter(|_| !run.originals.range(newest..entry.id).any(admits));
            (newest, removal) = (entry.id, removal.or(Some(entry.seq)).filter(|_| is_out));
        }
    }

    removal.filter(|_| !run.originals.range(newest..).any(admits))
}
