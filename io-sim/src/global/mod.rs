//! Runs with global rooms: three ordinary [`World`](crate::world::World)s as regions, and relays between them. See
//! `docs/internals/testing/global-runs.md`.
//!
//! Invariant: the regions advance in lockstep, and affect each other only between two ticks, through client connections.

mod audit;
mod backup;
mod clients;
mod faults;
pub(crate) mod region;
mod relays;
pub(crate) mod site;
mod wan;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use tigerchat_core::types::{Instant, RELEASE};

use self::backup::Backup;
use self::clients::{Client, ClientId, OPERATOR, USERS};
use self::relays::Relay;
use self::site::Site;
use self::wan::Wan;
use self::workload::Room;
use crate::faults::{Drawn, Shape, Work};
use crate::observe::global::{GlobalEvent, REGIONS};
use crate::observe::history::What;
use crate::observe::history::clients::{ClientEvent, ClientObserver};
use crate::world::random::Random;
use crate::{Recipe, RunReport};

const TICK: Duration = Duration::from_millis(4);
/// The pause before a client or a relay connects again.
const REDIAL: Duration = Duration::from_millis(60);
/// The time in which a cluster usually bootstraps and reaches the newest release.
const BOOTSTRAP: Duration = Duration::from_millis(1_200);

struct Run<'a> {
    now: Instant,
    /// When it must be at rest.
    deadline: Instant,
    drawn: Drawn,
    has_retention: bool,
    random: Random,
    sites: Vec<Site>,
    backups: [Vec<Backup>; 3],
    dead: Option<usize>,
    /// The region that was asked to delete a room.
    deleter: Option<usize>,
    /// The same, if it creates the room again.
    recreator: Option<usize>,
    wan: Wan,
    relays: Vec<Relay>,
    clients: BTreeMap<ClientId, Client>,
    rooms: Vec<Room>,
    /// The number of changes to any copy.
    changes: u64,
    report: RunReport,
    observer: Option<&'a mut ClientObserver<'a>>,
}

/// Fits a seed's configuration to a region. Only the faults that the plan names stay.
pub(crate) fn fit(mut drawn: Drawn, seed: u64) -> Drawn {
    let mut random = Random::new(seed, "global shape", 0);
    let rules = [(0, 0), (0, 0), (0, 0), (0, 0), (0, 0), (10, 0), (30, 0), (0, 1)];
    let (room_messages, room_age_s) = *random.pick(&rules);
    drawn.shape = Shape {
        replicas: 3,
        replication_quorum: 2,
        edges: drawn.shape.edges.min(2),
        wal_slots: *random.pick(&[32, 64, 64]),
        sessions: 8,
        session_lease: Duration::from_secs(2),
        scrub_cycle: Duration::from_secs(120),
        spare_blocks: 0,
        room_messages,
        room_age_s,
        keys: 1_024,
        names: true,
        sealed: false,
        ..drawn.shape
    };
    drawn.work = Work { users: 0, rooms: 0, operations: 160, burst: 8, line: false, ..drawn.work };
    drawn.faulty_for += Duration::from_millis(1_500);
    drawn.crashes.iter_mut().for_each(|it| it.every *= 3);
    (drawn.erasures, drawn.keeping, drawn.ambushes, drawn.echoes, drawn.heirs) = Default::default();
    (drawn.branches, drawn.slow_readers, drawn.timing.latecomer) = (0, 0, false);
    drawn
}

pub(crate) fn run<'a>(recipe: &Recipe, observer: Option<&'a mut ClientObserver<'a>>) -> RunReport {
    let mut run = Run::new(recipe, observer);
    run.spread_regions();
    run.run_until(Instant(0).after(BOOTSTRAP));
    run.sites.iter_mut().for_each(|it| it.world.begin_faults());
    let steps = run.plan_steps();
    run.create_rooms();
    for (at, step) in steps {
        run.run_until(Instant(0).after(BOOTSTRAP + at));
        run.take_step(step);
    }
    run.heal();
    run.settle();
    run.report.virtual_time = run.elapsed();
    run.sites.into_iter().for_each(|site| site.close(&mut run.report));
    run.report
}

impl<'a> Run<'a> {
    fn new(recipe: &Recipe, observer: Option<&'a mut ClientObserver<'a>>) -> Self {
        let (drawn, mut random) = (recipe.drawn(), Random::new(recipe.dice, "global", 0));
        let site = |index| {
            let mut drawn = drawn.clone();
            // One replicated region shows whether replicas agree. More would triple the cost.
            if index > 0 {
                (drawn.shape.replicas, drawn.shape.replication_quorum, drawn.shape.edges) = (1, 1, 1);
            }
            Site::new(drawn, index, Instant(0), &mut random)
        };
        Self {
            now: Instant(0),
            deadline: Instant(u64::MAX),
            sites: (0..REGIONS.len()).map(site).collect(),
            has_retention: random.chance(200_000),
            rooms: Room::sample(&mut random),
            drawn,
            random,
            backups: Default::default(),
            dead: None,
            deleter: None,
            recreator: None,
            wan: Wan::default(),
            relays: Relay::all(),
            clients: BTreeMap::new(),
            changes: 0,
            report: RunReport::default(),
            observer,
        }
    }

    fn elapsed(&self) -> Duration {
        self.now.since(Instant(0))
    }

    fn survivors(&self) -> Vec<usize> {
        (0..REGIONS.len()).filter(|it| Some(*it) != self.dead).collect()
    }

    fn run_until(&mut self, end: Instant) {
        while self.now < end && !self.report.stopped {
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.now = self.now.after(TICK);
        for region in 0..REGIONS.len() {
            self.sites[region].run_until(self.now);
            for event in std::mem::take(&mut self.sites[region].world.region().events) {
                self.changes += u64::from(!matches!(event, GlobalEvent::Replica(_)));
                self.sites[region].is_upgraded |=
                    matches!(event, GlobalEvent::Replica(What::Release { release: RELEASE, .. }));
                self.record(region, event);
            }
        }
        self.carry_frames();
        (0..self.relays.len()).for_each(|at| self.run_relay(at));
        for region in 0..REGIONS.len() {
            USERS.into_iter().chain([OPERATOR]).for_each(|name| self.run_client((region, name)));
        }
    }

    fn record(&mut self, region: usize, event: GlobalEvent) {
        if let Some(observer) = self.observer.as_mut().filter(|_| !self.report.stopped) {
            self.report.stopped = observer(self.now, &ClientEvent::Global(region, event)).is_break();
        }
    }
}
