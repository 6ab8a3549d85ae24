//! The `global-withholding` checker (I104): no user reads a restored or forked copy while it has text that an attached peer
//! had erased before that loss.

use io_sim::observe::global::{GlobalEvent, Id};

use super::erasure::erased_in;
use super::{Run, excuse, require};

#[derive(Debug, Default)]
pub(super) struct Withholding {
    owed: Vec<OwedErasure>,
}

/// An entry that a restore has brought back to `region`, and that `peer` had erased.
#[derive(Debug)]
struct OwedErasure {
    region: usize,
    peer: usize,
    room: String,
    entry: Id,
    /// The exception under which the copy need not wait for it.
    exception: Option<&'static str>,
}

impl OwedErasure {
    fn involves(&self, region: usize) -> bool {
        self.region == region || self.peer == region
    }
}

impl Withholding {
    /// Takes an event that the run has already taken in.
    pub(super) fn observe(&mut self, run: &Run, region: usize, event: &GlobalEvent) -> Result<(), String> {
        match event {
            GlobalEvent::Restored { .. } => {
                self.owed.retain(|it| !it.involves(region));
                run.regions[region].state.copies.keys().for_each(|room| self.add_owed(run, region, room));
            }
            GlobalEvent::Forked { room, .. } => {
                self.owed.retain(|it| !it.involves(region) || it.room != *room);
                self.add_owed(run, region, room);
            }
            GlobalEvent::Abandoned { event, .. } => {
                // The waiting copy cannot tell that this head is not the peer's current one.
                let GlobalEvent::Exported { room, to } = &**event else { return Ok(()) };
                for owed in
                    self.owed.iter_mut().filter(|it| (it.region, it.peer, &it.room) == (*to, region, room))
                {
                    owed.exception = Some("global-abandoned-peer");
                }
            }
            GlobalEvent::Deleted { room } => self.owed.retain(|it| !it.involves(region) || it.room != *room),
            GlobalEvent::Received { room, .. } => return self.check_read(run, region, room),
            _ => {}
        }
        Ok(())
    }

    fn add_owed(&mut self, run: &Run, region: usize, room: &str) {
        let Some(copy) = run.regions[region].state.copies.get(room) else { return };
        // A backup may not know of a region that was added.
        let is_known = |peer: &usize| *peer != region && (!run.has_grown || copy.confirmed.contains(peer));

        for peer in run.survivors().filter(is_known) {
            let Some(theirs) = run.regions[peer].state.copies.get(room) else { continue };
            let is_unguarded =
                [region, peer].iter().any(|it| run.regions[*it].state.unguarded.contains(room));
            let exception = is_unguarded.then_some("global-unrecorded-history");

            let entries = erased_in(run, theirs).filter(|id| copy.get(*id).is_some());
            self.owed.extend(entries.map(|entry| OwedErasure {
                region,
                peer,
                room: room.into(),
                entry,
                exception,
            }));
        }
    }

    fn check_read(&self, run: &Run, region: usize, room: &str) -> Result<(), String> {
        for owed in self.owed.iter().filter(|it| it.region == region && it.room == room) {
            let copy = run.copy(region, room);
            let is_erased = copy.get(owed.entry).is_none_or(|it| it.body.is_none());
            let may_be_detached = run.dead.is_some_and(|dead| owed.involves(dead));
            let is_excused = || owed.exception.is_some_and(|it| excuse(it, true));
            require(is_erased || may_be_detached || is_excused(), || {
                format!("{copy} is read, although it lacks {owed:?}")
            })?;
        }
        Ok(())
    }
}
