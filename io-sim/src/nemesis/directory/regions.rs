//! A standby region: it is added, falls behind, and is switched to.
//!
//! Invariant: the operator takes the steps of `tigerctl region`, from what the nodes within reach report.

use std::ops::RangeInclusive;
use std::time::Duration;

use tigerchat_core::directory::{RegionRequest, Request, ShardCopy};
use tigerchat_core::shard::map::DIRECTORY;

use super::stages::links_across;
use crate::faults::mix::Operation;
use crate::observe::mirrors::MirrorEvent;
use crate::observe::record::{Fault, Record};
use crate::run::operations::LOOK;
use crate::workload::notices::Notice;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::Random;

/// The one-way delays between the regions. A log here is so short that it could wrap in each longer round trip.
const DELAYS_MS: [u64; 4] = [1, 20, 40, 75];
/// Mirrors refuse reads after 5 s without contact.
const CUT_FOR: RangeInclusive<Duration> = Duration::from_secs(3)..=Duration::from_secs(8);
const RECONNECTED_WITHIN: Duration = Duration::from_millis(500);
const TAKEN_BACK_WITHIN: Duration = Duration::from_secs(1);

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
        self.command_region(Region::West, RegionRequest::Add { active: Region::Main.name().into(), nodes });
        self.edge_places = self.cluster.setup.edges();
        self.reconnect_clients();
    }

    pub(crate) fn run_switch(&mut self, random: &mut Random) -> Option<()> {
        let old = self.active_region();
        self.announce(Notice::Begun(Operation::Switch));
        match random.below(8) {
            0 => self.fall_behind(random),
            1 => self.add_shard()?,
            2 | 3 => {
                self.request_until_done(&old.other().request(RegionRequest::Switch))?;
                self.watch_mirrors(random.duration(&(Duration::ZERO..=TAKEN_BACK_WITHIN)));
                self.command_region(old, RegionRequest::Switch)?;
            }
            _ => {}
        }

        self.command_region(old.other(), RegionRequest::Switch)?;
        self.end_operation(Operation::Switch, None);
        Some(())
    }

    /// Repeats a request until the directory has it, and waits as its command does.
    pub(super) fn command_region(&mut self, region: Region, request: RegionRequest) -> Option<()> {
        self.request_until_done(&region.request(request))?;
        self.await_regions()
    }

    /// Waits until each shard has its voters in the active region, and its mirrors in the other.
    pub(super) fn await_regions(&mut self) -> Option<()> {
        self.retry_step(|world| {
            world.record_copied();
            world.check_regions()
        })
    }

    /// A node that is down does not count, as long as a majority is left.
    pub(super) fn check_regions(&self) -> Result<(), String> {
        let directory = &self.cluster.seen.directory;
        let observed = self.survey(&self.nodes_within_reach());
        let has_lost_region = directory.standby().is_some_and(|it| it.lost.is_some());

        for shard in directory.shards.values() {
            let has_voters = observed.leader(shard).is_some_and(|(_, leader)| {
                shard.staying().all(|it| leader.voters.contains(&it.id) || observed.live(it.node).is_none())
            });
            if !has_voters || directory.is_displaced(shard) || directory.is_handing_over(shard.id) {
                return Err(format!("shard {} lacks voters in the active region", shard.id.0));
            }

            let copy = ShardCopy::of(directory, &observed, shard);
            let down = copy.mirrors.iter().filter(|(it, _)| observed.live(it.node).is_none()).count();
            let is_copied = copy.current + down >= copy.wanted && 2 * copy.current > copy.wanted;
            if !is_copied && !has_lost_region && shard.id != DIRECTORY {
                return Err(format!("shard {} has {} current mirrors", shard.id.0, copy.current));
            }
        }
        Ok(())
    }

    /// Records what `region status` would show.
    fn record_copied(&mut self) {
        let directory = self.cluster.seen.directory.clone();
        if directory.standby().is_none_or(|it| it.lost.is_some()) {
            return;
        }

        let observed = self.survey(&Vec::from_iter(0..self.nodes()));
        for shard in directory.data_shards() {
            let forks = directory.forks_of(shard.id).len();
            let op = ShardCopy::of(&directory, &observed, shard).copied;
            self.record(Record::Mirror(shard.id, MirrorEvent::Copied { forks, op }));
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
        self.watch_mirrors(random.duration(&CUT_FOR));

        // Clients of the standby are waiting for their writes, and read again only when they reconnect.
        self.reconnect_clients();
        self.watch_mirrors(RECONNECTED_WITHIN);
        self.network.set_broken(&links, false);
        self.cluster.seen.separated_at = None;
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
