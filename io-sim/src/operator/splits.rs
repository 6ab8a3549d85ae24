//! The operator's splits. Each moves rooms that are in use, and some are cancelled first.

use std::time::Duration;

use tigerchat_core::directory::commands::split::{self, SplitAttempt, SplitProgress};
use tigerchat_core::directory::{Directory, Request, SplitPart, SplitStage};
use tigerchat_core::shard::map::bucket_of;
use tigerchat_core::types::{ShardId, TenantId};

use crate::faults::cluster::EXISTING;
use crate::faults::mix::{Operation, Workload};
use crate::observe::conclusions::Conclusion;
use crate::observe::record::Record;
use crate::observe::tally::Tally;
use crate::run::operations::LOOK;
use crate::workload::notices::Notice;
use crate::workload::residents;
use crate::world::World;
use crate::world::random::{Ppm, Random};

/// The chance that the operator cancels a first attempt, at one of these stages. The last is too late.
const CANCELS: Ppm = 300_000;
const CANCELLED_AT: [SplitStage; 3] = [SplitStage::Copying, SplitStage::Fencing, SplitStage::Decided];
/// Faults make a split cancel itself, and the operator then repeats it.
const ATTEMPTS_MAX: u32 = 4;
/// The chance that a tenant is chosen among those of the workloads, and not among the residents'.
const OF_WORKLOADS: Ppm = 800_000;
/// The chance that a further split is for the same tenant, so that new shards are split again.
const SAME_TENANT: Ppm = 500_000;
/// The checkers of [`Workload::Users`] compare ops, so their tenants, up to this one, stay on one shard.
const LAST_OF_USERS: TenantId = TenantId(3);
const PAUSE_MAX: Duration = Duration::from_millis(500);
const STAGES: [SplitStage; 4] =
    [SplitStage::Copying, SplitStage::Fencing, SplitStage::Decided, SplitStage::Clearing];

/// A split that its command waits for. It may yet be cancelled, or lost in a fork.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BegunSplit {
    tenant: TenantId,
    /// The new shard, according to the command.
    to: ShardId,
    /// For the checker, the highest shard before the command.
    after: ShardId,
}

