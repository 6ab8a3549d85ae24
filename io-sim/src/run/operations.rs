//! The order of a run's operations, and the operator's wait for each of their steps.
//!
//! Invariant: every operation ends before healing. The plan's faults continue meanwhile, unless they starve a step.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use tigerchat_core::types::{Instant, ReplicaId, ShardId, TenantId};

use crate::faults::cluster::Setup;
use crate::faults::mix::Operation;
use crate::observe::record::Record;
use crate::operator::backup::shard::ShardBackup;
use crate::operator::tenant_rules::TenantRules;
use crate::workload::notices::Notice;
use crate::world::World;
use crate::world::random::{Ppm, Random};

/// The operator's pause between two looks at the cluster.
pub(crate) const LOOK: Duration = Duration::from_millis(100);
/// How long a step runs under faults before they are suspended.
const STARVED_AFTER: RangeInclusive<Duration> = Duration::from_millis(1_500)..=Duration::from_secs(5);
/// The same for the wait before an operation. Runs without operations cover that time.
const PREPARED_WITHIN: Duration = Duration::from_millis(500);
/// The longest time that a step may take.
const STEP_MAX: Duration = Duration::from_secs(60);
/// The time after each operation, and the further time after the last.
const PAUSE: RangeInclusive<Duration> = Duration::from_millis(300)..=Duration::from_secs(1);
const LAST_FAULTS: Duration = Duration::from_millis(700);
/// The chance that the standby is added before an operation that does not need it.
const EARLY_STANDBY: Ppm = 600_000;
/// The chance that an upgrade continues through an operation that allows it.
const MIXED_BINARIES: Ppm = 600_000;

#[derive(Default)]
pub(crate) struct Operations {
    /// How many of the mix's operations have ended.
    ended: usize,
    /// Those that have begun and not ended, outermost first.
    running: Vec<Operation>,
    /// The backups that `recover --from` has sent, by the replica that continues from each.
    pub(crate) uploads: BTreeMap<(ShardId, ReplicaId), ShardBackup>,
    /// The ids of the forks that the workloads know of.
    pub(super) announced_forks: BTreeSet<u128>,
    pub(crate) tenant_rules: TenantRules,
}

/// The times of one step of an operation.
pub(crate) struct StepTimer {
    starved_at: Instant,
    deadline: Instant,
}

fn needs_standby(operation: Operation) -> bool {
    matches!(operation, Operation::Switch | Operation::Promotion)
}

fn needs_backup(operation: Operation) -> bool {
    matches!(operation, Operation::Restore | Operation::Copy)
}

/// Moves an operation before the first one that must follow it.
fn move_before(order: &mut [Operation], operation: Operation, must_follow: impl Fn(Operation) -> bool) {
    let Some(at) = order.iter().position(|it| *it == operation) else { return };
    if let Some(first) = order[..at].iter().position(|it| must_follow(*it)) {
        order[first..=at].rotate_right(1);
    }
}

/// Each operation has its own random rank, so the others keep their order if a recipe leaves one out.
fn order_of(setup: &Setup, needs_upgrade: impl Fn(Operation) -> bool) -> Vec<Operation> {
    let mut order = Vec::from_iter(setup.mix.operations.iter().copied());
    order.sort_by_key(|it| Random::new(setup.seed, "order of operations", *it as u64).u64());

    move_before(&mut order, Operation::Restore, needs_standby);
    move_before(&mut order, Operation::Copy, needs_standby);
    move_before(&mut order, Operation::Upgrade, needs_upgrade);
    order
}

