//! Global rooms, with their users, their relays and two peer regions. The run's own cluster is the region `eu`. See
//! `docs/internals/testing/global-runs.md`.
//!
//! Invariant: the regions affect each other only in a tick of this workload, through client connections. A tick first
//! brings the peers to the run's time.

mod audit;
mod blocks;
mod calls;
mod clients;
mod copies;
mod deletion;
mod extensions;
mod faults;
mod files;
mod links;
mod peer;
pub(crate) mod region;
mod repair;
mod scenes;
mod schedule;
mod sdk;
mod timeline;
mod wan;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tigerchat_core::types::{Instant, RELEASE, TenantId};

use self::audit::Auditor;
use self::calls::Room;
use self::clients::{Client, ClientId, OPERATOR, USERS};
use self::copies::Copies;
use self::extensions::Extension;
use self::links::Relay;
use self::peer::Peer;
use self::repair::Repair;
use self::schedule::Schedule;
use self::wan::Wan;
use crate::Recipe;
use crate::faults::mix::{Mix, Operation, Workload};
use crate::faults::{Drawn, Plan, Shape, applications};
use crate::observe::global::{GlobalEvent, REGIONS};
use crate::observe::history::clients::ClientEvent;
use crate::observe::tally::{Feature, Tally};
use crate::workload::notices::Notice;
use crate::world::World;
use crate::world::random::{Ppm, Random};

/// The tenant of the global rooms, in all regions.
pub(crate) const TENANT: TenantId = TenantId(16);
/// The region of the run's own cluster.
const OWN: usize = 0;
/// The first shard release with global rooms.
const FIRST_GLOBAL_RELEASE: u32 = 3;
/// The share of runs whose users set `retain_bytes`.
const WITH_RETENTION: Ppm = 200_000;
/// The shortest and the longest time between two ticks.
const TICK_MIN: Duration = Duration::from_millis(4);
const TICK_MAX: Duration = Duration::from_millis(100);
/// The pause before a client or a relay connects again.
const REDIAL: Duration = Duration::from_millis(60);
/// The time from the healing of the run's cluster to the end of the audit. It is longer than a relay's timeout, its
/// longest pause and a repair together.
const SETTLE_MAX: Duration = Duration::from_secs(50);
const NEVER: Instant = Instant(u64::MAX);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Some region's shards cannot have global rooms yet.
    Starting,
    Faults,
    Settling,
    Ended,
}

/// The workload, which the run drops at the end of its audit.
#[derive(Debug)]
pub(crate) struct Relays {
    /// The time of the last tick.
    now: Instant,
    stage: Stage,
    /// When it must have ended.
    deadline: Instant,
    random: Random,
    /// The run's cluster begins at an older release.
    has_upgrade: bool,
    has_retention: bool,
    /// The copies of the run's cluster, which its replicas' turns update.
    own_copies: Rc<RefCell<Copies>>,
    /// By region.
    peers: BTreeMap<usize, Peer>,
    dead: Option<usize>,
    wan: Wan,
    relays: Vec<Relay>,
    clients: BTreeMap<ClientId, Client>,
    rooms: Vec<Room>,
    schedule: Schedule,
    auditor: Auditor,
    repair: Repair,
    extensions: Vec<Box<dyn Extension>>,
    /// The number of changes to any copy.
    changes: u64,
    /// The number of texts that users have written.
    texts: u32,
    /// The number of users who have passed through a room.
    visitors: u32,
    /// What the run gets at the end of this tick.
    events: Vec<ClientEvent>,
    /// The peers that have ended in this tick.
    retired: Vec<World<'static>>,
}

/// Fits a seed's configuration to a small region with no other users. Only the faults that the plan names stay.
pub(crate) fn fit(drawn: Drawn, seed: u64) -> Drawn {
    let mut random = Random::new(seed, "global shape", 0);
    let rules = [(0, 0), (0, 0), (0, 0), (0, 0), (0, 0), (10, 0), (30, 0), (0, 1)];
    let (room_messages, room_age_s) = *random.pick(&rules);
    let wal_slots = *random.pick(&[32, 64, 64]);
    let faulty_for = schedule::STARTUP + drawn.faulty_for + Duration::from_millis(1_500);

    let small = applications::fit(drawn);
    Drawn { shape: Shape { wal_slots, room_messages, room_age_s, ..small.shape }, faulty_for, ..small }
}

