//! Process starts, crashes and exits.
//!
//! Invariant: only a process's disk survives its end. Its buffers return to the pool, and each start begins a
//! new life.

use std::time::Duration;

use tigerchat_core::edge::{Edge, EdgeTimeouts};
use tigerchat_core::io::Fatal;
use tigerchat_core::node::Node;
use tigerchat_core::types::{Address, EdgeId};

use crate::disk::Disk;
use crate::observe::history::What;
use crate::observe::record::{Fault, Record};
use crate::workload::api::receipts::HashKey;
use crate::world::network::Place;
use crate::world::process::{self, Role, Trap, TrapAt};
use crate::world::setup::{admit_relays, admit_residents, edge_config, edge_timeouts};
use crate::world::{Event, World};

/// The restart delay after a disk failure.
const AGAIN: Duration = Duration::from_millis(5);

impl World<'_> {
    /// Starts a process that is down.
    pub fn start(&mut self, place: Place) {
        let host = self.host_of(place);
        match self.cluster.machines.get(host) {
            Some(machine) if machine.is_installed && !machine.is_held_down => {
                self.correct_clock_of_sole_survivor(host);
                self.clock(host).start_process(self.now);
            }
            None if !self.lost.has_no_disk(host) => {}
            _ => return,
        }
        self.start_place(host);
    }

    pub(super) fn start_place(&mut self, place: Place) {
        let now = self.processes[place].time(self.now);
        let seed: [u8; 32] = self.random.bytes();
        let edge = EdgeId(self.random.u64() | 1);
        let edge = self.links.as_mut().and_then(|links| links.start(place)).unwrap_or(edge);
        self.processes[place].life += 1;
        let mut node = Node::new();
        let acts = match self.processes[place].role {
            Role::Replica(id) => {
                self.processes[place].disk.as_mut().expect("replicas have disks").open();
                self.rotate_key(place);
                let (mut replica, effects) = self.open(place, seed, now);
                self.users.greed.iter().for_each(|greed| greed.allow_growth(&mut replica));
                replica.set_receipt_key(Some(std::sync::Arc::new(HashKey(id))));
                self.processes[place].address =
                    Some(Address::Replica { shard: self.shard_at(place), replica: id });
                process::add_replica(&mut node, replica, effects, now)
            }
            Role::Edge(number) => {
                if self.cluster.setup.has_edge(place) {
                    node.set_edge(self.new_edge((place, number), edge, seed));
                    self.processes[place].address = Some(Address::Edge(edge));
                }
                Vec::new()
            }
        };
        self.processes[place].node = Some(node);
        if let Role::Replica(replica) = self.processes[place].role {
            self.join_history(place);
            self.watches[place].restarted();
            self.observe_at(place, What::Started { replica });
            self.report_clock(place);
        } else if self.has_agents() {
            self.start_agent(place, edge);

            // A real loop begins the comparison of clocks before its agent opens replicas. A pause would delay that turn.
            if self.processes[place].paused_until > self.now {
                self.serve_agent_frames(place);
            }
        }
        self.after_turn(place, acts);
        self.plan_turn(place, self.now);
    }

    fn new_edge(&self, (place, number): (Place, usize), edge: EdgeId, seed: [u8; 32]) -> Edge {
        let mut config = edge_config(edge, &self.drawn);
        config.cluster = self.config.cluster;
        if self.lost.are_founders_removed {
            config.replicas = (0..self.replicas()).map(crate::operator::membership::id_of).collect();
        }
        if self.has_agents() || (self.users.sockets.are_used() && self.users.views.is_none()) {
            admit_residents(&mut config);
        }
        if self.region.is_some() {
            admit_relays(&mut config);
        }
        if self.users.api.as_ref().is_some_and(|api| api.has_regions) {
            // The model exceeds the limit on the names of a global room's first members.
            config.limits.frame = config.limits.frame.max(16_384);
        }
        let (process, mut timeouts) = (&self.processes[place], edge_timeouts());
        timeouts.batch = self.pacing.timeouts.batch;
        if self.users.edge_options.budget_max.is_some() {
            timeouts.queue = EdgeTimeouts::recommended().queue;
        }
        let mut started =
            Edge::with_timeouts(config, timeouts, process.pool.clone(), seed, process.time(self.now));
        if process.binary == crate::operator::upgrade::OLD {
            started.use_first_release();
        } else if self.users.edge_options.filters_feeds || self.has_agents() {
            started.filter_feeds();
        }
        self.pacing.apply(&mut started, number);
        self.users.webhooks.iter().for_each(|webhooks| webhooks.apply(&mut started));
        self.users.api.iter().for_each(|api| api.apply(&mut started));
        started.set_attachments(self.store_settings(started.config()));
        self.users.greed.iter().for_each(|greed| greed.apply(&mut started));
        if self.cluster.setup.has_backend || self.users.sockets.are_used() {
            crate::workload::api::accept_signed_tokens(&mut started);
        }
        self.region.iter().for_each(|region| region.configure(&mut started));
        self.users.edge_options.apply(&mut started);
        started
    }

    /// Kills a process. With `power`, its disks also lose power.
    pub fn crash(&mut self, place: Place, power: bool) {
        let (host, places) = (self.host_of(place), self.places_with(place));
        if !self.processes[host].is_up() {
            return;
        }
        self.crashes += 1;
        if let Some(machine) = self.cluster.machines.get_mut(host) {
            (machine.agent, machine.trap) = (None, None);
            self.clock(host).end_process(power);
            let fault = if power { Fault::PowerLoss } else { Fault::Crash };
            self.record(Record::Fault { fault, what: format!("machine {host}") });
        }
        for place in places {
            let address = self.processes[place].address;
            self.end_place(place, power);
            // A machine that has lost power sends no connection resets.
            address.filter(|_| !power).into_iter().for_each(|address| self.reset_peers(place, address));
        }
        self.remove_rolled_back_disk();
    }

    /// Ends one event loop of a process.
    pub(super) fn end_place(&mut self, place: Place, power: bool) {
        let was_up = self.processes[place].is_up();
        self.queue.forget_turn(place);
        self.drop_outbox(place);
        if let Some(leak) = self.processes[place].end(power) {
            self.leak.get_or_insert(leak);
        }
        match self.processes[place].role {
            Role::Replica(replica) if was_up => self.observe_at(place, What::Crashed { replica, power }),
            Role::Replica(_) => {}
            Role::Edge(_) => self.edge_gone(place),
        }
    }

    fn reset_peers(&mut self, place: Place, address: Address) {
        for other in 0..self.processes.len() {
            let is_peer = match (address, self.processes[other].address) {
                (Address::Replica { shard, .. }, Some(Address::Replica { shard: theirs, .. })) => {
                    shard == theirs
                }
                (_, theirs) => theirs.is_some(),
            };
            if is_peer && self.host_of(other) != self.host_of(place) && self.network.is_up(place, other) {
                let at = self.soon(Duration::from_millis(2));
                self.schedule(at, Event::Reset { place: other, peer: place, address });
            }
        }
    }

    /// Sets a process to crash at a point in its next turns.
    pub fn set_trap(&mut self, place: Place, at: TrapAt, power: bool) {
        if self.processes[place].is_up() {
            self.processes[place].trap = Some(Trap { at, power });
        }
    }

    /// Starts a process after `delay`, unless it has been started by then.
    pub fn start_after(&mut self, place: Place, delay: Duration) {
        let place = self.host_of(place);
        let life = self.processes[place].life;
        self.schedule(self.now.after(delay), Event::Start { place, life });
    }

    /// Ends all processes, and records in `leak` any buffer that was not returned.
    pub fn close(&mut self) {
        self.cluster.machines.iter_mut().for_each(|machine| machine.agent = None);
        for process in &mut self.processes {
            if let Some(leak) = process.end(false) {
                self.leak.get_or_insert(leak);
            }
        }
    }

    /// Ends a cluster that has run beside this one, and adds its totals and its digest to the run's.
    pub(crate) fn absorb(&mut self, mut other: World<'_>) {
        other.close();
        self.crashes += other.crashes;
        self.events += other.events;
        self.count(12, other.digest().short(), 0);
        self.leak = self.leak.take().or(other.leak);
    }

    /// Handles a replica's fatal error. Panics unless an injected fault or an operator's action explains it.
    pub(crate) fn stop(&mut self, place: Place, why: Fatal) {
        if matches!(why, Fatal::Release(_)) {
            self.end_of_old_binary(place);
            return self.set_trap(place, TrapAt::Effects(0), false);
        }
        let failed = self.processes[place].disk.as_ref().is_some_and(Disk::flush_failed);
        let refused = matches!(why, Fatal::FormattedAnew | Fatal::FileOlder);
        let reformatted = refused && self.lost.remove_rejected(place);
        let expected = reformatted || why == Fatal::Removed || (why == Fatal::FsyncFailed && failed);
        assert!(expected, "{:?} stopped: {why:?}", self.key_at(place));
        self.record(Record::Note(format!("{:?} stops: {why:?}", self.key_at(place))));
        if self.knows_directory(place) {
            return self.processes[place].failure = Some(why);
        }
        if self.has_agents() || (failed && self.healed && self.core.contains(&place)) {
            // After healing, nothing else would restart it.
            self.start_after(place, AGAIN);
        }
        self.set_trap(place, TrapAt::Effects(0), false);
    }
}
