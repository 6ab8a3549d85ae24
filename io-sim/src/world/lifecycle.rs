//! Process starts, crashes and exits.
//!
//! Invariant: only a process's disk survives its end. Its buffers return to the pool, and each start begins a
//! new life.

use std::time::Duration;

use tigerchat_core::edge::Edge;
use tigerchat_core::io::Fatal;
use tigerchat_core::node::Node;
use tigerchat_core::types::{Address, EdgeId};

use crate::disk::Disk;
use crate::observe::history::What;
use crate::workload::api::ApiClients;
use crate::workload::api::receipts::HashKey;
use crate::world::network::Place;
use crate::world::process::{self, Role, Trap, TrapAt};
use crate::world::setup::{edge_config, edge_timeouts};
use crate::world::{Event, SHARD, World};

/// The restart delay after a disk failure.
const AGAIN: Duration = Duration::from_millis(5);

impl World<'_> {
    /// Starts a process that is down.
    pub fn start(&mut self, place: Place) {
        if self.lost.has_no_disk(place) {
            return;
        }
        let now = self.processes[place].skew.read(self.now);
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
                replica.set_receipt_key(Some(std::sync::Arc::new(HashKey(id))));
                self.processes[place].address = Some(Address::Replica { shard: SHARD, replica: id });
                process::add_replica(&mut node, replica, effects, now)
            }
            Role::Edge(number) => {
                let process = &mut self.processes[place];
                let config = edge_config(edge, &self.drawn);
                let mut started =
                    Edge::with_timeouts(config, edge_timeouts(), process.pool.clone(), seed, now);
                if process.binary == crate::operator::upgrade::OLD {
                    started.use_first_release();
                } else if self.users.edge_options.filters_feeds {
                    started.filter_feeds();
                }
                self.pacing.apply(&mut started, number);
                self.users.webhooks.iter().for_each(|webhooks| webhooks.apply(&mut started));
                self.users.api.iter().for_each(|_| ApiClients::apply(&mut started));
                node.set_edge(started);
                process.address = Some(Address::Edge(edge));
                self.users.edge_options.apply(node.edge_mut().expect("just set"));
                Vec::new()
            }
        };
        self.processes[place].node = Some(node);
        if let Role::Replica(replica) = self.processes[place].role {
            self.watches[place].restarted();
            self.observe(What::Started { replica });
            self.report_clock(place);
        }
        self.after_turn(place, acts);
        self.plan_turn(place, self.now);
    }

    /// Kills a process. With `power`, its disk also loses power.
    pub fn crash(&mut self, place: Place, power: bool) {
        let Some(address) = self.processes[place].address else { return };
        self.crashes += 1;
        self.queue.forget_turn(place);
        if let Some(leak) = self.processes[place].end(power) {
            self.leak.get_or_insert(leak);
        }
        match self.processes[place].role {
            Role::Replica(replica) => self.observe(What::Crashed { replica, power }),
            Role::Edge(_) => self.edge_gone(place),
        }
        for other in 0..self.processes.len() {
            // A machine that has lost power sends no connection resets.
            if other != place && !power && self.processes[other].is_up() && self.network.is_up(place, other) {
                let at = self.soon(Duration::from_millis(2));
                self.schedule(at, Event::Reset { place: other, peer: place, address });
            }
        }
        self.remove_rolled_back_disk();
    }

    /// Sets a process to crash at a point in its next turns.
    pub fn set_trap(&mut self, place: Place, at: TrapAt, power: bool) {
        if self.processes[place].is_up() {
            self.processes[place].trap = Some(Trap { at, power });
        }
    }

    /// Starts a process after `delay`, unless it has been started by then.
    pub fn start_after(&mut self, place: Place, delay: Duration) {
        let life = self.processes[place].life;
        self.schedule(self.now.after(delay), Event::Start { place, life });
    }

    /// Ends all processes, and records in `leak` any buffer that was not returned.
    pub fn close(&mut self) {
        for process in &mut self.processes {
            if let Some(leak) = process.end(false) {
                self.leak.get_or_insert(leak);
            }
        }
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
        assert!(expected, "replica {place} stopped: {why:?}");
        if failed && self.healed && self.core.contains(&place) {
            // Its disk failed just before healing, and nothing else would restart it.
            self.start_after(place, AGAIN);
        }
        self.set_trap(place, TrapAt::Effects(0), false);
    }
}