impl World<'_> {
    /// Adds the workload if the run's plan or its mix asks for it. No process has started yet.
    pub(crate) fn add_relays(&mut self, recipe: &Recipe) {
        if recipe.plan != Plan::GLOBAL && !self.cluster.setup.mix.has(Workload::Relays) {
            return;
        }

        let copies = self.become_region(OWN);
        let relays = Relays::new(&self.drawn, &self.cluster.setup.mix, copies, recipe.dice);
        self.users.relays = Some(Box::new(relays));
        self.users.add_socket_user(TENANT, "relays", wake);

        self.cluster.setup.other_tenants.push(TENANT);
        self.cluster.setup.other_tenants.sort_unstable();
        if let Some(webhooks) = &mut self.users.webhooks {
            webhooks.tenants.push(TENANT);
        }
    }

    pub(crate) fn notify_relays(&mut self, notice: Notice) {
        let Some(relays) = self.users.relays.as_mut() else { return };
        match notice {
            Notice::Forked(fork) => {
                let has_forked_room = relays.own_copies.borrow_mut().fork(&fork);
                if !has_forked_room {
                    return;
                }
                relays.repair.note_loss();
            }
            // The manual asks for this, so that idle rooms learn of the upgrade.
            Notice::Ended(Operation::Upgrade, _) => relays.restart_relays(),
            Notice::Begun(Operation::Promotion | Operation::Recovery | Operation::Restore) => {
                relays.for_each_extension(|extension, _| extension.on_coming_loss());
            }
            Notice::Begun(_) | Notice::Ended(..) => {}
        }
        relays.schedule.add_bursts(self.now, &mut relays.random);
    }
}

fn wake(world: &mut World<'_>, user: usize) {
    let Some(mut relays) = world.users.relays.take() else { return };
    let mut next = relays.now.after(TICK_MIN);
    if next <= world.now {
        relays.tick(world, user);
        next = relays.next_tick();
    }

    if relays.stage != Stage::Ended {
        world.set_socket_timer(user, next);
        world.users.relays = Some(relays);
    }
}

impl Relays {
    fn new(drawn: &Drawn, mix: &Mix, own_copies: Rc<RefCell<Copies>>, seed: u64) -> Self {
        let mut random = Random::new(seed, "global", 0);
        let has_upgrade = drawn.rolling.is_some();
        let peers =
            (OWN + 1..REGIONS.len()).map(|it| (it, Peer::new(&drawn.shape, it, &mut random))).collect();

        let mut relays = Self {
            now: Instant(0),
            stage: Stage::Starting,
            deadline: NEVER,
            has_upgrade,
            // Release 3 forgets the erasures that expire.
            has_retention: random.chance(WITH_RETENTION) && !has_upgrade,
            rooms: Room::sample(&mut random),
            schedule: Schedule::sample(drawn, mix, &mut random),
            random,
            own_copies,
            peers,
            dead: None,
            wan: Wan::default(),
            relays: Relay::all(),
            clients: BTreeMap::new(),
            auditor: Auditor::default(),
            repair: Repair::default(),
            extensions: Vec::new(),
            changes: 0,
            texts: 0,
            visitors: 0,
            events: Vec::new(),
            retired: Vec::new(),
        };
        relays.sample_block(seed);
        relays.choose_starts();
        relays.sample_user_deletion(seed);
        relays.spread_regions();
        relays.sample_timeline(seed);
        relays
    }

