//! The `agreement` checker (I01, I02, I08, I09, I17, I29). Every replica's committed log is a prefix of one
//! log. Entries are compared as they execute, across restarts and view changes.

use std::collections::BTreeMap;

use io_sim::observe::history::{Observation, Violation, What};
use tigerchat_core::types::ReplicaId;
use tigerchat_core::wire::entry::Digest;

use crate::checkers::{Checker, violated};

const NAME: &str = "agreement";

#[derive(Debug, Default)]
pub struct Agreement {
    /// For each op, the first entry executed and the replica that executed it.
    log: BTreeMap<u64, (Digest, ReplicaId)>,
    /// The last op that each replica executed since it started or discarded its state.
    executed: BTreeMap<ReplicaId, u64>,
}

impl Checker for Agreement {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match seen.what {
            What::Started { replica } | What::Crashed { replica, .. } | What::StateGivenUp { replica } => {
                self.executed.remove(&replica);
                Ok(())
            }
            What::Executed { replica, op, entry, .. } => {
                self.in_order(replica, op)?;
                self.same_entry(replica, op, entry)
            }
            _ => Ok(()),
        }
    }
}

impl Agreement {
    fn in_order(&mut self, replica: ReplicaId, op: u64) -> Result<(), Violation> {
        match self.executed.insert(replica, op) {
            Some(last) if op <= last => {
                violated(NAME, format!("replica {} executed op {op} after op {last}", replica.0))
            }
            _ => Ok(()),
        }
    }

    fn same_entry(&mut self, replica: ReplicaId, op: u64, entry: Digest) -> Result<(), Violation> {
        let (first, by) = *self.log.entry(op).or_insert((entry, replica));
        if first == entry {
            return Ok(());
        }
        let (replica, by) = (replica.0, by.0);
        violated(
            NAME,
            format!(
                "replica {replica} executed {entry:?} as op {op}, but replica {by} had executed {first:?}"
            ),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    #[test]
    fn one_log_on_all_replicas_is_agreement() {
        assert_eq!(Case::valid().violations(), [""; 0]);
    }

    #[test]
    fn two_entries_executed_under_one_op_are_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Executed { replica: ReplicaId(2), op: 3, entry, .. } = what {
                *entry = Digest([9; 32]);
            }
        });
        case.violates::<Agreement>("replica 2 executed 0909090909090909 as op 3");
    }

    #[test]
    fn an_op_executed_twice_without_a_restart_is_found() {
        let mut case = Case::valid();
        case.repeat(|what| matches!(what, What::Executed { replica: ReplicaId(1), op: 2, .. }));
        case.violates::<Agreement>("replica 1 executed op 2 after op 2");
    }

    #[test]
    fn executing_again_after_a_restart_is_allowed() {
        let mut case = Case::valid();
        let again = case.take(|what| matches!(what, What::Executed { replica: ReplicaId(1), .. }));
        case.push(What::Crashed { replica: ReplicaId(1), power: true });
        case.push(What::Started { replica: ReplicaId(1) });
        case.extend(again);
        assert_eq!(case.verdict::<Agreement>(), Ok(()));
    }

    #[test]
    fn only_the_same_entry_may_execute_again_after_the_state_is_discarded() {
        let mut case = Case::valid();
        let mut again = case.take(|what| matches!(what, What::Executed { replica: ReplicaId(1), .. }));
        case.push(What::StateGivenUp { replica: ReplicaId(1) });
        case.extend(again.clone());
        assert_eq!(case.verdict::<Agreement>(), Ok(()));
        case.push(What::StateGivenUp { replica: ReplicaId(1) });
        if let Some(What::Executed { entry, .. }) = again.last_mut() {
            *entry = Digest([9; 32]);
        }
        case.extend(again);
        case.violates::<Agreement>("replica 1 executed 0909090909090909 as op");
    }
}
