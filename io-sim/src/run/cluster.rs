//! The phases that a run with a directory has between quiescence and its final checks: the placement settles, the
//! run has its [`LaterPhase`], and then nothing may change for a while.

use std::time::Duration;

use tigerchat_core::directory::{ShardCopy, balancer};
use tigerchat_core::types::Instant;
use tigerchat_core::wire::frame::Command;

use crate::faults::FrameFaults;
use crate::faults::cluster::{EXISTING, LaterPhase};
use crate::observe::record::{Phase, Record};
use crate::world::World;
use crate::world::random::Ppm;

/// The longest wait for the placement to converge. A leader transfer that failed repeatedly is barred for a long time.
pub(crate) const SETTLE_MAX: Duration = Duration::from_secs(120);
/// How long the operator waits for the clocks to agree by themselves.
const DISPUTE_MAX: Duration = Duration::from_secs(10);
/// The interval at which the run looks whether it has settled, and how often in a row it must have.
const POLL: Duration = Duration::from_millis(200);
const SETTLED_POLLS: u32 = 3;
/// Longer than an edge keeps a shard open that it does not need.
const REST: Duration = Duration::from_secs(75);
const OUTAGE: Duration = Duration::from_millis(2_500);
/// The chance of each frame fault while clients subscribe for the last time, and for how long.
const LAST_FRAME_FAULTS: (Ppm, Duration) = (30_000, Duration::from_millis(100));
/// The chance that the edges' new filters reach the replicas only after that time.
const LATE_FILTERS: Ppm = 500_000;
/// Longer than the balancer bars a first transfer.
const QUIET: Duration = Duration::from_secs(3);
/// A mirror that lags by more is still catching up, although it may count as current for some seconds.
const SETTLED_LAG: Duration = Duration::from_secs(1);
/// The time in which three mirrors take their turns at a state transfer, or a node of another region fetches a compacted
/// directory with a round trip for every 64 bytes.
const COPIES_WITHIN: Duration = Duration::from_secs(15);

