//! The procedure that precedes a rejoin: the operator reads the old region's files, and carries out the planner's steps.
//!
//! Invariant: the operator learns of lost changes only from those files.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use tigerchat_core::chat::lost::{ChangeSink, LostChange};
use tigerchat_core::fork;
use tigerchat_core::fork::reconcile::{Order, Planner, Verdict, Witness, read_lost};
use tigerchat_core::offline::Stopped;
use tigerchat_core::shard::lineage::{ForkPoint, Survivor};
use tigerchat_core::types::{ShardId, TenantId};
use tigerchat_core::wire::chat::MessageEvent;

use super::console::Console;
use crate::observe::record::Phase;
use crate::world::clock::wall;
use crate::world::network::Place;
use crate::world::{CLUSTER, World};

const PAUSE: Duration = Duration::from_millis(200);
const STOPPED_WITHIN: Duration = Duration::from_secs(10);
/// An edge that misses the event of a repeated deletion finds it after 300 s.
const COMPARED_WITHIN: Duration = Duration::from_secs(360);
/// After this many plans, the operator skips the steps that are left.
const PLANS_MAX: u32 = 8;

struct Changes(Vec<LostChange>);

impl ChangeSink for Changes {
    fn entry(&mut self, _: &MessageEvent<'_>) {}

    fn change(&mut self, change: LostChange) {
        self.0.push(change);
    }
}

#[derive(Default)]
struct Evidence {
    witnesses: Vec<Witness>,
    /// The last op of each shard's witness.
    heads: BTreeMap<ShardId, u64>,
    /// The files that have no more than a witness.
    covered: Vec<Place>,
}

impl World<'_> {
    fn assess_file(&mut self, place: Place) -> Option<Survivor> {
        let sealing = self.sealer_of(place);
        let disk = self.processes[place].disk.as_ref()?;
        fork::assess(sealing, &mut |offset, into| disk.read_now(offset, into).is_ok()).ok()
    }

    /// Adds a file to the evidence. The error says why it cannot be read.
    fn read_witness(&mut self, place: Place, fork: ForkPoint, evidence: &mut Evidence) -> Result<(), String> {
        let sealing = self.sealer_of(place);
        let disk = self.processes[place].disk.as_ref().expect("replicas have disks");
        let mut read = |offset, into: &mut [u8]| disk.read_now(offset, into).is_ok();
        let stopped = Stopped::read_sealed(sealing.clone(), &mut read).map_err(|it| format!("{it:?}"))?;

        let mut changes = Changes(Vec::new());
        read_lost(&stopped, fork, sealing.as_deref(), &mut read, &mut changes)
            .map_err(|it| format!("{it:?}"))?;

        let shard = self.shard_at(place);
        evidence.heads.insert(shard, stopped.executed());
        evidence.witnesses.push(Witness { shard, fork, changes: changes.0 });
        Ok(())
    }
}

impl Console<'_, '_> {
    /// Repeats what the files on the `old` nodes show to be lost, and settles those files. Returns the last op that
    /// was read of each shard.
    pub(crate) fn reconcile(&mut self, old: &[Place]) -> BTreeMap<ShardId, u64> {
        let files = self.await_stopped_files(old);
        let directory = self.world.cluster.seen.directory.clone();
        let mut evidence = Evidence::default();
        for shard in directory.data_shards().filter(|it| directory.promoted_at(it.id).is_some()) {
            self.read_best_file(shard.id, &files, &mut evidence);
        }

        for _ in 0..PLANS_MAX {
            if self.world.stopped || self.carry_out_plan(&evidence.witnesses) {
                break;
            }
            self.world.run_for(PAUSE);
        }

        self.world.cluster.settled_files.extend(evidence.covered);
        evidence.heads
    }

