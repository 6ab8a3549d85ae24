//! The replicas whose disks are lost, and the one among them that restarts on a wrong disk (H23).
//!
//! Invariant: a lost disk stays lost. A replica that gets a reformatted or rolled-back disk counts as lost too.

use std::collections::BTreeSet;

use crate::world::network::Place;

#[derive(Debug, Default)]
pub(crate) struct LostDisks {
    lost: BTreeSet<Place>,
    /// The replica that runs on a reformatted or rolled-back disk, until its peers reject it.
    on_wrong_disk: Option<Place>,
    /// That disk is a rolled-back one.
    rolled_back: bool,
}

impl LostDisks {
    /// Records a disk that is gone without a replacement.
    pub(crate) fn lose(&mut self, place: Place) {
        self.lost.insert(place);
    }

    /// Records a disk that was replaced by a freshly formatted one under the same replica id.
    pub(crate) fn reformat(&mut self, place: Place) {
        self.lose(place);
        self.on_wrong_disk = Some(place);
    }

    /// Records a disk that was replaced by an older snapshot of itself.
    pub(crate) fn roll_back(&mut self, place: Place) {
        self.reformat(place);
        self.rolled_back = true;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lost.is_empty()
    }

    pub(crate) fn contains(&self, place: Place) -> bool {
        self.lost.contains(&place)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Place> {
        self.lost.iter().copied()
    }

    pub(crate) fn has_wrong_disk(&self, place: Place) -> bool {
        self.on_wrong_disk == Some(place)
    }

    /// Whether the replica has no disk at all to start from.
    pub(crate) fn has_no_disk(&self, place: Place) -> bool {
        self.contains(place) && !self.has_wrong_disk(place)
    }

    /// Removes the wrong disk of a replica that its peers rejected. Returns whether it had one.
    pub(crate) fn remove_rejected(&mut self, place: Place) -> bool {
        self.on_wrong_disk.take_if(|wrong| *wrong == place).is_some()
    }

    /// Removes a rolled-back disk that has not been rejected yet, and returns its replica.
    pub(crate) fn remove_rolled_back(&mut self) -> Option<Place> {
        self.on_wrong_disk.take_if(|_| self.rolled_back)
    }
}
