//! The `global-retention` checker (I81): an entry expires only after it has reached every region that has confirmed a
//! position in that copy, and is not dead.

use io_sim::observe::global::{GlobalEvent, Id, REGIONS};

use super::copies::Region;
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
            require(has_reached(run, &run.regions[peer], entry.id), || {
                format!("{entry:?} expires from {copy}, but {} lacks it", REGIONS[peer])
            })?;
        }
    }
    Ok(())
}

/// Whether the peer has had the entry, or may have dropped it with its target or because it began with later entries.
fn has_reached(run: &Run, peer: &Region, id: Id) -> bool {
    let is_gone = |target| {
        let is_retained = peer.state.copies.values().any(|it| it.get(target).is_some());
        peer.ever_expired.contains(&target) || (!is_retained && has_reached(run, peer, target))
    };
    peer.ever_had.contains(&id)
        || peer.unawaited.contains(&id)
        || run.originals[&id].needs().is_some_and(is_gone)
}
