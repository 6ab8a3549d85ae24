//! The `lineage` checker (I65). The log of a fork has its parent's entries up to the fork's op, and all later committed
//! entries that were intact on its source's disk.

use std::collections::BTreeMap;

use io_sim::observe::histories::{Branch, History};
use io_sim::observe::history::{Violation, What};
use tigerchat_core::wire::entry::Digest;

use crate::checkers::violated;

const NAME: &str = "lineage";

#[derive(Debug, Default)]
pub(crate) struct Lineage {
    branches: BTreeMap<History, Branch>,
    /// Each executed entry, under the earliest history that must have it.
    entries: BTreeMap<(History, u64), Digest>,
}

impl Lineage {
    pub(crate) fn add(&mut self, branch: Branch) {
        self.branches.insert(branch.history, branch);
    }

    pub(crate) fn observe(&mut self, history: History, what: &What) -> Result<(), Violation> {
        let What::Executed { op, entry, parent, .. } = *what else { return Ok(()) };
        if op > 1 && self.branches.contains_key(&history) {
            // The inherited entries may all be under a checkpoint.
            self.compare(history, op - 1, parent)?;
        }
        self.compare(history, op, entry)
    }

    fn compare(&mut self, history: History, op: u64, entry: Digest) -> Result<(), Violation> {
        let mut origin = history;
        while let Some(branch) = self.branches.get(&origin).filter(|it| op <= it.kept_op) {
            origin = branch.parent;
        }

        if *self.entries.entry((origin, op)).or_insert(entry) == entry {
            return Ok(());
        }
        violated(NAME, format!("op {op} of {history:?} differs from the one that it shares with {origin:?}"))
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::shard::lineage::Fork;
    use tigerchat_core::types::{ClusterId, ReplicaId};

    use super::*;

    fn executed(op: u64, parent: u8, entry: u8) -> What {
        let [parent, entry] = [parent, entry].map(|byte| Digest([byte; 32]));
        What::Executed {
            replica: ReplicaId(0),
            op,
            entry,
            parent,
            entry_view: 0,
            config: 0,
            release: 1,
            time: 0,
        }
    }

    #[test]
    fn a_fork_may_replace_only_the_entries_after_its_kept_op() {
        let parent = History::FIRST;
        let history = History { number: 1, ..parent };
        let fork = Fork::new(parent.shard, 1, ClusterId(9));

        for (first, is_allowed) in
            [(executed(3, 2, 9), true), (executed(2, 1, 9), false), (executed(3, 8, 9), false)]
        {
            let mut lineage = Lineage::default();
            (1..=3_u8).for_each(|op| lineage.observe(parent, &executed(op.into(), op - 1, op)).unwrap());
            lineage.add(Branch { history, parent, fork, kept_op: 2 });

            assert_eq!(lineage.observe(history, &first).is_ok(), is_allowed, "{first:?}");
        }
    }
}