impl World<'_> {
    pub(crate) fn run_splits(&mut self, random: &mut Random) -> Option<()> {
        let can_split = |world: &mut Self| {
            let directory = &world.cluster.seen.directory;
            directory.is_complete && directory.is_extended()
        };
        self.await_step("the directory is being set up", can_split).then_some(())?;
        self.set_tenant_rules();

        let mut tenant = self.choose_tenant(random);
        self.split(tenant, random)?;

        for _ in 1..self.cluster.setup.splits {
            self.run_for(random.duration(&(Duration::ZERO..=PAUSE_MAX)));
            self.await_audits();
            if !random.chance(SAME_TENANT) {
                tenant = self.choose_tenant(random);
            }
            self.split(tenant, random)?;
        }
        Some(())
    }

    fn split(&mut self, tenant: TenantId, random: &mut Random) -> Option<()> {
        self.announce(Notice::Begun(Operation::Split));
        let mut has_moved = false;
        for attempt in 0..ATTEMPTS_MAX {
            let begun = self.begin_split(tenant, random)?;
            if attempt == 0 && random.chance(CANCELS) {
                self.await_stage(*random.pick(&CANCELLED_AT))?;
                self.run_for(random.duration(&(Duration::ZERO..=LOOK)));
                self.cancel_split(begun)?;
            }

            has_moved = self.conclude_split(begun)?;
            if has_moved {
                break;
            }
        }
        self.end_split(tenant, has_moved);
        Some(())
    }

    /// `tigerctl tenant split --cancel`.
    fn cancel_split(&mut self, begun: BegunSplit) -> Option<()> {
        let Some(to) = split::open_of(&self.cluster.seen.directory, begun.tenant) else { return Some(()) };
        if let Err(refusal) = self.change_directory(&Request::CancelSplit(begun.tenant), |_| Ok(true))? {
            self.record(Record::Note(format!("the cancellation is refused: {refusal}")));
            return Some(());
        }

        self.await_end_of_split(to)?;
        self.record_split(begun, split::require_cancelled(&self.cluster.seen.directory, to).is_err());
        Some(())
    }

    /// Begins a split, and returns at a random stage. [`Self::finish_split`] must follow.
    pub(crate) fn split_partly(&mut self, random: &mut Random) -> Option<BegunSplit> {
        let tenant = self.choose_tenant(random);
        self.announce(Notice::Begun(Operation::Split));
        let split = self.begin_split(tenant, random)?;
        self.await_stage(*random.pick(&STAGES))?;
        self.run_for(random.duration(&(Duration::ZERO..=LOOK)));
        Some(split)
    }

    pub(crate) fn finish_split(&mut self, begun: BegunSplit) -> Option<()> {
        let has_moved = self.conclude_split(begun)?;
        // A fork of the directory may have lost the end of an earlier split.
        if let Some(open) = self.cluster.seen.directory.open_split() {
            self.await_end_of_split(open.split.to)?;
        }
        self.end_split(begun.tenant, has_moved);
        Some(())
    }

    /// Waits until the command returns. The result is whether it reports that the rooms have moved.
    fn conclude_split(&mut self, begun: BegunSplit) -> Option<bool> {
        self.await_end_of_split(begun.to)?;
        let has_moved = split::require_moved(&self.cluster.seen.directory, begun.to).is_ok();
        self.record_split(begun, has_moved);
        Some(has_moved)
    }

    fn record_split(&mut self, BegunSplit { tenant, after, .. }: BegunSplit, has_moved: bool) {
        self.record(Record::Concluded(Conclusion::SplitEnded { tenant, after, has_moved }));
    }

    fn end_split(&mut self, tenant: TenantId, has_moved: bool) {
        self.end_operation(Operation::Split, Some(tenant));
        if has_moved {
            self.tally(Tally::Operated(Operation::Split, Some(tenant)));
        }
    }

    /// The tenant at which an operation is aimed.
    pub(crate) fn choose_tenant(&self, random: &mut Random) -> TenantId {
        let has_users = self.cluster.setup.mix.has(Workload::Users);
        let listed = self.cluster.seen.directory.tenants.iter().map(|it| it.id);
        let (mut of_residents, mut others): (Vec<TenantId>, Vec<TenantId>) =
            listed.partition(|it| residents::owns(*it));

        others.retain(|it| !has_users || *it > LAST_OF_USERS);
        if !others.is_empty() && random.chance(OF_WORKLOADS) {
            return *random.pick(&others);
        }
        // Half are for the tenant whose change stream is read.
        of_residents.resize(2 * of_residents.len(), EXISTING[0]);
        *random.pick(&of_residents)
    }

    /// The shard and the bucket of one of the tenant's rooms, as far as running replicas have any. Newer rooms are
    /// preferred, because workloads leave their old ones.
    fn choose_room(&self, tenant: TenantId, random: &mut Random) -> Option<(ShardId, u16)> {
        let map = self.cluster.seen.directory.shard_map();
        let mut rooms = Vec::new();
        for &shard in map.shards_of(tenant) {
            let running = self.replicas_of(shard).filter_map(|it| self.replica(it));
            let Some(replica) = running.max_by_key(|it| it.observe().commit) else { continue };
            let own = replica.machine().rooms().filter(|it| it.tenant == tenant && it.head > 0);
            rooms.extend(own.map(|it| (it.epoch, it.name)));
        }

        rooms.sort_unstable();
        let count = rooms.len().max(1);
        let (_, room) = rooms.get(random.index(count).max(random.index(count)))?;
        Some((map.shard_of(tenant, room)?, bucket_of(room)))
    }

    /// A part that has a room, if the tenant has any.
    fn choose_part(&self, tenant: TenantId, random: &mut Random) -> SplitPart {
        let directory = &self.cluster.seen.directory;
        let Some((shard, bucket)) = self.choose_room(tenant, random) else {
            return SplitPart::All(*random.pick(&directory.tenant(tenant).expect("it is listed").shards));
        };

        let owned = directory.buckets_on(tenant, shard);
        let buckets = Vec::from_iter(owned.ranges().iter().flat_map(|(first, last)| *first..=*last));
        let is_in_upper_half = buckets[buckets.len() / 2] <= bucket;
        match random.below(3) {
            _ if buckets.len() == 1 => SplitPart::All(shard),
            0 => SplitPart::All(shard),
            _ if is_in_upper_half => SplitPart::Half(shard),
            _ => SplitPart::Bucket(bucket),
        }
    }

    /// Gives the command until it has a split to wait for.
    fn begin_split(&mut self, tenant: TenantId, random: &mut Random) -> Option<BegunSplit> {
        let after = self.cluster.seen.directory.highest_shard;
        let begun = self.retry_step(|world| {
            let attempt = SplitAttempt::new(&world.cluster.seen.directory, tenant);
            let request =
                Request::Split { tenant, part: world.choose_part(tenant, random), is_dedicated: false };
            let answer =
                world.change_directory(&request, |directory| split::is_due(directory, attempt.after));

            let directory = &world.cluster.seen.directory;
            match answer
                .ok_or("the run has stopped")?
                .and_then(|has_begun| attempt.new_shard(directory, has_begun))
            {
                Ok(Some(to)) => Ok(BegunSplit { tenant, to, after }),
                Ok(None) => {
                    world.record(Record::Concluded(Conclusion::SplitEnded {
                        tenant,
                        after,
                        has_moved: false,
                    }));
                    Err(format!("{request:?} has nothing to move"))
                }
                // The shards have changed meanwhile, and the tenant's list shows that this split has done it.
                Err(refusal) => match directory.splits().last().filter(|it| it.to > after) {
                    Some(made) => Ok(BegunSplit { tenant, to: made.to, after }),
                    None => Err(format!("{request:?}: {refusal}")),
                },
            }
        })?;

        self.await_progress(begun.to, SplitProgress::Unknown)?;
        Some(begun)
    }

    /// Returns as soon as the open split has reached or passed a stage.
    fn await_stage(&mut self, stage: SplitStage) -> Option<()> {
        let is_earlier = |directory: &Directory| directory.open_split().is_some_and(|it| it.stage < stage);
        self.await_split(&format!("the split's stage {stage:?}"), is_earlier)
    }

    /// Each stage is a step of its own, so that it begins under faults.
    fn await_end_of_split(&mut self, to: ShardId) -> Option<()> {
        loop {
            match split::progress(&self.cluster.seen.directory, to) {
                SplitProgress::Ended => return Some(()),
                progress => self.await_progress(to, progress)?,
            }
        }
    }

    /// Returns as soon as the command sees other progress than this.
    fn await_progress(&mut self, to: ShardId, old: SplitProgress) -> Option<()> {
        self.await_split(&format!("the split's progress is {old:?}"), |directory| {
            split::progress(directory, to) == old
        })
    }

    fn await_split(&mut self, obstacle: &str, is_waiting: impl Fn(&Directory) -> bool) -> Option<()> {
        let timer = self.begin_step();
        while is_waiting(&self.cluster.seen.directory) {
            self.check_step(&timer, obstacle).then_some(())?;
            self.run_while(self.now.after(LOOK), |world| is_waiting(&world.cluster.seen.directory));
        }
        Some(())
    }
}
