//! Edges that are apart from the primary, for long or for good, while the replicas hear each other as ever: nobody takes
//! over, and yet there has to be service (H18).
//!
//! ```text
//! now and then   the links between an edge and whoever leads are cut, in one direction or in both
//! at the end     in half of these worlds an edge is left a single replica of those that are healthy, for good
//! ```
//!
//! The one law: **an edge that reaches one healthy replica has no excuse.** The checkers ask as much of its users' calls as
//! of all others.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::nemesis::Trouble;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// What happens to single edges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Apart {
    /// Mean time from one to the next.
    pub every: Duration,
    /// Most last longer than an edge waits for a failover.
    pub lasting: RangeInclusive<Duration>,
    pub for_good: bool,
}

pub(crate) fn draw(chance: Ppm, replicas: u8, seed: u64) -> Option<Apart> {
    let mut random = Random::new(seed, "edges apart", 0);
    if replicas < 2 || !random.chance(chance) {
        return None;
    }
    let every = Duration::from_millis(random.within(200..=1_500));
    let lasting = Duration::from_millis(200)..=Duration::from_millis(2_000);
    Some(Apart { every, lasting, for_good: random.chance(500_000) })
}

impl World<'_> {
    pub(crate) fn set_edge_apart(&mut self) {
        let Some(Apart { every, lasting, .. }) = self.drawn.apart.clone() else { return };
        self.trouble_after(every, Trouble::Apart);
        let Some(primary) = self.primary() else { return };
        let edge = self.some_edge();
        let links = self.some_directions(edge, primary);
        self.set_cut(&links, true);
        let end = self.now.after(self.random.duration(&lasting));
        self.schedule(end, Event::Trouble(Trouble::Mend(links, 0)));
    }

    /// After the healing: of the replicas that are whole one edge reaches a single one, whoever leads. Where members change,
    /// that one might be none any more.
    pub(crate) fn leave_edge_apart(&mut self) {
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

    fn some_edge(&mut self) -> Place {
        self.replicas() + self.random.index(self.edges())
    }

    /// What the one says to the other, what it hears, or both.
    fn some_directions(&mut self, one: Place, other: Place) -> Vec<(Place, Place)> {
        match self.random.below(3) {
            0 => vec![(one, other)],
            1 => vec![(other, one)],
            _ => vec![(one, other), (other, one)],
        }
    }
}
