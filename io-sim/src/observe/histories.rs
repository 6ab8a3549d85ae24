//! The histories of each shard. A fork or a restore begins one, and replicas that are cut off may continue an older one.
//!
//! Invariant: a replica's process stays on the history that its node's directory named when it started.

use std::collections::BTreeMap;

use tigerchat_core::directory::Directory;
use tigerchat_core::shard::lineage::{Fork, ForkPlan};
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::ShardId;

use super::durability::Trace;
use super::history::What;
use super::observer::Watch;
use super::record::Record;
use super::tally::Tally;
use crate::faults::mix::Operation;
use crate::workload::notices::Notice;
use crate::world::network::Place;
use crate::world::{SHARD, World};

/// One log of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct History {
    pub shard: ShardId,
    /// Zero for the log with which the shard began.
    pub number: usize,
}

impl History {
    /// The only history of a run without a directory.
    pub const FIRST: Self = Self { shard: SHARD, number: 0 };
}

/// A history that the newest directory has begun to name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Branch {
    pub history: History,
    pub parent: History,
    /// What clients are told.
    pub fork: Fork,
    /// The last op that both logs must have: the fork's, or a later one that is intact on its source's disk.
    pub kept_op: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Beginning {
    /// The restore with this number, from 1.
    Restore(usize),
    Fork {
        restores: usize,
        plan: ForkPlan,
    },
    /// A first start on empty volumes, while the real ones are missing.
    Refounding,
}

#[derive(Debug, Default)]
pub(crate) struct Histories {
    restores: usize,
    /// What began the histories with the numbers from 1 on.
    beginnings: Vec<Beginning>,
    /// The number of the histories that began with the last restore, or with the run.
    unforked: usize,
    /// The current number of each shard that has forked since.
    forked: BTreeMap<ShardId, usize>,
    /// By place, the number of the history on which the replica last started.
    places: Vec<usize>,
    /// The on-disk identity of each executed op, from op 1.
    executed: BTreeMap<History, Vec<Option<Trace>>>,
}

impl Histories {
    pub(crate) fn add_place(&mut self, shard: ShardId) {
        self.places.push(self.current(shard).number);
    }

    pub(crate) fn current(&self, shard: ShardId) -> History {
        History { shard, number: self.forked.get(&shard).copied().unwrap_or(self.unforked) }
    }

    /// The history that these forks of a shard lead to.
    pub(crate) fn after(&mut self, shard: ShardId, forks: &[ForkPlan]) -> History {
        let Some(plan) = forks.last() else { return History { shard, number: self.unforked } };
        History { shard, number: self.number_of(Beginning::Fork { restores: self.restores, plan: *plan }) }
    }

    fn number_of(&mut self, beginning: Beginning) -> usize {
        if let Some(at) = self.beginnings.iter().position(|it| *it == beginning) {
            return at + 1;
        }

        self.beginnings.push(beginning);
        self.beginnings.len()
    }

    pub(crate) fn on_notice(&mut self, notice: Notice) {
        // A restore announces the directory first.
        if matches!(notice, Notice::Forked(fork) if fork.cause == Operation::Restore && fork.shard == DIRECTORY)
        {
            self.restores += 1;
            self.unforked = self.number_of(Beginning::Restore(self.restores));
            self.forked.clear();
        }
    }

    pub(crate) fn executed(&self, history: History) -> &[Option<Trace>] {
        self.executed.get(&history).map_or(&[], Vec::as_slice)
    }

    pub(super) fn extend(&mut self, history: History, ops: Vec<Option<Trace>>) {
        self.executed.entry(history).or_default().extend(ops);
    }
}

