//! The checkers of replication and storage, once for each history of each shard of a run with a directory.
//!
//! The observations of the first shard's first history go to the run's own [`Suite`](super::Suite), together with those of its users.

use std::collections::BTreeMap;

use io_sim::observe::histories::History;
use io_sim::observe::history::{Final, Observation, Violation};
use io_sim::observe::record::Record;
use tigerchat_core::types::Instant;

use super::replication::lineage::Lineage;
use super::replication::{
    agreement, bounds, chain, claims, convergence, membership, release, time, view, view_change,
};
use super::storage::{self, checkpoint, durability};
use super::{Checker, Setup};

#[derive(Debug)]
pub(super) struct Shards {
    setup: Setup,
    checkers: BTreeMap<History, Vec<Box<dyn Checker>>>,
    lineage: Lineage,
}

/// The checkers that need no observations of users.
fn of_one_shard(setup: Setup) -> Vec<Box<dyn Checker>> {
    vec![
        Box::new(agreement::Agreement::default()),
        Box::new(chain::Chain::new(setup)),
        Box::new(view::View::default()),
        Box::new(claims::Claims),
        Box::new(view_change::ViewChange::default()),
        Box::new(membership::Membership::default()),
        Box::new(release::Release::default()),
        Box::new(time::Time::default()),
        Box::new(checkpoint::Checkpoint::default()),
        Box::new(durability::Durability::default()),
        Box::new(convergence::Convergence),
        Box::new(bounds::Bounds),
        Box::new(storage::Storage::default()),
    ]
}

impl Shards {
    pub(super) fn new(setup: Setup) -> Self {
        Self { setup, checkers: BTreeMap::new(), lineage: Lineage::default() }
    }

    pub(super) fn observe_first(&mut self, seen: &Observation) -> Result<(), Violation> {
        self.lineage.observe(History::FIRST, &seen.what)
    }

    pub(super) fn check(&mut self, at: Instant, record: &Record) -> Result<(), Violation> {
        let (number, record) = record.in_history();
        match record {
            Record::Branched(branch) => {
                self.lineage.add(*branch);
                Ok(())
            }
            Record::Shard(shard, what) => {
                let history = History { shard: *shard, number };
                let seen = Observation { at, what: what.clone() };
                self.each(history, |checker| checker.observe(&seen))?;
                self.lineage.observe(history, what)
            }
            Record::ShardEnd(shard, end) => self.finish(History { shard: *shard, number }, end),
            _ => Ok(()),
        }
    }

    fn finish(&mut self, last: History, end: &Final) -> Result<(), Violation> {
        self.each(last, |checker| checker.finish(end))?;

        // An abandoned history has no final state, and only the `storage` checker has a final check that needs none.
        let abandoned = self.checkers.keys().copied().filter(|it| it.shard == last.shard && *it != last);
        for history in Vec::from_iter(abandoned) {
            self.each(history, |it| {
                if it.name() == storage::disk::NAME { it.finish(&Final::default()) } else { Ok(()) }
            })?;
        }
        Ok(())
    }

    fn each(
        &mut self,
        history: History,
        check: impl FnMut(&mut Box<dyn Checker>) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let checkers = self.checkers.entry(history).or_insert_with(|| of_one_shard(self.setup));
        let verdict = checkers.iter_mut().try_for_each(check);
        verdict.map_err(|Violation { checker, what }| Violation {
            checker,
            what: match history.number {
                0 => format!("in shard {}, {what}", history.shard.0),
                number => format!("in shard {}, history {number}, {what}", history.shard.0),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use io_sim::observe::history::What;
    use tigerchat_core::types::{ReplicaId, ShardId};
    use tigerchat_core::wire::entry::Digest;

    use super::*;

    #[test]
    fn replicas_are_compared_only_within_their_shard() {
        let mut shards = Shards::new(crate::run::setup_of(&io_sim::Plan::CALM.draw(0)));
        let mut checkpoint = |shard, replica, state| {
            let what = What::Checkpointed { replica: ReplicaId(replica), op: 8, state: Digest([state; 32]) };
            shards.check(Instant(0), &Record::Shard(ShardId(shard), what))
        };
        assert_eq!([checkpoint(0, 0, 1), checkpoint(2, 1, 2)], [Ok(()), Ok(())]);
        assert!(checkpoint(2, 0, 1).unwrap_err().what.starts_with("in shard 2, "));
    }
}
