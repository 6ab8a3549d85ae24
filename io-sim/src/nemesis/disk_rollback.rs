//! An operator's other mistake: an older state of a replica's disk is put back in its place, as a snapshot of its volume (H23).
//!
//! The one law: **whose disk is older is let in by nobody who heard more of it.** It ends as soon as it is told, and counts as
//! lost from then on, like [a disk that was formatted anew](crate::nemesis::reformat). The others remember in memory alone, so the
//! mistake is made when all of them do; and who notices it in time takes the disk away: as soon as one of them falls.

use std::time::Duration;

use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::Superblock;

use crate::disk::Image;
use crate::nemesis::Trouble;
use crate::operator::membership::id_of;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};

/// How long after a snapshot it is put back in the mean, in a world that has one.
pub(crate) fn draw(chance: Ppm, seed: u64) -> Option<Duration> {
    let mut random = Random::new(seed, "older", 0);
    random.chance(chance).then(|| Duration::from_millis(random.within(50..=500)))
}

/// A disk as it was.
#[derive(Debug)]
pub(crate) struct Snapshot {
    place: Place,
    superblock: Superblock,
    image: Image,
}

impl World<'_> {
    /// Makes a snapshot; then puts it back, once in a world, and as soon as the atlas and the others allow it.
    pub(crate) fn some_older_disk(&mut self) {
        let Some(every) = self.drawn.older.filter(|_| self.lost.is_empty()) else { return };
        let Some(snapshot) = self.snapshot.take() else {
            self.make_snapshot();
            return self.trouble_after(every, Trouble::Older);
        };
        if !self.is_known_to_be_older(&snapshot) {
            self.snapshot = Some(snapshot);
            return self.trouble_after(every, Trouble::Older);
        }
        let place = snapshot.place;
        self.crash(place, true);
        self.lost.roll_back(place);
        self.processes[place].disk.as_mut().expect("a replica's").put_back(snapshot.image);
        let delay = self.random.duration(&(Duration::ZERO..=Duration::from_millis(50)));
        self.start_after(place, delay);
    }

    fn make_snapshot(&mut self) {
        let among = self.who_may_lose_its_disk();
        if among.is_empty() {
            return;
        }
        let place = *self.random.pick(&among);
        let image = self.processes[place].disk.as_ref().expect("a replica's").image();
        // A disk that holds none at this moment is not worth a snapshot.
        if let Ok(superblock) = Superblock::open(&image.beginning(SUPERBLOCK_ZONE)) {
            self.snapshot = Some(Snapshot { place, superblock, image });
        }
    }

    /// Whether every other voter is up and heard more of its replica than the superblock of the snapshot has.
    fn is_known_to_be_older(&self, snapshot: &Snapshot) -> bool {
        let Snapshot { place, superblock, .. } = snapshot;
        let Some(members) = self.newest_members().filter(|_| self.who_may_lose_its_disk().contains(place))
        else {
            return false;
        };
        let heard = |other: Place| {
            let replica = self.replica(other);
            replica.is_some_and(|replica| replica.heard_beyond(id_of(*place), superblock))
        };
        members.voters().map(|id| usize::from(id.0)).filter(|other| other != place).all(heard)
    }

    /// A process has fallen, and maybe what it remembered: a disk that was put back and is not refused yet is taken away.
    pub(crate) fn take_older_disk_away(&mut self) {
        if let Some(place) = self.lost.remove_rolled_back() {
            self.crash(place, true);
        }
    }
}
