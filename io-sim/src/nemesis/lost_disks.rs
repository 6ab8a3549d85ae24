//! The replicas whose disks are lost, and those among them that restart on a wrong disk (H23).
//!
//! Invariant: a lost disk stays lost. A replica that gets a reformatted or rolled-back disk counts as lost too.

use std::collections::BTreeSet;

use crate::world::network::Place;

#[derive(Debug, Default)]
pub(crate) struct LostDisks {
    lost: BTreeSet<Place>,
    /// The replicas that run on a reformatted or rolled-back disk, until their peers reject it.
    on_wrong_disk: BTreeSet<Place>,
    rolled_back: Option<Place>,
    /// The membership operator has removed every replica that the shard began with.
    pub(crate) are_founders_removed: bool,
}

impl LostDisks {
    /// Records a disk that is gone without a replacement.
    pub(crate) fn lose(&mut self, place: Place) {
        self.lost.insert(place);
        self.on_wrong_disk.remove(&place);
        self.rolled_back.take_if(|it| *it == place);
    }

    /// Records a disk that was replaced by a freshly formatted one under the same replica id.
    pub(crate) fn reformat(&mut self, place: Place) {
        self.lose(place);
        self.on_wrong_disk.insert(place);
    }

    /// Records a disk that was replaced by an older snapshot of itself.
    pub(crate) fn roll_back(&mut self, place: Place) {
        self.reformat(place);
        self.rolled_back = Some(place);
    }

    /// Records a disk that was missing, and has returned unchanged.
    pub(crate) fn put_back(&mut self, place: Place) {
        self.lost.remove(&place);
        self.on_wrong_disk.remove(&place);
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
        self.on_wrong_disk.contains(&place)
    }

    pub(crate) fn is_reformatted(&self, place: Place) -> bool {
        self.has_wrong_disk(place) && self.rolled_back != Some(place)
    }

    /// Whether the replica has no disk at all to start from.
    pub(crate) fn has_no_disk(&self, place: Place) -> bool {
        self.contains(place) && !self.has_wrong_disk(place)
    }

    /// Removes the wrong disk of a replica that its peers rejected. Returns whether it had one.
    pub(crate) fn remove_rejected(&mut self, place: Place) -> bool {
        self.on_wrong_disk.remove(&place)
    }

    /// Removes a rolled-back disk that has not been rejected yet, and returns its replica.
    pub(crate) fn remove_rolled_back(&mut self) -> Option<Place> {
        self.rolled_back.take().filter(|place| self.on_wrong_disk.remove(place))
    }
}
