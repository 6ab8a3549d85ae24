//! The replicas of this node: which run, when one that has failed starts again, and what is reported about them.
//!
//! Invariant: a data file is deleted only after the directory has dropped its replica, which it does only after the shard
//! has removed that member (I61).

use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::time::Duration;

use super::{Agent, Output};
use crate::directory::health::{Fact, NodeView, ReplicaState, ReplicaView};
use crate::directory::observed::{Condition, NodeReport, ReplicaReport};
use crate::directory::steward::Order;
use crate::io::Fatal;
use crate::types::{Instant, ReplicaId, ShardId};

/// The wait before a replica is started again doubles between these.
const RESTART: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));
/// A replica whose loop has not reported it for this long counts as failing.
const UNRESPONSIVE: Duration = Duration::from_secs(3);
/// Its failures are forgotten when it has run for this long.
const RECOVERED: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Hosted {
    state: State,
    /// The last report of this run, and when it came.
    report: Option<(ReplicaReport, Instant)>,
    /// The same for the verdict, or else why the last run ended.
    health: Result<(ReplicaView, Vec<Fact>), String>,
    failing_since: Option<Instant>,
    restarts: u32,
    /// Its data file was not there at the last attempt.
    is_missing: bool,
    /// Transfers that a drain has ordered, which try the other replicas in turn.
    transfers: usize,
    /// If it was started as a mirror and is still listed as one, the number of forks that its file has followed.
    mirrors: Option<usize>,
    /// The size of its data file.
    pub(super) bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Running { since: Instant },
    Waiting { until: Instant },
    Lost,
}

impl Hosted {
    pub(super) fn started(since: Instant) -> Self {
        Self {
            state: State::Running { since },
            report: None,
            health: Err(String::new()),
            failing_since: None,
            restarts: 0,
            is_missing: false,
            transfers: 0,
            mirrors: None,
            bytes: 0,
        }
    }
}

/// Whether starting the replica again cannot help.
fn is_permanent(why: Fatal) -> bool {
    use Fatal::{FileOlder, FormattedAnew, Removed, StateDiffers, SuperblockLost};
    matches!(why, Removed | FormattedAnew | FileOlder | StateDiffers | SuperblockLost)
}

impl Agent {
    /// Reports that a replica has stopped by itself, or with `None`, that it has panicked or could not be started. The
    /// driver has released its data file.
    pub fn replica_stopped(&mut self, shard: ShardId, replica: ReplicaId, why: Option<Fatal>) {
        let Some(hosted) = self.hosted.get_mut(&(shard, replica)) else { return };
        let until = self.now.after(RESTART.0.saturating_mul(1 << hosted.restarts.min(8)).min(RESTART.1));
        hosted.state = if why.is_some_and(is_permanent) { State::Lost } else { State::Waiting { until } };
        (hosted.report, hosted.restarts) = (None, hosted.restarts.saturating_add(1));
        hosted.health =
            Err(why.filter(|why| !is_permanent(*why)).map(|why| why.to_string()).unwrap_or_default());
        hosted.is_missing = false;
        hosted.failing_since.get_or_insert(self.now);
        self.gossip.expedite();
    }

    /// Reports that a replica has no data file, and [may not get an empty one](Self::if_missing). It counts as lost, so a
    /// shard with a quorum replaces it. Until then the agent keeps looking for the file. Returns whether this is news.
    pub fn replica_missing(&mut self, shard: ShardId, replica: ReplicaId) -> bool {
        let Some(hosted) = self.hosted.get_mut(&(shard, replica)) else { return false };
        (hosted.state, hosted.report) = (State::Waiting { until: self.now }, None);
        hosted.failing_since.get_or_insert(self.now);
        !core::mem::replace(&mut hosted.is_missing, true)
    }

    /// Records why a replica could not be started. Call it after [`Self::replica_stopped`].
    pub fn explain_failure(&mut self, shard: ShardId, replica: ReplicaId, cause: String) {
        if let Some(hosted) = self.hosted.get_mut(&(shard, replica)) {
            hosted.health = Err(cause);
        }
    }

