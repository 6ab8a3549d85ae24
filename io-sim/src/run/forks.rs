//! The announcement of the forks that recoveries and promotions record in the directory.

use tigerchat_core::directory::Directory;
use tigerchat_core::offline::Stopped;
use tigerchat_core::shard::lineage::ForkPlan;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::{ClusterId, TenantId};
use tigerchat_core::wire::chat::Command;
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::{ENTRY_HEADER, Requests};
use tigerchat_core::wire::rooms::{Action, RoomCommand};

use crate::faults::mix::Operation;
use crate::workload::notices::{Fork, Notice};
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::Random;

/// A switch moves the directory without a loss. That fork has a version of the directory as its id, which is below this.
const FORK_ID_MIN: u128 = 1 << 64;

pub(crate) fn new_fork_id(random: &mut Random) -> ClusterId {
    ClusterId(FORK_ID_MIN + u128::from(random.u64()))
}

fn has_write_of(entry: &[u8], tenant: TenantId) -> bool {
    Requests::new(&entry[ENTRY_HEADER..]).any(|(_, commands)| {
        let mut reader = Reader::new(commands);
        let mut actions = std::iter::from_fn(|| RoomCommand::decode(&mut reader).ok()).map(|it| it.action);
        actions.any(|action| {
            let is_presence = matches!(action, Action::Plain(Command::Enter { .. } | Command::Leave { .. }));
            action.subject().tenant == tenant && !is_presence
        })
    })
}

impl World<'_> {
    /// Call it when a version of the directory has become the newest, before any node acts on it.
    pub(crate) fn announce_forks(&mut self) {
        let causes = [Operation::Recovery, Operation::Promotion];
        let Some(cause) = causes.into_iter().find(|it| self.is_running(*it)) else { return };

        let directory = self.cluster.seen.directory.clone();
        let cluster = directory.lineage().cluster(self.config.cluster);
        for plan in directory.shards.keys().flat_map(|shard| directory.forks_of(*shard)) {
            let shard = plan.fork.shard;
            let is_move = shard == DIRECTORY && plan.fork.id.0 < FORK_ID_MIN;
            if !is_move && self.cluster.operations.announced_forks.insert(plan.fork.id.0) {
                let certain_op = plan.fork.op;
                let op = self.last_kept_op(&directory, &plan).unwrap_or(certain_op);
                self.announce(Notice::Forked(Fork { cause, shard, op, certain_op, cluster }));
            }
        }
    }

    /// The place and the content of the file from which a data shard continues.
    fn read_fork_source(&self, directory: &Directory, plan: &ForkPlan) -> Option<(Place, Stopped)> {
        let shard = Some(plan.fork.shard).filter(|it| *it != DIRECTORY)?;
        let host = directory.shards[&shard].replica(plan.first)?.node.0.into();
        let source = self.file_on(host, (shard, plan.source?))?;
        let disk = self.processes[source].disk.as_ref()?;
        let mut read = |offset, into: &mut [u8]| disk.read_now(offset, into).is_ok();
        let file = Stopped::read_survivor(self.current_keys(source), &mut read).ok()?;
        Some((source, file))
    }

    /// Whether a recovery keeps a write of this tenant after the last op that both histories have.
    pub(crate) fn keeps_strays(&self, fork: Fork, tenant: TenantId) -> bool {
        let directory = &self.cluster.seen.directory;
        let plan = directory.forks_of(fork.shard).pop().expect("it was announced");
        let Some((source, file)) = self.read_fork_source(directory, &plan) else { return false };

        let keys = self.current_keys(source);
        let disk = self.processes[source].disk.as_ref().expect("it was read");
        let mut read = |offset, into: &mut [u8]| disk.read_now(offset, into).is_ok();
        let tail = file.log().map(|(header, ..)| header).filter(|it| it.op.get() > fork.op);
        tail.filter_map(|it| file.entry(&it, keys.as_deref(), &mut read)).any(|it| has_write_of(&it, tenant))
    }

    /// The last op beyond the plan's own that the old history has executed, and that the source's file has too.
    fn last_kept_op(&self, directory: &Directory, plan: &ForkPlan) -> Option<u64> {
        if plan.source.is_none() {
            return self.cluster.operations.uploads.get(&(plan.fork.shard, plan.first)).map(|it| it.head());
        }

        let (source, file) = self.read_fork_source(directory, plan)?;
        let uncertain = plan.fork.op + 1..=file.executed();
        let tail = file.log().map(|(header, ..)| header).filter(|it| uncertain.contains(&it.op.get()));
        tail.take_while(|it| self.has_executed(self.history_at(source), it)).last().map(|it| it.op.get())
    }
}
