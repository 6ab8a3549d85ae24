//! Reformatting: an operator replaces a lost disk with a fresh one under the old replica id (H23).
//!
//! Invariant: no peer lets the reformatted replica rejoin. It exits when it learns that the shard has a
//! history, and stays down or is replaced by the membership operator. The checkers would detect any
//! participation, because its position would be behind what its id reported earlier. Only a standby, on which no
//! quorum relies, may begin again.

use std::time::Duration;

use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::{Birth, Superblock};
use tigerchat_core::types::ReplicaId;

use crate::nemesis::Trouble;
use crate::observe::history::What;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};

/// The mean time until the reformat, if this run has one.
pub(crate) fn sample(chance: Ppm, seed: u64) -> Option<Duration> {
    let mut random = Random::new(seed, "reformat", 0);
    random.chance(chance).then(|| Duration::from_millis(random.within(100..=1_000)))
}

impl World<'_> {
    /// Loses and reformats a disk as soon as the atlas allows. At most once a run.
    pub(crate) fn some_reformat(&mut self) {
        let Some(every) = self.drawn.reformat.filter(|_| self.lost.is_empty()) else { return };
        let among = self.losable_disks();
        if among.is_empty() {
            return self.schedule_fault(every, Trouble::Reformat);
        }
        let place = *self.random.pick(&among);
        let (shard, replica) = self.key_at(place);
        let is_standby = self.members_of(shard).is_some_and(|members| !members.is_voter(replica));
        self.crash(place, true);
        self.lost.reformat(place);
        self.reformat_disk(place);
        if is_standby && self.processes[place].first_members.is_unknown() {
            self.observe_at(place, What::Replaced { replica });
        }
        let delay = self.random.duration(&(Duration::ZERO..=Duration::from_millis(50)));
        self.start_after(place, delay);
    }

    /// Replaces a replica's disk with a freshly formatted one.
    pub(crate) fn reformat_disk(&mut self, place: Place) {
        let zone = self.formatted(place);
        self.processes[place].disk.as_mut().expect("replicas have disks").replace(&zone);
    }

    /// The replicas that may lose their entire disk now.
    pub(crate) fn losable_disks(&self) -> Vec<Place> {
        if self.has_agents() {
            return (0..self.nodes())
                .flat_map(|host| self.files_on(host))
                .filter(|place| self.may_lose_file(*place))
                .collect();
        }
        let Some(members) = self.newest_members().filter(|_| self.is_bootstrapped()) else {
            return Vec::new();
        };
        let first = 0..usize::from(self.drawn.shape.replicas);
        let is_voter =
            |place: &Place| members.is_voter(ReplicaId(u16::try_from(*place).expect("few replicas")));
        match &self.drawn.members {
            Some(changes) if changes.lost_disk == 0 || !self.may_lose_disk(members) => Vec::new(),
            Some(_) => first.filter(is_voter).filter(|place| Some(*place) != self.primary()).collect(),
            None => first.filter(|place| self.may_be_lost(*place)).collect(),
        }
    }

    /// Whether all initial voters have completed bootstrap; until then none may be lost permanently. Both the
    /// disk and the process must agree: an unflushed write may be lost, and a process that has not seen its
    /// write complete would still tell a new disk that the shard has no history.
    pub(crate) fn is_bootstrapped(&self) -> bool {
        let is_bootstrapped = |place: Place| {
            let disk = self.processes[place].disk.as_ref().expect("replicas have disks");
            let is_recorded = |zone: &[u8]| {
                let mut copies = Superblock::read_copies(zone).into_iter().flatten().peekable();
                copies.peek().is_some() && copies.all(|copy| copy.birth == Birth::Born)
            };
            let takes_part = !self.processes[place].is_up() || self.watches[place].stance().is_some();
            takes_part
                && is_recorded(&disk.beginning(SUPERBLOCK_ZONE))
                && is_recorded(&disk.image().beginning(SUPERBLOCK_ZONE))
        };
        (0..usize::from(self.drawn.shape.replicas)).all(is_bootstrapped)
    }
}
