//! The end of the fault phase.
//!
//! Invariant: after healing, no fault hits the core, the set of healed replicas, while the other replicas may stay broken.

use std::collections::BTreeSet;
use std::time::Duration;

use tigerchat_core::types::{Instant, ShardId};

use crate::observe::histories::History;
use crate::observe::history::What;
use crate::observe::record::Phase;
use crate::operator::membership::id_of;
use crate::world::network::Place;
use crate::world::places::PLACES_MAX;
use crate::world::{Event, World};

/// The longest time that a latecomer stays down.
const LATE: Duration = Duration::from_secs(2);

impl World<'_> {
    /// Permanently heals a quorum of replicas and all edges. In some runs the other replicas stay broken.
    pub(crate) fn heal(&mut self) {
        self.healed = true;
        self.release_frames();
        self.end_directory_faults();
        let replicas = self.nodes();
        let quorum = usize::from(self.drawn.shape.replicas - self.drawn.shape.quorums().tolerated());
        let is_gone = |place: &Place| self.lost.contains(*place) || self.drill.keeps_down(*place);
        let mut healthy: Vec<Place> = (0..replicas).filter(|place| !is_gone(place)).collect();
        // Replicas that are healthy except that their files cannot grow.
        let mut cramped = Vec::new();
        if self.drawn.broken && self.is_bootstrapped() {
            // In runs with corruption, the replicas that are not victims are needed for repair.
            let victims = self.drawn.damage.as_ref().map(|damage| damage.victims.clone());
            let may_break = |place: &Place| {
                victims
                    .as_ref()
                    .is_none_or(|victims| victims.iter().any(|victim| usize::from(*victim) == *place))
            };
            while healthy.len() > quorum
                && let Some(lost) = self.pick_place(healthy.iter().copied().filter(may_break).collect())
            {
                healthy.retain(|place| *place != lost);
                if self.random.below(3) == 0 {
                    cramped.push(lost);
                } else {
                    self.break_permanently(lost);
                }
            }
        }
        self.core = healthy.iter().flat_map(|host| self.disks_with(*host)).collect();
        let edges = replicas..self.hosts();
        let sound: BTreeSet<Place> =
            healthy.into_iter().chain(edges).chain(cramped.iter().copied()).collect();
        for one in &sound {
            for other in sound.iter().filter(|other| *other > one) {
                self.network.heal(*one, *other);
            }
        }
        self.keep_edge_partitioned();
        self.connections.heal();
        let late = self.choose_latecomer(quorum);
        for place in sound {
            for place in self.places_with(place) {
                (self.processes[place].trap, self.processes[place].paused_until) = (None, self.now);
            }
            self.finish_rolling(place);
            let up = self.processes[place].is_up();
            self.disks_with(place).into_iter().for_each(|place| self.stop_disk_faults(place));
            if late == Some(place) {
                self.crash(place, true);
                // Invalidates any pending start.
                self.processes[place].life += 1;
                let goal = self.executed() + 2 * self.layout().wal_slots as usize;
                self.poll_latecomer(place, goal, self.now.after(LATE));
            } else if !up {
                self.start(place);
            }
        }
        cramped.into_iter().for_each(|place| self.stop_growth(place, Instant(u64::MAX)));
        self.shards().into_iter().for_each(|shard| self.report_healing(shard));
        self.enter(Phase::Healing);
    }

    /// With a directory, the replicas that a shard gets later count as healed too.
    pub(crate) fn report_healing(&mut self, shard: ShardId) {
        let is_healed = |id: &_| match self.member(shard, *id) {
            Some(place) => self.core.contains(&place) && !self.lost.contains(place),
            None => self.has_agents(),
        };
        let first = self.cluster.seen.directory.forks_of(shard).last().map_or(0, |plan| plan.first.0);
        let core = (0..usize::from(first) + PLACES_MAX).map(id_of).filter(is_healed).collect();

        let history = self.histories.current(shard);
        self.observe_in(history, What::Healed { core });
        if shard == History::FIRST.shard && history != History::FIRST {
            // Its checkers also time the clients, although none of its replicas is left.
            self.observe(What::Healed { core: Vec::new() });
        }
    }

    /// A healed backup that the quorum can do without for a while.
    fn choose_latecomer(&mut self, quorum: usize) -> Option<Place> {
        let may_be = self.drawn.timing.latecomer
            && self.core.len() > quorum
            && !self.is_drilling()
            && self.is_bootstrapped();
        let leads = self.primary();
        let others = self.core.iter().copied().filter(|place| Some(*place) != leads).collect();
        if may_be { self.pick_place(others) } else { None }
    }

    /// Starts the latecomer once the others are far enough ahead or have nothing left to do.
    pub(crate) fn poll_latecomer(&mut self, place: Place, goal: usize, until: Instant) {
        if self.executed() >= goal || self.now >= until || self.users.are_done() {
            self.start(place);
        } else {
            let again = self.now.after(Duration::from_millis(10));
            self.schedule(again, Event::Latecomer { place, goal, until });
        }
    }

    fn break_permanently(&mut self, place: Place) {
        match self.random.below(4) {
            0 => {
                self.crash(place, true);
                // Invalidates any pending start.
                self.processes[place].life += 1;
            }
            // Cuts its incoming links, its outgoing links, or both.
            direction => {
                for other in (0..self.processes.len()).filter(|other| *other != place) {
                    if direction != 1 {
                        self.network.break_link(place, other);
                    }
                    if direction != 2 {
                        self.network.break_link(other, place);
                    }
                }
            }
        }
    }
}
