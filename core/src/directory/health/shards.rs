//! Whether a shard takes writes, and which of its replicas count toward its fault tolerance.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::facts::{FREE_SPACE, Fact};
use super::view::{Presence, ReplicaState, ReplicaView, Surveyed};
use super::{Finding, State, listed};
use crate::directory::balancer::title;
use crate::directory::state::{Directory, Placed, ShardEntry};
use crate::shard::map::{DIRECTORY, FIRST_SHARD};
use crate::types::{ReplicaId, ShardId};

pub(super) struct Shard<'a> {
    pub(super) id: ShardId,
    /// The primary of the newest view. If that may be on a node that was not asked, a backup that follows it.
    pub(super) leader: Option<(&'a Surveyed, &'a ReplicaView)>,
    /// `None` without a directory.
    entry: Option<&'a ShardEntry>,
    members: Vec<Member<'a>>,
    /// What its outage makes of the cluster.
    outage: State,
}

struct Member<'a> {
    id: ReplicaId,
    node: &'a Surveyed,
    replica: Option<&'a ReplicaView>,
}

impl<'a> Member<'a> {
    fn new(shard: ShardId, id: ReplicaId, node: &'a Surveyed) -> Self {
        Self { id, node, replica: node.view().and_then(|view| view.replica(shard, id)) }
    }

    fn is_unasked(&self) -> bool {
        self.node.presence == Presence::Unasked
    }

    fn reports(&self, fact: &Fact) -> bool {
        self.node.facts().any(|other| other == fact)
    }

    fn follows(&self, leader: &ReplicaView) -> bool {
        let is_level = |it: &ReplicaView| (it.state, it.view) == (ReplicaState::CaughtUp, leader.view);
        leader.followers.contains(&self.id) && (self.is_unasked() || self.replica.is_some_and(is_level))
    }
}

