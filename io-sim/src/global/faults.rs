//! The faults between regions and of entire regions. Those within a region come from its own nemesis.

use std::time::Duration;

use serde_json::json;
use tigerchat_core::types::Instant;

use super::clients::USERS;
use super::workload::{Room, Start};
use super::{Run, Site};
use crate::observe::global::{Fault, GlobalEvent, REGIONS};

const NEVER: Instant = Instant(u64::MAX);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Calls,
    Partition,
    RelayCrash,
    BackUp(usize),
    Restore(usize),
    Death,
    Deletion,
    Immutable,
}

impl Run<'_> {
    /// Samples the delays between regions, and sets their clocks apart.
    pub(super) fn spread_regions(&mut self) {
        let most = *self.random.pick(&[5, 40, 150]);
        for from in 0..REGIONS.len() {
            for to in (0..REGIONS.len()).filter(|to| *to != from) {
                self.wan.routes[from][to].delay = Duration::from_millis(self.random.within(1..=most));
            }
            let ms = if self.random.chance(50_000) {
                61_000..=90_000
            } else {
                0..=*self.random.pick(&[20, 2_000, 30_000])
            };
            let ms = self.random.within(ms);
            self.sites[from].set_clocks_ahead(Duration::from_millis(ms));
            self.record(from, GlobalEvent::Fault(Fault::ClockAhead { ms }));
        }
    }

    /// The steps of the fault phase, in order, each with its time from the beginning.
    pub(super) fn plan_steps(&mut self) -> Vec<(Duration, Step)> {
        let (random, span, work) = (&mut self.random, self.drawn.faulty_for, self.drawn.work);
        let mut steps = vec![Step::Calls; work.operations.div_ceil(work.burst.into()) as usize];
        steps.extend(vec![Step::Partition; random.index(8)]);
        steps.extend(vec![Step::RelayCrash; random.index(8)]);
        steps.extend(random.chance(250_000).then_some(Step::Death));
        steps.extend(random.chance(200_000).then_some(Step::Deletion));
        let mut steps =
            Vec::from_iter(steps.into_iter().map(|it| (random.duration(&(span / 50..=span)), it)));
        for _ in 0..*random.pick(&[0, 0, 1, 1, 2]) {
            let (region, at) = (random.index(REGIONS.len()), random.duration(&(span / 4..=span)));
            // At zero, no room exists yet.
            let latest = if random.chance(250_000) { Duration::ZERO } else { at };
            steps.push((random.duration(&(Duration::ZERO..=latest)), Step::BackUp(region)));
            steps.push((at, Step::Restore(region)));
        }

        // Equal creations stay apart if one is deleted or detached before they meet.
        let keeps_copies = !steps.iter().any(|(_, step)| matches!(step, Step::Death | Step::Deletion));
        for room in &mut self.rooms {
            let other = (room.home + 1 + random.index(2)) % REGIONS.len();
            room.start = match random.index(4) {
                0 => Start::Without(other),
                1 if keeps_copies => Start::AlsoIn(other),
                _ => Start::Ordinary,
            };
        }

        // A restored peer could change its own copy of an immutable room.
        if keeps_copies && !steps.iter().any(|(_, step)| matches!(step, Step::Restore(_))) {
            steps.push((random.duration(&(span / 2..=span)), Step::Immutable));
        }
        steps.sort();
        steps
    }

    pub(super) fn take_step(&mut self, step: Step) {
        let lasting = self.random.duration(&(Duration::ZERO..=self.drawn.faulty_for / 2));
        match step {
            Step::Calls => {
                self.create_rooms();
                (0..self.drawn.work.burst).for_each(|_| self.act());
            }
            Step::Partition => {
                let from = self.random.index(REGIONS.len());
                for offset in *self.random.pick(&[&[1][..], &[2], &[1, 2]]) {
                    self.cut(from, (from + offset) % REGIONS.len(), self.now.after(lasting));
                }
            }
            Step::RelayCrash => {
                let at = self.random.index(self.relays.len());
                self.crash_relay(at, lasting);
                // Without its twin, entries flow in only one direction.
                if self.random.chance(500_000) {
                    self.crash_relay(at ^ 1, lasting);
                }
            }
            Step::BackUp(region) => {
                if let Some(backup) = self.sites[region].world.back_up() {
                    self.backups[region].push(backup);
                    self.record(region, GlobalEvent::BackedUp);
                }
            }
            Step::Restore(region) if self.backups[region].is_empty() || self.recreator == Some(region) => {}
            Step::Restore(region) => self.restore(region),
            Step::Death => {
                let dead = if self.random.chance(400_000) {
                    self.rooms[0].home
                } else {
                    self.random.index(REGIONS.len())
                };
                let dead = (dead + usize::from(self.recreator == Some(dead))) % REGIONS.len();
                self.dead = Some(dead);
                self.record(dead, GlobalEvent::Fault(Fault::Death));
                for other in self.survivors() {
                    self.cut(dead, other, NEVER);
                    self.cut(other, dead, NEVER);
                }
            }
            Step::Immutable => {
                let &Room { name, home, .. } = self.random.pick(&self.rooms);
                self.call((home, USERS[0]), "room_update", json!({"room": name, "immutable": true}));
            }
            Step::Deletion => {
                let &Room { name, home, .. } = self.random.pick(&self.rooms);
                if self.has_room(home, name) {
                    self.deleter = Some(home);
                    self.record(home, GlobalEvent::DeletionRequested { room: name.into() });
                    self.call((home, USERS[0]), "room_delete", json!({"room": name}));
                }
            }
        }
    }

    fn cut(&mut self, from: usize, to: usize, until: Instant) {
        let route = &mut self.wan.routes[from][to];
        route.cut_until = route.cut_until.max(until);
        self.record(from, GlobalEvent::Fault(Fault::Partition { to }));
    }

    fn restore(&mut self, region: usize) {
        let (backup, old) = (self.random.index(self.backups[region].len()), &self.sites[region]);
        let mut site = Site::new(old.world.drawn.clone(), region, self.now, &mut self.random);
        site.restores = old.restores + 1;
        site.set_clocks_ahead(old.ahead);
        site.world.restore(&self.backups[region][backup]);
        site.world.begin_faults();
        std::mem::replace(&mut self.sites[region], site).close(&mut self.report);
        self.close_connections_to(region);
        for room in self.rooms.iter_mut().filter(|it| it.creator == Some(region)) {
            room.creator = None;
        }
        self.record(region, GlobalEvent::Restored { backup });
    }

    /// Ends all faults. In half of the runs with a dead region, it returns.
    pub(super) fn heal(&mut self) {
        // Nobody takes a detached region's word for a deletion, so its new room would conflict with the old one.
        let returns = self.random.chance(500_000) && self.dead != self.deleter;
        for route in self.wan.routes.iter_mut().flatten().filter(|it| returns || it.cut_until != NEVER) {
            route.cut_until = self.now;
        }
        self.relays.iter_mut().for_each(|relay| relay.dials_at = self.now);
        // A shard's time never goes back, so the others are moved forward.
        let latest = self.sites.iter().map(|it| it.ahead).max().unwrap_or_default();
        for region in 0..REGIONS.len() {
            self.sites[region].set_clocks_ahead(latest.saturating_sub(Duration::from_secs(50)));
            self.sites[region].world.heal();
            self.record(region, GlobalEvent::Healed);
        }
    }
}
