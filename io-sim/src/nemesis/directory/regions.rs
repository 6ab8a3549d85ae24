//! A standby region: it is added, falls behind, and is switched to.
//!
//! Invariant: the operator takes the steps of `tigerctl region`, from what the nodes within reach report.

use std::ops::RangeInclusive;
use std::time::Duration;

use tigerchat_core::directory::commands::region::{SwitchRetry, obstacle};
use tigerchat_core::directory::commands::{NodeAnswer, Survey};
use tigerchat_core::directory::{
    Directory, NodeState, Placed, RegionRequest, Request, ShardCopy, ShardEntry,
};
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::vsr::replica::Replica;
use tigerchat_core::wire::chat::Query;
use tigerchat_core::wire::frame::Command;
use tigerchat_core::wire::rooms::Asker;

use super::stages::links_across;
use crate::faults::mix::Operation;
use crate::observe::conclusions::Conclusion;
use crate::observe::mirrors::MirrorEvent;
use crate::observe::record::{Fault, Record};
use crate::run::operations::LOOK;
use crate::workload::notices::Notice;
use crate::workload::residents::BACKEND;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};

/// The one-way delays between the regions. A log here is so short that it could wrap in each longer round trip.
const DELAYS_MS: [u64; 4] = [1, 20, 40, 75];
/// Mirrors refuse reads after 5 s without contact.
const CUT_FOR: RangeInclusive<Duration> = Duration::from_secs(4)..=Duration::from_secs(8);
const RECONNECTED_WITHIN: Duration = Duration::from_millis(500);
const TAKEN_BACK_WITHIN: Duration = Duration::from_secs(1);
/// After this time without contact, no mirror may accept a read.
const STALE_AFTER: Duration = Duration::from_millis(5_500);
/// The chance that `region status` gets no answer from a node.
const STATUS_MISSES_NODE: Ppm = 150_000;
/// The chance that a switch is interrupted at its first handover, if that comes within `SEALED_WITHIN`.
const INTERRUPTED: Ppm = 600_000;
const SEALED_WITHIN: Duration = Duration::from_secs(3);
/// Long enough for the old members to elect a primary, and for their edges to find it.
const INTERRUPTED_FOR: RangeInclusive<Duration> = Duration::from_millis(500)..=Duration::from_millis(1_500);
/// The chance that the old region's frames still arrive during that time.
const ONE_WAY: Ppm = 500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Region {
    Main,
    West,
}

impl Region {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Main => "main",
            Self::West => "west",
        }
    }

    pub(super) fn other(self) -> Self {
        match self {
            Self::Main => Self::West,
            Self::West => Self::Main,
        }
    }

    pub(super) fn request(self, request: RegionRequest) -> Request {
        Request::Region { name: self.name().into(), request }
    }
}

