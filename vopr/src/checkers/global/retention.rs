//! The `global-retention` checker (I81): an entry expires only after it has reached every region that has confirmed a
//! position in that copy, and is not dead.

use io_sim::observe::global::{GlobalEvent, REGIONS};

use super::{Run, require};

pub(super) fn check(run: &Run, region: usize, event: &GlobalEvent) -> Result<(), String> {
    let GlobalEvent::Trimmed { room, first } = event else { return Ok(()) };
    // A region that has been detached has no peers.
    if run.dead == Some(region) {
        return Ok(());
    }
    let copy = run.copy(region, room);
    for entry in copy.merged().filter(|it| it.seq < *first) {
        for peer in run.survivors().filter(|it| copy.confirmed.contains(it)) {
            require(run.has_reached(peer, entry.id), || {
                format!("{entry:?} expires from {copy}, but {} lacks it", REGIONS[peer])
            })?;
        }
    }
    Ok(())
}
