//! The procedure after a fork: the operator runs the steps of `tigerctl reconcile` until none is left.
//!
//! Invariant: the operator learns of lost changes only from the nodes' witnesses.

use std::collections::BTreeMap;
use std::time::Duration;

use tigerchat_core::directory::{DirectoryLog, Request};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::fork::reconcile::{
    Conclusion, Evidence, Order, Planner, Step, Unreadable, Verdict, execution,
};
use tigerchat_core::types::ShardId;

use super::console::Console;
use super::witnesses::{Gathered, RegionFiles};
use crate::observe::record::Record;
use crate::observe::tally::Tally;
use crate::workload::restrictions::Moderation;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::Ppm;

const PAUSE: Duration = Duration::from_millis(200);
/// After this time, the operator skips the steps that wait for a global room's peer.
const PEERS_WITHIN: Duration = Duration::from_secs(8);
/// Longer than an edge takes to notice that another has given up a comparison.
const COMPARED_WITHIN: Duration = Duration::from_secs(15);
/// The chance that the operator reads the first plan before approving it, and that an order of that plan gets no session.
const READS_THE_PLAN: Ppm = 300_000;
const ORDER_FAILS: Ppm = 100_000;

/// Whether a step waits for a choice of the operator, which then gives `--skip`.
fn needs_decision(step: &Step) -> bool {
    let Verdict::Waits(advice) = &step.verdict else { return false };
    advice.ends_with("appoint one")
        || advice.ends_with("Then skip this")
        || advice.ends_with("retention set`, or skip this")
}

/// How the operator runs the command.
#[derive(Clone, Copy, PartialEq)]
enum Attempt {
    /// As the end of `recover` or `region promote`, which have no `--skip`.
    AfterFork,
    First,
    Repeated,
    /// With `--skip waiting`.
    WithoutPeers,
}

impl World<'_> {
    /// The operator could read a shard's old history from `fork_op` up to the op `head`.
    pub(super) fn note_witness(&mut self, shard: ShardId, fork_op: u64, head: u64) {
        self.report_witness(shard, fork_op, head);
        self.record(Record::Note(format!(
            "console: shard {} has a witness of ops {fork_op} to {head}",
            shard.0
        )));
    }

    /// The operator is about to send a command that repeats a lost change.
    fn note_repeat(&mut self, shard: ShardId, command: &[u8]) {
        self.begin_model_repeat(command);
        self.record(Record::Note(format!(
            "console: an order of {} bytes for shard {}",
            command.len(),
            shard.0
        )));
    }

    /// Takes the manual's steps after lost nodes have returned. `old` are the nodes of a region that is about to rejoin.
    pub(crate) fn repeat_lost_changes(&mut self, old: &[Place], moderation: Option<Moderation>) {
        if self.await_informed(&Vec::from_iter(0..self.hosts())).is_none() {
            return;
        }

        let nodes = self.active_nodes();
        let mut console = Console::new(self, &nodes);
        let moderation = moderation.and_then(|it| it.resume(&mut console));
        let Some(old_heads) = console.reconcile(old) else { return };
        console.await_comparison();
        if let Some(moderation) = moderation {
            moderation.record(&mut console, &old_heads);
        }
    }
}

impl Console<'_, '_> {
    /// The single plan with which `recover` and `region promote` end. The lost nodes are out of reach then.
    pub(crate) fn reconcile_once(&mut self) {
        let region = RegionFiles::default();
        let evidence = self.world.gather_evidence(&region).evidence;
        if let Err(obstacle) = self.attempt(&evidence, &region, Attempt::AfterFork) {
            self.note(format!("left for `reconcile`: {obstacle}"));
        }
    }

    /// Repeats the command until it has settled the witnesses, with the files on the `old` nodes. Returns the last op that
    /// it could read of each shard, or `None` if the run has stopped.
    fn reconcile(&mut self, old: &[Place]) -> Option<BTreeMap<ShardId, u64>> {
        let region = if old.is_empty() {
            self.world.retry_step(|world| world.check_witnesses(&[]))?;
            RegionFiles::default()
        } else {
            self.world.list_region_files(old)?
        };
        // Witnesses do not change, so each attempt would read the same.
        let Gathered { evidence, heads } = self.world.gather_evidence(&region);

        let timer = self.world.begin_step();
        let skips_at = self.world.now.after(PEERS_WITHIN);
        let mut attempt = Attempt::First;
        while let Err(obstacle) = self.attempt(&evidence, &region, attempt) {
            self.world.prolong_step(&timer, PAUSE, &obstacle).then_some(())?;
            attempt = if self.world.now < skips_at { Attempt::Repeated } else { Attempt::WithoutPeers };
        }
        Some(heads)
    }

    /// Makes a plan, carries it out, and settles the witnesses. The error names the steps that are not done.
    fn attempt(&mut self, evidence: &Evidence, region: &RegionFiles, attempt: Attempt) -> Result<(), String> {
        let mut plan = self.plan(evidence);
        if attempt == Attempt::First && plan.iter().any(Step::is_repeat) && self.random.chance(READS_THE_PLAN)
        {
            self.world.record_mistake("a mistyped --skip", execution::skip(&mut plan, &["typo".into()]));
            self.world.run_for(PAUSE);
            let approved = std::mem::replace(&mut plan, self.plan(evidence));
            execution::hold_unapproved(&mut plan, &approved);
        }

        let skipped = self.choose_skips(&plan, region, attempt);
        execution::skip(&mut plan, &skipped).expect("the plan lists these steps");
        execution::carry_out(
            &mut plan,
            |_, orders| execution::give_all(orders, |_, order| self.give(order, attempt)),
            |_| {},
        );

        let waiting = self.note_results(&plan);
        match evidence.conclude(&plan, !region.stored.is_empty(), &skipped) {
            Ok(Conclusion::Settle(names)) => self.world.settle_witnesses(names, region),
            // All nodes are upgraded, so a shard that holds a step back will not do so for long.
            Ok(Conclusion::Postpone(_)) | Err(_) => return Err(waiting.join("; ")),
        }
        Ok(())
    }

