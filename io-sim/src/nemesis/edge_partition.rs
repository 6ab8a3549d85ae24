//! Partitions between an edge and the primary (H18). The replicas stay connected, so no view change helps,
//! yet the edge must still serve its users.
//!
//! - During the fault phase, the links between an edge and the primary are cut in one or both directions.
//! - After healing, in half of these runs, one edge permanently reaches only one healthy replica.
//!
//! Invariant: an edge that reaches one healthy replica must serve. The checkers make no exception for its
//! users.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::nemesis::Trouble;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// Partitions that affect a single edge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Apart {
    /// Mean time between partitions.
    pub every: Duration,
    /// Most last longer than an edge's failover timeout.
    pub lasting: RangeInclusive<Duration>,
    pub for_good: bool,
}

pub(crate) fn sample(chance: Ppm, replicas: u8, seed: u64) -> Option<Apart> {
    let mut random = Random::new(seed, "edges apart", 0);
    if replicas < 2 || !random.chance(chance) {
        return None;
    }
    let every = Duration::from_millis(random.within(200..=1_500));
    let lasting = Duration::from_millis(200)..=Duration::from_millis(2_000);
    Some(Apart { every, lasting, for_good: random.chance(500_000) })
}

impl World<'_> {
    pub(crate) fn partition_edge(&mut self) {
        let Some(Apart { every, lasting, .. }) = self.drawn.apart.clone() else { return };
        self.schedule_fault(every, Trouble::Apart);
        let Some(primary) = self.some_primary() else { return };
        let edge = self.some_edge();
        let links = self.some_directions(edge, primary);
        self.set_cut(&links, true);
        let end = self.now.after(self.random.duration(&lasting));
        self.schedule(end, Event::Trouble(Trouble::Mend(links, 0)));
    }

    /// After healing, leaves one edge connected to a single healthy replica, primary or not. Skipped when the
    /// membership changes, because that replica might be removed.
    pub(crate) fn keep_edge_partitioned(&mut self) {
        if self.drawn.members.is_some() || !self.drawn.apart.as_ref().is_some_and(|apart| apart.for_good) {
            return;
        }
        let healthy: Vec<Place> = self.core.iter().copied().collect();
        let (edge, reached) = (self.some_edge(), *self.random.pick(&healthy));
        for replica in (0..self.replicas()).filter(|replica| *replica != reached) {
            for (from, to) in self.some_directions(edge, replica) {
                self.network.break_link(from, to);
            }
        }
    }

    /// The link in one direction, the other, or both.
    fn some_directions(&mut self, one: Place, other: Place) -> Vec<(Place, Place)> {
        match self.random.below(3) {
            0 => vec![(one, other)],
            1 => vec![(other, one)],
            _ => vec![(one, other), (other, one)],
        }
    }
}