impl World<'_> {
    /// Starts the first nodes, their residents and their operator.
    pub(super) fn begin_cluster(&mut self) {
        self.enter(Phase::Faults);
        self.record(Record::ClusterTime { ahead_s: self.cluster.setup.ahead_s });
        for host in 0..self.hosts() {
            self.cluster.machines[host].is_installed = !self.cluster.setup.is_late(host);
        }
        // Faults need a replica to aim at.
        self.start(0);
        EXISTING.into_iter().for_each(|tenant| self.start_residents(tenant));
        self.schedule_tasks();
        self.begin_early_upgrade();
    }

    pub(super) fn run_cluster_phases(&mut self) {
        self.correct_time();
        self.probe_split_sources();
        self.record_block_copies();
        match self.cluster.setup.later_phase {
            Some(LaterPhase::Rest) => {
                self.run_for(REST);
                (0..self.hosts()).for_each(|host| self.break_connections(host));
                self.settle_cluster();
            }
            Some(LaterPhase::Restarts) => self.roll_through_nodes(),
            Some(LaterPhase::Outage) => self.run_outage(OUTAGE),
            None => {}
        }

        self.enter(Phase::Finishing);
        let (chance, time) = LAST_FRAME_FAULTS;
        self.network.relapse(Some(FrameFaults {
            drop: chance,
            duplicate: chance,
            replay: chance,
            replay_after: Duration::ZERO..=time,
            corrupt: 0,
            truncate: 0,
            reorder: true,
        }));
        if self.random.chance(LATE_FILTERS) {
            self.held_frames.hold(Command::Follow, (0..self.processes.len()).collect());
        }
        self.finish_residents();
        self.run_for(time);
        self.release_frames();
        self.network.heal_all();
        self.settle_cluster();
        self.enter(Phase::Quiet);
        self.run_for(QUIET);
        self.let_copies_catch_up();
        self.enter(Phase::Listing);
        self.list_all_rooms();
        self.run_for(Duration::from_millis(500));
        if !self.stopped {
            self.record_tenant_rules();
            self.record(Record::End(Box::new(self.cluster_snapshot())));
        }
        self.enter(Phase::Audit);
    }

    /// A mirror may lack the last writes, and a standby node the last version of the directory. The final checks report
    /// one that is still behind after this wait.
    fn let_copies_catch_up(&mut self) {
        let end = self.now.after(COPIES_WITHIN);
        while (self.is_any_mirror_behind() || self.is_any_standby_behind()) && self.now < end && !self.stopped
        {
            self.run_for(POLL);
        }
    }

    fn is_any_standby_behind(&self) -> bool {
        let Some(coordinator) = self.coordinators().next().and_then(|place| self.agent(place)) else {
            return false;
        };
        let newest = coordinator.directory();
        let standbys = newest.nodes.keys().filter(|id| newest.is_standby(**id));
        let mut agents = standbys.filter_map(|id| self.agent(usize::from(id.0)));
        agents.any(|agent| agent.directory().version < newest.version)
    }

    fn is_any_mirror_behind(&self) -> bool {
        let Some(agent) = self.coordinators().next().and_then(|place| self.agent(place)) else {
            return false;
        };
        let observed = agent.observed();
        agent.directory().data_shards().any(|shard| {
            let copy = ShardCopy::of(agent.directory(), &observed, shard);
            let mut reports = copy.mirrors.iter().filter_map(|(_, report)| *report);
            reports.any(|it| !it.has_state || it.op < copy.commit || it.lag > Some(SETTLED_LAG))
        })
    }

    pub(super) fn end_cluster(&mut self) {
        for shard in self.shards() {
            let end = self.final_state(shard, &self.core_of(shard));
            self.record_in(self.histories.current(shard), Record::ShardEnd(shard, end));
        }
    }

    /// Runs until nothing is left to do, or records what is left and stops the run.
    pub(crate) fn settle_cluster(&mut self) {
        // An operation on a stuck disk completes only when its stall was to end. Its primary may then still abdicate for it.
        let stalls = self.processes.iter().filter_map(|process| Some(process.disk.as_ref()?.stalled_until));
        self.run_until(stalls.map(|end| end.after(self.drawn.shape.unfit)).fold(self.now, Instant::max));
        let (end, mut polls) = (self.now.after(SETTLE_MAX), 0);
        while polls < SETTLED_POLLS && !self.stopped {
            self.run_for(POLL);
            if end.since(self.now) < SETTLE_MAX - DISPUTE_MAX {
                self.end_dispute_of_clocks();
            }
            let (placement, clients) = (self.placement_waits(), self.client_waits());
            polls = if placement.is_empty() && clients.is_empty() { polls + 1 } else { 0 };
            if polls == 0 && self.now >= end {
                self.note_waits();
                self.record(Record::Unsettled { placement, clients });
                self.stopped = true;
            }
        }
    }

    /// Notes what each replica waits for and reports.
    pub(crate) fn note_waits(&mut self) {
        for place in 0..self.processes.len() {
            let Some(waits) = self.replica(place).map(|it| it.waits_for()) else { continue };
            let mut reports = self.agent(self.host_of(place)).into_iter().flat_map(|it| it.report().replicas);
            let report = reports.find(|it| (it.shard, it.id) == self.key_at(place));
            self.record(Record::Note(format!("{:?}: {waits}; {report:?}", self.key_at(place))));
        }
    }

    /// Records what is left of the placement in a run that does not become quiet, since that may be the cause.
    pub(super) fn report_placement(&mut self) {
        let placement = if self.has_agents() { self.placement_waits() } else { Vec::new() };
        if !placement.is_empty() {
            self.record(Record::Unsettled { placement, clients: Vec::new() });
        }
    }

    /// What the operator and the balancer still have to do.
    pub(super) fn placement_waits(&self) -> Vec<String> {
        let Some(agent) = self.coordinators().next().and_then(|place| self.agent(place)) else {
            return vec!["no node coordinates".into()];
        };
        let (directory, observed) = (agent.directory(), agent.observed());
        let plan = balancer::plan(directory, &observed);
        // The plan is empty until the coordinator misses the node's heartbeats.
        let unnoticed = directory.nodes.values().filter(|node| {
            self.cluster.machines[usize::from(node.id.0)].is_dead
                && observed.live(node.id).is_some()
                && directory.replicas_on(node.id).next().is_some()
        });
        let requests = self.open_requests(agent).into_iter().map(|request| format!("{request:?}"));
        plan.waits
            .into_iter()
            .chain(plan.next.map(|step| step.reason))
            .chain(requests)
            .chain(unnoticed.map(|node| format!("the dead node {} counts as live", node.name)))
            .chain(self.extension_wait(directory))
            .chain(agent.is_compaction_due().then(|| "compact the directory's log".into()))
            .collect()
    }
}