    fn plan(&mut self, evidence: &Evidence) -> Vec<Step> {
        let log = DirectoryLog::decode(&self.world.cluster.seen.log).expect("an agent has stored it");
        let now = self.world.operator_time().as_nanos() as u64;
        evidence.plan(&log, self, None, now)
    }

    /// The values of `--skip`, after a look at the plan.
    fn choose_skips(&mut self, plan: &[Step], region: &RegionFiles, attempt: Attempt) -> Vec<String> {
        let mut ids = Vec::new();
        for step in plan.iter().filter(|_| attempt != Attempt::AfterFork) {
            let exception = if needs_decision(step) {
                "skipped-step"
            } else if self.world.reads_damaged_witness(step, region) {
                "skipped-damaged-witness"
            } else {
                continue;
            };

            self.note(format!("{}: skipped after {:?}", step.what, step.verdict));
            self.world.tally(Tally::Excused(exception));
            ids.push(step.id());
        }

        if attempt == Attempt::WithoutPeers {
            for _ in plan.iter().filter(|it| it.verdict.awaits_peer()) {
                self.world.tally(Tally::Excused("skipped-wait-for-peer"));
            }
            ids.push(execution::WAITING.into());
        }
        ids
    }

    /// Returns the results of the steps that wait.
    fn note_results(&mut self, plan: &[Step]) -> Vec<String> {
        let mut waiting = Vec::new();
        for step in plan {
            let result = match &step.verdict {
                Verdict::Report => continue,
                Verdict::Repeat { .. } => format!("{}: repeated", step.what),
                verdict => format!("{}: {verdict:?}", step.what),
            };
            waiting.extend(matches!(step.verdict, Verdict::Waits(_)).then(|| result.clone()));
            self.note(result);
        }
        waiting
    }

    /// Returns a shard's refusal of the order, if there is one.
    fn give(&mut self, order: &Order, attempt: Attempt) -> Result<Option<ErrorCode>, Unreadable> {
        if attempt == Attempt::First && self.random.chance(ORDER_FAILS) {
            return Err(Unreadable("the command gets no session".into()));
        }

        match order {
            Order::Directory(request) => self.change_directory(request).map(|()| None),
            // It may have no quorum until the lost nodes return.
            Order::Command { shard, .. }
                if attempt == Attempt::AfterFork && self.primary(*shard).is_none() =>
            {
                Err(Unreadable(format!("shard {} has no primary", shard.0)))
            }
            Order::Command { shard, command } => {
                self.world.note_repeat(*shard, command);
                let outcome = self
                    .execute(*shard, command)
                    .ok_or_else(|| Unreadable("the shard does not answer".into()))?;
                if outcome.error.is_some() && self.has_resent(*shard) {
                    self.world.doubt_model_repeat(command);
                }
                self.world.end_model_repeat(*shard, command, &outcome);
                Ok(outcome.error)
            }
        }
    }

    /// Repeats a request until the directory has it, or refuses it permanently.
    fn change_directory(&mut self, request: &Request) -> Result<(), Unreadable> {
        if let Some(Err(refusal)) = self.world.change_directory(request, |_| Ok(true)) {
            return Err(Unreadable(refusal.to_string()));
        }

        // The next plan reads the directory that a node has stored.
        self.world.request_until_done(request).ok_or_else(|| Unreadable("the run has stopped".into()))
    }

    /// Waits until the edges have compared each tenant's shards, which also completes repeated deletions.
    pub(crate) fn await_comparison(&mut self) {
        let mut due = Vec::from_iter(self.world.cluster.seen.directory.tenants.iter().map(|it| it.id));
        let timer = self.world.begin_step();
        let mut restart_at = Some(self.world.now.after(COMPARED_WITHIN));
        loop {
            let directory = self.world.cluster.seen.directory.clone();
            let cluster = directory.lineage().cluster(self.world.config.cluster);
            if directory.lineage().forks().is_empty() && !directory.has_restored_shards() {
                return;
            }

            let now = self.world.operator_time().as_nanos() as u64;
            let mut planner = Planner::new(self, &directory, now);
            due.retain(|tenant| !planner.uncompared(&[*tenant], cluster).is_ok_and(|it| it.is_empty()));
            if due.is_empty()
                || !self.world.prolong_step(&timer, PAUSE, &format!("the comparison of {due:?}"))
            {
                return;
            }

            if restart_at.take_if(|at| *at <= self.world.now).is_some() {
                self.restart_an_edge();
            }
        }
    }

    /// An edge that has missed the event of a repeated deletion finds it after 300 s, or when it starts.
    fn restart_an_edge(&mut self) {
        let world = &mut *self.world;
        let nodes = world.active_nodes();
        if let Some(host) = nodes.into_iter().find(|it| world.cluster.setup.has_edge(*it)) {
            world.tally(Tally::Excused("late-comparison"));
            world.crash_and_restart_now(host, false);
        }
    }
}