    pub(super) fn on_health(&mut self, view: ReplicaView, facts: Vec<Fact>) {
        let hosted = self.hosted.get_mut(&(view.shard, view.id));
        if let Some(hosted) = hosted.filter(|it| matches!(it.state, State::Running { .. })) {
            hosted.health = Ok((view, facts));
        }
    }

    /// Adds what the agent knows to this node's view for the verdict.
    pub fn describe(&self, node: &mut NodeView) {
        let directory = self.directory();
        for (report, hosted) in self.report().replicas.into_iter().zip(self.hosted.values()) {
            let mut view = ReplicaView::from(report);
            match &hosted.health {
                _ if view.state == ReplicaState::Lost => {}
                Ok(_) if view.state == ReplicaState::Failed => view.detail = "it does not respond".into(),
                Ok((own, facts)) => {
                    view = own.clone();
                    node.facts.extend_from_slice(facts);
                }
                // It has failed until a new attempt succeeds.
                Err(cause) if hosted.restarts > 0 => {
                    (view.state, view.detail) = (ReplicaState::Failed, cause.clone());
                }
                Err(_) => view.state = ReplicaState::Starting,
            }
            node.replicas.push(view);
        }
        // A node that has lost its copy of the log passes through the versions in which it had no replicas.
        let may_lack_replicas =
            self.node().is_some() && self.hosted.is_empty() && !self.gossip.has_been_level;
        node.awaits_directory |=
            if directory.exists() { may_lack_replicas } else { self.config.shards.is_some() };
        node.facts.extend(self.has_met_other_beginning().then_some(Fact::OtherBeginning));
        node.facts.extend(self.describe_dropped_files());
        node.is_draining |= self.is_draining;
        node.is_retired = self.is_retired();
        let unplaced = self
            .config
            .tenants
            .iter()
            .filter(|(id, _)| directory.is_complete && directory.tenant(*id).is_none());
        node.facts.extend(unplaced.map(|(_, name)| Fact::TenantUnplaced { name: name.clone() }));
    }

    /// What this node tells the coordinator.
    #[must_use]
    pub fn report(&self) -> NodeReport {
        let describe = |(&(shard, id), hosted): (&(ShardId, ReplicaId), &Hosted)| {
            let failed_for = hosted.failing_since.map_or(Duration::ZERO, |since| self.now.since(since));
            let bare =
                |condition| ReplicaReport { shard, id, condition, failed_for, ..ReplicaReport::default() };
            match (hosted.state, &hosted.report) {
                (State::Lost, _) => bare(Condition::Lost),
                _ if hosted.is_missing => bare(Condition::Lost),
                (State::Waiting { .. }, _) => bare(Condition::Failed),
                (_, None) => bare(Condition::Starting),
                (_, Some((_, at))) if self.now.since(*at) >= UNRESPONSIVE => {
                    ReplicaReport { failed_for: self.now.since(*at), ..bare(Condition::Failed) }
                }
                // The time for which it has been serving again is no reason to replace it.
                (State::Running { since }, Some((report, _))) if report.condition == Condition::Serving => {
                    ReplicaReport {
                        failed_for: failed_for.saturating_sub(self.now.since(since)),
                        ..report.clone()
                    }
                }
                (_, Some((report, _))) => ReplicaReport { failed_for, ..report.clone() },
            }
        };
        let mut replicas = self.hosted.iter().map(describe).collect();
        self.report_dropped_files(&mut replicas);

        let version = self.directory().version;
        let Self { is_draining, clients, .. } = *self;
        NodeReport { version, is_draining, clients, memory_mib: self.config.memory_mib, replicas }
    }

    /// The report of this node's replica of a shard, if it leads.
    pub(super) fn leading(&self, shard: ShardId) -> Option<&ReplicaReport> {
        let ours = self.hosted.range((shard, ReplicaId(0))..=(shard, ReplicaId(u16::MAX)));
        let current = ours
            .filter_map(|(_, hosted)| hosted.report.as_ref())
            .filter(|(_, at)| self.now.since(*at) < UNRESPONSIVE);
        current.map(|(report, _)| report).find(|report| report.leads_for.is_some())
    }