impl World<'_> {
    pub(super) fn active_region(&self) -> Region {
        let is_west = self.cluster.seen.directory.active_region() == Some(Region::West.name());
        if is_west { Region::West } else { Region::Main }
    }

    /// A region's installed machines, also those that have only an edge.
    pub(super) fn machines_in(&self, region: Region) -> Vec<Place> {
        let is_there = |host: &Place| self.cluster.setup.standby().contains(host) == (region == Region::West);
        (0..self.hosts()).filter(is_there).filter(|it| self.cluster.machines[*it].is_installed).collect()
    }

    pub(super) fn nodes_in(&self, region: Region) -> Vec<Place> {
        self.machines_in(region).into_iter().filter(|it| *it < self.nodes()).collect()
    }

    /// The installed nodes that can have members.
    pub(crate) fn active_nodes(&self) -> Vec<Place> {
        self.nodes_in(self.active_region())
    }

    /// Asks all nodes of a directory, of which the operator reaches only some.
    pub(super) fn ask_listed_nodes(&self, directory: &Directory, reached: &[Place]) -> Survey {
        let listed = directory.nodes.values().filter(|it| it.state != NodeState::Removed);
        let hosts = Vec::from_iter(listed.map(|it| Place::from(it.id.0)));

        let mut survey = self.ask_nodes(&hosts);
        for (_, answer) in hosts.iter().zip(&mut survey.nodes).filter(|(host, _)| !reached.contains(host)) {
            *answer = NodeAnswer {
                name: answer.name.clone(),
                replica_id: answer.replica_id,
                ..NodeAnswer::default()
            };
        }
        survey
    }

    /// Adds the standby region, if the run has one that is not added yet.
    pub(crate) fn add_standby(&mut self) {
        let nodes = Vec::from_iter(self.cluster.setup.standby());
        if nodes.is_empty() || self.cluster.seen.directory.standby().is_some() || !self.await_directory() {
            return;
        }

        let delay_ms = *Random::new(self.cluster.setup.seed, "distance", 0).pick(&DELAYS_MS);
        for (from, to) in links_across(&self.machines_in(Region::Main), &nodes) {
            self.network.lengthen(from, to, Duration::from_millis(delay_ms));
        }
        nodes.iter().for_each(|node| self.install(*node));

        let nodes = nodes.iter().map(|node| self.cluster.setup.entry(*node)).collect();
        let addition = RegionRequest::Add { active: Region::Main.name().into(), nodes };
        self.request_until_done(&Region::West.request(addition));
        self.await_regions();

        self.edge_places = self.cluster.setup.edges();
        self.reconnect_clients();
    }

    pub(crate) fn run_switch(&mut self, random: &mut Random) -> Option<()> {
        let old = self.active_region();
        self.announce(Notice::Begun(Operation::Switch));
        match random.below(8) {
            0..=2 => self.fall_behind(random),
            3 => self.add_shard()?,
            4 | 5 => {
                self.begin_switch(old.other())?;
                self.watch_mirrors(random.duration(&(Duration::ZERO..=TAKEN_BACK_WITHIN)));
                self.begin_switch(old)?;
                self.await_regions()?;
            }
            _ => {}
        }

        self.begin_switch(old.other())?;
        if random.chance(INTERRUPTED) {
            self.interrupt_handover(old, random);
        }
        self.await_regions()?;
        self.end_operation(Operation::Switch, None);
        Some(())
    }

    /// Restarts the first primary that commits a handover, while its region cannot learn that the mirrors have taken over.
    /// The old members then change views, and must stay sealed.
    fn interrupt_handover(&mut self, old: Region, random: &mut Random) {
        let machines = self.machines_in(old);
        let files = Vec::from_iter(self.nodes_in(old).into_iter().flat_map(|it| self.files_on(it)));
        let first_sealed = |world: &Self| {
            files.iter().copied().find(|file| world.replica(*file).is_some_and(Replica::is_sealed))
        };
        self.run_while(self.now.after(SEALED_WITHIN), |world| first_sealed(world).is_none());
        let Some(primary) = first_sealed(self) else { return };

        let mut links = links_across(&machines, &self.machines_in(old.other()));
        if random.chance(ONE_WAY) {
            links.retain(|(_, to)| machines.contains(to));
        }

        self.record(Record::Fault {
            fault: Fault::Partition,
            what: "between the regions, at a handover".into(),
        });
        self.network.set_broken(&links, true);
        self.crash_and_restart_now(self.host_of(primary), false);
        self.watch_mirrors(random.duration(&INTERRUPTED_FOR));
        self.network.set_broken(&links, false);
    }

    /// Asks for a switch until the directory has it. The operator repeats a command that has given up.
    fn begin_switch(&mut self, region: Region) -> Option<()> {
        let request = region.request(RegionRequest::Switch);
        let retry = SwitchRetry::new(&self.cluster.seen.directory, Duration::MAX);
        let start = self.now;
        let timer = self.begin_step();

        while let Err(refusal) = self.change_directory(&request, |_| Ok(true))? {
            let refusal = refusal.to_string();
            let pause = retry.pause_after(&refusal, self.now.since(start)).unwrap_or(LOOK);
            let next_request = self.now.after(pause);
            while self.now < next_request {
                self.prolong_step(&timer, LOOK, &refusal).then_some(())?;
            }
        }

        // A coordinator that has missed an earlier switch also reports success.
        self.request_until_done(&request)
    }

    /// Waits until each shard has its voters in the active region, and its mirrors in the other.
    pub(super) fn await_regions(&mut self) -> Option<()> {
        self.retry_step(|world| {
            world.record_copied();
            world.check_regions()
        })
    }

    /// Checks whether a command is complete, and then records the state of each shard.
    pub(super) fn check_regions(&mut self) -> Result<(), String> {
        let directory = self.cluster.seen.directory.clone();
        if let Some(obstacle) = obstacle(&directory, &self.survey(&self.nodes_within_reach()), &|| None) {
            return Err(obstacle);
        }

        for shard in directory.shards.values().filter(|_| directory.standby().is_some()) {
            self.record(Record::Concluded(self.inspect_arrival(shard)));
        }
        Ok(())
    }

    /// Reads a shard's state from its replicas themselves, and not from their nodes' reports.
    fn inspect_arrival(&self, shard: &ShardEntry) -> Conclusion {
        let directory = &self.cluster.seen.directory;
        let replica = |it: &Placed| self.replica(self.file_on(it.node.0.into(), (shard.id, it.id))?);
        let is_west = self.active_region() == Region::West;

        let has_arrived = |member: &&Placed| {
            let host = Place::from(member.node.0);
            let is_in_region = self.cluster.setup.standby().contains(&host) == is_west;
            let is_silent = self.agent(host).is_none() || self.cluster.machines[host].is_out_of_reach;
            let votes = shard.replicas.iter().filter_map(replica).any(|it| it.members().is_voter(member.id));
            is_in_region && (votes || is_silent)
        };

        let has_mirrors = shard.id != DIRECTORY && directory.standby().is_some_and(|it| it.lost.is_none());
        let mirrors = directory.mirrors_of(shard.id).iter().filter_map(replica);
        Conclusion::RegionReady {
            shard: shard.id,
            members: shard.staying().count(),
            arrived: shard.staying().filter(has_arrived).count(),
            seeded: has_mirrors.then(|| mirrors.filter(|it| it.observe().op > 0).count()),
        }
    }

    /// Records what `region status` would show.
    fn record_copied(&mut self) {
        let directory = self.cluster.seen.directory.clone();
        if directory.standby().is_none_or(|it| it.lost.is_some()) {
            return;
        }

        let mut random = Random::new(self.cluster.setup.seed, "region status", self.now.0);
        let reached = Vec::from_iter((0..self.nodes()).filter(|_| !random.chance(STATUS_MISSES_NODE)));
        let observed = self.survey(&reached);

        for shard in directory.data_shards() {
            let forks = directory.forks_of(shard.id).len();
            let ShardCopy { copied, lag, .. } = ShardCopy::of(&directory, &observed, shard);
            self.record(Record::Mirror(shard.id, MirrorEvent::Copied { forks, op: copied }));
            if copied == 0 && lag.is_none() {
                continue;
            }

            let mirrors =
                directory.mirrors_of(shard.id).iter().filter(|it| observed.nodes.contains_key(&it.node));
            let files = mirrors.filter_map(|it| self.guest(it.node.0.into(), (shard.id, it.id)));
            let holders = files.filter(|it| self.evidence.highest_op(*it) >= copied).count();
            let members = shard.staying().count();
            self.record(Record::Mirror(shard.id, MirrorEvent::Status { copied, holders, members }));
        }
    }

    /// Lets time pass while the operator watches `region status`.
    pub(super) fn watch_mirrors(&mut self, time: Duration) {
        let end = self.now.after(time);
        while self.now < end && !self.stopped {
            self.run_for(LOOK);
            self.record_copied();
        }
    }

    /// Makes the clients choose their edges again, among those of both regions.
    fn reconnect_clients(&mut self) {
        (0..self.hosts()).for_each(|host| self.break_connections(host));
    }

    /// Cuts the regions apart for so long that mirrors refuse reads, and most need a state transfer.
    pub(super) fn fall_behind(&mut self, random: &mut Random) {
        let links = links_across(&self.machines_in(Region::Main), &self.machines_in(Region::West));
        self.record(Record::Fault { fault: Fault::Partition, what: "between the regions".into() });
        self.network.set_broken(&links, true);
        self.cluster.seen.separated_at = Some(self.now);
        let cut_for = random.duration(&CUT_FOR);
        self.watch_mirrors(cut_for);

        // Clients of the standby are waiting for their writes, and read again only when they reconnect.
        self.reconnect_clients();
        self.watch_mirrors(RECONNECTED_WITHIN);
        if cut_for + RECONNECTED_WITHIN >= STALE_AFTER {
            self.read_from_mirrors(random);
            self.watch_mirrors(LOOK);
        }

        self.network.set_broken(&links, false);
        self.cluster.seen.separated_at = None;
    }

    /// Sends each mirror a query or a subscription from its own machine, whether or not an edge would ask it.
    fn read_from_mirrors(&mut self, random: &mut Random) {
        let history = Query::History { tenant: BACKEND.tenant, room: "unknown", from: 1, limit: 1 };
        let mut query = Vec::<u8>::new();
        Asker::TRUSTED.encode(&mut query).and(history.encode(&mut query)).expect("a Vec is never full");
        let reads: [(Command, &[u8]); 2] = [(Command::Query, &query), (Command::Follow, &[])];
        // A signed link refuses a subscription under an operator's key.
        let reads = if self.links.is_some() { &reads[..1] } else { &reads[..] };

        let nodes = self.nodes_in(self.active_region().other());
        let files = nodes.into_iter().flat_map(|it| self.files_on(it));
        for mirror in Vec::from_iter(files.filter(|it| self.is_copying(*it))) {
            let (command, payload) = *random.pick(reads);
            self.send_operator_frame(self.console_id(), self.host_of(mirror), mirror, command, payload);
        }
    }

    fn add_shard(&mut self) -> Option<()> {
        let before = self.cluster.seen.directory.clone();
        let sizes = before.data_shards().next().expect("shard 1 stays").sizes.clone();
        let request = Request::AddShards { count: 1, sizes };
        self.retry_step(|world| {
            let is_added = world.cluster.seen.directory.highest_shard > before.highest_shard;
            if is_added { Ok(()) } else { world.submit(&request) }
        })
    }
}