impl World<'_> {
    /// The number of operations that have yet to end.
    pub(crate) fn operations_left(&self) -> usize {
        self.cluster.setup.mix.operations.len() - self.cluster.operations.ended
    }

    /// The innermost operation that is running.
    pub(crate) fn operation(&self) -> Option<Operation> {
        self.cluster.operations.running.last().copied()
    }

    pub(crate) fn is_running(&self, operation: Operation) -> bool {
        self.cluster.operations.running.contains(&operation)
    }

    /// Keeps the list of running operations.
    pub(crate) fn track_operations(&mut self, notice: Notice) {
        let running = &mut self.cluster.operations.running;
        match notice {
            Notice::Begun(operation) => running.push(operation),
            Notice::Ended(operation, _) => running.retain(|it| *it != operation),
            Notice::Forked(_) => {}
        }
    }

    /// Announces the end of an operation, unless the run has failed in it.
    pub(crate) fn end_operation(&mut self, operation: Operation, tenant: Option<TenantId>) {
        if !self.stopped {
            self.announce(Notice::Ended(operation, tenant));
        }
    }

    fn order_of_operations(&self) -> Vec<Operation> {
        order_of(&self.cluster.setup, |it| self.needs_upgrade(it))
    }

    /// Begins an upgrade that comes first, so that it also meets the creation of the directory.
    pub(super) fn begin_early_upgrade(&mut self) {
        if self.order_of_operations().first() == Some(&Operation::Upgrade) {
            self.begin_upgrade();
        }
    }

    pub(super) fn run_operations(&mut self) {
        if !self.cluster.setup.has_operations() {
            return;
        }

        let order = self.order_of_operations();
        for (at, &operation) in order.iter().enumerate() {
            let random = &mut Random::new(self.cluster.setup.seed, "operation", operation as u64);
            if operation == Operation::Upgrade {
                self.await_audits();
                self.begin_upgrade();
                self.run_for(random.duration(&PAUSE));
                continue;
            }

            if self.needs_upgrade(operation) || !random.chance(MIXED_BINARIES) {
                self.conclude_upgrade();
            }
            self.await_audits();
            self.set_tenant_rules();

            let rest = || order[at..].iter().copied();
            let is_early = random.chance(EARLY_STANDBY) || !rest().any(needs_standby);
            if needs_standby(operation) || (is_early && !rest().any(needs_backup)) {
                self.add_standby();
            }
            if self.stopped {
                return;
            }

            self.perform(operation, random);
            self.cluster.faults.spares_files = false;
            self.cluster.operations.ended += 1;
            self.run_for(random.duration(&PAUSE));
        }

        self.conclude_upgrade();
        self.add_standby();
        assert!(self.stopped || self.operations_left() == 0, "every operation has ended");
        self.run_for(LAST_FAULTS);
    }

    fn perform(&mut self, operation: Operation, random: &mut Random) {
        match operation {
            Operation::Split => _ = self.run_splits(random),
            Operation::Upgrade => unreachable!("an upgrade runs during the other operations"),
            Operation::Remount => self.run_remount(random),
            Operation::Recovery => _ = self.run_recovery(random),
            Operation::Switch => _ = self.run_switch(random),
            Operation::Promotion => _ = self.run_promotion(random),
            Operation::Restore => self.run_restore(random),
            Operation::Copy => self.run_copy(random),
        }
    }

    fn conclude_upgrade(&mut self) {
        if self.is_running(Operation::Upgrade) {
            self.finish_upgrade();
            self.cluster.operations.ended += 1;
            self.run_for(*PAUSE.end());
        }
    }

    pub(crate) fn begin_step(&mut self) -> StepTimer {
        let is_preparing = self.operation().is_none() && self.cluster.seen.directory.standby().is_none();
        let starved_after =
            if is_preparing { PREPARED_WITHIN } else { self.cluster.faults.random.duration(&STARVED_AFTER) };
        StepTimer { starved_at: self.now.after(starved_after), deadline: self.now.after(STEP_MAX) }
    }

    /// Suspends the faults if a step that waits for `obstacle` starves, and stops the run at the step's deadline. Returns
    /// false if the run has stopped.
    pub(crate) fn check_step(&mut self, timer: &StepTimer, obstacle: &str) -> bool {
        if self.now >= timer.deadline && !self.stopped {
            let mut placement = vec![format!("{:?}: {obstacle}", self.cluster.operations.running)];
            placement.extend(self.placement_waits());
            self.note_waits();
            self.record(Record::Unsettled { placement, clients: Vec::new() });
            self.stopped = true;
        }
        if self.now >= timer.starved_at {
            self.suspend_faults(2 * LOOK, obstacle);
        }
        !self.stopped
    }

    /// Like [`Self::check_step`], and then lets time pass.
    pub(crate) fn prolong_step(&mut self, timer: &StepTimer, pause: Duration, obstacle: &str) -> bool {
        self.check_step(timer, obstacle);
        self.run_for(pause);
        !self.stopped
    }

    /// Repeats an attempt until it succeeds. Its error says what it waits for. `None` if the run has stopped.
    pub(crate) fn retry_step<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> Option<T> {
        let timer = self.begin_step();
        while !self.stopped {
            match attempt(self) {
                Ok(result) => return Some(result),
                Err(obstacle) => self.prolong_step(&timer, LOOK, &obstacle),
            };
        }
        None
    }

    /// Waits until a condition holds. Returns false if the run has stopped.
    pub(crate) fn await_step(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) -> bool {
        self.retry_step(|world| if is_done(world) { Ok(()) } else { Err(what.into()) }).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_operation_can_follow_an_upgrade_and_no_backup_follows_a_standby() {
        let mut second = BTreeSet::new();
        for seed in 0..200 {
            let mut setup = Setup::default();
            setup.seed = seed;
            setup.mix.operations = Operation::ALL.into();
            setup.mix.operations.retain(|it| seed % 2 == 0 || !needs_backup(*it));

            let order = order_of(&setup, |_| true);
            assert_eq!(order[0], Operation::Upgrade);
            assert!(!order.iter().skip_while(|it| !needs_standby(**it)).any(|it| needs_backup(*it)));
            second.insert(order[1]);
        }
        assert_eq!(second.len(), Operation::ALL.len() - 1);
    }
}