    pub(super) fn on_report(&mut self, report: ReplicaReport) {
        let Some(hosted) = self.hosted.get_mut(&(report.shard, report.id)) else { return };
        let State::Running { since } = hosted.state else { return };
        if core::mem::take(&mut hosted.is_missing) || self.now.since(since) >= RECOVERED {
            (hosted.failing_since, hosted.restarts) = (None, 0);
        }
        let summary = |it: &ReplicaReport| {
            (
                it.condition,
                it.leads_for.is_some(),
                it.config,
                it.ranges_through,
                it.strays.len(),
                it.strays.first().copied(),
            )
        };
        if hosted.report.as_ref().is_none_or(|(old, _)| summary(old) != summary(&report)) {
            self.gossip.expedite();
        }
        hosted.report = Some((report, self.now));
    }

    /// Starts and stops replicas as the directory says.
    pub(super) fn follow_placement(&mut self) {
        let directory = self.directory().clone();
        let Some(me) = self.node().filter(|_| directory.exists()) else { return };
        let done = if self.dropped.0 == self.log.compactions() { self.dropped.1 } else { 0 };
        for at in done..self.log.dropped().len() {
            let (node, (shard, replica)) = self.log.dropped()[at];
            if node == me {
                self.note_drop(shard, replica);
            }
        }
        self.dropped = (self.log.compactions(), self.log.dropped().len());

        // An earlier version could let a mirror take over on the terms of an earlier handover.
        let is_outdated = directory.standby().is_some() && directory.position() < self.continuity.reached;
        let placed = directory.replicas_on(me).filter(|_| !directory.is_lost(me) && !is_outdated);
        let wanted: Vec<_> = placed.map(|(shard, placed)| (shard.id, placed.id)).collect();
        for (&(shard, id), hosted) in &mut self.hosted {
            hosted.mirrors.take_if(|_| !directory.starts_as_mirror(shard, id));
        }
        let must_restart = |key: &(ShardId, ReplicaId)| {
            self.as_mirror(key.0, key.1).is_some_and(|forks| self.hosted[key].mirrors != Some(forks.len()))
        };
        // A new node may have formatted a replica of the first shard before it knew of the directory.
        let unplaced: Vec<_> =
            self.hosted.keys().copied().filter(|key| !wanted.contains(key) || must_restart(key)).collect();
        for (shard, replica) in unplaced {
            self.hosted.remove(&(shard, replica));
            self.outputs.push_back(Output::Stop { shard, replica, deletes: false });
        }
        self.delete_dropped_files(me);
        self.set_abandoned_aside(me);
        for key in wanted {
            self.inventory.files.insert(key);
            if !self.hosted.contains_key(&key) {
                self.hosted.insert(key, Hosted::started(self.now));
                self.start(key);
            }
        }
    }

    fn start(&mut self, (shard, replica): (ShardId, ReplicaId)) {
        let Some(entry) = self.log.directory().hosted_shard(shard) else { return };
        let config =
            entry.sizes.config(self.config.cluster, shard, replica).expect("the directory has checked them");
        let members = self.first_members(entry, replica);
        let mirrors = self.as_mirror(shard, replica).map(|forks| forks.len());
        self.hosted.entry((shard, replica)).and_modify(|hosted| hosted.mirrors = mirrors);
        self.outputs.push_back(Output::Start { config, members });
    }

    /// Restarts the replicas whose wait is over, and moves the leaders off a draining node.
    pub(super) fn supervise_replicas(&mut self) {
        let (now, mut due) = (self.now, Vec::new());
        if !self.directory().exists() {
            return;
        }
        for (key, hosted) in &mut self.hosted {
            if matches!(hosted.state, State::Waiting { until } if until <= now) {
                hosted.state = State::Running { since: now };
                due.push(*key);
            }
            let Some((report, _)) = hosted.report.as_ref().filter(|_| self.is_draining) else { continue };
            let others = report.voters.iter().filter(|id| **id != report.id && report.caught_up.contains(id));
            if let Some(&to) = others.cycle().nth(hosted.transfers % report.voters.len().max(1)) {
                hosted.transfers += 1;
                self.outputs.push_back(Output::Order(Order::Transfer {
                    shard: key.0,
                    view: report.view,
                    to,
                }));
            }
        }
        due.into_iter().for_each(|key| self.start(key));
    }
}
