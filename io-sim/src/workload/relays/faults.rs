//! The faults between regions and of entire regions. Those within a region come from its own nemesis.

use std::time::Duration;

use serde_json::json;
use tigerchat_core::types::Instant;

use super::calls::Room;
use super::clients::USERS;
use super::schedule::Step;
use super::{NEVER, OWN, Relays};
use crate::observe::global::{Fault, GlobalEvent, REGIONS};
use crate::world::random::Ppm;

/// The calls of one step.
const BURST: usize = 8;
/// The longest partition, and the longest downtime of a relay.
const OUTAGE_MAX: Duration = Duration::from_millis(1_750);
/// The share of peers whose clocks are so late that they refuse the others' stamps.
const FAR_BEHIND: Ppm = 70_000;
/// The most by which clocks differ after healing. Imports allow a minute.
const HEALED_OFFSET_MS: i64 = 50_000;

impl Relays {
    /// Samples the delays between regions, and sets the peers' clocks apart.
    pub(super) fn spread_regions(&mut self) {
        let most = *self.random.pick(&[5, 40, 150]);
        for from in 0..REGIONS.len() {
            for to in (0..REGIONS.len()).filter(|to| *to != from) {
                self.wan.routes[from][to].delay = Duration::from_millis(self.random.within(1..=most));
            }
        }

        let mut offsets_ms = [0; REGIONS.len()];
        for (region, peer) in &mut self.peers {
            let most = *self.random.pick(&[20, 2_000, 25_000]);
            offsets_ms[*region] = if self.random.chance(FAR_BEHIND) {
                -self.random.within(61_000..=90_000).cast_signed()
            } else {
                self.random.within(0..=most).cast_signed() * *self.random.pick(&[1, -1])
            };
            peer.set_clocks(offsets_ms[*region]);
        }

        let lowest = offsets_ms.into_iter().fold(0, i64::min);
        for (region, offset) in offsets_ms.into_iter().enumerate() {
            self.record(region, GlobalEvent::Fault(Fault::ClockAhead { ms: offset.abs_diff(lowest) }));
        }
    }

    pub(super) fn take_step(&mut self, step: Step) {
        let lasting = self.random.duration(&(Duration::ZERO..=OUTAGE_MAX));
        match step {
            Step::Calls => {
                self.create_rooms();
                (0..BURST).for_each(|_| self.act());
                self.for_each_extension(|extension, relays| extension.act(relays));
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
                if self.peers.get_mut(&region).expect("it is a peer").back_up() {
                    self.record(region, GlobalEvent::BackedUp);
                }
            }
            Step::Restore { peer, from_newest } => self.restore(peer, from_newest),
            Step::CutOff { region, lasting } => self.isolate(region, self.now.after(lasting)),
            Step::Erasures(region) => self.erase_some(region),
            Step::BeginExpiry => self.begin_expiry(),
            Step::EndExpiry => self.end_expiry(),
            Step::Read(region) => self.read_first_room(region),
            Step::Visitor => self.pass_visitor(),
            Step::Isolation { offset, lasting } => {
                self.isolate((self.rooms[0].home + offset) % REGIONS.len(), self.now.after(lasting));
            }
            Step::Death { at_home } => self.lose_region(at_home),
            Step::Immutable => {
                let &Room { name, home, .. } = self.random.pick(&self.rooms);
                self.call((home, USERS[0]), "room_update", json!({"room": name, "immutable": true}));
            }
            Step::Deletion => {
                let Room { name, home, .. } = self.rooms[0];
                self.delete_room((home, USERS[0]), name);
            }
        }
    }

    fn cut(&mut self, from: usize, to: usize, until: Instant) {
        let route = &mut self.wan.routes[from][to];
        route.cut_until = route.cut_until.max(until);
        self.record(from, GlobalEvent::Fault(Fault::Partition { to }));
    }

    fn lose_region(&mut self, at_home: bool) {
        let dead = if at_home { self.rooms[0].home } else { self.random.index(REGIONS.len()) };
        self.dead = Some(dead);
        self.repair.note_loss();
        self.record(dead, GlobalEvent::Fault(Fault::Death));
        self.isolate(dead, NEVER);
    }

    fn isolate(&mut self, region: usize, until: Instant) {
        for other in (0..REGIONS.len()).filter(|it| *it != region) {
            self.cut(region, other, until);
            self.cut(other, region, until);
        }
    }

    fn restore(&mut self, region: usize, from_newest: bool) {
        let Some(peer) = self.peers.get_mut(&region).filter(|it| !it.backups.is_empty()) else { return };
        let backup = if from_newest { peer.backups.len() - 1 } else { self.random.index(peer.backups.len()) };
        self.retired.push(peer.restore(backup, self.now, &mut self.random));

        self.close_connections_to(region);
        self.repair.note_loss();
        self.record(region, GlobalEvent::Restored { backup });
    }

    /// Ends all faults. In half of the runs with a dead region, it returns.
    pub(super) fn heal(&mut self) {
        let returns = self.random.chance(500_000);
        for route in self.wan.routes.iter_mut().flatten().filter(|it| returns || it.cut_until != NEVER) {
            route.cut_until = self.now;
        }
        self.relays.iter_mut().for_each(|relay| relay.dials_at = self.now);

        // A shard's time never goes back, so late clocks are moved forward.
        let latest = self.peers.values().map(|it| it.ahead_ms).fold(0, i64::max);
        for peer in self.peers.values_mut() {
            peer.set_clocks(peer.ahead_ms.max(latest - HEALED_OFFSET_MS));
            peer.world.heal();
        }

        self.repair.postpone(self.now);
        (OWN..REGIONS.len()).for_each(|region| self.record(region, GlobalEvent::Healed));
    }
}
