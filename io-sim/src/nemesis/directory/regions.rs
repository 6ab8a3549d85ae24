//! A standby region after a run's ordinary end: it is added, cut off, switched to and promoted, while nodes crash.
//!
//! Invariant: the operator takes the steps of `tigerctl region`, from what the nodes within reach report.

use std::time::Duration;

use tigerchat_core::directory::{NodeId, Recovery, RegionRequest, Request, ShardCopy, SplitStage};
use tigerchat_core::fork::{self, ForkError};
use tigerchat_core::shard::lineage::Survivor;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::{ShardConfig, Superblock};
use tigerchat_core::types::ClusterId;

use crate::disk::offline::Offline;
use crate::faults::FrameFaults;
use crate::observe::mirrors::MirrorEvent;
use crate::observe::record::{Fault, Phase, Record};
use crate::operator::console::Console;
use crate::operator::splits;
use crate::workload::restrictions::Moderation;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::Random;

const STEP: Duration = Duration::from_millis(100);
const STEPS_MAX: u64 = 600;
/// Clients pause after this many. A log here is so short that it can wrap in each round trip between the regions.
const LOADED_STEPS: u64 = 60;
/// The most steps of one command that have faults.
const FAULTY_STEPS: u64 = 40;

#[derive(Clone)]
struct Region {
    name: &'static str,
    nodes: Vec<Place>,
    /// Also those that have only an edge.
    machines: Vec<Place>,
}

impl Region {
    fn request(&self, request: RegionRequest) -> Request {
        Request::Region { name: self.name.into(), request }
    }

    fn links_to(&self, other: &Self) -> Vec<(Place, Place)> {
        self.machines.iter().flat_map(|from| other.machines.iter().map(|to| (*from, *to))).collect()
    }
}

struct Drill<'a, 'w> {
    world: &'a mut World<'w>,
    random: &'a mut Random,
    active: Region,
    standby: Region,
    /// The links of the current short partition.
    cut: Vec<(Place, Place)>,
    /// The operator cannot reach the standby region.
    is_lost: bool,
}

impl World<'_> {
    pub(super) fn run_regions(&mut self, random: &mut Random) {
        // A node that has died before it showed its release keeps the directory in the old format.
        if !self.cluster.seen.directory.is_extended() {
            return;
        }
        let machines = Vec::from_iter((0..self.hosts()).filter(|it| self.cluster.machines[*it].is_installed));
        let nodes = machines.iter().copied().filter(|it| *it < self.nodes()).collect();
        let (active, nodes) =
            (Region { name: "main", nodes, machines }, Vec::from_iter(self.cluster.setup.standby()));
        let standby = Region { name: "west", machines: nodes.clone(), nodes };
        let delay = Duration::from_millis(*random.pick(&[1, 20, 75, 75, 150]));
        for (from, to) in [active.links_to(&standby), standby.links_to(&active)].concat() {
            self.network.lengthen(from, to, delay);
        }
        standby.nodes.iter().for_each(|node| self.install(*node));
        self.edge_places = self.cluster.setup.edges();
        Drill { world: self, random, active, standby, cut: Vec::new(), is_lost: false }.run();
    }

    /// Makes a file a mirror if its agent says so, or replaces it with an empty mirror. Returns false if the power fails in
    /// the middle.
    pub(crate) fn prepare_mirror(&mut self, place: Place, config: &ShardConfig) -> bool {
        let host = self.host_of(place);
        let shard = config.shard;
        let Some(agent) = self.agent(host).filter(|it| it.as_mirror(shard, config.replica).is_some()) else {
            return true;
        };
        let terms = agent.directory().mirror_terms(shard);
        let before = self.stored_log(place);

        let sealing = self.sealer_of(place);
        let left = if self.random.chance(50_000) { self.random.below(40) } else { u64::MAX };
        let disk = self.processes[place].disk.as_mut().expect("it exists");
        let superblock = Superblock::open(&disk.beginning(SUPERBLOCK_ZONE))
            .expect("a superblock survives any interruption");
        let terms =
            terms.for_file(&superblock.checkpoint.header, self.cluster.settled_files.contains(&place));
        let made = fork::make_mirror_on(&mut Offline { disk, left, check: &|_, _| () }, sealing, &terms);
        if let Some(file) = before {
            let head = self.stored_head(place);
            self.record(Record::Mirror(shard, MirrorEvent::Converted { file, head }));
        }

        match made {
            Ok(()) => {
                self.cluster.settled_files.remove(&place);
                true
            }
            Err(ForkError::Ahead) => {
                self.set_aside(place);
                self.format_file(host, config.clone(), Members::unknown());
                self.prepare_mirror(place, config)
            }
            Err(error) => {
                assert!(left < u64::MAX, "node {host} cannot make {shard:?} a mirror: {error}");
                self.crash(host, true);
                self.start_after(host, STEP);
                false
            }
        }
    }
}

