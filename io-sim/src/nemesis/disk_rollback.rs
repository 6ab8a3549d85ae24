//! Disk rollback: an operator restores an older snapshot of a replica's volume (H23).
//!
//! Invariant: no peer that has seen a newer state of the replica lets it rejoin. The replica exits when the
//! rollback check fails and counts as lost from then on, like one with [a reformatted
//! disk](crate::nemesis::reformat). Peers keep that knowledge only in memory, so the rollback is injected
//! when all of them have it, and the disk is removed as soon as any process crashes.

use std::time::Duration;

use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::Superblock;

use crate::disk::Image;
use crate::nemesis::Trouble;

use crate::world::World;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};

/// The mean time from snapshot to rollback, if this run has one.
pub(crate) fn sample(chance: Ppm, seed: u64) -> Option<Duration> {
    let mut random = Random::new(seed, "older", 0);
    random.chance(chance).then(|| Duration::from_millis(random.within(50..=500)))
}

/// An earlier state of a replica's disk.
#[derive(Debug)]
pub(crate) struct Snapshot {
    place: Place,
    superblock: Superblock,
    image: Image,
}

impl World<'_> {
    /// Takes a snapshot, and later restores it once the atlas and the peers' state allow. At most once a run.
    pub(crate) fn roll_back_disk(&mut self) {
        let Some(every) = self.drawn.older.filter(|_| self.lost.is_empty()) else { return };
        let Some(snapshot) = self.snapshot.take() else {
            self.make_snapshot();
            return self.schedule_fault(every, Trouble::Older);
        };
        if !self.is_known_to_be_older(&snapshot) {
            self.snapshot = Some(snapshot);
            return self.schedule_fault(every, Trouble::Older);
        }
        let place = snapshot.place;
        self.crash(place, true);
        self.lost.roll_back(place);
        self.processes[place].disk.as_mut().expect("replicas have disks").put_back(snapshot.image);
        let delay = self.random.duration(&(Duration::ZERO..=Duration::from_millis(50)));
        self.start_after(place, delay);
    }

    fn make_snapshot(&mut self) {
        let among = self.losable_disks();
        if among.is_empty() {
            return;
        }
        let place = *self.random.pick(&among);
        let image = self.processes[place].disk.as_ref().expect("replicas have disks").image();
        // A snapshot without a valid superblock is useless.
        if let Ok(superblock) = Superblock::open(&image.beginning(SUPERBLOCK_ZONE)) {
            self.snapshot = Some(Snapshot { place, superblock, image });
        }
    }

    /// Whether every other voter is up and has seen a newer state of the replica than the snapshot's
    /// superblock.
    fn is_known_to_be_older(&self, snapshot: &Snapshot) -> bool {
        let Snapshot { place, superblock, .. } = snapshot;
        let Some(members) =
            self.members_of(self.shard_at(*place)).filter(|_| self.losable_disks().contains(place))
        else {
            return false;
        };
        let received = |other: Place| {
            let replica = self.replica(other);
            replica.is_some_and(|replica| replica.heard_beyond(self.id_at(*place), superblock))
        };
        self.voters_of(self.shard_at(*place), members)
            .into_iter()
            .filter(|other| other != place)
            .all(received)
    }

    /// Removes a rolled-back disk that is not rejected yet, because a crash may have erased the peers'
    /// evidence.
    pub(crate) fn remove_rolled_back_disk(&mut self) {
        match self.lost.remove_rolled_back() {
            Some(place) if self.has_agents() => self.fail_replica(place, None),
            Some(place) => self.crash(place, true),
            None => {}
        }
    }
}