impl<'a> Shard<'a> {
    pub(super) fn all(directory: &'a Directory, nodes: &'a [Surveyed]) -> Vec<Self> {
        if !directory.exists() {
            let member = |node: &'a Surveyed| Some(Member::new(FIRST_SHARD, ReplicaId(node.id?.0), node));
            return [Self::new(None, nodes.iter().filter_map(member).collect(), State::Unavailable)].into();
        }
        let shard = |entry: &'a ShardEntry| {
            let member = |it: &Placed| {
                Some(Member::new(entry.id, it.id, nodes.iter().find(|node| node.id == Some(it.node))?))
            };
            let outage =
                directory.tenants_on(entry.id).next().map_or(State::Degraded, |_| State::Unavailable);
            Self::new(Some(entry), entry.replicas.iter().filter_map(member).collect(), outage)
        };
        directory.shards.values().map(shard).collect()
    }

    fn new(entry: Option<&'a ShardEntry>, members: Vec<Member<'a>>, outage: State) -> Self {
        let is_partial = members.iter().any(Member::is_unasked);
        let leader = (members.iter().filter_map(|member| Some((member.node, member.replica?))))
            .filter(|(_, it)| it.leads || (is_partial && it.state == ReplicaState::CaughtUp))
            .max_by_key(|(_, it)| (it.view, it.leads));
        Self { id: entry.map_or(FIRST_SHARD, |entry| entry.id), leader, entry, members, outage }
    }

    pub(super) fn is_leaderless(&self) -> bool {
        self.leader.is_none() && (self.members.is_empty() || !self.members.iter().all(Member::is_unasked))
    }

    /// The nodes of its replicas that refuse to report, if a majority of the replicas may be running with them.
    pub(super) fn refusing(&self) -> Option<String> {
        let running = self.members.iter().filter(|it| it.node.presence != Presence::Down).count();
        let refusing = self.names(&|it| matches!(it.node.presence, Presence::Refuses(_)));
        refusing.filter(|_| 2 * running > self.members.len())
    }

    /// The voters that follow the leader.
    fn counted(&self) -> usize {
        let Some((_, leader)) = self.leader else { return 0 };
        self.members.iter().filter(|it| leader.voters.contains(&it.id) && it.follows(leader)).count()
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.leader.is_some_and(|(_, leader)| self.counted() >= leader.quorum.into())
    }

    /// Whether the node has a replica that no leader confirms.
    pub(super) fn misses(&self, node: &Surveyed) -> bool {
        let mut hosted = self.members.iter().filter(|member| member.node.id == node.id);
        hosted.any(|member| self.leader.is_none_or(|(_, leader)| !member.follows(leader)))
    }

    /// The names of the matching members' nodes, if there are any.
    fn names(&self, matches: &dyn Fn(&Member<'_>) -> bool) -> Option<String> {
        let mut names: Vec<&str> = Vec::new();
        for name in self.members.iter().filter(|it| matches(it)).map(|it| it.node.name.as_str()) {
            if let Err(at) = names.binary_search(&name) {
                names.insert(at, name);
            }
        }
        (!names.is_empty()).then(|| listed(&names))
    }

    /// Why it takes no writes.
    pub(super) fn outage(&self) -> Option<Finding> {
        self.without_space().or_else(|| self.is_leaderless().then(|| self.without_leader()))
    }

    fn without_space(&self) -> Option<Finding> {
        let is_full = |member: &Member<'_>| member.reports(&Fact::DiskFull { shard: self.id });
        let (full, known) = (self.names(&is_full)?, self.members.iter().find(|it| is_full(it))?.replica?);
        let runs = |it: &ReplicaView| !matches!(it.state, ReplicaState::Failed | ReplicaState::Lost);
        let voters = self.members.iter().filter(|it| known.voters.contains(&it.id));
        let running = voters.filter(|it| it.is_unasked() || it.replica.is_some_and(runs));
        let (all, with_space) = (running.clone().count(), running.filter(|it| !is_full(it)).count());
        let text = format!("{} cannot write, because the disk is full on {full}", title(self.id));
        (with_space + 1..=all)
            .contains(&known.quorum.into())
            .then(|| Finding::new(self.outage, "disk_full", &text, FREE_SPACE))
    }

    fn without_leader(&self) -> Finding {
        let (title, down) = (title(self.id), self.names(&|it| it.node.presence == Presence::Down));
        if let Some(refusing) = self.refusing() {
            let text = format!("{title} has no known leader, and {refusing} cannot be asked");
            return Finding::new(self.outage, "no_leader", &text, "it may be serving, so correct that first");
        }

        let is_missing = |member: &Member<'_>| {
            member.reports(&Fact::DataFileMissing)
                || member.replica.is_some_and(|it| it.state == ReplicaState::Lost)
        };
        if let Some(missing) = self.names(&is_missing) {
            let text = format!("{title} has no quorum, and its files are missing on {missing}");
            let start = down.map(|down| format!("start {down}, or ")).unwrap_or_default();
            let remedy = format!("{start}mount the volume, or if it is gone run `tigerctl recover`");
            return Finding::new(self.outage, "files_missing", &text, &remedy);
        }
        let text = match self.entry {
            None => "no replica leads".into(),
            Some(_) if self.id == DIRECTORY => format!("{title} has no leader, so changes wait"),
            Some(_) => format!("{title} has no leader"),
        };
        let remedy = match (self.entry, down) {
            (None, Some(down)) => format!("start {down}"),
            (Some(_), Some(down)) => format!("Start {down}"),
            (_, None) => "if that lasts, check the network between the nodes, and their logs".into(),
        };
        Finding::new(self.outage, "no_leader", &text, &remedy)
    }

    /// Why it can spare fewer replicas than it should, although it has a leader.
    pub(super) fn weakness(&self) -> Option<Finding> {
        let (_, leader) = self.leader?;
        let is_unknown =
            |id: &&ReplicaId| self.entry.is_none() && self.members.iter().all(|it| it.id != **id);
        if let Some(ReplicaId(id)) = leader.voters.iter().chain(&leader.standbys).find(is_unknown) {
            let remedy = format!(
                "add its node to this configuration, repeat an interrupted `tigerctl replace`, or run \
                 `tigerctl remove --replica {id}`"
            );
            let text = format!("replica {id} belongs to no configured node");
            return Some(Finding::degraded("node_outside", &text, &remedy));
        }
        let wanted = leader.voters.len().max(self.entry.map_or(0, |entry| entry.staying().count()));
        let counted = self.counted();
        if counted >= wanted {
            return self.unsurveyed();
        }
        let without = self.names(&|it| !it.follows(leader)).map(|names| format!(", without {names}"));
        let text =
            format!("{} has {counted} of {wanted} replicas{}", title(self.id), without.unwrap_or_default());
        Some(Finding::degraded("shard_weakened", &text, "stop no other node of it"))
    }

    /// A new replica on a node that the survey lacks. It may have become a voter since the leader's report.
    fn unsurveyed(&self) -> Option<Finding> {
        let placed = self.entry?.staying().find(|placed| self.members.iter().all(|it| it.id != placed.id))?;
        let text = format!("{} has no report of its replica {}", title(self.id), placed.id.0);
        Some(Finding::degraded("shard_weakened", &text, "start its node, which `tigerctl shards` names"))
    }
}