impl<'w> Drill<'_, 'w> {
    fn run(&mut self) {
        let nodes = self.standby.nodes.iter().map(|node| self.world.cluster.setup.entry(*node)).collect();
        self.command(&self.standby.request(RegionRequest::Add { active: self.active.name.into(), nodes }));
        if self.random.chance(200_000) && !self.world.stopped {
            self.recover_behind_mirrors();
        }
        for _ in 0..self.random.within(1..=4) {
            (0..self.world.hosts()).for_each(|host| self.world.break_connections(host));
            match self.random.below(13) {
                _ if self.world.stopped => return,
                0 => self.fall_behind(),
                1 => self.add_shard(),
                2 => self.switch_and_take_back(),
                8..=10 => self.split(),
                11.. => self.switch_and_lose(),
                3 | 4 => {
                    std::mem::swap(&mut self.active, &mut self.standby);
                    self.command(&self.active.request(RegionRequest::Switch));
                }
                _ => {
                    let moderation = Moderation::begin(&mut self.console());
                    self.lose_region(20, moderation);
                }
            }
        }
    }

    /// Reaches the shards of the active region.
    fn console(&mut self) -> Console<'_, 'w> {
        Console::new(self.world, &self.active.nodes)
    }

    fn within_reach(&self) -> Vec<Place> {
        self.active.nodes.iter().chain(self.standby.nodes.iter().filter(|_| !self.is_lost)).copied().collect()
    }

    /// Repeats a request until the cluster has settled with it, at first under faults.
    fn command(&mut self, request: &Request) {
        self.world.record(Record::Note(format!("the operator wants {request:?}")));
        let (faulty, mut settled, mut waits) = (self.random.below(FAULTY_STEPS), 0, Vec::new());
        self.disturb_frames(true);
        for step in 0..STEPS_MAX {
            if step == faulty {
                self.end_faults();
            }
            self.world.cluster.phase = if step < LOADED_STEPS { Phase::Accident } else { Phase::Aftermath };
            self.pass(step < faulty);
            waits = self.attempt(request);
            settled = if waits.is_empty() && step >= faulty { settled + 1 } else { 0 };
            if settled == 5 || self.world.stopped {
                self.world.cluster.phase = Phase::Accident;
                return;
            }
        }
        self.world.note_waits();
        self.world.record(Record::Unsettled { placement: waits, clients: Vec::new() });
        self.world.stopped = true;
    }

    fn coordinator(&self) -> Option<Place> {
        let newest = self
            .within_reach()
            .into_iter()
            .filter_map(|it| Some(self.world.agent(it)?.directory().position()))
            .max();
        self.within_reach().into_iter().find(|it| {
            self.world
                .agent(*it)
                .is_some_and(|it| it.coordinates() && Some(it.directory().position()) == newest)
        })
    }

    /// Returns what is still to be done.
    fn attempt(&mut self, request: &Request) -> Vec<String> {
        let Some(place) = self.coordinator() else {
            self.recover_directory();
            return vec!["no node coordinates".into()];
        };
        self.world.plan_turn(place, self.world.now);
        let agent = self.world.agent_mut(place).expect("it runs");
        match agent.request(request) {
            Ok(None) => {
                let plan = tigerchat_core::directory::balancer::plan(agent.directory(), &agent.observed());
                plan.waits
                    .into_iter()
                    .chain(plan.next.map(|step| step.reason))
                    .filter(|it| !it.contains("transfer"))
                    .collect()
            }
            other => vec![format!("{other:?}")],
        }
    }

    /// The first step of a promotion.
    fn recover_directory(&mut self) {
        let agents = self.active.nodes.iter().filter_map(|it| Some((*it, self.world.agent(*it)?)));
        let Some((place, agent)) =
            agents.max_by_key(|(_, it)| it.directory().position()).filter(|_| self.is_lost)
        else {
            return;
        };
        let (log, observed) = (agent.log().clone(), self.world.survey(&self.active.nodes));
        let is_here =
            self.active.nodes.contains(&log.directory().shards[&DIRECTORY].replicas[0].node.0.into());
        let (source, time) = ((NodeId(place as u16), &Survivor::default()), self.world.now.0 / 1_000_000);
        if !is_here
            && 2 * observed.nodes.len() > self.active.nodes.len()
            && let Ok(recovery) =
                Recovery::plan(log.directory(), &observed, (DIRECTORY, ClusterId(time.into())), source, time)
        {
            let answer = self.world.agent_mut(place).expect("it runs").recover_directory(&recovery, log);
            self.world.record(Record::Note(format!("the operator orders {recovery:?}: {answer:?}")));
            self.world.plan_turn(place, self.world.now);
        }
    }

    /// Lets one step pass, and records what `region status` would show.
    fn pass(&mut self, has_faults: bool) {
        if has_faults {
            self.inject();
        }
        self.world.run_for(STEP);
        let (directory, observed) =
            (self.world.cluster.seen.directory.clone(), self.world.survey(&self.within_reach()));
        for shard in directory.data_shards().filter(|_| !self.is_lost) {
            let op = ShardCopy::of(&directory, &observed, shard).copied;
            self.world.record(Record::Mirror(
                shard.id,
                MirrorEvent::Copied { forks: directory.forks_of(shard.id).len(), op },
            ));
        }
    }

    fn inject(&mut self) {
        let node = *self.random.pick(&self.within_reach());
        let links = match self.random.below(25) {
            0..=2 => {
                self.world.crash(node, self.random.chance(500_000));
                return self.world.start_after(node, self.random.duration(&(Duration::ZERO..=STEP * 15)));
            }
            3 => return self.world.cluster.machines[node].trap = Some(self.random.below(3) as u32),
            4 => self.active.links_to(&self.standby),
            5 => self.standby.links_to(&self.active),
            6 => (0..self.world.hosts()).map(|from| (from, node)).collect(),
            7..=9 => Vec::new(),
            _ => return,
        };
        self.world.record(Record::Fault { fault: Fault::Partition, what: format!("links {links:?}") });
        self.world.set_cut(&links, true);
        self.world.set_cut(&std::mem::replace(&mut self.cut, links), false);
    }

    fn disturb_frames(&mut self, may: bool) {
        let (chance, replay_after) = (self.random.below(30_000) as u32, Duration::ZERO..=STEP * 50);
        let faults = FrameFaults {
            drop: chance,
            duplicate: chance,
            replay: chance,
            replay_after,
            corrupt: 0,
            truncate: 0,
            reorder: true,
        };
        self.world.network.relapse((may && self.random.chance(400_000)).then_some(faults));
    }

    fn end_faults(&mut self) {
        self.disturb_frames(false);
        self.world.set_cut(&std::mem::take(&mut self.cut), false);
        self.world.cluster.machines.iter_mut().for_each(|machine| machine.trap = None);
        self.world.run_for(STEP);
        for node in self.within_reach() {
            if !self.world.processes[node].is_up() {
                self.world.start(node);
            }
        }
    }

    fn separate(&mut self, is_cut: bool) {
        self.world.set_cut(
            &[self.active.links_to(&self.standby), self.standby.links_to(&self.active)].concat(),
            is_cut,
        );
        self.world.cluster.seen.separated_at = is_cut.then_some(self.world.now);
    }

    /// Cuts the regions apart for so long that mirrors refuse reads, and most need a state transfer.
    fn fall_behind(&mut self) {
        self.separate(true);
        (0..self.random.within(30..=80)).for_each(|_| self.pass(false));
        // Clients of the standby are waiting for their writes, and read again only when they reconnect.
        (0..self.world.hosts()).for_each(|host| self.world.break_connections(host));
        (0..5).for_each(|_| self.pass(false));
        self.separate(false);
        if self.random.chance(500_000) {
            self.lose_region(20, None);
        } else {
            self.command(&self.active.request(RegionRequest::Switch));
        }
    }

    fn add_shard(&mut self) {
        let sizes =
            self.world.cluster.seen.directory.data_shards().next().expect("shard 1 stays").sizes.clone();
        self.attempt(&Request::AddShards { count: 1, sizes });
        self.command(&self.active.request(RegionRequest::Switch));
    }

    /// In half of them the active region is lost, at any stage.
    fn split(&mut self) {
        let request = splits::choose(&self.world.cluster.seen.directory, self.random);
        let survives = self.random.chance(500_000);
        let moderation = if survives { None } else { Moderation::begin(&mut self.console()) };

        if let Some(request) = request {
            self.attempt(&request);
        }
        if survives {
            return self.command(&self.active.request(RegionRequest::Switch));
        }
        let stage = Some(*self.random.pick(&[
            SplitStage::Copying,
            SplitStage::Fencing,
            SplitStage::Decided,
            SplitStage::Clearing,
        ]));
        for _ in 0..LOADED_STEPS {
            if self.world.cluster.seen.directory.open_split().map(|it| it.stage) >= stage {
                break;
            }
            self.pass(false);
        }
        self.lose_region(3, moderation);
    }

    fn switch_and_take_back(&mut self) {
        self.attempt(&self.standby.request(RegionRequest::Switch));
        (0..self.random.within(1..=10)).for_each(|_| self.pass(true));
        self.command(&self.active.request(RegionRequest::Switch));
    }

    /// The new region is lost right after the last handover, before the old members have fetched anything from it.
    fn switch_and_lose(&mut self) {
        const LOOKS_PER_STEP: u32 = 20;

        let moderation = Moderation::begin(&mut self.console());
        std::mem::swap(&mut self.active, &mut self.standby);
        let switch = self.active.request(RegionRequest::Switch);
        self.attempt(&switch);

        for _ in 0..LOADED_STEPS * u64::from(LOOKS_PER_STEP) {
            self.world.run_for(STEP / LOOKS_PER_STEP);
            let directory = &self.world.cluster.seen.directory;
            if directory.active_region() == Some(self.active.name)
                && directory.data_shards().all(|it| !directory.is_displaced(it))
            {
                return self.lose_region(1, moderation);
            }
        }
        self.command(&switch);
    }

    /// The active region recovers from the loss of two nodes, whose last commits only the mirrors have copied.
    fn recover_behind_mirrors(&mut self) {
        // The first node is in every configuration, so a node without data finds the directory there.
        let mut kept = self.active.nodes.clone();
        let lost = [(); 2].map(|()| kept.remove(1 + self.random.index(kept.len() - 1)));
        self.world.lose_quorum(&kept, lost, self.random);
        self.command(&self.active.request(RegionRequest::Switch));
    }

    /// The active region is first cut off, so that it commits what the mirrors lack. Sometimes it keeps running.
    fn lose_region(&mut self, within_steps: u64, mut moderation: Option<Moderation>) {
        (0..self.random.below(within_steps)).for_each(|_| self.pass(true));
        self.world.record(Record::Fault { fault: Fault::LostRegion, what: self.active.name.into() });
        self.separate(true);
        if let Some(moderation) = &mut moderation {
            moderation.restrict(&mut self.console());
        }
        (0..self.random.below(15)).for_each(|_| self.pass(false));
        if self.random.chance(600_000) {
            self.active.machines.iter().for_each(|place| self.world.crash(*place, true));
        }

        std::mem::swap(&mut self.active, &mut self.standby);
        self.is_lost = true;
        let promote = RegionRequest::Promote(ClusterId(self.random.u64().into()));
        self.command(&self.active.request(promote));
        self.separate(false);
        self.world.bring_machines_back();

        if self.random.chance(250_000) && !self.world.stopped {
            // The old region would continue with its own restrictions.
            moderation = None;
            self.lose_promoted_region();
        }
        if !self.world.stopped {
            self.rejoin(moderation);
        }
    }

    fn rejoin(&mut self, moderation: Option<Moderation>) {
        let mut console = Console::new(self.world, &self.active.nodes);
        let moderation = moderation.and_then(|it| it.resume(&mut console));
        let old_heads = console.reconcile(&self.standby.nodes);
        if let Some(moderation) = moderation {
            moderation.record(&mut console, &old_heads);
        }

        self.is_lost = false;
        self.command(&self.standby.request(RegionRequest::Rejoin));
    }

    /// The promoted region is lost before the rejoin, and the operator recovers the old one from its files.
    fn lose_promoted_region(&mut self) {
        (0..30).for_each(|_| self.pass(false));
        let directory = self.world.cluster.seen.directory.clone();
        let old = self.standby.nodes.clone();
        let knows = |node: &Place| {
            self.world.agent(*node).is_some_and(|it| it.directory().position() == directory.position())
        };
        let has_files =
            directory.data_shards().all(|it| self.world.best_survivor(&old, it.id, &[]).is_some());
        if !old.iter().all(knows) || !has_files {
            return;
        }

        self.world.record(Record::Fault { fault: Fault::LostRegion, what: self.active.name.into() });
        self.separate(true);
        self.active.machines.iter().for_each(|place| self.world.crash(*place, true));
        std::mem::swap(&mut self.active, &mut self.standby);

        let log = self.world.agent(old[0]).expect("it runs").log().clone();
        let lost = Vec::from_iter(directory.shards.keys().copied());
        let orders = self.world.plan_recovery(log, &old, &lost, self.random).expect("every shard has a file");
        self.world.order_recovery(orders, None);
        // The command waits for the directory, so a fault cannot make it lose its order unnoticed.
        (0..10).for_each(|_| self.pass(false));
        self.command(&self.active.request(RegionRequest::Switch));

        self.separate(false);
        self.world.bring_machines_back();
    }
}
