//! One region's cluster, from its formatting or its restore on.

use std::ops::ControlFlow;
use std::time::Duration;

use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::types::{ClusterId, Instant};
use tigerchat_core::wire::entry::Digest;

use super::region::Region;
use crate::RunReport;
use crate::faults::Drawn;
use crate::observe::history::Observation;
use crate::workload::users::{Kind, User};
use crate::world::pacing::Pacing;
use crate::world::random::Random;
use crate::world::{SHARD, World};

/// The sizes and numbers of an edge's buffers, which must hold a relay's batches.
const BUFFERS: [(usize, usize); 4] = [(512, 1024), (4096, 256), (16_384, 64), (131_072, 32)];

#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) world: World<'static>,
    /// The time of the run at which the world's own time is zero.
    begun: Instant,
    /// How far its wall clocks are ahead.
    pub(super) ahead: Duration,
    pub(super) restores: u64,
    /// It has reached the newest release, which the checkers describe. Clients and relays wait for that.
    pub(super) is_upgraded: bool,
}

impl Site {
    /// A cluster with a new id, whose processes are about to start.
    pub(crate) fn new(drawn: Drawn, index: usize, now: Instant, random: &mut Random) -> Self {
        // A region queues its observations instead. The closure has no size, so nothing is leaked.
        let observer = Box::leak(Box::new(|_: &Observation| ControlFlow::Continue(())));
        let mut world = World::new(drawn, random.u64(), observer);
        world.config.cluster = ClusterId(u128::from_le_bytes(random.bytes()));
        world.group_mut(SHARD).config = world.config.clone();
        (world.region, world.pacing) = (Some(Region { index, ..Region::default() }), Pacing::of_servers());
        world.users.users.push(User::new(0, "outside".into(), Kind::App));
        for place in 0..world.replicas() {
            let zone = world.formatted(place);
            world.processes[place].disk.as_mut().expect("replicas have disks").replace(&zone);
        }
        for place in &world.edge_places {
            world.processes[*place].pool = Pool::lazy(&BUFFERS.map(|(size, count)| Class { size, count }));
        }
        world.processes.iter_mut().for_each(|it| it.skew.step(now.since(Instant(0)), false));
        Self { world, begun: now, ahead: Duration::ZERO, restores: 0, is_upgraded: false }
    }

    /// Clocks that are further ahead stay so.
    pub(super) fn set_clocks_ahead(&mut self, ahead: Duration) {
        let step = ahead.saturating_sub(self.ahead);
        self.world.processes.iter_mut().for_each(|it| it.skew.step(step, false));
        self.ahead += step;
    }

    pub(crate) fn run_until(&mut self, now: Instant) {
        self.world.run_until(Instant(now.0 - self.begun.0));
    }

    /// Ends its processes, and adds its totals to the run's.
    pub(crate) fn close(self, total: &mut RunReport) {
        let report = crate::run::close(self.world, None);
        total.crashes += report.crashes;
        total.troubles += report.troubles;
        total.view_changes += report.view_changes;
        total.events += report.events;
        total.digest = Digest::of(&[total.digest.0, report.digest.0].concat());
        total.leak = total.leak.take().or(report.leak);
    }
}