    fn tick(&mut self, world: &mut World<'_>, user: usize) {
        self.now = world.now;
        if world.healed {
            self.deadline = self.deadline.min(self.now.after(SETTLE_MAX));
        }

        self.peers.values_mut().for_each(|peer| peer.run_until(self.now));
        (0..REGIONS.len()).for_each(|region| self.record_changes(region));
        if self.stage != Stage::Starting {
            self.collect_frames(world);
            (0..self.relays.len()).for_each(|at| self.run_relay(at));
            for region in 0..REGIONS.len() {
                USERS.into_iter().chain([OPERATOR]).for_each(|name| self.run_client((region, name)));
            }
            self.for_each_extension(|extension, relays| extension.run(relays));
        }

        self.advance(world.healed);
        self.deliver_frames(world, user);
        if self.stage == Stage::Ended {
            self.close_own_sockets(world);
            self.retired.extend(std::mem::take(&mut self.peers).into_values().map(|peer| peer.world));
            self.own_copies.borrow_mut().rooms.clear();
        }
        self.report_to(world);
    }

    /// Does what is due in the current stage.
    fn advance(&mut self, is_healed: bool) {
        if self.now >= self.deadline {
            let obstacle = self.obstacle();
            self.record(OWN, GlobalEvent::Unsettled(obstacle));
            self.stage = Stage::Ended;
        }

        match self.stage {
            Stage::Starting if self.are_regions_ready() => {
                self.peers.values_mut().for_each(|peer| peer.world.begin_faults());
                self.schedule.begin(self.now);
                self.stage = Stage::Faults;
            }
            Stage::Faults => {
                while let Some(step) = self.schedule.take_due(self.now, is_healed) {
                    self.take_step(step);
                }
                if is_healed && self.schedule.next_at().is_none() {
                    self.heal();
                    self.stage = Stage::Settling;
                }
            }
            Stage::Settling => self.continue_audit(),
            Stage::Starting | Stage::Ended => {}
        }
    }

    fn are_regions_ready(&self) -> bool {
        (0..REGIONS.len()).all(|region| {
            let needed = if region == OWN && self.has_upgrade { FIRST_GLOBAL_RELEASE } else { RELEASE };
            self.copies(region).borrow().release() >= needed
        })
    }

    /// Timeouts and pauses need no precision, and are left to [`TICK_MAX`].
    fn next_tick(&self) -> Instant {
        let latest = self.now.after(TICK_MAX);
        if self.stage == Stage::Starting {
            return latest;
        }

        let peers = self.peers.values().map(Peer::next_event);
        let relays = self.relays.iter().filter_map(Relay::deadline);
        let times = peers.chain(relays).chain(self.wan.next_arrival()).chain(self.schedule.next_at());
        times.fold(latest, Instant::min).max(self.now.after(TICK_MIN))
    }

    fn record_changes(&mut self, region: usize) {
        let events = std::mem::take(&mut self.copies(region).borrow_mut().events);
        for event in events {
            self.changes += u64::from(!matches!(event, GlobalEvent::Replica(_)));
            self.record(region, event);
        }
    }

    fn record(&mut self, region: usize, event: GlobalEvent) {
        self.events.push(ClientEvent::Global(region, event));
    }

    fn note_use(&mut self, region: usize) {
        if region == OWN {
            self.events.push(ClientEvent::Tally(Tally::Used(TENANT, Feature::GlobalRooms)));
        }
    }

    fn report_to(&mut self, world: &mut World<'_>) {
        for event in self.events.drain(..) {
            let is_write = matches!(event, ClientEvent::Global(_, GlobalEvent::Acknowledged { .. }));
            world.users.operations += u64::from(is_write);
            world.observe_client(event);
        }
        self.retired.drain(..).for_each(|peer| world.absorb(peer));
    }

    fn copies(&self, region: usize) -> &Rc<RefCell<Copies>> {
        self.peers.get(&region).map_or(&self.own_copies, |peer| &peer.copies)
    }

    fn elapsed(&self) -> Duration {
        self.now.since(Instant(0))
    }

    fn survivors(&self) -> Vec<usize> {
        (0..REGIONS.len()).filter(|it| Some(*it) != self.dead).collect()
    }
}
