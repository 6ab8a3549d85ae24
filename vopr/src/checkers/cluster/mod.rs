//! The checkers of the directory and of the residents.
//!
//! Invariant: they read only the run's records. Of the directory they use its fields and its list of splits, and nothing
//! that it computes.

mod blocks;
mod changes;
mod commands;
mod delivery;
mod forks;
mod history;
mod inbox;
mod isolation;
mod matching;
mod mirrors;
mod moves;
mod ownership;
mod placement;
mod reconcile;
mod retention;
mod roster;
mod splits;
#[cfg(test)]
mod tests;
mod time;
mod verdict;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use io_sim::cluster::record::{Phase, Record};
use io_sim::faults::mix::Operation;
use io_sim::observe::history::Violation;
use io_sim::workload::notices::Notice;
use sha2::{Digest as _, Sha256};
use tigerchat_core::directory::Directory;
use tigerchat_core::shard::lineage::Fork;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::{Instant, ShardId, TenantId};

const BUCKETS: usize = 4096;

trait Checker: fmt::Debug {
    /// The name in reports.
    fn name(&self) -> &'static str;

    /// Forgets what does not apply to a restored cluster, which reuses replica ids and versions of the directory.
    fn on_restore(&mut self) {}

    /// Checks the next record, which `run` has taken in already. The error describes the violation.
    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String>;
}

/// What all checkers know of the run so far.
#[derive(Debug)]
struct Run {
    now: Instant,
    phase: Phase,
    /// The newest version.
    directory: Arc<Directory>,
    /// The shards with which each tenant began.
    first_shards: BTreeMap<TenantId, Vec<ShardId>>,
    forks: forks::Forks,
}

impl Run {
    /// The shards that a room has been on, oldest first. A tenant that is not listed is on shard 1 until the directory is
    /// complete, and then on none.
    fn owners(&self, tenant: TenantId, room: &str) -> Vec<ShardId> {
        let Some(shards) = self.first_shards.get(&tenant) else {
            return Vec::from_iter((!self.directory.is_complete).then_some(ShardId(1)));
        };
        let count = shards.len();
        let bucket = bucket_of(room);
        let mut owners = Vec::from_iter(
            (0..count).find(|index| bucket < (index + 1) * BUCKETS / count).map(|index| shards[index]),
        );
        for split in self.directory.splits().iter().filter(|it| it.tenant == tenant) {
            if owners.last() == Some(&split.from) && (split.span.0..=split.span.1).contains(&(bucket as u16))
            {
                owners.push(split.to);
            }
        }
        owners
    }

    fn owner(&self, tenant: TenantId, room: &str) -> Option<ShardId> {
        self.owners(tenant, room).pop()
    }
}

fn bucket_of(room: &str) -> usize {
    let hash = Sha256::digest(room);
    usize::from(hash[0]) << 4 | usize::from(hash[1]) >> 4
}

pub(super) fn require(holds: bool, violation: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(violation()) }
}

/// All checkers of a cluster run, fed together.
#[derive(Debug)]
pub(crate) struct Suite {
    run: Run,
    checkers: Vec<Box<dyn Checker>>,
}

impl Suite {
    pub(crate) fn new() -> Self {
        Self {
            run: Run {
                now: Instant(0),
                phase: Phase::Faults,
                directory: Arc::default(),
                first_shards: BTreeMap::new(),
                forks: forks::Forks::default(),
            },
            checkers: vec![
                Box::new(ownership::Ownership::default()),
                Box::new(changes::Changes::default()),
                Box::new(commands::Commands::default()),
                Box::new(time::Time::default()),
                Box::new(isolation::Isolation::default()),
                Box::new(moves::Moves::default()),
                Box::new(placement::Placement::default()),
                Box::new(delivery::Delivery::default()),
                Box::new(roster::Roster::default()),
                Box::new(inbox::Inbox::default()),
                Box::new(history::History::default()),
                Box::new(mirrors::Mirrors::default()),
                Box::new(splits::Splits::default()),
                Box::new(blocks::Blocks),
                Box::new(retention::Retention),
                Box::new(reconcile::Reconcile),
                Box::new(verdict::Verdict::default()),
            ],
        }
    }

    /// Takes in a restore. All other forks are in the directory.
    pub(crate) fn on_notice(&mut self, notice: Notice) {
        let Notice::Forked(fork) = notice else { return };
        match (fork.cause, fork.shard) {
            (Operation::Restore, DIRECTORY) => {
                self.run.forks.restores += 1;
                self.run.forks.before_restore = Some(self.run.forks.all.len());
                self.checkers.iter_mut().for_each(|checker| checker.on_restore());
            }
            (Operation::Restore, shard) => self.run.forks.all.push(Fork::new(shard, fork.op, fork.cluster)),
            _ => {}
        }
    }

    pub(crate) fn check(&mut self, now: Instant, record: &Record) -> Result<(), Violation> {
        self.run.now = now;
        match record {
            Record::Phase(phase) => self.run.phase = *phase,
            Record::Directory(directory) => {
                self.run.directory = directory.clone();
                let whole = directory
                    .tenants
                    .iter()
                    .filter(|tenant| directory.splits().iter().all(|it| it.tenant != tenant.id));
                self.run.first_shards.extend(whole.map(|tenant| (tenant.id, tenant.shards.clone())));
            }
            Record::Branched(branch) if branch.fork.shard == DIRECTORY => self.run.forks.of_directory += 1,
            Record::Branched(branch) => self.run.forks.all.push(branch.fork),
            Record::Client(user, event) => self.run.forks.on_client(*user, event),
            _ => {}
        }

        self.checkers.iter_mut().try_for_each(|checker| {
            checker.check(&self.run, record).map_err(|what| Violation { checker: checker.name(), what })
        })
    }
}
