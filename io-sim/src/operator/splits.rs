//! The operator's splits. Each moves rooms that are in use, and some are cancelled first.

use std::time::Duration;

use tigerchat_core::directory::{Request, SplitPart, SplitStage};
use tigerchat_core::shard::map::bucket_of;
use tigerchat_core::types::{ShardId, TenantId};

use crate::faults::cluster::EXISTING;
use crate::faults::mix::{Operation, Workload};
use crate::observe::tally::Tally;
use crate::run::operations::LOOK;
use crate::workload::notices::Notice;
use crate::workload::residents;
use crate::world::World;
use crate::world::random::{Ppm, Random};

/// The chance that the operator cancels a first attempt.
const CANCELS: Ppm = 200_000;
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

/// A split that has been announced. It may yet be cancelled, or lost in a fork.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BegunSplit {
    tenant: TenantId,
    /// The number of splits that the directory had before.
    earlier: usize,
}

impl World<'_> {
    pub(crate) fn run_splits(&mut self, random: &mut Random) -> Option<()> {
        let can_split = |world: &mut Self| {
            let directory = &world.cluster.seen.directory;
            directory.is_complete && directory.is_extended()
        };
        self.await_step("the directory is being set up", can_split).then_some(())?;

        let mut tenant = self.choose_tenant(random);
        self.split(tenant, random)?;

        for _ in 1..self.cluster.setup.splits {
            self.run_for(random.duration(&(Duration::ZERO..=PAUSE_MAX)));
            if !random.chance(SAME_TENANT) {
                tenant = self.choose_tenant(random);
            }
            self.split(tenant, random)?;
        }
        Some(())
    }

    fn split(&mut self, tenant: TenantId, random: &mut Random) -> Option<()> {
        let split = self.announce_split(tenant);
        for attempt in 0..ATTEMPTS_MAX {
            self.begin_split(tenant, random)?;
            if attempt == 0 && random.chance(CANCELS) {
                self.await_stage(*random.pick(&STAGES[..2]))?;
                self.run_for(random.duration(&(Duration::ZERO..=LOOK)));
                // It is refused if the rooms have moved meanwhile.
                _ = self.submit(&Request::CancelSplit(tenant));
            }

            self.await_end_of_split()?;
            if self.has_moved_rooms(split) {
                break;
            }
        }
        self.finish_split(split)
    }

    /// Begins a split, and returns at a random stage. [`Self::finish_split`] must follow.
    pub(crate) fn split_partly(&mut self, random: &mut Random) -> Option<BegunSplit> {
        let tenant = self.choose_tenant(random);
        let split = self.announce_split(tenant);
        self.begin_split(tenant, random)?;
        self.await_stage(*random.pick(&STAGES))?;
        self.run_for(random.duration(&(Duration::ZERO..=LOOK)));
        Some(split)
    }

    pub(crate) fn finish_split(&mut self, split: BegunSplit) -> Option<()> {
        self.await_end_of_split()?;
        self.end_operation(Operation::Split, Some(split.tenant));
        if self.has_moved_rooms(split) {
            self.tally(Tally::Operated(Operation::Split, Some(split.tenant)));
        }
        Some(())
    }

    fn announce_split(&mut self, tenant: TenantId) -> BegunSplit {
        self.announce(Notice::Begun(Operation::Split));
        BegunSplit { tenant, earlier: self.cluster.seen.directory.splits().len() }
    }

    fn has_moved_rooms(&self, split: BegunSplit) -> bool {
        self.cluster.seen.directory.splits().len() > split.earlier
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

    fn begin_split(&mut self, tenant: TenantId, random: &mut Random) -> Option<()> {
        let begun = self.cluster.seen.split_shards.len();
        self.retry_step(|world| {
            if world.cluster.seen.split_shards.len() > begun {
                return Ok(());
            }
            let part = world.choose_part(tenant, random);
            world.submit(&Request::Split { tenant, part, is_dedicated: false })?;
            Err(format!("{part:?} has nothing to move"))
        })
    }

    /// Returns as soon as the open split has reached or passed a stage.
    fn await_stage(&mut self, stage: SplitStage) -> Option<()> {
        let is_earlier =
            |world: &Self| world.cluster.seen.directory.open_split().is_some_and(|it| it.stage < stage);
        let timer = self.begin_step();
        while is_earlier(self) {
            self.check_step(&timer, &format!("the split's stage {stage:?}")).then_some(())?;
            self.run_while(self.now.after(LOOK), is_earlier);
        }
        Some(())
    }

    /// Each stage is a step of its own, so that it begins under faults.
    fn await_end_of_split(&mut self) -> Option<()> {
        STAGES.into_iter().try_for_each(|stage| self.await_stage(stage))?;
        self.await_step("the split's end", |world| world.cluster.seen.directory.open_split().is_none())
            .then_some(())
    }
}