    /// The files of the nodes that have learned of the promotion in time, and have stopped their replicas.
    fn await_stopped_files(&mut self, nodes: &[Place]) -> Vec<Place> {
        let position = self.world.cluster.seen.directory.position();
        let has_stopped = |world: &World<'_>, node: Place| {
            world.agent(node).is_some_and(|it| it.directory().position() >= position)
                && world.files_on(node).into_iter().all(|file| world.replica(file).is_none())
        };

        let deadline = self.world.now.after(STOPPED_WITHIN);
        while self.world.now < deadline && !nodes.iter().all(|node| has_stopped(self.world, *node)) {
            self.world.run_for(PAUSE);
        }

        let stopped = Vec::from_iter(nodes.iter().copied().filter(|node| has_stopped(self.world, *node)));
        self.note(format!("of the old nodes {nodes:?}, {stopped:?} have stopped their replicas"));
        stopped.into_iter().flat_map(|node| self.world.files_on(node)).collect()
    }

    fn read_best_file(&mut self, shard: ShardId, files: &[Place], evidence: &mut Evidence) {
        let mut survivors: Vec<(Place, Survivor)> = Vec::new();
        for &place in files {
            if self.world.shard_at(place) == shard {
                survivors.extend(self.world.assess_file(place).map(|survivor| (place, survivor)));
            }
        }
        let directory = self.world.cluster.seen.directory.clone();
        let plans = directory.forks_of(shard);
        survivors.sort_by_key(|(_, survivor)| Reverse(survivor.rank(&plans)));

        let forks = directory.fork_points(shard);
        let mut read_from = None;
        for (place, survivor) in survivors {
            let Some(fork) = ForkPoint::missed_by(&survivor, &forks) else { continue };
            if read_from.is_none() {
                let result = self.world.read_witness(place, fork, evidence);
                let file = self.world.key_at(place);
                self.note(format!("read {file:?} from {fork:?} to op {}: {result:?}", survivor.head));
                read_from = result.is_ok().then_some(fork);
            }
            if read_from == Some(fork) {
                evidence.covered.push(place);
            }
        }
    }

    /// Makes a plan and gives its orders. Returns whether the plan had nothing left to do.
    fn carry_out_plan(&mut self, witnesses: &[Witness]) -> bool {
        let directory = self.world.cluster.seen.directory.clone();
        let now = wall(self.world.now).0;
        let steps = Planner::new(self, &directory, now).plan(witnesses);

        let mut is_done = true;
        for step in steps {
            is_done &= !matches!(step.verdict, Verdict::Repeat { .. } | Verdict::Waits(_));
            match step.verdict {
                Verdict::Repeat { orders, .. } => {
                    let is_repeated = orders.iter().all(|order| self.give(order));
                    self.note(format!("{}: {}", step.what, if is_repeated { "repeated" } else { "failed" }));
                }
                Verdict::Report => {}
                verdict => self.note(format!("{}: {verdict:?}", step.what)),
            }
        }
        is_done
    }

    fn give(&mut self, order: &Order) -> bool {
        let Order::Command { shard, command } = order else { panic!("a plan for the shards has {order:?}") };
        self.commit(*shard, command).is_some()
    }

    /// Waits until the edges have compared a tenant's shards, which completes a repeated deletion. Clients pause meanwhile.
    pub(crate) fn await_comparison(&mut self, tenant: TenantId) {
        let phase = std::mem::replace(&mut self.world.cluster.phase, Phase::Aftermath);
        let began = self.world.now;
        loop {
            let directory = self.world.cluster.seen.directory.clone();
            let cluster = directory.lineage().cluster(CLUSTER);
            let now = wall(self.world.now).0;
            let due = Planner::new(self, &directory, now).uncompared(&[tenant], cluster);

            let waited = self.world.now.since(began);
            if due.as_ref().is_ok_and(Vec::is_empty) || waited >= COMPARED_WITHIN || self.world.stopped {
                self.note(format!("uncompared tenants after {waited:?}: {due:?}"));
                break;
            }
            self.world.run_for(PAUSE);
        }
        self.world.cluster.phase = phase;
    }
}
