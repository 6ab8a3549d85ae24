//! The procedure after a fork: the operator reads the files of the old history, and carries out the planner's steps.
//!
//! Invariant: the operator learns of lost changes only from those files.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use tigerchat_core::chat::lost::{ChangeSink, LostChange};
use tigerchat_core::fork::reconcile::{Order, Planner, Verdict, Witness, read_lost};
use tigerchat_core::offline::Stopped;
use tigerchat_core::shard::lineage::{ForkPoint, Survivor};
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::chat::MessageEvent;

use super::console::Console;
use crate::observe::record::Record;
use crate::observe::tally::Tally;
use crate::workload::restrictions::Moderation;
use crate::world::World;
use crate::world::network::Place;

const PAUSE: Duration = Duration::from_millis(200);
/// After this time, the operator skips the steps that wait for a global room's peer.
const PEERS_WITHIN: Duration = Duration::from_secs(8);
/// Longer than an edge takes to notice that another has given up a comparison.
const COMPARED_WITHIN: Duration = Duration::from_secs(15);

/// Whether a step waits for a choice of the operator, which then gives `--skip`.
fn needs_decision(verdict: &Verdict) -> bool {
    matches!(verdict, Verdict::Waits(advice) if advice.ends_with("appoint one") || advice.ends_with("Then skip this"))
}

struct Changes(Vec<LostChange>);

impl ChangeSink for Changes {
    fn entry(&mut self, _: &MessageEvent<'_>) {}

    fn change(&mut self, change: LostChange) {
        self.0.push(change);
    }
}

/// What a file from before a fork shows.
pub(crate) struct OldFile {
    survivor: Survivor,
    witness: Witness,
}

impl World<'_> {
    /// `None` if the file's shard has not forked, or if the file cannot be read.
    pub(crate) fn read_old_file(&mut self, place: Place) -> Option<OldFile> {
        let shard = self.shard_at(place);
        let survivor = self.assess_file(place)?;
        let fork = ForkPoint::missed_by(&survivor, &self.cluster.seen.directory.fork_points(shard))?;

        let sealing = self.current_keys(place);
        let disk = self.processes[place].disk.as_ref()?;
        let mut read = |offset, into: &mut [u8]| disk.read_now(offset, into).is_ok();
        let stopped = Stopped::read_sealed(sealing.clone(), &mut read).ok()?;
        let mut changes = Changes(Vec::new());
        let result = read_lost(&stopped, fork, sealing.as_deref(), &mut read, &mut changes).map(drop);

        let file = self.key_at(place);
        self.record(Record::Note(format!(
            "{file:?} is read from {fork:?} to op {}: {result:?}",
            survivor.head
        )));
        result.ok()?;
        Some(OldFile { survivor, witness: Witness { shard, fork, changes: changes.0 } })
    }

    /// The operator could read a shard's old history from `fork_op` up to the op `head`.
    fn note_witness(&mut self, shard: ShardId, fork_op: u64, head: u64) {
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
        let old_heads = console.reconcile(old);
        console.await_comparison();
        if let Some(moderation) = moderation {
            moderation.record(&mut console, &old_heads);
        }
    }
}

impl Console<'_, '_> {
    /// The single plan with which `recover` and `region promote` end. The old files are out of reach then.
    pub(crate) fn reconcile_once(&mut self) {
        self.carry_out_plan(&[], false);
    }

