//! A peer region: a cluster of one replica and one edge, with its own crashes, backups and restores.
//!
//! Invariant: a backup has exactly the ops that have been inspected, so the checkers know what a restore brings back.

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

use tigerchat_core::types::{ClusterId, Instant};

use super::TENANT;
use super::copies::Copies;
use crate::Plan;
use crate::faults::{Drawn, Shape};
use crate::observe::history::Observation;
use crate::operator::backup::shard::ShardBackup;
use crate::world::network::Place;
use crate::world::pacing::Pacing;
use crate::world::random::Random;
use crate::world::{SHARD, World};

/// The place of its replica.
const REPLICA: Place = 0;
/// The user that has all its sockets.
pub(super) const USER: usize = 0;

#[derive(Debug)]
pub(super) struct Peer {
    region: usize,
    pub(super) world: World<'static>,
    pub(super) copies: Rc<RefCell<Copies>>,
    /// The time of the run at which the cluster's own time is zero.
    begun: Instant,
    /// Milliseconds by which its wall clocks are ahead of the run's.
    pub(super) ahead_ms: i64,
    pub(super) backups: Vec<Backup>,
}

#[derive(Debug)]
pub(super) struct Backup {
    shard: ShardBackup,
    copies: Copies,
}

impl Peer {
    /// All regions have the retention rules and the size of a log entry that `own` has.
    pub(super) fn new(own: &Shape, region: usize, random: &mut Random) -> Self {
        let mut drawn = Plan::GLOBAL.draw(random.u64());
        drawn.shape = Shape {
            replicas: 1,
            replication_quorum: 1,
            edges: 1,
            slot_sectors: own.slot_sectors,
            block_sectors: own.block_sectors,
            window: own.window,
            room_messages: own.room_messages,
            room_age_s: own.room_age_s,
            ..drawn.shape
        };
        Self::format(drawn, region, Instant(0), random)
    }

    /// A cluster with a new id, whose processes are about to start.
    fn format(drawn: Drawn, region: usize, now: Instant, random: &mut Random) -> Self {
        // A peer queues its observations instead. The closure has no size, so nothing is leaked.
        let observer = Box::leak(Box::new(|_: &Observation| ControlFlow::Continue(())));
        let mut world = World::new(drawn, random.u64(), observer);
        world.tuning.is_sampled = true;
        world.pacing = Pacing::of_servers();
        world.processes.iter_mut().for_each(|it| it.skew.step(now.since(Instant(0)), false));

        world.config.cluster = ClusterId(u128::from_le_bytes(random.bytes()));
        world.group_mut(SHARD).config = world.config.clone();
        let zone = world.formatted(REPLICA);
        world.processes[REPLICA].disk.as_mut().expect("replicas have disks").replace(&zone);

        // The workload reads the sockets in its own ticks.
        let user = world.users.add_socket_user(TENANT, "relays", |_, _| ());
        assert_eq!(user, USER);

        let copies = world.become_region(region);
        Self { region, world, copies, begun: now, ahead_ms: 0, backups: Vec::new() }
    }

    pub(super) fn is_restored(&self) -> bool {
        self.begun > Instant(0)
    }

    pub(super) fn set_clocks(&mut self, ahead_ms: i64) {
        let step = Duration::from_millis(ahead_ms.abs_diff(self.ahead_ms));
        let is_back = ahead_ms < self.ahead_ms;
        self.world.processes.iter_mut().for_each(|it| it.skew.step(step, is_back));
        self.ahead_ms = ahead_ms;
    }

    pub(super) fn run_until(&mut self, now: Instant) {
        self.world.run_until(Instant(now.0 - self.begun.0));
    }

    /// In the run's time.
    pub(super) fn next_event(&self) -> Instant {
        Instant(self.world.queue.next_at().0.saturating_add(self.begun.0))
    }

    /// Returns false if the replica's file cannot give all that is committed.
    pub(super) fn back_up(&mut self) -> bool {
        let copies = self.copies.borrow().clone();
        assert!(copies.events.is_empty(), "the checkers know all that the backup has");

        let shard = self.world.back_up_replica(REPLICA);
        let Some(mut shard) = shard.filter(|it| it.head() >= copies.op()) else { return false };
        shard.truncate(copies.op());
        self.backups.push(Backup { shard, copies });
        true
    }

    /// Replaces the cluster with the backup of this number, and returns the old cluster.
    pub(super) fn restore(&mut self, backup: usize, now: Instant, random: &mut Random) -> World<'static> {
        let mut new = Self::format(self.world.drawn.clone(), self.region, now, random);
        new.set_clocks(self.ahead_ms);
        if self.world.has_store() {
            new.world.add_global_store(random.u64());
        }

        let Backup { shard, copies } = &self.backups[backup];
        new.world.restore_replica(REPLICA, shard);
        new.copies.replace(copies.clone());
        new.backups = std::mem::take(&mut self.backups);

        new.world.begin_faults();
        std::mem::replace(self, new).world
    }
}
