//! The operator's splits of the residents' tenants. It begins them during the faults, and cancels some.

use std::time::Duration;

use tigerchat_core::directory::{Directory, Request, SplitPart, SplitStage};
use tigerchat_core::shard::map::bucket_of;

use crate::faults::cluster::EXISTING;
use crate::nemesis::Trouble;
use crate::nemesis::rare_branches::{How, Whom};
use crate::observe::record::Record;
use crate::workload::residents;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// The chance of a cancellation in one of the operator's intervals, and of a fault at the start of a stage.
const CANCELS: Ppm = 25_000;
const AIMED: Ppm = 400_000;
/// About the time that the steps after a change of the directory take.
const STAGE: Duration = Duration::from_millis(80);

/// Most are for one tenant, so that new shards are split again.
pub(crate) fn choose(directory: &Directory, random: &mut Random) -> Option<Request> {
    let any = directory
        .tenants
        .get(random.index(directory.tenants.len().max(1)))
        .filter(|it| residents::owns(it.id));
    let tenant = any.filter(|_| random.chance(500_000)).or(directory.tenant(EXISTING[0]))?;
    let shard = *random.pick(&tenant.shards);
    let part = match random.below(5) {
        0 => SplitPart::All(shard),
        1 => SplitPart::Bucket(bucket_of(random.pick::<&str>(&["room0", "room1", "team0"]))),
        _ => SplitPart::Half(shard),
    };
    Some(Request::Split { tenant: tenant.id, part, is_dedicated: false })
}

impl World<'_> {
    pub(super) fn run_splits(&mut self) {
        let left = self.cluster.setup.splits.saturating_sub(self.cluster.seen.split_shards.len());
        let Some(host) = self.coordinators().next().filter(|_| self.cluster.setup.splits > 0 && !self.healed)
        else {
            return;
        };
        let (directory, random) =
            (self.agent(host).expect("it coordinates").directory().clone(), &mut self.cluster.faults.random);
        let request = match directory.open_split() {
            Some(open) => random.chance(CANCELS).then_some(Request::CancelSplit(open.split.tenant)),
            None => choose(&directory, random).filter(|_| left > 0 && directory.is_complete),
        };
        if let Some(request) = request
            && let Ok(Some(_)) = self.agent_mut(host).expect("it coordinates").request(&request)
        {
            self.record(Record::Note(format!("the operator wants {request:?}")));
            self.plan_turn(host, self.now);
        }
    }

    /// Fails a node of either shard while the rooms are frozen, or just after.
    pub(crate) fn target_split(&mut self) {
        let directory = self.cluster.seen.directory.clone();
        let Some(open) = directory.open_split().filter(|it| it.stage != SplitStage::Copying) else { return };
        if self.healed
            || !self.cluster.setup.has_faults
            || !self.cluster.faults.random.chance(AIMED)
            || !self.admit_fault("fault in a split")
        {
            return;
        }
        let shard = directory
            .hosted_shard(*self.random.pick(&[open.split.from, open.split.to]))
            .expect("a split has both");
        let (host, how) = (
            self.random.pick(&shard.replicas).node.0.into(),
            *self.random.pick(&[How::Crash, How::PowerCut, How::Isolation]),
        );
        let at = self.soon(STAGE);
        self.schedule(at, Event::Trouble(Trouble::Branch(host, Whom::Itself, how)));
    }
}