    /// Repeats what the files on the `old` nodes and the abandoned files show to be lost, and settles those files.
    /// Returns the last op that was read of each shard.
    pub(crate) fn reconcile(&mut self, old: &[Place]) -> BTreeMap<ShardId, u64> {
        let mut files = std::mem::take(&mut self.world.cluster.abandoned_files);
        let mut settled = Vec::new();
        let directory = self.world.cluster.seen.directory.clone();
        for place in Vec::from_iter(old.iter().flat_map(|node| self.world.files_on(*node))) {
            let shard = self.world.shard_at(place);
            if directory.data_shards().any(|it| it.id == shard)
                && directory.promoted_at(shard).is_some()
                && let Some(file) = self.world.read_old_file(place)
            {
                files.push(file);
                settled.push(place);
            }
        }

        // Of the files that have missed the same fork, the best has all that the others have.
        files.sort_by_key(|it| (it.witness.shard, Reverse(it.survivor.rank(&[]))));
        let mut witnesses: Vec<Witness> = Vec::new();
        let mut heads = BTreeMap::new();
        for OldFile { survivor, witness } in files {
            if !witnesses.iter().any(|it| it.shard == witness.shard && it.fork == witness.fork) {
                self.world.note_witness(witness.shard, witness.fork.op, survivor.head);
                heads.entry(witness.shard).or_insert(survivor.head);
                witnesses.push(witness);
            }
        }

        self.repeat_until_done(&witnesses);
        self.world.cluster.settled_files.extend(settled);
        heads
    }

    /// Repeats the command until it leaves no step undone.
    fn repeat_until_done(&mut self, witnesses: &[Witness]) {
        let timer = self.world.begin_step();
        let skips_at = self.world.now.after(PEERS_WITHIN);
        loop {
            let waiting = self.carry_out_plan(witnesses, self.world.now >= skips_at);
            if waiting.is_empty() || !self.world.prolong_step(&timer, PAUSE, &waiting.join("; ")) {
                return;
            }
        }
    }

    /// Makes a plan and gives its orders. Returns the steps that are not done. `skips_peers` is `--skip waiting`.
    fn carry_out_plan(&mut self, witnesses: &[Witness], skips_peers: bool) -> Vec<String> {
        let directory = self.world.cluster.seen.directory.clone();
        let now = self.world.operator_time().as_nanos() as u64;
        let mut steps = Planner::new(self, &directory, now).plan(witnesses);
        steps.retain(|it| it.verdict != Verdict::Report && !(skips_peers && it.verdict.awaits_peer()));
        for step in steps.extract_if(.., |it| needs_decision(&it.verdict)) {
            self.note(format!("{}: skipped after {:?}", step.what, step.verdict));
            self.world.tally(Tally::Excused("skipped-step"));
        }

        let mut waiting = Vec::new();
        let mut failed_room = None;
        let mut delays_erasures = steps.iter().any(|it| it.verdict.delays_erasures());
        for mut step in steps {
            if let Verdict::Repeat { orders, .. } = &step.verdict {
                let room = orders.first().and_then(Order::room);
                let must_wait =
                    (room.is_some() && room == failed_room) || (delays_erasures && step.erases_a_user());
                let failure = if must_wait {
                    Some(Verdict::Waits("it follows another step".into()))
                } else {
                    orders.iter().find_map(|order| self.give(order, orders))
                };
                let Some(verdict) = failure else {
                    self.note(format!("{}: repeated", step.what));
                    continue;
                };

                delays_erasures |= verdict.delays_erasures();
                failed_room = room.filter(|_| matches!(verdict, Verdict::Waits(_)));
                step.verdict = verdict;
            }

            let result = format!("{}: {:?}", step.what, step.verdict);
            waiting.extend(matches!(step.verdict, Verdict::Waits(_)).then(|| result.clone()));
            self.note(result);
        }
        waiting
    }

    /// Gives one of a step's orders. Returns the verdict that ends the step, or `None` if it continues.
    fn give(&mut self, order: &Order, all: &[Order]) -> Option<Verdict> {
        let Order::Command { shard, command } = order else { panic!("a plan for the shards has {order:?}") };
        self.world.note_repeat(*shard, command);
        match self.execute(*shard, command) {
            Some(outcome) => {
                self.world.end_model_repeat(*shard, command, &outcome);
                Verdict::after_refusal(outcome.error?, all)
            }
            None => Some(Verdict::Waits("the shard does not answer".into())),
        }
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