impl World<'_> {
    pub(crate) fn history_at(&self, place: Place) -> History {
        History { shard: self.shard_at(place), number: self.histories.places[place] }
    }

    /// Whether a replica is on its shard's newest history.
    pub(crate) fn is_current(&self, place: Place) -> bool {
        self.history_at(place) == self.histories.current(self.shard_at(place))
    }

    /// Whether a replica is on the history that an unused shard has begun while its volumes were missing.
    pub(super) fn is_refounded(&self, place: Place) -> bool {
        let index = self.history_at(place).number.checked_sub(1);
        index.is_some_and(|it| self.histories.beginnings[it] == Beginning::Refounding)
    }

    pub(crate) fn replicas_in(&self, history: History) -> impl Iterator<Item = Place> + Clone {
        self.replicas_of(history.shard).filter(move |place| self.history_at(*place) == history)
    }

    pub(crate) fn current_replicas(&self, shard: ShardId) -> impl Iterator<Item = Place> + Clone {
        self.replicas_in(self.histories.current(shard))
    }

    /// Assigns a replica that has just been opened to its history.
    pub(crate) fn join_history(&mut self, place: Place) {
        let Some(agent) = self.agent(self.host_of(place)) else { return };
        let shard = self.shard_at(place);
        let forks = agent.directory().forks_of(shard);
        let history = if self.may_be_refounded(place) {
            self.tally(Tally::Excused("unused-shard-begins-again"));
            History { shard, number: self.histories.number_of(Beginning::Refounding) }
        } else {
            self.histories.after(shard, &forks)
        };

        // A mirror has no vote, so nothing that its file has claimed as a member binds it.
        if history != self.history_at(place) || self.is_copying(place) {
            self.forget_claims(place);
            self.watches[place] = Watch::default();
            self.histories.places[place] = history.number;
            self.observe_at(place, What::Replaced { replica: self.id_at(place) });
        }
    }

    /// Whether a founder was formatted in place of its missing file, in a shard that serves no tenant.
    fn may_be_refounded(&self, place: Place) -> bool {
        let shard = self.shard_at(place);
        let is_used = shard == DIRECTORY
            || self.cluster.seen.directory.tenants.iter().any(|it| it.is_ready && it.shards.contains(&shard));
        let is_founder = !self.processes[place].first_members.is_unknown();
        self.is_running(Operation::Remount) && self.lost.has_wrong_disk(place) && is_founder && !is_used
    }

    /// Records the forks that the newest directory has in addition to the one before it.
    pub(super) fn record_branches(&mut self, old: &Directory, new: &Directory) {
        let of_directory = new.forks_of(DIRECTORY).into_iter().map(|plan| plan.fork);
        for fork in of_directory.chain(new.lineage().forks().iter().copied()) {
            let plans = new.forks_of(fork.shard);
            let at = plans.iter().position(|plan| plan.fork == fork).expect("each fork has a plan");
            if old.forks_of(fork.shard).contains(&plans[at]) {
                continue;
            }

            let parent = self.histories.after(fork.shard, &plans[..at]);
            let history = self.histories.after(fork.shard, &plans[..=at]);
            let kept_op = self.kept_op(parent, &plans[at]);
            self.record(Record::Branched(Branch { history, parent, fork, kept_op }));
        }

        // A recovery of the directory can also lose a fork.
        for &shard in new.shards.keys() {
            let history = self.histories.after(shard, &new.forks_of(shard));
            self.histories.forked.insert(shard, history.number);
        }
    }

    fn kept_op(&self, parent: History, plan: &ForkPlan) -> u64 {
        if parent.shard == DIRECTORY || !self.groups.contains_key(&parent.shard) {
            return plan.fork.op;
        }

        // A victim's disk may still be corrupted before its node forks it.
        let is_source = |place: &Place| Some(self.id_at(*place)) == plan.source && !self.is_victim(*place);
        let source = self.replicas_in(parent).find(is_source);
        source.map_or(plan.fork.op, |place| self.intact_through(place, plan.fork.op))
    }

    pub(crate) fn record_in(&mut self, history: History, record: Record) {
        match history.number {
            0 => self.record(record),
            number => self.record(Record::InHistory(number, Box::new(record))),
        }
    }

    pub(crate) fn observe_in(&mut self, history: History, what: What) {
        if history == History::FIRST {
            self.observe(what);
        } else {
            self.record_in(history, Record::Shard(history.shard, what));
        }
    }

    pub(crate) fn observe_at(&mut self, place: Place, what: What) {
        self.observe_in(self.history_at(place), what);
    }
}
