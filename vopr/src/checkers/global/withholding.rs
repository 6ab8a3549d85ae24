//! The `global-withholding` checker (I104): no user reads a restored copy while it has text that an attached peer had erased
//! before the restore.

use io_sim::observe::global::{GlobalEvent, Id};

use super::erasure::erased_in;
use super::{Run, require};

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
                self.add_owed(run, region);
            }
            GlobalEvent::Deleted { room } => self.owed.retain(|it| !it.involves(region) || it.room != *room),
            GlobalEvent::Received { room, .. } => return self.check_read(run, region, room),
            _ => {}
        }
        Ok(())
    }

    fn add_owed(&mut self, run: &Run, region: usize) {
        for (room, copy) in &run.regions[region].state.copies {
            // A backup may not know of a region that was added.
            let is_known =
                |peer: &usize| *peer != region && (!run.has_grown || copy.confirmed.contains(peer));
            for peer in run.survivors().filter(is_known) {
                let Some(theirs) = run.regions[peer].state.copies.get(room) else { continue };
                let entries = erased_in(run, theirs).filter(|id| copy.get(*id).is_some());
                self.owed.extend(entries.map(|entry| OwedErasure {
                    region,
                    peer,
                    room: room.clone(),
                    entry,
                }));
            }
        }
    }

    fn check_read(&self, run: &Run, region: usize, room: &str) -> Result<(), String> {
        for owed in self.owed.iter().filter(|it| it.region == region && it.room == room) {
            let copy = run.copy(region, room);
            let is_erased = copy.get(owed.entry).is_none_or(|it| it.body.is_none());
            let may_be_detached = run.dead.is_some_and(|dead| owed.involves(dead));
            require(is_erased || may_be_detached, || format!("{copy} is read, although it lacks {owed:?}"))?;
        }
        Ok(())
    }
}
